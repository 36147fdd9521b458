//! The check of `metastore-core validate` that `METASTORE_FOLLOW` fits the existing data. The
//! setting names the source of a standby, so it may be a mistake if the data belongs to a primary.

use metastore_domain::Revision;
use metastore_settings::{Finding, Settings};

use super::role::second_primary_warning;
use crate::api::standby::NEW_COPY;
use crate::source::{FollowTarget, identify};
use crate::store::directory::{self, Name};
use crate::store::snapshot::{flushed_revision, was_standby};

/// Whether a member's data is that of a standby, and its newest revision.
#[derive(Debug, Clone, Copy)]
pub struct DataRole {
    pub is_standby: bool,
    pub revision: i64,
}

/// Returns the warnings for a member that has `METASTORE_FOLLOW` set, but has the data of a
/// primary. There are none if the setting names this cluster's own standby, or if the role cannot
/// be determined.
///
/// `ask_running_core` returns the role if core is running. Otherwise the files are read. Besides
/// the time of that call, this function blocks for up to 3 seconds.
pub fn follow_warnings(
    settings: &Settings,
    ask_running_core: impl FnOnce() -> Option<DataRole>,
) -> Vec<Finding> {
    let Some(cluster_id) = directory::cluster_id(&settings.member.data_dir) else {
        return Vec::new();
    };
    if settings.follow.urls.is_empty() {
        return Vec::new();
    }
    let role = ask_running_core().or_else(|| stored_role(settings));
    let Some(DataRole { is_standby: false, revision }) = role else { return Vec::new() };
    let Some(target) = identify_blocking(settings, cluster_id) else { return Vec::new() };
    if matches!(target, FollowTarget::Standby(_)) {
        return Vec::new();
    }

    let mut findings = Vec::new();
    if revision == Revision::FIRST {
        let reason = "this cluster is not a copy of the source, and has never had a key; unless it \
                      has a lease, a user or a role, core refuses its clients";
        findings.push(settings.finding("METASTORE_FOLLOW", reason, NEW_COPY));
    }
    if let FollowTarget::Primary(id) = target {
        findings.push(second_primary_warning(settings, id));
    }
    findings
}

/// Reads the role from the files of the store. Returns `None` if they cannot be read.
fn stored_role(settings: &Settings) -> Option<DataRole> {
    let state_dir = settings.member.data_dir.join(Name::State);
    match (was_standby(&state_dir), flushed_revision(&state_dir)) {
        (Ok(is_standby), Ok(revision)) => Some(DataRole { is_standby, revision }),
        _ => None,
    }
}

/// Identifies the cluster that `METASTORE_FOLLOW` names. Returns `None` if no runtime can be
/// created for that.
fn identify_blocking(settings: &Settings, own_cluster_id: u64) -> Option<FollowTarget> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let target = runtime.block_on(identify(settings, own_cluster_id));
    // A name server that does not respond must not delay the command further.
    runtime.shutdown_background();
    Some(target)
}
