//! Seeds that failed once, with what they found. They run first. A change of the workload changes
//! what a seed does, so each finding gets a script in `scripts.rs` too.

pub(crate) const SEEDS: &[u64] = &[
    // A put undone by its own transaction, at the compacted revision: the checker was wrong.
    11171,
];

/// The leader's disk hangs, and the first successor needs more than three election timeouts for its
/// syncs. A second successor would split the votes.
pub(crate) const SLOW_SUCCESSOR: u64 = 710_116_730;
