//! Lets the logins of one caller, which is a user at an address, proceed one at a time.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::hashers::BUSY;
use super::throttle::Caller;
use crate::api::limits::TooMany;

/// How many logins of one user from one address may wait for their turn.
const WAITING_MAX: usize = 4096;

/// The lock that the logins of one caller share. A login may proceed while it holds the lock.
type Turn = Arc<tokio::sync::Mutex<()>>;

/// The callers that have logins in flight.
#[derive(Default)]
pub(super) struct Turns(Mutex<HashMap<Caller, InFlight>>);

/// The logins in flight of one caller.
#[derive(Default)]
struct InFlight {
    turn: Turn,
    logins: usize,
}

/// Counts one login among the logins in flight of its caller, until it is dropped.
pub(super) struct Ticket<'t> {
    turns: &'t Turns,
    caller: Caller,
    pub(super) turn: Turn,
}

impl Turns {
    /// Registers a login, which must then lock [`Ticket::turn`]. Fails if too many logins of the
    /// caller are waiting.
    pub(super) fn enter(&self, caller: Caller) -> Result<Ticket<'_>, TooMany> {
        let mut turns = self.0.lock();
        let InFlight { turn, logins } = turns.entry(caller).or_default();
        if *logins >= WAITING_MAX {
            return Err(BUSY);
        }
        *logins += 1;
        Ok(Ticket { turns: self, caller, turn: Arc::clone(turn) })
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut turns = self.turns.0.lock();
        if let Some(in_flight) = turns.get_mut(&self.caller)
            && in_flight.logins > 1
        {
            in_flight.logins -= 1;
        } else {
            turns.remove(&self.caller);
        }
    }
}
