//! The thread `standby`. A standby is a live copy of another cluster, its source. Every member of a
//! standby measures its lag and may forward requests, and the leader also *follows* the source,
//! that is, copies its changes. The thread ends when the standby has replaced its source in a
//! take-over.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join3, join4};
use metastore_domain::{Command, Fault};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::history::HistoryTasks;
use super::leases::Leases;
use super::session::{self, Failure, Next, Retry, Session, connect, revision_with_timeout};
use super::{forwarding, revisions, role, take_over, users};
use crate::api::leader::transfers;
use crate::api::standby::{self, Task};
use crate::api::{AS_MEMBER, Context, Worker};
use crate::clock;
use crate::replica::{MemberState, Phase, Role, minute_ms};
use crate::server::threads;
use crate::source::Connected;

/// How often each member asks for the source's revision.
const LAG_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader keeps its role while it cannot reach the source.
const TRANSFER_AFTER: Duration = Duration::from_secs(10);
/// The minimum time between two leadership transfers by this member, unless it has reached the
/// source for a minute in between. Transfers do not help if the source fails for every leader, for
/// example because the copying saturates the network.
const TRANSFER_INTERVAL_MS: i64 = 3_600_000;
/// How long revisions are still copied after another call has failed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the runtime outlives the tasks. Forwarded writes may still use its connection.
const LINGER: Duration = Duration::from_secs(30);
/// The threads for hashes, the reading of a snapshot, and counts of the space for deletes.
const POOL_THREADS: usize = 3;

/// Starts the thread `standby` whenever the cluster becomes a standby. Dropping the future ends
/// that thread.
pub(crate) async fn supervise(worker: Arc<Worker>, faults: mpsc::Sender<Fault>) {
    let context = &worker.context;
    context.until(|state| state.phase == Phase::Serving).await;
    let threads = async {
        loop {
            // Lease expiry is suspended in a standby, and until its take-over has finished.
            context.until(MemberState::suspends_leases).await;
            match start(Arc::clone(&worker)) {
                Ok(ended) => drop(ended.await),
                Err(fault) => return drop(faults.try_send(fault)),
            }
        }
    };
    // The large futures are boxed, because an unoptimised build copies them on the stack.
    join(Box::pin(role::report(context)), threads).await;
}

/// Starts the thread. The returned receiver completes when the thread's tasks have ended, and
/// dropping the receiver ends those tasks.
fn start(worker: Arc<Worker>) -> Result<oneshot::Receiver<Infallible>, Fault> {
    let (mut running, ended) = oneshot::channel();
    threads::spawn_serving("standby".to_owned(), POOL_THREADS, move |runtime| {
        let leases = Mutex::default();
        runtime.block_on(async {
            tokio::select! {
                _never = Box::pin(whenever_standby(&worker, &leases)) => {}
                () = Box::pin(take_over::run(&worker, &leases)) => {}
                () = running.closed() => {}
            }
        });
        // If the cluster becomes a standby again, requests wait for the new connection.
        worker.context.following.link.set(Connected::Soon);
        // This completes `ended`, so the supervisor does not wait for `LINGER`.
        drop(running);
        runtime.block_on(async { sleep(LINGER).await });
        runtime.shutdown_background();
    })?;
    Ok(ended)
}

/// Runs the tasks of a standby each time that the cluster is one. This is a loop because the
/// cluster may become a standby again before its take-over has finished.
async fn whenever_standby(worker: &Worker, leases: &Mutex<Leases>) -> Infallible {
    loop {
        worker.context.until(|state| state.standby.is_some()).await;
        Box::pin(while_standby(worker, leases)).await;
    }
}

/// Runs the tasks of a standby until it has taken over.
async fn while_standby(worker: &Worker, leases: &Mutex<Leases>) {
    let context = &worker.context;
    let urls = &context.settings().follow.urls.clone();
    let following = &context.following;
    following.begin();
    if urls.is_empty() {
        following.fail(Task::Lag, standby::NO_URLS);
        following.link.set(Connected::Failed);
    }
    let forwarding = Box::pin(forwarding::connect(worker, urls));
    let tasks = join4(
        measure_lag(context, urls),
        forwarding,
        lead(worker, urls, leases),
        log_stop(context),
    );
    tokio::select! {
        biased;
        () = context.until(|state| state.standby.is_none()) => {}
        _ = tasks => {}
    }
    // After the next hand-over, requests wait for the new connection.
    following.link.set(Connected::Soon);
}

/// Polls the source's revision. Every member does so, which also reveals wrong credentials before
/// the member becomes the leader.
async fn measure_lag(context: &Context, urls: &[String]) {
    let mut retry = Retry::default();
    for url in urls.iter().cycle() {
        let Err(failure) = Box::pin(poll_revision(context, url)).await;
        sleep(retry.record_failure(context, Task::Lag, &failure, urls.len()).pause).await;
    }
}

async fn poll_revision(context: &Context, url: &str) -> Result<Infallible, Failure> {
    let source = connect(context, url, None).await?;
    loop {
        let revision = revision_with_timeout(&source).await?;
        context.following.note_source_revision(revision, &context.replica.status);
        context.following.succeed(Task::Lag);
        *context.following.token.lock() = Some(source.token());
        sleep(LAG_INTERVAL).await;
    }
}

