//! The network side of bootstrapping a cluster with several members. At their first start, the
//! members exchange introductions, agree on the list of first members, and each create the same
//! initial data. `domain/src/cluster/bootstrap.rs` contains the rules.
//!
//! * The *first members* are those in the initial member list.
//! * An *environment* is the cluster token and that list. It must be equal at all members.
//! * An *incarnation number* is a random number that identifies a data directory.
//! * A member *agrees* by storing the incarnation numbers of all first members, with the
//!   environment. From then on, the stored environment takes precedence over its settings.
//!
//! In an `Introduction`, the field `environment` is the hash of the sender's environment, `volume`
//! is its incarnation number, and `agreed` contains the numbers to which it has agreed, if any.

use std::collections::BTreeMap;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::cluster::bootstrap::{Candidate, Reason};
use metastore_domain::cluster::start::Listed;
use metastore_messages::peer::{FirstMember, Introduction};
use metastore_settings::{ListedMember, Settings};
use sha2::{Digest, Sha256};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::api::transport::{self, check_release};
use crate::server::open::FirstMembers;
use crate::store::directory::{Directory, Environment, Incarnation};

/// Once a member with data has responded, the remaining members have this long to respond, so that
/// a dead member does not delay a join.
const REST_TIMEOUT: Duration = Duration::from_secs(1);

/// The default cluster tokens, and when each applies.
const DEFAULT_TOKENS: [(&str, &str); 2] = [
    ("etcd-cluster", "with a flag, an ETCD_ variable or a YAML file"),
    ("metastore-cluster", "with only METASTORE_ variables and no flag"),
];

/// The responses of one round.
#[derive(Default)]
pub(crate) struct Responses {
    by_name: BTreeMap<String, Introduction>,
    /// The URLs at which members with data have answered.
    pub with_data: Vec<String>,
    /// Each URL without a response, with the reason.
    failures: Vec<String>,
    /// This member's environment, which the other members must have too.
    own_environment: Environment,
}

/// Sends the introduction `me` to each of the other first members once. Returns what each first
/// member has said, in the form that the rules need, and the complete responses.
pub(crate) async fn ask_listed(
    configured: &FirstMembers,
    incarnation: &Incarnation,
    me: &Introduction,
) -> (Listed, Responses) {
    let effective = configured.as_agreed(incarnation);
    let own_position =
        effective.members.iter().position(|it| it.name == effective.name).unwrap_or_default();
    let others = members_to_ask(&effective, own_position, configured);
    let responses = ask_all(&others, me, environment(&effective)).await;

    let mut members = Vec::new();
    for (position, member) in effective.members.iter().enumerate() {
        let introduction =
            if position == own_position { Some(me) } else { responses.by_name.get(&member.name) };
        members.push((member.name.clone(), introduction.map(candidate)));
    }
    (Listed { own: own_position, members }, responses)
}

/// Returns the members of `effective` other than this one. A member that is also in `configured`
/// gets its URLs from there, because they may have changed since the agreement.
fn members_to_ask<'m>(
    effective: &'m FirstMembers,
    own_position: usize,
    configured: &'m FirstMembers,
) -> Vec<&'m ListedMember> {
    let mut others = Vec::new();
    for (position, member) in effective.members.iter().enumerate() {
        if position != own_position {
            let as_configured = configured.members.iter().find(|it| it.name == member.name);
            others.push(as_configured.unwrap_or(member));
        }
    }
    others
}

impl Responses {
    /// Permanently records that this member agrees to `numbers`, the incarnation numbers of the
    /// first members. If another member has already agreed to them, its environment is stored
    /// instead of this member's.
    pub(crate) fn store_agreement(
        &self,
        directory: &Directory,
        numbers: &[u64],
    ) -> Result<(), Fault> {
        let already_agreed = self.by_name.values().find(|response| response.agreed == numbers);
        let environment = match already_agreed {
            Some(response) => agreed_environment(response),
            None => self.own_environment.clone(),
        };
        let incarnation = directory.ensure_incarnation()?;
        directory.write_incarnation(&Incarnation {
            environment: Some(environment),
            agreed: numbers.to_vec(),
            ..incarnation
        })
    }

    /// Describes what the bootstrap is waiting for, and what the operator should do.
    pub(crate) fn explain(&self, reason: &Reason, is_pod: bool) -> String {
        let failures = self.failures.join("; ");
        match reason {
            Reason::Silent(names) if is_pod => format!("no response yet from {names}: {failures}"),
            Reason::Silent(names) => format!(
                "no response yet from {names}: {failures}; each must run, and be reached at its URL \
                 in METASTORE_INITIAL_CLUSTER"
            ),
            Reason::Differs(name) if is_pod => {
                format!("{name} does not have the same number of replicas and cluster token yet")
            }
            _ => self.other_default_token().unwrap_or_else(|| reason.to_string()),
        }
    }

