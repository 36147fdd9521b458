//! The state from which the HTTP endpoints build their responses. Each background task publishes
//! its newest result in a watch channel, so the endpoints read only memory.

use std::sync::Arc;

use axum::body::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::backup::BackupState;
use crate::compaction::CompactionState;
use crate::disk::{self, DiskState};
use crate::findings::{self, Diagnosis, diagnose};
use crate::health::{Observation, Verdict, evaluate};
use crate::kubernetes::pod::PodState;
use crate::metrics::Metrics;
use crate::report::{self, LastHour, Report, compose};
use crate::tunable::Tunable;
use crate::wall_clock::{WallClock, unix_ms};

/// The receiving ends of the background tasks' channels.
///
/// Borrowing a channel takes its read lock, and the methods hold several such locks in no fixed
/// order. That is safe because the methods run on the same thread as the writers. The exception is
/// `backup`, which is written on another thread: borrowing it twice at once could deadlock.
#[derive(Clone)]
pub struct AppState {
    /// What the sidecar has last observed of core.
    pub observed: watch::Receiver<Observation>,
    /// The settings that can change while the sidecar runs.
    pub tunable: watch::Receiver<Tunable>,
    pub disk: watch::Receiver<DiskState>,
    pub compaction: watch::Receiver<CompactionState>,
    /// The sidecar's warnings about the configuration, one sentence each.
    pub warnings: watch::Receiver<Arc<[String]>>,
    /// Settings that are not effective in core, one sentence each.
    pub core_settings_warnings: watch::Receiver<Arc<[String]>>,
    /// What hinders scaling, one sentence each.
    pub scaling: watch::Receiver<Arc<[String]>>,
    pub pod: watch::Receiver<PodState>,
    pub backup: watch::Receiver<BackupState>,
    pub core_metrics: watch::Receiver<Bytes>,
    /// The samples of the last hour.
    pub hour: watch::Receiver<LastHour>,
    pub metrics: Arc<Metrics>,
    pub clock: WallClock,
}

impl AppState {
    /// Evaluates the health checks of core, the disk and the pod.
    pub fn verdict(&self, now: Instant) -> Verdict {
        let tunable = self.tunable.borrow();
        let verdict = evaluate(&self.observed.borrow(), &tunable.health, now);
        let disk = disk::check::check(&self.disk.borrow(), &tunable.disk, now);
        let verdict = verdict.with_check(disk);
        match self.pod.borrow().check() {
            Some(client_port) => verdict.with_check(client_port),
            None => verdict,
        }
    }

    /// Derives the findings, which say what is wrong and what to do about it.
    pub fn diagnosis(&self, verdict: &Verdict) -> Diagnosis {
        let kubernetes = [&self.pod.borrow().warnings[..], &self.scaling.borrow()].concat();
        diagnose(&findings::Facts {
            observation: &self.observed.borrow(),
            verdict,
            tunable: &self.tunable.borrow(),
            disk: &self.disk.borrow(),
            compaction: &self.compaction.borrow(),
            backup: &self.backup.borrow(),
            settings: &self.settings_warnings(),
            kubernetes: &kubernetes,
            unix_ms: unix_ms((self.clock)()),
        })
    }

    /// The warnings about the settings of core and the sidecar.
    pub fn settings_warnings(&self) -> Vec<String> {
        let mut all = self.warnings.borrow().to_vec();
        for warning in self.core_settings_warnings.borrow().iter() {
            // Both programs may warn of the same setting.
            if !all.contains(warning) {
                all.push(warning.clone());
            }
        }
        all
    }

    pub fn report(&self, now: Instant) -> Report {
        let hour = self.hour.borrow();
        // `diagnosis` borrows `backup`, so it must finish before `backup` is borrowed below.
        let verdict = self.verdict(now);
        let diagnosis = self.diagnosis(&verdict);
        compose(&report::Facts {
            observation: &self.observed.borrow(),
            verdict: &verdict,
            tunable: &self.tunable.borrow(),
            disk: &self.disk.borrow(),
            compaction: &self.compaction.borrow(),
            backup: &self.backup.borrow(),
            diagnosis: &diagnosis,
            hour: &hour,
            started: hour.start(),
            now,
            time: (self.clock)(),
        })
    }
}
