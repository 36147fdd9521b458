//! Checks the settings that matter only at a member's first start, such as the initial cluster. As
//! in etcd, a mistake in them is an error for a member without data, and never stops a later start.
//!
//! Some of the checks also apply to the first start after a restore, because a restored member
//! forms its cluster from the same settings.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use metastore_messages::data_dir::{self, Name};

use crate::effective::ValueSource;
use crate::finding::{ConfigError, Finding};
use crate::settings::{Settings, members};
use crate::table::{DATA_DIR, Fields};
use crate::value::{ClusterState, urls};

const INITIAL_CLUSTER: &str = "METASTORE_INITIAL_CLUSTER";
const FORCE: &str = "METASTORE_FORCE_NEW_CLUSTER";
/// The minimum time allowed for DNS look-ups. It is long because an unresponsive name server costs
/// 5 s for each search domain.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a name that does not resolve is looked up again.
const LOOKUP_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the data directory contains.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    Empty,
    /// Restored data before its first start, or etcd's data, which is about to be restored.
    Restored,
    /// The data of a member that has started before. A directory that this user may not read also
    /// counts as this case, so the checks are left to core.
    Member,
}

fn contents(settings: &Settings) -> Contents {
    let directory = &settings.member.data_dir;
    match directory.join(Name::Identity).try_exists() {
        Ok(false) if directory.join(Name::EtcdMember).is_dir() => Contents::Restored,
        Ok(false) => Contents::Empty,
        _ if directory.join(Name::State).join(Name::Restored).exists() => Contents::Restored,
        _ => Contents::Member,
    }
}

/// The findings that stop a first start.
pub(crate) struct Obstacles {
    /// The findings that stop a member without data.
    pub(crate) all: Vec<Finding>,
    /// The subset that also stops the first start after a restore.
    pub(crate) of_restored: Vec<Finding>,
}

/// Collects the mistakes that would stop a first start, without looking at the disk. `of_discovery`
/// contains the findings about etcd's discovery service, which core does not support.
pub(crate) fn findings(
    fields: &Fields,
    settings: &Settings,
    of_discovery: Vec<Finding>,
) -> Obstacles {
    let member = &settings.member;
    let is_advertised = fields.initial_advertise_peer_urls.is_given();
    let advertised = is_advertised.then_some(member.advertise_peer_urls.as_slice());
    let with_consequence = |finding: Finding| {
        let reason = format!("{}, which prevents the first start of a member", finding.reason);
        settings.respelled(Finding { reason, ..finding })
    };

    let mut all = Vec::new();
    let mut of_restored = Vec::new();
    if let Err(list_error) = members::listed(fields, &member.name, advertised) {
        let list_error = with_consequence(*list_error);
        // A restored member takes its peers from this list. If an invalid list of several members
        // were ignored, the member would form a cluster of one.
        if fields.initial_cluster.text().contains(',') {
            of_restored.push(list_error.clone());
        }
        all.push(list_error);
    }
    all.extend(of_discovery.into_iter().map(with_consequence));
    if let Some(finding) = follows_itself_finding(fields, settings) {
        all.push(with_consequence(finding));
    }
    Obstacles { all, of_restored }
}

/// Returns a finding if a standby is told to follow one of its own client URLs.
fn follows_itself_finding(fields: &Fields, settings: &Settings) -> Option<Finding> {
    // The default listen URL is not compared: a command that runs on the source's host has the same
    // default as the source, although it does not listen there.
    if !fields.listen_client_urls.is_given() {
        return None;
    }
    let mut listened = settings.listen.client_urls.iter().map(|it| &it.text);
    let own = listened.find(|url| settings.follow.urls.contains(url))?;
    let reason = format!("this member itself listens at {own}");
    Some(fields.follow.finding(reason, "list the source's URLs"))
}

/// Returns those results of [`findings`] that are errors for the data directory's current contents.
pub(super) fn errors(settings: &Settings) -> &[ConfigError] {
    match contents(settings) {
        Contents::Empty => &settings.suspects.of_first_start,
        Contents::Restored => &settings.suspects.of_restored,
        Contents::Member => &[],
    }
}

