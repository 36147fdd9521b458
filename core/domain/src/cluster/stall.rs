//! Detects a stalled member: one that lacks entries that other members have applied, and whose log
//! does not grow. A member may respond to every ping and still receive no entries, for example if
//! the network drops large packets.

/// A stall is forgotten if the member has not reported its log for this time.
const REPORT_AGE_MAX_MS: i64 = 30_000;

/// The end of the log of one process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// A random number that changes at each start of the process, so that a restart resets a stall.
    pub boot: u64,
    /// The index of the last entry, or 0 if the member has not reported it.
    pub index: u64,
}

/// Follows the reports of one member.
#[derive(Debug, Default)]
pub struct Stall {
    log_end: LogEnd,
    /// The time of the first report of the current stall, or `None` if the member is not stalled.
    since_ms: Option<i64>,
    reported_ms: i64,
}

impl Stall {
    /// Records a report of the member. `applied` is the newest entry that any member has applied.
    pub fn record(&mut self, log_end: LogEnd, applied: u64, now_ms: i64) {
        let lacks_entries = log_end.index != 0 && log_end.index < applied;
        let unchanged_since = if log_end == self.log_end { self.since_ms } else { None };
        *self = Self {
            log_end,
            since_ms: lacks_entries.then(|| unchanged_since.unwrap_or(now_ms)),
            reported_ms: now_ms,
        };
    }

    /// For how long the member has lacked entries and received none. Only the time between its
    /// reports counts, so a member that is down is not stalled.
    pub fn duration_ms(&self, now_ms: i64) -> u64 {
        match self.since_ms {
            Some(since_ms) if now_ms - self.reported_ms < REPORT_AGE_MAX_MS => {
                self.reported_ms.abs_diff(since_ms)
            }
            Some(_) | None => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_that_lacks_entries_and_does_not_grow_is_stalled() {
        for (why, reports, expected) in [
            ("it receives nothing", [(1, 5, 9), (1, 5, 12), (1, 5, 20)], 4000),
            ("the cluster is idle", [(1, 9, 9), (1, 9, 9), (1, 9, 9)], 0),
            ("the writes have just begun", [(1, 9, 9), (1, 9, 9), (1, 9, 20)], 0),
            ("it catches up", [(1, 5, 99), (1, 6, 99), (1, 7, 99)], 0),
            ("it has restarted", [(1, 5, 9), (2, 5, 9), (2, 5, 9)], 2000),
            ("it does not report its log", [(1, 0, 9), (1, 0, 9), (1, 0, 9)], 0),
        ] {
            let mut stall = Stall::default();
            for (now_ms, (boot, index, applied)) in [0, 2000, 4000].into_iter().zip(reports) {
                stall.record(LogEnd { boot, index }, applied, now_ms);
            }
            assert_eq!(stall.duration_ms(20_000), expected, "{why}");
            assert_eq!(stall.duration_ms(4000 + REPORT_AGE_MAX_MS), 0, "{why}");
        }
    }
}
