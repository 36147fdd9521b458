//! Reads a client's bytes in short bursts, and yields between them.
//!
//! The HTTP/2 library reads as long as bytes are there, and only then are the requests served.
//! Without yielding, a flood of requests would be in memory as a whole, and delay the other clients
//! of the thread.
//!
//! tokio's cooperative budget gives a task 128 steps before the task must yield. A burst ends when
//! they are spent.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

use tokio::task::coop;

/// A read of 8 to 16 KiB takes a step for each 4 frames in it. So a burst has some hundred small
/// requests, which take a few milliseconds, or up to 512 KiB of large ones. Large requests must
/// leave the socket quickly, because small ones wait behind them there.
const FRAMES_PER_STEP: usize = 4;
const STEPS_MIN: usize = 4;
const STEPS_MAX: usize = 32;

/// Spends the steps for a read that contained `frames` frames.
pub(super) fn spend(cx: &mut Context<'_>, frames: usize) {
    // The read itself has taken one step.
    for _ in 1..(frames / FRAMES_PER_STEP).clamp(STEPS_MIN, STEPS_MAX) {
        if let Poll::Ready(step) = coop::poll_proceed(cx) {
            step.made_progress();
        }
    }
}

/// Polls a write without spending steps. The library writes after it has read, when no step may be
/// left, so a client that keeps sending would get no responses.
pub(super) fn free_of_charge<T>(
    cx: &mut Context<'_>,
    write: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    pin!(coop::unconstrained(poll_fn(write))).poll(cx)
}
