//! Keeps clients away from a cluster that was meant to be a standby (a live copy of a source
//! cluster), but is empty.
//!
//! A cluster becomes a standby only if `METASTORE_FOLLOW` is set at its first start. If the setting
//! is added later, the cluster stays an empty primary and copies nothing. As long as it has never
//! been written, it then refuses its clients, because they expect the source's keys and locks.
//!
//! There is one exception. The setting of a primary may name a standby of that primary. Such a
//! cluster is the source and not the copy, so it serves its clients even while it is empty.
//!
//! All members refuse clients even if only one has the setting. A rolling update stops at the first
//! member that is not ready, and the other members would otherwise continue to accept writes.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Revision;
use metastore_settings::Finding;
use tokio::time::{Instant, sleep};

use crate::api::standby::NEW_COPY;
use crate::api::{Context, Worker};
use crate::server::limits;
use crate::source::{FollowTarget, identify};

/// How often the member asks the cluster that the setting names whether it is a standby of this
/// one.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(2);
/// How often a member that refuses clients looks for a write, of which there is no notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Makes the member refuse clients if its cluster is an empty would-be standby. The caller may open
/// the client port once this returns; a background task keeps the decision up to date.
///
/// `add_root` creates the user root. If this member expects a copy, that is postponed, because the
/// new user would count as a write.
pub(crate) async fn refuse_clients_if_copy_expected(
    worker: &Arc<Worker>,
    add_root: impl Future<Output = ()> + Send + 'static,
) {
    let context = Arc::clone(&worker.context);
    if expects_copy(&context).await {
        let finding = start_refusing(&context);
        tokio::spawn(async move {
            wait_while_copy_expected(&context).await;
            add_root.await;
            stop_refusing(&context, &finding);
        });
        return;
    }
    add_root.await;
    // A member with the setting has decided for itself. One without it depends on the others.
    let has_setting = !context.settings().follow.urls.is_empty();
    if !has_setting {
        tokio::spawn(refuse_with_others(context));
    }
}

/// Returns once [`expects_copy`] is false. The first result may be wrong: this member may not have
/// applied the first write yet, or the setting may name this cluster's own standby, which was down.
async fn wait_while_copy_expected(context: &Context) {
    loop {
        let due = Instant::now() + IDENTIFY_INTERVAL;
        while is_unwritten(context) && Instant::now() < due {
            sleep(POLL_INTERVAL).await;
        }
        if !expects_copy(context).await {
            return;
        }
    }
}

/// Whether the cluster should be a copy but is empty: the setting is present, nothing has been
/// written, and the setting does not name a standby of this cluster.
async fn expects_copy(context: &Context) -> bool {
    let settings = context.settings().clone();
    !settings.follow.urls.is_empty()
        && is_unwritten(context)
        && !matches!(
            identify(&settings, context.identity.cluster_id).await,
            FollowTarget::Standby(_)
        )
}

/// Runs in a member without the setting, and refuses clients while another member expects a copy.
/// Returns once a key has been written. A lease is not enough for that, because the cluster counts
/// as unwritten again when the lease ends.
async fn refuse_with_others(context: Arc<Context>) {
    let another_expects_copy = || {
        let members = context.replica.status.members();
        let mut peers = members.iter().filter_map(|member| context.peers.get(member.id));
        peers.any(|peer| peer.expects_copy())
    };
    let was_key_written = || context.replica.status.visible_revision() > Revision::FIRST;
    let must_refuse = || another_expects_copy() && is_unwritten(&context);
    loop {
        // The condition is evaluated again whenever another member responds.
        context.until(|_state| was_key_written() || must_refuse()).await;
        if was_key_written() {
            return;
        }
        let finding = start_refusing(&context);
        while must_refuse() {
            sleep(POLL_INTERVAL).await;
        }
        stop_refusing(&context, &finding);
    }
}

/// Makes the member refuse clients, and returns the warning that it has raised.
fn start_refusing(context: &Context) -> Finding {
    let settings = context.settings();
    let status = &context.replica.status;
    let problem = "this cluster was first started without the setting, so it is not a copy of the \
                   source; it has never been written, and refuses clients";
    let reason = if settings.follow.urls.is_empty() {
        format!("another member has it, but {problem}")
    } else {
        problem.to_owned()
    };
    let remedy = format!(
        "{NEW_COPY}; to use this cluster as it is, remove the setting, and restart all members"
    );
    let finding = settings.finding("METASTORE_FOLLOW", reason, remedy);
    limits::warn(status, &finding);
    status.update(|state| state.refuses_as_empty_copy = true);
    finding
}

fn stop_refusing(context: &Context, finding: &Finding) {
    context.replica.status.update(|state| state.refuses_as_empty_copy = false);
    context.replica.status.withdraw_warning(&finding.to_string());
    tracing::info!("METASTORE_FOLLOW no longer keeps this member from serving clients");
}

/// Whether the cluster has never been a standby or had a key, has not used auth, and has no lease
/// now. A lease that ended without ever having a key leaves no trace.
fn is_unwritten(context: &Context) -> bool {
    let status = &context.replica.status;
    let state = status.state();
    let was_ever_standby = state.standby.is_some() || state.take_over.is_some();
    !was_ever_standby
        && status.visible_revision() == Revision::FIRST
        && !status.auth().is_used()
        && context.replica.leases.count() == 0
}
