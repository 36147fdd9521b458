//! An external merge sort of records. Each record has a body, and a key that is a `Revision`: the
//! revision number `main`, and the position `sub` of a change within that revision.
//!
//! The caller decides when the records in memory are written to the scratch file as a sorted run,
//! and how to handle a lack of disk space. A single merge then reads all runs, and the records that
//! are still in memory.
//!
//! In a run, a record is three varints and its body. The varints are the difference to the previous
//! key's `main`, the key's `sub`, and the length of the body.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use metastore_domain::Revision;
use prost::encoding::encode_varint;

use super::sharing::PieceWriter;
use super::unnamed;

/// The maximum size of a record's three varints, its *head*: two 64-bit numbers and a 32-bit one.
pub const HEAD_BYTES_MAX: usize = 10 + 10 + 5;
/// An estimate of their usual size, for the capacity of a buffer.
const HEAD_BYTES_ESTIMATE: usize = 4;
/// The maximum size of an I/O buffer. Larger reads and writes are not faster.
const IO_BYTES: usize = 256 << 10;

/// Collects records. No two may have the same key.
#[derive(Debug, Default)]
pub struct Sorter {
    bodies: Vec<u8>,
    /// The key of each record in memory, and its part of `bodies`.
    records: Vec<(Revision, Range<u32>)>,
    file: Option<Arc<File>>,
    /// Where the runs are in the file.
    runs: Vec<Range<u64>>,
}

impl Sorter {
    pub fn with_capacity(body_bytes: usize) -> Self {
        Self { bodies: Vec::with_capacity(body_bytes), ..Self::default() }
    }

    /// Adds a record whose body is the concatenation of `parts`. The caller must keep the bodies in
    /// memory below 4 GiB.
    pub fn push(&mut self, key: Revision, parts: &[&[u8]]) {
        let start = self.bodies.len() as u32;
        for part in parts {
            self.bodies.extend_from_slice(part);
        }
        self.records.push((key, start..self.bodies.len() as u32));
    }

    pub fn records_in_memory(&self) -> usize {
        self.records.len()
    }

    /// Estimates the memory in use. The list of records counts twice, because its capacity doubles
    /// when it grows.
    pub fn memory_bytes(&self) -> usize {
        self.bodies.len() + 2 * size_of_val(self.records.as_slice())
    }

    /// Creates the scratch file, unless it exists.
    pub fn create_file(&mut self, directory: &Path) -> io::Result<Arc<File>> {
        if let Some(file) = &self.file {
            return Ok(Arc::clone(file));
        }
        let file = Arc::new(unnamed::create(directory)?);
        self.file = Some(Arc::clone(&file));
        Ok(file)
    }

    /// Moves the records in memory to the scratch file, as one sorted run. After an error, the
    /// records are still in memory.
    pub fn spill(&mut self, directory: &Path) -> io::Result<()> {
        let file = self.create_file(directory)?;
        let start = self.runs.last().map_or(0, |run| run.end);
        let mut file = &*file;
        // A failed spill may have left a partial run, which is overwritten.
        file.seek(SeekFrom::Start(start))?;
        // `PieceWriter` writes to the disk in pieces, so that syncs of the log are not delayed.
        let mut writer = BufWriter::with_capacity(IO_BYTES, PieceWriter(file));
        self.write_run(&mut writer)?;
        writer.flush()?;
        self.runs.push(start..file.stream_position()?);
        self.discard();
        Ok(())
    }

    /// Drops the records in memory.
    pub fn discard(&mut self) {
        self.bodies.clear();
        self.records.clear();
    }

    /// Drops the half of the records in memory with the higher keys, and returns the lowest dropped
    /// key.
    pub fn discard_later_half(&mut self) -> Option<Revision> {
        let mut records = std::mem::take(&mut self.records);
        let bodies = std::mem::take(&mut self.bodies);
        records.sort_unstable_by_key(|(key, _)| *key);
        let (earlier, later) = records.split_at(records.len() / 2);
        for (key, body) in earlier {
            self.push(*key, &[body_at(&bodies, body)]);
        }
        later.first().map(|(key, _)| *key)
    }

    /// Ends the input. The records that are still in memory become a run that stays in memory.
    pub fn finish(mut self) -> io::Result<Sorted> {
        let mut last_run =
            Vec::with_capacity(self.bodies.len() + HEAD_BYTES_ESTIMATE * self.records.len());
        self.write_run(&mut last_run)?;
        let mut runs = vec![Run::Memory(last_run.into())];
        if let Some(file) = self.file {
            runs.extend(self.runs.into_iter().map(|bytes| Run::File(Arc::clone(&file), bytes)));
        }
        Ok(Sorted(runs))
    }

