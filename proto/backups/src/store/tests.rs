use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use metastore_messages::replicated::Envelope;
use object_store::memory::InMemory;
use prost::Message;

use super::archive::Archive;
use super::location::Location;
use super::lock::{Lock, ReadLock};
use super::repository::Repository;
use super::restore::{Outcome, Restore, Target};
use super::retry::Retry;
use super::upload::Upload;
use crate::clock::{Clocks, HostClock};
use crate::error::{ErrorKind, Result};
use crate::format::documents::{Manifest, PIECE_BYTES, StoredFile, UsedToken};
use crate::format::keys::{Identities, Recipients, generate};
use crate::format::names::{BackupName, Id};
use crate::format::segment::{Entry, Segment};
use crate::moment::{Until, now_ms};
use crate::rules::retention::Retention;

const HOUR: i64 = 3_600_000;
const ONLY_NEWEST: Retention =
    Retention { hourly: 0, daily: 0, weekly: 0, log: Duration::ZERO, interval: Duration::ZERO };

fn repository() -> Repository {
    let location = Location::parse("s3://bucket/prefix").unwrap();
    Repository::in_memory(location, Arc::new(InMemory::new()), Arc::default())
}

struct Stopped(i64);

impl HostClock for Stopped {
    fn monotonic(&self) -> Instant {
        Instant::now()
    }

    fn unix_ms(&self) -> i64 {
        self.0
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }
}

/// The same objects for a host whose clock shows this time.
fn at_time(store: &Arc<InMemory>, unix_ms: i64) -> Repository {
    let location = Location::parse("s3://bucket/prefix").unwrap();
    let clocks = Clocks::new(Stopped(unix_ms));
    Repository::in_memory(location, Arc::clone(store) as _, Arc::new(clocks))
}

/// Entry `n` is made in hour `n`.
fn entry(index: u64, history: &str) -> Entry {
    let revision = index as i64;
    let data = format!("{history}{index}").into();
    Entry { index, term: 1, unix_ms: revision * HOUR, revision, data }
}

fn manifest(index: u64) -> Manifest {
    let last = entry(index, "a");
    let Entry { unix_ms, revision, term, .. } = last;
    let name = BackupName { timeline: Id(1), index, unix_ms, revision, ..BackupName::default() };
    Manifest { name, term, checksum: last.position().checksum, ..Manifest::default() }
}

/// Each table's name is its content.
fn back_up(archive: &Archive, recipients: &Recipients, index: u64, tables: &[&str]) -> Manifest {
    let mut upload = Upload::begin(archive, recipients, Id(1)).unwrap();
    for name in tables {
        if !upload.reuse(name, name.len() as u64, name) {
            upload.add(name, name.len() as u64, name, &mut name.as_bytes()).unwrap();
        }
    }
    upload.finish(manifest(index)).unwrap()
}

fn store_log(archive: &Archive, first: u64, last: u64, history: &str) {
    let entries = (first..=last).map(|index| entry(index, history)).collect();
    let follows = entry(first - 1, history).position();
    let segment = Segment { timeline: Id(1), follows, entries, ..Segment::default() };
    archive.put_segment(segment, &Recipients::default()).unwrap();
}

#[derive(Default)]
struct Restored {
    files: BTreeMap<String, Vec<u8>>,
    indexes: Vec<u64>,
}

impl Target for Restored {
    fn begin(&mut self, _: &Manifest) -> Result<()> {
        *self = Self::default();
        Ok(())
    }

    fn write(&mut self, file: &StoredFile, piece: &[u8]) -> Result<()> {
        self.files.entry(file.name.clone()).or_default().extend(piece);
        Ok(())
    }

