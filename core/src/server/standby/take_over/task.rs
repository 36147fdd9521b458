//! The task that runs take-overs, in which a standby (a live copy of another cluster) replaces its
//! source. It serves the operator's requests to check or to begin a take-over. If this member
//! becomes the leader during an unfinished attempt, the task continues that attempt.
//!
//! [`Members`] are the connections to the source's members, and a [`Survey`] is their report of the
//! source's state. [`AttemptHandle`] records an attempt's progress. A source that is etcd is
//! *fenced* once an attempt has removed its quorum for good. A source that is metastore is asked to
//! hand over.

use std::time::Duration;

use metastore_domain::role::{Change, SourceKind, TakeOver};
use metastore_domain::standby::Attempt;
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

/// The results of [`prepare`], with which an attempt begins.
struct Prepared<'w, 'l> {
    leases: MutexGuard<'l, Leases>,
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
                resume(worker, leases).await;
                tokio::time::sleep(PAUSE).await;
            }
            Some((request, reply)) = requests.recv() => serve(worker, leases, request, reply).await,
            // Lease expiry is suspended in a standby, and until its take-over has finished.
            () = context.until(|state| !state.suspends_leases()) => return,
        }
    }
}

/// The unfinished attempt, if there is one and this member is the leader.
fn attempt_to_resume(state: &MemberState) -> Option<TakeOver> {
    state.take_over.filter(|newest| state.role == Role::Leader && !newest.has_ended())
}

/// Continues an interrupted attempt.
async fn resume(worker: &Worker, leases: &Mutex<Leases>) {
    // A new leader may not have applied the end of the attempt, so it catches up and looks again.
    let has_caught_up = worker.linearize().await.is_ok();
    let unfinished = attempt_to_resume(&worker.context.replica.status.state());
    if has_caught_up && let Some(TakeOver { attempt, source_kind: kind, .. }) = unfinished {
        let handle = AttemptHandle { worker, attempt };
        handle.report_progress("this member continues an interrupted take-over");
        carry_out(Members::new(worker), handle, leases.lock().await, kind, None).await;
    }
}

async fn serve(worker: &Worker, leases: &Mutex<Leases>, request: Request, reply: Reply) {
    match request {
        Request::Check { is_thorough } => serve_check(worker, is_thorough, reply).await,
        Request::Begin { attempt } => serve_begin(worker, leases, attempt, reply).await,
    }
}

async fn serve_check(worker: &Worker, is_thorough: bool, mut reply: Reply) {
    let mut members = Members::new(worker);
    let attempt = TakeOver::next_attempt(worker.context.replica.status.state().take_over);
    let checking = Box::pin(check(&mut members, is_thorough));
    let checked = unless_overtaken(worker, attempt, &mut reply, checking).await;
    drop(reply.send(checked));
}

/// Begins the attempt with this number, replies to the operator, and then carries the attempt out.
async fn serve_begin(worker: &Worker, leases: &Mutex<Leases>, attempt: u64, mut reply: Reply) {
    let context = &worker.context;
    let mut members = Members::new(worker);
    // While this lock is held, the leader does not transfer its leadership voluntarily
    // (`server/cluster/leadership.rs`).
    let _keeps_leadership = context.take_over.beginning.lock().await;
    let handle = AttemptHandle { worker, attempt };
    match begin(&mut members, leases, handle, &mut reply).await {
        Ok(Prepared { plan, survey, leases }) => {
            let kind = source_kind(&plan);
            handle.report_progress("the take-over has begun, and this cluster holds writes");
            drop(reply.send(Ok(plan)));
            Failpoint::TakeOverBegun.reach();
            carry_out(members, handle, leases, kind, Some(survey)).await;
        }
        Err(why) => drop(reply.send(Err(why))),
    }
}

/// Prepares the attempt, and proposes its beginning. An error is a sentence for the operator.
async fn begin<'w, 'l>(
    members: &mut Members<'w>,
    leases: &'l Mutex<Leases>,
    handle: AttemptHandle<'w>,
    reply: &mut Reply,
) -> Result<Prepared<'w, 'l>, String> {
    let AttemptHandle { worker, attempt } = handle;
    let preparing = Box::pin(prepare(members, leases));
    let prepared = unless_overtaken(worker, attempt, reply, preparing).await?;
    // Only the leader may begin. Any other leader would treat the attempt as interrupted, and undo
    // it.
    if worker.context.replica.status.role() != Role::Leader {
        return Err("another member has become the leader; run the command again".to_owned());
    }
    match handle.propose(Change::Begin(source_kind(&prepared.plan))).await {
        Ok(()) => Ok(prepared),
        Err(failure) => Err(format!("{failure}; run the command again")),
    }
}

async fn check(members: &mut Members<'_>, is_thorough: bool) -> Result<TakeOverPlan, String> {
    let (mut plan, survey) = checks::plan(members, is_thorough).await?;
    if !plan.is_fenced {
        warnings::add(&survey, &mut plan).await;
    }
    Ok(plan)
}

fn source_kind(plan: &TakeOverPlan) -> SourceKind {
    if plan.is_metastore { SourceKind::Metastore } else { SourceKind::Etcd }
}

/// Runs `work`, but abandons it if the operator's command ends, or if another command begins an
/// attempt. This member must then be free to continue that attempt.
async fn unless_overtaken<T>(
    worker: &Worker,
    attempt: u64,
    reply: &mut Reply,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    // Another attempt has taken this attempt's number, or an earlier one is still running.
    let is_competing = |newest: TakeOver| newest.attempt >= attempt || !newest.has_ended();
    let overtaken = worker.context.until(|state| state.take_over.is_some_and(is_competing));
    tokio::select! {
        biased;
        () = reply.closed() => Err("the command has ended".to_owned()),
        () = overtaken => Err("a take-over has begun meanwhile".to_owned()),
        done = work => done,
    }
}

/// Does the slow work before the attempt begins, because clients' writes must wait from then on.
/// Makes this member the leader and runs the checks. For an etcd that still accepts writes, also
/// copies the leases and renews the login.
async fn prepare<'w, 'l>(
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
    let mut leases = leases.lock().await;
    if !plan.is_fenced && !plan.is_metastore {
        leases.copy_all(&survey.session).await.map_err(|error| error.to_string())?;
        members.log_in_again(&survey.session.source).await.map_err(|error| error.to_string())?;
    }
    Ok(Prepared { leases, survey, plan })
}

/// Performs the attempt until it ends or this member loses the leadership. `first_survey` comes
/// from the preceding checks. It is `None` if this leader continues an interrupted attempt.
async fn carry_out<'w>(
    mut members: Members<'w>,
    handle: AttemptHandle<'w>,
    mut leases: MutexGuard<'_, Leases>,
    kind: SourceKind,
    first_survey: Option<Survey<'w>>,
) {
    let context = &handle.worker.context;
    let steps = async {
        if kind == SourceKind::Metastore {
            return Box::pin(asking::run(&mut members, handle, first_survey)).await;
        }
        let own_cluster_id = context.identity.cluster_id;
        let attempt = if first_survey.is_some() {
            Attempt::begun(own_cluster_id)
        } else {
            Attempt::resumed(own_cluster_id)
        };
        Box::pin(fence::run(&mut members, handle, &mut leases, attempt)).await;
        Box::pin(settle::run(&mut members, handle)).await;
    };
    tokio::select! {
        biased;
        () = context.until(|state| state.role != Role::Leader) => {}
        () = steps => {}
    }
    // In both cases this member has stopped trying, so its last failure is no longer reported.
    context.following.succeed(Task::TakeOver);
}
