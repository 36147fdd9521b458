//! The task that runs take-overs, in which a standby (a live copy of another cluster) replaces its
//! source. It serves the operator's requests to check or to begin a take-over. If this member
//! becomes the leader during an unfinished attempt, the task continues that attempt.
//!
//! Each try is an *attempt*, and attempts are numbered. [`TakeOver`] is the replicated record of
//! the newest attempt, which this task advances through an [`AttemptHandle`]. An attempt has three
//! stages:
//!
//! 1. [`prepare_attempt`] runs the checks, and does the slow work while clients can still write.
//! 2. [`propose_beginning`] records the attempt. From then on, clients' writes wait.
//! 3. [`complete_attempt`] *fences* the source, so that it accepts no more writes, and makes this
//!    cluster writable. A leader that continues an interrupted attempt runs only this stage.
//!
//! [`Members`] are the connections to the source's members, and a [`Survey`] is their report of the
//! source's state.

use std::time::Duration;

use metastore_domain::role::{Change, SourceKind, TakeOver};
use metastore_domain::standby::FenceProgress;
use metastore_messages::admin::TakeOverPlan;
use metastore_messages::failpoints::Failpoint;
use tokio::sync::{Mutex, MutexGuard};

use super::members::{Members, Survey};
use super::notes::AttemptHandle;
use super::{asking, checks, fence, settle, warnings};
use crate::api::Worker;
use crate::api::leader::transfers::ask_for_leadership;
use crate::api::standby::Task;
use crate::api::take_over_calls::{Reply, Request};
use crate::replica::{MemberState, Role};
use crate::server::standby::leases::Leases;

/// The pause before an attempt that has not ended is continued again.
const PAUSE: Duration = Duration::from_millis(100);

/// Exclusive use of the copier of the source's leases. While an attempt holds this lock, the
/// leader's periodic copying (`server/standby/follow.rs`) waits, so only the attempt copies leases.
type LeaseCopyLock<'l> = MutexGuard<'l, Leases>;

/// The results of [`prepare_attempt`], with which an attempt begins.
struct Prepared<'w, 'l> {
    lease_copy_lock: LeaseCopyLock<'l>,
    survey: Survey<'w>,
    plan: TakeOverPlan,
}

/// Returns when the cluster is a primary, and its take-over has finished.
pub(in crate::server::standby) async fn run(worker: &Worker, leases: &Mutex<Leases>) {
    let context = &worker.context;
    let mut requests = context.take_over.requests.lock().await;
    loop {
        tokio::select! {
            biased;
            () = context.until(|state| attempt_to_resume(state).is_some()) => {
                resume_interrupted_attempt(worker, leases).await;
                tokio::time::sleep(PAUSE).await;
            }
            Some((request, reply)) = requests.recv() => match request {
                Request::Check { is_thorough } => answer_check(worker, is_thorough, reply).await,
                Request::Begin { attempt: attempt_number } => {
                    run_new_attempt(worker, leases, attempt_number, reply).await;
                }
            },
            // Lease expiry is suspended in a standby, and until its take-over has finished.
            () = context.until(|state| !state.suspends_leases()) => return,
        }
    }
}

/// The unfinished attempt, if there is one and this member is the leader.
fn attempt_to_resume(state: &MemberState) -> Option<TakeOver> {
    state.take_over.filter(|newest| state.role == Role::Leader && !newest.has_ended())
}

async fn resume_interrupted_attempt(worker: &Worker, leases: &Mutex<Leases>) {
    // A new leader may not have applied the end of the attempt, so it catches up and looks again.
    let has_caught_up = worker.linearize().await.is_ok();
    let unfinished = attempt_to_resume(&worker.context.replica.status.state());
    if has_caught_up && let Some(record) = unfinished {
        let handle = AttemptHandle { worker, attempt: record.attempt };
        handle.report_progress("this member continues an interrupted take-over");
        let members = Members::new(worker);
        let lease_copy_lock = leases.lock().await;
        let first_survey = None;
        complete_attempt(members, handle, lease_copy_lock, record.source_kind, first_survey).await;
    }
}

/// Replies with the plan for a take-over, without beginning one.
async fn answer_check(worker: &Worker, is_thorough: bool, mut reply: Reply) {
    let mut members = Members::new(worker);
    let attempt_number = TakeOver::next_attempt(worker.context.replica.status.state().take_over);
    let checking = Box::pin(plan_with_warnings(&mut members, is_thorough));
    let checked = unless_overtaken(worker, attempt_number, &mut reply, checking).await;
    drop(reply.send(checked));
}

async fn plan_with_warnings(
    members: &mut Members<'_>,
    is_thorough: bool,
) -> Result<TakeOverPlan, String> {
    let (mut plan, survey) = checks::plan(members, is_thorough).await?;
    // The warnings help the operator to decide whether to fence the source. If an earlier attempt
    // has fenced it, they would come too late.
    if !plan.is_fenced {
        warnings::add(&survey, &mut plan).await;
    }
    Ok(plan)
}

