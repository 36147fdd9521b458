//! Tracks the snapshots that members send. A receiver next needs the log entries after its
//! snapshot, so they are kept even if the log exceeds its size limit. Otherwise the receiver would
//! need one snapshot after another.
//!
//! Every member keeps these entries, because any member may be the leader when the transfer ends. A
//! sender reports its snapshots to the leader, and the leader reports the snapshots of all members
//! to its followers.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Time for the receiver to restart.
const RESTART_MS: i64 = 60_000;
/// After a complete transfer, the log entries are kept for [`RESTART_MS`] plus this multiple of the
/// transfer's duration. The receiver needs that time to verify all files, and then to fetch
/// everything that was written meanwhile, while writes continue.
const CATCH_UP_FACTOR: i64 = 4;
/// A report from another member expires after this time, which is long enough to outlast an
/// election.
const REPORT_MS: i64 = 60_000;

/// The transfers that are under way, and those that have ended a short time ago.
#[derive(Debug, Default)]
pub struct SentSnapshots {
    own: Mutex<Vec<Transfer>>,
    /// The newest report of each other member, by member id.
    reports: Mutex<BTreeMap<u64, Report>>,
}

#[derive(Debug)]
struct Report {
    /// The lowest [`Transfer::index`] that the member knows of.
    index: u64,
    /// When the report expires.
    until_ms: i64,
    is_from_leader: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The newest entry that the snapshot surely includes.
    index: u64,
    began_ms: i64,
    /// The entries stay until then. `None` while the transfer is under way.
    until_ms: Option<i64>,
}

impl SentSnapshots {
    /// Records the start of a transfer, whose snapshot includes the entry `index`.
    pub fn begin(&self, index: u64, now_ms: i64) -> Transfer {
        let transfer = Transfer { index, began_ms: now_ms, until_ms: None };
        self.own.lock().push(transfer);
        transfer
    }

    /// Records the end of a transfer. If it is not complete, its log entries are released at once,
    /// because the receiver will fetch a newer snapshot.
    pub fn end(&self, transfer: Transfer, is_complete: bool, now_ms: i64) {
        let kept_ms = RESTART_MS + CATCH_UP_FACTOR * (now_ms - transfer.began_ms);
        if let Some(found) = self.own.lock().iter_mut().find(|it| **it == transfer) {
            found.until_ms = Some(if is_complete { now_ms + kept_ms } else { now_ms });
        }
    }

    /// Records `first_needed`, the value that [`Self::report`] has returned on another member. The
    /// value 0 means that no entries are needed, and is ignored.
    pub(crate) fn record_report(
        &self,
        member: u64,
        is_from_leader: bool,
        first_needed: u64,
        now_ms: i64,
    ) {
        if first_needed == 0 {
            return;
        }
        // The snapshot ends just before the first entry that its receiver needs.
        let index = first_needed - 1;
        let until_ms = now_ms + REPORT_MS;
        self.reports.lock().insert(member, Report { index, until_ms, is_from_leader });
    }

    /// The value to report to other members: the first entry that a receiver needs, or 0 if none is
    /// needed. Only a leader passes on the reports of others, and only reports from followers, so
    /// that no report can circulate forever.
    pub(crate) fn report(&self, leads: bool, now_ms: i64) -> u64 {
        let is_passed_on = |report: &Report| leads && !report.is_from_leader;
        match self.prune_and_find_oldest(now_ms, is_passed_on) {
            Some(snapshot_index) => snapshot_index + 1,
            None => 0,
        }
    }

    /// Lowers `index`, if necessary, so that truncating the log up to the result removes no entry
    /// that a receiver needs.
    pub(crate) fn limit_truncation(&self, index: u64, now_ms: i64) -> u64 {
        self.prune_and_find_oldest(now_ms, |_report| true).map_or(index, |oldest| oldest.min(index))
    }

    /// Drops the expired transfers and reports. Then returns the lowest snapshot index among this
    /// member's transfers and the reports that `is_included` accepts.
    fn prune_and_find_oldest(
        &self,
        now_ms: i64,
        is_included: impl Fn(&Report) -> bool,
    ) -> Option<u64> {
        let mut own = self.own.lock();
        let mut reports = self.reports.lock();
        own.retain(|transfer| transfer.until_ms.is_none_or(|until_ms| now_ms < until_ms));
        reports.retain(|_, report| now_ms < report.until_ms);
        let reported = reports.values().filter(|it| is_included(it)).map(|it| it.index);
        own.iter().map(|transfer| transfer.index).chain(reported).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_until_the_member_has_them() {
        let sent = SentSnapshots::default();
        let first = sent.begin(50, 0);
        let second = sent.begin(70, 0);
        assert_eq!(sent.limit_truncation(100, 1_000_000), 50);
        assert_eq!(sent.limit_truncation(20, 1_000_000), 20);
        sent.end(first, true, 1_000_000);
        assert_eq!(
            sent.limit_truncation(100, 5_059_999),
            50,
            "it has to catch up with a long transfer"
        );
        assert_eq!(sent.limit_truncation(100, 5_060_000), 70);
        sent.end(second, false, 5_060_000);
        assert_eq!(sent.limit_truncation(100, 5_060_000), 100, "its snapshot is incomplete");
    }

    #[test]
    fn a_report_reaches_all_members_and_ends_after_its_transfer() {
        let [sender, leader, other] = [(); 3].map(|()| SentSnapshots::default());
        sender.begin(50, 0);
        leader.record_report(1, false, sender.report(false, 0), 0);
        other.record_report(2, true, leader.report(true, 0), 0);
        assert_eq!(other.limit_truncation(100, REPORT_MS - 1), 50);
        assert_eq!(
            [leader.report(false, 0), other.report(false, 0), other.report(true, 0)],
            [0; 3]
        );
        assert_eq!(other.limit_truncation(100, REPORT_MS), 100);
    }
}