    fn open(&mut self, _: &Manifest) -> Result<()> {
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64> {
        let entries =
            entries.split_at(entries.partition_point(|it| it.revision <= last_revision)).0;
        self.indexes.extend(entries.iter().map(|entry| entry.index));
        Ok(entries.last().map_or(0, |entry| entry.revision))
    }
}

fn restored(archive: &Archive, identities: &Identities, until: Until) -> Result<Restored> {
    let mut restored = Restored::default();
    restore_into(&mut restored, archive, identities, until)?;
    Ok(restored)
}

fn restore_into(
    target: &mut dyn Target,
    archive: &Archive,
    identities: &Identities,
    until: Until,
) -> Result<Outcome> {
    let retry = &Retry::new(archive.location(), archive.clocks(), &|_| {});
    let command = &|source: &str, revision| format!("{source} {revision}");
    Restore {
        archive,
        identities,
        until,
        since_ms: Restore::SHORTEST_LOG,
        may_replace_damaged: true,
        holder: Some(Id(9)),
        retry,
        command,
    }
    .run(target)
}

/// Checks the tables of the backup, and returns the indexes of the log after it.
fn restore(archive: &Archive, identities: &Identities, until: Until) -> Result<Vec<u64>> {
    let Restored { files, indexes } = restored(archive, identities, until)?;
    assert!(files.iter().all(|(name, bytes)| name.as_bytes() == bytes));
    Ok(indexes)
}

fn names(archive: &Archive, directory: &str) -> Vec<String> {
    archive.objects.list(directory, None, |it| Some(it.name)).unwrap()
}

#[test]
fn after_a_week_of_backups_each_one_restores_and_no_piece_is_left_over() {
    let keep = Retention {
        hourly: 6,
        daily: 3,
        weekly: 2,
        log: Duration::from_secs(48 * 3600),
        ..ONLY_NEWEST
    };
    let store = Arc::default();
    let plain = Recipients::default();
    let repository = at_time(&store, 0);
    let archive = repository.archive(0xa);
    let other = repository.archive(0xab);
    back_up(&other, &plain, 1, &["other"]);
    for hour in 1..=168 {
        store_log(&archive, hour, hour, "a");
        back_up(&archive, &plain, hour, &["all", &format!("d{}", hour / 24), &format!("h{hour}")]);
        at_time(&store, hour as i64 * HOUR)
            .archive(0xa)
            .prune(&keep, Id(1), || false)
            .unwrap()
            .unwrap();
    }
    // The epoch was a Thursday: hour 95 ends a week, and the log starts from hour 119.
    let kept: Vec<_> = archive.backups().unwrap().iter().map(|it| it.index).collect();
    assert_eq!(kept, [95, 119, 143, 163, 164, 165, 166, 167, 168]);
    for hour in [95].into_iter().chain(119..=168) {
        let base = kept.iter().rfind(|it| **it <= hour).unwrap();
        let until = Until::Time(hour as i64 * HOUR);
        let expected: Vec<_> = (base + 1..=hour).collect();
        assert_eq!(restore(&archive, &Identities::default(), until), Ok(expected));
    }
    assert_eq!(names(&archive, "files").len(), 1 + 5 + kept.len());
    assert_eq!((names(&archive, "log").len(), names(&archive, "locks").len()), (49, 0));
    assert_eq!(restore(&other, &Identities::default(), Until::Newest), Ok(Vec::new()));
}

#[test]
fn a_large_file_is_stored_in_pieces_and_only_once() {
    let archive = repository().archive(1);
    let plain = Recipients::default();
    let bytes = vec![7; PIECE_BYTES as usize + 5];
    let mut upload = Upload::begin(&archive, &plain, Id(1)).unwrap();
    upload.add("1.sst", PIECE_BYTES + 5, "end", &mut bytes.as_slice()).unwrap();
    upload.add("empty", 0, "", &mut std::io::empty()).unwrap();
    upload.finish(manifest(1)).unwrap();
    let files = restored(&archive, &Identities::default(), Until::Newest).unwrap().files;
    assert!(files["1.sst"] == bytes && files["empty"].is_empty());

    let mut upload = Upload::begin(&archive, &plain, Id(1)).unwrap();
    assert!(!upload.reuse("1.sst", PIECE_BYTES + 5, "another end"));
    assert!(upload.reuse("1.sst", PIECE_BYTES + 5, "end"));
    archive.objects.delete(&names(&archive, "files")[..1]).unwrap();
    let mut upload = Upload::begin(&archive, &plain, Id(1)).unwrap();
    assert!(!upload.reuse("1.sst", PIECE_BYTES + 5, "end"), "a piece is gone");
}

#[test]
fn after_a_change_of_recipients_a_backup_needs_only_the_new_key() {
    let archive = repository().archive(1);
    let (old, _) = generate();
    let (new, identities) = generate();
    back_up(&archive, &old, 1, &["same", "old"]);
    back_up(&archive, &new, 2, &["same"]);
    assert_eq!(restore(&archive, &identities, Until::Newest), Ok(Vec::new()));
    let error = restore(&archive, &identities, Until::Revision(1)).unwrap_err();
    assert!(error.message.contains("encrypted to another key"), "{error}");
}

#[test]
fn overlapping_segments_yield_each_index_once_up_to_the_time() {
    let archive = repository().archive(1);
    back_up(&archive, &Recipients::default(), 3, &[]);
    for (first, last) in [(1, 5), (4, 8), (4, 6), (7, 10)] {
        store_log(&archive, first, last, "a");
    }
    let restore = |until| restore(&archive, &Identities::default(), until).unwrap();
    assert_eq!(restore(Until::Newest), (4..=10).collect::<Vec<_>>());
    assert_eq!(restore(Until::Time(8 * HOUR - 1)), [4, 5, 6, 7]);
}

#[test]
fn a_log_of_another_history_is_not_applied() {
    for first in [2, 4] {
        let archive = repository().archive(1);
        back_up(&archive, &Recipients::default(), 3, &[]);
        store_log(&archive, first, 6, "b");
        let error = restore(&archive, &Identities::default(), Until::Newest).unwrap_err();
        assert!(error.message.contains("is of another history than the stored log"), "{error}");
    }
}

#[test]
fn retention_and_an_upload_of_another_member_exclude_each_other() {
    let archive = repository().archive(1);
    let plain = Recipients::default();
    back_up(&archive, &plain, 1, &["old"]);
    back_up(&archive, &plain, 2, &["new"]);
    let mut upload = Upload::begin(&archive, &plain, Id(2)).unwrap();
    upload.add("old", 3, "old", &mut "old".as_bytes()).unwrap();
    assert_eq!(archive.prune(&ONLY_NEWEST, Id(1), || false), Ok(None));
    assert!(archive.last_upload_activity(Id(1)).unwrap().is_some());
    upload.finish(manifest(3)).unwrap();
    drop(upload);
    let pruned = archive.prune(&ONLY_NEWEST, Id(1), || false).unwrap().unwrap();
    assert_eq!((pruned.backups, pruned.pieces), (2, 1));
    assert_eq!(restore(&archive, &Identities::default(), Until::Newest), Ok(Vec::new()));

    let _restoring = ReadLock::new(&archive, Id(2));
    assert_eq!(archive.prune(&ONLY_NEWEST, Id(1), || false), Ok(None));
}

#[test]
fn a_restore_that_begins_during_a_long_retention_run_takes_its_lock_afterwards() {
    let archive = repository().archive(1);
    let pruning = Lock::for_prune(&archive, Id(1)).unwrap().unwrap();
    let mut restoring = ReadLock::new(&archive, Id(2));
    drop(pruning);
    restoring.renew();
    assert_eq!(archive.prune(&ONLY_NEWEST, Id(1), || false), Ok(None));
}

#[test]
fn an_upload_waits_for_retention() {
    let archive = repository().archive(1);
    let pruning = Lock::for_prune(&archive, Id(1)).unwrap().unwrap();
    std::thread::scope(|threads| {
        let upload = threads.spawn(|| Lock::for_upload(&archive, Id(2)).unwrap().is_some());
        std::thread::sleep(Duration::from_millis(200));
        assert!(!upload.is_finished());
        drop(pruning);
        assert!(upload.join().unwrap());
    });
}

#[test]
fn a_manifest_that_cannot_be_read_stops_retention() {
    let archive = repository().archive(1);
    let plain = Recipients::default();
    back_up(&archive, &plain, 1, &["old"]);
    let newest = back_up(&archive, &plain, 2, &["new"]).name.path();
    archive.objects.put(&newest, vec!["{}".into()]).wait().unwrap();
    let before = names(&archive, "");
    let error = archive.prune(&ONLY_NEWEST, Id(1), || false).unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.contains(&newest), "{error}");
    assert_eq!(names(&archive, ""), before);
}

