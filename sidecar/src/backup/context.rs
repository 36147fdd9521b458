//! The state that the backup threads share, and how they report progress and failures.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use metastore_backups::{Id, Result};
use metastore_settings::BackupSettings;
use tokio::sync::watch;
use tracing::{info, warn};

use super::member::Member;
use super::metrics::BackupMetrics;
use super::state::{BackupState, BackupStep};

pub struct Context {
    pub settings: BackupSettings,
    pub member: Arc<dyn Member>,
    /// The index from which core must keep its Raft log. With 0, core keeps the whole log.
    pub keep_from: AtomicU64,
    /// A random number that forms the lower half of the id of each timeline that this process
    /// starts.
    pub tag: u32,
    pub report: Reporter,
    pub retention: Arc<RetentionGate>,
}

impl Context {
    /// The id that names this process's locks in the object store. It is not the member's id,
    /// because two sidecars may run beside one core.
    pub(super) fn holder(&self) -> Id {
        Id(self.tag.into())
    }
}

/// Keeps the sidecar from exiting while retention (the deletion of expired backups) holds its lock
/// in the object store. A lock that was left behind would block all backups until it expires.
#[derive(Default)]
pub struct RetentionGate {
    is_closed: AtomicBool,
    /// Locked while retention runs.
    running: Mutex<()>,
}

impl RetentionGate {
    /// Runs `retention`, which must return soon after [`Self::is_closed`] has become true. Returns
    /// `None` if the gate was closed before or during the run.
    pub(super) fn pass<T>(&self, retention: impl FnOnce() -> T) -> Option<T> {
        let _running = self.running.lock();
        if self.is_closed() {
            return None;
        }
        let result = retention();
        if self.is_closed() { None } else { Some(result) }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Waits until retention no longer runs.
    pub(super) fn wait(&self) {
        drop(self.running.lock());
    }
}

/// Publishes the state of backups, and keeps the metrics in step with it.
#[derive(Clone)]
pub struct Reporter {
    pub state: watch::Sender<BackupState>,
    pub metrics: BackupMetrics,
}

impl Reporter {
    pub(super) fn update(&self, change: impl FnOnce(&mut BackupState)) {
        self.state.send_modify(|state| {
            change(state);
            self.metrics.show(state);
        });
    }

    /// Records the result of `step` in the state, and returns its value if it succeeded. Every
    /// failure is counted. Every failed backup is logged; for the other steps, a failure is logged
    /// only if the step was not already failing. The next success is logged too.
    pub(super) fn record<T>(&self, step: BackupStep, result: Result<T>) -> Option<T> {
        let was_failing = self.state.borrow().failures.contains_key(&step);
        match &result {
            Ok(_) if was_failing => {
                info!(step = step.name(), "backups work again");
                self.update(|state| {
                    state.failures.remove(&step);
                });
            }
            Ok(_) => {}
            Err(error) => {
                if !was_failing || step == BackupStep::Backup {
                    warn!(%error, "{}", step.failure());
                }
                self.metrics.count_failure(step);
                self.update(|state| {
                    state.failures.insert(step, error.to_string());
                });
            }
        }
        result.ok()
    }
}
