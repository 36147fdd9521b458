//! Random numbers that a seed repeats.

use rand::SeedableRng;
use rand::rngs::StdRng;

/// The seed to replay: `METASTORE_TESTS_SEED`, or its alias `METASTORE_SIM_SEED`.
pub fn given_seed() -> Option<u64> {
    ["METASTORE_TESTS_SEED", "METASTORE_SIM_SEED"].into_iter().find_map(|name| {
        let text = std::env::var(name).ok()?;
        Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
    })
}

/// A generator seeded from [`given_seed`] or at random. Prints the seed for a replay.
pub fn seeded() -> StdRng {
    seeded_with(given_seed().unwrap_or_else(rand::random))
}

/// The same with this seed.
pub fn seeded_with(seed: u64) -> StdRng {
    eprintln!("seed {seed} (again: METASTORE_TESTS_SEED={seed})");
    StdRng::seed_from_u64(seed)
}
