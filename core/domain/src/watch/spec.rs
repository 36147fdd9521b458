//! The range and the filters of a watch, and the ids of watchers, streams and groups.

use crate::KeyRange;

/// Identifies a watcher within one worker thread, which never reuses an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatcherId(pub u64);

/// Identifies a client's watch stream. While its buffer is full, all of its watchers wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub usize);

/// Identifies a group of watchers with the same [`Spec`]. The id may be reused once the group is
/// empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub(super) usize);

/// The range and the filters of a watch. Watchers with the same ones form a group, for which events
/// are encoded once.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Spec {
    pub range: KeyRange,
    /// etcd's filter NOPUT.
    pub skip_puts: bool,
    /// etcd's filter NODELETE.
    pub skip_deletes: bool,
    pub prev_kv: bool,
}

impl Spec {
    /// Whether the filters let the event pass. The key is not checked.
    pub fn wants(&self, is_delete: bool) -> bool {
        if is_delete { !self.skip_deletes } else { !self.skip_puts }
    }

    /// Whether the key is in the range and the filters let the event pass, for a single watch.
    /// [`super::Registry::find`] checks the ranges of many watches at once.
    pub fn covers(&self, key: &[u8], is_delete: bool) -> bool {
        self.wants(is_delete) && self.range.contains(key)
    }
}
