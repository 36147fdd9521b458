//! Starts the backup threads, and lets them store the rest of the log when the sidecar stops.
//!
//! The thread `backup` runs the steps of a [`Task`], `backup-upload` makes one backup, and
//! `backup-keep-log` tells core which log entries it must keep until they are stored.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use metastore_backups::{Clocks, Error, ErrorKind, Location, Repository, Result};
use metastore_messages::admin::{KeepLogRequest, KeepLogResponse};
use metastore_settings::{BackupSettings, Settings};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::context::{Context, Reporter, RetentionGate};
use super::metrics::BackupMetrics;
use super::policy::OwnMember;
use super::socket::SocketMember;
use super::state::{BackupState, BackupStep};
use super::stop::{self, Phase, Round};
use super::task::{Task, Urgency};
use crate::health::Observation;

/// The pause between two steps.
const TICK: Duration = Duration::from_millis(100);
/// The pause between two reports to core of which entries to keep.
const KEEP_INTERVAL: Duration = Duration::from_millis(250);
/// The pause before the thread `backup` starts again after an error, such as invalid credentials,
/// or a panic.
const RESTART: Duration = Duration::from_secs(5);
/// How long the last log segment may delay the sidecar's exit.
const FLUSH_DEADLINE: Duration = Duration::from_secs(4);

/// The handle of the threads. They end with the process.
pub struct Backups {
    pub state: watch::Receiver<BackupState>,
    pub metrics: BackupMetrics,
    phase: watch::Sender<Phase>,
    retention: Arc<RetentionGate>,
    /// Closes when nothing is left to store.
    flushed: oneshot::Receiver<()>,
}

impl Backups {
    /// Starts no thread if backups are off.
    pub fn start(settings: &Settings, observed: watch::Receiver<Observation>) -> Self {
        let (publish, state) = watch::channel(BackupState::new(&settings.backup));
        let metrics = BackupMetrics::default();
        let report = Reporter { state: publish, metrics: metrics.clone() };
        // This sets the metrics from the first state.
        report.update(|_| {});
        let (phase, phases) = watch::channel(Phase::Running);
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
                phases,
                retention: Arc::clone(&retention),
                report: report.clone(),
            };
            let started = spawn("backup", move || {
                backup_thread.supervise();
                // This closes `flushed`.
                drop(done);
            });
            report.record(BackupStep::Backup, started.map(drop));
        }
        Self { state, metrics, phase, retention, flushed }
    }

    /// From now on, new entries are stored at once.
    pub fn prepare_to_stop(&self) {
        self.phase.send_replace(Phase::Stopping);
    }

    /// Stores the rest of the log. A backup that is under way is abandoned, and retention is
    /// cancelled.
    pub async fn stop(self) {
        self.retention.close();
        // The thread replaces the zero with the time for which it has been exiting.
        self.phase.send_replace(Phase::Exiting(Duration::ZERO));
        if timeout(FLUSH_DEADLINE, self.flushed).await.is_err() {
            warn!("the sidecar stops although the end of the log may not be stored");
        }
    }
}

fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>> {
    let failed = |error| Error::new(ErrorKind::Local, format!("cannot start a thread: {error}"));
    thread::Builder::new().name(name.into()).spawn(run).map_err(failed)
}

fn panic_error() -> Error {
    let message = "a thread of backups has failed, and starts again; see the sidecar's log, and \
        report this bug";
    Error::new(ErrorKind::Local, message)
}

/// The state of the thread `backup`.
struct BackupThread {
    location: Location,
    settings: BackupSettings,
    socket: PathBuf,
    observed: watch::Receiver<Observation>,
    phases: watch::Receiver<Phase>,
    retention: Arc<RetentionGate>,
    report: Reporter,
}

impl BackupThread {
    fn is_exiting(&self) -> bool {
        matches!(*self.phases.borrow(), Phase::Exiting(_))
    }

    /// Calls [`Self::run`], and calls it again after an error or a panic, until the sidecar exits.
    fn supervise(&self) {
        while !self.is_exiting() {
            let ended = catch_unwind(AssertUnwindSafe(|| self.run()));
            let result = ended.unwrap_or_else(|_| Err(panic_error()));
            if result.is_ok() {
                return;
            }
            self.report.record(BackupStep::List, result);
            for _ in 0..RESTART.as_millis() / TICK.as_millis() {
                if self.is_exiting() {
                    break;
                }
                sleep(TICK);
            }
        }
    }

