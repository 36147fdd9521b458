//! What a restore is asked for, where its data goes, and what it reports.

use crate::error::Result;
use crate::format::documents::{Manifest, StoredFile};
use crate::format::keys::Identities;
use crate::format::names::{BackupName, Id};
use crate::format::segment::Entry;
use crate::moment::Until;
use crate::store::archive::Archive;
use crate::store::repository::Retry;

/// What becomes the restored store. An error of the kind `Damaged` is blamed on the backup.
pub trait Target {
    /// Discards what an earlier attempt has left.
    fn begin(&mut self, manifest: &Manifest) -> Result<()>;
    /// Appends a piece to a file.
    fn write(&mut self, file: &StoredFile, piece: &[u8]) -> Result<()>;
    /// Opens the files, and compares them with the manifest.
    fn open(&mut self, manifest: &Manifest) -> Result<()>;
    /// Applies entries until it has `last_revision`. Returns its revision.
    fn apply(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64>;
}

pub struct Restore<'a> {
    pub archive: &'a Archive,
    pub identities: &'a Identities,
    pub until: Until,
    /// The log is applied to the newest backup up to this time, or else to the oldest one.
    /// [`Restore::SHORTEST_LOG`] unless the entries themselves are of interest.
    pub since_ms: i64,
    /// Whether other objects may replace damaged ones. A verification must fail instead.
    pub avoids_damage: bool,
    /// Names the lock, so it must be random. `None`: no lock is taken, and nothing is written.
    pub holder: Option<Id>,
    pub retry: &'a Retry<'a>,
    /// Words the command that restores a revision of a source, for the refusal of a time.
    pub command: &'a dyn Fn(&str, i64) -> String,
}

impl Restore<'_> {
    pub const SHORTEST_LOG: i64 = i64::MAX;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The backup to which the log was applied.
    pub backup: BackupName,
    /// Sentences for the operator.
    pub warnings: Vec<String>,
}
