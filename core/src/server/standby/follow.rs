//! The leader of a standby *follows* the source cluster, that is, copies its changes. It does so in
//! a *session*, which is a connection to one member of the source. When a session fails, the leader
//! opens the next one at the next URL.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join3;
use metastore_domain::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::history::HistoryTasks;
use super::leases::Leases;
use super::retry::{self, Next, Retry};
use super::session::{Failure, Session};
use super::{forwarding, revisions, users};
use crate::api::standby::Task;
use crate::api::{AS_MEMBER, Context, Worker};
use crate::source::SourceError;

/// How long revisions are still copied after another call has failed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// After a failed round of a repeated task, the pause is extended by this multiple of the round's
/// duration, because a round may read the whole source before it fails.
const PAUSE_FACTOR: u32 = 9;

/// Opens one session after the other. Returns only if there are no URLs.
pub(super) async fn follow(worker: &Worker, urls: &[String], leases: &Mutex<Leases>) {
    let context = &worker.context;
    let mut retry = Retry::default();
    let history = HistoryTasks::default();
    for url in urls.iter().cycle() {
        let Err(failure) = Box::pin(run_session(worker, url, &history, leases)).await;
        let Next { stop, pause } =
            retry.record_failure(context, Task::Revisions, &failure, urls.len());
        if let Some(stop) = stop {
            // Record why the standby must stop following. If the proposal fails, the next session
            // finds the same reason.
            let _tried = worker.propose(Command::Follow(stop), AS_MEMBER).await;
        }
        sleep(pause).await;
    }
}

/// Runs all tasks of one session, until one of them ends it with a failure.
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
    history.hasten_comparison();
    let repeated_tasks = join3(
        repeat(context, Task::Hashes, async || history.compare(session).await),
        repeat(context, Task::Leases, async || leases.lock().await.copy_one_round(session).await),
        repeat(context, Task::Users, async || users::copy(session).await),
    );
    // A lost connection fails both this task and the copying of revisions. Delay this failure, so
    // that the revisions that have already arrived are applied first. However, etcd keeps an open
    // watch running after it has enabled auth, and the standby has no right to those revisions.
    let compactions = async {
        let failed = history.follow_compactions(session).await;
        if !matches!(failed, Err(Failure::Source(SourceError::Unauthorized(_)))) {
            sleep(DRAIN_TIMEOUT).await;
        }
        failed
    };
    tokio::select! {
        failed = revisions::copy(session) => failed,
        failed = compactions => failed,
        failure = forwarding::detect_hang(session) => Err(failure),
        (never, ..) = repeated_tasks => match never {},
    }
}

/// Runs a task whose failure does not end the session. A round returns the pause before the next.
async fn repeat(
    context: &Context,
    task: Task,
    mut round: impl AsyncFnMut() -> Result<Duration, Failure>,
) -> Infallible {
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
                sleep(retry::PAUSE_MAX).await;
                // `Outdated` is not an error: another proposal has merely come first.
                if !matches!(failure, Failure::Outdated) {
                    context.following.fail(task, &failure.to_string());
                }
                sleep(PAUSE_FACTOR * took).await;
            }
        }
    }
}
