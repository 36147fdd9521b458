//! Manages the files in the directory `log/`. The raft log consists of *segments*, named
//! `<number>.log`. *Spare* files are named `<salt>.spare`, after the random number in a segment's
//! header.
//!
//! A segment that is no longer needed becomes a spare file, and a later segment overwrites it. The
//! file's blocks are then already allocated, which makes each sync cheaper.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use metastore_domain::Fault;
use parking_lot::Mutex;

use super::record::Header;
use super::segment::Segment;
use crate::disk::faults::io_fault;
use crate::disk::volume::volume_bytes;

/// Spare files may together take the space of this many full segments. Beyond that, retired
/// segments are deleted.
const SPARE_SEGMENTS_MAX: u64 = 16;
/// Each spare file counts as at least a quarter of a full segment. So at most four times
/// [`SPARE_SEGMENTS_MAX`] small (compressed) files are kept.
const SMALL_SPARE_DIVISOR: u64 = 4;
/// Spare files may take up to 1/32 of the volume.
const SPARES_VOLUME_DIVISOR: u64 = 32;

/// The directory `log/`. Clones share the list of spare files.
#[derive(Debug, Clone)]
pub(super) struct LogDirectory {
    path: PathBuf,
    spares: Arc<Mutex<Vec<Spare>>>,
    /// A segment with this many bytes is full.
    pub segment_bytes: u64,
}

#[derive(Debug)]
struct Spare {
    path: PathBuf,
    bytes: u64,
}

impl LogDirectory {
    /// Lists the directory, and opens the segments in the order of their numbers.
    pub(super) fn open(path: &Path, segment_bytes: u64) -> Result<(Self, Vec<Segment>), Fault> {
        let directory = Self { path: path.to_path_buf(), spares: Arc::default(), segment_bytes };
        let mut numbers = Vec::new();
        let unreadable = |error| io_fault(path, "read", &error);
        for entry in std::fs::read_dir(path).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            let number = file.file_stem().and_then(OsStr::to_str).map(str::parse);
            match (file.extension().and_then(OsStr::to_str), number) {
                (Some("log"), Some(Ok(number))) => numbers.push(number),
                (Some("spare"), _) => {
                    let bytes = file.metadata().map_or(segment_bytes, |it| it.len());
                    directory.spares.lock().push(Spare { path: file, bytes });
                }
                _ => {}
            }
        }
        numbers.sort_unstable();
        let mut segments = Vec::new();
        for number in numbers {
            segments.push(Segment::open(&directory.path_of(number))?);
        }
        Ok((directory, segments))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The path of the segment with this number.
    pub(super) fn path_of(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:010}.log"))
    }

    /// Creates a segment without records. It is durable on return.
    pub(super) fn create(&self, header: Header) -> Result<Segment, Fault> {
        let mut segment = self.prepare(header)?;
        segment.file()?.sync_all().map_err(|error| io_fault(segment.path(), "write", &error))?;
        self.install(&mut segment)?;
        self.sync()?;
        Ok(segment)
    }

    /// Writes the header of a segment to a spare file, without a sync.
    pub(super) fn prepare(&self, header: Header) -> Result<Segment, Fault> {
        Segment::create(&self.take_spare(header.salt), header)
    }

    /// Renames a prepared segment to `<number>.log`, which makes it part of the log. Its contents
    /// must already be durable. The directory is not synced.
    pub(super) fn install(&self, segment: &mut Segment) -> Result<(), Fault> {
        let path = self.path_of(segment.header().number);
        rename(segment.path(), &path)?;
        segment.set_path(path);
        Ok(())
    }

    /// Replaces a segment by a copy without compression, atomically. Durable on return.
    pub(super) fn decompress(&self, segment: &Segment) -> Result<(), Fault> {
        let header = Header { salt: rand::random(), is_compressed: false, ..*segment.header() };
        let mut copy = self.prepare(header)?;
        copy.copy_records(segment)?;
        self.install(&mut copy)?;
        self.sync()
    }

    /// Takes a segment out of the log, durably. It becomes a spare file if the limits on spare
    /// files allow that, and is deleted otherwise.
    pub(super) fn retire(&self, segment: &Segment) -> Result<(), Fault> {
        if !self.may_keep_as_spare(segment) {
            return self.remove(segment);
        }
        let spare = self.spare_path(segment.header().salt);
        rename(segment.path(), &spare)?;
        self.sync()?;
        self.spares.lock().push(Spare { path: spare, bytes: segment.bytes() });
        Ok(())
    }

    fn may_keep_as_spare(&self, segment: &Segment) -> bool {
        let full_bytes = self.segment_bytes;
        let limit_bytes =
            (volume_bytes(&self.path) / SPARES_VOLUME_DIVISOR).min(SPARE_SEGMENTS_MAX * full_bytes);
        let counted_bytes = |bytes: u64| bytes.clamp(full_bytes / SMALL_SPARE_DIVISOR, full_bytes);
        let spares_bytes: u64 = self.spares.lock().iter().map(|it| counted_bytes(it.bytes)).sum();
        // An entry of many megabytes makes a segment that takes too much space for a spare file.
        let is_oversized = segment.bytes() >= 2 * full_bytes;
        !is_oversized && spares_bytes + counted_bytes(segment.bytes()) <= limit_bytes
    }

    /// Deletes a segment. Durable on return.
    pub(super) fn remove(&self, segment: &Segment) -> Result<(), Fault> {
        let path = segment.path();
        std::fs::remove_file(path).map_err(|error| io_fault(path, "remove", &error))?;
        self.sync()
    }

    /// Takes a spare file from the list and returns its path. If there is none, returns the path
    /// for a new file.
    fn take_spare(&self, salt: u64) -> PathBuf {
        match self.spares.lock().pop() {
            Some(spare) => spare.path,
            None => self.spare_path(salt),
        }
    }

    fn spare_path(&self, salt: u64) -> PathBuf {
        self.path.join(format!("{salt:016x}.spare"))
    }

    /// Opens the directory for a sync.
    pub(super) fn file(&self) -> Result<File, Fault> {
        File::open(&self.path).map_err(|error| io_fault(&self.path, "sync", &error))
    }

    /// Makes the names of the files durable.
    fn sync(&self) -> Result<(), Fault> {
        self.file()?.sync_all().map_err(|error| io_fault(&self.path, "sync", &error))
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), Fault> {
    std::fs::rename(from, to).map_err(|error| io_fault(from, "rename", &error))
}
