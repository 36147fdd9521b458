//! Decides when a client that makes no progress loses its memory to those that wait.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// A stream or connection has stalled after this time without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs from its first poll. Its owner replaces it after each progress.
#[derive(Debug, Default)]
pub struct StallTimer(Option<(Duration, Pin<Box<Sleep>>)>);

impl StallTimer {
    /// A timer with a timeout of one second.
    pub fn short() -> Self {
        Self(Some((CHECK_INTERVAL, Box::pin(sleep(CHECK_INTERVAL)))))
    }

    /// Becomes ready when the timeout has passed and the memory `is_needed`. A client may pause for
    /// any time while it harms no other. `is_needed` gets the time without progress.
    pub fn poll(&mut self, cx: &mut Context<'_>, is_needed: impl Fn(Duration) -> bool) -> Poll<()> {
        let (stalled, timer) =
            self.0.get_or_insert_with(|| (STALL_TIMEOUT, Box::pin(sleep(STALL_TIMEOUT))));
        loop {
            ready!(timer.as_mut().poll(cx));
            if is_needed(*stalled) {
                return Poll::Ready(());
            }
            *stalled += CHECK_INTERVAL;
            timer.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
    }
}
