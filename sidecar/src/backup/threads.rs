//! Starts the backup threads, and lets them store the rest of the log when the sidecar stops.
//!
//! The thread `backup` runs the steps of a [`Task`], `backup-upload` makes one backup, and
//! `backup-keep-log` tells core which log entries it must keep until they are stored
//! (`log_keeper.rs`).
//!
//! A stopping core waits a moment, so that the sidecar can store its last entries. The thread
//! `backup` stores them, and then *releases* core: it tells core that it need not wait any longer.
//! `stop.rs` decides when that happens, and when the thread ends.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use metastore_backups::{Location, Repository, Result};
use metastore_settings::{BackupSettings, Settings};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tracing::warn;

use super::context::{Context, Reporter, RetentionGate};
use super::log_keeper::LogKeeper;
use super::metrics::BackupMetrics;
use super::policy::OwnMember;
use super::socket::SocketMember;
use super::spawn::{panic_error, spawn};
use super::state::{BackupState, BackupStep};
use super::stop::{self, Phase, Round};
use super::task::{Task, Urgency};
use crate::health::Observation;

/// The pause between two steps.
const TICK: Duration = Duration::from_millis(100);
/// The pause before the thread `backup` starts again after an error, such as invalid credentials,
/// or a panic.
const RESTART_PAUSE: Duration = Duration::from_secs(5);
/// How long the last log segment may delay the sidecar's exit.
const FLUSH_DEADLINE: Duration = Duration::from_secs(4);

/// How far the sidecar's shutdown has progressed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    NotBegun,
    /// The pod is stopping, so core may stop at any moment.
    Expected,
    /// The sidecar only waits for the end of the log to be stored.
    Exiting,
}

/// The handle of the threads. They end with the process.
pub struct Backups {
    pub state: watch::Receiver<BackupState>,
    pub metrics: BackupMetrics,
    shutdown: watch::Sender<Shutdown>,
    retention: Arc<RetentionGate>,
    /// Closes when nothing is left to store.
    flushed: oneshot::Receiver<()>,
}

impl Backups {
    /// Starts no thread if backups are off.
    pub fn start(settings: &Settings, observed: watch::Receiver<Observation>) -> Self {
        let (publish, state) = watch::channel(BackupState::new(&settings.backup));
        let metrics = BackupMetrics::default();
        let reporter = Reporter { state: publish, metrics: metrics.clone() };
        // An update that changes nothing still copies the initial state to the metrics.
        reporter.update(|_| {});
        let (shutdown, shutdown_receiver) = watch::channel(Shutdown::NotBegun);
        let (done, flushed) = oneshot::channel();
        let retention = Arc::<RetentionGate>::default();
        if let Some(location) = settings.backup.url.clone() {
            let socket = settings.admin.socket.clone();
            let settings = settings.backup.clone();
            let backup_thread = BackupThread {
                location,
                settings,
                socket,
                observed,
                shutdown: shutdown_receiver,
                retention: Arc::clone(&retention),
                reporter: reporter.clone(),
            };
            let started = spawn("backup", move || {
                backup_thread.supervise();
                // This closes `flushed`.
                drop(done);
            });
            reporter.record(BackupStep::Backup, started.map(drop));
        }
        Self { state, metrics, shutdown, retention, flushed }
    }

    /// From now on, new entries are stored at once.
    pub fn prepare_to_stop(&self) {
        self.shutdown.send_replace(Shutdown::Expected);
    }

    /// Stores the rest of the log. A backup that is under way is abandoned, and retention is
    /// cancelled.
    pub async fn stop(self) {
        self.retention.close();
        self.shutdown.send_replace(Shutdown::Exiting);
        if timeout(FLUSH_DEADLINE, self.flushed).await.is_err() {
            warn!("the sidecar stops although the end of the log may not be stored");
        }
    }
}

/// The state of the thread `backup`.
struct BackupThread {
    location: Location,
    settings: BackupSettings,
    socket: PathBuf,
    observed: watch::Receiver<Observation>,
    shutdown: watch::Receiver<Shutdown>,
    retention: Arc<RetentionGate>,
    reporter: Reporter,
}

impl BackupThread {
    fn is_exiting(&self) -> bool {
        *self.shutdown.borrow() == Shutdown::Exiting
    }

    /// Calls [`Self::run`], and calls it again after an error or a panic, until the sidecar exits.
    fn supervise(&self) {
        while !self.is_exiting() {
            let ended = catch_unwind(AssertUnwindSafe(|| self.run()));
            let result = ended.unwrap_or_else(|_| Err(panic_error()));
            if result.is_ok() {
                return;
            }
            // The failure counts as one of listing the backups, so the first listing that succeeds
            // after the restart clears it.
            self.reporter.record(BackupStep::List, result);
            self.pause_before_restart();
        }
    }

    /// Sleeps for [`RESTART_PAUSE`], or until the sidecar exits.
    fn pause_before_restart(&self) {
        let ticks = RESTART_PAUSE.as_millis() / TICK.as_millis();
        for _ in 0..ticks {
            if self.is_exiting() {
                break;
            }
            sleep(TICK);
        }
    }

