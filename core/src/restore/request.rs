//! The parameters of a restore, and the summary of its result.

use std::path::PathBuf;

use metastore_domain::role::Standby;

use super::backup::{Command, Until};
use crate::source::Access;

/// A *bump* is the amount that a restore adds to the revision. By default, the new revision is
/// derived from the clock (`renew.rs`), and this bump is used if the clock yields too low a
/// revision. It covers more than a week of 1,500 writes a second.
pub const BUMP_REVISION: i64 = 1_000_000_000;

/// Where the data comes from.
#[derive(Debug, Clone)]
pub struct RestoreSource {
    /// A path or a URL: a snapshot file, also a `.gz` or `.zip`; the data directory of a stopped
    /// etcd or metastore; backups; or the client URLs of a running etcd or metastore.
    pub location: String,
    /// The time or revision to restore. Only backups offer a choice.
    pub until: Until,
    /// The file with the private keys for encrypted backups.
    pub identity_file: Option<PathBuf>,
    /// Accepts a snapshot file without a hash, or with a wrong one.
    pub skip_hash_check: bool,
    /// The directory with the log of a stopped etcd, if that is not in its data directory.
    pub wal_dir: Option<PathBuf>,
    /// The command to suggest to the operator if `until` matches several states.
    pub command: Command,
    /// The credentials for a running source.
    pub access: Access,
}

impl RestoreSource {
    /// Whether `location` consists of the client URLs of a running cluster.
    pub fn names_running_cluster(location: &str) -> bool {
        let scheme = location.split_once("://").map_or("", |(scheme, _)| scheme);
        ["http", "https"].iter().any(|it| scheme.eq_ignore_ascii_case(it))
    }
}

#[derive(Debug, Clone)]
pub struct Request {
    pub source: RestoreSource,
    /// The amount to add to the revision, after which all history counts as compacted. 0 keeps the
    /// revision and the history. `None` chooses an amount that exceeds the revisions of earlier
    /// restores.
    pub bump_revision: Option<i64>,
    /// The new cluster becomes a standby, which is a live read-only copy of the running source. It
    /// keeps the revision and the history.
    pub follows: bool,
}

/// A summary of the new data directory.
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
    /// Set if the source was a standby. The restore has promoted it, so the new cluster accepts
    /// writes.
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
        // The limits of signed and unsigned 32-bit integers, and of exact integers in a double.
        let limits = [
            (i64::from(i32::MAX), "32 bits"),
            (i64::from(u32::MAX), "32 bits"),
            (1 << f64::MANTISSA_DIGITS, "32 bits or a floating-point number"),
        ];
        // The warning names the highest limit that the bump has crossed.
        let bumped = self.source_revision..self.revision;
        let (_, what) = limits.into_iter().rfind(|(limit, _)| bumped.contains(limit))?;
        Some(format!(
            "the revision {} no longer fits {what}; if a client keeps revisions that way, restore \
             again with a smaller {setting} before clients connect",
            self.revision
        ))
    }
}
