//! What the log on disk keeps, and how it tells a crash from damage.

use std::fs;
use std::path::PathBuf;

use bytes::Bytes;
use metastore_domain::fault::FaultKind;
use tempfile::TempDir;

use super::*;

/// A few entries fill a segment.
const SEGMENT_BYTES: u64 = 1 << 10;
const BASE: LogPosition = LogPosition { index: 1, term: 1 };

struct TestDir(TempDir);

impl TestDir {
    fn new() -> (Self, FileLog) {
        let dir = Self(tempfile::tempdir().unwrap());
        let ballast = Arc::new(Ballast::new(dir.0.path(), 0));
        let log = FileLog::create_with(&dir.path(), BASE, ballast, SEGMENT_BYTES).unwrap();
        (dir, log)
    }

    /// A log of several segments: entries 2 to 100, each in a record of its own, and all synced.
    fn filled() -> (Self, FileLog) {
        let (dir, mut log) = Self::new();
        for index in 2..=100 {
            append(&mut log, &[entry(index, 1)]);
            log.sync().unwrap();
        }
        (dir, log)
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("log")
    }

    fn open(&self) -> Result<FileLog, Fault> {
        let ballast = Arc::new(Ballast::new(self.0.path(), 0));
        FileLog::open_with(&self.path(), ballast, SEGMENT_BYTES)
    }

    /// Files with this ending, in order.
    fn files(&self, ending: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> =
            entries.filter(|path| path.extension().unwrap() == ending).collect();
        files.sort();
        files
    }

    fn newest(&self) -> PathBuf {
        self.files("log").pop().unwrap()
    }
}

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry { index, term, kind: 0, data: Bytes::from(format!("{index}@{term}")) }
}

fn append(log: &mut FileLog, entries: &[LogEntry]) {
    let hard_state = log.contents.hard_state;
    // On a busy machine the segments would grow.
    log.last_sync_us = 0;
    log.append(&LogWrite { entries: entries.to_vec(), hard_state }).unwrap();
    if log.rollover.is_some() {
        log.collect_syncs(Duration::MAX).unwrap();
    }
}

fn entries(log: &FileLog) -> Vec<LogEntry> {
    let terms = &log.contents.terms;
    log.read(terms.base().index + 1, terms.last().index + 1, u64::MAX).unwrap()
}

fn list(from: u64, to: u64, term: u64) -> Vec<LogEntry> {
    (from..=to).map(|index| entry(index, term)).collect()
}

fn assert_names(fault: &Fault, path: &Path) {
    assert_eq!(fault.kind, FaultKind::Corrupt, "{fault}");
    assert!(fault.detail.starts_with(path.to_str().unwrap()), "{fault} does not name {path:?}");
}

#[test]
fn a_log_comes_back_as_it_was_written() {
    let (dir, mut log) = TestDir::new();
    assert_eq!(entries(&log), []);
    let hard_state = HardState { term: 2, vote: 3, commit: 2 };
    append(&mut log, &list(2, 4, 1));
    log.append(&LogWrite { entries: vec![entry(3, 2)], hard_state }).unwrap();
    log.sync().unwrap();
    drop(log);

    let mut log = dir.open().unwrap();
    assert_eq!(entries(&log), [entry(2, 1), entry(3, 2)]);
    let start = log.load().unwrap();
    assert_eq!((start.hard_state, start.terms.base()), (hard_state, BASE));
    assert_eq!(start.terms.last(), LogPosition { index: 3, term: 2 });
}