    fn write_run(&mut self, out: &mut impl Write) -> io::Result<()> {
        self.records.sort_unstable_by_key(|(key, _)| *key);
        let mut head = Vec::with_capacity(HEAD_BYTES_MAX);
        let mut previous_main = 0;
        for (key, body) in &self.records {
            head.clear();
            for number in [key.main.wrapping_sub(previous_main), key.sub, body.len() as i64] {
                encode_varint(number.cast_unsigned(), &mut head);
            }
            out.write_all(&head)?;
            out.write_all(body_at(&self.bodies, body))?;
            previous_main = key.main;
        }
        Ok(())
    }
}

fn body_at<'b>(bodies: &'b [u8], range: &Range<u32>) -> &'b [u8] {
    bodies.get(range.start as usize..range.end as usize).unwrap_or_default()
}

/// All records, in sorted runs. They can be merged several times.
#[derive(Debug)]
pub struct Sorted(Vec<Run>);

/// The unread bytes of a run.
#[derive(Debug, Clone)]
pub enum Run {
    Memory(Bytes),
    File(Arc<File>, Range<u64>),
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Memory(bytes) => bytes.reader().read(buffer),
            Self::File(file, unread) => {
                let len = (unread.end - unread.start).min(buffer.len() as u64);
                let (wanted, _rest) = buffer.split_at_mut(len as usize);
                file.read_exact_at(wanted, unread.start)?;
                unread.start += len;
                Ok(len as usize)
            }
        }
    }
}

impl Sorted {
    pub fn run_count(&self) -> usize {
        self.0.len()
    }

    /// Starts a merge. The runs share `buffer_bytes` of read buffers, so more runs lead to shorter
    /// reads rather than to more memory.
    pub fn merge(&self, buffer_bytes: usize) -> io::Result<Merge> {
        let capacity = (buffer_bytes / self.run_count()).clamp(HEAD_BYTES_MAX, IO_BYTES);
        // The limit of each reader is the length of its current body, and there is none yet.
        let body = |run: &Run| BufReader::with_capacity(capacity, run.clone()).take(0);
        let mut merge = Merge { bodies: self.0.iter().map(body).collect(), ..Merge::default() };
        for run_index in 0..self.run_count() {
            merge.read_head(run_index, 0)?;
        }
        Ok(merge)
    }
}

/// A reader of a record's body. The body is streamed, so it may have any length.
pub type Body = io::Take<BufReader<Run>>;

/// Visits the records in the order of their keys.
#[derive(Debug, Default)]
pub struct Merge {
    /// The unread body of each run's current record.
    bodies: Vec<Body>,
    /// The next record of each run, with the lowest key on top.
    heads: BinaryHeap<Reverse<Head>>,
    current: Option<Head>,
}

/// A record whose key has been read. Heads are ordered by key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key: Revision,
    /// The index of the record's run in [`Merge::bodies`].
    run_index: usize,
}

impl Merge {
    /// Moves to the next record, and returns its key.
    pub fn next_key(&mut self) -> io::Result<Option<Revision>> {
        if let Some(Head { key, run_index }) = self.current {
            self.read_head(run_index, key.main)?;
        }
        self.current = self.heads.pop().map(|Reverse(head)| head);
        Ok(self.current.map(|head| head.key))
    }

    /// The body of the current record.
    pub fn body(&mut self) -> io::Result<&mut Body> {
        let body = self.current.and_then(|head| self.bodies.get_mut(head.run_index));
        body.ok_or_else(|| ErrorKind::InvalidData.into())
    }

    /// Skips the rest of a run's current body, and adds the run's next key, if any, to `heads`.
    /// `previous_main` is the `main` of the run's current key.
    fn read_head(&mut self, run_index: usize, previous_main: i64) -> io::Result<()> {
        let body = self.bodies.get_mut(run_index).ok_or(ErrorKind::InvalidData)?;
        if body.limit() > 0 {
            io::copy(body, &mut io::sink())?;
        }
        let run = body.get_mut();
        if !run.fill_buf()?.is_empty() {
            let main = previous_main.wrapping_add(read_varint(run)?);
            let sub = read_varint(run)?;
            self.heads.push(Reverse(Head { key: Revision { main, sub }, run_index }));
            let len = read_varint(run)?;
            body.set_limit(len.cast_unsigned());
        }
        Ok(())
    }
}

fn read_varint(run: &mut impl Read) -> io::Result<i64> {
    let mut number = 0;
    for shift in (0..i64::BITS).step_by(7) {
        let mut byte = [0];
        run.read_exact(&mut byte)?;
        number |= i64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            break;
        }
    }
    Ok(number)
}
