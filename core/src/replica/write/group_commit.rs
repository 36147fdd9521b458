//! Decides when a busy leader waits for more proposals, so that they share one sync.
//!
//! A group costs each member a sync, a write to the store and several thread switches, however few
//! proposals it contains. Thousands of independent writers, such as kubelets, lose nothing if
//! groups are spaced. A client that waits for each response before its next write would lose most
//! of its rate. The two cannot be told apart in advance, so the leader tries spacing, and stops as
//! soon as fewer proposals arrive than without it.

use std::time::Duration;

/// The least time between two spaced groups.
const SPACING_US: i64 = 2_000;
/// The rate without spacing is measured for this time.
const WINDOW_US: i64 = 100_000;
/// Then the rate is measured again, because the clients may have changed.
const SPACED_US: i64 = 2_000_000;
/// Groups with this many proposals on average are large enough.
const LARGE_GROUP: i64 = 16;
/// Spacing ends when this many proposals are missing from nine tenths of the measured rate.
const MISSING_MAX: i64 = 32;
/// After a failed trial, the next one waits twice as long as the last, within these times.
const RETRY_US: (i64, i64) = (1_000_000, 16_000_000);

#[derive(Debug, Default)]
pub(crate) struct GroupCommit {
    /// When the measurement or the spacing began.
    since_us: i64,
    last_group_us: i64,
    proposals: i64,
    groups: i64,
    spacing: Option<Spacing>,
    /// No trial begins before this time.
    retry_at_us: i64,
    retry_us: i64,
}

#[derive(Debug, Clone, Copy)]
struct Spacing {
    /// Proposals that must arrive in a second.
    rate: i64,
    /// In millionths of a proposal.
    missing: i64,
}

impl GroupCommit {
    /// The time until the next group may be appended.
    pub(crate) fn delay(&self, now_us: impl FnOnce() -> i64) -> Duration {
        let left_us = self.spacing.map_or(0, |_| self.last_group_us + SPACING_US - now_us());
        Duration::from_micros(left_us.clamp(0, SPACING_US).cast_unsigned())
    }

    /// Records that a group of `proposals` was appended.
    pub(crate) fn appended(&mut self, proposals: usize, now_us: i64) {
        let proposals = i64::try_from(proposals).unwrap_or(LARGE_GROUP);
        let gap_us = now_us - std::mem::replace(&mut self.last_group_us, now_us);
        let passed_us = now_us - self.since_us;
        let Some(Spacing { rate, missing }) = &mut self.spacing else {
            (self.proposals, self.groups) = (self.proposals + proposals, self.groups + 1);
            if passed_us >= WINDOW_US {
                self.begin(self.trial(passed_us, now_us), now_us);
            }
            return;
        };
        *missing = (*missing + *rate * gap_us.min(SPACED_US) - proposals * 1_000_000).max(0);
        if *missing > MISSING_MAX * 1_000_000 {
            self.retry_us = (2 * self.retry_us).clamp(RETRY_US.0, RETRY_US.1);
            self.retry_at_us = now_us + self.retry_us;
            self.begin(None, now_us);
        } else if passed_us >= SPACED_US {
            self.retry_us = 0;
            self.begin(None, now_us);
        }
    }

    /// The spacing to try after a measurement, if it would save at least a third of the groups.
    fn trial(&self, passed_us: i64, now_us: i64) -> Option<Spacing> {
        let are_frequent = 2 * self.groups * SPACING_US >= 3 * passed_us;
        let are_small = self.proposals < LARGE_GROUP * self.groups;
        let spacing = Spacing { rate: self.proposals * 900_000 / passed_us, missing: 0 };
        (are_frequent && are_small && now_us >= self.retry_at_us).then_some(spacing)
    }

    fn begin(&mut self, spacing: Option<Spacing>, now_us: i64) {
        (self.spacing, self.since_us, self.proposals, self.groups) = (spacing, now_us, 0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC_US: i64 = 150;
    const SECONDS: i64 = 60;

    /// The proposals and the groups of a second, on average. Independent writers make `rate`
    /// proposals a second, and each of `waiting` clients writes again after its response.
    fn served(rate: i64, waiting: impl Fn(i64) -> i64) -> (i64, i64) {
        let mut group_commit = GroupCommit::default();
        let (mut now_us, mut taken, mut proposals, mut groups) = (0, 0, 0, 0);
        while now_us < SECONDS * 1_000_000 {
            now_us += i64::try_from(group_commit.delay(|| now_us).as_micros()).unwrap();
            let arrived = rate * now_us / 1_000_000;
            let group = arrived - std::mem::replace(&mut taken, arrived) + waiting(now_us);
            if group > 0 {
                group_commit.appended(usize::try_from(group).unwrap(), now_us);
                (proposals, groups) = (proposals + group, groups + 1);
            }
            now_us += SYNC_US;
        }
        (proposals / SECONDS, groups / SECONDS)
    }

    #[test]
    fn many_independent_writes_share_their_groups() {
        let (proposals, groups) = served(3000, |_| 0);
        assert!(proposals >= 2999 && groups < 650, "{proposals} in {groups} groups");
    }

    #[test]
    fn few_writes_never_wait() {
        let (proposals, groups) = served(700, |_| 0);
        assert_eq!(proposals, groups);
    }

    #[test]
    fn clients_that_wait_for_their_responses_keep_their_rate() {
        for (rate, clients) in [(0, 1), (0, 10), (0, 100), (3000, 1), (20_000, 2)] {
            let (proposals, _) = served(rate, |_| clients);
            let unspaced = rate + clients * 1_000_000 / SYNC_US;
            assert!(proposals * 100 >= unspaced * 99, "{proposals} of {unspaced}");
        }
    }

    #[test]
    fn a_waiting_client_that_comes_later_is_noticed() {
        let (proposals, _) = served(3000, |now_us| i64::from(now_us > 10_500_000));
        let unspaced = 3000 + 1_000_000 / SYNC_US * 495 / 600;
        assert!(proposals * 100 >= unspaced * 96, "{proposals} of {unspaced}");
    }
}
