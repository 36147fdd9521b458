//! A cluster that was started once without `METASTORE_FOLLOW` is an empty primary, and copies
//! nothing. With the setting it refuses its clients, who expect the source's keys and locks.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Revision;
use tokio::time::timeout;

use crate::api::source::{Named, identify};
use crate::api::standby::NEW_COPY;
use crate::api::{Context, Worker};
use crate::server::{limits, poll};

/// How often the member asks whether the setting names its own standby.
const INTERVAL: Duration = Duration::from_secs(2);

/// Whether the member must refuse its clients.
pub(crate) async fn applies(context: &Context) -> bool {
    let settings = context.settings().clone();
    !settings.follow.urls.is_empty()
        && is_unwritten(context)
        && !matches!(identify(&settings, context.identity.cluster_id).await, Named::Standby(_))
}

/// Refuses clients until that no longer applies. `add_root` runs only then, because the user would
/// count as a write.
pub(crate) fn withhold_data(
    worker: &Arc<Worker>,
    add_root: impl Future<Output = ()> + Send + 'static,
) {
    let (context, status) = (&worker.context, &worker.context.replica.status);
    let reason = "this cluster was first started without the setting, so it is not a copy of the \
                  source; it has never been written, and refuses clients";
    let remedy = format!("{NEW_COPY}; to use this cluster as it is, remove the setting");
    let finding = context.settings().finding("METASTORE_FOLLOW", reason, remedy);
    limits::warn(status, &finding);
    status.set_never_written(true);
    let worker = Arc::clone(worker);
    tokio::spawn(async move {
        let (context, status) = (&worker.context, &worker.context.replica.status);
        // This member may have missed the first write, or its standby may have been down.
        while applies(context).await {
            let _is_due = timeout(INTERVAL, poll::until(|| !is_unwritten(context))).await;
        }
        add_root.await;
        status.set_never_written(false);
        status.withdraw_warning(&finding.to_string());
        tracing::info!("this cluster has data or a standby, so this member serves clients");
    });
}

/// A lease that has ended without ever having a key leaves no trace.
fn is_unwritten(context: &Context) -> bool {
    let status = &context.replica.status;
    let has_role = status.is_standby() || status.take_over().is_some();
    !has_role
        && status.visible_revision() == Revision::FIRST
        && !status.auth().is_used()
        && context.replica.leases.by_deadline().is_empty()
}
