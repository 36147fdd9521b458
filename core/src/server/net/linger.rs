//! The timeout of a lingering close of HTTP/1. Most clients read a response only after they have
//! sent their whole request, so the socket is read until the client stops sending.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use metastore_messages::web::LINGER;
use tokio::time::{Instant, Sleep, sleep};

use crate::api::limits::Share;

/// The limit for a client that keeps sending.
const LINGER_MAX: Duration = Duration::from_secs(30);

pub(super) struct Linger {
    timeout: Pin<Box<Sleep>>,
    deadline: Instant,
    /// Covers the bytes that wait in the socket.
    _memory: Share,
}

impl Linger {
    pub(super) fn begin(memory: Share) -> Self {
        let deadline = Instant::now() + LINGER_MAX;
        Self { timeout: Box::pin(sleep(LINGER)), deadline, _memory: memory }
    }

    /// Bytes have arrived. Returns `false` after the deadline.
    pub(super) fn extend(&mut self) -> bool {
        let now = Instant::now();
        self.timeout.as_mut().reset(self.deadline.min(now + LINGER));
        now < self.deadline
    }

    pub(super) fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.timeout.as_mut().poll(cx)
    }
}
