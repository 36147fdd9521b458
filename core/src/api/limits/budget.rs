//! A budget of memory that requests share. A request that gets no more of it has to work with less.
//!
//! A client never holds more bytes than remain free. So one client gets at most half of the budget,
//! and the next client still gets memory. A budget may guarantee each client a minimum. An eighth
//! is reserved for shares of up to 64 KiB, so that long responses do not block short responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::clients::{Client, Held};

/// A request that waits for memory tries again after this time, even without a notification.
const RETRY: Duration = Duration::from_millis(20);
/// After this time without memory, a request lets the client's next request try, which may need
/// less.
const YIELD_AFTER: Duration = Duration::from_secs(1);
/// A request waits for memory at most this long.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// A share grows in steps of this length. A share of at most one step is short.
const STEP: usize = 64 << 10;
/// An eighth of the budget stays free for short shares.
const FOR_SHORT: usize = 8;

/// The bytes that all shares together may have.
#[derive(Debug)]
pub struct Budget {
    bytes: usize,
    /// Bytes that a client gets even if the others hold everything.
    always: usize,
    of: Held,
    taken: AtomicUsize,
    /// Wakes one request that waits, each time that there is free memory.
    freed: Notify,
}

impl Budget {
    pub fn new(bytes: usize, always: usize, of: Held) -> Arc<Self> {
        Arc::new(Self { bytes, always, of, taken: AtomicUsize::new(0), freed: Notify::new() })
    }

    /// A new share for a request of this client. It has no bytes yet.
    pub fn share(self: &Arc<Self>, client: &Arc<Client>) -> Share {
        Share { budget: Arc::clone(self), client: Arc::clone(client), bytes: 0 }
    }

    /// A new share with these bytes, unless the client would hold more than is free.
    pub fn take(self: &Arc<Self>, client: &Arc<Client>, bytes: usize) -> Option<Share> {
        let mut share = self.share(client);
        share.grow(bytes).then_some(share)
    }
}

/// One request's part of the budget. Its bytes are free again when this is dropped.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    client: Arc<Client>,
    bytes: usize,
}

impl Share {
    /// Takes more bytes. Returns `false`, and takes nothing, if the client would hold more than is
    /// free.
    pub fn grow(&mut self, bytes: usize) -> bool {
        let (taken, held) = (&self.budget.taken, self.client.held(self.budget.of));
        let all = taken.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        let own = held.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        let is_short = self.bytes + bytes <= STEP;
        let reserve = if is_short { 0 } else { self.budget.bytes / FOR_SHORT };
        let free = self.budget.bytes.saturating_sub(all).saturating_sub(reserve);
        let fits = own <= free.max(self.budget.always);
        if fits {
            self.bytes += bytes;
        } else {
            taken.fetch_sub(bytes, Ordering::Relaxed);
            held.fetch_sub(bytes, Ordering::Relaxed);
        }
        fits
    }

    /// Grows this share to at least `bytes`. Returns `false` if there is no memory.
    pub fn reach(&mut self, bytes: usize) -> bool {
        let missing = bytes.saturating_sub(self.bytes);
        missing == 0 || self.grow(missing.next_multiple_of(STEP))
    }

    /// Gives this share exactly `bytes`, even beyond the budget: the memory is in use already.
    pub fn resize(&mut self, bytes: usize) {
        let (mut freed, missing) = (self.another(), bytes.saturating_sub(self.bytes));
        self.budget.taken.fetch_add(missing, Ordering::Relaxed);
        self.client.held(self.budget.of).fetch_add(missing, Ordering::Relaxed);
        freed.bytes = self.bytes.saturating_sub(bytes);
        self.bytes = bytes;
    }

    /// Whether there is memory for buffers that only save time: half of the budget is free, and the
    /// client holds less than a quarter. Slow clients that keep such buffers leave enough for
    /// others.
    pub fn is_ample(&self) -> bool {
        let Budget { bytes, of, taken, .. } = &*self.budget;
        taken.load(Ordering::Relaxed) < bytes / 2
            && self.client.held(*of).load(Ordering::Relaxed) < bytes / 4
    }

    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Another share for the same client, without any bytes.
    pub fn another(&self) -> Self {
        self.budget.share(&self.client)
    }

