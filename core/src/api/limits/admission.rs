//! The results of checking a call against the rate limits: it is admitted at once, gets a
//! reservation for a later time, or is refused.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::clients::Client;
use super::lanes::Lane;
use super::limiter::{self, Rate};

/// The refusal of a call that exceeds a rate limit, or for which there is no capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooMany {
    /// After this time the same call would be accepted, unless other calls arrive meanwhile.
    pub again_after: Duration,
}

/// An admitted call, with the byte rate limits to which its request and response are charged.
#[derive(Debug, Default)]
pub struct Admission {
    /// The limits that may delay or refuse calls, if there are any.
    pub(super) enforced: Option<Arc<[Arc<Rate>]>>,
    /// Trial rules only count what they would delay or refuse.
    pub(super) trial: Option<Arc<[Arc<Rate>]>>,
}

impl Admission {
    /// Charges bytes of the request. A rule that limits each client separately finds this client's
    /// account by `slot_index`.
    pub(super) fn charge_request(&self, client: &Client, bytes: usize) {
        for rates in [&self.enforced, &self.trial] {
            let Some(rates) = rates else { continue };
            rates.iter().for_each(|rate| rate.charge_request(client.slot_index, bytes));
        }
    }

    /// Charges bytes of the response.
    pub fn charge_response(&self, client: &Client, bytes: usize) {
        for rates in [&self.enforced, &self.trial] {
            let Some(rates) = rates else { continue };
            let now = limiter::now();
            rates.iter().for_each(|rate| rate.charge_response(client.slot_index, bytes, now));
        }
    }
}

/// The right of a delayed call to start at the time `at`. The call is already charged to the rate
/// limits, and dropping the reservation before that time refunds the charge.
#[derive(Debug)]
pub struct Reservation {
    pub at: Instant,
    pub(super) rates: Arc<[Arc<Rate>]>,
    bytes: usize,
    waiting: Waiting,
}

impl Reservation {
    pub(super) fn new(
        client: &Arc<Client>,
        rates: &Arc<[Arc<Rate>]>,
        bytes: usize,
        wait: Duration,
    ) -> Self {
        rates.iter().for_each(|rate| rate.wait_begins(client.slot_index));
        let waiting = Waiting::for_rate_limit(client);
        Self { at: Instant::now() + wait, rates: Arc::clone(rates), bytes, waiting }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let slot_index = self.waiting.client.slot_index;
        let is_due = Instant::now() >= self.at;
        for rate in self.rates.iter() {
            rate.wait_ends(slot_index);
            if !is_due {
                rate.refund_abandoned(slot_index, self.bytes);
            }
        }
    }
}

/// Counts a call of a client as waiting until this is dropped.
#[derive(Debug)]
pub(super) struct Waiting {
    client: Arc<Client>,
    /// The lane in which the call waits for a slot in the proposal queue, or `None` if it waits for
    /// a rate limit.
    lane: Option<Lane>,
}

impl Waiting {
    fn for_rate_limit(client: &Arc<Client>) -> Self {
        client.waiting.fetch_add(1, Ordering::Relaxed);
        Self { client: Arc::clone(client), lane: None }
    }

    pub(super) fn for_permit(client: &Arc<Client>, lane: Lane) -> Self {
        client.waiting.fetch_add(1, Ordering::Relaxed);
        client.waiting_for_permit.of(lane).fetch_add(1, Ordering::Relaxed);
        Self { client: Arc::clone(client), lane: Some(lane) }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.client.waiting.fetch_sub(1, Ordering::Relaxed);
        if let Some(lane) = self.lane {
            self.client.waiting_for_permit.of(lane).fetch_sub(1, Ordering::Relaxed);
        }
    }
}
