//! Measures the disk each second and publishes the result.

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use metastore_messages::admin::{AlarmCause, AlarmKind, ObserveResponse};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::forecast::Forecast;
use super::levels::{Level, next_level};
use super::metrics::DiskMetrics;
use super::space::{Volume, measure};
use super::state::DiskState;
use crate::health::observation::Observation;
use crate::tunable::Tunable;
use crate::wall_clock::WallClock;

const INTERVAL: Duration = Duration::from_secs(1);
/// After this time the sidecar logs that a measurement hangs. It starts no second one, which would
/// hang too.
const HANG_WARNING_AFTER: Duration = Duration::from_secs(10);

/// The task that measures the disk.
pub struct DiskWatch {
    pub directory: PathBuf,
    pub observed: watch::Receiver<Observation>,
    pub tunable: watch::Receiver<Tunable>,
    pub clock: WallClock,
    pub metrics: DiskMetrics,
    pub publish: watch::Sender<DiskState>,
}

/// A measurement, which may hang. Tests pass a fake.
trait Measure: Fn() -> io::Result<Volume> + Clone + Send + 'static {}

impl<F: Fn() -> io::Result<Volume> + Clone + Send + 'static> Measure for F {}

impl DiskWatch {
    /// Runs until dropped.
    pub async fn run(self) {
        let directory = self.directory.clone();
        self.run_with(move || measure(&directory)).await;
    }

    async fn run_with(self, measure: impl Measure) {
        let mut has_failed = false;
        let mut forecast = Forecast::default();
        loop {
            match self.measure_once(&measure).await {
                Ok(volume) => {
                    has_failed = false;
                    self.publish_volume(&volume, &mut forecast);
                }
                Err(error) => {
                    if !has_failed {
                        let directory = self.directory.to_str();
                        warn!(directory, %error, "the sidecar cannot measure the disk; check METASTORE_DATA_DIR");
                    }
                    has_failed = true;
                    // The level keeps its last known value.
                    self.publish.send_modify(|state| {
                        state.space = None;
                        state.inodes = None;
                        state.full_in = None;
                    });
                }
            }
            self.metrics.show(&self.publish.borrow(), (self.clock)());
            sleep(INTERVAL).await;
        }
    }

    /// Runs one measurement on a blocking thread, and waits for it however long it takes.
    async fn measure_once(&self, measure: &impl Measure) -> io::Result<Volume> {
        let mut measuring = pin!(spawn_blocking(measure.clone()));
        let measured = match timeout(HANG_WARNING_AFTER, &mut measuring).await {
            Ok(measured) => measured,
            Err(_) => {
                let directory = self.directory.to_str();
                warn!(directory, "the file system of the data has not answered for 10s");
                let measured = measuring.await;
                info!(directory, "the file system of the data answers again");
                measured
            }
        };
        measured.map_err(io::Error::from).flatten()
    }

    fn publish_volume(&self, volume: &Volume, forecast: &mut Forecast) {
        let settings = self.tunable.borrow().disk.clone();
        let observation = self.observed.borrow();
        let response = observation.response();
        let usable = volume.share(response, settings.capacity_bytes);
        let DiskState { level: before, mut alarm_changed_at, .. } = *self.publish.borrow();
        let level =
            next_level(before, &usable, settings.warn_free, response.is_some_and(has_disk_alarm));
        drop(observation);
        let now = Instant::now();
        forecast.sample(usable.bytes.free, now);
        if (before == Level::Low) != (level == Level::Low) {
            alarm_changed_at = Some(now);
            self.metrics.count_alarm(level == Level::Low);
        }
        let state = DiskState {
            space: Some(usable.bytes),
            inodes: usable.inodes,
            measured_at: Some(now),
            level,
            full_in: forecast.full_in(),
            alarm_changed_at,
        };
        log_change(before, &state);
        self.publish.send_replace(state);
    }
}

/// Whether core has raised the alarm NOSPACE because of its disk.
fn has_disk_alarm(response: &ObserveResponse) -> bool {
    let member = response.consensus.as_ref().map_or(0, |consensus| consensus.member_id);
    response.alarms.iter().any(|alarm| {
        alarm.member_id == member
            && alarm.kind() == AlarmKind::Nospace
            && alarm.cause() == AlarmCause::Disk
    })
}

fn log_change(before: Level, state: &DiskState) {
    let free = state.free_in_words();
    match state.level {
        level if level == before => {}
        Level::Ok => info!(free, "the disk has enough free space again"),
        Level::Warn if before == Level::Low => {
            info!(free, "core takes writes again, and the disk is still nearly full");
        }
        Level::Warn => warn!(free, "the disk fills up"),
        Level::Low => warn!(free, "the disk is full, and core refuses writes"),
    }
}

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;
