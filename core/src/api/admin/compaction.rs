//! Compacts history in a core without a sidecar, if METASTORE_AUTO_COMPACTION_RETENTION asks for
//! it. The rule is the sidecar's: `proto/settings/src/compaction.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metastore_domain::Command;
use metastore_settings::compaction::FIRST_RUN;
use metastore_settings::{CompactionSettings, compaction as policy};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::observe::history;
use crate::api::worker::state::{AS_MEMBER, Worker};
use crate::clock;
use crate::replica::{Phase, Role};

/// The metadata with which a command such as `probe` says that it is no sidecar.
pub const FROM_COMMAND: &str = "metastore-command";
const POLL: Duration = Duration::from_millis(500);
/// A sidecar that has not called for this time is gone.
const SILENCE: Duration = Duration::from_secs(60);
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(10);

/// What core knows of a sidecar.
#[derive(Debug, Default)]
pub(super) struct Sidecar {
    called_at: Mutex<Option<Instant>>,
    /// Such a sidecar counts until core ends. It sends only core's part of the settings, so core
    /// could keep less history than the rest asks for.
    has_sent_settings: AtomicBool,
}

impl Sidecar {
    pub(super) fn note_call(&self) {
        *self.called_at.lock() = Some(Instant::now());
    }

    pub(super) fn note_settings(&self) {
        self.has_sent_settings.store(true, Ordering::Relaxed);
    }

    fn is_present(&self) -> bool {
        self.has_sent_settings.load(Ordering::Relaxed)
            || self.called_at.lock().is_some_and(|at| at.elapsed() < SILENCE)
    }
}

/// Never returns. A run that is due while this member does not lead stays due.
pub(super) async fn run(worker: Arc<Worker>, sidecar: &Sidecar) {
    let current = || worker.context.settings().sidecar.compaction.clone();
    let first = |it: &CompactionSettings| FIRST_RUN.min(it.check_interval);
    let status = &worker.context.replica.status;
    let mut settings = current();
    let (mut since, mut pause) = (Instant::now(), first(&settings));
    loop {
        sleep(POLL).await;
        if settings != current() {
            settings = current();
            (since, pause) = (Instant::now(), first(&settings));
        }
        let is_asked = settings.auto_compact && settings.has_retention && !sidecar.is_present();
        let leads = status.phase() == Phase::Serving && status.role() == Role::Leader;
        // A standby follows the compactions of its source.
        let is_asked = is_asked && !status.is_standby();
        let is_urgent = status.space.has_refused_lately(clock::monotonic_ms());
        if !(is_asked && leads && (is_urgent || since.elapsed() >= pause)) {
            continue;
        }
        let urgent = is_urgent.then(|| policy::urgent(&settings));
        if compact(&worker, urgent.as_ref().unwrap_or(&settings)).await {
            (since, pause) = (Instant::now(), settings.check_interval);
        } else {
            sleep(RETRY).await;
        }
    }
}

/// Whether the run has succeeded.
async fn compact(worker: &Worker, settings: &CompactionSettings) -> bool {
    let status = &worker.context.replica.status;
    let history = history(status);
    let Some(revision) = policy::target(&history, settings, history.now_ms) else { return true };
    match worker.propose(Command::Compact { revision }, AS_MEMBER).await {
        Ok(_outcome) => {
            let removed = policy::removed(&history, revision);
            tracing::info!(revision, removed, "history was compacted");
            true
        }
        // A client was faster.
        Err(_) if status.compacted() >= revision => true,
        Err(refused) => {
            tracing::warn!(error = refused.to_string(), "compaction failed");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_sidecar_is_gone_unless_it_has_sent_settings() {
        let sidecar = Sidecar::default();
        assert!(!sidecar.is_present());
        sidecar.note_call();
        sleep(SILENCE / 2).await;
        assert!(sidecar.is_present());
        sleep(SILENCE).await;
        assert!(!sidecar.is_present());
        sidecar.note_settings();
        sleep(SILENCE * 100).await;
        assert!(sidecar.is_present());
    }
}
