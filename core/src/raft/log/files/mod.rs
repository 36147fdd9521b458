//! The raft log on disk, in append-only files.
//!
//! The log is a sequence of *segments*: files of about 4 MiB with the names `0000000001.log`,
//! `0000000002.log` and so on. Each append writes checksummed *records* to the newest segment, the
//! *active* one. When it is full, the next segment is created. Entries that are no longer needed
//! are removed by whole segments, the oldest first, and some of those files are kept for reuse as
//! *spare* files. Each byte is written once, and a sync is one system call.
//! `docs/design/replication.md#the-raft-log` explains the design, and
//! `docs/reference/storage-format.md` specifies the format.
//!
//! A segment may contain compressed entries if its header says so. Its uncompressed size decides
//! when it is full. So the limits on the size of the log also limit the work of reading it, and the
//! space that it needs if it is decompressed.
//!
//! # What a crash leaves, and what the next start does
//!
//! The table covers every kind of write that the log makes. A log is *reset* when a snapshot
//! replaces all of its entries.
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
//! A torn write and disk damage both appear as a record with a wrong checksum. To distinguish them,
//! each record stores the offset up to which its segment was durable when the record was written.
//! If a later record shows that the broken record was durable, the disk has damaged it, and the
//! member stops.
//!
//! A missing segment is detected because its predecessor is marked as full, which happens only
//! after the next segment exists.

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
mod sync_pacing;
mod syncer;

pub use file_log::FileLog;
pub use segment::written_bytes;
