//! Selects the keys that `undo` compares with an earlier revision, and collects them in pages of a
//! bounded size.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::kv::key::successor;
use crate::{KeyRange, RowRef};

/// A page ends once this many bytes were read for it.
pub const PAGE_BYTES: usize = 2 << 20;
/// The overhead that is counted for each key, in addition to its own bytes.
pub const KEY_OVERHEAD_BYTES: usize = 256;

/// Selects the keys that begin with `prefix`, and have `segment` as one of their slash-separated
/// parts. For example, `/registry/` and `shop` select `/registry/pods/shop/a`.
#[derive(Debug, Clone)]
pub struct Scope {
    pub prefix: Bytes,
    /// If this is empty, all keys with the prefix are selected.
    pub segment: Bytes,
}

impl Scope {
    /// The keys with the prefix, from the key `from` on.
    pub fn range(&self, from: Bytes) -> KeyRange {
        KeyRange::with_prefix(self.prefix.clone()).starting_at(from.max(self.prefix.clone()))
    }

    /// Whether the key is selected. A part that ends within the prefix is not compared with the
    /// segment, because it would match in every key.
    pub fn contains(&self, key: &[u8]) -> bool {
        if !key.starts_with(&self.prefix) {
            return false;
        }
        if self.segment.is_empty() {
            return true;
        }
        let mut part_start = 0;
        for part in key.split(|byte| *byte == b'/') {
            let part_end = part_start + part.len();
            if part_end > self.prefix.len() && part == self.segment {
                return true;
            }
            part_start = part_end + 1;
        }
        false
    }
}

/// The second-to-last part of a key. For a Kubernetes object without a namespace, this is its
/// resource: `namespaces` in `/registry/namespaces/shop`.
pub fn resource(key: &[u8]) -> &[u8] {
    key.rsplit(|byte| *byte == b'/').nth(1).unwrap_or_default()
}

/// A key at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    pub key: Bytes,
    pub value: Bytes,
    /// The revision that created the key.
    pub create: i64,
    /// The revision that last changed the key.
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

    /// Adds a row, which must include its value, if it is in the scope. Returns `Break` when the
    /// page is full. Rows outside the scope also count toward the size, which bounds the scan.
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
        self.read_bytes += row.key.len() + row.fields.len() + KEY_OVERHEAD_BYTES;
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