    fn run(&self) -> Result<()> {
        let member = Arc::new(SocketMember::new(self.socket.clone())?);
        let context = Arc::new(Context {
            settings: self.settings.clone(),
            member: Arc::clone(&member) as _,
            keep_from: AtomicU64::new(0),
            tag: rand::random(),
            report: self.report.clone(),
            retention: Arc::clone(&self.retention),
        });
        let repository = Repository::open(&self.location)?;
        let keeper = LogKeeper::start(member, &context, repository.clocks())?;
        let mut runner = Runner { context, repository, task: None, backup: None };
        let mut last_own = None::<OwnMember>;
        let mut exits_since = None::<Instant>;
        loop {
            let phase = self.timed_phase(&mut exits_since, &keeper);
            let Round { urgency, releases_core, exits } =
                stop::round(phase, *keeper.response.borrow(), keeper.is_done.load(Relaxed));

            // If core no longer responds, its last known state is used, so that the entries that
            // were already read are still stored.
            let stale = last_own.take().map(|own| OwnMember { is_current: false, ..own });
            last_own = self.own().or(stale);
            let had_clock = keeper.clocks.store_ms().is_some();
            let has_more = match &last_own {
                Some(own) => runner.step(own, urgency),
                None => false,
            };
            if !had_clock && keeper.clocks.store_ms().is_some() {
                // Core gets the object store's time as soon as it is known, because core cannot
                // notice without it that its own clock is wrong.
                keeper.send_to_core();
            }
            if has_more {
                continue;
            }

            keeper.is_done.store(releases_core, Relaxed);
            if urgency == Urgency::Now {
                keeper.send_to_core();
            }
            if exits {
                self.retention.wait();
                return Ok(());
            }
            sleep(TICK);
        }
    }

    /// The sidecar's phase. While the sidecar exits, the phase contains the time since
    /// `exits_since`, which the first such call sets.
    fn timed_phase(&self, exits_since: &mut Option<Instant>, keeper: &LogKeeper) -> Phase {
        let phase = *self.phases.borrow();
        if !matches!(phase, Phase::Exiting(_)) {
            return phase;
        }
        if exits_since.is_none() {
            // Core may have received its signal at the same time, so wait a moment and then ask
            // whether it is stopping.
            sleep(TICK);
            keeper.send_to_core();
        }
        let since = exits_since.get_or_insert_with(Instant::now);
        Phase::Exiting(since.elapsed())
    }

    /// The state of this member, or `None` while core does not respond or has no open store.
    fn own(&self) -> Option<OwnMember> {
        let observation = self.observed.borrow();
        if observation.silence.is_some() {
            return None;
        }
        OwnMember::of(observation.response()?)
    }
}

/// Runs the task for core's current cluster id, and the thread of a backup that the task starts.
struct Runner {
    context: Arc<Context>,
    repository: Repository,
    task: Option<Task>,
    /// The thread of a running backup. It returns whether the backup succeeded.
    backup: Option<JoinHandle<bool>>,
}

impl Runner {
    /// Returns whether another step is due at once.
    fn step(&mut self, own: &OwnMember, urgency: Urgency) -> bool {
        let Self { context, repository, task, backup } = self;
        // If core now belongs to another cluster, the old task is dropped and its backup is
        // detached.
        if task.as_ref().is_some_and(|task| task.cluster_id() != own.cluster_id) {
            *task = None;
            *backup = None;
        }
        let new = || Task::new(Arc::clone(context), repository.archive(own.cluster_id));
        let task = task.get_or_insert_with(new);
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

        let next = task.step(own, urgency);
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

/// Tells core which entries to keep, also while the backup thread waits for the object store.
struct LogKeeper {
    member: Arc<SocketMember>,
    context: Arc<Context>,
    clocks: Arc<Clocks>,
    /// Whether the last entries are stored, so that a stopping core need not wait any longer.
    is_done: AtomicBool,
    /// Core's last response, or the default after a failed call.
    response: watch::Sender<KeepLogResponse>,
}

impl LogKeeper {
    /// Starts a thread that reports periodically, and that ends when the keeper is dropped.
    fn start(
        member: Arc<SocketMember>,
        context: &Arc<Context>,
        clocks: &Arc<Clocks>,
    ) -> Result<Arc<Self>> {
        let keeper = Arc::new(Self {
            member,
            context: Arc::clone(context),
            clocks: Arc::clone(clocks),
            is_done: AtomicBool::new(false),
            response: watch::Sender::default(),
        });
        let weak = Arc::downgrade(&keeper);
        spawn("backup-keep-log", move || {
            while let Some(keeper) = weak.upgrade() {
                if catch_unwind(AssertUnwindSafe(|| keeper.send_to_core())).is_err() {
                    keeper.context.report.record::<()>(BackupStep::Log, Err(panic_error()));
                }
                drop(keeper);
                sleep(KEEP_INTERVAL);
            }
        })?;
        Ok(keeper)
    }

    /// Sends core the index to keep, the object store's time and `is_done`, and saves the response.
    fn send_to_core(&self) {
        if !self.context.settings.stores_log() {
            return;
        }
        let response = self.member.keep_log(KeepLogRequest {
            stored_index: self.context.keep_from.load(Relaxed),
            store_unix_ms: self.clocks.store_ms().unwrap_or_default(),
            is_done: Some(self.is_done.load(Relaxed)),
        });
        if let Err(error) = &response {
            debug!(%error, "the sidecar cannot tell core which entries to keep");
        }
        self.response.send_replace(response.unwrap_or_default());
    }
}
