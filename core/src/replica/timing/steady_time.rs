//! The steady time, which is the store's own clock (docs/design/replication.md#time). A change of
//! the wall clock does not move it.
//!
//! A new store starts at the wall-clock time. From then on, steady time passes only while the
//! consensus loop runs, and not while the store is down or the process is suspended. History
//! therefore never appears older than it is.
//!
//! Steady time is stored in *marks*. A mark records which revision was the newest at a given steady
//! time, and a restart continues from the newest mark:
//!
//! ```text
//! what happens   opened, 10 ms pass   a crash, an hour passes   opened, 20 ms pass
//! steady time    500 .......... 510   -                         500 .......... 520
//! ```
//!
//! In this example the newest mark is at 500. No mark was written at 510, so after the crash the
//! time is 500 again.

/// The clock by which this member stamps proposals.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SteadyTime {
    now_ms: i64,
    /// The monotonic clock at the last [`Self::advance`]; `None` before the first one.
    advanced_at: Option<i64>,
    /// The most time that one [`Self::advance`] adds, however long the loop was paused.
    step_max_ms: i64,
}

impl SteadyTime {
    /// Continues from the newest mark. Without one it begins with the time of day, `unix_ms`.
    pub(crate) fn open(newest_mark: Option<i64>, unix_ms: i64, step_max_ms: i64) -> Self {
        let now_ms = newest_mark.unwrap_or(unix_ms);
        Self { now_ms, advanced_at: None, step_max_ms }
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Adds the time that has passed since the previous call, unless `is_paused` is set. The
    /// consensus loop calls this in each iteration.
    pub(crate) fn advance(&mut self, monotonic_ms: i64, is_paused: bool) {
        let before = self.advanced_at.replace(monotonic_ms).unwrap_or(monotonic_ms);
        let step_max_ms = if is_paused { 0 } else { self.step_max_ms };
        let passed = monotonic_ms.saturating_sub(before).clamp(0, step_max_ms);
        self.now_ms = self.now_ms.saturating_add(passed);
    }

    /// Adopts the time of a mark that was just applied, so that all members agree on the age of
    /// history.
    pub(crate) fn set_to_mark(&mut self, mark_ms: i64) {
        self.now_ms = mark_ms;
    }

    /// Replaces [`Self::set_to_mark`] on the leader that stamped the mark. The clock goes back by
    /// the time that it took to apply the mark.
    ///
    /// The clock never jumps forward here. An earlier mark may have set it back since this mark was
    /// stamped, and a jump would make the entries that were stamped in between look too old.
    pub(crate) fn set_back_to_own_mark(&mut self, mark_ms: i64) {
        self.now_ms = self.now_ms.min(mark_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_MAX: i64 = 1000;

    fn opened(newest_mark: Option<i64>, unix_ms: i64) -> SteadyTime {
        SteadyTime::open(newest_mark, unix_ms, STEP_MAX)
    }

    /// Runs the loop at these times of the monotonic clock.
    fn run(time: &mut SteadyTime, monotonic_ms: impl IntoIterator<Item = i64>) -> i64 {
        monotonic_ms.into_iter().for_each(|at| time.advance(at, false));
        time.now_ms()
    }

    #[test]
    fn a_new_store_begins_with_the_time_of_day_and_an_old_one_with_its_newest_mark() {
        for (newest_mark, unix_ms, expected) in [
            (None, 7_000, 7_000),
            (Some(5_000), 7_000, 5_000),
            // The wall clock was set back while the store was down.
            (Some(5_000), 1_000, 5_000),
        ] {
            assert_eq!(opened(newest_mark, unix_ms).now_ms(), expected);
        }
    }

    #[test]
    fn time_passes_with_the_loop_and_from_its_first_iteration_on() {
        let mut time = opened(Some(5_000), 0);
        assert_eq!(run(&mut time, [70_000]), 5_000, "the machine has been up for long");
        assert_eq!(run(&mut time, [70_100, 70_200, 70_250]), 5_250);
    }

    #[test]
    fn a_process_that_is_stopped_does_not_age_its_history() {
        let mut time = opened(Some(5_000), 0);
        assert_eq!(run(&mut time, [0, 100]), 5_100);
        assert_eq!(run(&mut time, [3_600_000]), 5_100 + STEP_MAX);
    }

    #[test]
    fn time_never_goes_back_by_itself() {
        let mut time = opened(Some(5_000), 0);
        assert_eq!(run(&mut time, [500, 400, 300]), 5_000);
        assert_eq!(run(&mut time, [310]), 5_010);
    }

    /// The age of a mark is the time that has passed since it was applied here.
    #[test]
    fn a_mark_sets_the_time() {
        for (name, mark) in [
            ("made here, two seconds ago", 4_000),
            ("by a leader whose time went on while ours was down", 90_000),
            ("by a leader that was down while our time went on", 5_500),
        ] {
            let mut time = opened(Some(2_000), 0);
            run(&mut time, (0..=40).map(|tick| tick * 100));
            assert_eq!(time.now_ms(), 6_000);
            time.set_to_mark(mark);
            assert_eq!(time.now_ms(), mark, "{name}");
            assert_eq!(run(&mut time, [4_100, 4_250]), mark + 250, "{name}");
        }
    }
}
