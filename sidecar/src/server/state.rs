//! Everything that the endpoints serve. It is in memory: each task publishes its newest
//! result.

use std::sync::Arc;

use axum::body::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::backup::BackupState;
use crate::compaction::CompactionState;
use crate::disk::{self, DiskState};
use crate::health::{self, Observation, Verdict, evaluate};
use crate::kubernetes::pod::PodState;
use crate::metrics::Metrics;
use crate::report::{Facts, LastHour, Report, compose};
use crate::tunable::Tunable;
use crate::wall_clock::{WallClock, unix_ms};

#[derive(Clone)]
pub struct AppState {
    pub observed: watch::Receiver<Observation>,
    pub tunable: watch::Receiver<Tunable>,
    pub disk: watch::Receiver<DiskState>,
    pub compaction: watch::Receiver<CompactionState>,
    /// Warnings about the configuration, one sentence each.
    pub warnings: watch::Receiver<Arc<[String]>>,
    /// Settings that are not effective in core, one sentence each.
    pub core_settings: watch::Receiver<Arc<[String]>>,
    /// What hinders scaling, one sentence each.
    pub scaling: watch::Receiver<Arc<[String]>>,
    pub pod: watch::Receiver<PodState>,
    pub backup: watch::Receiver<BackupState>,
    pub core_metrics: watch::Receiver<Bytes>,
    pub hour: watch::Receiver<LastHour>,
    pub metrics: Arc<Metrics>,
    pub clock: WallClock,
}

impl AppState {
    /// The checks of core and of the disk.
    pub fn verdict(&self, now: Instant) -> Verdict {
        let tunable = self.tunable.borrow();
        let verdict = evaluate(&self.observed.borrow(), &tunable.health, now);
        let disk = disk::check::check(&self.disk.borrow(), &tunable.disk, now);
        self.pod.borrow().check().into_iter().fold(verdict.and(disk), Verdict::and)
    }

    /// What an operator should know although no probe fails, one sentence each: about the
    /// configuration, core and the disk.
    pub fn warnings(&self, now: Instant) -> Vec<String> {
        let mut all = self.of_settings();
        let age_max = self.tunable.borrow().health.observation_max_age;
        let observation = self.observed.borrow();
        let latest = observation.latest.as_ref();
        if let Some(latest) = latest.filter(|latest| now.duration_since(latest.at) <= age_max) {
            add(&mut all, health::warnings::warnings(&latest.response));
        }
        add(&mut all, self.pod.borrow().warnings.iter().cloned());
        add(&mut all, self.scaling.borrow().iter().cloned());
        add(&mut all, self.backup.borrow().warnings(unix_ms((self.clock)())));
        add(&mut all, disk::check::warning(&self.disk.borrow()));
        all
    }

    /// The warnings about the settings of core and the sidecar.
    pub fn of_settings(&self) -> Vec<String> {
        let mut all = self.warnings.borrow().to_vec();
        add(&mut all, self.core_settings.borrow().iter().cloned());
        all
    }

    pub fn report(&self, now: Instant) -> Report {
        let hour = self.hour.borrow();
        // A second borrow of a channel would wait for a writer on another thread.
        let backup = self.backup.borrow().clone();
        compose(&Facts {
            observation: &self.observed.borrow(),
            verdict: &self.verdict(now),
            tunable: &self.tunable.borrow(),
            disk: &self.disk.borrow(),
            compaction: &self.compaction.borrow(),
            backup: &backup,
            warnings: &self.warnings(now),
            hour: &hour,
            started: hour.start(),
            now,
            time: (self.clock)(),
        })
    }
}

/// Appends warnings without duplicates: both processes may warn of the same setting.
fn add(all: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    for warning in more {
        if !all.contains(&warning) {
            all.push(warning);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::disk::Level;
    use crate::report::samples::Sample;

    #[test]
    fn warnings_are_of_the_configuration_core_and_the_disk() {
        let mut sample = Sample::with(|response| {
            response.warnings = ["of the configuration", "of core"].map(str::to_owned).into();
        });
        sample.warnings = vec!["of the configuration".to_owned()];
        sample.disk.level = Level::Warn;
        let now = sample.start + sample.age;
        let fills = "disk space is low: 60.0 GiB of 100 GiB are free";
        let state = sample.state();
        assert_eq!(state.warnings(now), ["of the configuration", "of core", fills]);
        let later = now + Duration::from_secs(3);
        assert_eq!(
            state.warnings(later),
            ["of the configuration", fills],
            "core's response is old"
        );
    }
}
