//! Paces the scans of the event log, so that watchers share them and other tasks get to run.
//!
//! A watcher *resumes* if it starts at an old revision, as after a reconnection. Its events are
//! then read by a *scan* of the event log, which runs in short steps called *passes*.
//!
//! etcd's Go client resumes each watch only after the previous watch was created. If each scan
//! began at once, a worker would read the same events again and again, each time for a few
//! watchers. [`Pacing`] therefore inserts a pause after a scan. Watchers that resume during the
//! scan or the pause wait for the end of the pause, and then share the next scan. Other lagging
//! watchers do not wait, unless they share a stream with a waiting watcher.
//!
//! [`run_then_yield`] gives the other tasks of the thread time between two passes.

use std::collections::HashSet;
use std::time::Duration;

use metastore_domain::watch::StreamId;
use tokio::time::Instant;

/// The pause is this multiple of the time that the scan has wasted on unneeded events.
const PAUSE_FACTOR: u32 = 8;
/// A shorter pause is left out: timers count in milliseconds.
const PAUSE_MIN: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The longest pause if no watcher has resumed during the scan.
const QUIET_PAUSE_MAX: Duration = Duration::from_millis(10);
/// If a yield returns sooner than this, the other tasks of the thread have no work.
const IDLE_TURN: Duration = Duration::from_micros(20);

#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// Streams on which a watcher has resumed during the scan, or during the pause after it.
    resumed_streams: HashSet<StreamId>,
    /// The time that the scan has taken for events that no watcher needed.
    wasted_time: Duration,
    /// The end of the current pause, or `None` if there is no pause.
    pause_end: Option<Instant>,
}

impl Pacing {
    /// Records that a watcher of the stream has started at an old revision.
    pub(super) fn note_resumed(&mut self, stream: StreamId, is_scanning: bool) {
        if is_scanning || self.pause_end.is_some() {
            self.resumed_streams.insert(stream);
        }
    }

    pub(super) fn forget(&mut self, stream: StreamId) {
        self.resumed_streams.remove(&stream);
    }

    /// Whether the lagging watchers of the stream wait for the end of the pause.
    pub(super) fn delays(&self, stream: StreamId) -> bool {
        self.pause_end.is_some() && self.resumed_streams.contains(&stream)
    }

    pub(super) fn pause_end(&self) -> Option<Instant> {
        self.pause_end
    }

    /// Ends the pause if its time is over.
    pub(super) fn before_pass(&mut self, now: Instant) {
        if self.pause_end.is_some_and(|pause_end| pause_end <= now) {
            self.pause_end = None;
            self.resumed_streams.clear();
        }
    }

    /// Records that a pass has spent `wasted_time` on events that no watcher needed. After the last
    /// pass of a scan, `is_scanning` is false, and a pause begins unless one is already running.
    pub(super) fn after_pass(&mut self, wasted_time: Duration, is_scanning: bool, now: Instant) {
        self.wasted_time += wasted_time;
        if is_scanning {
            return;
        }
        // The time of this scan is reset even if it causes no pause.
        let pause = PAUSE_FACTOR * std::mem::take(&mut self.wasted_time);
        if self.pause_end.is_some() {
            return;
        }
        let longest = if self.resumed_streams.is_empty() { QUIET_PAUSE_MAX } else { PAUSE_MAX };
        if pause < PAUSE_MIN {
            self.resumed_streams.clear();
        } else {
            self.pause_end = Some(now + pause.min(longest));
        }
    }
}

/// Runs a pass, and then yields to the other tasks of the thread for as long as the pass took, or
/// until they have no work. A pass takes milliseconds, and a connection reads little each time that
/// it is polled. So with only one yield between passes, requests would pile up in their sockets.
pub(super) async fn run_then_yield<T>(pass: impl FnOnce() -> T) -> T {
    let since = Instant::now();
    let result = pass();
    let until = Instant::now() + since.elapsed();
    loop {
        let began = Instant::now();
        tokio::task::yield_now().await;
        let now = Instant::now();
        if now >= until || now - began < IDLE_TURN {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_a_pass_a_busy_task_gets_as_much_time() {
        // The clock moves at the first poll.
        let work = |ms| _ = tokio::time::advance(Duration::from_millis(ms)).now_or_never();
        let since = Instant::now();
        run_then_yield(|| work(10)).await;
        assert_eq!(since.elapsed().as_millis(), 10, "no other task has work");
        let busy = tokio::spawn(async move {
            loop {
                work(1);
                tokio::task::yield_now().await;
            }
        });
        run_then_yield(|| work(10)).await;
        busy.abort();
        assert!((30..33).contains(&since.elapsed().as_millis()), "{:?}", since.elapsed());
    }

    #[test]
    fn only_streams_that_resume_during_a_scan_or_its_pause_wait() {
        let mut pacing = Pacing::default();
        let now = Instant::now();
        let ms = Duration::from_millis;
        let held = |pacing: &Pacing| [0, 1, 2].map(|stream| pacing.delays(StreamId(stream)));
        pacing.note_resumed(StreamId(0), false);
        pacing.after_pass(ms(500), false, now);
        assert_eq!((pacing.pause_end(), held(&pacing)), (Some(now + QUIET_PAUSE_MAX), [false; 3]));
        pacing.before_pass(now + QUIET_PAUSE_MAX);

        pacing.after_pass(ms(10), true, now);
        pacing.note_resumed(StreamId(1), true);
        assert_eq!(held(&pacing), [false; 3]);
        pacing.after_pass(ms(10), false, now);
        pacing.note_resumed(StreamId(2), false);
        pacing.before_pass(now + ms(159));
        assert_eq!(held(&pacing), [false, true, true]);
        pacing.before_pass(now + ms(160));
        assert_eq!(held(&pacing), [false; 3]);
    }
}
