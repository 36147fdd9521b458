//! Detects that this member needs log entries which the leader has already truncated. The member
//! must then fetch a snapshot (`server/cluster/resync.rs`).

/// Tracks the reports from leaders that this member needs truncated entries.
#[derive(Debug)]
pub(crate) struct Behind {
    timeout_ms: i64,
    /// The current series of reports. A gap of more than an election timeout starts a new series.
    reports: Option<Series>,
}

/// The times of the first and the newest report in a series.
#[derive(Debug, Clone, Copy)]
struct Series {
    first_ms: i64,
    last_ms: i64,
}

impl Behind {
    /// Starts without reports. A leader repeats its report with each heartbeat, which is several
    /// times per election timeout.
    pub(crate) fn new(election_timeout_ms: i64) -> Self {
        Self { timeout_ms: election_timeout_ms, reports: None }
    }

    /// Records a report of the leader that it has removed entries which this member needs.
    pub(crate) fn record_report(&mut self, now_ms: i64) {
        let first_ms = match self.reports {
            Some(series) if now_ms - series.last_ms <= self.timeout_ms => series.first_ms,
            _ => now_ms,
        };
        self.reports = Some(Series { first_ms, last_ms: now_ms });
    }

    /// Whether the reports have lasted longer than an election timeout, and are still arriving. A
    /// single report is not enough: the leader may not know this member's position yet, or the next
    /// leader may still have the entries.
    pub(crate) fn is_confirmed(&self, now_ms: i64) -> bool {
        self.reports.is_some_and(|Series { first_ms, last_ms }| {
            last_ms - first_ms > self.timeout_ms && now_ms - last_ms <= self.timeout_ms
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_behind_while_leaders_keep_reporting_it() {
        let mut behind = Behind::new(1000);
        let mut report = |times: &[i64]| {
            times.iter().for_each(|now_ms| behind.record_report(*now_ms));
            behind.is_confirmed(*times.last().unwrap())
        };
        assert!(!report(&[0, 900]));
        assert!(!report(&[2000, 2900]), "the leader had the entries meanwhile");
        assert!(report(&[3100]));
        assert!(
            behind.is_confirmed(4100) && !behind.is_confirmed(4101),
            "no leader reports it any more"
        );
    }

    #[test]
    fn slow_heartbeats_are_no_pause() {
        let mut behind = Behind::new(50_000);
        (0..12).for_each(|beat| behind.record_report(beat * 5000));
        assert!(behind.is_confirmed(57_000));
    }
}
