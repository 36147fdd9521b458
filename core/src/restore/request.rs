//! What a restore is asked to do, and what it has made.

use std::path::PathBuf;

use metastore_domain::role::Standby;

use super::backup::{Command, Until};
use crate::source::Access;

/// What a restore adds to the revision by default, if the clock is of no use: more than a week of
/// 1,500 writes a second.
pub const BUMP_REVISION: i64 = 1_000_000_000;

/// Where the data comes from.
#[derive(Debug, Clone)]
pub struct RestoreSource {
    /// A path or a URL: a snapshot file, also a `.gz` or `.zip`; the data directory of a stopped
    /// etcd or metastore; backups; or the client URLs of a running etcd or metastore.
    pub location: String,
    /// The moment to restore. Only backups have more than one.
    pub until: Until,
    /// The file with the private keys for encrypted backups.
    pub identity_file: Option<PathBuf>,
    /// Accepts a snapshot file without a hash, or with a wrong one.
    pub skip_hash_check: bool,
    /// The directory with the log of a stopped etcd, if that is not in its data directory.
    pub wal_dir: Option<PathBuf>,
    /// How the operator restores a revision of a source, if `until` may mean several.
    pub command: Command,
    /// The credentials for a running source.
    pub access: Access,
}

impl RestoreSource {
    pub fn is_running(location: &str) -> bool {
        let scheme = location.split_once("://").map_or("", |(scheme, _)| scheme);
        ["http", "https"].iter().any(|it| scheme.eq_ignore_ascii_case(it))
    }
}

#[derive(Debug, Clone)]
pub struct Request {
    pub source: RestoreSource,
    /// Added to the revision; all history then counts as compacted. 0 keeps both as they are.
    /// `None`: as much as is needed to be above the revisions of earlier restores.
    pub bump_revision: Option<i64>,
    /// The new cluster is a standby of the running source. It keeps the revision and the history.
    pub follows: bool,
}

/// What the new data directory has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    pub cluster_id: u64,
    /// The revision of the source.
    pub source_revision: i64,
    /// The time of that revision, if the source is a backup.
    pub unix_ms: Option<i64>,
    /// The revision after the bump.
    pub revision: i64,
    pub keys: i64,
    pub leases: usize,
    pub users: usize,
    /// The role of the source, if that was a standby. The new cluster accepts writes.
    pub promoted: Option<Standby>,
    /// The number of members, if the data comes from the data directory of etcd; otherwise 1.
    pub etcd_members: usize,
    /// Sentences for the operator, about data that may be missing.
    pub warnings: Vec<String>,
}

impl Restored {
    /// A warning if the bump has taken the revision beyond what some clients can represent.
    /// `setting` is the option or the variable that chooses the bump.
    pub fn revision_warning(&self, setting: &str) -> Option<String> {
        let limits = [
            (i64::from(i32::MAX), "32 bits"),
            (i64::from(u32::MAX), "32 bits"),
            (1 << f64::MANTISSA_DIGITS, "32 bits or a floating-point number"),
        ];
        let bumped = self.source_revision..self.revision;
        let (_, what) = limits.into_iter().rfind(|(limit, _)| bumped.contains(limit))?;
        Some(format!(
            "the revision {} no longer fits {what}; if a client keeps revisions that way, restore \
             again with a smaller {setting} before clients connect",
            self.revision
        ))
    }
}
