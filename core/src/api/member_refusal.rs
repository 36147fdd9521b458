//! Decides whether this member refuses a call because of its own state: it is a learner, has no
//! leader, is unfit to serve, or withholds its data.

use metastore_messages::rpcs::{
    CLUSTER, ELECTION, HEALTH, KV, LEASE, LOCK, MAINTENANCE, Rpc, WATCH,
};
use tonic::Status;

use super::etcd::lease;
use super::status;
use super::worker::call::Call;
use super::worker::context::Context;
use crate::replica::{Unfit, Withheld};

/// Returns the error for a call that this member does not serve in its current state, or `None` if
/// the call may proceed. The first of these cases that applies decides:
///
/// 1. A standby refuses the callers that its source would refuse.
/// 2. A learner refuses the RPCs that are not for learners.
/// 3. A lease renewal that this member expects to serve is refused only if the data is withheld.
/// 4. A call that requires a leader is refused if there is none.
/// 5. Any other call may be refused because this member is unfit, or else withholds its data.
pub(super) fn refusal(call: &Call) -> Option<Status> {
    let context = &call.worker.context;
    let member_status = &context.replica.status;
    let rpc = call.record.rpc.definition;
    let refusal_for_withheld_data = || match member_status.withholds_data()? {
        // The leader answers lease renewals, so this member's old data matters only if it might
        // contain outdated rights.
        Withheld::CatchingUp if is_renewal(rpc) && !member_status.may_have_old_rights() => None,
        why => refusal_when_withheld(rpc, why),
    };
    if let Some(refused) = call.refusal_for_source() {
        Some(refused)
    } else if context.serves_as_learner() && !is_for_learners(rpc) {
        Some(status::NOT_FOR_LEARNER.into())
    } else if is_renewal(rpc) && lease::expects_to_renew(context) {
        // A renewal is not refused for a missing leader, because a client may give up its leases
        // after an error.
        refusal_for_withheld_data()
    } else if call.needs_leader() && lacks_leader(context, rpc) {
        Some(status::NO_LEADER.into())
    } else {
        member_status
            .unfit()
            .and_then(|why| refusal_when_unfit(rpc, why))
            .or_else(refusal_for_withheld_data)
    }
}

pub(super) fn is_renewal(rpc: &Rpc) -> bool {
    (rpc.service, rpc.method) == (LEASE, "LeaseKeepAlive")
}

/// Whether this member counts as leaderless for this RPC. For a watch, that includes a standby (a
/// live copy of another cluster) that no longer receives its source's revisions.
fn lacks_leader(context: &Context, rpc: &Rpc) -> bool {
    let is_watch = matches!((rpc.service, rpc.method), (WATCH, _) | (ELECTION, "Observe"));
    context.lacks_leader() || (is_watch && context.is_stale())
}

/// Whether a learner serves this RPC, as in etcd. The handler of `Range` refuses linearizable reads
/// on a learner.
fn is_for_learners(rpc: &Rpc) -> bool {
    matches!((rpc.service, rpc.method), (KV, "Range") | (MAINTENANCE, "Status" | "Snapshot"))
}

/// Returns the error for an RPC while this member is *unfit*: it is still joining, or its disk is
/// full or hangs. It still serves the RPCs that need no other member, and those with which an
/// operator inspects and repairs it. A linearizable read passes here, and is refused later, at its
/// ReadIndex request.
fn refusal_when_unfit(rpc: &Rpc, why: Unfit) -> Option<Status> {
    match (rpc.service, rpc.method) {
        (KV, "Range" | "RangeStream") | (CLUSTER, "MemberList") | (HEALTH, _) => None,
        (MAINTENANCE, "Status" | "Hash" | "HashKV" | "Defragment" | "MoveLeader") => None,
        (MAINTENANCE, "Snapshot") => None,
        (WATCH | LEASE, _) => Some(status::unfit(why)),
        // etcd's Go client retries a write at another member only after this error.
        _ => Some(status::unfit_to_write(why)),
    }
}

/// Returns the error for an RPC while this member withholds its data, for example because it has
/// not caught up since its start. It serves only the RPCs that return no keys, leases or users, and
/// that an operator needs to inspect it or to free space.
fn refusal_when_withheld(rpc: &Rpc, why: Withheld) -> Option<Status> {
    match (rpc.service, rpc.method) {
        (HEALTH, _) | (CLUSTER, "MemberList") | (MAINTENANCE, "Status" | "Defragment") => None,
        // A write gets the error that makes a client retry it at another member. A retry cannot
        // help if the whole cluster is an empty one that should have been a standby
        // (`NeverWritten`).
        (KV, "Put" | "Txn" | "DeleteRange" | "Compact") | (LOCK, _)
            if why != Withheld::NeverWritten =>
        {
            Some(status::unfit_to_write(why))
        }
        _ => Some(status::withheld(why)),
    }
}
