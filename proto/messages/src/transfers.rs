//! The reasons of voluntary leadership transfers, in the words of core's log and the status page.

use crate::admin::TransferReason;

impl TransferReason {
    pub const KNOWN: [Self; 3] = [Self::Priority, Self::SlowDisk, Self::CpuThrottled];

    /// The value in metrics and in the log. A degraded leader's is the name of its finding.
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
