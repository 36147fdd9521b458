//! The calls of one client that wait for permits (`permits.rs`) in one lane.
//!
//! A call that times out or is cancelled does not remove itself. It stays in the list as an
//! *abandoned* call, until [`WaitList::remove_abandoned`] finds it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::oneshot;

use super::clients::Client;
use super::lanes::Lane;

/// Urgent calls are served before the other calls of their client.
#[derive(Debug, Clone, Copy)]
pub enum Priority {
    Urgent,
    Normal,
}

#[derive(Debug)]
pub(super) struct WaitingCall<P> {
    /// The number of permits that the call needs.
    pub(super) count: usize,
    pub(super) sender: oneshot::Sender<P>,
}

impl<P> WaitingCall<P> {
    fn is_abandoned(&self) -> bool {
        self.sender.is_closed()
    }
}

/// `P` is the type of the permit that a call receives.
#[derive(Debug)]
pub(super) struct WaitList<P> {
    pub(super) client: Arc<Client>,
    urgent: VecDeque<WaitingCall<P>>,
    normal: VecDeque<WaitingCall<P>>,
}

impl<P> WaitList<P> {
    pub(super) fn new(client: &Arc<Client>) -> Self {
        Self { client: Arc::clone(client), urgent: VecDeque::new(), normal: VecDeque::new() }
    }

    fn len(&self) -> usize {
        self.urgent.len() + self.normal.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push(&mut self, priority: Priority, call: WaitingCall<P>) {
        match priority {
            Priority::Urgent => self.urgent.push_back(call),
            Priority::Normal => self.normal.push_back(call),
        }
    }

    /// The number of permits that the next call needs, or `None` if the list is empty.
    pub(super) fn permits_for_next_call(&self) -> Option<usize> {
        self.urgent.front().or(self.normal.front()).map(|call| call.count)
    }

    /// Removes the next call, and sends it `permit`. The error returns a permit that no call has
    /// received.
    pub(super) fn send_to_next_call(&mut self, permit: P) -> Result<(), P> {
        match self.urgent.pop_front().or_else(|| self.normal.pop_front()) {
            Some(call) => call.sender.send(permit),
            None => Err(permit),
        }
    }

    /// Removes abandoned calls from the front of the list, or from the whole list if more than half
    /// of its calls are abandoned. Returns the number removed.
    pub(super) fn remove_abandoned(&mut self, lane: Lane) -> usize {
        let listed = self.len();
        // Unlike the list, the client's counter does not include abandoned calls.
        let still_waiting = self.client.waiting_for_permit.of(lane).load(Relaxed);
        let are_most_abandoned = listed > 2 * still_waiting;
        for calls in [&mut self.urgent, &mut self.normal] {
            if are_most_abandoned {
                calls.retain(|call| !call.is_abandoned());
            } else {
                let abandoned = calls.iter().take_while(|call| call.is_abandoned()).count();
                calls.drain(..abandoned);
            }
        }
        listed - self.len()
    }
}