/// Runs all three stages of an attempt. The operator gets the reply before the third stage.
async fn run_new_attempt(
    worker: &Worker,
    leases: &Mutex<Leases>,
    attempt_number: u64,
    mut reply: Reply,
) {
    let context = &worker.context;
    let mut members = Members::new(worker);
    // While this lock is held, the leader does not transfer its leadership voluntarily
    // (`server/cluster/leadership.rs`).
    let _keeps_leadership = context.take_over.beginning.lock().await;
    let handle = AttemptHandle { worker, attempt: attempt_number };
    let preparing = Box::pin(prepare_attempt(&mut members, leases));
    let begun = match unless_overtaken(worker, attempt_number, &mut reply, preparing).await {
        Ok(prepared) => {
            propose_beginning(handle, source_kind(&prepared.plan)).await.map(|()| prepared)
        }
        Err(why) => Err(why),
    };
    match begun {
        Ok(Prepared { plan, survey, lease_copy_lock }) => {
            let kind = source_kind(&plan);
            handle.report_progress("the take-over has begun, and this cluster pauses writes");
            drop(reply.send(Ok(plan)));
            Failpoint::TakeOverBegun.reach();
            complete_attempt(members, handle, lease_copy_lock, kind, Some(survey)).await;
        }
        Err(why) => drop(reply.send(Err(why))),
    }
}

/// Runs `work`, but abandons it if the operator's command ends, or if another command begins an
/// attempt. This member must then be free to continue that attempt.
async fn unless_overtaken<T>(
    worker: &Worker,
    attempt_number: u64,
    reply: &mut Reply,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    // Another attempt has taken this attempt's number, or an earlier one is still running.
    let is_competing = |newest: TakeOver| newest.attempt >= attempt_number || !newest.has_ended();
    let overtaken = worker.context.until(|state| state.take_over.is_some_and(is_competing));
    tokio::select! {
        biased;
        () = reply.closed() => Err("the command has ended".to_owned()),
        () = overtaken => Err("a take-over has begun meanwhile".to_owned()),
        done = work => done,
    }
}

fn source_kind(plan: &TakeOverPlan) -> SourceKind {
    if plan.is_metastore { SourceKind::Metastore } else { SourceKind::Etcd }
}

/// Does the slow work before the attempt begins, because clients' writes must wait from then on.
/// Makes this member the leader and runs the checks. For an etcd that still accepts writes, also
/// copies the leases and renews the login.
async fn prepare_attempt<'w, 'l>(
    members: &mut Members<'w>,
    leases: &'l Mutex<Leases>,
) -> Result<Prepared<'w, 'l>, String> {
    ask_for_leadership(&members.worker.context).await.map_err(|error| {
        format!("this member cannot become the leader ({error}); run the command at the leader")
    })?;
    let is_thorough = true;
    let (plan, survey) = checks::plan(members, is_thorough).await?;
    if !plan.obstacles.is_empty() {
        return Err(plan.obstacles.join(". Also, "));
    }
    let mut lease_copy_lock = leases.lock().await;
    if !plan.is_fenced && !plan.is_metastore {
        lease_copy_lock.copy_all(&survey.session).await.map_err(|error| error.to_string())?;
        members.log_in_again(&survey.session.source).await.map_err(|error| error.to_string())?;
    }
    Ok(Prepared { lease_copy_lock, survey, plan })
}

/// Records through raft that the attempt has begun. An error is a sentence for the operator.
async fn propose_beginning(handle: AttemptHandle<'_>, kind: SourceKind) -> Result<(), String> {
    // Only the leader may begin. Any other leader would treat the attempt as interrupted, and undo
    // it.
    if handle.worker.context.replica.status.role() != Role::Leader {
        return Err("another member has become the leader; run the command again".to_owned());
    }
    let proposed = handle.propose(Change::Begin(kind)).await;
    proposed.map_err(|failure| format!("{failure}; run the command again"))
}

/// Performs the attempt until it ends or this member loses the leadership. `first_survey` comes
/// from the preceding checks. It is `None` if this leader continues an interrupted attempt.
async fn complete_attempt<'w>(
    mut members: Members<'w>,
    handle: AttemptHandle<'w>,
    mut lease_copy_lock: LeaseCopyLock<'_>,
    kind: SourceKind,
    first_survey: Option<Survey<'w>>,
) {
    let context = &handle.worker.context;
    let steps = async {
        if kind == SourceKind::Metastore {
            return Box::pin(asking::run(&mut members, handle, first_survey)).await;
        }
        let own_cluster_id = context.identity.cluster_id;
        let progress = if first_survey.is_some() {
            FenceProgress::begun(own_cluster_id)
        } else {
            FenceProgress::resumed(own_cluster_id)
        };
        Box::pin(fence::run(&mut members, handle, &mut lease_copy_lock, progress)).await;
        Box::pin(settle::run(&mut members, handle)).await;
    };
    tokio::select! {
        biased;
        () = context.until(|state| state.role != Role::Leader) => {}
        () = steps => {}
    }
    // Whether the attempt has ended or the leadership is lost, this member has stopped trying, so
    // its status must no longer show the attempt's last problem.
    context.following.clear_failure(Task::TakeOver);
}