#[test]
fn a_full_segment_grows_while_the_disk_hangs() {
    let (_dir, mut log) = TestDir::new();
    let (disk_works, waits) = std::sync::mpsc::channel::<()>();
    let waits = Arc::new(parking_lot::Mutex::new(waits));
    log.syncer = Syncer::start(log.active.path(), move |file, end| {
        waits.lock().recv().ok();
        syncer::sync(file, end)
    })
    .unwrap();
    append(&mut log, &[entry(2, 1)]);
    log.start_sync().unwrap();
    log.pacing.record_start(clock::monotonic_us() - SLOW_SYNC_US.cast_signed());
    let mut last = 2;
    while log.active.end() < 3 * SEGMENT_BYTES {
        last += 1;
        append(&mut log, &[entry(last, 1)]);
    }
    assert!(log.full.is_empty() && log.syncs_under_way().unwrap() == 1);
    drop(disk_works);
    log.sync().unwrap();
    append(&mut log, &[entry(last + 1, 1)]);
    assert_eq!(log.full.len(), 1);
    assert_eq!(log.read(2, last + 2, u64::MAX).unwrap().len() as u64, last);
}

#[test]
fn a_rollover_defers_writes_and_a_crash_at_any_stage_loses_only_those() {
    for stages in 0..=4 {
        let (dir, mut log) = TestDir::new();
        append(&mut log, &list(2, 200, 1));
        log.sync().unwrap();
        log.last_sync_us = 0;
        let hard_state = HardState { term: 3, vote: 2, commit: 5 };
        for entries in [list(190, 210, 2), list(205, 207, 3), Vec::new()] {
            log.append(&LogWrite { entries, hard_state }).unwrap();
        }
        let all = [list(2, 189, 1), list(190, 204, 2), list(205, 207, 3)].concat();
        for _ in 0..stages.min(3) {
            let FileLog { rollover, directory, active, syncer, .. } = &mut log;
            let rollover = rollover.as_mut().unwrap();
            assert!(rollover.advance(directory, active, syncer, Duration::MAX).unwrap());
        }
        assert_eq!(log.read(2, 208, u64::MAX).unwrap(), all);
        assert_eq!(log.sync_delay(), None, "no sync could cover the deferred entries");
        let is_synced = stages == 4;
        if is_synced {
            log.sync().unwrap();
        }
        drop(log);
        let log = dir.open().unwrap();
        assert_eq!(entries(&log), if is_synced { all } else { list(2, 200, 1) }, "{stages}");
        assert_eq!(log.contents.hard_state == hard_state, is_synced);
    }
}

#[test]
fn entries_are_read_from_every_segment() {
    let (dir, mut log) = TestDir::filled();
    // Some are replaced: by one record, and by one write that fills several segments.
    append(&mut log, &list(60, 80, 2));
    append(&mut log, &list(70, 200, 3));
    let expected = [list(2, 59, 1), list(60, 69, 2), list(70, 200, 3)].concat();
    for log in [log, dir.open().unwrap()] {
        for low in 2..=200 {
            for high in [low, low + 1, low + 7, 201] {
                let wanted = &expected[low as usize - 2..high.min(201) as usize - 2];
                assert_eq!(log.read(low, high.min(201), u64::MAX).unwrap(), wanted);
            }
        }
        assert_eq!(log.read(50, 201, 0).unwrap(), [entry(50, 1)], "at least one");
        assert_eq!(log.read(50, 201, 3 * entry(50, 1).bytes()).unwrap(), list(50, 52, 1));
    }
}

#[test]
fn only_the_newest_segment_stays_open() {
    let (dir, log) = TestDir::filled();
    let open_files = || {
        let links = fs::read_dir("/proc/self/fd").unwrap().flatten();
        let files = links.filter_map(|link| fs::read_link(link.path()).ok());
        files.filter(|file| file.starts_with(dir.path())).collect::<std::collections::HashSet<_>>()
    };
    assert!(dir.files("log").len() > 3);
    assert_eq!(open_files(), [dir.newest()].into());
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(entries(&log).len(), 99);
    assert_eq!(open_files(), [dir.newest()].into());
}

#[test]
fn records_that_begin_at_a_page_come_back() {
    let dir = TestDir(tempfile::tempdir().unwrap());
    let ballast = Arc::new(Ballast::new(dir.0.path(), 0));
    let mut log = FileLog::create_with(&dir.path(), BASE, ballast, 1 << 20).unwrap();
    let long =
        |index: u64| LogEntry { data: vec![7; 100 * index as usize].into(), ..entry(index, 1) };
    let written: Vec<_> = (2..=90).map(long).collect();
    for entry in &written {
        append(&mut log, std::slice::from_ref(entry));
        log.sync().unwrap();
    }
    assert_eq!(entries(&log), written);
    drop(log);
    assert_eq!(entries(&dir.open().unwrap()), written);
}

