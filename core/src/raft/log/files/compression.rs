//! Compresses the data of large raft log entries with LZ4. The stored form is the uncompressed
//! length (4 bytes), followed by one LZ4 block.

use bytes::Bytes;

/// Smaller entries are written as they are. A sync writes whole pages, so they would save little.
const ENTRY_BYTES_MIN: usize = 2 << 10;
/// The limit on the total uncompressed size of the compressed entries in one record (one append to
/// a log file). The limit is part of the format. An entry that would exceed it is written
/// uncompressed.
pub const RECORD_BYTES_MAX: usize = 4 << 20;
/// While entries do not shrink, for example because they are encrypted, compression is attempted
/// less and less often, down to one in this many entries.
const BACKOFF_MAX: u32 = 64;
const LENGTH_BYTES: usize = 4;

/// Compresses the entries of one log.
#[derive(Default)]
pub struct Compressor {
    /// Reused. It grows to at most [`RECORD_BYTES_MAX`].
    output: Vec<u8>,
    /// How many large entries are skipped after the next one that does not shrink.
    backoff: u32,
    /// How many large entries are still skipped.
    to_skip: u32,
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compressor").field("backoff", &self.backoff).finish_non_exhaustive()
    }
}

impl Compressor {
    /// Returns the compressed form of `data`, or `None` if the data should be written uncompressed.
    /// `budget` is the unused part of the record's [`RECORD_BYTES_MAX`], and is reduced by the
    /// length of `data` if it is compressed.
    pub(super) fn compress(&mut self, data: &[u8], budget: &mut usize) -> Option<&[u8]> {
        if !(ENTRY_BYTES_MIN..=*budget).contains(&data.len()) {
            return None;
        }
        if self.to_skip > 0 {
            self.to_skip -= 1;
            return None;
        }
        let Some(length) = self.try_to_shrink(data) else {
            self.to_skip = self.backoff;
            // With the entry that is tried, the interval doubles: 1, 2, 4, up to `BACKOFF_MAX`.
            self.backoff = (2 * self.backoff + 1).min(BACKOFF_MAX - 1);
            return None;
        };
        self.backoff = 0;
        *budget -= data.len();
        self.output.get(..length)
    }

    /// Compresses `data` into `self.output`, and returns the length of the result. Returns `None`
    /// unless compression saves at least an eighth.
    fn try_to_shrink(&mut self, data: &[u8]) -> Option<usize> {
        // LZ4 fails if its output does not fit into the buffer, which enforces this limit.
        let limit = data.len() - data.len() / 8;
        self.output.resize(limit.max(self.output.len()), 0);
        let (header, block) = self.output.get_mut(..limit)?.split_first_chunk_mut()?;
        *header = u32::try_from(data.len()).ok()?.to_be_bytes();
        let prepends_size = false;
        let block_bytes = lz4::block::compress_to_buffer(data, None, prepends_size, block).ok()?;
        Some(LENGTH_BYTES + block_bytes)
    }
}

/// Decompresses the data of an entry, and subtracts its length from `budget`. Returns `None` if the
/// bytes are invalid, or if the data is longer than `budget`.
pub(super) fn decompress(stored: &[u8], budget: &mut usize) -> Option<Bytes> {
    let (length, block) = stored.split_first_chunk::<LENGTH_BYTES>()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    *budget = budget.checked_sub(length)?;
    let data = lz4::block::decompress(block, Some(i32::try_from(length).ok()?)).ok()?;
    (data.len() == length).then(|| data.into())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn compress(compressor: &mut Compressor, data: &[u8]) -> Option<Vec<u8>> {
        compressor.compress(data, &mut { RECORD_BYTES_MAX }).map(<[u8]>::to_vec)
    }

    #[test]
    fn only_large_entries_within_the_bound_are_compressed() {
        let min = ENTRY_BYTES_MIN;
        let max = RECORD_BYTES_MAX;
        for (length, is_compressed) in
            [(min - 1, false), (min, true), (max, true), (max + 1, false)]
        {
            let data = vec![7; length];
            let stored = compress(&mut Compressor::default(), &data);
            assert_eq!(stored.is_some(), is_compressed, "{length} bytes");
            assert!(stored.is_none_or(|it| decompress(&it, &mut { max }).unwrap() == data));
        }
    }

    #[test]
    fn entries_that_do_not_shrink_are_seldom_tried_until_one_does() {
        let mut compressor = Compressor::default();
        let mut random = vec![0; 4096];
        StdRng::seed_from_u64(1).fill_bytes(&mut random);
        assert_eq!(compress(&mut compressor, &random), None);
        assert!(compress(&mut compressor, &[7; 4096]).is_some(), "a single one costs no other");
        let mut tried = 0;
        for _ in 0..6400 {
            tried += u32::from(compressor.to_skip == 0);
            assert_eq!(compress(&mut compressor, &random), None);
        }
        assert!((100..110).contains(&tried), "{tried}");
        let results = [(); 100].map(|()| compress(&mut compressor, &[7; 4096]).is_some());
        assert!(results[BACKOFF_MAX as usize..].iter().all(|is_compressed| *is_compressed));
    }

    #[test]
    fn a_wrong_length_and_data_beyond_the_bound_are_refused() {
        let stored = compress(&mut Compressor::default(), &[7; 4096]).unwrap();
        let mut budget = 2 * 4096 - 1;
        assert!(decompress(&stored, &mut budget).is_some());
        assert_eq!(decompress(&stored, &mut budget), None);
        for length in [0, 4095, 4097, u32::MAX] {
            let wrong = [&length.to_be_bytes(), &stored[LENGTH_BYTES..]].concat();
            assert_eq!(decompress(&wrong, &mut { RECORD_BYTES_MAX }), None, "{length}");
        }
        for end in 0..stored.len() {
            assert_eq!(decompress(&stored[..end], &mut { RECORD_BYTES_MAX }), None, "{end}");
        }
    }
}
