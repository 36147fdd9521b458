//! The writes of an undo, sorted in a file: an external merge sort.
//!
//! The file has no name, so it is private, and it disappears however the command ends. It consists
//! of sorted runs of records: the order (8 bytes), the length (4 bytes), and an `UndoWrite`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes};
use metastore_core::disk::{unnamed, volume};
use metastore_domain::Fault;
use metastore_domain::undo::Write;
use metastore_messages::admin::UndoWrite;
use prost::Message;

/// The memory of a run. The merge requires only 32 bytes for each.
const RUN_BYTES: usize = 2 << 20;
const HEADER_BYTES: usize = 12;

pub(super) struct Plan {
    file: File,
    directory: PathBuf,
    bytes: u64,
    /// The records that are not in the file yet, by their order.
    run: Vec<(i64, Vec<u8>)>,
    run_bytes: usize,
    heads: BinaryHeap<Reverse<Head>>,
    taken_bytes: u64,
}

/// The next record of a run. Records of the same order stay in the order of their keys.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    order: i64,
    offset: u64,
    len: usize,
    run_end: u64,
}

impl Plan {
    pub(super) fn new(directory: &Path) -> Result<Self, Fault> {
        Ok(Self {
            file: unnamed::create(directory).map_err(|it| failed(directory, &it))?,
            directory: directory.to_owned(),
            bytes: 0,
            run: Vec::new(),
            run_bytes: 0,
            heads: BinaryHeap::new(),
            taken_bytes: 0,
        })
    }

    pub(super) fn add(&mut self, order: i64, write: Write) -> Result<(), Fault> {
        let Write { key, value, modified } = write;
        let record = UndoWrite { key, value, mod_revision: modified }.encode_to_vec();
        self.run_bytes += size_of::<(i64, Vec<u8>)>() + record.len();
        self.run.push((order, record));
        if self.run_bytes < RUN_BYTES { Ok(()) } else { self.end_run() }
    }

    /// Writes the records that are in memory. To be called after the last [`Self::add`].
    pub(super) fn end_run(&mut self) -> Result<(), Fault> {
        self.run.sort_by_key(|(order, _)| *order);
        let mut run = Vec::with_capacity(std::mem::take(&mut self.run_bytes));
        for (order, record) in self.run.drain(..) {
            run.put_i64(order);
            run.put_u32(record.len() as u32);
            run.put_slice(&record);
        }
        let (offset, directory) = (self.bytes, self.directory.as_path());
        self.bytes += run.len() as u64;
        // The file may be on the store's volume, and must not raise the alarm NOSPACE there.
        if offset > 0 && volume::check_space(directory, self.bytes).is_err() {
            return Err(failed(directory, &io::ErrorKind::StorageFull.into()));
        }
        self.file.write_all_at(&run, offset).map_err(|it| failed(directory, &it))?;
        self.push_head(&run, offset, self.bytes);
        Ok(())
    }

    /// `header` begins with the record at `offset`, or is empty after the last one of a run.
    fn push_head(&mut self, mut header: &[u8], offset: u64, run_end: u64) {
        if let (Ok(order), Ok(len)) = (header.try_get_i64(), header.try_get_u32()) {
            let offset = offset + HEADER_BYTES as u64;
            self.heads.push(Reverse(Head { order, offset, len: len as usize, run_end }));
        }
    }

    /// The next write in the order.
    pub(super) fn take(&mut self) -> Result<Option<UndoWrite>, Fault> {
        let Some(Reverse(Head { offset, len, run_end, .. })) = self.heads.pop() else {
            return Ok(None);
        };
        let end = offset + len as u64;
        let mut bytes = vec![0; len + if end < run_end { HEADER_BYTES } else { 0 }];
        self.file.read_exact_at(&mut bytes, offset).map_err(|it| failed(&self.directory, &it))?;
        let mut record = Bytes::from(bytes);
        self.push_head(&record.split_off(len), end, run_end);
        self.taken_bytes += (HEADER_BYTES + len) as u64;
        UndoWrite::decode(record).map(Some).map_err(|it| failed(&self.directory, &it.into()))
    }

    pub(super) fn is_delete_next(&self) -> bool {
        self.heads.peek().is_some_and(|Reverse(head)| head.order < 0)
    }

    /// The bytes that are taken, and all bytes.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.taken_bytes, self.bytes)
    }
}

pub(super) fn failed(directory: &Path, error: &io::Error) -> Fault {
    Fault::unusable(format!(
        "{}: cannot keep the difference in a file there: {error}; name another directory with \
         --scratch",
        directory.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_of_many_runs_are_taken_in_their_order_and_then_by_key() {
        let directory = tempfile::tempdir().unwrap();
        let mut plan = Plan::new(directory.path()).unwrap();
        let mut expected = Vec::new();
        for number in 0..3000_i64 {
            let (order, key) = (number * 7919 % 101 - 50, Bytes::from(format!("{number:04}")));
            let value = (number % 3 > 0).then(|| vec![7; number as usize * 3].into());
            expected.push((order, key.clone(), value.clone()));
            plan.add(order, Write { key, value, modified: order }).unwrap();
        }
        plan.end_run().unwrap();
        assert!(plan.heads.len() > 3 && directory.path().read_dir().unwrap().count() == 0);
        expected.sort();
        let taken = std::iter::from_fn(|| plan.take().unwrap());
        assert!(taken.map(|it| (it.mod_revision, it.key, it.value)).eq(expected));
        assert_eq!(plan.progress().0, plan.progress().1);
    }
}
