//! Measures how long a client has made no progress, so that its memory can be given to calls that
//! wait. A client may pause for any length of time while no other client needs its memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// A stream or connection has stalled after this time without progress.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Measures the time without progress, starting at its first poll. Its owner replaces it with a new
/// timer whenever there is progress.
#[derive(Debug, Default)]
pub struct StallTimer(Option<Running>);

#[derive(Debug)]
struct Running {
    /// The time without progress when `timer` fires.
    stalled: Duration,
    timer: Pin<Box<Sleep>>,
}

impl StallTimer {
    /// Calls `is_over` each second with the time without progress, and becomes ready when it
    /// returns `true`. A late check adds only one second, because the server's own delay is not the
    /// client's fault.
    pub fn poll(&mut self, cx: &mut Context<'_>, is_over: impl Fn(Duration) -> bool) -> Poll<()> {
        let Running { stalled, timer } = self.0.get_or_insert_with(|| Running {
            stalled: CHECK_INTERVAL,
            timer: Box::pin(sleep(CHECK_INTERVAL)),
        });
        loop {
            ready!(timer.as_mut().poll(cx));
            if is_over(*stalled) {
                return Poll::Ready(());
            }
            *stalled += CHECK_INTERVAL;
            timer.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
    }
}
