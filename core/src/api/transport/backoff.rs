//! This member's copy of the cluster's backoff for voluntary leadership transfers.
//!
//! A leader transfers its leadership voluntarily if it is degraded, or if another voter has a
//! higher priority. The backoff limits how often that happens. Members exchange their copies in
//! their pings, and send times as ages, because their clocks may differ.

use metastore_domain::cluster::leadership::{Backoff, LastTransfer};
use metastore_messages::admin::VoluntaryTransfer;
use metastore_messages::peer as pb;
use parking_lot::Mutex;

use crate::replica::scaled_minute_ms;

#[derive(Debug, Default)]
pub(crate) struct SharedBackoff(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    backoff: Backoff,
    /// The details of the last voluntary transfer. Its `age_ms` is stale; `to_wire` recomputes it.
    transfer: VoluntaryTransfer,
}

impl SharedBackoff {
    pub(crate) fn get(&self) -> Backoff {
        self.0.lock().backoff
    }

    /// Records that an operator has requested a transfer, which suspends voluntary transfers.
    pub(crate) fn record_request(&self, now_ms: i64) {
        self.0.lock().backoff.requested_at_ms = Some(now_ms);
    }

    pub(crate) fn record_transfer(&self, transfer: VoluntaryTransfer, now_ms: i64) {
        let mut known = self.0.lock();
        known.backoff.record_transfer(now_ms, scaled_minute_ms());
        known.transfer = transfer;
    }

    pub(crate) fn to_wire(&self, now_ms: i64) -> pb::Backoff {
        let known = self.0.lock();
        let age_ms = |at_ms: i64| now_ms.saturating_sub(at_ms).max(0).unsigned_abs();
        let last = known.backoff.last_voluntary;
        pb::Backoff {
            last: last.map(|it| VoluntaryTransfer { age_ms: age_ms(it.at_ms), ..known.transfer }),
            count: last.map_or(0, |last| last.count),
            requested_age_ms: known.backoff.requested_at_ms.map(age_ms),
        }
    }

    /// Merges another member's copy, whose ages are relative to `sent_ms`. If the copy came in a
    /// response, `sent_ms` must be the start of the call. Otherwise each ping would prolong the
    /// backoff by its latency.
    pub(crate) fn merge(&self, other: pb::Backoff, sent_ms: i64) {
        let at_ms = |age_ms: u64| sent_ms.saturating_sub_unsigned(age_ms);
        let last =
            other.last.map(|it| LastTransfer { at_ms: at_ms(it.age_ms), count: other.count });
        let requested_at_ms = other.requested_age_ms.map(at_ms);
        let mut known = self.0.lock();
        if known.backoff.merge(Backoff { last_voluntary: last, requested_at_ms }) {
            known.transfer = other.last.unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_spread_the_backoff_and_do_not_prolong_it() {
        const LATENCY_MS: i64 = 700;
        /// The second member has just started.
        const OFFSET_MS: i64 = -1_000_000;
        let first = SharedBackoff::default();
        let second = SharedBackoff::default();
        first.record_transfer(VoluntaryTransfer { id: 7, ..<_>::default() }, 990_000);
        first.record_request(995_000);
        let original = first.get();
        for now_ms in (1_000_000..1_100_000).step_by(2000) {
            second.merge(first.to_wire(now_ms + LATENCY_MS), now_ms + OFFSET_MS);
            first.merge(second.to_wire(now_ms + OFFSET_MS + LATENCY_MS), now_ms);
        }
        assert_eq!(first.get(), original);
        let copy = second.to_wire(1_100_000 + OFFSET_MS);
        let last = VoluntaryTransfer { id: 7, age_ms: 110_700, ..<_>::default() };
        assert_eq!(
            copy,
            pb::Backoff { last: Some(last), count: 1, requested_age_ms: Some(105_700) }
        );
    }

    #[test]
    fn the_largest_numbers_cause_no_overflow() {
        let backoff = SharedBackoff::default();
        let last = Some(VoluntaryTransfer { age_ms: u64::MAX, ..<_>::default() });
        backoff.merge(pb::Backoff { last, count: u32::MAX, requested_age_ms: Some(u64::MAX) }, 5);
        assert_eq!(backoff.get().remaining_ms(10, scaled_minute_ms()), 0);
        backoff.merge(backoff.to_wire(10), 10);
        backoff.record_transfer(VoluntaryTransfer::default(), 20);
        assert_eq!(backoff.to_wire(20).count, 1);
    }
}
