//! The queue of lines for one output of the log. A separate thread writes them, so a program that
//! stops reading the log delays no other thread. Lines that do not fit into the queue, or that the
//! output refuses, are dropped and counted.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use tracing::Level;

/// Ordinary lines may fill the queue up to this size, and errors and audit lines up to twice this.
const BYTES_MAX: usize = 1 << 20;

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// The lines that all outputs have dropped since the start.
pub(crate) fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

pub(super) fn count_dropped_line() {
    DROPPED.fetch_add(1, Ordering::Relaxed);
}

#[derive(Clone)]
pub(super) struct Line {
    pub level: Level,
    pub is_audit: bool,
    pub text: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Line>,
    bytes: usize,
    is_writing: bool,
    dropped: Dropped,
}

/// The dropped lines that the log has not reported yet.
#[derive(Debug, Default, PartialEq, Eq)]
struct Dropped {
    lines: u64,
    /// The audit lines among them.
    audit_lines: u64,
}

impl State {
    fn count_dropped(&mut self, line: &Line) {
        count_dropped_line();
        self.dropped.lines += 1;
        if line.is_audit {
            self.dropped.audit_lines += 1;
        }
    }
}

impl Queue {
    pub(super) fn push(&self, line: Line) {
        let is_important = line.is_audit || line.level == Level::ERROR;
        let bytes_max = if is_important { 2 * BYTES_MAX } else { BYTES_MAX };
        let mut state = self.state.lock();
        if state.bytes >= bytes_max {
            state.count_dropped(&line);
            return;
        }
        state.bytes += line.text.len();
        state.lines.push_back(line);
        self.changed.notify_all();
    }

    /// Passes each line to `write`, which returns whether it has succeeded. Never returns.
    pub(super) fn drain(&self, mut write: impl FnMut(&Line) -> bool) {
        loop {
            let line = self.pop();
            // Dropped lines are reported only after a successful write. An output that keeps
            // failing would drop the report too, and so cause another report.
            if !write(&line) {
                self.state.lock().count_dropped(&line);
            } else if let Some(Dropped { lines, audit_lines }) = self.take_dropped() {
                tracing::warn!(
                    target: "audit",
                    lines,
                    audit_lines,
                    "log lines were dropped because an output failed or was not read in time"
                );
            }
        }
    }

    fn pop(&self) -> Line {
        let mut state = self.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.bytes -= line.text.len();
                state.is_writing = true;
                return line;
            }
            state.is_writing = false;
            self.changed.notify_all();
            self.changed.wait(&mut state);
        }
    }

    /// Returns and resets the counts of dropped lines, but only if there are any and the queue is
    /// empty.
    fn take_dropped(&self) -> Option<Dropped> {
        let mut state = self.state.lock();
        if state.lines.is_empty() && state.dropped.lines > 0 {
            Some(std::mem::take(&mut state.dropped))
        } else {
            None
        }
    }

    /// Waits until all lines are written, and drops those that are left at the `deadline`.
    pub(super) fn flush(&self, deadline: Instant) {
        let mut state = self.state.lock();
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        self.changed.wait_while_until(&mut state, is_busy, deadline);
        state.bytes = 0;
        for line in std::mem::take(&mut state.lines) {
            state.count_dropped(&line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(level: Level, is_audit: bool) -> Line {
        Line { level, is_audit, text: vec![b'x'; BYTES_MAX / 2] }
    }

    #[test]
    fn errors_and_audit_lines_have_space_when_other_lines_are_dropped() {
        let queue = Queue::default();
        (0..3).for_each(|_| queue.push(line(Level::WARN, false)));
        queue.push(line(Level::ERROR, false));
        (0..2).for_each(|_| queue.push(line(Level::INFO, true)));
        let levels = [(); 4].map(|()| queue.pop().level);
        assert_eq!(levels, [Level::WARN, Level::WARN, Level::ERROR, Level::INFO]);
        assert_eq!(queue.take_dropped(), Some(Dropped { lines: 2, audit_lines: 1 }));
    }

    #[test]
    fn after_a_flush_that_timed_out_the_last_error_is_next() {
        let queue = Queue::default();
        (0..5).for_each(|_| queue.push(line(Level::INFO, true)));
        queue.flush(Instant::now());
        queue.push(line(Level::ERROR, false));
        assert_eq!(queue.pop().level, Level::ERROR);
        assert_eq!(queue.take_dropped(), Some(Dropped { lines: 5, audit_lines: 5 }));
    }
}
