//! Metrics of the disk.

use std::time::{Duration, SystemTime};

use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, IntCounterVec};

use super::levels::Level;
use super::space::Space;
use super::state::DiskState;
use crate::metrics::families::{VALID, gauge, gauge_vec, opts};
use crate::wall_clock::unix_ms;

/// Clones share their values. An unknown value is NaN.
#[derive(Clone)]
pub struct DiskMetrics {
    total: Gauge,
    free: Gauge,
    inodes_total: Gauge,
    inodes_free: Gauge,
    level: GaugeVec,
    measured: Gauge,
    full_in: Gauge,
    alarm_actions: IntCounterVec,
}

impl Default for DiskMetrics {
    fn default() -> Self {
        let alarm_actions = opts(
            "disk_alarm_actions_total",
            "How often the sidecar has seen core raise and clear the alarm NOSPACE for its disk.",
        );
        let alarm_actions = IntCounterVec::new(alarm_actions, &["action", "result"]).expect(VALID);
        for action in ["raise", "clear"] {
            alarm_actions.with_label_values(&[action, "done"]);
        }
        let metrics = Self {
            alarm_actions,
            full_in: gauge(
                "disk_full_in_seconds",
                "When the disk is full if it fills as in the last minutes; NaN if it does not fill.",
            ),
            total: gauge("disk_total_bytes", "Size of the member's share of the volume."),
            free: gauge("disk_free_bytes", "Free bytes of the member's share."),
            inodes_total: gauge(
                "disk_inodes",
                "Inodes of the volume; NaN where they are not counted.",
            ),
            inodes_free: gauge("disk_inodes_free", "Free inodes; NaN where they are not counted."),
            level: gauge_vec("disk_level", "1 for the present level: ok, warn or low.", "level"),
            measured: gauge(
                "disk_measured_timestamp_seconds",
                "Time of the newest measurement in seconds since 1970; 0 before the first.",
            ),
        };
        metrics.show_figures(&DiskState::default());
        metrics
    }
}

impl DiskMetrics {
    /// Sets the gauges from `state`. If the measurement succeeded, `now` is recorded as its time.
    pub(super) fn show(&self, state: &DiskState, now: SystemTime) {
        self.show_figures(state);
        if state.space.is_some() {
            let since_1970 = Duration::from_millis(unix_ms(now).unsigned_abs());
            self.measured.set(since_1970.as_secs_f64());
        }
    }

    fn show_figures(&self, state: &DiskState) {
        let figure_or_nan = |space: Option<Space>, figure: fn(Space) -> u64| {
            space.map_or(f64::NAN, |space| to_f64(figure(space)))
        };
        self.total.set(figure_or_nan(state.space, |space| space.total));
        self.free.set(figure_or_nan(state.space, |space| space.free));
        self.inodes_total.set(figure_or_nan(state.inodes, |inodes| inodes.total));
        self.inodes_free.set(figure_or_nan(state.inodes, |inodes| inodes.free));
        for level in Level::ALL {
            let is_current = u8::from(level == state.level);
            self.level.with_label_values(&[level.as_str()]).set(is_current.into());
        }
        self.full_in.set(state.full_in.map_or(f64::NAN, |left| left.as_secs_f64()));
    }

    pub(super) fn count_alarm(&self, is_raised: bool) {
        let action = if is_raised { "raise" } else { "clear" };
        self.alarm_actions.with_label_values(&[action, "done"]).inc();
    }

    /// The collectors, for the caller to register once.
    pub fn families(&self) -> [Box<dyn Collector>; 8] {
        [
            Box::new(self.total.clone()),
            Box::new(self.free.clone()),
            Box::new(self.inodes_total.clone()),
            Box::new(self.inodes_free.clone()),
            Box::new(self.level.clone()),
            Box::new(self.measured.clone()),
            Box::new(self.full_in.clone()),
            Box::new(self.alarm_actions.clone()),
        ]
    }
}

/// Exact up to 8 PiB.
#[expect(clippy::cast_precision_loss, reason = "a gauge has no other number")]
fn to_f64(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use prometheus::{Registry, TextEncoder};

    use super::*;

    fn text(metrics: &DiskMetrics) -> String {
        let registry = Registry::new();
        for family in metrics.families() {
            registry.register(family).unwrap();
        }
        TextEncoder::new().encode_to_string(&registry.gather()).unwrap()
    }

    fn assert_lines(metrics: &DiskMetrics, lines: &[&str]) {
        let text = text(metrics);
        for line in lines {
            let line = format!("metastore_sidecar_disk_{line}");
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    }

    #[test]
    fn all_figures_are_shown() {
        let state = DiskState {
            space: Some(Space { total: 100, free: 25 }),
            inodes: Some(Space { total: 10, free: 3 }),
            level: Level::Low,
            ..DiskState::default()
        };
        let metrics = DiskMetrics::default();
        metrics.show(&state, UNIX_EPOCH + Duration::from_secs(7));
        let lines = [
            "total_bytes 100",
            "free_bytes 25",
            "inodes 10",
            "inodes_free 3",
            "level{level=\"low\"} 1",
            "level{level=\"ok\"} 0",
            "measured_timestamp_seconds 7",
        ];
        assert_lines(&metrics, &lines);
    }

    #[test]
    fn what_is_unknown_is_not_a_number() {
        let metrics = DiskMetrics::default();
        let unknown = ["total_bytes NaN", "free_bytes NaN", "inodes_free NaN"];
        assert_lines(&metrics, &unknown);
        assert_lines(&metrics, &["measured_timestamp_seconds 0"]);
    }
}
