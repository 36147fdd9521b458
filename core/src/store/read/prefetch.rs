//! Reads the live versions of many keys before the state machine asks for them.
//!
//! Applying a group of log entries reads the live version of each key that the entries change. One
//! sorted read of all these keys is cheaper than a read for each, because RocksDB goes through its
//! files once. The keys are divided into *parts*, so that several threads can share the work. A
//! prefetched row is valid until its key is written.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use metastore_domain::{Fault, Version};

use crate::store::codec;
use crate::store::columns::Column;
use crate::store::engine::Reads;

/// The keys of a part, which one multi-get call reads. RocksDB works on 32 keys at once, so this is
/// a multiple of 32.
const PART_KEYS: usize = 64;
/// The most keys that are worth reading early for one group of entries.
pub const KEYS_MAX: usize = 4096;
/// Prefetching stops after this many bytes. The remaining keys are read when they are needed.
const BYTES_MAX: usize = 8 << 20;

/// Live versions of some keys.
#[derive(Debug)]
pub struct Prefetched {
    /// Sorted, and without duplicates.
    keys: Vec<Bytes>,
    /// For each key, whether it was written since, so that its prefetched row may be outdated.
    written: Vec<AtomicBool>,
    /// The rows of each part of [`PART_KEYS`] keys, once the part is read.
    parts: Vec<OnceLock<Vec<Option<Version>>>>,
    /// The first part that no thread has begun.
    next_part: AtomicUsize,
    /// The size of the rows that were read.
    bytes: AtomicUsize,
}

impl Prefetched {
    /// Prepares to read `keys`, which may be unsorted and contain duplicates. It reads nothing yet.
    pub fn of(mut keys: Vec<Bytes>) -> Self {
        keys.sort_unstable();
        keys.dedup();
        if keys.len() < 2 {
            // A single key costs one read either way, so it is not prefetched.
            keys.clear();
        }
        Self {
            written: keys.iter().map(|_| AtomicBool::new(false)).collect(),
            parts: keys.chunks(PART_KEYS).map(|_| OnceLock::new()).collect(),
            keys,
            next_part: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    /// Reads the parts that no other thread has begun.
    pub fn read_unclaimed_parts(&self, reads: &dyn Reads) -> Result<(), Fault> {
        loop {
            let part = self.next_part.fetch_add(1, Ordering::Relaxed);
            if part >= self.parts.len() {
                return Ok(());
            }
            self.read_part(reads, part)?;
        }
    }

    /// Reads all parts that are still missing, including parts that another thread has begun. It
    /// does not wait for that thread, which may have failed, or may not be scheduled.
    pub fn complete(&self, reads: &dyn Reads) -> Result<(), Fault> {
        self.read_unclaimed_parts(reads)?;
        (0..self.parts.len()).try_for_each(|part| self.read_part(reads, part))
    }

    fn read_part(&self, reads: &dyn Reads, part: usize) -> Result<(), Fault> {
        let Some(keys) = self.keys.chunks(PART_KEYS).nth(part) else { return Ok(()) };
        let Some(rows) = self.parts.get(part) else { return Ok(()) };
        if rows.get().is_some() || self.bytes.load(Ordering::Relaxed) >= BYTES_MAX {
            return Ok(());
        }
        let wanted: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        let found = reads.get_many(Column::Latest, &wanted)?;
        self.bytes.fetch_add(found.iter().flatten().map(Bytes::len).sum(), Ordering::Relaxed);
        let versions = keys.iter().zip(found).map(|(key, row)| decode(key, row));
        let versions = versions.collect::<Result<_, _>>()?;
        // This fails if another thread has been faster, in which case its rows are used.
        drop(rows.set(versions));
        Ok(())
    }

    /// Invalidates the prefetched row of a key that was written since [`Self::of`].
    pub fn forget(&self, key: &[u8]) {
        if let Some(written) = self.index_of(key).and_then(|index| self.written.get(index)) {
            written.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the prefetched live version of `key`, or `Some(None)` if the key does not exist.
    /// Returns `None` if the key was not prefetched or was written since; the caller must then read
    /// it.
    pub fn find(&self, key: &[u8]) -> Option<&Option<Version>> {
        let index = self.index_of(key)?;
        if self.written.get(index)?.load(Ordering::Relaxed) {
            return None;
        }
        let rows = self.parts.get(index / PART_KEYS)?.get()?;
        rows.get(index % PART_KEYS)
    }

    fn index_of(&self, key: &[u8]) -> Option<usize> {
        self.keys.binary_search_by(|other| other.as_ref().cmp(key)).ok()
    }
}

fn decode(key: &[u8], row: Option<Bytes>) -> Result<Option<Version>, Fault> {
    let Some(row) = row else { return Ok(None) };
    let version =
        codec::decode_version(row).ok_or_else(|| codec::damaged_row(Column::Latest, key))?;
    Ok(Some(version))
}

#[cfg(test)]
mod tests {
    use metastore_domain::{Mutation, Revision};

    use super::*;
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

    fn of(keys: &[&'static str]) -> Prefetched {
        Prefetched::of(keys.iter().map(|key| Bytes::from(*key)).collect())
    }

    fn read(engine: &MemoryEngine, keys: &[&'static str]) -> Prefetched {
        let prefetched = of(keys);
        prefetched.complete(engine.newest()).unwrap();
        prefetched
    }

    #[test]
    fn it_knows_which_keys_are_live_which_are_not_and_which_were_not_read() {
        let prefetched = read(&engine_with(&["a", "c"], b"x"), &["c", "b", "a", "c"]);
        let is_live = |key| prefetched.find(key).map(Option::is_some);
        assert_eq!([b"a", b"b", b"c"].map(|key| is_live(key)), [true, false, true].map(Some));
        assert_eq!(is_live(b"d"), None);
        prefetched.forget(b"b");
        assert_eq!((is_live(b"a"), is_live(b"b")), (Some(true), None));
    }

    #[test]
    fn one_key_is_not_read_early() {
        assert!(read(&engine_with(&["a"], b"x"), &["a", "a"]).find(b"a").is_none());
    }

    #[test]
    fn large_rows_end_the_reading_after_one_call() {
        let names: Vec<String> = (0..PART_KEYS + 1).map(|number| format!("{number:04}")).collect();
        let names: Vec<&'static str> = names.into_iter().map(|name| &*name.leak()).collect();
        let prefetched = read(&engine_with(&names, &vec![0; BYTES_MAX / PART_KEYS]), &names);
        assert_eq!(names.iter().filter_map(|it| prefetched.find(it.as_bytes())).count(), PART_KEYS);
    }

    #[test]
    fn a_row_that_does_not_decode_is_damage_also_if_another_thread_has_met_it_first() {
        let engine = engine_with(&["a"], b"x");
        let mut batch = Batch::default();
        batch.put(Column::Latest, &[b"b"], &[b"short"]);
        engine.write(&batch).unwrap();
        let prefetched = of(&["a", "b"]);
        assert!(prefetched.read_unclaimed_parts(engine.newest()).is_err());
        assert!(prefetched.complete(engine.newest()).is_err());
    }
}
