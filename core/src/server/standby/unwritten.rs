//! A cluster that was started once without `METASTORE_FOLLOW` is an empty primary, and copies
//! nothing. With the setting it refuses its clients, who expect the source's keys and locks.
//!
//! One member with the setting suffices. A rollout stops at the first member that is not ready, and
//! the others would otherwise go on accepting writes.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Revision;
use metastore_settings::Finding;
use tokio::time::{Instant, sleep};

use crate::api::standby::NEW_COPY;
use crate::api::{Context, Worker};
use crate::server::limits;
use crate::source::{Named, identify};

/// How often the member asks whether the setting names its own standby.
const INTERVAL: Duration = Duration::from_secs(2);
/// How often a member that refuses clients looks for a write, of which there is no notification.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when the member may listen. If it refuses clients, `add_root` runs only when that has
/// ended, because the user would count as a write.
pub(crate) async fn guard(
    worker: &Arc<Worker>,
    add_root: impl Future<Output = ()> + Send + 'static,
) {
    let context = Arc::clone(&worker.context);
    if expects_copy(&context).await {
        let finding = refuse(&context);
        tokio::spawn(async move {
            // This member may have missed the first write, or its standby may have been down.
            loop {
                let due = Instant::now() + INTERVAL;
                while is_unwritten(&context) && Instant::now() < due {
                    sleep(WRITE_INTERVAL).await;
                }
                if !expects_copy(&context).await {
                    break;
                }
            }
            add_root.await;
            serve(&context, &finding);
        });
        return;
    }
    add_root.await;
    if context.settings().follow.urls.is_empty() {
        tokio::spawn(refuse_with_others(context));
    }
}

async fn expects_copy(context: &Context) -> bool {
    let settings = context.settings().clone();
    !settings.follow.urls.is_empty()
        && is_unwritten(context)
        && !matches!(identify(&settings, context.identity.cluster_id).await, Named::Standby(_))
}

/// Runs in a member without the setting, until the first key, because leases may end.
async fn refuse_with_others(context: Arc<Context>) {
    let another_expects_copy = || {
        let members = context.replica.status.members();
        let mut peers = members.iter().filter_map(|member| context.peers.get(member.id));
        peers.any(|peer| peer.expects_copy())
    };
    let has_had_key = || context.replica.status.visible_revision() > Revision::FIRST;
    let applies = || another_expects_copy() && is_unwritten(&context);
    loop {
        // Each link notifies when its member has responded.
        context.until(|_state| has_had_key() || applies()).await;
        if has_had_key() {
            return;
        }
        let finding = refuse(&context);
        while applies() {
            sleep(WRITE_INTERVAL).await;
        }
        serve(&context, &finding);
    }
}

fn refuse(context: &Context) -> Finding {
    let settings = context.settings();
    let status = &context.replica.status;
    let place = if settings.follow.urls.is_empty() { "another member has it, but " } else { "" };
    let reason = format!(
        "{place}this cluster was first started without the setting, so it is not a copy of the \
         source; it has never been written, and refuses clients"
    );
    let remedy = format!(
        "{NEW_COPY}; to use this cluster as it is, remove the setting, and restart all members"
    );
    let finding = settings.finding("METASTORE_FOLLOW", reason, remedy);
    limits::warn(status, &finding);
    status.update(|state| state.is_never_written = true);
    finding
}

fn serve(context: &Context, finding: &Finding) {
    context.replica.status.update(|state| state.is_never_written = false);
    context.replica.status.withdraw_warning(&finding.to_string());
    tracing::info!("METASTORE_FOLLOW no longer keeps this member from serving clients");
}

/// A lease that has ended without ever having a key leaves no trace.
fn is_unwritten(context: &Context) -> bool {
    let status = &context.replica.status;
    let state = status.state();
    let has_role = state.standby.is_some() || state.take_over.is_some();
    !has_role
        && status.visible_revision() == Revision::FIRST
        && !status.auth().is_used()
        && context.replica.leases.by_deadline().is_empty()
}
