//! Sorts the rows of an etcd snapshot file by their position (main revision and sub revision).
//!
//! This is an external merge sort. Whenever 8 MiB of records are in memory, they are written to a
//! scratch file as one sorted run, in disk space that the caller's [`Supervisor`] grants. If all
//! records fit into memory, no file is created. The merge uses 8 MiB of buffers.

use std::io::{self, BufRead, ErrorKind, Read};
use std::path::{Path, PathBuf};

use metastore_domain::{Fault, Revision};

use super::supervisor::{ByteSink, Supervisor, WriteError};
use crate::disk::sort::{self, Sorted};

pub(super) const MEMORY_BYTES: usize = 8 << 20;
/// The space that is reserved for a record's position and length, in addition to its body. No
/// position and length that occur in practice need more.
const HEAD_LEN: usize = 20;

/// Wraps the general sorter of `disk/sort.rs`, and reserves the disk space for its scratch file.
pub(super) struct Sorter<'s> {
    supervisor: &'s mut dyn Supervisor,
    directory: &'s Path,
    memory_bytes: usize,
    records: sort::Sorter,
    /// The space that all records so far need.
    needed: u64,
    /// The part of `needed` that the supervisor has granted.
    reserved: u64,
    /// `None` until the supervisor refuses space; then the total space that was available. After a
    /// refusal, records are counted and discarded, so that the error can say how much is needed.
    available_at_refusal: Option<u64>,
}

/// The sorted runs of all records. They can be merged several times.
#[derive(Debug)]
pub(super) struct Runs {
    sorted: Sorted,
    directory: PathBuf,
    memory_bytes: usize,
}

impl<'s> Sorter<'s> {
    pub(super) fn new(
        directory: &'s Path,
        memory_bytes: usize,
        supervisor: &'s mut dyn Supervisor,
    ) -> Self {
        let records = sort::Sorter::with_capacity(memory_bytes);
        Self {
            supervisor,
            directory,
            memory_bytes,
            records,
            needed: 0,
            reserved: 0,
            available_at_refusal: None,
        }
    }

    /// Adds a record whose body is the concatenation of `parts`. Each record must have a different
    /// position.
    pub(super) fn add(&mut self, at: Revision, parts: &[&[u8]]) -> Result<(), WriteError> {
        let len = HEAD_LEN + parts.iter().map(|part| part.len()).sum::<usize>();
        if self.records.memory_bytes() + len > self.memory_bytes {
            self.spill()?;
        }
        self.needed += len as u64;
        self.records.push(at, parts);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Runs, WriteError> {
        // If there is a file, the last run is written to it too. This frees the run's memory for
        // the buffers of the merge.
        let has_file = self.reserved > 0;
        if has_file {
            self.spill()?;
        }
        if let Some(available) = self.available_at_refusal {
            return Err(WriteError::NoSpace { needed: self.needed, available });
        }
        let sorted = self
            .records
            .finish()
            .map_err(|error| scratch_fault(self.directory, "write", &error))?;
        Ok(Runs { sorted, directory: self.directory.to_owned(), memory_bytes: self.memory_bytes })
    }

    /// Moves the records in memory to the scratch file, or discards them if the space has run out.
    fn spill(&mut self) -> Result<(), WriteError> {
        self.supervisor.check()?;
        if self.available_at_refusal.is_none() {
            let reservation = self.supervisor.reserve(self.needed - self.reserved);
            if let Err(still_available) = reservation {
                self.available_at_refusal = Some(self.reserved + still_available);
                // The sort will fail. Dropping the old sorter frees its scratch file at once.
                self.records = sort::Sorter::default();
            }
        }
        if self.available_at_refusal.is_some() {
            // Space was refused, either just now or for an earlier run.
            self.records.discard();
            return Ok(());
        }
        self.reserved = self.needed;
        let directory = self.directory;
        self.records
            .create_file(directory)
            .map_err(|error| scratch_fault(directory, "create", &error))?;
        self.records.spill(directory).map_err(|error| scratch_fault(directory, "write", &error))?;
        Ok(())
    }
}

/// Builds the fault for an I/O error on the scratch file. `io_fault` does not fit here: the
/// directory need not be the data directory, and no data is damaged.
fn scratch_fault(directory: &Path, verb: &str, error: &io::Error) -> Fault {
    let text = format!("{}: cannot {verb} the scratch file: {error}", directory.display());
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Fault::full(text),
        _ => Fault::disk(text),
    }
}