    /// Waits until this share has grown by `bytes`. The requests of a client queue for memory.
    /// Otherwise a request that has just freed memory would take it again, and starve the other
    /// requests.
    ///
    /// Returns `false` after a minute without memory: the client does not read its responses.
    pub async fn wait_for(&mut self, bytes: usize) -> bool {
        let client = Arc::clone(&self.client);
        let got = timeout(WAIT_MAX, async {
            loop {
                let _first = client.memory_queue.lock().await;
                if timeout(YIELD_AFTER, self.grow_when_free(bytes)).await.is_ok() {
                    return;
                }
            }
        });
        got.await.is_ok()
    }

    async fn grow_when_free(&mut self, bytes: usize) {
        while !self.grow(bytes) {
            // Also polls: the notification may go to a request whose client is at its limit.
            let _late = timeout(RETRY, self.budget.freed.notified()).await;
        }
        // Wakes the next waiting request, because more memory may be free.
        self.budget.freed.notify_one();
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.taken.fetch_sub(self.bytes, Ordering::Relaxed);
            self.client.held(self.budget.of).fetch_sub(self.bytes, Ordering::Relaxed);
            self.budget.freed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::time::sleep;

    use super::*;
    use crate::api::limits::clients::Clients;

    /// Two clients with an address each.
    fn clients() -> [Arc<Client>; 2] {
        let clients = Clients::default();
        [1, 2].map(|last| {
            let address = (Ipv4Addr::new(10, 0, 0, last), 1).into();
            Arc::clone(&clients.connect(address, drop).client)
        })
    }

    #[test]
    fn a_client_gets_half_and_leaves_memory_for_others() {
        let [one, other] = clients();
        let budget = Budget::new(100, 0, Held::Responses);
        let [mut first, mut second] = [(); 2].map(|()| budget.share(&one));
        assert!(first.grow(30) && second.grow(20) && !second.grow(1), "both are of one client");
        let mut third = budget.share(&other);
        assert!(!third.grow(26) && third.grow(25));
        drop((first, second));
        assert!(third.grow(25) && !third.grow(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_does_not_starve_others_of_its_client() {
        let [client, _] = clients();
        let budget = Budget::new(100, 0, Held::Responses);
        let [mut one, mut other] = [(); 2].map(|()| budget.share(&client));
        assert!(one.grow(40));
        let other_has_some = async { assert!(other.wait_for(40).await) };
        let one_always_wants_more = async {
            loop {
                one = one.another();
                assert!(one.wait_for(40).await);
                sleep(RETRY).await;
            }
        };
        tokio::select! {
            biased;
            () = one_always_wants_more => {}
            () = other_has_some => {}
            () = sleep(100 * RETRY) => panic!("one response takes all memory"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_without_memory_lets_a_smaller_one_pass_and_ends_after_a_minute() {
        let [client, _] = clients();
        let budget = Budget::new(100, 0, Held::Responses);
        let [mut unread, mut large, mut small] = [(); 3].map(|()| budget.share(&client));
        assert!(unread.grow(40));
        let (large, small) = tokio::join!(large.wait_for(40), small.wait_for(5));
        assert!(!large && small);
    }

    #[test]
    fn each_client_gets_its_minimum() {
        let [hog, modest] = clients();
        let budget = Budget::new(4, 10, Held::Responses);
        let _all = budget.take(&hog, 10).unwrap();
        let mut share = budget.share(&modest);
        assert!(share.grow(10) && !share.grow(1));
    }

    #[test]
    fn long_responses_leave_memory_for_short_ones_of_the_same_client() {
        let [client, _] = clients();
        let budget = Budget::new(64 << 20, 0, Held::Responses);
        let mut long = budget.share(&client);
        while long.grow(STEP) {}
        assert!(long.bytes > 27 << 20);
        assert!(budget.take(&client, 1 << 20).is_none() && budget.take(&client, STEP).is_some());
    }
}
