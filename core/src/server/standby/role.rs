//! Logs the role of the cluster, and warns of settings that do not fit that role. A cluster is
//! either a *primary*, which accepts writes, or a *standby*, which is a live copy of the source
//! that `METASTORE_FOLLOW` names. A standby becomes a primary through a take-over or a promotion.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use metastore_domain::Revision;
use metastore_domain::role::SourceKind;
use metastore_settings::{Finding, Settings};
use tokio::time::sleep;

use crate::api::Context;
use crate::api::standby::NEW_COPY;
use crate::server::limits;
use crate::source::{Named, identify};
use crate::store::directory::{self, Name};
use crate::store::snapshot::{flushed_revision, was_standby};

/// How often a primary checks which cluster `METASTORE_FOLLOW` names. Each check may cost a login
/// at that cluster.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(15);

/// Follows the role for as long as the process runs.
pub(super) async fn report(context: &Context) -> Infallible {
    loop {
        while_primary(context).await;
        announce_standby(context);
        context.until(|state| state.standby.is_none()).await;
    }
}

fn announce_standby(context: &Context) {
    let settings = context.settings();
    let status = &context.replica.status;
    let source = status.standby().map(|standby| format!("{:x}", standby.source_cluster_id));
    if settings.follow.forward {
        tracing::info!(source, "this cluster is a standby, and forwards writes to its source");
    } else {
        tracing::info!(source, "this cluster is a read-only standby");
    }
    if settings.follow.promote.is_some() {
        let reason = "this cluster is still a standby";
        let remedy = format!("to promote it, start pod 0 with {:x}", context.identity.cluster_id);
        limits::warn(status, &settings.finding("METASTORE_FOLLOW_PROMOTE", reason, remedy));
    }
}

/// Shows the warnings for a primary. When the cluster becomes a standby, withdraws them and
/// returns.
async fn while_primary(context: &Context) {
    let mut shown = None;
    let warning = async {
        // Lease expiry is suspended until a take-over has finished.
        context.until(|state| !state.suspends_leases()).await;
        let settings = context.settings().clone();
        if settings.follow.promote == Some(context.identity.cluster_id) {
            let reason = "this cluster is not a standby, so it was not promoted";
            let remedy = "remove the variable, and start all pods with their volumes";
            let finding = settings.finding("METASTORE_FOLLOW_PROMOTE", reason, remedy);
            replace_warning(context, &mut shown, Some(finding));
        } else if !settings.follow.urls.is_empty() {
            watch_named_cluster(context, &settings, &mut shown).await;
        }
        pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = context.until(|state| state.standby.is_some()) => {}
        () = warning => {}
    }
    replace_warning(context, &mut shown, None);
    *context.following.second_primary.lock() = None;
}

/// Periodically identifies the cluster that `METASTORE_FOLLOW` names, and updates the warning.
///
/// In a primary, the setting is correct if it names this cluster's standby. It is harmless if it
/// names a former source that no longer accepts writes, but that source may be revived at any time.
/// If the named cluster accepts writes, there are two primaries.
async fn watch_named_cluster(context: &Context, settings: &Settings, shown: &mut Option<Finding>) {
    let taken_from = context.replica.status.state().take_over.map(|newest| newest.source_kind);
    if taken_from == Some(SourceKind::Etcd) {
        tracing::info!(
            "this cluster has taken over from its source, so it follows nothing and accepts \
             writes; the METASTORE_FOLLOW settings may be removed"
        );
    }
    // A cluster that refuses its clients has a warning of its own.
    context.until(|state| !state.refuses_as_empty_copy).await;
    loop {
        let named = identify(settings, context.identity.cluster_id).await;
        let finding = match named {
            Named::Primary(id) => Some(second_primary_warning(settings, id)),
            Named::Nothing(_) if taken_from.is_none() => Some(settings.finding(
                "METASTORE_FOLLOW",
                "this cluster is not a standby, so it follows nothing and accepts writes",
                "remove the METASTORE_FOLLOW settings, unless they name a standby of this cluster",
            )),
            Named::Nothing(_) | Named::Standby(_) => None,
        };
        let conflict = match named {
            Named::Primary(_) => finding.as_ref().map(Finding::to_string),
            Named::Nothing(_) | Named::Standby(_) => None,
        };
        *context.following.second_primary.lock() = conflict;
        replace_warning(context, shown, finding);
        sleep(IDENTIFY_INTERVAL).await;
    }
}

/// Replaces the warning `shown` with `finding`, if they differ.
fn replace_warning(context: &Context, shown: &mut Option<Finding>, finding: Option<Finding>) {
    if *shown != finding {
        if let Some(old) = shown {
            context.replica.status.withdraw_warning(&old.to_string());
        }
        if let Some(new) = &finding {
            limits::warn(&context.replica.status, new);
        }
        *shown = finding;
    }
}

fn second_primary_warning(settings: &Settings, id: u64) -> Finding {
    let reason = format!(
        "this cluster is not a standby, so it follows nothing, and the source {id:x} is another \
         cluster that accepts writes: clients of the two see different data, and can hold the same \
         lock"
    );
    let remedy = format!(
        "point all clients at one of the two; if this cluster's data is needed, remove the \
         METASTORE_FOLLOW settings; otherwise, {NEW_COPY}"
    );
    settings.finding("METASTORE_FOLLOW", reason, remedy)
}

/// Whether a member's data is that of a standby, and its newest revision.
#[derive(Debug, Clone, Copy)]
pub struct DataRole {
    pub is_standby: bool,
    pub revision: i64,
}

/// Returns the warnings of the command `validate` for data that is not a standby's although
/// `METASTORE_FOLLOW` is set. Returns `None` if the setting fits the data, or if the role cannot be
/// determined.
///
/// `running` asks a running core for the role. If there is none, the files are read. Besides the
/// time that `running` takes, this function blocks for up to 3 seconds.
pub fn follow_warnings(
    settings: &Settings,
    running: impl FnOnce() -> Option<DataRole>,
) -> Option<Vec<Finding>> {
    let data = &settings.member.data_dir;
    let state = data.join(Name::State);
    let own = directory::cluster_id(data)?;
    if settings.follow.urls.is_empty() {
        return None;
    }
    let stored = || match (was_standby(&state), flushed_revision(&state)) {
        (Ok(is_standby), Ok(revision)) => Some(DataRole { is_standby, revision }),
        _ => None,
    };
    let DataRole { is_standby, revision } = running().or_else(stored)?;
    if is_standby {
        return None;
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let named = runtime.block_on(identify(settings, own));
    // A name server that does not respond must not delay the command further.
    runtime.shutdown_background();
    if matches!(named, Named::Standby(_)) {
        return None;
    }

    let mut findings = Vec::new();
    if revision == Revision::FIRST {
        let reason = "this cluster is not a copy of the source, and has never had a key; unless it \
                      has a lease, a user or a role, core refuses its clients";
        findings.push(settings.finding("METASTORE_FOLLOW", reason, NEW_COPY));
    }
    if let Named::Primary(id) = named {
        findings.push(second_primary_warning(settings, id));
    }
    Some(findings)
}
