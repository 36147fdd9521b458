//! The settings of the sidecar. A core that runs without a sidecar uses the compaction settings
//! itself.

use std::net::SocketAddr;
use std::time::Duration;

use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse;
use crate::value::{CompactionMode, ReadinessMode, Share};

/// The default check interval if the retention is a number of revisions, as in etcd.
const REVISIONS_CHECK_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Clone, Debug)]
pub struct SidecarSettings {
    pub listen: SocketAddr,
    /// How long the sidecar keeps answering probes after SIGTERM while core still runs.
    pub shutdown_grace: Duration,
    /// How often the sidecar polls core; at least 10 ms.
    pub observe_interval: Duration,
    pub health: HealthSettings,
    pub disk: DiskSettings,
    pub compaction: CompactionSettings,
}

/// When a probe fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthSettings {
    /// Readiness fails if core's last response is older than this. It is at least twice the observe
    /// interval.
    pub observation_max_age: Duration,
    /// Liveness fails if core makes no progress for this long; at least 1 s.
    pub liveness_window: Duration,
    pub readiness_mode: ReadinessMode,
    /// The number of consecutive unhealthy responses after which a probe fails; at least 1.
    pub probe_failures: u32,
    /// The number of consecutive healthy responses after which it succeeds again; at least 1.
    pub probe_successes: u32,
}

/// When the sidecar warns about the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskSettings {
    /// The space that the store may use. 0 means the whole file system.
    pub capacity_bytes: u64,
    /// The free part of the volume below which there is a warning.
    pub warn_free: Share,
}

/// The compaction policy. A revision stays readable if `keep_revisions` or `keep_duration` covers
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionSettings {
    pub auto_compact: bool,
    pub choice: CompactionChoice,
    /// METASTORE_AUTO_COMPACTION_RETENTION is above 0. Only then does a core compact by itself.
    pub has_retention: bool,
    /// This many of the newest revisions are kept; at least 1.
    pub keep_revisions: i64,
    /// Revisions that are younger than this are kept. Zero disables this rule.
    pub keep_duration: Duration,
    /// How often to check whether to compact; at least 1 s.
    pub check_interval: Duration,
}

/// What the operator has explicitly asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionChoice {
    /// METASTORE_AUTO_COMPACT is set to true, which overrides a retention of 0.
    Compact,
    /// METASTORE_AUTO_COMPACTION_RETENTION is set to 0, with which etcd never compacts.
    KeepAll,
    Neither,
}

/// METASTORE_AUTO_COMPACTION_RETENTION. At most one field is not 0.
#[derive(Default)]
struct EtcdRetention {
    revisions: i64,
    time: Duration,
}

impl SidecarSettings {
    pub(crate) fn parse(
        fields: &Fields,
        capacity_bytes: u64,
        errors: &mut Vec<ConfigError>,
    ) -> Self {
        Self {
            listen: fields.sidecar_listen.take(errors, parse::address),
            shutdown_grace: fields.sidecar_shutdown_grace.take(errors, parse::duration),
            observe_interval: fields
                .observe_interval
                .take(errors, parse::duration_at_least(Duration::from_millis(10))),
            health: HealthSettings::parse(fields, errors),
            disk: DiskSettings::parse(fields, capacity_bytes, errors),
            compaction: CompactionSettings::parse(fields, errors),
        }
    }
}

impl HealthSettings {
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let at_least_a_second = parse::duration_at_least(Duration::from_secs(1));
        Self {
            observation_max_age: fields.observation_max_age.take(errors, parse::duration),
            liveness_window: fields.liveness_window.take(errors, at_least_a_second),
            readiness_mode: fields.readiness_mode.take(errors, ReadinessMode::parse),
            probe_failures: fields.probe_failures.take(errors, parse::count(1..=1000)),
            probe_successes: fields.probe_successes.take(errors, parse::count(1..=1000)),
        }
    }
}

impl DiskSettings {
    fn parse(fields: &Fields, capacity_bytes: u64, errors: &mut Vec<ConfigError>) -> Self {
        Self { capacity_bytes, warn_free: fields.disk_warn_free.take(errors, Share::parse) }
    }
}

impl CompactionSettings {
    /// Whether a retention of 0 has turned compaction off.
    pub fn keeps_all_history(&self) -> bool {
        self.choice == CompactionChoice::KeepAll
    }

    /// etcd's retention replaces the defaults of METASTORE_KEEP_REVISIONS and
    /// METASTORE_KEEP_DURATION. If one of these is set too, the setting that keeps more wins.
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let at_least_a_second = parse::duration_at_least(Duration::from_secs(1));
        let mut keep_revisions = fields.keep_revisions.take(errors, parse::count(1..=i64::MAX));
        let mut keep_duration = fields.keep_duration.take(errors, parse::duration);
        let mut check_interval = fields.check_interval.take(errors, at_least_a_second);

        let EtcdRetention { revisions, time } = Self::retention(fields, errors);
        let has_retention = revisions > 0 || !time.is_zero();
        // A default is lowered to its minimum, so that the retention wins in the `max` below.
        if has_retention && !fields.keep_revisions.is_given() {
            keep_revisions = 1;
        }
        if has_retention && !fields.keep_duration.is_given() {
            keep_duration = Duration::ZERO;
        }
        if has_retention && !fields.check_interval.is_given() {
            // etcd checks every 5 minutes for a retention by revisions, and otherwise once in each
            // retention time. The default of METASTORE_CHECK_INTERVAL remains the upper limit.
            let etcd_interval = if revisions > 0 { REVISIONS_CHECK_INTERVAL } else { time };
            check_interval = etcd_interval.clamp(Duration::from_secs(1), check_interval);
        }
        let is_enabled = fields.auto_compact.take(errors, parse::boolean);
        let choice = if is_enabled && fields.auto_compact.is_given() {
            CompactionChoice::Compact
        } else if fields.auto_compaction_retention.is_given() && !has_retention {
            CompactionChoice::KeepAll
        } else {
            CompactionChoice::Neither
        };
        Self {
            auto_compact: is_enabled && choice != CompactionChoice::KeepAll,
            choice,
            has_retention,
            keep_revisions: revisions.max(keep_revisions),
            keep_duration: time.max(keep_duration),
            check_interval,
        }
    }

    fn retention(fields: &Fields, errors: &mut Vec<ConfigError>) -> EtcdRetention {
        let retention = &fields.auto_compaction_retention;
        match fields.auto_compaction_mode.take_optional(errors, CompactionMode::parse) {
            Some(CompactionMode::Periodic) => {
                let time = retention.take_optional(errors, parse::retained_time);
                EtcdRetention { revisions: 0, time: time.unwrap_or_default() }
            }
            Some(CompactionMode::Revision) => {
                let revisions = retention.take_optional(errors, parse::retained_revisions);
                EtcdRetention { revisions: revisions.unwrap_or_default(), time: Duration::ZERO }
            }
            // The mode is invalid, so the retention cannot be checked.
            None => EtcdRetention::default(),
        }
    }
}