#[test]
fn of_several_clusters_one_must_be_named() {
    let repository = repository();
    let plain = Recipients::default();
    repository.put_used_token("once", &UsedToken::default()).unwrap();
    assert_eq!(repository.only_archive().unwrap_err().kind, ErrorKind::NoBackup);
    back_up(&repository.archive(0xa), &plain, 2, &[]);
    assert_eq!(repository.only_archive().unwrap().cluster_id(), 0xa);
    back_up(&repository.archive(0xb), &plain, 1, &[]);
    let error = repository.only_archive().unwrap_err();
    assert!(error.message.contains("prefix/b (last backup 1970-01-01T01:00:00.000Z)"), "{error}");
    assert_eq!(repository.archives_with_backups().unwrap()[0].cluster_id(), 0xa);
    let named = Repository { objects: repository.objects.below("b") };
    assert_eq!(named.only_archive().unwrap().cluster_id(), 0xb);
    let timeline = |id: &str| Repository { objects: named.objects.below(id) }.only_archive();
    assert_eq!(timeline("0000000000000001").unwrap().cluster_id(), 0xb);
    assert_eq!(timeline("0000000000000002").unwrap_err().kind, ErrorKind::NoBackup);
    assert_eq!(named.highest_revision(), Ok(2));
    assert_eq!(repository.used_token("once"), Ok(Some(UsedToken::default())));
    assert_eq!(repository.used_token("other"), Ok(None));
}

