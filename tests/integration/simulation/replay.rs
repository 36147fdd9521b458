//! Seeds that failed once, with what they found. They run first. A change of the workload changes
//! what a seed does, so each finding gets a script in `scripts.rs` too.

pub(crate) const SEEDS: &[u64] = &[
    // A put undone by its own transaction, at the compacted revision: the checker was wrong.
    11171,
];
