//! Simulates backups: clusters with their sidecars, an object store in memory, and restores.
//!
//! The sidecar's task, its backups, retention and the restore are the real code. A member is a
//! model: a committed log, of which it has applied a part. One thread runs everything. During each
//! request to the object store time may pass, other programs may run, and the caller may crash.
//!
//! `METASTORE_SIM_SEEDS` sets the number of runs, and `METASTORE_SIM_SEED` replays one with a
//! trace.
//!
//! The faults are crashes, wrong clocks, lost and copied volumes, forced recoveries and failing
//! requests. Each listed moment must restore to the recorded history, or its time must be refused
//! with a choice. In copies with lost and damaged objects, a refusal fails the seed if a plain
//! search over the intact objects finds a way.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and prints its trace"
)]

mod bucket;
mod checks;
mod copies;
mod faults;
mod member;
mod run;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::catch_unwind;

/// The seeds of `make test`. The other test begins after them.
const FIRST_SEEDS: Range<u64> = 0..6;
const SEEDS: u64 = 200;
const FAILURES_MAX: usize = 12;

fn variable(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok().filter(|text| !text.is_empty())?.parse().unwrap())
}

#[test]
fn the_first_seeds_pass() {
    check(FIRST_SEEDS, false);
}

#[test]
fn each_listed_moment_restores_to_the_recorded_history() {
    let count = variable("METASTORE_SIM_SEEDS").unwrap_or(SEEDS);
    let first = FIRST_SEEDS.end + variable("SEED").unwrap_or(0);
    match variable("METASTORE_SIM_SEED") {
        Some(seed) => check(seed..seed + 1, true),
        None => check(first..first + count, false),
    }
}

fn check(seeds: Range<u64>, is_traced: bool) {
    let mut seen = BTreeMap::<_, u64>::new();
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let Ok(counts) = catch_unwind(|| run::run(seed, is_traced)) else {
            eprintln!("seed {seed} has failed; replay it with METASTORE_SIM_SEED={seed}");
            failed.push(seed);
            assert!(failed.len() < FAILURES_MAX, "these seeds fail: {failed:?}");
            continue;
        };
        counts.into_iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
    }
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    eprintln!("{} seeds: {seen:?}", seeds.end - seeds.start);
    if seeds.end - seeds.start >= SEEDS {
        for what in faults::KINDS.iter().chain(&checks::KINDS) {
            assert!(seen.contains_key(what), "no run had this: {what}");
        }
    }
}

#[test]
fn one_seed_is_one_run() {
    assert_eq!(run::run(7, false), run::run(7, false));
}
