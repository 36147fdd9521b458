//! Random writes, syncs, truncations and crashes, compared with a simple model. A power cut keeps
//! some of the pages that were not synced, in any order.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::select;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::*;

const SEGMENT_BYTES: u64 = 16 << 10;
/// A power cut keeps or loses this many bytes as a whole.
const PAGE_BYTES: usize = 512;
const BASE: LogPosition = LogPosition { index: 1, term: 1 };

#[derive(Debug, Clone)]
enum LogCall {
    /// Appends `count` entries. The first one replaces the entry `back` before the end.
    Append {
        count: u64,
        back: u64,
        bytes: usize,
    },
    Compress,
    Decompress,
    StartSync,
    Sync,
    /// Only the newest `keep` entries are still needed.
    Truncate {
        keep: u64,
    },
    /// The process ends. What it wrote is still in the memory of the kernel.
    Kill,
    PowerCut {
        seed: u64,
    },
    /// Appends until a rollover begins, and cuts the power during the sync of `stage`.
    PowerCutInRollover {
        stage: Stage,
        seed: u64,
    },
}

fn step() -> impl Strategy<Value = LogCall> {
    let append = (1..6u64, 0..9u64, prop_oneof![0..100usize, 0..5000usize, 2000..9000usize]);
    let append = append.prop_map(|(count, back, bytes)| {
        // Most of the time nothing is replaced.
        LogCall::Append { count, back: back.saturating_sub(5), bytes }
    });
    let stage = select(&[Stage::Records, Stage::Header, Stage::Name, Stage::Mark]);
    prop_oneof![
        10 => append,
        2 => Just(LogCall::Compress),
        1 => Just(LogCall::Decompress),
        2 => Just(LogCall::StartSync),
        4 => Just(LogCall::Sync),
        1 => (0..30u64).prop_map(|keep| LogCall::Truncate { keep }),
        1 => Just(LogCall::Kill),
        3 => any::<u64>().prop_map(|seed| LogCall::PowerCut { seed }),
        2 => (stage, any::<u64>()).prop_map(|(stage, seed)| LogCall::PowerCutInRollover { stage, seed }),
    ]
}

/// One state that a log may be in: all entries since its beginning.
#[derive(Debug, Clone, PartialEq)]
struct Held {
    hard_state: HardState,
    entries: Vec<LogEntry>,
}

struct World {
    directory: TempDir,
    log: Option<FileLog>,
    /// The state at the last sync, and the state after each entry since then.
    possible: Vec<Held>,
    /// The bytes of each file at the last sync, by inode.
    durable: HashMap<u64, Vec<u8>>,
    /// The same at the start of a sync of which the log has no result yet.
    started: Option<HashMap<u64, Vec<u8>>>,
    term: u64,
    /// Entries up to here are never replaced.
    committed: u64,
}

