//! Writes a whole etcd snapshot file: a bbolt file with all buckets, followed by its SHA-256.
//!
//! The file is written strictly forwards, but its first pages state its size and its root page. So
//! the buckets are built twice: the first pass only counts the pages, and the second pass writes
//! them.

use std::io::{ErrorKind, Write};
use std::path::Path;

use aws_lc_rs::digest;
use bytes::Bytes;
use metastore_domain::Fault;

use super::sort::Runs;
use super::supervisor::{Supervisor, WriteError};
use super::tree::{Extent, Pages, Tree, bucket_value, rows_changed_error};
use super::{buckets, keys};
use crate::disk::volume::free_bytes;
use crate::store::engine::Reads;
use crate::store::etcd::layout::{self, HASH_LEN};
use crate::store::state::StateRow;
use crate::store::store::Store;

/// The length of the pieces in which the file is passed on.
const BLOB_BYTES: usize = 256 << 10;

/// etcd's buckets, in ascending order of the names that they have in the file.
const BUCKETS: [&[u8]; 10] = [
    layout::BUCKET_ALARM,
    layout::BUCKET_AUTH,
    layout::BUCKET_ROLES,
    layout::BUCKET_USERS,
    layout::BUCKET_CLUSTER,
    layout::BUCKET_KEY,
    layout::BUCKET_LEASE,
    layout::BUCKET_MEMBERS,
    layout::BUCKET_MEMBERS_REMOVED,
    layout::BUCKET_META,
];

/// A summary of a snapshot file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Exported {
    pub revision: i64,
    /// −1 before the first compaction.
    pub compacted: i64,
    /// Live keys.
    pub keys: u64,
    /// Versions and deletes: the rows of the bucket `key`.
    pub rows: u64,
    /// The length of the file with its hash.
    pub bytes: u64,
}

/// A file whose rows are sorted and whose length is known.
pub struct SnapshotFile<'r> {
    reads: &'r dyn Reads,
    state: StateRow,
    /// The rows of the bucket `key`, in sorted runs.
    runs: Runs,
    /// The size and the root page, as counted in the first pass.
    extent: Extent,
    rows: u64,
}

impl<'r> SnapshotFile<'r> {
    /// Sorts the rows, with temporary files in the directory `scratch`, and counts the pages. The
    /// rows of `reads` must not change while the result exists.
    pub fn prepare(
        reads: &'r dyn Reads,
        scratch: &Path,
        supervisor: &mut dyn Supervisor,
    ) -> Result<Self, WriteError> {
        let state = StateRow::read(reads)?;
        let runs = keys::sort(reads, &state, scratch, supervisor)?;
        let mut file = Self { reads, state, runs, extent: Extent::default(), rows: 0 };
        let counted = file.add_buckets(Pages::counted(), &mut || supervisor.check())?;
        file.extent = counted.extent;
        file.rows = counted.key_rows;
        Ok(file)
    }

    pub fn summary(&self) -> Exported {
        let StateRow { revision, compacted, totals, .. } = self.state;
        let keys = totals.live_rows.unsigned_abs();
        let bytes = self.extent.bytes();
        Exported { revision, compacted, keys, rows: self.rows, bytes: bytes + HASH_LEN as u64 }
    }

    /// Writes the file by calling `send` with each piece (blob). The last blob contains only the
    /// hash.
    pub fn write(
        &self,
        send: &mut dyn FnMut(Bytes) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let mut blobs = BlobSender::new(send);
        let mut put = |bytes: &[u8]| blobs.put(bytes);
        let pages = Pages::written(self.extent, &mut put)?;
        // This pass needs no check, because `send` can abort it.
        let written = self.add_buckets(pages, &mut || Ok(()))?;
        if written.extent != self.extent || written.key_rows != self.rows {
            return Err(rows_changed_error());
        }
        blobs.finish()
    }

