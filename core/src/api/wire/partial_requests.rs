//! Bounds the memory of requests that have arrived only in part, over all clients of a member.
//!
//! A request holds a permit while it waits for the rest of its body. It is refused if no byte
//! arrives for 10 s, or if all such requests together hold too much and it is the oldest: a client
//! that works properly finishes a request within milliseconds. A request that arrives in one piece
//! needs no permit.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep};

use crate::api::status::{self, StaticStatus};

/// Bytes that all unfinished requests together may hold, or two requests of the largest allowed
/// size if that is more.
const BYTES_MAX: usize = 64 << 20;
/// Requests that may be unfinished at the same time. A client with 20,000 writes in flight may send
/// all their heads before the first body. Each takes about 8 KiB besides its body.
const REQUESTS_MAX: usize = 24 << 10;
/// Bytes that are charged for each request besides its body.
const REQUEST_BYTES: usize = BYTES_MAX / REQUESTS_MAX;
/// A request whose body stops arriving is refused after this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The unfinished requests of a member.
#[derive(Debug, Default)]
pub struct PartialRequests(Mutex<Unfinished>);

#[derive(Debug, Default)]
struct Unfinished {
    bytes: usize,
    bytes_max: usize,
    newest: u64,
    /// By their numbers, so the oldest is the first.
    requests: BTreeMap<u64, Held>,
}

#[derive(Debug)]
struct Held {
    bytes: usize,
    /// When this is dropped, the request learns that it has lost its permit.
    _permit: oneshot::Sender<Infallible>,
}

/// The permit of one request. It is free again when this is dropped.
#[derive(Debug)]
pub struct Permit {
    partial_requests: Arc<PartialRequests>,
    number: u64,
    bytes: usize,
    lost: oneshot::Receiver<Infallible>,
    silence: Pin<Box<Sleep>>,
}

impl PartialRequests {
    /// `message_bytes_max` is the present limit of one request.
    pub fn permit(self: &Arc<Self>, message_bytes_max: usize) -> Permit {
        let (permit, lost) = oneshot::channel();
        let mut unfinished = self.0.lock();
        unfinished.bytes_max = BYTES_MAX.max(2 * (REQUEST_BYTES + message_bytes_max));
        unfinished.newest += 1;
        let number = unfinished.newest;
        unfinished.requests.insert(number, Held { bytes: 0, _permit: permit });
        drop(unfinished);
        let silence = Box::pin(sleep(TIMEOUT));
        Permit { partial_requests: Arc::clone(self), number, bytes: 0, lost, silence }
    }
}

impl Permit {
    /// More of the body has arrived.
    pub fn renew(&mut self) {
        self.silence.as_mut().reset(Instant::now() + TIMEOUT);
    }

    /// Becomes ready with the reason when the request has to be refused. `body` is the number of
    /// bytes that the request holds.
    pub fn poll_refused(&mut self, body: usize, cx: &mut Context<'_>) -> Poll<StaticStatus> {
        let bytes = REQUEST_BYTES + body;
        if bytes != self.bytes {
            self.bytes = bytes;
            self.partial_requests.0.lock().resize(self.number, bytes);
        }
        if Pin::new(&mut self.lost).poll(cx).is_ready() {
            return Poll::Ready(status::TOO_MUCH_UNFINISHED);
        }
        self.silence.as_mut().poll(cx).map(|()| status::UNFINISHED)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut unfinished = self.partial_requests.0.lock();
        unfinished.resize(self.number, 0);
        unfinished.requests.remove(&self.number);
    }
}

impl Unfinished {
    /// A request now holds `bytes`. While all requests hold too much, the oldest loses its permit.
    fn resize(&mut self, number: u64, bytes: usize) {
        let Some(held) = self.requests.get_mut(&number) else { return };
        self.bytes = self.bytes - held.bytes + bytes;
        held.bytes = bytes;
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.requests.pop_first()
        {
            self.bytes -= oldest.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use super::*;

    fn is_refused(permit: &mut Permit, body: usize) -> Option<StaticStatus> {
        match permit.poll_refused(body, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(reason) => Some(reason),
            Poll::Pending => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_request_is_refused_when_all_hold_too_much() {
        let partial_requests = Arc::new(PartialRequests::default());
        let mut permits = [(); 3].map(|()| partial_requests.permit(1 << 20));
        let third = BYTES_MAX / 3 - REQUEST_BYTES;
        for permit in &mut permits {
            assert_eq!(is_refused(permit, third), None);
        }
        assert_eq!(is_refused(&mut permits[2], third + 3), None);
        assert_eq!(is_refused(&mut permits[0], third), Some(status::TOO_MUCH_UNFINISHED));
        assert_eq!(is_refused(&mut permits[1], 2 * third), None, "there is memory again");
        drop(permits);
        let unfinished = partial_requests.0.lock();
        assert_eq!((unfinished.bytes, unfinished.requests.len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_may_arrive_slowly_but_not_stop_arriving() {
        let partial_requests = Arc::new(PartialRequests::default());
        let mut permit = partial_requests.permit(1 << 20);
        for _ in 0..10 {
            sleep(TIMEOUT * 9 / 10).await;
            assert_eq!(is_refused(&mut permit, 1), None);
            permit.renew();
        }
        let since = Instant::now();
        assert_eq!(poll_fn(|cx| permit.poll_refused(1, cx)).await, status::UNFINISHED);
        assert!(since.elapsed() >= TIMEOUT);
    }
}