impl Runs {
    /// Visits all records in the order of their positions. `visit` need not read the whole body.
    pub(super) fn merge(
        &self,
        visit: &mut dyn FnMut(Revision, &mut Body<'_>) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let unreadable = |error| scratch_fault(&self.directory, "read", &error);
        let mut merge = self.sorted.merge(self.memory_bytes).map_err(unreadable)?;
        while let Some(at) = merge.next_key().map_err(unreadable)? {
            let unread = merge.body().map_err(unreadable)?;
            visit(at, &mut Body { unread, directory: &self.directory })?;
        }
        Ok(())
    }
}

/// The unread part of a record's body.
pub(super) struct Body<'r> {
    unread: &'r mut sort::Body,
    directory: &'r Path,
}

impl Body<'_> {
    /// The number of unread bytes.
    pub(super) fn left(&self) -> usize {
        self.unread.limit() as usize
    }

    pub(super) fn take<const LEN: usize>(&mut self) -> Result<[u8; LEN], WriteError> {
        let mut bytes = [0; LEN];
        self.unread
            .read_exact(&mut bytes)
            .map_err(|error| scratch_fault(self.directory, "read", &error))?;
        Ok(bytes)
    }

    /// Passes the next `len` bytes to the callback `put`, in one or more pieces.
    pub(super) fn copy(&mut self, mut len: usize, put: ByteSink<'_>) -> Result<(), WriteError> {
        let unreadable = |error| scratch_fault(self.directory, "read", &error);
        while len > 0 {
            let read = self.unread.fill_buf().map_err(unreadable)?;
            let piece = read.get(..len).unwrap_or(read);
            let taken = piece.len();
            if taken == 0 {
                return Err(unreadable(ErrorKind::InvalidData.into()).into());
            }
            put(piece)?;
            self.unread.consume(taken);
            len -= taken;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A disk with this many free bytes.
    struct Free(u64);

    impl Supervisor for Free {
        fn reserve(&mut self, bytes: u64) -> Result<(), u64> {
            self.0 = self.0.checked_sub(bytes).ok_or(self.0)?;
            Ok(())
        }

        fn check(&mut self) -> Result<(), WriteError> {
            Ok(())
        }
    }

    type Record = (Revision, Vec<u8>);

    fn sort(records: &[Record], memory: usize, free: u64) -> Result<Vec<Record>, WriteError> {
        let directory = tempfile::tempdir().unwrap();
        let mut free = Free(free);
        let mut sorter = Sorter::new(directory.path(), memory, &mut free);
        records.iter().try_for_each(|(at, body)| sorter.add(*at, &[body]))?;
        let runs = sorter.finish()?;
        let mut found = Vec::new();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "the file has no name");
        runs.merge(&mut |_, _unread| Ok(()))?;
        runs.merge(&mut |at, body| {
            let mut bytes = Vec::new();
            body.copy(body.left(), &mut |piece| {
                bytes.extend_from_slice(piece);
                Ok(())
            })?;
            found.push((at, bytes));
            Ok(())
        })?;
        Ok(found)
    }

    proptest! {
        #[test]
        fn records_of_any_length_are_sorted_in_any_memory(
            bodies in prop::collection::vec((0..50_i64, 0..600_usize), 0..80),
            memory in 1..30_000_usize,
        ) {
            let record = |(sub, (main, len))| (Revision::new(main, sub), vec![sub as u8; len]);
            let mut records: Vec<_> = (0..).zip(bodies).map(record).collect();
            let found = sort(&records, memory, u64::MAX).unwrap();
            records.sort();
            prop_assert_eq!(found, records);
        }
    }

    #[test]
    fn a_refusal_has_the_exact_need_and_what_there_was() {
        let records: Vec<_> = (0..100).map(|main| (Revision::new(main, 0), vec![0; 80])).collect();
        assert!(sort(&records, 1000, 10_000).is_ok());
        assert!(sort(&records, 20_000, 0).is_ok(), "one run needs no disk");
        for free in [0, 5_000, 9_999] {
            let Err(WriteError::NoSpace { needed, available }) = sort(&records, 1000, free) else {
                panic!("{free} bytes are too few");
            };
            assert_eq!((needed, available), (10_000, free));
        }
    }
}
