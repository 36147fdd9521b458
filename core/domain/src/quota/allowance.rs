//! A quota limits the bytes under a key prefix. The *allowance* is the margin by which existing
//! keys may grow above that limit (`docs/operations/quotas.md`).
//!
//! Kubernetes adds a `deletionTimestamp` to an object before it deletes it, and a controller's
//! Lease object may grow when it is renewed. Without an allowance, a Kubernetes cluster whose quota
//! is full could not clean up, and would lose its controllers.
//!
//! The *ceiling* is the size up to which the existing keys of a prefix may grow. It is normally the
//! limit plus the allowance. A prefix can also exceed its limit without using the allowance, for
//! example if the limit is lowered. The size that it has reached in this way is its *base*, and the
//! ceiling is always at least half an allowance above the base.
//!
//! Writes that members admitted while the prefix was below its limit may be applied at any later
//! time. The resulting growth is an *overshoot*. It must not use up the allowance, so it raises the
//! base. Growth counts as an overshoot if the allowance could not have admitted it.

use super::amount::Amount;

/// The allowance is a tenth of the limit, and at least 64 KiB.
const LIMIT_DIVISOR: i64 = 10;
const BYTES_MIN: i64 = 64 << 10;
/// The writes in flight at one member may use a sixteenth of the remaining allowance. Large writes
/// are therefore refused long before small ones, and all members together stay below the ceiling.
const REMAINDER_DIVISOR: i64 = 16;

/// Tracks how much of its allowance one prefix has used, as this member observes it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Allowance {
    /// `None` while the prefix is within its limit.
    excess: Option<Excess>,
}

/// The observations of a prefix that exceeds its limit.
#[derive(Debug, Clone, Copy)]
struct Excess {
    /// The size of the prefix at the last observation.
    bytes: i64,
    /// The part of `bytes` that has not come from the allowance.
    base_bytes: i64,
    /// The highest number of keys since the prefix exceeded its limit.
    most_keys: i64,
    /// The sum of all decreases in size since the prefix exceeded its limit.
    freed_bytes: i64,
}

/// The size up to which existing keys may grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ceiling {
    /// The quota's limit of bytes.
    limit: i64,
    /// The ceiling itself, which is above `limit`.
    bytes: i64,
}

impl Allowance {
    /// Records the current size of the prefix, and returns its ceiling. It must be called after
    /// each change of the prefix, and before each decision about a write.
    pub fn record_usage(&mut self, limit: i64, used: Amount) -> Ceiling {
        let Amount { keys, bytes } = used;
        if bytes <= limit {
            self.excess = None;
            let base_bytes = limit;
            return Ceiling::new(limit, base_bytes);
        }
        let excess = match self.excess {
            Some(excess) => excess.after(limit, used),
            None => Excess { bytes, base_bytes: bytes, most_keys: keys, freed_bytes: 0 },
        };
        self.excess = Some(excess);
        Ceiling::new(limit, excess.base_bytes)
    }
}

impl Excess {
    /// The state after the prefix has changed to `used`.
    fn after(self, limit: i64, used: Amount) -> Self {
        let growth = used.bytes - self.bytes;
        let shrinkage = (-growth).max(0);
        let mut next = Self {
            bytes: used.bytes,
            // The base is a part of the size, so it falls when the prefix shrinks below it.
            base_bytes: (self.base_bytes + self.overshoot_by_new_keys(used)).min(used.bytes),
            most_keys: self.most_keys.max(used.keys),
            freed_bytes: self.freed_bytes + shrinkage,
        };
        if next.has_overshot_ceiling(limit, growth) {
            next.base_bytes = next.bytes;
        }
        next
    }

    /// Returns the growth up to `used` if it came with a new highest number of keys, and otherwise
    /// 0. The allowance admits no new key, so such growth is an overshoot. The highest number is
    /// compared, and not the last one, because a racing put may recreate a deleted key.
    fn overshoot_by_new_keys(self, used: Amount) -> i64 {
        if used.keys > self.most_keys { (used.bytes - self.bytes).max(0) } else { 0 }
    }