    /// Makes one pass, which adds all buckets to `pages`. `check` is called regularly, and may
    /// abort the pass.
    fn add_buckets(
        &self,
        mut pages: Pages<'_>,
        check: &mut dyn FnMut() -> Result<(), WriteError>,
    ) -> Result<PassTotals, WriteError> {
        let reads = self.reads;
        let mut roots = Vec::new();
        let mut rows = 0;
        for name in BUCKETS {
            let element_flags = 0;
            let mut tree = Tree::new(&mut pages, element_flags);
            match name {
                layout::BUCKET_AUTH => buckets::auth_switch(reads, &mut tree)?,
                layout::BUCKET_ROLES => buckets::roles(reads, &mut tree)?,
                layout::BUCKET_USERS => buckets::users(reads, &mut tree)?,
                layout::BUCKET_LEASE => buckets::leases(reads, &mut tree)?,
                layout::BUCKET_META => buckets::meta(reads, &self.state, &mut tree)?,
                layout::BUCKET_KEY => {
                    rows = keys::add_all(reads, &self.runs, &mut tree, check)?;
                }
                // The other buckets must exist, but stay empty.
                _ => {}
            }
            roots.push((name, tree.finish()?));
        }
        // The root bucket contains a row for each of the other buckets.
        let mut tree = Tree::new(&mut pages, layout::ELEMENT_BUCKET);
        for (name, root) in roots {
            tree.add(name, &bucket_value(root))?;
        }
        let root = tree.finish()?;
        Ok(PassTotals { extent: pages.extent(root), key_rows: rows })
    }
}

/// What one pass has counted or written.
struct PassTotals {
    extent: Extent,
    /// The number of rows in the bucket `key`.
    key_rows: u64,
}

/// Divides the bytes of the file into blobs of [`BLOB_BYTES`], and hashes and sends the blobs.
struct BlobSender<'s> {
    send: &'s mut dyn FnMut(Bytes) -> Result<(), WriteError>,
    hash: digest::Context,
    unsent: Vec<u8>,
}

impl<'s> BlobSender<'s> {
    fn new(send: &'s mut dyn FnMut(Bytes) -> Result<(), WriteError>) -> Self {
        let hash = digest::Context::new(&digest::SHA256);
        Self { send, hash, unsent: Vec::with_capacity(BLOB_BYTES) }
    }

    fn put(&mut self, mut bytes: &[u8]) -> Result<(), WriteError> {
        // A full blob waits for one more byte, so that `finish` never sends an empty blob.
        while bytes.len() > BLOB_BYTES - self.unsent.len() {
            let (fitting, rest) = bytes.split_at(BLOB_BYTES - self.unsent.len());
            self.unsent.extend_from_slice(fitting);
            self.hash.update(&self.unsent);
            let blob = std::mem::replace(&mut self.unsent, Vec::with_capacity(BLOB_BYTES));
            (self.send)(blob.into())?;
            bytes = rest;
        }
        self.unsent.extend_from_slice(bytes);
        Ok(())
    }

    /// Sends the remaining bytes, and then the hash as a blob of its own.
    fn finish(mut self) -> Result<(), WriteError> {
        self.hash.update(&self.unsent);
        (self.send)(self.unsent.into())?;
        (self.send)(Bytes::copy_from_slice(self.hash.finish().as_ref()))
    }
}

/// Writes a whole snapshot file of `store`, which nothing may write to meanwhile. `scratch` is a
/// directory for the sort; nothing stays in it, also after a crash.
pub fn export(store: &Store, scratch: &Path, out: &mut dyn Write) -> Result<Exported, Fault> {
    let write_fault = |error: std::io::Error| {
        let text = format!("cannot write the snapshot file: {error}");
        let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        if is_full { Fault::full(text) } else { Fault::disk(text) }
    };
    let prepared =
        SnapshotFile::prepare(store.engine().newest(), scratch, &mut WholeVolume(scratch));
    let exported = prepared.and_then(|file| {
        file.write(&mut |blob| Ok(out.write_all(&blob).map_err(write_fault)?))?;
        out.flush().map_err(write_fault)?;
        Ok(file.summary())
    });
    exported.map_err(|error| match error {
        WriteError::Fault(fault) => fault,
        WriteError::NoSpace { .. } => Fault::full(format!(
            "{}: {error}; free space there, or use another volume",
            scratch.display()
        )),
        WriteError::Aborted(reason) => Fault::system(reason),
    })
}

/// A supervisor that lets the sort use all free space on the directory's volume, and never aborts
/// it.
struct WholeVolume<'v>(&'v Path);

impl Supervisor for WholeVolume<'_> {
    fn reserve(&mut self, bytes: u64) -> Result<(), u64> {
        let free = free_bytes(self.0);
        if bytes <= free { Ok(()) } else { Err(free) }
    }

    fn check(&mut self) -> Result<(), WriteError> {
        Ok(())
    }
}
