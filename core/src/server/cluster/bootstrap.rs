//! The network side of bootstrapping a cluster with several members. At their first start, the
//! members exchange introductions, agree on the list of first members, and each create the same
//! initial data. `domain/src/cluster/bootstrap.rs` contains the rules.
//!
//! An *environment* is the cluster token and the initial member list, which must be equal at all
//! members. An *incarnation* is a random number that identifies a data directory. The field
//! `volume` of an introduction carries that number.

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

use crate::api::transport;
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
    environment: Environment,
}

/// Sends the introduction `me` to each of the other first members once, and returns the responses.
///
/// If this member has already agreed on a list, the names come from that list. The URLs come from
/// the current `first_members` where possible.
pub(crate) async fn ask_listed(
    first_members: &FirstMembers,
    incarnation: &Incarnation,
    me: &Introduction,
) -> (Listed, Responses) {
    let agreed = first_members.as_agreed(incarnation);
    let as_listed_now = |name: &String| first_members.members.iter().find(|it| it.name == *name);
    let own_position =
        agreed.members.iter().position(|it| it.name == agreed.name).unwrap_or_default();
    let mut others = Vec::new();
    for (at, member) in agreed.members.iter().enumerate() {
        if at != own_position {
            others.push(as_listed_now(&member.name).unwrap_or(member));
        }
    }
    let mut responses = ask_all(&others, me).await;
    responses.environment = environment(&agreed);
    let members = agreed.members.iter().enumerate().map(|(at, member)| {
        let introduction =
            if at == own_position { Some(me) } else { responses.by_name.get(&member.name) };
        (member.name.clone(), introduction.map(candidate))
    });
    (Listed { own: own_position, members: members.collect() }, responses)
}

impl Responses {
    /// Permanently records that this member agrees to `list`, the incarnations of the first
    /// members. If another member has already agreed to that list, its environment is stored
    /// instead of this member's.
    pub(crate) fn agree(&self, directory: &Directory, list: &[u64]) -> Result<(), Fault> {
        let other = self.by_name.values().find(|response| response.agreed == list);
        let environment = match other {
            Some(response) => agreed_environment(response),
            None => self.environment.clone(),
        };
        let incarnation = directory.incarnation()?;
        directory.write_incarnation(&Incarnation {
            environment: Some(environment),
            agreed: list.to_vec(),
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
        let own = &self.environment;
        for (token, when) in DEFAULT_TOKENS {
            if token == own.token {
                continue;
            }
            let hash_with_token = hash(&Environment { token: token.to_owned(), ..own.clone() });
            let user = self.by_name.iter().find(|(_, it)| it.environment == hash_with_token);
            if let Some((name, _)) = user {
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
    let Environment { token, members } = incarnation.environment.clone().unwrap_or_default();
    let listed = |(name, peer_urls)| FirstMember { name, peer_urls };
    Introduction {
        environment: hash(&environment(&first_members.as_agreed(incarnation))),
        name: first_members.name.clone(),
        volume: incarnation.number,
        agreed: incarnation.agreed.clone(),
        cluster_id: 0,
        peer_urls: settings.member.advertise_peer_urls.clone(),
        agreed_token: token,
        agreed_members: members.into_iter().map(listed).collect(),
        ..Introduction::default()
    }
}

/// Asks the other listed members, each at all of its URLs.
async fn ask_all(others: &[&ListedMember], me: &Introduction) -> Responses {
    let mut calls = JoinSet::new();
    for ListedMember { name, peer_urls } in others {
        for url in peer_urls {
            let name = name.clone();
            let url = url.clone();
            let me = me.clone();
            calls.spawn(async move { (ask(&url, me).await, name, url) });
        }
    }
    let mut responses = Responses::default();
    let mut until = None;
    while responses.by_name.len() < others.len() {
        let next = match until {
            Some(until) => timeout_at(until, calls.join_next()).await.ok().flatten(),
            None => calls.join_next().await,
        };
        let Some(Ok((response, name, url))) = next else { break };
        match response {
            Ok(response) => {
                let has_data = response.cluster_id != 0;
                if has_data {
                    until.get_or_insert_with(|| Instant::now() + REST_TIMEOUT);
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

async fn ask(url: &str, me: Introduction) -> Result<Introduction, String> {
    let response = transport::handshake(url, me).await.map_err(|error| error.text)?;
    // Ignores incomplete responses: a member that has just begun to listen has no incarnation yet,
    // and an older version does not send `agreed_members`.
    let is_complete =
        response.cluster_id != 0 || response.agreed.len() == response.agreed_members.len();
    if response.volume != 0 && is_complete {
        Ok(response)
    } else {
        Err("the member is starting".to_owned())
    }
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