/// Follows the source whenever this member is the leader and following has not been stopped.
async fn lead(worker: &Worker, urls: &[String], leases: &Mutex<Leases>) {
    let context = &worker.context;
    let may_follow = |state: &MemberState| {
        state.role == Role::Leader && state.standby.is_some_and(|standby| standby.stopped.is_none())
    };
    let mut last_transfer_ms = None;
    loop {
        context.until(may_follow).await;
        tokio::select! {
            biased;
            () = context.until(|state| !may_follow(state)) => context.following.resign(),
            _ = join(
                follow(worker, urls, leases),
                transfer_if_cut_off(context, &mut last_transfer_ms),
            ) => {}
        }
    }
}

/// Transfers the leadership if this member cannot reach the source, and another voter does not
/// report the same. `last_transfer_ms` is the time of the last transfer for that reason.
async fn transfer_if_cut_off(context: &Context, last_transfer_ms: &mut Option<i64>) -> Infallible {
    loop {
        let works_since_ms = clock::monotonic_ms();
        context.following.until_failing(Task::Lag).await;
        // After a minute of contact with the source, the last transfer no longer counts.
        if clock::monotonic_ms() - works_since_ms >= minute_ms() {
            *last_transfer_ms = None;
        }
        let recovery = context.following.until_working(Task::Lag);
        let has_recovered = timeout(TRANSFER_AFTER, recovery).await.is_ok();
        let now_ms = clock::monotonic_ms();
        let is_allowed = may_transfer(context, *last_transfer_ms, now_ms);
        if !has_recovered
            && is_allowed
            && let Some(next) = transfers::best_voter(context, |it| !it.report.lacks_source).await
        {
            tracing::warn!("this member cannot reach the source, and transfers the leadership");
            // Record the time first, because this future is dropped when the transfer succeeds.
            *last_transfer_ms = Some(now_ms);
            if transfers::transfer(context, next).await.is_err() {
                *last_transfer_ms = None;
            }
        }
    }
}

/// Whether [`TRANSFER_INTERVAL_MS`] allows another transfer.
fn may_transfer(context: &Context, last_transfer_ms: Option<i64>, now_ms: i64) -> bool {
    let voluntary_ms = context.peers.backoff.get().last.map(|transfer| transfer.at_ms);
    let Some(last_transfer_ms) = last_transfer_ms else { return true };
    // A later voluntary transfer (for priority, or away from a slow leader) may have brought the
    // leadership back. That lifts the interval, because voluntary transfers have their own limit.
    let is_lifted = voluntary_ms.is_some_and(|at_ms| at_ms > last_transfer_ms);
    is_lifted || now_ms - last_transfer_ms > TRANSFER_INTERVAL_MS
}

/// Opens one session after the other. Returns only if there are no URLs.
async fn follow(worker: &Worker, urls: &[String], leases: &Mutex<Leases>) {
    let context = &worker.context;
    let mut retry = Retry::default();
    let history = HistoryTasks::default();
    for url in urls.iter().cycle() {
        let Err(failure) = Box::pin(run_session(worker, url, &history, leases)).await;
        let Next { stop, pause } =
            retry.record_failure(context, Task::Revisions, &failure, urls.len());
        if let Some(stop) = stop {
            // If this fails, the next session finds the same reason.
            let _tried = worker.propose(Command::Follow(stop), AS_MEMBER).await;
        }
        sleep(pause).await;
    }
}

async fn run_session(
    worker: &Worker,
    url: &str,
    history: &HistoryTasks,
    leases: &Mutex<Leases>,
) -> Result<Infallible, Failure> {
    let context = &worker.context;
    let session = &Session::open(worker, url).await?;
    tracing::debug!(
        url,
        revision = session.revision(),
        "the standby follows a member of the source"
    );
    history.hasten();
    let others = join3(
        repeat(context, Task::Hashes, async || history.compare(session).await),
        repeat(context, Task::Leases, async || leases.lock().await.copy_one_round(session).await),
        repeat(context, Task::Users, async || users::copy(session).await),
    );
    // A lost connection fails both this task and the copying of revisions. Delay this failure, so
    // that the revisions that have already arrived are applied first.
    let compactions = async {
        let failed = history.follow_compactions(session).await;
        sleep(DRAIN_TIMEOUT).await;
        failed
    };
    tokio::select! {
        failed = revisions::copy(session) => failed,
        failed = compactions => failed,
        failure = forwarding::detect_hang(session) => Err(failure),
        (never, ..) = others => Ok(never),
    }
}

/// Runs a task whose failure does not end the session. A round returns the pause before the next.
async fn repeat(
    context: &Context,
    task: Task,
    mut round: impl AsyncFnMut() -> Result<Duration, Failure>,
) -> Infallible {
    /// After a failure, the pause grows by this multiple of the round's duration, because a round
    /// may read the whole source before it fails.
    const PAUSE_FACTOR: u32 = 9;
    loop {
        let began = Instant::now();
        match round().await {
            Ok(pause) => {
                context.following.succeed(task);
                sleep(pause).await;
            }
            Err(failure) => {
                // Report the failure only after a pause. If the connection is lost, the session
                // ends during the pause, and reports the loss once for all tasks.
                let took = began.elapsed();
                sleep(session::PAUSE_MAX).await;
                if !matches!(failure, Failure::Outdated) {
                    context.following.fail(task, &failure.to_string());
                }
                sleep(PAUSE_FACTOR * took).await;
            }
        }
    }
}

/// Waits until the standby has stopped following, and logs the reason once.
async fn log_stop(context: &Context) {
    let status = &context.replica.status;
    let reason = |state: &MemberState| state.standby.and_then(|standby| standby.stopped);
    context.until(|state| reason(state).is_some()).await;
    if let Some(reason) = reason(&status.state()) {
        tracing::error!("{}", standby::explain_stop(reason, status.visible_revision()));
    }
}