impl World {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let ballast = Arc::new(Ballast::new(directory.path(), 0));
        let path = directory.path().join("log");
        let log = FileLog::create_with(&path, BASE, ballast, SEGMENT_BYTES).unwrap();
        let possible = vec![Held { hard_state: log.contents.hard_state, entries: Vec::new() }];
        let mut world = Self {
            directory,
            log: Some(log),
            possible,
            durable: HashMap::new(),
            started: None,
            term: 1,
            committed: BASE.index,
        };
        world.synced();
        world
    }

    fn log(&mut self) -> &mut FileLog {
        self.log.as_mut().unwrap()
    }

    fn newest(&self) -> &Held {
        self.possible.last().unwrap()
    }

    fn run(&mut self, step: &LogCall) {
        match *step {
            LogCall::Append { count, back, bytes } => {
                self.append(count, back, bytes);
                self.finish_rollover();
            }
            LogCall::Compress => {
                self.sync();
                self.log().compress().unwrap();
                self.synced();
            }
            LogCall::Decompress => {
                self.sync();
                drop(self.log.take().unwrap().decompress().unwrap());
                self.open();
            }
            LogCall::StartSync => {
                if self.log().syncs_under_way().unwrap() == 0 {
                    self.started_sync_has_ended();
                    self.log().start_sync().unwrap();
                    self.started = Some(self.read());
                }
            }
            LogCall::Sync => self.sync(),
            LogCall::Truncate { keep } => {
                self.sync();
                let last = BASE.index + self.newest().entries.len() as u64;
                self.committed = self.committed.max(last.saturating_sub(keep));
                let committed = self.committed;
                assert!(self.log().truncate(committed).unwrap() <= committed);
                self.log().retirer.flush().unwrap();
                self.synced();
            }
            LogCall::Kill => {
                self.log = None;
                self.open();
                assert_eq!(self.possible.len(), 1);
            }
            LogCall::PowerCut { seed } => {
                let FileLog { full, active, .. } = self.log();
                assert!(
                    full.iter().all(Segment::is_durable),
                    "only the active segment may be torn"
                );
                let active = active.header().number;
                self.log = None;
                self.lose_pages(active, &mut StdRng::seed_from_u64(seed));
                self.open();
            }
            LogCall::PowerCutInRollover { stage, seed } => {
                self.cut_rollover(stage, &mut StdRng::seed_from_u64(seed));
                self.open();
            }
        }
    }

    fn append(&mut self, count: u64, back: u64, bytes: usize) {
        let last = BASE.index + self.newest().entries.len() as u64;
        let first = (last + 1 - back.min(last)).max(self.committed + 1);
        self.term += u64::from(first <= last);
        // Compressed entries span several pages, too, and some entries do not shrink.
        let mut data = vec![first as u8; bytes];
        StdRng::seed_from_u64(first).fill(&mut data[..bytes * (bytes % 4) / 3]);
        let data = Bytes::from(data);
        let entries = (first..first + count).map(|index| LogEntry {
            index,
            term: self.term,
            kind: 0,
            data: data.clone(),
        });
        let entries: Vec<_> = entries.collect();
        let hard_state = HardState { term: self.term, vote: 1, commit: first - 1 };
        let mut held = self.newest().clone();
        held.hard_state = hard_state;
        held.entries.truncate((first - BASE.index - 1) as usize);
        for entry in &entries {
            held.entries.push(entry.clone());
            self.possible.push(held.clone());
        }
        self.log().append(&LogWrite { entries, hard_state }).unwrap();
    }

    fn finish_rollover(&mut self) {
        if self.log().rollover.is_some() {
            self.log().collect_syncs(Duration::MAX).unwrap();
            self.started_sync_has_ended();
        }
    }

    /// The log has the result of that sync, and its next records say what is durable.
    fn started_sync_has_ended(&mut self) {
        self.durable.extend(self.started.take().into_iter().flatten());
    }

    fn cut_rollover(&mut self, stage: Stage, rng: &mut StdRng) {
        while self.log().rollover.is_none() {
            self.append(2, 0, rng.random_range(0..5000));
        }
        let mut log = self.log.take().unwrap();
        while stage != Stage::Records
            && let Some(done) = log.syncer.take(Duration::MAX).unwrap()
        {
            log.record_sync(done).unwrap();
            self.started_sync_has_ended();
        }
        let mut rollover = log.rollover.take().unwrap();
        let spare = rollover.next.path().to_owned();
        while rollover.stage != stage {
            let FileLog { directory, active, syncer, .. } = &mut log;
            assert!(rollover.advance(directory, active, syncer, Duration::MAX).unwrap());
        }
        let full = log.active.path().to_owned();
        drop(log);
        self.tear(&full, &mut || rng.random());
        let next = rollover.next.path();
        match stage {
            Stage::Records | Stage::Header if rng.random() => {
                let old = self.durable.get(&inode(next)).cloned().unwrap_or_default();
                fs::write(next, old).unwrap();
            }
            Stage::Name if rng.random() => fs::rename(next, spare).unwrap(),
            _ => {}
        }
    }

    fn sync(&mut self) {
        self.log().sync().unwrap();
        self.possible.drain(..self.possible.len() - 1);
        self.synced();
    }

    /// Remembers the bytes that a power cut cannot change.
    fn synced(&mut self) {
        self.durable = self.read();
        self.started = None;
    }

    fn read(&self) -> HashMap<u64, Vec<u8>> {
        self.files().map(|path| (inode(&path), fs::read(path).unwrap())).collect()
    }

    fn files(&self) -> impl Iterator<Item = std::path::PathBuf> {
        let files = fs::read_dir(self.directory.path().join("log")).unwrap();
        files.map(|file| file.unwrap().path())
    }

    /// Loses pages of the active segment; or of the one before it, if the active one is new.
    fn lose_pages(&mut self, active: u64, rng: &mut StdRng) {
        let path =
            |number: u64| self.directory.path().join("log").join(format!("{number:010}.log"));
        let newest = path(active);
        let before = path(active - 1);
        let header = &fs::read(&newest).unwrap()[..Header::BYTES];
        let is_new = self.durable.get(&inode(&newest)).is_none_or(|old| !old.starts_with(header));
        if is_new && before.exists() && rng.random() {
            self.tear(&before, &mut || rng.random());
            self.tear(&newest, &mut || false);
        } else {
            self.tear(&newest, &mut || rng.random());
        }
    }

    /// Keeps the old bytes of each page for which `is_written` returns `false`. The header is
    /// durable since the segment was created.
    fn tear(&self, path: &Path, is_written: &mut dyn FnMut() -> bool) {
        let now = fs::read(path).unwrap();
        let mut torn = self.durable.get(&inode(path)).cloned().unwrap_or_default();
        torn.resize(torn.len().max(if is_written() { now.len() } else { Header::BYTES }), 0);
        torn[..Header::BYTES].copy_from_slice(&now[..Header::BYTES]);
        for (old, new) in torn.chunks_mut(PAGE_BYTES).zip(now.chunks(PAGE_BYTES)) {
            if is_written() {
                let both = old.len().min(new.len());
                old[..both].copy_from_slice(&new[..both]);
            }
        }
        fs::write(path, torn).unwrap();
    }

    /// Opens the log, and checks that it is in one of the possible states.
    fn open(&mut self) {
        let ballast = Arc::new(Ballast::new(self.directory.path(), 0));
        let path = self.directory.path().join("log");
        let mut log = FileLog::open_with(&path, ballast, SEGMENT_BYTES).unwrap();
        let LogStart { hard_state, terms } = log.load().unwrap();
        let base = terms.base().index;
        assert!(base <= self.committed);
        let entries = log.read(base + 1, terms.last().index + 1, u64::MAX).unwrap();
        let gone = (base - BASE.index) as usize;
        let is_found = |held: &Held| {
            held.hard_state == hard_state && held.entries.get(gone..) == Some(&entries)
        };
        let found = self.possible.iter().rposition(is_found);
        let found = found
            .unwrap_or_else(|| panic!("{hard_state:?} {terms:?}, none of {:?}", self.possible));
        self.possible = vec![self.possible.swap_remove(found)];
        self.log = Some(log);
        self.synced();
    }
}

fn inode(path: &Path) -> u64 {
    fs::metadata(path).unwrap().ino()
}

#[test]
fn a_crash_keeps_what_the_second_of_two_background_syncs_has_written() {
    for seed in 0..10 {
        let mut world = World::new();
        for _ in 0..2 {
            world.run(&LogCall::Append { count: 2, back: 0, bytes: 3000 });
            world.log().collect_syncs(Duration::MAX).unwrap();
            world.run(&LogCall::StartSync);
        }
        world.run(&LogCall::PowerCutInRollover { stage: Stage::Mark, seed });
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn a_crash_keeps_what_was_synced_and_the_beginning_of_what_followed(
        steps in proptest::collection::vec(step(), 1..60),
    ) {
        let mut world = World::new();
        for step in steps {
            world.run(&step);
        }
    }
}