/// Returns an error if, at a first start, this member's entry in METASTORE_INITIAL_CLUSTER and its
/// advertised peer URLs resolve to different addresses. As in etcd, a member that joins an existing
/// cluster is not checked.
///
/// This blocks while it resolves names: for at most 30 s, or for `retry_timeout` if that is longer.
/// A name that does not resolve is retried until `retry_timeout` has elapsed.
pub fn peer_address_mismatch(settings: &Settings, retry_timeout: Duration) -> Option<ConfigError> {
    let member = &settings.member;
    let listed = member.listed_peer_urls();
    let advertised = member.advertise_peer_urls.as_slice();
    let is_checked = match contents(settings) {
        Contents::Empty => member.initial_cluster_state == ClusterState::New,
        Contents::Restored => member.cluster.len() > 1,
        Contents::Member => false,
    };
    if !is_checked {
        return None;
    }

    let why = why_addresses_differ(listed, advertised, retry_timeout)?;
    let reason = format!(
        "it lists this member at {}, METASTORE_INITIAL_ADVERTISE_PEER_URLS is {}, and {why}",
        listed.join(","),
        advertised.join(",")
    );
    let pairs: Vec<_> = advertised.iter().map(|url| format!("{}={url}", member.name)).collect();
    let remedy = format!("write {}, or correct the advertised URLs", pairs.join(","));
    Some(settings.finding(INITIAL_CLUSTER, reason, remedy))
}

/// Returns `None` if both lists resolve to the same addresses. If a name still does not resolve
/// after `retry_timeout`, that failure is the reason.
fn why_addresses_differ(
    listed: &[String],
    advertised: &[String],
    retry_timeout: Duration,
) -> Option<String> {
    let began = Instant::now();
    let deadline = began + retry_timeout.max(LOOKUP_TIMEOUT);
    loop {
        match resolve_to_same_addresses(listed, advertised, deadline) {
            Ok(true) => return None,
            Ok(false) => return Some("these are different addresses".to_owned()),
            Err(why) if began.elapsed() + LOOKUP_RETRY_PAUSE >= retry_timeout => return Some(why),
            Err(_unresolved) => std::thread::sleep(LOOKUP_RETRY_PAUSE),
        }
    }
}

/// Whether the lists have the same length, and each URL has a counterpart in the other list that is
/// equal or resolves to a common address. Fails if a name does not resolve.
fn resolve_to_same_addresses(
    listed: &[String],
    advertised: &[String],
    until: Instant,
) -> Result<bool, String> {
    for (these, others) in [(listed, advertised), (advertised, listed)] {
        for url in these {
            if !has_counterpart(url, others, until)? {
                return Ok(false);
            }
        }
    }
    Ok(listed.len() == advertised.len())
}

fn has_counterpart(url: &str, others: &[String], until: Instant) -> Result<bool, String> {
    if others.iter().any(|other| other.eq_ignore_ascii_case(url)) {
        return Ok(true);
    }
    // The loop continues after a match, so any candidate that does not resolve is an error.
    let mut is_found = false;
    for other in others.iter().filter(|other| have_same_scheme_and_port(url, other)) {
        let addresses = resolve(url, until)?;
        let other_addresses = resolve(other, until)?;
        is_found |= addresses.iter().any(|address| other_addresses.contains(address));
    }
    Ok(is_found)
}

/// Whether two TCP URLs have the same scheme and the same port.
fn have_same_scheme_and_port(one: &str, other: &str) -> bool {
    one.starts_with("http")
        && one.split(':').next() == other.split(':').next()
        && one.rsplit(':').next() == other.rsplit(':').next()
}

/// Resolves the host of `url`, waiting no later than `until`. A look-up cannot be cancelled, so it
/// runs on a thread that may outlive this call.
fn resolve(url: &str, until: Instant) -> Result<Vec<SocketAddr>, String> {
    let authority = urls::authority(url).to_owned();
    let (sender, found) = channel();
    let look_up = move || drop(sender.send(authority.to_socket_addrs().map(Iterator::collect)));
    let unresolved = |why: &dyn std::fmt::Display| format!("{url} does not resolve ({why})");
    let thread = std::thread::Builder::new().name("lookup".to_owned());
    thread.spawn(look_up).map_err(|error| unresolved(&error))?;
    match found.recv_timeout(until.saturating_duration_since(Instant::now())) {
        Ok(found) => found.map_err(|error| unresolved(&error)),
        Err(_late) => Err(unresolved(&"the name servers do not respond")),
    }
}

