//! Checks the settings that matter only at a member's first start, such as the initial cluster. As
//! in etcd, a mistake in them is an error for a member without data, and never stops a later start.
//!
//! Some of the checks also apply to the first start after a restore, because a restored member
//! forms its cluster from the same settings.

use std::time::Duration;

use metastore_messages::data_dir::{self, Name};

use super::addresses::why_addresses_differ;
use crate::effective::ValueSource;
use crate::finding::{ConfigError, Finding};
use crate::settings::{Settings, members};
use crate::table::{DATA_DIR, Fields};
use crate::value::ClusterState;

const INITIAL_CLUSTER: &str = "METASTORE_INITIAL_CLUSTER";
const FORCE: &str = "METASTORE_FORCE_NEW_CLUSTER";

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
    let lacks_identity = matches!(directory.join(Name::Identity).try_exists(), Ok(false));
    if lacks_identity {
        let has_etcd_data = directory.join(Name::EtcdMember).is_dir();
        return if has_etcd_data { Contents::Restored } else { Contents::Empty };
    }
    let is_marked_restored = directory.join(Name::State).join(Name::Restored).exists();
    if is_marked_restored { Contents::Restored } else { Contents::Member }
}

/// The findings that stop a first start. They are kept in `Settings::suspects` until [`errors`]
/// looks at the data directory.
pub(crate) struct Obstacles {
    /// The findings that stop a member without data.
    pub(crate) all: Vec<Finding>,
    /// The subset that also stops the first start after a restore.
    pub(crate) of_restored: Vec<Finding>,
}

/// Collects the mistakes that would stop a first start, without looking at the disk.
/// `discovery_findings` are about etcd's discovery service, which core does not support.
pub(crate) fn findings(
    fields: &Fields,
    settings: &Settings,
    discovery_findings: Vec<Finding>,
) -> Obstacles {
    let member = &settings.member;
    let is_advertised = fields.initial_advertise_peer_urls.is_given();
    let advertised = is_advertised.then_some(member.advertise_peer_urls.as_slice());
    let with_consequence = |finding: Finding| {
        let reason = format!("{}, which prevents the first start of a member", finding.reason);
        // The finding names each setting as the operator wrote it.
        settings.respelled(Finding { reason, ..finding })
    };

    let mut all = Vec::new();
    let mut of_restored = Vec::new();
    if let Err(list_error) = members::listed(fields, &member.name, advertised) {
        let list_error = with_consequence(*list_error);
        // A restored member takes its peers from this list. If an invalid list of several members
        // were ignored, the member would form a cluster of one.
        let lists_several = fields.initial_cluster.text().contains(',');
        if lists_several {
            of_restored.push(list_error.clone());
        }
        all.push(list_error);
    }
    all.extend(discovery_findings.into_iter().map(with_consequence));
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

/// Whether core must refuse to start with an empty data directory because
/// METASTORE_FORCE_NEW_CLUSTER is set. The setting keeps a member's data and removes all other
/// members, so an empty directory suggests a missing volume. Core refuses in two cases:
///
/// * The member is a pod of a StatefulSet.
/// * The settings name other members, and the setting was given as a `METASTORE_` variable in the
///   process environment.
///
/// In all other cases a member without data ignores the setting, as etcd does.
pub fn force_requires_data(settings: &Settings) -> bool {
    let is_process_variable = settings.effective.iter().any(|setting| {
        let has_etcd_spelling = setting.written.is_some();
        setting.variable.name == FORCE
            && setting.source == ValueSource::Process
            && !has_etcd_spelling
    });
    let has_others = settings.expects_peers() || settings.member.discovery.is_some();
    settings.member.is_forced() && (settings.pod.is_some() || (is_process_variable && has_others))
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
    match contents(settings) {
        Contents::Restored if !settings.member.is_forced() => omitted_peers(settings),
        Contents::Empty if settings.pod.is_none() => empty_directory_error(settings),
        Contents::Restored | Contents::Empty | Contents::Member => None,
    }
}

/// The first reason for which a member outside a pod may not start with an empty data directory.
fn empty_directory_error(settings: &Settings) -> Option<ConfigError> {
    let member = &settings.member;
    let is_alone = !settings.expects_peers() && member.discovery.is_none();
    if member.data_dir.join(Name::Restoring).exists() {
        let remedy = "run `metastore-core restore` again";
        Some(settings.finding(DATA_DIR, "a restore into it has not finished", remedy))
    } else if force_requires_data(settings) {
        let reason =
            "it makes a member with data leave its cluster, and the data directory is empty";
        Some(settings.finding(FORCE, reason, "mount the volume, or remove the setting"))
    } else if is_alone && let Some(found) = data_dir::unconverted_etcd_data(&member.data_dir) {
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
