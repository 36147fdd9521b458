//! Describes why a leader has voluntarily transferred leadership, for core's log, the metrics and
//! the status page.

use crate::admin::TransferReason;

impl TransferReason {
    pub const KNOWN: [Self; 3] = [Self::Priority, Self::SlowDisk, Self::CpuThrottled];

    /// The label in metrics and in the log. For a slow disk or a throttled CPU, it equals the name
    /// under which the sidecar reports that problem.
    pub fn label(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Priority => "priority",
            Self::SlowDisk => "slow_disk",
            Self::CpuThrottled => "cpu_throttled",
        }
    }

    /// A clause that follows "because".
    pub fn explanation(self) -> &'static str {
        match self {
            Self::Unspecified => "of a reason that only a newer release knows",
            Self::Priority => "the new leader has a higher priority",
            Self::SlowDisk => "the old leader's disk is far slower",
            Self::CpuThrottled => "the old leader's CPU is throttled",
        }
    }
}
