//! Random numbers that a seed repeats.

use rand::SeedableRng;
use rand::rngs::StdRng;

/// The number in an environment variable, unless that is unset or empty.
pub fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// The seed to replay: `METASTORE_TESTS_SEED`, or its alias `METASTORE_SIM_SEED`.
pub fn given_seed() -> Option<u64> {
    ["METASTORE_TESTS_SEED", "METASTORE_SIM_SEED"].into_iter().find_map(variable)
}

/// A generator seeded from [`given_seed`], from the `SEED` of the whole run, or at random. Prints
/// the seed for a replay.
pub fn seeded() -> StdRng {
    seeded_with(given_seed().or_else(|| variable("SEED")).unwrap_or_else(rand::random))
}

/// The same with this seed.
pub fn seeded_with(seed: u64) -> StdRng {
    eprintln!("seed {seed} (again: METASTORE_TESTS_SEED={seed})");
    StdRng::seed_from_u64(seed)
}
