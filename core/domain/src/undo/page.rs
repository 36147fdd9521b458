//! The keys that an undo concerns, in pages of a bounded size.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::kv::key::successor;
use crate::{KeyRange, RowRef};

/// A page reads about 2 MiB, where each key counts 256 bytes more.
pub const PAGE_BYTES: usize = 2 << 20;
pub const KEY_BYTES: usize = 256;

/// The keys with a prefix, of which the segment is a whole part between slashes.
#[derive(Debug, Clone)]
pub struct Scope {
    pub prefix: Bytes,
    /// Empty: all keys with the prefix.
    pub segment: Bytes,
}

impl Scope {
    /// The keys with the prefix, from the key `from` on.
    pub fn range(&self, from: Bytes) -> KeyRange {
        KeyRange::with_prefix(self.prefix.clone()).starting_at(from.max(self.prefix.clone()))
    }

    /// A part that ends within the prefix does not count, because all keys would have it.
    pub fn contains(&self, key: &[u8]) -> bool {
        let mut start = 0;
        let is_segment = |part: &[u8]| {
            let end = start + part.len();
            start = end + 1;
            end > self.prefix.len() && part == self.segment
        };
        key.starts_with(&self.prefix)
            && (self.segment.is_empty() || key.split(|byte| *byte == b'/').any(is_segment))
    }
}

/// The last part but one of a key: the resource of a Kubernetes object that has no namespace.
pub fn resource(key: &[u8]) -> &[u8] {
    key.rsplit(|byte| *byte == b'/').nth(1).unwrap_or_default()
}

/// A key at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    pub key: Bytes,
    pub value: Bytes,
    pub create: i64,
    pub modified: i64,
    pub has_lease: bool,
}

/// Keys in ascending order.
#[derive(Debug, Default)]
pub struct Page {
    pub keys: Vec<Key>,
    /// Where the next page begins; `None` in the last one.
    pub next: Option<Bytes>,
    read_bytes: usize,
}

impl Page {
    pub fn new(keys: Vec<Key>, next: Option<Bytes>) -> Self {
        Self { keys, next, read_bytes: 0 }
    }

    /// Adds a whole row if it is in the scope.
    pub fn add(&mut self, row: RowRef<'_>, scope: &Scope) -> ControlFlow<()> {
        if scope.contains(row.key) {
            let fields = row.fields();
            self.keys.push(Key {
                key: Bytes::copy_from_slice(row.key),
                value: Bytes::copy_from_slice(fields.value),
                create: fields.create,
                modified: fields.modified,
                has_lease: fields.lease != 0,
            });
        }
        self.read_bytes += row.key.len() + row.fields.len() + KEY_BYTES;
        if self.read_bytes < PAGE_BYTES {
            return ControlFlow::Continue(());
        }
        self.next = Some(successor(row.key));
        ControlFlow::Break(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_never_matches_the_prefix() {
        for (prefix, segment, key, expected) in [
            ("/registry/", "registry", "/registry/pods/shop/a", false),
            ("/registry", "registry", "/registry/pods/shop/a", false),
            ("/registry/", "registry", "/registry/pods/registry/a", true),
            ("/registry/", "registry", "/registry/namespaces/registry", true),
            ("/t/registry/", "t", "/t/registry/pods/t1/a", false),
            ("/a/team", "team-a", "/a/team-a/b", true),
            ("/a/team", "-a", "/a/team-a/b", false),
            ("/a/", "", "/b/", false),
        ] {
            let scope = Scope { prefix: prefix.into(), segment: segment.into() };
            assert_eq!(scope.contains(key.as_bytes()), expected, "{scope:?}, {key}");
        }
    }
}
