//! Ranges of keys, as requests name them.

use bytes::{BufMut, Bytes, BytesMut};

/// A range of keys, as etcd's fields `key` and `range_end` describe it ([`Self::from_wire`]).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KeyRange {
    start: Bytes,
    end: End,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum End {
    /// Just the key at `start`.
    Single,
    Before(Bytes),
    Unbounded,
}

impl KeyRange {
    /// Interprets etcd's fields. An empty `range_end` selects the single key `key`, and `"\0"`
    /// selects every key from `key` on. Any other value selects `[key, range_end)`, which is empty
    /// if it is inverted.
    pub fn from_wire(key: Bytes, range_end: Bytes) -> Self {
        let end = match range_end.as_ref() {
            [] => End::Single,
            [0] => End::Unbounded,
            _ => End::Before(range_end),
        };
        Self { start: key, end }
    }

    pub fn single(key: Bytes) -> Self {
        Self { start: key, end: End::Single }
    }

    /// Keys from `start` up to, not including, `end`; without one, all from `start` on.
    pub fn between(start: Bytes, end: Option<Bytes>) -> Self {
        Self { start, end: end.map_or(End::Unbounded, End::Before) }
    }

    /// Keys from `first` to `last`, both included.
    pub fn spanning(first: Bytes, last: &[u8]) -> Self {
        Self { start: first, end: End::Before(successor(last)) }
    }

    /// The keys that begin with `prefix`.
    pub fn with_prefix(prefix: Bytes) -> Self {
        // The end is the prefix without its trailing 0xff bytes, with its last byte incremented. If
        // no byte is left, the range is unbounded.
        let mut end = prefix.to_vec();
        while end.last() == Some(&u8::MAX) {
            end.pop();
        }
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        Self::between(prefix, (!end.is_empty()).then(|| end.into()))
    }

    /// Every key there is.
    pub fn all() -> Self {
        Self { start: Bytes::new(), end: End::Unbounded }
    }

    /// The same range with a new start, for continuing a read after a page.
    pub fn starting_at(&self, start: Bytes) -> Self {
        Self { start, end: self.end.clone() }
    }

    /// The same keys, with bounds that are [`detached`] from their buffer.
    pub fn detached(&self) -> Self {
        let end = match &self.end {
            End::Before(end) => End::Before(detached(end)),
            End::Single | End::Unbounded => self.end.clone(),
        };
        Self { start: detached(&self.start), end }
    }

    /// The key, if the range is a single key.
    pub fn as_single(&self) -> Option<&Bytes> {
        match self.end {
            End::Single => Some(&self.start),
            End::Before(_) | End::Unbounded => None,
        }
    }

    pub fn start(&self) -> &Bytes {
        &self.start
    }

    /// The exclusive end of the range. It is `None` both for an unbounded range and for a single
    /// key, so check [`Self::as_single`] first.
    pub fn end(&self) -> Option<&Bytes> {
        match &self.end {
            End::Before(end) => Some(end),
            End::Single | End::Unbounded => None,
        }
    }

    pub fn is_empty(&self) -> bool {
        matches!(&self.end, End::Before(end) if *end <= self.start)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Single => key == self.start,
            End::Before(end) => self.start.as_ref() <= key && key < end.as_ref(),
            End::Unbounded => self.start.as_ref() <= key,
        }
    }

    /// The `range_end` that a client would have sent.
    pub fn wire_end(&self) -> Bytes {
        match &self.end {
            End::Single => Bytes::new(),
            End::Before(end) => end.clone(),
            End::Unbounded => Bytes::from_static(b"\0"),
        }
    }
}

/// Copies a key out of the buffer of its request. A key that is kept would otherwise keep the whole
/// buffer in memory.
pub fn detached(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// The first key after `key`.
pub fn successor(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &'static str, end: &'static str) -> KeyRange {
        KeyRange::from_wire(Bytes::from_static(key.as_bytes()), Bytes::from_static(end.as_bytes()))
    }

    #[test]
    fn a_key_without_an_end_holds_only_itself() {
        assert!(range("a", "").contains(b"a"));
        assert!(!range("a", "").contains(b"a\0"));
    }

    #[test]
    fn an_end_of_zero_has_no_bound() {
        assert!(range("b", "\0").contains(b"zz"));
        assert!(!range("b", "\0").contains(b"a"));
    }

    #[test]
    fn an_inverted_range_is_empty() {
        assert!(range("b", "a").is_empty());
        assert!(range("b", "b").is_empty());
        assert!(!range("b", "c").is_empty());
        assert!(!range("b", "a").contains(b"b"));
    }
}
