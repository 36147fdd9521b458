//! The checks of `metastore-core validate` for `METASTORE_FOLLOW`. The setting names the source of
//! a standby, so it may be a mistake if the data belongs to a primary. A standby needs settings
//! with which it is not more open than that source (`access.rs`).

use std::time::Duration;

use metastore_domain::Revision;
use metastore_settings::{Finding, Settings};

use super::role::second_primary_warning;
use crate::api::standby::NEW_COPY;
use crate::source::{FollowTarget, SourceAuth, ask_for_auth, identify};
use crate::store::directory::{self, Name};
use crate::store::snapshot::{flushed_revision, was_standby};

/// Whether a member's data is that of a standby, and its newest revision.
#[derive(Debug, Clone, Copy)]
pub struct DataRole {
    pub is_standby: bool,
    pub revision: i64,
}

#[derive(Debug, Default)]
pub struct FollowFindings {
    /// The member would start, but refuse clients.
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
}

/// Returns the findings for a member that has `METASTORE_FOLLOW` set.
///
/// `ask_running_core` returns the role if core is running. Otherwise the files are read. Besides
/// the time of that call, this function blocks for up to 3 seconds.
pub fn follow_findings(
    settings: &Settings,
    ask_running_core: impl FnOnce() -> Option<DataRole>,
) -> FollowFindings {
    if settings.follow.urls.is_empty() {
        return FollowFindings::default();
    }
    let cluster_id = directory::cluster_id(&settings.member.data_dir);
    let role = cluster_id.and_then(|_id| ask_running_core().or_else(|| stored_role(settings)));
    match (cluster_id, role) {
        (Some(id), Some(DataRole { is_standby: false, revision })) => FollowFindings {
            errors: Vec::new(),
            warnings: primary_warnings(settings, id, revision),
        },
        // The first copy reports by itself if the source refuses it.
        (None, _) if settings.open_standby_finding().is_none() => FollowFindings::default(),
        _ => standby_findings(settings),
    }
}

/// Reports the callers that this member of a standby would refuse for its source's sake.
fn standby_findings(settings: &Settings) -> FollowFindings {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let mut findings = FollowFindings::default();
    match block_on(ask_for_auth(settings, None, TIMEOUT)).flatten() {
        Some(SourceAuth::Enabled) => {}
        Some(SourceAuth::Disabled) => findings.errors.extend(settings.open_standby_finding()),
        Some(SourceAuth::Refuses(why)) => {
            let reason = format!("the standby serves no data, because {why}");
            let remedy = "set METASTORE_FOLLOW_USER and METASTORE_FOLLOW_PASSWORD_FILE, or \
                          METASTORE_FOLLOW_CERT_FILE and METASTORE_FOLLOW_KEY_FILE";
            findings.errors.push(settings.finding("METASTORE_FOLLOW", reason, remedy));
        }
        None => findings.warnings.extend(settings.open_standby_finding().map(|finding| {
            let condition = "the source could not be asked for its users; if it has none";
            Finding { reason: format!("{condition}, {}", finding.reason), ..finding }
        })),
    }
    findings
}

/// Returns the warnings for a member that has the data of a primary. There are none if the setting
/// names this cluster's own standby.
fn primary_warnings(settings: &Settings, cluster_id: u64, revision: i64) -> Vec<Finding> {
    let Some(target) = block_on(identify(settings, cluster_id)) else { return Vec::new() };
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

/// Runs a call to the source. Returns `None` if no runtime can be created for that.
fn block_on<T>(call: impl Future<Output = T>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let result = runtime.block_on(call);
    // A name server that does not respond must not delay the command further.
    runtime.shutdown_background();
    Some(result)
}
