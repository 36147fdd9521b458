//! Logs the role of the cluster, and warns of settings that do not fit that role. A cluster is
//! either a *primary*, which accepts writes, or a *standby*, which is a live copy of the source
//! that `METASTORE_FOLLOW` names. A running standby becomes a primary through a *take-over*, and a
//! stopped one through a *promotion*, which `METASTORE_FOLLOW_PROMOTE` requests.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use metastore_domain::role::SourceKind;
use metastore_settings::{Finding, Settings};
use tokio::time::sleep;

use crate::api::Context;
use crate::api::standby::NEW_COPY;
use crate::server::limits;
use crate::source::{FollowTarget, identify};

/// How often a primary checks which cluster `METASTORE_FOLLOW` names. Each check may cost a login
/// at that cluster.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(15);

/// Reports the role and each change of it, for as long as the process runs.
pub(super) async fn report(context: &Context) -> Infallible {
    loop {
        warn_while_primary(context).await;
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
async fn warn_while_primary(context: &Context) {
    let mut shown = None;
    tokio::select! {
        biased;
        () = context.until(|state| state.standby.is_some()) => {}
        never = show_primary_warnings(context, &mut shown) => match never {},
    }
    replace_warning(context, &mut shown, None);
    *context.following.second_primary.lock() = None;
}

/// Warns if the settings of this primary request a promotion or name a source. It runs until it is
/// cancelled, and keeps the current warning in `shown` so that the caller can withdraw it.
async fn show_primary_warnings(context: &Context, shown: &mut Option<Finding>) -> Infallible {
    // Wait for the end of any take-over. Lease expiry is suspended until then.
    context.until(|state| !state.suspends_leases()).await;
    let settings = context.settings().clone();
    // A promotion creates a new cluster, so a setting that names this one has had no effect.
    if settings.follow.promote == Some(context.identity.cluster_id) {
        let reason = "this cluster is not a standby, so it was not promoted";
        let remedy = "remove the variable, and start all pods with their volumes";
        let finding = settings.finding("METASTORE_FOLLOW_PROMOTE", reason, remedy);
        replace_warning(context, shown, Some(finding));
    } else if !settings.follow.urls.is_empty() {
        watch_named_cluster(context, &settings, shown).await;
    }
    pending().await
}

/// Periodically identifies the cluster that `METASTORE_FOLLOW` names, and updates the warning.
///
/// In a primary, the setting is correct if it names this cluster's standby. It is harmless if it
/// names a former source that no longer accepts writes, but that source may be revived at any time.
/// If the named cluster accepts writes, there are two primaries.
async fn watch_named_cluster(context: &Context, settings: &Settings, shown: &mut Option<Finding>) {
    let taken_over_from = context.replica.status.state().take_over.map(|newest| newest.source_kind);
    if taken_over_from == Some(SourceKind::Etcd) {
        tracing::info!(
            "this cluster has taken over from its source, so it follows nothing and accepts \
             writes; the METASTORE_FOLLOW settings may be removed"
        );
    }
    // An empty cluster that should have been a standby refuses its clients, and has a warning of
    // its own (`unwritten.rs`).
    context.until(|state| !state.refuses_as_empty_copy).await;
    loop {
        let target = identify(settings, context.identity.cluster_id).await;
        let is_second_primary = matches!(target, FollowTarget::Primary(_));
        let finding = match target {
            FollowTarget::Primary(id) => Some(second_primary_warning(settings, id)),
            FollowTarget::Neither(_) if taken_over_from.is_none() => {
                Some(unused_follow_warning(settings))
            }
            FollowTarget::Neither(_) | FollowTarget::Standby(_) => None,
        };
        // The health endpoint also shows the warning, but only that about a second primary.
        let health_warning = finding.as_ref().filter(|_| is_second_primary).map(Finding::to_string);
        *context.following.second_primary.lock() = health_warning;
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

/// The warning for a primary that has never taken over, and whose `METASTORE_FOLLOW` leads to
/// neither its standby nor another primary.
fn unused_follow_warning(settings: &Settings) -> Finding {
    settings.finding(
        "METASTORE_FOLLOW",
        "this cluster is not a standby, so it follows nothing and accepts writes",
        "remove the METASTORE_FOLLOW settings, unless they name a standby of this cluster",
    )
}

/// The warning for a primary whose `METASTORE_FOLLOW` names the primary with the cluster id `id`.
pub(super) fn second_primary_warning(settings: &Settings, id: u64) -> Finding {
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
