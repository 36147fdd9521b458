//! What backups need of a member: its log and its checkpoints. All calls block.

use std::io::Read;

use metastore_backups::Result;
use metastore_messages::admin::{HeldCheckpoint, ReadLogResponse};

/// How current a read of the log must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The member responds with what it has applied so far.
    Local,
    /// The member first tries to apply every acknowledged write.
    Linearizable,
}

/// The log of a member.
pub trait Log {
    fn read_log(&self, from_index: u64, consistency: Consistency) -> Result<ReadLogResponse>;
}

pub trait Member: Log + Send + Sync {
    /// Makes a RocksDB checkpoint. While it waits, it calls `meanwhile` every few seconds, and
    /// fails if that call fails.
    fn checkpoint(&self, meanwhile: &mut dyn FnMut() -> Result<()>) -> Result<Box<dyn Checkpoint>>;
}

/// A RocksDB checkpoint. The member keeps its files until this value is dropped.
pub trait Checkpoint {
    /// Core's description of the checkpoint: its files, index and revision.
    fn held(&self) -> &HeldCheckpoint;
    fn open(&self, name: &str) -> Result<Box<dyn Read>>;
    /// Fails if the member has withdrawn the checkpoint, or has stopped.
    fn check(&self) -> Result<()>;
}
