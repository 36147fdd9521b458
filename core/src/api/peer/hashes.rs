//! A member's part in a consistency check, which compares hashes of the data of all members.
//!
//! A member that has installed a snapshot records the member from which the data came as its
//! *origin*, until a check has confirmed the data. An origin of 0 means that the data is the
//! member's own, or is confirmed.

use std::time::Duration;

use metastore_messages::peer as pb;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::api::worker::context::Context;
use crate::store::read::hash::HashRule;

/// How often a call checks whether this member has the revision that is to be hashed.
const REVISION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until this member, which may be behind the leader, has applied `revision`. Returns after
/// the request timeout at the latest.
pub(super) async fn wait_for_revision(context: &Context, revision: i64) {
    let deadline = Instant::now() + context.request_timeout();
    while context.replica.status.visible_revision() < revision && Instant::now() < deadline {
        sleep(REVISION_POLL_INTERVAL).await;
    }
}

/// Computes the hash of this member's keys at `revision`, and the hash of its current users.
pub async fn hash_at(context: &Context, revision: i64) -> Result<pb::HashResponse, Status> {
    let reader = context.replica.reader.clone();
    let origin = context.replica.status.state().origin;
    let compute = move || {
        // Users cannot be read at a revision, so they are hashed first. All members begin at about
        // the same time, but hashing the keys takes a different time on each.
        let users = reader.auth_digest()?;
        let (keys, _newest_revision) = reader.hash_kv(revision, HashRule::Stable)?;
        Ok((users, keys))
    };
    let (users, keys) = context.admission.read_pools.hashes.read(None, compute).await?;
    Ok(pb::HashResponse {
        revision,
        compacted: keys.compacted,
        hash: keys.hash,
        auth_changes: users.changes,
        auth_hash: users.sum,
        origin,
    })
}

/// Marks this member's data as confirmed, if it still comes from `confirmed_origin`.
pub(super) fn confirm_snapshot(context: &Context, confirmed_origin: u64) {
    context.replica.status.update(|state| {
        if state.origin == confirmed_origin {
            state.origin = 0;
        }
    });
}
