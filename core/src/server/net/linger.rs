//! The timer for a lingering close of an HTTP/1 connection.
//!
//! Closing a socket with unread input resets the connection, and the client loses the response.
//! Most clients read a response only after they have sent their whole request. So the server
//! discards input until the client has been silent for `LINGER`, or until `LINGER_MAX` has passed.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use metastore_messages::web::LINGER;
use tokio::time::{Instant, Sleep, sleep};

use crate::api::limits::Share;

/// The total time after which the socket is closed even if the client keeps sending.
const LINGER_MAX: Duration = Duration::from_secs(30);

pub(super) struct Linger {
    timeout: Pin<Box<Sleep>>,
    deadline: Instant,
    /// The charge to the memory budget for the bytes that wait in the socket.
    _memory: Share,
}

impl Linger {
    pub(super) fn begin(memory: Share) -> Self {
        let deadline = Instant::now() + LINGER_MAX;
        Self { timeout: Box::pin(sleep(LINGER)), deadline, _memory: memory }
    }

    /// Restarts the timeout, because bytes have arrived. Returns `false` if the deadline has
    /// passed.
    pub(super) fn extend(&mut self) -> bool {
        let now = Instant::now();
        self.timeout.as_mut().reset(self.deadline.min(now + LINGER));
        now < self.deadline
    }

    pub(super) fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.timeout.as_mut().poll(cx)
    }
}