/// Whether core must refuse to start with an empty data directory because
/// METASTORE_FORCE_NEW_CLUSTER is set. This holds in two cases:
///
/// * The member is a pod of a StatefulSet.
/// * The settings name other members, and the setting was given as a `METASTORE_` variable in the
///   process environment.
///
/// In all other cases a member without data ignores the setting, as etcd does.
pub fn force_requires_data(settings: &Settings) -> bool {
    // `written` is set only for one of etcd's spellings.
    let is_process_variable = settings.effective.iter().any(|setting| {
        setting.variable.name == FORCE
            && setting.source == ValueSource::Process
            && setting.written.is_none()
    });
    let has_others = settings.expects_peers() || settings.member.discovery.is_some();
    settings.member.force_new_cluster > 0
        && (settings.pod.is_some() || (is_process_variable && has_others))
}

/// Returns an error if the data was restored from the directory of an etcd member, and the settings
/// list too few of that cluster's members. The omitted members may still run etcd, so two clusters
/// would accept writes. The operator can override the error with METASTORE_FORCE_NEW_CLUSTER, which
/// the callers check.
pub fn omitted_peers(settings: &Settings) -> Option<ConfigError> {
    let member = &settings.member;
    let (variable, listed, correction) = match &settings.pod {
        Some(pod) if pod.manage_members => return None,
        Some(pod) => ("METASTORE_REPLICAS", pod.replicas as usize, "run as many pods"),
        // A member with data does not look up SRV records, so it would start alone.
        None if member.discovery.is_some() => (
            "METASTORE_DISCOVERY_SRV",
            1,
            "replace this setting with METASTORE_INITIAL_CLUSTER for this start",
        ),
        None => (INITIAL_CLUSTER, member.cluster.len(), "list all of them in this setting"),
    };
    let members = data_dir::etcd_members(&member.data_dir);
    if !is_too_few(listed, members) {
        return None;
    }

    let named = if listed < 2 { "no other member".to_owned() } else { format!("only {listed}") };
    let reason = format!(
        "the data was restored from one of {members} members of etcd, and this setting names \
         {named}, so core would accept writes beside the members that still run etcd"
    );
    let remedy = format!(
        "stop etcd on all members, and {correction}: \
         docs/deploy/migrate.md#replace-etcd-in-a-cluster. If the other members are gone, or a \
         separate cluster is intended, set {FORCE} to true for one start"
    );
    Some(settings.finding(variable, reason, remedy))
}

/// Whether `listed` is less than 2 or less than half of etcd's `members`. A cluster of one member
/// always passes. Only the numbers are compared, because the members may move to other hosts.
fn is_too_few(listed: usize, members: usize) -> bool {
    members > 1 && listed < members.div_ceil(2).max(2)
}

/// For `validate`: predicts the error with which core would refuse an empty or a restored data
/// directory at its start. There is no prediction for a pod without data, because the outcome
/// depends on the other pods.
pub fn predict_directory_error(settings: &Settings) -> Option<ConfigError> {
    let member = &settings.member;
    if contents(settings) == Contents::Restored && member.force_new_cluster == 0 {
        return omitted_peers(settings);
    }
    if contents(settings) != Contents::Empty || settings.pod.is_some() {
        return None;
    }
    let is_alone = !settings.expects_peers() && member.discovery.is_none();
    if member.data_dir.join(Name::Restoring).exists() {
        let remedy = "run `metastore-core restore` again";
        Some(settings.finding(DATA_DIR, "a restore into it has not finished", remedy))
    } else if force_requires_data(settings) {
        let reason =
            "it makes a member with data leave its cluster, and the data directory is empty";
        Some(settings.finding(FORCE, reason, "mount the volume, or remove the setting"))
    } else if is_alone && let Some(found) = data_dir::unconverted(&member.data_dir) {
        Some(settings.finding(DATA_DIR, found.reason, found.remedy))
    } else if is_alone && member.initial_cluster_state == ClusterState::Existing {
        let reason = "the data directory is empty, and there is no other member to join";
        let remedy = "mount the volume, or write new to begin with an empty store";
        Some(settings.finding("METASTORE_INITIAL_CLUSTER_STATE", reason, remedy))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_members_and_half_of_etcds_must_be_listed() {
        let fewest = |members| (1..).find(|listed| !is_too_few(*listed, members)).unwrap();
        assert_eq!([1, 2, 3, 4, 5, 6, 7].map(fewest), [1, 2, 2, 2, 3, 3, 4]);
    }
}
