//! The results of the health checks. A check tests one fact about core or its disk, a probe fails
//! if any of its checks fails, and a [`Verdict`] contains all checks at one moment.

use std::time::Duration;

use metastore_messages::admin::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Has core opened its store?
    Startup,
    /// Is core running, so that a restart would not help?
    Live,
    /// Should clients be sent to this member?
    Ready,
    /// Is everything as it should be?
    Health,
}

impl Probe {
    pub const ALL: [Self; 4] = [Self::Startup, Self::Live, Self::Ready, Self::Health];

    /// The name in paths, metrics and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Startup => "startup",
            Self::Live => "liveness",
            Self::Ready => "readiness",
            Self::Health => "health",
        }
    }
}

/// The part of core that a check is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Store,
    Raft,
    Disk,
}

/// One fact about core, or about its disk.
#[derive(Clone, Debug, PartialEq)]
pub struct Check {
    /// etcd's name where etcd has the same check. Unique within a probe.
    pub name: &'static str,
    pub part: Part,
    /// The probes that fail when the check fails.
    pub probes: &'static [Probe],
    pub status: Status,
    pub reading: Option<Reading>,
    /// The age of the information behind the check.
    pub age: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    Ok,
    /// Contains the reason for the failure.
    Failed(String),
    /// Core did not report the fact, or its response is stale. This status fails no probe. If a
    /// probe requires a fresh response, its separate check `observed` fails instead.
    Unknown,
}

/// A measured number and its limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Reading {
    pub value: f64,
    pub threshold: f64,
    /// `seconds`, `bytes`, ….
    pub unit: &'static str,
}

impl Reading {
    pub fn seconds(value: Duration, threshold: Duration) -> Self {
        Self { value: value.as_secs_f64(), threshold: threshold.as_secs_f64(), unit: "seconds" }
    }

    /// A reading of a count. The conversion to `f64` is exact up to 2^53.
    pub fn count(value: u64, threshold: u64, unit: &'static str) -> Self {
        Self { value: value as f64, threshold: threshold as f64, unit }
    }
}

impl Check {
    pub fn new(name: &'static str, part: Part, probes: &'static [Probe], status: Status) -> Self {
        Self { name, part, probes, status, reading: None, age: None }
    }

    pub fn with_reading(self, reading: impl Into<Option<Reading>>) -> Self {
        Self { reading: reading.into(), ..self }
    }

    pub fn with_age(self, age: Option<Duration>) -> Self {
        Self { age, ..self }
    }

    /// The reason of a check that fails.
    pub fn failure(&self) -> Option<&str> {
        match &self.status {
            Status::Failed(reason) => Some(reason),
            Status::Ok | Status::Unknown => None,
        }
    }
}

/// The results of all checks. If several checks of a probe fail, the probe reports the first one.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub checks: Vec<Check>,
    /// The age of core's newest response.
    pub age: Option<Duration>,
    pub role: Role,
}

/// The name of the check that fails if core's newest response is too old.
pub(super) const OBSERVED: &str = "observed";

impl Verdict {
    pub fn with_check(mut self, check: Check) -> Self {
        self.checks.push(check);
        self
    }

    pub fn passes(&self, probe: Probe) -> bool {
        self.reason(probe).is_none()
    }

    /// Why the probe fails.
    pub fn reason(&self, probe: Probe) -> Option<&str> {
        self.checks_of(probe).find_map(Check::failure)
    }

    pub fn checks_of(&self, probe: Probe) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter(move |check| check.probes.contains(&probe))
    }

    /// Whether core's newest response is recent enough for the probes to rely on.
    pub fn is_observed(&self) -> bool {
        self.checks.iter().all(|check| check.name != OBSERVED || check.status == Status::Ok)
    }
}
