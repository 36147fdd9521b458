//! Live rows that are read before the rules ask for them.
//!
//! Deciding a group of entries reads the live version of each key that they change. One sorted read
//! of all these keys is cheaper than a read for each: RocksDB goes through its files once. The
//! result is valid until `latest` is written.

use bytes::Bytes;

use crate::domain::{Fault, Version};
use crate::store::codec;
use crate::store::columns::Column;
use crate::store::engine::Reads;

/// Keys in one multi-get call. RocksDB works on 32 at once, so this is a multiple of 32.
const CALL_KEYS: usize = 64;
/// The most keys that are worth reading early for one group of entries.
pub const KEYS_MAX: usize = 4096;
/// Prefetching stops after 8 MiB. The remaining keys are read when they are needed.
const BYTES_MAX: usize = 8 << 20;

/// Live versions of some keys.
#[derive(Debug, Default)]
pub struct Prefetched {
    /// In the order of keys, without repetitions.
    rows: Vec<PrefetchedRow>,
}

#[derive(Debug)]
pub struct PrefetchedRow {
    key: Bytes,
    /// `None`: the key is not live.
    pub version: Option<Version>,
}

impl Prefetched {
    /// Reads the live versions of `keys`, which may be in any order and have repetitions.
    pub fn read(reads: &dyn Reads, mut keys: Vec<Bytes>) -> Result<Self, Fault> {
        keys.sort_unstable();
        keys.dedup();
        let mut prefetched = Self::default();
        if keys.len() < 2 {
            // One read now or one read later: there is nothing to save.
            return Ok(prefetched);
        }
        prefetched.rows.reserve_exact(keys.len());
        let mut bytes = 0;
        for keys in keys.chunks(CALL_KEYS) {
            if bytes >= BYTES_MAX {
                break;
            }
            let wanted: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
            let found = reads.get_many(Column::Latest, &wanted)?;
            for (key, row) in keys.iter().zip(found) {
                bytes += row.as_ref().map_or(0, Bytes::len);
                let version = decode(key, row)?;
                prefetched.rows.push(PrefetchedRow { key: key.clone(), version });
            }
        }
        Ok(prefetched)
    }

    /// The row of `key`. `None`: it was not read.
    pub fn find(&self, key: &[u8]) -> Option<&PrefetchedRow> {
        let index = self.rows.binary_search_by(|row| row.key.as_ref().cmp(key)).ok()?;
        self.rows.get(index)
    }
}

fn decode(key: &[u8], row: Option<Bytes>) -> Result<Option<Version>, Fault> {
    let decode =
        |row| codec::decode_version(row).ok_or_else(|| codec::damaged_row(Column::Latest, key));
    row.map(decode).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::{Mutation, Revision};
    use crate::store::batch::Batch;
    use crate::store::engine::Engine;
    use crate::store::engine::memory::MemoryEngine;

    fn engine_with(keys: &[&'static str], value: &[u8]) -> MemoryEngine {
        let engine = MemoryEngine::default();
        let mut batch = Batch::default();
        for key in keys {
            let version = Version::encode(2, Revision::new(2, 0), 1, value, 0);
            batch.add(&Mutation::SetLive { key: Bytes::from(*key), version });
        }
        engine.write(&batch).unwrap();
        engine
    }

    fn keys(keys: &[&'static str]) -> Vec<Bytes> {
        keys.iter().map(|key| Bytes::from(*key)).collect()
    }

    #[test]
    fn it_knows_which_keys_are_live_which_are_not_and_which_were_not_read() {
        let engine = engine_with(&["a", "c"], b"x");
        let prefetched = Prefetched::read(engine.newest(), keys(&["c", "b", "a", "c"])).unwrap();
        assert!(prefetched.find(b"a").unwrap().version.is_some());
        assert!(prefetched.find(b"b").unwrap().version.is_none());
        assert!(prefetched.find(b"c").unwrap().version.is_some());
        assert!(prefetched.find(b"d").is_none());
    }

    #[test]
    fn one_key_is_not_read_early() {
        let engine = engine_with(&["a"], b"x");
        let prefetched = Prefetched::read(engine.newest(), keys(&["a", "a"])).unwrap();
        assert!(prefetched.find(b"a").is_none());
    }

    #[test]
    fn large_rows_end_the_reading_after_one_call() {
        let names: Vec<String> = (0..CALL_KEYS + 1).map(|number| format!("{number:04}")).collect();
        let names: Vec<&'static str> = names.into_iter().map(|name| &*name.leak()).collect();
        let engine = engine_with(&names, &vec![0; BYTES_MAX / CALL_KEYS]);
        let prefetched = Prefetched::read(engine.newest(), keys(&names)).unwrap();
        assert_eq!(prefetched.rows.len(), CALL_KEYS);
    }

    #[test]
    fn a_row_that_does_not_decode_is_damage() {
        let engine = engine_with(&["a"], b"x");
        let mut batch = Batch::default();
        batch.put(Column::Latest, &[b"b"], &[b"short"]);
        engine.write(&batch).unwrap();
        assert!(Prefetched::read(engine.newest(), keys(&["a", "b"])).is_err());
    }
}
