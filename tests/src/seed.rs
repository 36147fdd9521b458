//! Random numbers that a seed repeats.

use rand::SeedableRng;
use rand::rngs::StdRng;

/// A generator seeded from `METASTORE_TESTS_SEED` or at random. Prints the seed for a replay.
pub fn seeded() -> StdRng {
    let given = std::env::var("METASTORE_TESTS_SEED").ok();
    let seed = given.map_or_else(rand::random, |seed| seed.parse().expect("a number"));
    eprintln!("seed {seed} (again: METASTORE_TESTS_SEED={seed})");
    StdRng::seed_from_u64(seed)
}
