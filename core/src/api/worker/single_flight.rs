//! Lets one of several calls run a job that they all need, while the others wait for its end.
//!
//! A fair mutex is not suitable for this. It is handed to the next waiter, which may be a stream
//! that is not polled because its client does not read. All other calls would then wait for that
//! client.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct SingleFlight {
    is_running: AtomicBool,
    ended: Notify,
}

/// The job counts as running until this guard is dropped.
#[derive(Debug)]
pub(super) struct FlightGuard(Arc<SingleFlight>);

impl SingleFlight {
    /// Returns a guard at once if the job is not running. Otherwise it waits for the job's end, and
    /// returns `None`.
    pub(super) async fn begin_or_wait(self: &Arc<Self>) -> Option<FlightGuard> {
        // The future is created before the swap, so that it also sees a job that ends right after
        // the swap.
        let ended = self.ended.notified();
        if !self.is_running.swap(true, Ordering::SeqCst) {
            return Some(FlightGuard(Arc::clone(self)));
        }
        ended.await;
        None
    }
}

impl Drop for FlightGuard {
    fn drop(&mut self) {
        self.0.is_running.store(false, Ordering::SeqCst);
        self.0.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_waiter_that_is_no_longer_polled_delays_no_other() {
        let job = Arc::<SingleFlight>::default();
        let guard = job.begin_or_wait().now_or_never().flatten().unwrap();
        let mut abandoned = pin!(job.begin_or_wait());
        let mut other = pin!(job.begin_or_wait());
        assert!((&mut abandoned).now_or_never().is_none());
        assert!((&mut other).now_or_never().is_none());
        drop(guard);
        assert!(other.now_or_never().expect("the job has ended").is_none());
        assert!(job.begin_or_wait().now_or_never().flatten().is_some());
    }
}
