//! Determines the order in which the members stop in a migration, and whose data is converted.
//!
//! The members are sorted by name. The *first* ones stop until exactly a quorum remains. From then
//! on, an entry is committed only if every remaining member has stored it. The next member, the
//! *converter*, makes a linearizable read to catch up, and stops. Its log therefore has every
//! committed entry, whichever member was the leader, and the *last* members have no quorum.

use std::fmt;

use super::record::{Member, Record};

pub(super) fn quorum(members: usize) -> usize {
    members / 2 + 1
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    First,
    Converter,
    Last,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    pub first: Vec<String>,
    pub converter: String,
    pub last: Vec<String>,
}

impl Order {
    /// `members` must be sorted by name.
    pub(crate) fn of(members: &[Member]) -> Self {
        let mut names = members.iter().map(|member| member.name.clone());
        let spare = members.len().saturating_sub(quorum(members.len()));
        Self {
            first: names.by_ref().take(spare).collect(),
            converter: names.next().unwrap_or_default(),
            last: names.collect(),
        }
    }

    pub(super) fn position(&self, name: &str) -> Position {
        if name == self.converter {
            Position::Converter
        } else if self.first.iter().any(|first| first == name) {
            Position::First
        } else {
            Position::Last
        }
    }

    /// The members in `running` that must stop next: those with the earliest position.
    pub(super) fn next_to_stop(&self, running: &[String]) -> Vec<String> {
        let at = |position| {
            let names = running.iter().filter(|name| self.position(name) == position);
            names.cloned().collect::<Vec<_>>()
        };
        let groups = [Position::First, Position::Converter, Position::Last].map(at);
        groups.into_iter().find(|group| !group.is_empty()).unwrap_or_default()
    }
}

pub(crate) fn own_position(record: &Record) -> Position {
    Order::of(&record.sources).position(&record.name)
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.first.iter().chain([&self.converter]).chain(&self.last);
        write!(
            f,
            "The members stop in this order: {}. The data of {} is then converted.",
            all.cloned().collect::<Vec<_>>().join(", "),
            self.converter
        )
    }
}
