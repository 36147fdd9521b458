//! Decides the order in which waiting calls get memory.
//!
//! A call that continues a response goes first. Among the other calls, the oldest and the newest
//! alternate. With arrival order alone, a healthy client would wait until each of thousands of
//! stalled clients before it had taken memory and been reset.

use std::collections::BTreeMap;

/// Whether a call that waits has just used memory of the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// The call's client has read the previous part of a response, and gets the next part before
    /// other calls.
    Continues,
    /// The call waits for its first memory.
    Begins,
}

#[derive(Debug)]
pub(super) struct Queue<W> {
    /// The keys of both maps are tickets, which rise in the order of arrival.
    continuing: BTreeMap<u64, W>,
    beginning: BTreeMap<u64, W>,
    last_ticket: u64,
    is_newest_next: bool,
}

impl<W> Default for Queue<W> {
    fn default() -> Self {
        Self {
            continuing: BTreeMap::new(),
            beginning: BTreeMap::new(),
            last_ticket: 0,
            is_newest_next: false,
        }
    }
}

impl<W> Queue<W> {
    /// Returns the ticket with which the waiter can be removed.
    pub(super) fn push(&mut self, turn: Turn, waiter: W) -> u64 {
        self.last_ticket += 1;
        match turn {
            Turn::Continues => self.continuing.insert(self.last_ticket, waiter),
            Turn::Begins => self.beginning.insert(self.last_ticket, waiter),
        };
        self.last_ticket
    }

    pub(super) fn remove(&mut self, ticket: u64) -> Option<W> {
        self.continuing.remove(&ticket).or_else(|| self.beginning.remove(&ticket))
    }

    /// Removes the next waiter that `fits`.
    pub(super) fn pop(&mut self, mut fits: impl FnMut(&W) -> bool) -> Option<W> {
        let mut fitting = |(ticket, waiter): (&u64, &W)| fits(waiter).then_some(*ticket);
        if let Some(ticket) = self.continuing.iter().find_map(&mut fitting) {
            return self.remove(ticket);
        }
        let ticket = if self.is_newest_next {
            self.beginning.iter().rev().find_map(fitting)?
        } else {
            self.beginning.iter().find_map(fitting)?
        };
        self.is_newest_next = !self.is_newest_next;
        self.remove(ticket)
    }
}
