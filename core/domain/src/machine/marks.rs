//! Time marks: which revision was the newest at which time. The sidecar needs them to keep history
//! for a certain time. They are replicated, so they survive restarts and changes of leader.

use std::sync::Arc;

use crate::Mutation;

/// Marks are at least this far apart.
pub const INTERVAL_MS: i64 = 10_000;
/// Above 4,096 marks, the list is thinned.
const MARKS_MAX: usize = 4096;
/// Thinning removes a mark only if the resulting gap is at most 1/256 of the gap's age. A revision
/// from a day ago is therefore dated to within six minutes, and 4,096 marks cover a century.
const AGE_PER_GAP: i64 = 256;

/// A time in milliseconds since the epoch, and the revision that was the newest then.
pub type Mark = (i64, i64);

/// The marks of a store, in ascending order of time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Marks {
    /// The marks are shared with other threads, so that publishing them neither copies nor compares
    /// them.
    points: Arc<Vec<Mark>>,
}

/// Returns the time of the newest mark whose revision is at most `revision`. Unless the marks were
/// thinned, `revision` was written less than [`INTERVAL_MS`] after that time.
pub fn time_before(points: &[Mark], revision: i64) -> Option<i64> {
    let last = points.partition_point(|(_, marked)| *marked <= revision).checked_sub(1)?;
    points.get(last).map(|(at, _)| *at)
}

impl Marks {
    pub fn restore(points: Vec<Mark>) -> Self {
        Self { points: Arc::new(points) }
    }

    /// The marks, oldest first.
    pub fn points(&self) -> &[Mark] {
        &self.points
    }

    /// The same points, for another thread.
    pub fn shared(&self) -> Arc<Vec<Mark>> {
        Arc::clone(&self.points)
    }

    /// Records that `revision` is the newest at `now`, which is a time on the store's steady clock
    /// (docs/design/replication.md#time). Does nothing unless `now` is at least [`INTERVAL_MS`]
    /// after the newest mark.
    pub fn note(&mut self, now: i64, revision: i64, mutations: &mut Vec<Mutation>) {
        if self.points.last().is_some_and(|(at, _)| now < at.saturating_add(INTERVAL_MS)) {
            return;
        }
        Arc::make_mut(&mut self.points).push((now, revision));
        mutations.push(Mutation::Mark { unix_ms: now, revision });
        // If thinning does not remove enough marks, repeat it with gaps twice as large.
        let mut age_per_gap = AGE_PER_GAP;
        while self.points.len() > MARKS_MAX && age_per_gap > 0 {
            self.thin(age_per_gap, mutations);
            age_per_gap /= 2;
        }
    }

    /// Removes the marks of compacted revisions.
    pub fn forget(&mut self, compacted: i64, mutations: &mut Vec<Mutation>) {
        for &(unix_ms, revision) in self.points() {
            if revision < compacted {
                mutations.push(Mutation::Unmark { unix_ms });
            }
        }
        Arc::make_mut(&mut self.points).retain(|(_, revision)| *revision >= compacted);
    }

