//! Holds the memory of a long request, from its first bytes until the last reference to the message
//! is dropped.
//!
//! A request is granted the memory for its whole length at once, so it can always finish. While it
//! waits for the grant, it is charged only for the bytes that the client could send within its
//! initial flow-control window or socket buffer.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use super::window::Widened;
use crate::api::limits::{MemoryKind, STALL_TIMEOUT, Share, StallTimer, Turn};
use crate::api::status::{self, StaticStatus};

/// A request waits for memory at most this long.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The stall timer restarts each time that this many bytes have arrived, so a client cannot keep
/// its memory by sending single bytes.
const PROGRESS_BYTES: usize = 16 << 10;

pub(super) struct RequestMemory {
    granted: Share,
    /// The wait for the grant, which yields `None` after a timeout. The field is `None` once the
    /// wait is over.
    wait: Option<BoxFuture<'static, Option<Share>>>,
    /// The charge for the bytes that have arrived while the request waits.
    incoming: Share,
    /// The bytes that the whole request needs.
    pub len: usize,
    /// Keeps the HTTP/2 windows wide while the rest of the request arrives.
    pub widened: Option<Widened>,
    stall: StallTimer,
    since_progress: usize,
}

impl RequestMemory {
    /// Asks for `len` bytes for the client of `share`.
    pub(super) fn request(share: &Share, len: usize) -> Box<Self> {
        let mut granted = share.of_kind(MemoryKind::Requests).for_message(len);
        let wait = if granted.grow(len) {
            None
        } else {
            // The wait consumes a second empty share, which later replaces `granted`.
            let wait = timeout(WAIT_MAX, granted.empty_like().wait_for(len, Turn::Begins));
            Some(wait.map(|outcome| outcome.ok().flatten()).boxed())
        };
        let incoming = share.of_kind(MemoryKind::EarlyRequestBytes).for_message(len);
        let stall = StallTimer::default();
        Box::new(Self { granted, wait, incoming, len, widened: None, stall, since_progress: 0 })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Waits for the grant, and meanwhile charges the `held` bytes that have arrived. Fails if
    /// these do not fit into the budget, or after [`WAIT_MAX`].
    pub(super) fn poll_granted(
        &mut self,
        cx: &mut Context<'_>,
        held: usize,
    ) -> Poll<Result<(), StaticStatus>> {
        let Some(wait) = &mut self.wait else { return Poll::Ready(Ok(())) };
        let polled = wait.poll_unpin(cx);
        let uncharged = held.saturating_sub(self.incoming.bytes());
        if polled.is_pending() && uncharged > 0 && !self.incoming.grow(uncharged) {
            return Poll::Ready(Err(status::TOO_MANY_REQUESTS));
        }
        let granted = ready!(polled);
        self.wait = None;
        self.incoming.resize(0);
        self.granted = granted.ok_or(status::TOO_MANY_REQUESTS)?;
        Poll::Ready(Ok(()))
    }

    pub(super) fn record_arrival(&mut self, bytes: usize) {
        self.since_progress += bytes;
        if self.since_progress >= PROGRESS_BYTES {
            self.since_progress = 0;
            self.stall = StallTimer::default();
        }
    }

    /// Becomes ready when the request has stalled while other requests wait for memory.
    pub(super) fn poll_stalled(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.stall
            .poll(cx, |stalled| stalled >= STALL_TIMEOUT && self.granted.is_needed_by_others())
    }

    /// Resizes the grant to the length of the complete `message`, and keeps it for as long as the
    /// message exists.
    pub(super) fn attach(mut self, message: Bytes) -> Bytes {
        self.granted.resize(message.len());
        self.granted.attach(message)
    }
}