    /// Sets up the clients of core and of the object store, and works until the sidecar exits.
    fn run(&self) -> Result<()> {
        let member = Arc::new(SocketMember::new(self.socket.clone())?);
        let context = Arc::new(Context {
            settings: self.settings.clone(),
            member: Arc::clone(&member) as _,
            keep_from: AtomicU64::new(0),
            tag: rand::random(),
            report: self.reporter.clone(),
            retention: Arc::clone(&self.retention),
        });
        let repository = Repository::open(&self.location)?;
        let keeper = LogKeeper::start(member, &context, repository.clocks())?;
        let mut runner = TaskRunner { context, repository, task: None, backup: None };
        self.run_until_exit(&mut runner, &keeper);
        // Retention must remove its lock from the object store before the process ends.
        self.retention.wait();
        Ok(())
    }

    /// Runs one step of the task in each round, and returns when the sidecar may exit.
    fn run_until_exit(&self, runner: &mut TaskRunner, keeper: &LogKeeper) {
        let mut own_member = None;
        let mut exit_began = None;
        loop {
            let shutdown = *self.shutdown.borrow();
            let phase = match shutdown {
                Shutdown::NotBegun => Phase::Running,
                Shutdown::Expected => Phase::Stopping,
                Shutdown::Exiting => {
                    let began = exit_began.get_or_insert_with(|| begin_exit(keeper));
                    Phase::Exiting(began.elapsed())
                }
            };
            let Round { urgency, releases_core, exits } =
                stop::round(phase, keeper.last_response(), keeper.is_core_released());

            // If core no longer responds, its last known state is used, so that the entries that
            // were already read are still stored.
            let last_known = own_member.take().map(|own| OwnMember { is_current: false, ..own });
            own_member = self.observed_member().or(last_known);
            let has_more = step_and_share_time(runner, keeper, own_member.as_ref(), urgency);
            if has_more {
                continue;
            }

            keeper.set_core_released(releases_core);
            if urgency == Urgency::Now {
                // Core is waiting or this thread is about to end, so the release cannot be left to
                // the next periodic report.
                keeper.send_to_core();
            }
            if exits {
                return;
            }
            sleep(TICK);
        }
    }

    /// The state of this member, or `None` while core does not respond or has no open store.
    fn observed_member(&self) -> Option<OwnMember> {
        let observation = self.observed.borrow();
        if observation.silence.is_some() {
            return None;
        }
        OwnMember::of(observation.response()?)
    }
}

/// Asks core whether it is stopping too, and returns the time from which the exit is measured.
fn begin_exit(keeper: &LogKeeper) -> Instant {
    // Core may have received its signal at the same time as the sidecar, so it gets a moment first.
    sleep(TICK);
    keeper.send_to_core();
    Instant::now()
}

/// Runs one step if the member's state is known, and returns whether another step is due at once.
///
/// If the step has revealed the object store's time, core gets that time immediately. Without it,
/// core cannot notice that its own clock is wrong.
fn step_and_share_time(
    runner: &mut TaskRunner,
    keeper: &LogKeeper,
    own_member: Option<&OwnMember>,
    urgency: Urgency,
) -> bool {
    let knew_store_time = keeper.knows_store_time();
    let has_more = own_member.is_some_and(|own_member| runner.step(own_member, urgency));
    if !knew_store_time && keeper.knows_store_time() {
        keeper.send_to_core();
    }
    has_more
}

/// Runs the task for core's current cluster id, and the thread of a backup that the task starts.
struct TaskRunner {
    context: Arc<Context>,
    repository: Repository,
    task: Option<Task>,
    /// The thread of a running backup. It returns whether the backup succeeded.
    backup: Option<JoinHandle<bool>>,
}

impl TaskRunner {
    /// Returns whether another step is due at once.
    fn step(&mut self, own_member: &OwnMember, urgency: Urgency) -> bool {
        let Self { context, repository, task, backup } = self;
        // If core now belongs to another cluster, the old task is dropped and its backup is
        // detached.
        if task.as_ref().is_some_and(|task| task.cluster_id() != own_member.cluster_id) {
            *task = None;
            *backup = None;
        }
        let new_task = || Task::new(Arc::clone(context), repository.archive(own_member.cluster_id));
        let task = task.get_or_insert_with(new_task);
        let record_failure = |error| {
            context.report.record::<()>(BackupStep::Backup, Err(error));
        };

        if let Some(thread) = backup.take_if(|thread| thread.is_finished()) {
            let has_succeeded = match thread.join() {
                Ok(has_succeeded) => has_succeeded,
                Err(_panic) => {
                    record_failure(panic_error());
                    false
                }
            };
            task.backup_ended(has_succeeded);
        }

        let next = task.step(own_member, urgency);
        if let Some(job) = next.backup {
            match spawn("backup-upload", move || job.run()) {
                Ok(thread) => *backup = Some(thread),
                Err(error) => {
                    record_failure(error);
                    task.backup_ended(false);
                }
            }
        }
        next.has_more
    }
}