#[test]
fn a_large_entry_has_a_large_file() {
    let (dir, mut log) = TestDir::filled();
    let data = Bytes::from(vec![7; 3 << 20]);
    let large = LogEntry { data, ..entry(101, 1) };
    append(&mut log, &[large.clone(), entry(102, 1)]);
    append(&mut log, &list(103, 103, 1));
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.read(101, 104, u64::MAX).unwrap(), [vec![large], list(102, 103, 1)].concat());
}

#[test]
fn segments_that_are_not_needed_are_used_again() {
    let (dir, mut log) = TestDir::filled();
    let files = dir.files("log").len();
    let gone = log.truncate(50).unwrap();
    log.retirer.flush().unwrap();
    assert!((30..=50).contains(&gone), "{gone}");
    assert_eq!(entries(&log), list(gone + 1, 100, 1));
    let kept = dir.files("log").len();
    let spares = dir.files("spare").len();
    assert!(kept < files && spares > 0);

    // Records of their earlier use never come back, at any length of the log.
    for index in 101..=200 {
        append(&mut log, &[entry(index, 1)]);
        log.sync().unwrap();
        assert_eq!(entries(&dir.open().unwrap()), list(gone + 1, index, 1));
    }
    assert!(dir.files("spare").len() < spares);
    assert_eq!(log.truncate(u64::MAX).unwrap(), log.active.header().base.index);
    log.retirer.flush().unwrap();
    assert_eq!(dir.files("log").len(), 1);
    assert!(dir.files("spare").len() as u64 <= 16);
}

#[test]
fn a_log_does_not_begin_with_a_segment_that_replaces_older_entries() {
    let (dir, mut log) = TestDir::filled();
    let base = log.active.header().base.index;
    append(&mut log, &list(base, 101, 2));
    assert!(log.truncate(101).unwrap() < base);
    drop(log);
    let log = dir.open().unwrap();
    assert!(entries(&log).ends_with(&list(base, 101, 2)));
}

#[test]
fn a_crash_may_come_at_any_moment_of_a_truncation() {
    let (dir, mut log) = TestDir::filled();
    // The active segment replaces the last entry of the one before: the log cannot begin with it.
    let replaced = log.active.header().base.index;
    for index in replaced..=replaced + 60 {
        append(&mut log, &[entry(index, 2)]);
    }
    log.sync().unwrap();
    let removable = replaced + 40;
    let whole: Vec<_> =
        dir.files("log").into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    let gone = log.truncate(removable).unwrap();
    drop(log);
    let kept = dir.files("log").len();
    for removed in 0..=whole.len() - kept {
        fs::remove_dir_all(dir.path()).unwrap();
        fs::create_dir(dir.path()).unwrap();
        whole[removed..].iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
        let mut log = dir.open().unwrap();
        let base = log.load().unwrap().terms.base().index;
        assert!(base <= gone, "{removed} files: it begins after {base}");
        assert!(entries(&log).ends_with(&list(gone + 1, replaced + 60, 2)), "{removed} files");
        assert_eq!(log.truncate(removable).unwrap(), gone);
        log.retirer.flush().unwrap();
        assert_eq!(dir.files("log").len(), kept);
    }
}

#[test]
fn a_record_that_is_torn_at_any_byte_does_not_count() {
    let (dir, mut log) = TestDir::new();
    append(&mut log, &list(2, 3, 1));
    log.sync().unwrap();
    let begin = log.active.end() as usize;
    append(&mut log, &[entry(4, 1)]);
    drop(log);
    let path = dir.newest();
    let whole = fs::read(&path).unwrap();
    for torn in begin..whole.len() {
        let mut zeroed = whole.clone();
        zeroed[torn..].fill(0);
        for bytes in [&whole[..torn], &zeroed] {
            fs::write(&path, bytes).unwrap();
            let mut log = dir.open().unwrap();
            let kept = entries(&log);
            // A record is whole without the last bytes, which are padding.
            assert!(kept == list(2, 3, 1) || (torn > whole.len() - 8 && kept == list(2, 4, 1)));
            append(&mut log, &[entry(4, 2), entry(5, 2)]);
            drop(log);
            assert_eq!(entries(&dir.open().unwrap())[2..], list(4, 5, 2));
        }
    }
}

