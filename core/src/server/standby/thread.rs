//! The thread `standby`. A standby is a live copy of another cluster, its source. Every member of a
//! standby measures its lag and may forward requests, and the leader also *follows* the source,
//! that is, copies its changes (`follow.rs`). The thread ends when the standby has replaced its
//! source in a take-over. The cluster can later become a standby again, by handing over to another.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join3, join4};
use metastore_domain::Fault;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::sleep;

use super::cut_off::transfer_if_cut_off;
use super::follow::follow;
use super::leases::Leases;
use super::retry::Retry;
use super::session::{Failure, connect, revision_with_timeout};
use super::{access, forwarding, role, take_over};
use crate::api::standby::{self, Task};
use crate::api::{Context, Worker};
use crate::replica::{MemberState, Phase, Role};
use crate::server::threads;
use crate::source::LinkState;

/// How often each member asks for the source's revision.
const LAG_INTERVAL: Duration = Duration::from_secs(1);
/// How long the runtime outlives the tasks. Forwarded writes may still use its connection.
const LINGER: Duration = Duration::from_secs(30);
/// The threads for hashes, the reading of a snapshot, and counts of the space for deletes.
const POOL_THREADS: usize = 3;

/// Starts the thread `standby` whenever the cluster becomes a standby. Dropping the future ends
/// that thread.
pub(crate) async fn supervise(worker: Arc<Worker>, faults: mpsc::Sender<Fault>) {
    let context = &worker.context;
    context.until(|state| state.phase == Phase::Serving).await;
    // The large futures are boxed, because an unoptimised build copies them on the stack.
    let reporting = Box::pin(role::report(context));
    let guarding = Box::pin(access::keep(context));
    join3(reporting, guarding, start_whenever_needed(&worker, &faults)).await;
}

/// Runs one thread after the other. Returns only if a thread cannot be started.
async fn start_whenever_needed(worker: &Arc<Worker>, faults: &mpsc::Sender<Fault>) {
    loop {
        // The thread is needed in a standby, and until its take-over has finished. That is exactly
        // the time during which lease expiry is suspended.
        worker.context.until(MemberState::suspends_leases).await;
        match start(Arc::clone(worker)) {
            Ok(tasks_ended) => {
                let Err(_closed) = tasks_ended.await;
            }
            Err(fault) => {
                drop(faults.try_send(fault));
                return;
            }
        }
    }
}

/// Starts the thread. The returned receiver completes when the thread's tasks have ended, and
/// dropping the receiver ends those tasks.
fn start(worker: Arc<Worker>) -> Result<oneshot::Receiver<Infallible>, Fault> {
    // Nothing is sent on this channel. Each side only notices when the other side is dropped.
    let (mut to_supervisor, tasks_ended) = oneshot::channel();
    threads::spawn_serving("standby".to_owned(), POOL_THREADS, move |runtime| {
        let leases = Mutex::default();
        runtime.block_on(async {
            tokio::select! {
                _never = Box::pin(whenever_standby(&worker, &leases)) => {}
                () = Box::pin(take_over::run(&worker, &leases)) => {}
                () = to_supervisor.closed() => {}
            }
        });
        reset_source_connection(&worker.context);
        // This completes `tasks_ended`, so the supervisor does not wait for `LINGER`.
        drop(to_supervisor);
        runtime.block_on(async { sleep(LINGER).await });
        runtime.shutdown_background();
    })?;
    Ok(tasks_ended)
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
    let urls = context.settings().follow.urls.clone();
    let following = &context.following;
    following.begin();
    if urls.is_empty() {
        following.fail(Task::Lag, standby::NO_URLS);
        following.link.set(LinkState::Failed);
    }
    let keep_forwarding_connected = Box::pin(forwarding::connect(worker, &urls));
    let tasks = join4(
        measure_lag(context, &urls),
        keep_forwarding_connected,
        follow_while_leader(worker, &urls, leases),
        log_stop(context),
    );
    tokio::select! {
        biased;
        () = context.until(|state| state.standby.is_none()) => {}
        _ = tasks => {}
    }
    reset_source_connection(context);
}

/// Forgets the connection on which requests are forwarded. If the cluster becomes a standby again,
/// requests then wait for a new connection.
fn reset_source_connection(context: &Context) {
    context.following.link.set(LinkState::Connecting);
}

/// Polls the source's revision. Every member does so, which also reveals wrong credentials before
/// the member becomes the leader, and a source that has begun to require a user.
async fn measure_lag(context: &Context, urls: &[String]) {
    let mut retry = Retry::default();
    for url in urls.iter().cycle() {
        let Err(failure) = Box::pin(poll_revision(context, url)).await;
        access::note_failure(context, &failure);
        sleep(retry.record_failure(context, Task::Lag, &failure, urls.len()).pause).await;
    }
}

async fn poll_revision(context: &Context, url: &str) -> Result<Infallible, Failure> {
    let source = connect(context, url, None).await?;
    let mut users = access::UsersCheck::default();
    loop {
        let revision = revision_with_timeout(&source).await?;
        context.following.note_source_revision(revision, &context.replica.status);
        users.run(context, &source).await?;
        context.following.succeed(Task::Lag);
        *context.following.token.lock() = Some(source.token());
        sleep(LAG_INTERVAL).await;
    }
}

/// Follows the source whenever this member is the leader and following has not been stopped.
async fn follow_while_leader(worker: &Worker, urls: &[String], leases: &Mutex<Leases>) {
    let context = &worker.context;
    let may_follow = |state: &MemberState| {
        state.role == Role::Leader && state.standby.is_some_and(|standby| standby.stopped.is_none())
    };
    let mut last_transfer = None;
    loop {
        context.until(may_follow).await;
        tokio::select! {
            biased;
            () = context.until(|state| !may_follow(state)) => context.following.resign(),
            _ = join(
                follow(worker, urls, leases),
                transfer_if_cut_off(context, &mut last_transfer),
            ) => {}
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
