//! How much of a volume core keeps free. `proto/settings/src/check/advice.rs` uses the same rule to
//! warn of a quota that cannot be reached.

/// The minimum of [`keep_free_bytes`] on a volume of 320 MiB or more.
pub const KEEP_FREE_MIN: u64 = 128 << 20;
const KEEP_FREE_MAX: u64 = 1 << 30;

/// Returns how many bytes must stay free on a volume of `volume` bytes. The store must not grow
/// into this reserve: deletes need it, and RocksDB writes new files before it removes old ones.
///
/// The reserve is a tenth of the volume, but at least 128 MiB and at most 1 GiB. On a volume
/// smaller than 320 MiB, it is 40%.
pub fn keep_free_bytes(volume: u64) -> u64 {
    let tenth = volume / 10;
    tenth.clamp(KEEP_FREE_MIN.min(4 * tenth), KEEP_FREE_MAX)
}

/// The part of [`keep_free_bytes`] that one compaction of RocksDB may write. The rest is for
/// deletes.
pub fn rewriting_bytes(keep_free_bytes: u64) -> u64 {
    keep_free_bytes / 2
}