    /// Returns a message if another member has the same member list, but uses one of the default
    /// tokens instead of this member's token. A single flag changes which default applies, so
    /// tokens can differ although the operator has set none.
    fn other_default_token(&self) -> Option<String> {
        let own = &self.own_environment;
        for (token, when) in DEFAULT_TOKENS {
            if token == own.token {
                continue;
            }
            let hash_with_token = hash(&Environment { token: token.to_owned(), ..own.clone() });
            let member = self.by_name.iter().find(|(_, it)| it.environment == hash_with_token);
            if let Some((name, _)) = member {
                return Some(format!(
                    "{name} has another METASTORE_INITIAL_CLUSTER_TOKEN: it uses {token}, the default of a \
                     member that is started {when}; set the same token on every member"
                ));
            }
        }
        None
    }
}

/// Builds the introduction that a member without data sends to the other members.
pub(crate) fn introduction(
    settings: &Settings,
    first_members: &FirstMembers,
    incarnation: &Incarnation,
) -> Introduction {
    let Environment { token: agreed_token, members: agreed_members } =
        incarnation.environment.clone().unwrap_or_default();
    let to_message = |(name, peer_urls)| FirstMember { name, peer_urls };
    Introduction {
        environment: hash(&environment(&first_members.as_agreed(incarnation))),
        name: first_members.name.clone(),
        volume: incarnation.number,
        agreed: incarnation.agreed.clone(),
        cluster_id: 0,
        peer_urls: settings.member.advertise_peer_urls.clone(),
        agreed_token,
        agreed_members: agreed_members.into_iter().map(to_message).collect(),
        ..Introduction::default()
    }
}

/// Asks the other listed members, each at all of its URLs.
async fn ask_all(
    others: &[&ListedMember],
    me: &Introduction,
    own_environment: Environment,
) -> Responses {
    let mut calls = JoinSet::new();
    for ListedMember { name, peer_urls } in others {
        for url in peer_urls {
            let name = name.clone();
            let url = url.clone();
            let me = me.clone();
            calls.spawn(async move { (ask(&url, me).await, name, url) });
        }
    }
    let mut responses = Responses { own_environment, ..Responses::default() };
    let mut deadline = None;
    while responses.by_name.len() < others.len() {
        let next = match deadline {
            Some(deadline) => timeout_at(deadline, calls.join_next()).await.ok().flatten(),
            None => calls.join_next().await,
        };
        // The round ends at the deadline, after the last call, or if the task of a call has failed.
        let Some(Ok((response, name, url))) = next else { break };
        match response {
            Ok(response) => {
                if has_data(&response) {
                    deadline.get_or_insert_with(|| Instant::now() + REST_TIMEOUT);
                    responses.with_data.push(url);
                }
                responses.by_name.insert(name, response);
            }
            Err(why) => responses.failures.push(format!("{url}: {why}")),
        }
    }
    // Sorted so that an unchanged situation produces the same message, which is logged only once.
    responses.failures.sort();
    responses.with_data.sort();
    responses
}

/// Exchanges introductions with the member at `url`. An incomplete response counts as a failure.
async fn ask(url: &str, me: Introduction) -> Result<Introduction, String> {
    let response = transport::handshake(url, me).await.map_err(|error| error.text)?;
    check_release(&response).map_err(|refusal| refusal.message().to_owned())?;
    // A member that has just begun to listen has no incarnation number yet.
    let has_incarnation = response.volume != 0;
    // A directory that agreed under an early release stores the numbers, but not the members.
    let has_whole_agreement = response.agreed.len() == response.agreed_members.len();
    if has_incarnation && (has_data(&response) || has_whole_agreement) {
        Ok(response)
    } else {
        Err("the member is starting".to_owned())
    }
}

/// Whether the sender of `introduction` already has the data of a cluster.
fn has_data(introduction: &Introduction) -> bool {
    introduction.cluster_id != 0
}

fn candidate(introduction: &Introduction) -> Candidate {
    let Introduction { environment, name, volume: incarnation, agreed, cluster_id, .. } =
        introduction.clone();
    Candidate { environment, name, incarnation, agreed, cluster_id }
}

/// Returns the environment that the sender of `introduction` has agreed to.
fn agreed_environment(introduction: &Introduction) -> Environment {
    let members = introduction.agreed_members.iter().cloned();
    Environment {
        token: introduction.agreed_token.clone(),
        members: members.map(|it| (it.name, it.peer_urls)).collect(),
    }
}

/// Returns the settings that must be equal at all members.
fn environment(first_members: &FirstMembers) -> Environment {
    let members = first_members.members.iter().map(|it| (it.name.clone(), it.peer_urls.clone()));
    Environment { token: first_members.token.clone(), members: members.collect() }
}

/// A hash of the environment. The members compare their hashes.
fn hash(environment: &Environment) -> String {
    let mut hash = Sha256::new();
    hash.update(&environment.token);
    for (name, peer_urls) in &environment.members {
        hash.update(format!("\0{name}\0{}", peer_urls.join(",")));
    }
    let digest = hash.finalize();
    digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}
