//! The unit of quotas.

use std::ops::{Add, AddAssign, Neg, SubAssign};

use crate::{Mutation, RowRef};

/// Live keys and their bytes, or a change of them.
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

    /// The key whose live version a mutation adds or ends, and that change. Every end has a row in
    /// the event log, also in a large delete, which has no events for watchers.
    pub fn of_mutation(mutation: &Mutation) -> Option<(&[u8], Self)> {
        if let Mutation::SetLive { key, version } = mutation {
            return Some((key, Self::of_row(version.as_row_of(key))));
        }
        let Mutation::LogEvent(event) = mutation else { return None };
        let ended = event.ended.as_ref()?.as_row_of(&event.key);
        Some((&event.key, -Self::of_row(ended)))
    }

    /// The larger keys and the larger bytes of the two.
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
