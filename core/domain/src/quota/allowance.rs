//! The bytes by which existing keys may grow above a limit (`docs/operations/quotas.md`).
//!
//! Kubernetes enlarges an object before it deletes it, and a renewal may enlarge a Lease. Without
//! an allowance, a full tenant could not clean up, and would lose its controllers.

/// The allowance is a tenth of the limit, and at least 64 KiB.
const LIMIT_DIVISOR: i64 = 10;
const BYTES_MIN: i64 = 64 << 10;
/// The writes in flight at one member may take a sixteenth of what remains. So large writes are
/// refused long before small ones, and all members together stay below the ceiling.
const REMAINDER_DIVISOR: i64 = 16;
/// The writes that were in flight when a prefix filled up are applied within a second.
const OVERSHOOT_MS: i64 = 1000;
/// By then every member has measured the overshoot, and cannot mistake later growth for it.
const SETTLED_MS: i64 = 2 * OVERSHOOT_MS;

/// What a member has seen of the size of a prefix, since its limit took effect.
#[derive(Debug, Clone, Copy, Default)]
pub enum Allowance {
    #[default]
    Unmeasured,
    BelowLimit,
    AboveLimit {
        since_ms: i64,
        /// The size with the overshoot, or the smallest size since then.
        base_bytes: i64,
    },
}

/// The size up to which existing keys may grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ceiling {
    limit: i64,
    bytes: i64,
    /// Lower than `bytes` until the overshoot is known.
    bytes_now: i64,
}

impl Allowance {
    /// To be called after each change of the prefix, and before each decision.
    pub fn observe(&mut self, limit: i64, used: i64, now_ms: i64) -> Ceiling {
        let above = |since_ms, base_bytes| Self::AboveLimit { since_ms, base_bytes };
        *self = match *self {
            _ if used <= limit => Self::BelowLimit,
            Self::Unmeasured => above(now_ms - SETTLED_MS, used),
            Self::BelowLimit => above(now_ms, used),
            Self::AboveLimit { since_ms, .. } if now_ms - since_ms < OVERSHOOT_MS => {
                above(since_ms, used)
            }
            Self::AboveLimit { since_ms, base_bytes } => above(since_ms, base_bytes.min(used)),
        };
        let allowance = (limit / LIMIT_DIVISOR).max(BYTES_MIN);
        let (base_bytes, is_settled) = match *self {
            Self::AboveLimit { since_ms, base_bytes } => {
                (base_bytes, now_ms - since_ms >= SETTLED_MS)
            }
            Self::Unmeasured | Self::BelowLimit => (limit, true),
        };
        // Half of the allowance remains however far the prefix is above its limit.
        let bytes = limit.saturating_add(allowance).max(base_bytes.saturating_add(allowance / 2));
        let bytes_now = if is_settled { bytes } else { limit.saturating_add(allowance / 2) };
        Ceiling { limit, bytes, bytes_now }
    }
}

impl Ceiling {
    /// Whether existing keys may grow by `growth` once the overshoot is known.
    pub(super) fn allows(self, used: i64, growth: i64) -> bool {
        self.is_small_part(self.bytes, used, growth)
    }

    pub(super) fn allows_now(self, used: i64, growth: i64) -> bool {
        self.is_small_part(self.bytes_now, used, growth)
    }

    fn is_small_part(self, ceiling: i64, used: i64, growth: i64) -> bool {
        let from = used.max(self.limit);
        used + growth - from <= (ceiling - from).div_euclid(REMAINDER_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const LIMIT: i64 = 1_000_000;

    /// The ceiling after the prefix had these sizes at these times.
    fn after(sizes: &[(i64, i64)]) -> [i64; 2] {
        let mut allowance = Allowance::default();
        let ceilings = sizes.iter().map(|(now_ms, used)| allowance.observe(LIMIT, *used, *now_ms));
        let last = ceilings.collect::<Vec<_>>().pop().unwrap();
        [last.bytes_now, last.bytes]
    }

    #[test]
    fn half_of_the_allowance_remains_after_an_overshoot_or_a_late_limit() {
        assert_eq!(after(&[(0, 5_000_000)]), [5_050_000; 2], "a limit during a flood");
        assert_eq!(after(&[(0, 5_000_000), (1, 3_000_000), (2, 3_001_000)]), [3_050_000; 2]);
        assert_eq!(after(&[(0, 0), (5, 1_003_000), (2005, 1_090_000)]), [1_100_000; 2]);
        let overshoot = [(0, 0), (5, 1_003_000), (40, 2_000_000), (1500, 2_000_000)];
        assert_eq!(after(&overshoot), [1_050_000, 2_050_000]);
        assert_eq!(after(&[&overshoot[..], &[(2005, 2_040_000)]].concat()), [2_050_000; 2]);
        assert_eq!(after(&[(0, 5_000_000), (1, LIMIT)]), [1_100_000; 2]);
    }

    #[test]
    fn a_writer_of_large_steps_leaves_space_for_small_ones() {
        let ceiling = Allowance::default().observe(LIMIT, LIMIT + 1, 0);
        let mut used = LIMIT + 1;
        while ceiling.allows(used, 100) {
            used += 100;
        }
        assert!(ceiling.allows(used, 90) && used > LIMIT + 98_000, "{used}");
    }

    proptest! {
        /// Three members decide on the same size, and then all of their writes are applied.
        #[test]
        fn no_writer_passes_the_limit_and_the_allowance(
            steps in vec((0..700_i64, -300..4000_i64), 0..600),
        ) {
            let mut allowance = Allowance::default();
            let mut used = LIMIT - 1000;
            let mut now_ms = 0;
            for (pause_ms, growth) in steps {
                now_ms += pause_ms;
                if growth <= 0 || allowance.observe(LIMIT, used, now_ms).allows_now(used, growth) {
                    used += 3 * growth;
                }
                allowance.observe(LIMIT, used, now_ms);
                prop_assert!(used <= LIMIT + LIMIT / 10);
            }
        }
    }
}
