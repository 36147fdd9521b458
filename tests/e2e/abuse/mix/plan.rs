//! What is done to core, and in which order: all of it follows from the seed.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Prefixes of keys that attacks write and delete.
const AREAS: [&str; 4] = ["a", "b", "c", "d"];
/// Lengths of values, up to what still fits into a request.
const VALUE_BYTES: [usize; 6] = [10, 100, 1_000, 30_000, 300_000, 1_400 << 10];
/// Bytes of a response that a client takes each 10 ms: none, few, or all that comes.
const PACES: [usize; 3] = [0, 100_000, 1 << 30];
const FIRST_MAX: usize = 1_000_000;
/// What a quick client can put before it revokes its leases or vanishes.
const LEASED_BYTES_MAX: usize = 100_000_000;
const LEASED_KEYS_MAX: usize = 20_000;
/// The size of core's volume.
pub(crate) const VOLUME_MIB: u64 = 1024;
/// What another program leaves of it: nearly nothing, too little for puts, little, and mostly all.
const LEFT_MIB: [u64; 8] = [16, 130, 300, 400, VOLUME_MIB, VOLUME_MIB, VOLUME_MIB, VOLUME_MIB];

/// Attacks that begin together.
#[derive(Debug)]
pub(crate) struct Round {
    /// From here on another program takes all but this number of MiB of the volume. `None`: as in
    /// the round before.
    pub(crate) left_mib: Option<u64>,
    pub(crate) attacks: Vec<Attack>,
    /// After this time the clients vanish, whatever they have under way.
    pub(crate) lasts: Duration,
    /// How long core runs after each `kill -9` before the next one. The first kill comes just
    /// before the clients vanish; after the last one core is left alone. Empty: no kill.
    pub(crate) kills: Vec<Duration>,
}

#[derive(Debug, Clone)]
pub(crate) enum Attack {
    /// Puts values from this number on until there is no free space.
    Fill { area: &'static str, bytes: usize, first: usize },
    /// Deletes an area with one request.
    Delete { area: &'static str, in_txn: bool, prev_kv: bool },
    /// Puts values with leases. What is not revoked ends a few seconds later.
    Lease { area: &'static str, bytes: usize, keys: usize, leases: usize, revoke: bool },
    /// Asks for everything, with `times` requests at once.
    List { times: usize, pace: usize },
    /// Asks for everything `times` times in one transaction that also writes.
    ListInTxn { times: usize, pace: usize },
    /// Sends puts but for their last byte.
    HalfSend { puts: usize },
    /// Creates watches and cancels them, all at once.
    CancelWatches { watches: usize },
    /// Compacts to the newest revision.
    Compact,
}

/// The endless plan of a seed.
pub(crate) fn plan(mut random: StdRng) -> impl Iterator<Item = Round> {
    std::iter::repeat_with(move || round(&mut random))
}

fn round(random: &mut StdRng) -> Round {
    let left_mib = random.random_ratio(1, 2).then(|| pick(random, &LEFT_MIB));
    let attacks = (0..random.random_range(1..=3)).map(|_| attack(random)).collect();
    let lasts = Duration::from_millis(random.random_range(100..5_000));
    let kills = if random.random_ratio(1, 3) { random.random_range(1..=3) } else { 0 };
    let kills = (0..kills).map(|_| Duration::from_millis(random.random_range(0..2_000))).collect();
    Round { left_mib, attacks, lasts, kills }
}

fn attack(random: &mut StdRng) -> Attack {
    let area = pick(random, &AREAS);
    let bytes = pick(random, &VALUE_BYTES);
    let pace = pick(random, &PACES);
    match random.random_range(0..12) {
        0..=3 => Attack::Fill { area, bytes, first: random.random_range(0..FIRST_MAX) },
        4 | 5 => Attack::Delete { area, in_txn: random.random(), prev_kv: random.random() },
        6 => Attack::Lease {
            area,
            bytes,
            keys: random.random_range(1..=LEASED_KEYS_MAX.min(LEASED_BYTES_MAX / bytes)),
            leases: pick(random, &[1, 1_000]),
            revoke: random.random(),
        },
        7 => Attack::List { times: random.random_range(1..30), pace },
        8 => Attack::ListInTxn { times: random.random_range(1..128), pace },
        9 => Attack::HalfSend { puts: random.random_range(1..300) },
        10 => Attack::CancelWatches { watches: random.random_range(1..30_000) },
        _ => Attack::Compact,
    }
}

fn pick<T: Copy>(random: &mut StdRng, from: &[T]) -> T {
    *from.choose(random).expect("there are some")
}
