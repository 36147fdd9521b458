//! Keeps the data that a pod has set aside (`rejoin.rs`) until an operator deletes it.
//!
//! That data may be the only copy of acknowledged writes: a forced recovery drops the writes that
//! its survivor lacks, and a removed or damaged member cannot tell whether there was one. Core
//! deletes the data by itself in only two cases, in which the cluster has all of its writes:
//!
//! * The member has left this same cluster in a scale-down.
//! * The member serves a cluster that it has restored from that data, by a promotion.

use std::sync::{Arc, Once};
use std::time::{Duration, UNIX_EPOCH};

use metastore_domain::cluster::start::Rejoin;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::api::Context;
use crate::replica::Phase;
use crate::store::directory::Aside;

/// The pause between checks of whether the data is still there.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

const KEPT: &str = "the data in set-aside/ may contain writes that the cluster lacks; it stays \
    until you run `metastore-core delete-set-aside`";

/// Deletes redundant data, and reports any other data for as long as it is set aside.
pub(crate) async fn watch(context: Arc<Context>) {
    // Until the member serves, a promotion may have to be repeated from the data.
    context.until(|state| state.phase == Phase::Serving).await;
    let settings = context.settings().clone();
    let aside = Aside::of(&settings.member.data_dir);
    let cluster_id = context.identity.cluster_id;
    let promoted = settings.follow.promote;
    delete_if_redundant(aside.clone(), cluster_id, promoted).await;
    let mut seconds = kept_since_seconds(aside.clone()).await;
    if seconds.is_some() {
        tracing::error!(path = %aside.path().display(), "{KEPT}");
    }
    while seconds.is_some() {
        context.replica.status.scale.update(|scale| scale.set_aside_at = seconds);
        sleep(POLL_INTERVAL).await;
        seconds = kept_since_seconds(aside.clone()).await;
    }
    context.replica.status.scale.update(|scale| scale.set_aside_at = None);
}

/// Deletes the newest data that is set aside, if its member has left the cluster `joined`, or if it
/// is the data of the standby `promoted`.
async fn delete_if_redundant(aside: Aside, joined: u64, promoted: Option<u64>) {
    let delete = move || {
        aside.delete_if(Rejoin::Left, joined)?;
        promoted.map_or(Ok(()), |standby| aside.delete_if(Rejoin::Promoted, standby))
    };
    if let Ok(Err(fault)) = spawn_blocking(delete).await {
        tracing::warn!("cannot delete the data that was set aside: {fault}");
    }
}

/// Tells the operator, once, how to free space for a pod whose volume is too small to join.
pub(crate) async fn advise_deletion(aside: Aside) {
    static LOGGED: Once = Once::new();
    if kept_since_seconds(aside).await.is_some() {
        LOGGED.call_once(|| tracing::error!("this pod lacks the space to join, and {KEPT}"));
    }
}

/// When the oldest data was set aside, in seconds since the epoch. `None` if there is no such data.
async fn kept_since_seconds(aside: Aside) -> Option<u64> {
    let since = spawn_blocking(move || aside.kept_since()).await.ok()??;
    // In the metric, 0 means that there is no data, so a wrong clock must not yield it.
    Some(since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().max(1))
}