#[test]
fn a_record_behind_a_torn_one_never_comes_back() {
    let (dir, mut log) = TestDir::new();
    append(&mut log, &[entry(2, 1)]);
    log.sync().unwrap();
    let torn = log.active.end() as usize + 40;
    append(&mut log, &[entry(3, 1)]);
    append(&mut log, &[entry(4, 1)]);
    drop(log);
    let path = dir.newest();
    let mut bytes = fs::read(&path).unwrap();
    bytes[torn] ^= 1;
    fs::write(&path, bytes).unwrap();

    let mut log = dir.open().unwrap();
    assert_eq!(entries(&log), [entry(2, 1)]);
    // The new record is as long as the torn one: the old record of entry 4 is right behind it.
    append(&mut log, &[entry(3, 2)]);
    log.sync().unwrap();
    drop(log);
    assert_eq!(entries(&dir.open().unwrap()), [entry(2, 1), entry(3, 2)]);
}

#[test]
fn a_torn_record_never_becomes_whole_again() {
    let (dir, mut log) = TestDir::new();
    append(&mut log, &[entry(2, 1)]);
    log.sync().unwrap();
    let middle = log.active.end() as usize + 40;
    append(&mut log, &[entry(3, 1)]);
    append(&mut log, &[entry(4, 1)]);
    drop(log);
    let path = dir.newest();
    let written = fs::read(&path).unwrap();
    let mut torn = written.clone();
    torn[middle] ^= 1;
    fs::write(&path, torn).unwrap();

    // Entry 3 is written again, and the next crash keeps only the part that was torn.
    drop(dir.open().unwrap());
    let mut bytes = fs::read(&path).unwrap();
    bytes[middle..middle + 8].copy_from_slice(&written[middle..middle + 8]);
    fs::write(&path, bytes).unwrap();
    assert_eq!(entries(&dir.open().unwrap()), [entry(2, 1)]);
}

#[test]
fn damage_is_noticed_and_its_file_named() {
    let (dir, log) = TestDir::filled();
    let newest = log.active.header().number;
    // Damage to the last record looks like a crash.
    let last = log.active.end() as usize - 100;
    drop(log);
    for (number, path) in (1..).zip(dir.files("log")) {
        let whole = fs::read(&path).unwrap();
        let end = if number == newest { last } else { whole.len() };
        for offset in (0..end).step_by(23) {
            let mut bytes = whole.clone();
            bytes[offset] ^= 0x10;
            fs::write(&path, &bytes).unwrap();
            match dir.open() {
                Err(fault) => assert_names(&fault, &path),
                Ok(log) => assert_eq!(entries(&log), list(2, 100, 1), "{path:?} {offset}"),
            }
        }
        if number < newest {
            fs::write(&path, &whole[..whole.len() / 2]).unwrap();
            assert_names(&dir.open().unwrap_err(), &path);
        }
        fs::write(&path, whole).unwrap();
    }
    dir.open().unwrap();
}

/// An entry that fills half a segment, unless it is compressed.
fn large(index: u64) -> LogEntry {
    LogEntry { data: format!("{index:08}").repeat(1 << 10).into(), ..entry(index, 1) }
}

fn open_compressed(dir: &TestDir) -> Result<FileLog, Fault> {
    FileLog::open_with(&dir.path(), ballast(&dir.0), 16 << 10)
}

/// Entry 2 is not compressed, and 3 to 20 are. Each is synced.
fn compressed() -> (TestDir, FileLog) {
    let (dir, log) = TestDir::new();
    drop(log);
    let mut log = open_compressed(&dir).unwrap();
    for index in 2..=20 {
        append(&mut log, &[large(index)]);
        log.sync().unwrap();
        log.compress().unwrap();
    }
    (dir, log)
}

