//! Runs on the leader, and transfers the leadership voluntarily: to a voter with a higher priority,
//! or away from a leader whose disk or CPU is far slower than another voter's.
//! `domain/src/cluster/leadership/` contains the rules.

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::cluster::leadership::{Decision, Facts, Obstacle, Policy, Reason, Transfer};
use metastore_messages::admin::{TransferReason, VoluntaryTransfer};
use metastore_messages::words::milliseconds;
use tokio::time::sleep;

use crate::api::Context;
use crate::api::leader::{candidates, transfers};
use crate::clock;
use crate::replica::{MemberState, Phase, Role, scaled_minute_ms};

const INTERVAL: Duration = Duration::from_secs(1);
/// A postponement is logged at most this often for the same kind of obstacle, because it may last
/// for hours.
const LOG_INTERVAL_MINUTES: i64 = 10;
/// A transfer is postponed for this long after a large delete, because a follower may finish
/// applying the delete later than the leader.
const AFTER_LARGE_CHANGE_MS: i64 = 10_000;

/// Whenever this member leads, waits until a transfer is due and carries it out. Never returns.
pub(crate) async fn transfer_voluntarily(context: Arc<Context>) {
    let leads = |state: &MemberState| {
        state.role == Role::Leader && state.phase == Phase::Serving && state.has_other_voters
    };
    loop {
        context.until(leads).await;
        let term = context.replica.status.term();
        let ended = context.until(|state| !leads(state) || state.term != term);
        let transfer = tokio::select! {
            biased;
            () = ended => continue,
            transfer = wait_for_due_transfer(&context) => transfer,
        };
        carry_out(&context, transfer).await;
    }
}

/// Evaluates the policy once a second, and returns the first transfer that is due. The caller
/// cancels this when the leadership ends.
async fn wait_for_due_transfer(context: &Context) -> Transfer {
    let mut policy = Policy::new(scaled_minute_ms());
    // The kind of the obstacle that was last logged, and the time of that message.
    let mut logged = None;
    loop {
        sleep(INTERVAL).await;
        match decide(context, &mut policy) {
            Decision::Stay => {}
            Decision::Postpone(transfer, obstacle) => {
                let now_ms = clock::monotonic_ms();
                let is_logged = logged.is_some_and(|(kind, at_ms)| {
                    kind == discriminant(&obstacle)
                        && now_ms - at_ms < LOG_INTERVAL_MINUTES * scaled_minute_ms()
                });
                if !is_logged {
                    logged = Some((discriminant(&obstacle), now_ms));
                    log_postponement(context, transfer, obstacle);
                }
            }
            Decision::Transfer(_) => {
                // The decision is confirmed with fresh information about the candidates.
                candidates::refresh(context).await;
                if let Decision::Transfer(transfer) = decide(context, &mut policy) {
                    return transfer;
                }
            }
        }
    }
}

fn decide(context: &Context, policy: &mut Policy) -> Decision {
    let candidates = &context.replica.status.candidates;
    let settings = context.settings();
    let now_ms = clock::monotonic_ms();
    let facts = Facts {
        priority: settings.leader_priority(),
        speed: candidates.own_speed(),
        candidates: &candidates.ranked(context.identity.member_id),
        backoff: context.peers.backoff.get(),
        is_enabled: settings.leader.auto_move,
        work: find_obstacle(context, now_ms),
    };
    policy.decide(&facts, now_ms)
}

/// Returns an operation in progress that a transfer would disturb: a standby's take-over from its
/// source, a membership change, or a large delete.
fn find_obstacle(context: &Context, now_ms: i64) -> Option<Obstacle> {
    let status = &context.replica.status;
    let state = status.state();
    // These locks are held while a take-over begins, and while the members are being changed.
    let is_taking_over = context.take_over.beginning.try_lock().is_err()
        || state.take_over.is_some_and(|take_over| !take_over.has_ended());
    let is_changing_members = context.changing_members.try_lock().is_err()
        || !state.has_current_members
        || state.members.iter().any(|member| member.is_joining || !member.has_started());
    let has_large_delete =
        status.large_change_at().is_some_and(|at| now_ms - at < AFTER_LARGE_CHANGE_MS);
    if is_taking_over {
        Some(Obstacle::TakeOver)
    } else if is_changing_members {
        Some(Obstacle::ChangeOfMembers)
    } else if has_large_delete {
        Some(Obstacle::LargeDelete)
    } else {
        None
    }
}

async fn carry_out(context: &Context, Transfer { to, reason }: Transfer) {
    let reason = to_wire(reason);
    let now_ms = clock::monotonic_ms();
    let backoff = &context.peers.backoff;
    let transfer_record = VoluntaryTransfer {
        id: rand::random(),
        from: context.identity.member_id,
        to,
        reason: reason.into(),
        age_ms: 0,
    };
    // The backoff starts before the attempt, because a failed transfer also pauses the writes.
    backoff.record_transfer(transfer_record, now_ms);
    context.telemetry.metrics.voluntary_transfers.with_label_values(&[reason.label()]).inc();
    let name = context.replica.status.name_of(to);
    tracing::info!(
        name,
        member = format!("{to:x}"),
        reason = reason.label(),
        backoff =
            milliseconds(backoff.get().remaining_ms(now_ms, scaled_minute_ms()).unsigned_abs()),
        "this member transfers the leadership, because {}",
        reason.explanation()
    );
    if let Err(error) = transfers::transfer_with_backoff(context, to).await {
        tracing::warn!(name, error = error.to_string(), "a voluntary leadership transfer failed");
    }
}

fn log_postponement(context: &Context, Transfer { to, reason }: Transfer, obstacle: Obstacle) {
    let until = match obstacle {
        Obstacle::Backoff { remaining_ms } => {
            format!("the backoff has ended, in {}", milliseconds(remaining_ms.unsigned_abs()))
        }
        Obstacle::TakeOver => "the take-over has ended".to_owned(),
        Obstacle::ChangeOfMembers => "every added member has joined, or was removed".to_owned(),
        Obstacle::LargeDelete => "a large delete has ended".to_owned(),
    };
    tracing::info!(
        name = context.replica.status.name_of(to),
        member = format!("{to:x}"),
        reason = to_wire(reason).label(),
        "a voluntary leadership transfer is postponed until {until}; etcdctl move-leader does not wait"
    );
}

fn to_wire(reason: Reason) -> TransferReason {
    match reason {
        Reason::Priority => TransferReason::Priority,
        Reason::SlowDisk => TransferReason::SlowDisk,
        Reason::CpuThrottled => TransferReason::CpuThrottled,
    }
}
