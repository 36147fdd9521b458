//! The interface of a restore: its parameters, the target that receives its data, and its outcome.

use crate::error::Result;
use crate::format::documents::{Manifest, StoredFile};
use crate::format::keys::Identities;
use crate::format::names::{BackupName, Id};
use crate::format::segment::Entry;
use crate::moment::Until;
use crate::store::archive::Archive;
use crate::store::retry::Retry;

/// Receives a backup and the log after it, and builds the restored store. If a method returns an
/// error of the kind `Damaged`, the restore treats the stored object as damaged.
pub trait Target {
    /// Discards what an earlier attempt has left.
    fn begin(&mut self, manifest: &Manifest) -> Result<()>;
    /// Appends a piece to a file.
    fn write(&mut self, file: &StoredFile, piece: &[u8]) -> Result<()>;
    /// Opens the files, and compares them with the manifest.
    fn open(&mut self, manifest: &Manifest) -> Result<()>;
    /// Applies entries, but stops when the store reaches `last_revision`. Returns the store's
    /// revision.
    fn apply(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64>;
}

pub struct Restore<'a> {
    pub archive: &'a Archive,
    pub identities: &'a Identities,
    pub until: Until,
    /// The restore starts from the newest backup that is not later than this time, or from the
    /// oldest backup if there is none. Use [`Restore::SHORTEST_LOG`], unless the target needs to
    /// see the log entries since a particular time.
    pub since_ms: i64,
    /// Whether the restore may use other objects in place of damaged ones. A verification sets this
    /// to false, because it must report the damage.
    pub may_replace_damaged: bool,
    /// A random id for the lock that keeps retention from deleting objects during the restore. If
    /// it is `None`, no lock is taken, and nothing is written to the object store.
    pub holder: Option<Id>,
    pub retry: &'a Retry<'a>,
    /// Formats the command line that restores a given source URL to a given revision. Messages
    /// suggest such commands, for example if the requested time is ambiguous.
    pub command: &'a dyn Fn(&str, i64) -> String,
}

impl Restore<'_> {
    /// The value of `since_ms` that selects the newest usable backup.
    pub const SHORTEST_LOG: i64 = i64::MAX;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The backup to which the log was applied.
    pub backup: BackupName,
    /// Sentences for the operator.
    pub warnings: Vec<String>,
}