#[test]
fn a_compressed_log_is_smaller_and_counts_its_plain_size() {
    let (dir, log) = compressed();
    let written: Vec<_> = (2..=20).map(large).collect();
    for log in [log, open_compressed(&dir).unwrap()] {
        assert_eq!(entries(&log), written);
        assert!(log.full.iter().skip(1).all(|segment| segment.end() < 1000));
        assert_eq!(log.full.len(), 9, "two entries fill a segment");
        assert!((19 * 8192..20 * 8192).contains(&log.bytes()), "{}", log.bytes());
    }
    let mut log = open_compressed(&dir).unwrap();
    log.reset(LogPosition { index: 100, term: 1 }).unwrap();
    assert!(log.active.header().is_compressed);
}

#[test]
fn a_crash_may_come_at_any_moment_of_a_decompression() {
    let written: Vec<_> = (2..=20).map(large).collect();
    for replaced in 0..=9 {
        let (dir, log) = compressed();
        for segment in log.full.iter().chain([&log.active]).skip(1).take(replaced) {
            log.directory.decompress(segment).unwrap();
        }
        // The copy that was not renamed yet.
        fs::copy(dir.newest(), dir.path().join("1.spare")).unwrap();
        drop(log);
        let log = open_compressed(&dir).unwrap();
        assert_eq!(entries(&log), written);
        let mut log = log.decompress().unwrap();
        assert_eq!(entries(&log), written);
        append(&mut log, &[large(21), large(22)]);
        assert!(log.full.iter().chain([&log.active]).all(|it| it.end() == it.plain_end()));
        assert!(
            dir.files("log").iter().all(|it| fs::read(it).unwrap().starts_with(b"metalog\x01"))
        );
    }
}

#[test]
fn a_compressed_record_is_torn_at_the_end_of_the_log_and_damaged_before_it() {
    for decompresses in [false, true] {
        let (dir, log) = compressed();
        let log = if decompresses { log.decompress().unwrap() } else { log };
        let [damaged, torn] = [19, 20].map(|index| log.contents.index.find(index).unwrap().0);
        assert_eq!(damaged, torn, "both are in the newest segment");
        let path = dir.newest();
        let end = log.active.end() as usize;
        drop(log);
        let whole = fs::read(&path).unwrap();
        let flipped = |offset: usize| {
            let mut bytes = whole.clone();
            bytes[offset] ^= 1;
            fs::write(&path, bytes).unwrap();
            open_compressed(&dir)
        };
        assert_names(&flipped(damaged.offset as usize + 90).unwrap_err(), &path);
        assert_eq!(entries(&flipped(end - 20).unwrap()), (2..=19).map(large).collect::<Vec<_>>());
    }
}

#[test]
fn a_missing_file_is_named() {
    let (dir, log) = TestDir::filled();
    drop(log);
    let files = dir.files("log");
    let away = dir.0.path().join("away");
    for path in &files[1..] {
        fs::rename(path, &away).unwrap();
        assert_names(&dir.open().unwrap_err(), path);
        fs::rename(&away, path).unwrap();
    }
    // The log does not know whether the oldest one is still needed. The store does.
    fs::remove_file(&files[0]).unwrap();
    assert!(dir.open().unwrap().load().unwrap().terms.base().index > 1);
    for path in &files[1..] {
        fs::remove_file(path).unwrap();
    }
    assert_names(&dir.open().unwrap_err(), &dir.path());
}

#[test]
fn a_next_segment_without_records_is_removed() {
    let (dir, log) = TestDir::filled();
    let number = log.active.header().number + 1;
    let next = continuing_header(number, BASE, HardState::default());
    log.directory.create(next).unwrap();
    drop(log);
    let mut log = dir.open().unwrap();
    assert_eq!(entries(&log), list(2, 100, 1));
    assert_eq!(log.active.header().number, number - 1);
    append(&mut log, &list(101, 300, 1));
    assert_eq!(entries(&dir.open().unwrap()), list(2, 300, 1));
}

