//! The writes that `undo --apply` will send. They may not fit into memory, so they are sorted in a
//! temporary file, which disappears however the command ends.
//!
//! A plan is filled with [`Plan::add`], sorted by [`Plan::finish`], and then read with
//! [`Plan::take`].

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use metastore_core::disk::sort::{Merge, Sorter};
use metastore_core::disk::volume;
use metastore_core::restore::{Progress, Stage};
use metastore_domain::undo::Write;
use metastore_domain::{Fault, Revision};
use metastore_messages::admin::UndoWrite;
use prost::Message;

/// The memory for one sorted run of the external sort, and also for the buffers that merge the
/// runs.
const MEMORY_BYTES: usize = 2 << 20;

#[derive(Default)]
pub(super) struct Plan {
    directory: PathBuf,
    /// The sorter's keys have the type `Revision`, but are no revisions here. `main` is the write's
    /// `order`. `sub` is the total size of the writes that were added earlier, so that writes with
    /// the same order keep their sequence.
    sorter: Sorter,
    merge: Merge,
    /// The sort key of the next write, or `None` if no write remains.
    next: Option<Revision>,
    added_bytes: u64,
    taken_bytes: u64,
}

impl Plan {
    pub(super) fn new(directory: &Path) -> Result<Self, Fault> {
        // Create the file now, so that an unusable directory is refused before the long search for
        // the keys that have changed.
        let mut sorter = Sorter::default();
        sorter.create_file(directory).map_err(|error| scratch_fault(directory, &error))?;
        Ok(Self { directory: directory.to_owned(), sorter, ..Self::default() })
    }

    /// Adds a write. Writes are taken in ascending `order`, which is the key's create revision,
    /// negated for a delete.
    pub(super) fn add(&mut self, order: i64, write: Write) -> Result<(), Fault> {
        let Write { key, value, modified } = write;
        let record = UndoWrite { key, value, mod_revision: modified }.encode_to_vec();
        self.sorter.push(Revision { main: order, sub: self.added_bytes.cast_signed() }, &[&record]);
        self.added_bytes += record.len() as u64;
        if self.sorter.memory_bytes() < MEMORY_BYTES {
            return Ok(());
        }
        // The file may be on the store's volume, and must not raise the alarm NOSPACE there.
        if volume::check_space(&self.directory, self.added_bytes).is_err() {
            return Err(scratch_fault(&self.directory, &io::ErrorKind::StorageFull.into()));
        }
        self.sorter.spill(&self.directory).map_err(|error| scratch_fault(&self.directory, &error))
    }

    /// This must be called after the last [`Self::add`].
    pub(super) fn finish(&mut self) -> Result<(), Fault> {
        let to_fault = |error| scratch_fault(&self.directory, &error);
        let sorted = std::mem::take(&mut self.sorter).finish().map_err(to_fault)?;
        self.merge = sorted.merge(MEMORY_BYTES).map_err(to_fault)?;
        self.next = self.merge.next_key().map_err(to_fault)?;
        Ok(())
    }

    /// Removes and returns the next write.
    pub(super) fn take(&mut self) -> Result<Option<UndoWrite>, Fault> {
        if self.next.is_none() {
            return Ok(None);
        }
        let to_fault = |error| scratch_fault(&self.directory, &error);
        let mut record = Vec::new();
        self.merge.body().and_then(|body| body.read_to_end(&mut record)).map_err(to_fault)?;
        self.taken_bytes += record.len() as u64;
        self.next = self.merge.next_key().map_err(to_fault)?;
        UndoWrite::decode(record.as_slice()).map(Some).map_err(|error| to_fault(error.into()))
    }

    pub(super) fn is_delete_next(&self) -> bool {
        self.next.is_some_and(|key| key.main < 0)
    }

    /// The share of the writes that has been taken, in bytes.
    pub(super) fn progress(&self) -> Progress {
        Progress { stage: Stage::Writing, done: self.taken_bytes, total: self.added_bytes }
    }
}

/// Builds the error for a failure of a temporary file in `directory`.
pub(super) fn scratch_fault(directory: &Path, error: &io::Error) -> Fault {
    Fault::unusable(format!(
        "{}: cannot keep the difference in a file there: {error}; name another directory with \
         --scratch",
        directory.display()
    ))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn writes_of_many_runs_are_taken_in_their_order_and_then_by_key() {
        let directory = tempfile::tempdir().unwrap();
        let mut plan = Plan::new(directory.path()).unwrap();
        let mut expected = Vec::new();
        for number in 0..3000_i64 {
            let order = number * 7919 % 101 - 50;
            let key = Bytes::from(format!("{number:04}"));
            let value = (number % 3 > 0).then(|| vec![7; number as usize * 3].into());
            expected.push((order, key.clone(), value.clone()));
            plan.add(order, Write { key, value, modified: order }).unwrap();
        }
        plan.finish().unwrap();
        assert!(
            plan.added_bytes > 3 * MEMORY_BYTES as u64
                && directory.path().read_dir().unwrap().count() == 0
        );
        expected.sort();
        let taken = std::iter::from_fn(|| plan.take().unwrap());
        assert!(taken.map(|it| (it.mod_revision, it.key, it.value)).eq(expected));
        assert_eq!(plan.progress().done, plan.progress().total);
    }
}
