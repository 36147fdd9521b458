//! Lets existing keys grow a little above a quota's limit on the bytes under a key prefix
//! (`docs/operations/quotas.md`).
//!
//! Kubernetes adds a `deletionTimestamp` to an object before it deletes it, and a controller's
//! Lease object may grow when it is renewed. Without this margin, a Kubernetes cluster whose quota
//! is full could not clean up, and would lose its controllers.
//!
//! The examples assume a limit of 100 MiB.
//!
//! * The *allowance* is the size of the margin: a tenth of the limit, or 10 MiB.
//! * The *ceiling* is the size up to which existing keys may grow. It is normally the limit plus
//!   the allowance, or 110 MiB.
//! * The *base* is the size that a prefix above its limit has reached without using the allowance.
//!   The ceiling is at least half an allowance above it. If the prefix already contains 200 MiB
//!   when the limit is set, the base is 200 MiB and the ceiling is 205 MiB.
//! * An *overshoot* is growth from writes that were admitted below the limit, but are applied when
//!   the prefix is above it. It must not use up the allowance, so it raises the base. If such
//!   writes add keys and take the prefix to 108 MiB, the base is 108 MiB and the ceiling 113 MiB.

use super::amount::Amount;

/// The allowance is a tenth of the limit, and at least 64 KiB.
const LIMIT_DIVISOR: i64 = 10;
const BYTES_MIN: i64 = 64 << 10;
/// The writes in flight at one member may use a sixteenth of the remaining allowance. Large writes
/// are therefore refused long before small ones, and all members together stay below the ceiling.
const REMAINDER_DIVISOR: i64 = 16;

/// Derives the ceiling of one prefix from the sizes that this member observes.
#[derive(Debug, Clone, Copy, Default)]
pub struct CeilingTracker {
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

impl CeilingTracker {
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
            Some(previous) => previous.after(limit, used),
            None => Excess { bytes, base_bytes: bytes, most_keys: keys, freed_bytes: 0 },
        };
        self.excess = Some(excess);
        Ceiling::new(limit, excess.base_bytes)
    }
}

impl Excess {
    /// The state after the prefix has changed to `used`.
    fn after(self, limit: i64, used: Amount) -> Self {
        let shrinkage = (self.bytes - used.bytes).max(0);
        let freed_bytes = self.freed_bytes + shrinkage;
        Self {
            bytes: used.bytes,
            base_bytes: next_base_bytes(self, limit, used, freed_bytes),
            most_keys: self.most_keys.max(used.keys),
            freed_bytes,
        }
    }
}

/// Returns the base after the prefix has changed from `previous` to `used`. Growth raises the base
/// if the allowance cannot have admitted it, because it must then be an overshoot. `freed_bytes` is
/// [`Excess::freed_bytes`] including this change.
fn next_base_bytes(previous: Excess, limit: i64, used: Amount, freed_bytes: i64) -> i64 {
    let growth = used.bytes - previous.bytes;

    // The allowance admits no new key. The highest number of keys is compared, and not the last
    // one, because a racing put may recreate a deleted key.
    let has_new_keys = used.keys > previous.most_keys;
    let growth_with_new_keys = if has_new_keys { growth.max(0) } else { 0 };
    // The base is a part of the size, so it falls when the prefix shrinks below it.
    let base_bytes = (previous.base_bytes + growth_with_new_keys).min(used.bytes);

    // The allowance admits at most a sixteenth of itself at once, which is 4 KiB or more. A smaller
    // step may pass the ceiling and still be an admitted write, because the revision number that is
    // stored with the key may have become longer.
    let is_step_too_large = growth > allowance_bytes(limit) / REMAINDER_DIVISOR;
    // An admitted write may also pass the ceiling by restoring bytes that were freed while it was
    // in flight, so those bytes are not counted.
    let is_above_ceiling = used.bytes - freed_bytes > Ceiling::new(limit, base_bytes).bytes;
    if is_step_too_large && is_above_ceiling { used.bytes } else { base_bytes }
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
    /// The most bytes that a racing put restores.
    const RESTORED_BYTES_MAX: i64 = 200_000;

    /// The ceiling after the prefix has gone through these sizes, each given as (keys, bytes).
    fn after(sizes: &[(i64, i64)]) -> i64 {
        let mut tracker = CeilingTracker::default();
        let mut ceiling = 0;
        for &(keys, bytes) in sizes {
            ceiling = tracker.record_usage(LIMIT, Amount { keys, bytes }).bytes;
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
        let ceiling =
            CeilingTracker::default().record_usage(LIMIT, Amount { keys: 1, bytes: used });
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
            rounds in vec(
                (0..2_i64, prop_oneof![Just(0), 0..RESTORED_BYTES_MAX], 0..4000_i64),
                0..900,
            ),
        ) {
            let mut tracker = CeilingTracker::default();
            let base_bytes = 2 * LIMIT;
            let half_allowance = LIMIT / 20;
            let first_ceiling = base_bytes + half_allowance;
            let mut used = Amount { keys: 100, bytes: base_bytes };
            tracker.record_usage(LIMIT, used);
            for (keys, bytes, growth) in rounds {
                used -= Amount { keys, bytes };
                if tracker.record_usage(LIMIT, used).allows(used.bytes, growth) {
                    used.bytes += 3 * growth;
                }
                tracker.record_usage(LIMIT, used);
                used += Amount { keys, bytes };
                tracker.record_usage(LIMIT, used);
                // If the ceiling never rises, only the put of this round can have passed it.
                prop_assert!(used.bytes <= first_ceiling + RESTORED_BYTES_MAX);
            }
        }
    }
}