#[test]
fn a_clock_that_is_ahead_expires_no_log() {
    let archive = at_time(&Arc::default(), now_ms() + 30 * HOUR).archive(1);
    let plain = Recipients::default();
    let hour = (now_ms() / HOUR) as u64 - 5;
    back_up(&archive, &plain, hour, &[]);
    for index in hour + 1..hour + 4 {
        store_log(&archive, index, index, "a");
        back_up(&archive, &plain, index, &[]);
    }
    let keep = Retention { log: Duration::from_secs(24 * 3600), ..ONLY_NEWEST };
    let pruned = archive.prune(&keep, Id(1), || false).unwrap().unwrap();
    assert_eq!(pruned.segments, 0);
}

#[test]
fn the_last_segment_is_found_across_directories() {
    let directory = tempfile::tempdir().unwrap();
    let location = Location::parse(directory.path().to_str().unwrap()).unwrap();
    for repository in [repository(), Repository::open_with(&location, []).unwrap()] {
        let archive = repository.archive(1);
        let put = |number: u32| {
            let follows = entry(number.into(), "a").position();
            let entries = vec![entry(follows.index + 1, "a")];
            let segment = Segment { number, follows, entries, ..Segment::default() };
            archive.put_segment(segment, &Recipients::default()).unwrap().0
        };
        let stored = [998, 999, 1000, 2000].map(put);
        for directory in ["0000003", "notes"] {
            let foreign = format!("log/{}/{directory}/foreign", Id(0));
            archive.objects.put(&foreign, Vec::new()).wait().unwrap();
        }
        for known in stored.map(Some).into_iter().chain([None]) {
            assert_eq!(archive.last_segment(Id(0), known), Ok(Some(stored[3])));
        }
    }
}

#[test]
fn the_highest_revision_may_be_in_an_older_timeline_and_before_its_last_segment() {
    let repository = repository();
    for (timeline, number, revision) in [(1, 999_u32, 5), (1, 1000, 9), (1, 1001, 0), (2, 0, 7)] {
        let follows = entry(number.into(), "a").position();
        let entries = vec![Entry { revision, ..entry(follows.index + 1, "a") }];
        let timeline = Id(timeline);
        let segment = Segment { timeline, number, follows, entries, ..Segment::default() };
        repository.archive(1).put_segment(segment, &Recipients::default()).unwrap();
    }
    assert_eq!(repository.highest_revision(), Ok(9));
}

#[test]
fn a_time_among_writes_without_a_time_is_refused() {
    let archive = repository().archive(1);
    let follows = back_up(&archive, &Recipients::default(), 1, &[]).position();
    let mut entries: Vec<_> = (2..=6).map(|index| entry(index, "a")).collect();
    entries[1].unix_ms = 0;
    entries[2].unix_ms = 0;
    let segment = Segment { timeline: Id(1), follows, entries, ..Segment::default() };
    archive.put_segment(segment, &Recipients::default()).unwrap();
    let restore = |hour| restore(&archive, &Identities::default(), Until::Time(hour * HOUR));
    let message = restore(3).unwrap_err().message;
    assert!(message.contains("have no time") && message.contains("2 at least"), "{message}");
    assert_eq!(restore(5), Ok(vec![2, 3, 4, 5]));
}

/// Entries 2 to 4 have their times, and the clock of the later ones is a month behind.
fn with_a_clock_behind(segments: &[RangeInclusive<u64>]) -> Archive {
    const MONTH: i64 = 720 * HOUR;
    let archive = repository().archive(1);
    let base = 1000;
    let mut follows = back_up(&archive, &Recipients::default(), base + 1, &[]).position();
    let write = |number: u64| {
        let true_ms = (base + number) as i64 * HOUR;
        let (unix_ms, skew_ms) = if number > 4 { (true_ms - MONTH, MONTH) } else { (true_ms, 0) };
        let data = Envelope { member: 1, skew_ms, ..Envelope::default() }.encode_to_vec().into();
        Entry { unix_ms, data, ..entry(base + number, "") }
    };
    for (numbers, number) in segments.iter().zip(0..) {
        let entries: Vec<_> = numbers.clone().map(write).collect();
        let last = entries.last().unwrap().position();
        let segment = Segment { timeline: Id(1), number, follows, entries, ..Segment::default() };
        archive.put_segment(segment, &Recipients::default()).unwrap();
        follows = last;
    }
    archive
}

