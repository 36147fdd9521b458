//! The results of admission control: a call is admitted at once, gets a reservation, or is refused.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::clients::Client;
use super::lanes::Lane;
use super::limiter::{self, Rate};

/// A call comes too often, or there is no memory to let it wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooMany {
    /// After this time the same call would be accepted, if no other comes.
    pub again_after: Duration,
}

/// An admitted call, with the rules about bytes to which its request and response are charged.
#[derive(Debug, Default)]
pub struct Admission {
    pub(super) enforced: Option<Arc<[Arc<Rate>]>>,
    pub(super) trial: Option<Arc<[Arc<Rate>]>>,
}

impl Admission {
    pub(super) fn charge_request(&self, client: &Client, bytes: usize) {
        for rates in [&self.enforced, &self.trial] {
            let Some(rates) = rates else { continue };
            rates.iter().for_each(|rate| rate.charge_request(client.number, bytes));
        }
    }

    /// Charges bytes of the response.
    pub fn charge(&self, client: &Client, bytes: usize) {
        for rates in [&self.enforced, &self.trial] {
            let Some(rates) = rates else { continue };
            let now = limiter::now();
            rates.iter().for_each(|rate| rate.charge(client.number, bytes, now));
        }
    }
}

/// Admission at the time `at`. Dropping the reservation before that time refunds its charge.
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
        rates.iter().for_each(|rate| rate.wait_begins(client.number));
        let waiting = Waiting::for_rate_limit(client);
        Self { at: Instant::now() + wait, rates: Arc::clone(rates), bytes, waiting }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let number = self.waiting.client.number;
        let is_due = Instant::now() >= self.at;
        for rate in self.rates.iter() {
            rate.wait_ends(number);
            if !is_due {
                rate.refund(number, self.bytes);
            }
        }
    }
}

/// Counts a call of a client as waiting while this lives.
#[derive(Debug)]
pub(super) struct Waiting {
    client: Arc<Client>,
    /// Where the call waits for a permit. `None`: it waits for a rate limit.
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
