use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::*;

const NOW: i64 = 1_000_000;

/// A name, (newest, compacted) revision, the policy in (revisions, seconds), the target.
type Row = (&'static str, (i64, i64), (i64, u64), Option<i64>);

fn keeping(keep_revisions: i64, keep_duration: Duration) -> CompactionSettings {
    let (settings, _warnings) = crate::read_with([], []).unwrap();
    CompactionSettings { keep_revisions, keep_duration, ..settings.sidecar.compaction }
}

/// Marks are (age in seconds, revision), oldest first.
fn check(marks: &[(i64, i64)], rows: &[Row]) {
    let marks = marks
        .iter()
        .map(|(age, revision)| TimeMark { unix_ms: NOW - age * 1000, revision: *revision });
    let mut history = History { marks: marks.collect(), ..History::default() };
    for (name, (revision, compacted), (keep_revisions, keep_seconds), expected) in rows {
        history.revision = *revision;
        history.compacted_revision = *compacted;
        let settings = keeping(*keep_revisions, Duration::from_secs(*keep_seconds));
        assert_eq!(target(&history, &settings, NOW), *expected, "{name}");
    }
}

#[test]
fn by_revisions_only() {
    check(
        &[(300, 400), (200, 600), (100, 800)],
        &[
            ("a new store", (1, 0), (1, 0), None),
            ("fewer than kept", (50, 0), (100, 0), None),
            ("as many as kept", (100, 0), (100, 0), None),
            ("revision 1 is the empty store", (101, 0), (100, 0), None),
            ("two more than kept", (102, 0), (100, 0), Some(2)),
            ("many more than kept", (1000, 300), (100, 0), Some(900)),
            ("compacted already", (1000, 900), (100, 0), None),
            ("compacted by a client", (1000, 950), (100, 0), None),
            ("as many as there can be", (1000, 0), (i64::MAX, 0), None),
        ],
    );
}

#[test]
fn by_revisions_and_time() {
    check(
        &[(300, 400), (200, 600), (100, 800)],
        &[
            ("no mark old enough", (1000, 0), (100, 301), None),
            ("the mark of the moment", (1000, 0), (100, 200), Some(600)),
            ("the mark before it", (1000, 0), (100, 199), Some(600)),
            ("time keeps more", (1000, 0), (100, 250), Some(400)),
            ("count keeps more", (1000, 0), (500, 60), Some(500)),
            ("all marks old", (1000, 0), (100, 1), Some(800)),
            ("nothing new", (1000, 400), (100, 250), None),
            ("longer than time goes", (1000, 0), (1, u64::MAX), None),
        ],
    );
    check(&[], &[("no mark at all", (1000, 0), (100, 60), None)]);
}

#[test]
fn marks_of_wall_clocks_that_were_set() {
    let back = [(150, 400), (50, 600), (120, 700), (20, 800)];
    check(&back, &[("back", (1000, 0), (100, 110), Some(700))]);
    check(&[(-50, 900)], &[("the future", (1000, 0), (1, 60), None)]);
}

#[test]
fn what_a_compaction_removes() {
    for (compacted, target, expected) in [(0, 4000, 3999), (1, 4000, 3999), (10, 12, 2), (9, 5, 0)]
    {
        let history = History { compacted_revision: compacted, ..History::default() };
        assert_eq!(removed(&history, target), expected, "from {compacted} to {target}");
    }
}

/// A store that makes marks as core does, and knows when each revision was written.
struct Store {
    random: TestRng,
    now_ms: i64,
    /// When each revision from 2 on was written.
    written: Vec<i64>,
    compacted: i64,
    marks: Vec<TimeMark>,
}

const MARK_INTERVAL_MS: i64 = 10_000;

impl Store {
    fn new(seed: u64) -> Self {
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        Self { random, now_ms: 1_000_000, written: Vec::new(), compacted: 0, marks: Vec::new() }
    }

    fn below(&mut self, bound: i64) -> i64 {
        self.random.random_range(0..bound)
    }

    fn revision(&self) -> i64 {
        FIRST_REVISION + i64::try_from(self.written.len()).unwrap()
    }

    /// When a revision became the newest one.
    fn written_at(&self, revision: i64) -> i64 {
        let index = usize::try_from(revision - FIRST_REVISION - 1).ok();
        index.and_then(|index| self.written.get(index)).copied().unwrap_or(0)
    }

    /// Lets a random time pass, and then writes in nine of ten cases.
    fn step(&mut self) {
        self.now_ms += match self.below(20) {
            0 => self.below(3_600_000),
            1..5 => self.below(15_000),
            _ => self.below(500),
        };
        if self.below(10) == 0 {
            return;
        }
        self.written.push(self.now_ms);
        let mark = TimeMark { unix_ms: self.now_ms, revision: self.revision() };
        let last = self.marks.last().map_or(i64::MIN, |last| last.unix_ms);
        if self.now_ms >= last.saturating_add(MARK_INTERVAL_MS) {
            self.marks.push(mark);
        }
    }

    /// The history in core's response: its marks, and a last one for the newest revision.
    fn history(&self) -> History {
        let revision = self.revision();
        let newest = TimeMark { unix_ms: self.written_at(revision), revision };
        History {
            revision,
            compacted_revision: self.compacted,
            marks: self.marks.iter().copied().chain([newest]).collect(),
            now_ms: self.now_ms,
            ..History::default()
        }
    }

    /// The newest revision at a moment.
    fn newest_at(&self, moment_ms: i64) -> i64 {
        let mut newest = FIRST_REVISION;
        while newest < self.revision() && self.written_at(newest + 1) <= moment_ms {
            newest += 1;
        }
        newest
    }

    fn compact(&mut self, keep_revisions: i64, window_ms: i64, seed: u64) {
        let settings =
            keeping(keep_revisions, Duration::from_millis(window_ms.try_into().unwrap()));
        let Some(target) = target(&self.history(), &settings, self.now_ms) else { return };
        assert!(
            target > self.compacted.max(FIRST_REVISION),
            "seed {seed}: {target} is compacted already"
        );
        assert!(target <= self.revision() - keep_revisions, "seed {seed}: the newest are kept");
        let ideal = self.newest_at(self.now_ms - window_ms);
        // Every revision from `ideal` on was the newest at some moment of the window.
        assert!(target <= ideal, "seed {seed}: {target} goes, of the window is {ideal}");
        self.compacted = target;
        self.marks.retain(|mark| mark.revision >= target);
    }

    /// Only revisions that were written within ten seconds after a mark stay longer than they must.
    fn check_lag(&self, window_ms: i64, seed: u64) {
        // The newest revision is always kept.
        let ideal =
            self.newest_at(self.now_ms - window_ms).min(self.revision() - 1).max(FIRST_REVISION);
        let lag_ms = self.written_at(ideal) - self.written_at(self.compacted.max(FIRST_REVISION));
        assert!(
            self.compacted.max(FIRST_REVISION) >= ideal || lag_ms < MARK_INTERVAL_MS,
            "seed {seed}: {} is left, {ideal} could be",
            self.compacted
        );
    }
}

#[test]
fn the_whole_window_stays_and_little_else() {
    for seed in 0..300 {
        let mut store = Store::new(seed);
        let window_ms = 1 + store.below(600_000);
        for _ in 0..400 {
            store.step();
            if store.below(5) == 0 {
                store.compact(1, window_ms, seed);
                store.check_lag(window_ms, seed);
            }
        }
    }
}

/// Core removes some marks when there are many, and settings change.
#[test]
fn the_whole_window_stays_when_marks_are_missing() {
    for seed in 0..300 {
        let mut store = Store::new(seed);
        for _ in 0..400 {
            store.step();
            if store.below(20) == 0 {
                let kept = (0..store.marks.len()).map(|_| store.below(2) == 0).collect::<Vec<_>>();
                let mut kept = kept.into_iter();
                store.marks.retain(|_| kept.next().unwrap());
            }
            if store.below(5) == 0 {
                let keep_revisions = 1 + store.below(50);
                let window_ms = 1 + store.below(600_000);
                store.compact(keep_revisions, window_ms, seed);
            }
        }
    }
}

#[test]
fn a_member_keeps_what_its_sidecar_kept_and_what_was_set_for_its_core() {
    let sent = Retention { auto_compact: true, keep_revisions: 100, ..Retention::default() };
    for (variable, sent, expected) in [
        (None, None, Some(100_000)),
        (None, Some(sent), Some(100)),
        (None, Some(Retention { auto_compact: false, ..sent }), None),
        (Some(("METASTORE_AUTO_COMPACT", "false")), Some(sent), None),
        (Some(("METASTORE_KEEP_REVISIONS", "500")), Some(sent), Some(500)),
        (Some(("METASTORE_KEEP_REVISIONS", "5")), Some(sent), Some(100)),
    ] {
        let variables = variable.map(|(name, value)| (name.into(), value.into()));
        let core = crate::review(variables, crate::read_file).settings;
        let call = sent.map(|sent| ObserveRequest { retention: Some(sent), ..Default::default() });
        let found = of_member(&core, call.as_ref());
        assert_eq!(found.auto_compact.then_some(found.keep_revisions), expected, "{variable:?}");
        assert!(!of_member(&core, Some(&ObserveRequest::default())).auto_compact, "nothing sent");
    }
}
