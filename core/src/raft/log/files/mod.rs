//! The raft log on disk, in files that are written once.
//!
//! The log is a sequence of segments: files of about 4 MiB with the names `0000000001.log`,
//! `0000000002.log` and so on. Records are appended to the newest one, the *active* segment. When
//! it is full, the next one is created. Entries that are not needed any more go by whole segments,
//! the oldest first. Each byte is written once, and a sync is one system call
//! (`docs/design/replication.md#the-raft-log`; the bytes are in
//! `docs/reference/storage-format.md`).
//!
//! A segment may contain compressed entries if its header says so. The size at which it is full is
//! that without compression. So the bounds of the log also bound the work of reading it, and the
//! space that it needs when it is decompressed.
//!
//! # What a crash leaves, and what the next start does
//!
//! Nothing else is ever written, so these are all cases:
//!
//! | the crash came after | the next start finds | and |
//! |---|---|---|
//! | a part of a record was on disk | a torn record at the end | ends the log before it, and erases its remains |
//! | the next segment was created | an empty segment after one that is not marked as full | removes the empty one |
//! | the full segment was marked as full | a complete log | has nothing to do |
//! | some of the old segments were removed | a log that begins later | reads in the header of the oldest segment where it begins |
//! | the first segment of a log that is reset was created | older segments in front of it | removes them |
//! | some segments were replaced by copies without compression | a complete log, and perhaps one more spare file | has nothing to do |
//!
//! # How a crash is told from damage
//!
//! Both look like a record with a wrong checksum. But each record also says up to which offset its
//! segment was durable when the record was written. If a later record says that the broken one was
//! durable, the disk has damaged it: the member stops. A missing segment is noticed because the one
//! before it is marked as full, which happens only after the next one exists.

pub mod compression;
mod directory;
mod file_log;
pub mod record;
mod record_reader;
mod recovery;
mod retirer;
mod rollover;
mod segment;
mod sparse_index;
mod syncer;

pub use file_log::FileLog;
pub use segment::written_bytes;