    /// Whether the `growth` that led to this state has passed the ceiling in a way that the
    /// allowance cannot explain. A write that the allowance has admitted can pass the ceiling in
    /// only two ways, and neither counts:
    ///
    /// * By a few bytes, because the revision number that is stored with the key has become longer.
    /// * By restoring bytes that were freed while the write was in flight.
    fn has_overshot_ceiling(self, limit: i64, growth: i64) -> bool {
        let admissible_growth_max = allowance_bytes(limit) / REMAINDER_DIVISOR;
        let ceiling = Ceiling::new(limit, self.base_bytes);
        growth > admissible_growth_max && self.bytes - self.freed_bytes > ceiling.bytes
    }
}

impl Ceiling {
    /// The ceiling is the higher of two sizes: the limit plus the allowance, and the base plus half
    /// of the allowance.
    fn new(limit: i64, base_bytes: i64) -> Self {
        let allowance = allowance_bytes(limit);
        let bytes = limit.saturating_add(allowance).max(base_bytes.saturating_add(allowance / 2));
        Self { limit, bytes }
    }

    /// Whether a prefix of `used` bytes may grow by `growth`. Only the part of the growth above the
    /// limit counts, and that part may use a fraction of the remaining allowance.
    pub(super) fn allows(self, used: i64, growth: i64) -> bool {
        let start = used.max(self.limit);
        let growth_above_limit = used + growth - start;
        let remaining_allowance = self.bytes - start;
        growth_above_limit <= remaining_allowance / REMAINDER_DIVISOR
    }
}

fn allowance_bytes(limit: i64) -> i64 {
    (limit / LIMIT_DIVISOR).max(BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const LIMIT: i64 = 1_000_000;

    /// The ceiling after the prefix has gone through these sizes, each given as (keys, bytes).
    fn after(sizes: &[(i64, i64)]) -> i64 {
        let mut allowance = Allowance::default();
        let mut ceiling = 0;
        for &(keys, bytes) in sizes {
            ceiling = allowance.record_usage(LIMIT, Amount { keys, bytes }).bytes;
        }
        ceiling
    }

    #[test]
    fn half_of_the_allowance_remains_after_an_overshoot_or_a_late_limit() {
        assert_eq!(after(&[(9, 5_000_000)]), 5_050_000, "a limit during a flood");
        assert_eq!(after(&[(9, 5_000_000), (5, 3_000_000), (5, 3_001_000)]), 3_050_000);
        assert_eq!(after(&[(9, 5_000_000), (1, LIMIT)]), 1_100_000);
        assert_eq!(after(&[(8, 0), (9, 1_003_000), (9, 1_090_000)]), 1_100_000);
        assert_eq!(after(&[(9, 1_003_000), (10, 1_090_000)]), 1_140_000, "a late new key");
        assert_eq!(after(&[(9, 1_003_000), (9, 1_099_990), (9, 1_100_050)]), 1_100_000);
        let overwrites = [(9, 1_003_000), (9, 1_002_999), (9, 2_000_000), (9, 2_040_000)];
        assert_eq!(after(&overwrites), 2_050_000);
    }

    #[test]
    fn a_writer_of_large_steps_leaves_space_for_small_ones() {
        let mut used = LIMIT + 1;
        let ceiling = Allowance::default().record_usage(LIMIT, Amount { keys: 1, bytes: used });
        while ceiling.allows(used, 100) {
            used += 100;
        }
        assert!(ceiling.allows(used, 90) && used > LIMIT + 98_000, "{used}");
    }

    proptest! {
        /// In each round a key may be deleted or shrunk while a put of its old value is in flight.
        /// Before that put is applied, three members admit growth for the same size.
        #[test]
        fn no_race_earns_a_new_allowance(
            rounds in vec((0..2_i64, prop_oneof![Just(0), 0..200_000_i64], 0..4000_i64), 0..900),
        ) {
            let mut allowance = Allowance::default();
            let mut used = Amount { keys: 100, bytes: 2 * LIMIT };
            allowance.record_usage(LIMIT, used);
            for (keys, bytes, growth) in rounds {
                used -= Amount { keys, bytes };
                if allowance.record_usage(LIMIT, used).allows(used.bytes, growth) {
                    used.bytes += 3 * growth;
                }
                allowance.record_usage(LIMIT, used);
                used += Amount { keys, bytes };
                allowance.record_usage(LIMIT, used);
                prop_assert!(used.bytes <= 2 * LIMIT + LIMIT / 20 + 200_000);
            }
        }
    }
}
