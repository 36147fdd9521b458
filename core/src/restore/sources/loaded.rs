//! The types that all kinds of sources share: why a source is loaded, and the result of loading it.

use crate::store::Store;
use crate::store::etcd::read::Description;

/// Why a source is loaded, which determines how much of it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::restore) enum Purpose {
    /// Only the current keys are needed, so the store may lack the history.
    LiveKeys,
    /// The history is needed too.
    History,
    /// The history is needed, and the source must be a cluster that a standby (a live copy) can
    /// follow.
    Standby,
    /// The history and the description of etcd's database are needed. Missing writes cause only a
    /// warning, and no lock is written to the object store.
    Inspection,
}

/// An open store in the scratch directory. It contains the member list of its source, unless the
/// source is etcd.
pub(in crate::restore) struct Loaded {
    pub store: Store,
    pub origin: Origin,
    /// Sentences for the operator, about data that may be missing.
    pub warnings: Vec<String>,
}

/// Metadata about the source that is not part of its rows.
#[derive(Debug, Clone)]
pub struct Origin {
    pub kind: OriginKind,
    pub cluster_id: Option<u64>,
    pub member_id: Option<u64>,
    /// The time of the restored state, if the source is a backup.
    pub unix_ms: Option<i64>,
    /// The revision that the last `etcdutl snapshot restore --bump-revision` set, if the source is
    /// a snapshot.
    pub bump: Option<i64>,
    /// The description of etcd's database, which is read only for an inspection.
    pub etcd: Option<Description>,
    /// The number of members, if the data comes from the data directory of etcd; otherwise 1.
    pub etcd_members: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OriginKind {
    Directory,
    Backup,
    EtcdDirectory,
    EtcdSnapshot,
}

impl From<OriginKind> for Origin {
    fn from(kind: OriginKind) -> Self {
        Self {
            kind,
            cluster_id: None,
            member_id: None,
            unix_ms: None,
            bump: None,
            etcd: None,
            etcd_members: 1,
        }
    }
}