    /// Removes each mark whose removal leaves a gap that is at least `age_per_gap` times as old as
    /// it is long. The oldest and the newest mark stay.
    fn thin(&mut self, age_per_gap: i64, mutations: &mut Vec<Mutation>) {
        let Some(&(newest_ms, _)) = self.points.last() else { return };
        let mut kept: Vec<Mark> = Vec::with_capacity(self.points.len());
        for (index, &(unix_ms, revision)) in self.points.iter().enumerate() {
            if let Some(&(previous_ms, _)) = kept.last()
                && let Some(&(next_ms, _)) = self.points.get(index + 1)
            {
                let gap_ms = next_ms.saturating_sub(previous_ms);
                let age_ms = newest_ms.saturating_sub(next_ms);
                if gap_ms <= age_ms / age_per_gap {
                    mutations.push(Mutation::Unmark { unix_ms });
                    continue;
                }
            }
            kept.push((unix_ms, revision));
        }
        *Arc::make_mut(&mut self.points) = kept;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn marks_are_spaced_and_pruned() {
        let mut marks = Marks::default();
        let mut mutations = Vec::new();
        for step in 0..10 {
            marks.note(step * 4_000, step, &mut mutations);
        }
        assert_eq!(marks.points(), [(0, 0), (12_000, 3), (24_000, 6), (36_000, 9)]);
        marks.forget(6, &mut mutations);
        assert_eq!(marks.points(), [(24_000, 6), (36_000, 9)]);
        marks.note(0, 50, &mut mutations);
        assert_eq!(marks.points().len(), 2);
    }

    #[test]
    fn shared_marks_are_copied_only_when_they_change() {
        let mut marks = Marks::restore(vec![(0, 1)]);
        let shared = marks.shared();
        marks.note(INTERVAL_MS - 1, 2, &mut Vec::new());
        assert!(Arc::ptr_eq(&shared, &marks.shared()));
        marks.note(INTERVAL_MS, 3, &mut Vec::new());
        assert_eq!((shared.len(), marks.points().len()), (1, 2));
    }

    /// The distance from the moment `now - window` back to the newest mark at or before that
    /// moment.
    fn lag(marks: &Marks, now: i64, window: i64) -> i64 {
        let moment = now - window;
        let old = marks.points().iter().rev().find(|(at, _)| *at <= moment);
        moment - old.expect("the first mark stays").0
    }

    /// Three months of writes without a compaction: every window still finds a mark close to it.
    #[test]
    fn thinned_marks_are_close_enough_to_any_moment() {
        let mut marks = Marks::default();
        let mut stored = std::collections::BTreeMap::new();
        for step in 0..90 * 24 * 360 {
            let now = step * INTERVAL_MS;
            let mut mutations = Vec::new();
            marks.note(now, step, &mut mutations);
            for mutation in mutations {
                match mutation {
                    Mutation::Mark { unix_ms, revision } => stored.insert(unix_ms, revision),
                    Mutation::Unmark { unix_ms } => stored.remove(&unix_ms),
                    other => panic!("{other:?}"),
                };
            }
            assert!(marks.points().len() <= MARKS_MAX);
            if step % 997 == 0 {
                for window in [0, 60_000, 600_000, 3_600_000, 86_400_000, 604_800_000] {
                    let window = window.min(now);
                    let most = INTERVAL_MS.max(window / AGE_PER_GAP);
                    let lag = lag(&marks, now, window);
                    assert!(lag <= most, "{lag} ms at {now} for {window}");
                }
            }
        }
        assert!(stored.into_iter().eq(marks.points().iter().copied()), "what is stored");
    }

    /// A window of a month moves on: the marks at its end are not all thinned away.
    #[test]
    fn a_long_window_moves_on() {
        let mut marks = Marks::default();
        let window = 30 * 86_400_000;
        let mut compacted = 0;
        for step in 0..60 * 24 * 360 {
            let now = step * INTERVAL_MS;
            marks.note(now, step, &mut Vec::new());
            if step % 360 == 0 && now > window {
                let old = marks.points().iter().rev().find(|(at, _)| *at <= now - window);
                let (at, revision) = *old.expect("the first mark stays");
                compacted = revision;
                marks.forget(compacted, &mut Vec::new());
                assert!(now - window - at <= window / AGE_PER_GAP, "{at} at {now}");
            }
        }
        assert!(compacted > 29 * 24 * 360);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// The number of marks stays bounded, even when the clock jumps.
        #[test]
        fn marks_are_bounded(
            gaps in proptest::collection::vec((0..63_u32, 0..1000_i64), 1..40),
        ) {
            let mut marks = Marks::default();
            let mut now = 0_i64;
            for (scale, step) in gaps {
                for _ in 0..400 {
                    now = now.saturating_add((1_i64 << scale).saturating_mul(step) / 400);
                    marks.note(now, now, &mut Vec::new());
                    prop_assert!(marks.points().len() <= MARKS_MAX);
                }
            }
            prop_assert!(marks.points().is_sorted());
        }
    }
}