#[test]
fn a_log_that_is_reset_keeps_only_its_hard_state() {
    let (dir, mut log) = TestDir::filled();
    let hard_state = HardState { term: 9, vote: 2, commit: 90 };
    log.append(&LogWrite { entries: vec![], hard_state }).unwrap();
    let old = log.active.path().to_path_buf();
    let bytes = fs::read(&old).unwrap();
    let base = LogPosition { index: 1000, term: 8 };
    log.reset(base).unwrap();
    append(&mut log, &list(1001, 1002, 9));
    drop(log);
    // As if a crash had come before the last of the old segments was removed.
    fs::write(&old, bytes).unwrap();
    for _ in 0..2 {
        let mut log = dir.open().unwrap();
        let start = log.load().unwrap();
        assert_eq!((start.hard_state, start.terms.base()), (hard_state, base));
        assert_eq!(entries(&log), list(1001, 1002, 9));
        assert_eq!(dir.files("log").len(), 1);
    }
}

#[test]
fn a_sync_also_covers_what_came_after_the_background_sync() {
    let (_dir, mut log) = TestDir::new();
    append(&mut log, &[entry(2, 1)]);
    log.start_sync().unwrap();
    append(&mut log, &[entry(3, 1)]);
    log.sync().unwrap();
    assert!(log.active.is_durable());
    log.start_sync().unwrap();
    // New segments begin while the thread syncs.
    append(&mut log, &list(4, 200, 1));
    append(&mut log, &list(201, 300, 1));
    log.sync().unwrap();
    assert!(log.active.is_durable());
}

/// Starts two syncs on a slow disk. The second has ended; the first ends with what is sent.
fn overlapping(log: &mut FileLog) -> std::sync::mpsc::Sender<std::io::Result<()>> {
    append(log, &[entry(2, 1)]);
    let first_end = log.active.end();
    let (first_ends, waits) = std::sync::mpsc::channel();
    let waits = Arc::new(parking_lot::Mutex::new(waits));
    log.syncer = Syncer::start(log.active.path(), move |file, end| {
        let result = if end == first_end { waits.lock().recv().unwrap() } else { Ok(()) };
        Synced { result, ..syncer::sync(file, end) }
    })
    .unwrap();
    let (woken, wakes) = std::sync::mpsc::channel();
    log.wake_when_synced(move || _ = woken.send(()));
    log.pacing.record_duration(1_000_000);
    log.start_sync().unwrap();
    append(log, &[entry(3, 1)]);
    log.start_sync().unwrap();
    wakes.recv().unwrap();
    first_ends
}

fn ballast(dir: &TempDir) -> Arc<Ballast> {
    Arc::new(Ballast::new(dir.path(), 0))
}

fn with_large_segments() -> (TempDir, FileLog) {
    let dir = tempfile::tempdir().unwrap();
    let log = FileLog::create(&dir.path().join("log"), BASE, ballast(&dir)).unwrap();
    (dir, log)
}

#[test]
fn a_sync_counts_only_when_those_before_it_have_succeeded() {
    let (_dir, mut log) = with_large_segments();
    let first_ends = overlapping(&mut log);
    assert_eq!(log.syncs_under_way().unwrap(), 2);
    first_ends.send(Err(std::io::Error::other("the disk is gone"))).unwrap();
    assert!(log.sync().is_err() && !log.active.is_durable());
}

#[test]
fn overlapping_syncs_share_no_page_and_their_records_are_found_again() {
    let (dir, mut log) = with_large_segments();
    overlapping(&mut log).send(Ok(())).unwrap();
    log.sync().unwrap();
    assert!(log.active.end() > super::super::record::PAGE_BYTES);
    drop(log);
    let log = FileLog::open(&dir.path().join("log"), ballast(&dir)).unwrap();
    assert_eq!(log.read(2, 4, u64::MAX).unwrap(), [entry(2, 1), entry(3, 1)]);
}
