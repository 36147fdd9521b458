//! In a cluster that has users, a member serves no data until it has applied what its first leader
//! had committed. Before that, its users, permissions and tokens may be outdated.
//!
//! `MemberStatus::withholds_data` has the condition, and `api/router.rs` refuses the calls.

use std::sync::Arc;

use crate::api::Worker;
use crate::replica::{Phase, Withheld};

/// Waits for a leader and until its commit index is applied, and then lets the member serve data.
pub(super) async fn with_first_leader(worker: Arc<Worker>) {
    let status = &worker.context.replica.status;
    loop {
        worker.context.until(|state| state.leader != 0).await;
        if status.reads_are_linear() || worker.read_index().await.is_ok() {
            break;
        }
    }
    let has_refused =
        status.withholds_data() == Some(Withheld::OldRights) && status.phase() == Phase::Serving;
    status.update(|state| state.has_caught_up = true);
    if has_refused {
        tracing::info!("this member has caught up with a leader, and now serves data");
    }
}