#[test]
fn earlier_times_restore_while_the_log_ends_with_a_clock_that_is_far_behind() {
    for segments in [std::slice::from_ref(&(2..=6)), &[2..=2, 3..=5, 6..=6]] {
        let archive = with_a_clock_behind(segments);
        let restore = |hour: i64| {
            restore(&archive, &Identities::default(), Until::Time((1000 + hour) * HOUR + 1))
        };
        assert_eq!(restore(3), Ok(vec![1002, 1003]));
        for hour in [4, 5] {
            let error = restore(hour).unwrap_err();
            let by_store = format!("by the object store's clock it is revision {}", 1000 + hour);
            assert!(error.message.contains(&by_store), "{error}");
        }
        // Later writes may be missing.
        assert!(restore(7).unwrap_err().message.contains("the newest stored moment"));
        assert!(restore(0).unwrap_err().message.contains("the oldest stored moment"));
    }
}

/// A backup at entry 1, and a log to entry 9 whose segment from entry 4 to `last` is damaged.
fn with_a_damaged_segment(last: u64) -> Archive {
    let archive = repository().archive(1);
    back_up(&archive, &Recipients::default(), 1, &[]);
    store_log(&archive, 2, 3, "a");
    store_log(&archive, 4, last, "a");
    archive.objects.put(&names(&archive, "log")[1], vec!["other bytes".into()]).wait().unwrap();
    if last < 9 {
        store_log(&archive, last + 1, 9, "a");
    }
    archive
}

#[test]
fn only_a_segment_of_the_same_history_replaces_a_damaged_one() {
    for (history, last) in [("a", 6), ("a", 7), ("copy", 6), ("copy", 7)] {
        let archive = with_a_damaged_segment(6);
        let entries = (4..=last).map(|index| entry(index, history)).collect();
        let follows = entry(3, "a").position();
        let member = Id(2);
        let other = Segment { timeline: Id(1), member, follows, entries, ..Segment::default() };
        archive.put_segment(other, &Recipients::default()).unwrap();
        for until in [Until::Revision(5), Until::Time(5 * HOUR)] {
            let expected = (history == "a").then(|| vec![2, 3, 4, 5]);
            assert_eq!(restore(&archive, &Identities::default(), until).ok(), expected, "{last}");
        }
    }
}

#[test]
fn a_damaged_last_segment_gives_no_earlier_moment() {
    let archive = with_a_damaged_segment(9);
    for until in [Until::Newest, Until::Time(5 * HOUR)] {
        let error = restore(&archive, &Identities::default(), until).unwrap_err();
        assert!(error.kind == ErrorKind::Damaged && error.message.contains("checksum"), "{error}");
    }
}

#[test]
fn a_damaged_manifest_does_not_lead_to_an_abandoned_timeline() {
    let archive = repository().archive(1);
    back_up(&archive, &Recipients::default(), 1, &[]);
    store_log(&archive, 2, 3, "a");
    let name = BackupName { timeline: Id(2), index: 4, ..manifest(3).name };
    archive.objects.put(&name.path(), vec!["other bytes".into()]).wait().unwrap();
    let refused = restore(&archive, &Identities::default(), Until::Revision(3));
    assert_eq!(refused.unwrap_err().kind, ErrorKind::Damaged);
}

/// Retention replaces the backup that a restore has begun with, this many times.
struct Overtaken<'a>(&'a Archive, u64);

impl Target for Overtaken<'_> {
    fn begin(&mut self, Manifest { name, .. }: &Manifest) -> Result<()> {
        if name.index <= self.1 {
            self.0.objects.delete(&[names(self.0, "files"), vec![name.path()]].concat())?;
            back_up(self.0, &Recipients::default(), name.index + 1, &[&format!("t{}", name.index)]);
        }
        Ok(())
    }

    fn write(&mut self, _: &StoredFile, _: &[u8]) -> Result<()> {
        Ok(())
    }

    fn open(&mut self, _: &Manifest) -> Result<()> {
        Ok(())
    }

    fn apply(&mut self, _: &[Entry], _: i64) -> Result<i64> {
        Ok(0)
    }
}

#[test]
fn a_restore_tries_each_plan_that_it_makes_before_it_blames_retention() {
    let run = |times| {
        let archive = &repository().archive(1);
        let identities = &Identities::default();
        back_up(archive, &Recipients::default(), 1, &["first"]);
        restore_into(&mut Overtaken(archive, times), archive, identities, Until::Newest)
    };
    assert_eq!(run(4).unwrap().backup.index, 5);
    assert!(run(5).unwrap_err().message.contains("retention keeps deleting"));
}
