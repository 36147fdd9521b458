//! What is known about the number of live keys in a *segment*, which is a range of keys that
//! `gaps.rs` tracks.

use metastore_domain::{Fault, KeyRange};

use crate::store::engine::Cursor;

/// Counting the keys of a segment stops at this number. The segment is counted again after that
/// many of its keys were deleted.
const COUNTED_MAX: u64 = 64;

/// The number of live keys in a segment, including the changes of the write that is being prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyCount {
    /// The segment has been empty since this revision.
    EmptySince(i64),
    /// One or more.
    Exactly(u64),
    /// A lower bound. When it reaches 0, the segment must be counted again.
    AtLeast(u64),
}

impl KeyCount {
    pub(super) const UNCOUNTED: Self = Self::AtLeast(0);

    pub(super) const fn one_more(self) -> Self {
        match self {
            Self::EmptySince(_) => Self::Exactly(1),
            Self::Exactly(keys) => Self::Exactly(keys + 1),
            Self::AtLeast(keys) => Self::AtLeast(keys + 1),
        }
    }

    pub(super) const fn one_less(self, revision: i64) -> Self {
        match self {
            Self::Exactly(1) => Self::EmptySince(revision),
            Self::Exactly(keys) => Self::Exactly(keys - 1),
            Self::AtLeast(keys) => Self::AtLeast(keys.saturating_sub(1)),
            // A delete contradicts the count, so the segment is counted again.
            Self::EmptySince(_) => Self::UNCOUNTED,
        }
    }

    /// The number after the delete of a key that may not have existed. It is only a lower bound, so
    /// the segment must be counted before it can become part of a gap.
    pub(super) const fn at_most_one_less(self) -> Self {
        match self {
            Self::Exactly(keys) | Self::AtLeast(keys) => Self::AtLeast(keys.saturating_sub(1)),
            Self::EmptySince(_) => self,
        }
    }

    /// The keys of two segments together.
    pub(super) fn plus(self, other: Self) -> Self {
        match (self, other) {
            (Self::EmptySince(a), Self::EmptySince(b)) => Self::EmptySince(a.max(b)),
            (Self::EmptySince(_), keys) | (keys, Self::EmptySince(_)) => keys,
            (Self::Exactly(a), Self::Exactly(b)) => Self::Exactly(a + b),
            (Self::Exactly(a) | Self::AtLeast(a), Self::Exactly(b) | Self::AtLeast(b)) => {
                Self::AtLeast(a + b)
            }
        }
    }

    pub(super) const fn is_empty_at(self, revision: i64) -> bool {
        matches!(self, Self::EmptySince(since) if since <= revision)
    }
}

/// Counts the keys of `range`, up to [`COUNTED_MAX`]. `cursor` must not have passed any of them.
pub(super) fn count_keys(
    cursor: &mut dyn Cursor,
    range: &KeyRange,
    revision: i64,
) -> Result<KeyCount, Fault> {
    if cursor.row().is_some_and(|(key, _)| key < range.start()) {
        cursor.seek(range.start())?;
    }
    let mut keys = 0;
    while cursor.row().is_some_and(|(key, _)| range.contains(key)) {
        keys += 1;
        if keys == COUNTED_MAX {
            return Ok(KeyCount::AtLeast(keys));
        }
        cursor.advance()?;
    }
    Ok(if keys == 0 { KeyCount::EmptySince(revision) } else { KeyCount::Exactly(keys) })
}
