//! Starts the threads of backups, and lets them store the rest of the log when the sidecar stops.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use metastore_proto::backup::{Error, ErrorKind, Location, Repository, Result};
use metastore_proto::config::{BackupSettings, Settings};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tracing::{debug, error, warn};

use super::context::{Context, Reporter};
use super::member::Member;
use super::metrics::BackupMetrics;
use super::policy::Own;
use super::state::{BackupState, Step};
use super::task::Task;
use crate::health::Observation;

const TICK: Duration = Duration::from_millis(100);
const KEEP_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after wrong credentials files, or a panic.
const RESTART: Duration = Duration::from_secs(5);
/// How long the last log segment may delay the sidecar's exit.
const FLUSH_DEADLINE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// Core may stop at any moment.
    Stopping,
    Exiting,
}

/// The handle of the threads. They end with the process.
pub struct Backups {
    pub state: watch::Receiver<BackupState>,
    pub metrics: BackupMetrics,
    phase: watch::Sender<Phase>,
    /// Closes when nothing is left to store.
    flushed: oneshot::Receiver<()>,
}

impl Backups {
    /// Starts no thread if backups are off.
    pub fn start(settings: &Settings, observed: watch::Receiver<Observation>) -> Self {
        let (publish, state) = watch::channel(BackupState::new(&settings.backup));
        let metrics = BackupMetrics::default();
        let report = Reporter { state: publish, metrics: metrics.clone() };
        report.update(|_| {});
        let ((phase, phases), (done, flushed)) =
            (watch::channel(Phase::Running), oneshot::channel());
        if let Some(location) = settings.backup.url.clone() {
            let (settings, socket) = (settings.backup.clone(), settings.admin.socket.clone());
            let main =
                Main { location, settings, socket, observed, phases, report: report.clone() };
            let started = spawn("backup", move || {
                main.supervise();
                drop(done);
            });
            report.record(Step::Backup, started);
        }
        Self { state, metrics, phase, flushed }
    }

    /// From now on, new entries are stored at once.
    pub fn prepare_to_stop(&self) {
        self.phase.send_replace(Phase::Stopping);
    }

    /// Stores the rest of the log. A backup that is under way is abandoned.
    pub async fn stop(self) {
        self.phase.send_replace(Phase::Exiting);
        if timeout(FLUSH_DEADLINE, self.flushed).await.is_err() {
            warn!("the sidecar stops although the end of the log may not be stored");
        }
    }
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<()> {
    let failed = |error| Error::new(ErrorKind::Local, format!("cannot start a thread: {error}"));
    thread::Builder::new().name(name.into()).spawn(run).map(drop).map_err(failed)
}

struct Main {
    location: Location,
    settings: BackupSettings,
    socket: PathBuf,
    observed: watch::Receiver<Observation>,
    phases: watch::Receiver<Phase>,
    report: Reporter,
}

impl Main {
    fn phase(&self) -> Phase {
        *self.phases.borrow()
    }

    /// Returns when the sidecar exits.
    fn supervise(&self) {
        while self.phase() != Phase::Exiting {
            match catch_unwind(AssertUnwindSafe(|| self.run())) {
                Ok(Ok(())) => return,
                Ok(failed) => _ = self.report.record(Step::List, failed),
                Err(_) => {
                    error!("the backup thread has failed and starts again; please report this bug");
                }
            }
            let ticks = 0..RESTART.as_millis() / TICK.as_millis();
            ticks.take_while(|_| self.phase() != Phase::Exiting).for_each(|_| sleep(TICK));
        }
    }

    fn run(&self) -> Result<()> {
        let context = Arc::new(Context {
            settings: self.settings.clone(),
            member: Member::new(self.socket.clone())?,
            keep_from: AtomicU64::new(0),
            report: self.report.clone(),
        });
        if self.settings.stores_log() {
            keep_log(&context)?;
        }
        let repository = Repository::open(&self.location)?;
        let (mut task, mut last) = (None::<Task>, None::<Own>);
        loop {
            let phase = self.phase();
            // What was read from a core that has stopped is still stored.
            let stale = last.take().map(|own| Own { is_current: false, ..own });
            last = self.own().or(stale);
            let has_more = last.as_ref().is_some_and(|own| {
                task.take_if(|task| task.cluster_id() != own.cluster_id);
                let new = || Task::new(Arc::clone(&context), repository.archive(own.cluster_id));
                task.get_or_insert_with(new).step(own, phase != Phase::Running)
            });
            match (has_more, phase) {
                (true, _) => {}
                (false, Phase::Exiting) => return Ok(()),
                (false, _) => sleep(TICK),
            }
        }
    }

    fn own(&self) -> Option<Own> {
        let observation = self.observed.borrow();
        observation.response().filter(|_| observation.silence.is_none()).and_then(Own::of)
    }
}

/// Tells core which entries to keep, also while the backup thread waits for the object store.
fn keep_log(context: &Arc<Context>) -> Result<()> {
    let context = Arc::downgrade(context);
    spawn("backup-keep-log", move || {
        while let Some(context) = context.upgrade() {
            if let Err(error) = context.member.keep_log(context.keep_from.load(Ordering::Relaxed)) {
                debug!(%error, "the sidecar cannot tell core which entries to keep");
            }
            drop(context);
            sleep(KEEP_INTERVAL);
        }
    })
}
