//! Settings that matter only until a member has data. As in etcd, they never stop a later start.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use metastore_messages::data_dir::{self, Name};

use crate::effective::ValueSource;
use crate::finding::{ConfigError, Finding};
use crate::settings::{Settings, members};
use crate::table::{DATA_DIR, Fields};
use crate::value::{ClusterState, urls};

const CLUSTER: &str = "METASTORE_INITIAL_CLUSTER";
const FORCE: &str = "METASTORE_FORCE_NEW_CLUSTER";
/// For the look-ups of one attempt. A dead name server costs 5 s for each search domain.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a name that does not resolve is looked up again.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    Empty,
    /// Restored data before its first start, or etcd's data, which is about to be restored.
    Restored,
    /// Also if this user may not look into the directory: core decides then.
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
    /// All of them stop a member without data.
    pub(crate) all: Vec<Finding>,
    /// Those of them that also stop restored data.
    pub(crate) of_restored: Vec<Finding>,
}

/// `of_discovery` are about settings for etcd's discovery service.
pub(crate) fn findings(
    fields: &Fields,
    settings: &Settings,
    of_discovery: Vec<Finding>,
) -> Obstacles {
    let member = &settings.member;
    let is_advertised = fields.initial_advertise_peer_urls.is_given();
    let advertised = is_advertised.then_some(member.advertise_peer_urls.as_slice());
    let explained = |finding: Finding| {
        let reason = format!("{}, which prevents the first start of a member", finding.reason);
        settings.respelled(Finding { reason, ..finding })
    };

    let mut all = Vec::new();
    let mut of_restored = Vec::new();
    if let Err(of_list) = members::listed(fields, &member.name, advertised) {
        let of_list = explained(*of_list);
        // Restored data announces the other listed members. Without them it would be a cluster of
        // one.
        if fields.initial_cluster.text().contains(',') {
            of_restored.push(of_list.clone());
        }
        all.push(of_list);
    }
    all.extend(of_discovery.into_iter().map(explained));
    if let Some(finding) = own_source(fields, settings) {
        all.push(explained(finding));
    }
    Obstacles { all, of_restored }
}

fn own_source(fields: &Fields, settings: &Settings) -> Option<Finding> {
    // The default says nothing about a command that runs beside the source.
    if !fields.listen_client_urls.is_given() {
        return None;
    }
    let mut listened = settings.listen.client_urls.iter().map(|it| &it.text);
    let own = listened.find(|url| settings.follow.urls.contains(url))?;
    let reason = format!("this member itself listens at {own}");
    Some(fields.follow.finding(reason, "list the source's URLs"))
}

/// The findings of [`findings`] that apply to the data directory.
pub(super) fn errors(settings: &Settings) -> &[ConfigError] {
    match contents(settings) {
        Contents::Empty => &settings.suspects.of_first_start,
        Contents::Restored => &settings.suspects.of_restored,
        Contents::Member => &[],
    }
}

/// The error for a first start whose entry in METASTORE_INITIAL_CLUSTER does not lead to the
/// advertised peer URLs. A member that may only join is not checked, as in etcd.
///
/// Blocks while it resolves names: for at most 30 s, or for `patience` if that is longer. A name
/// that does not resolve is tried again until `patience` is over.
pub fn other_address(settings: &Settings, patience: Duration) -> Option<ConfigError> {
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

    let began = Instant::now();
    let why = loop {
        match are_same(listed, advertised, began + patience.max(LOOKUP_TIMEOUT)) {
            Ok(true) => return None,
            Ok(false) => break "these are different addresses".to_owned(),
            Err(why) if began.elapsed() + RETRY >= patience => break why,
            Err(_unresolved) => std::thread::sleep(RETRY),
        }
    };
    let reason = format!(
        "it lists this member at {}, METASTORE_INITIAL_ADVERTISE_PEER_URLS is {}, and {why}",
        listed.join(","),
        advertised.join(",")
    );
    let pairs: Vec<_> = advertised.iter().map(|url| format!("{}={url}", member.name)).collect();
    let remedy = format!("write {}, or correct the advertised URLs", pairs.join(","));
    Some(settings.finding(CLUSTER, reason, remedy))
}

/// Whether each URL of either list leads to one of the other. `Err`: a name does not resolve.
fn are_same(listed: &[String], advertised: &[String], until: Instant) -> Result<bool, String> {
    for (these, others) in [(listed, advertised), (advertised, listed)] {
        for url in these.iter().filter(|url| !others.iter().any(|it| it.eq_ignore_ascii_case(url)))
        {
            let mut is_found = false;
            for other in others.iter().filter(|other| may_be_same(url, other)) {
                let ours = addresses(url, until)?;
                let theirs = addresses(other, until)?;
                is_found |= ours.iter().any(|address| theirs.contains(address));
            }
            if !is_found {
                return Ok(false);
            }
        }
    }
    Ok(listed.len() == advertised.len())
}

/// Whether two TCP URLs differ only in their hosts.
fn may_be_same(one: &str, other: &str) -> bool {
    one.starts_with("http")
        && one.split(':').next() == other.split(':').next()
        && one.rsplit(':').next() == other.rsplit(':').next()
}

/// A look-up cannot be cancelled, so it runs on a thread that may outlive this call.
fn addresses(url: &str, until: Instant) -> Result<Vec<SocketAddr>, String> {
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

/// Whether METASTORE_FORCE_NEW_CLUSTER must stop a member without data: in a pod, and as a
/// `METASTORE_` variable of the process beside other members. Elsewhere core ignores the setting,
/// as etcd does.
pub fn forces_without_data(settings: &Settings) -> bool {
    let is_own = settings.effective.iter().any(|setting| {
        setting.variable.name == FORCE
            && setting.source == ValueSource::Process
            && setting.written.is_none()
    });
    let has_others = settings.expects_peers() || settings.member.discovery.is_some();
    settings.member.force_new_cluster > 0 && (settings.pod.is_some() || (is_own && has_others))
}

/// The error for data that was restored from the directory of an etcd member, if the settings list
/// so few members that the others may still serve. METASTORE_FORCE_NEW_CLUSTER overrides it.
pub fn omitted_peers(settings: &Settings) -> Option<ConfigError> {
    let member = &settings.member;
    let (variable, listed, correction) = match &settings.pod {
        Some(pod) if pod.manage_members => return None,
        Some(pod) => ("METASTORE_REPLICAS", pod.replicas as usize, "run as many pods"),
        // Only a member without data looks the others up.
        None if member.discovery.is_some() => (
            "METASTORE_DISCOVERY_SRV",
            1,
            "replace this setting with METASTORE_INITIAL_CLUSTER for this start",
        ),
        None => (CLUSTER, member.cluster.len(), "list all of them in this setting"),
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

/// Whether a single member is listed, or fewer than half. Only the numbers are compared, because
/// the members may move to other hosts.
fn is_too_few(listed: usize, members: usize) -> bool {
    members > 1 && listed < members.div_ceil(2).max(2)
}

/// For `validate`: why core would refuse an empty or a restored data directory after it has taken
/// it. A pod without data decides that together with the other pods.
pub fn refused_by_directory(settings: &Settings) -> Option<ConfigError> {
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
    } else if forces_without_data(settings) {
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
