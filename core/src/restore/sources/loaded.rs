//! What is asked of a source, and the store that it has become.

use crate::store::Store;
use crate::store::etcd::read::Description;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::restore) enum Purpose {
    /// The store may lack the history.
    LiveKeys,
    History,
    /// With the history, from a source that a standby can follow.
    Standby,
    /// With the history and the description. Missing writes are a warning, and no lock is stored.
    Inspection,
}

/// An open store in the scratch directory. It has the members of its source, unless that is etcd.
pub(in crate::restore) struct Loaded {
    pub store: Store,
    pub origin: Origin,
    /// Sentences for the operator, about data that may be missing.
    pub warnings: Vec<String>,
}

/// What the source says of itself beside its rows.
#[derive(Debug, Clone)]
pub struct Origin {
    pub kind: OriginKind,
    pub cluster_id: Option<u64>,
    pub member_id: Option<u64>,
    /// The time of the moment, if the source is a backup.
    pub unix_ms: Option<i64>,
    /// The revision of the last bump by `etcdutl`, if the source is a snapshot.
    pub bump: Option<i64>,
    /// Of etcd's database, if it is inspected.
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
