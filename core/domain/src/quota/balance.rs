//! Decides whether a write fits into the quota of a prefix.
//!
//! A member reserves the growth of each write that it proposes, until the outcome is known.

use super::allowance::Ceiling;
use super::amount::Amount;
use super::growth::Growth;

/// The quota of a prefix. A field that is `None` is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    pub keys: Option<i64>,
    pub bytes: Option<i64>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Balance {
    pub used: Amount,
    /// The growth that is reserved for this member's proposals in flight.
    pub reserved: Amount,
}

/// The variants are ordered from the most to the least permissive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Fits,
    /// Whether the write fits depends on the outcome of proposals in flight.
    Wait,
    Full,
}

impl Limit {
    /// Whether `growth` can be added to `used`. A quantity that does not grow is allowed even if it
    /// already exceeds the limit.
    pub fn allows(&self, used: Amount, growth: Amount) -> bool {
        let fits = |limit: Option<i64>, used: i64, growth: i64| {
            growth <= 0 || limit.is_none_or(|limit| used + growth <= limit)
        };
        fits(self.keys, used.keys, growth.keys) && fits(self.bytes, used.bytes, growth.bytes)
    }
}

impl Balance {
    /// Whether a write may reserve the upper bound of its growth, which requires no read. Such
    /// reservations take at most half of the free space, so they cannot starve other writes.
    pub fn can_reserve_upper_bound(&self, limit: Limit, upper_bound: Amount) -> bool {
        let reserved = self.reserved + upper_bound;
        // An amount takes at most half of the free space if it fits twice.
        limit.allows(self.used, reserved + reserved)
    }

    /// Decides on a write. It may proceed if it fits within `limit`. Existing keys may grow beyond
    /// that limit, so a write that creates no key may also proceed if it fits below the higher
    /// `ceiling` (`allowance.rs`). The ceiling is `None` if the bytes are unlimited.
    ///
    /// `growth.added` is what the write adds, and `growth.total` is that minus what it frees.
    pub fn verdict(&self, limit: Limit, ceiling: Option<Ceiling>, growth: Growth) -> Verdict {
        // Above the limit, the space that a transaction frees is not subtracted from its growth,
        // because a concurrent write may take that space back.
        let is_above = limit.bytes.is_some_and(|limit| self.used.bytes > limit);
        let growth = if is_above { Growth { total: growth.added, ..growth } } else { growth };
        let by_limit = self.verdict_by_limit(limit, growth);
        match ceiling {
            Some(ceiling) if growth.added.keys == 0 => {
                // The minimum is the more permissive of the two verdicts.
                by_limit.min(self.verdict_by_ceiling(ceiling, growth.added.bytes))
            }
            Some(_) | None => by_limit,
        }
    }

    fn verdict_by_ceiling(&self, ceiling: Ceiling, growth: i64) -> Verdict {
        if !ceiling.allows(self.used.bytes, growth) {
            Verdict::Full
        } else if ceiling.allows(self.used.bytes, self.reserved.bytes + growth) {
            Verdict::Fits
        } else {
            Verdict::Wait
        }
    }

    fn verdict_by_limit(&self, limit: Limit, growth: Growth) -> Verdict {
        if !limit.allows(self.used, growth.total) {
            return Verdict::Full;
        }
        // A proposal in flight may free the same space as this write. For each quantity that has
        // reservations, the write must therefore also fit without the space that it frees.
        let limit_where_reserved = Limit {
            keys: if self.reserved.keys > 0 { limit.keys } else { None },
            bytes: if self.reserved.bytes > 0 { limit.bytes } else { None },
        };
        if limit_where_reserved.allows(self.used + self.reserved, growth.added) {
            Verdict::Fits
        } else {
            Verdict::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quota::CeilingTracker;

    #[test]
    fn above_the_limit_a_transaction_cannot_pay_with_what_it_frees() {
        let bytes = |bytes| Amount { keys: 0, bytes };
        let limit = Limit { keys: None, bytes: Some(1_000_000) };
        let mut tracker = CeilingTracker::default();
        let mut verdict = |used, added| {
            let balance = Balance { used: bytes(used), reserved: Amount::ZERO };
            let ceiling = tracker.record_usage(1_000_000, bytes(used));
            balance.verdict(limit, Some(ceiling), Growth { added: bytes(added), total: bytes(0) })
        };
        assert_eq!(verdict(1_000_000, 200_000), Verdict::Fits);
        assert_eq!(verdict(1_000_001, 200_000), Verdict::Full);
        assert_eq!(verdict(1_000_001, 100), Verdict::Fits);
        assert_eq!(verdict(9_000_000, 0), Verdict::Fits);
    }

    #[test]
    fn a_write_waits_only_if_proposals_in_flight_decide() {
        let keys = |keys| Amount { keys, bytes: keys * 100 };
        let limit = Limit { keys: Some(10), bytes: None };
        for (used, reserved, added, total, expected) in [
            (8, 1, 1, 1, Verdict::Fits),
            (9, 1, 1, 1, Verdict::Wait),
            (10, 1, 1, 1, Verdict::Full),
            (12, 1, 0, 0, Verdict::Fits),
            // A rename, which may delete the same key as one in flight.
            (12, 0, 1, 0, Verdict::Fits),
            (10, 1, 1, 0, Verdict::Wait),
        ] {
            let balance = Balance { used: keys(used), reserved: keys(reserved) };
            let growth = Growth { added: keys(added), total: keys(total) };
            assert_eq!(balance.verdict(limit, None, growth), expected, "{balance:?}, {growth:?}");
        }
    }
}
