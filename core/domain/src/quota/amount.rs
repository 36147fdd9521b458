//! The quantity that quotas limit: a number of keys and their bytes.

use std::ops::{Add, AddAssign, Neg, SubAssign};

use crate::{Mutation, RowRef};

/// A number of live keys and their bytes, or a change in these numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    pub keys: i64,
    pub bytes: i64,
}

impl Amount {
    pub const ZERO: Self = Self { keys: 0, bytes: 0 };

    pub fn of_row(row: RowRef<'_>) -> Self {
        Self { keys: 1, bytes: row.logical_bytes() }
    }

    /// If the mutation adds or ends a live version, returns its key and the change in usage.
    ///
    /// A replaced or deleted version is subtracted through its row in the event log. That row
    /// always exists, even in a large delete that creates no events for watchers.
    pub fn of_mutation(mutation: &Mutation) -> Option<(&[u8], Self)> {
        if let Mutation::SetLive { key, version } = mutation {
            return Some((key, Self::of_row(version.as_row_of(key))));
        }
        let Mutation::LogEvent(event) = mutation else { return None };
        let ended = event.ended.as_ref()?.as_row_of(&event.key);
        Some((&event.key, -Self::of_row(ended)))
    }

    /// The maximum of each field.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self { keys: self.keys.max(other.keys), bytes: self.bytes.max(other.bytes) }
    }
}

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { keys: self.keys + other.keys, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Neg for Amount {
    type Output = Self;

    fn neg(self) -> Self {
        Self { keys: -self.keys, bytes: -self.bytes }
    }
}

impl SubAssign for Amount {
    fn sub_assign(&mut self, other: Self) {
        *self += -other;
    }
}
