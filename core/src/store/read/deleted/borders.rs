//! Chooses the deleted keys that become *borders*, at which `gaps.rs` divides a column into
//! segments.

use bytes::Bytes;

/// Deletes from one border to the next, on average. Stepping over that many tombstones takes about
/// as long as opening a cursor.
const DELETES_PER_BORDER: u64 = 64;
/// The most borders that one write adds. A larger delete gets borders that are further apart.
pub(super) const NEW_BORDERS_MAX: usize = 2048;
/// A longer key is truncated when it becomes a border, which need not be an actual key. The borders
/// of a column therefore take at most 2.5 MiB.
const BORDER_BYTES_MAX: usize = 512;
/// 2^64 divided by the golden ratio. Its multiples are spread evenly, and serve as random numbers.
const GOLDEN_RATIO_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Collects the new borders of one write.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    chosen: Vec<Bytes>,
    /// Deletes to pass before the next one is chosen.
    deletes_to_skip: u64,
    /// How often `chosen` was full and lost every second border. Each time, the distance between
    /// the following borders doubles.
    halvings: u32,
    random: u64,
}

impl Sampler {
    /// Counts a deleted key, and chooses it if it is far enough from the last chosen one.
    pub(super) fn add(&mut self, key: &[u8]) {
        if let Some(deletes_to_skip) = self.deletes_to_skip.checked_sub(1) {
            self.deletes_to_skip = deletes_to_skip;
            return;
        }
        // The distance varies. With a fixed distance, if deletes alternated between two ranges, one
        // of the ranges might never get a border.
        self.random = self.random.wrapping_add(GOLDEN_RATIO_STEP);
        // The distance lies between a half and one and a half of the average.
        let distance = DELETES_PER_BORDER / 2 + (self.random >> 32) % DELETES_PER_BORDER;
        self.deletes_to_skip = distance << self.halvings;
        self.choose(key);
    }

    /// Chooses `key` as a border, regardless of the distance.
    pub(super) fn choose(&mut self, key: &[u8]) {
        if self.chosen.len() == NEW_BORDERS_MAX {
            self.chosen = self.chosen.drain(..).step_by(2).collect();
            self.halvings += 1;
        }
        self.chosen.push(Bytes::copy_from_slice(key.get(..BORDER_BYTES_MAX).unwrap_or(key)));
    }

    /// Returns the chosen borders, and goes back to the normal distance for the next write.
    pub(super) fn take(&mut self) -> Vec<Bytes> {
        // This undoes the doubling of the distance that remains.
        self.deletes_to_skip >>= self.halvings;
        self.halvings = 0;
        std::mem::take(&mut self.chosen)
    }
}

/// Whether `border` consists of exactly the first [`BORDER_BYTES_MAX`] bytes of `key`.
pub(super) fn is_truncated_form(border: &[u8], key: &[u8]) -> bool {
    key.get(..BORDER_BYTES_MAX) == Some(border)
}
