//! What RocksDB keeps, removes and refuses.

use metastore_domain::Order;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rocksdb::Options;

use super::*;
use crate::store::engine::rocks_columns::check_columns;

#[test]
fn a_program_with_one_column_more_keeps_the_data_and_this_one_refuses_that_column() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    let mut batch = Batch::default();
    batch.put(Column::Latest, &[b"key"], &[b"row"]);
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
    drop(engine);

    let names = Column::ALL.iter().map(|column| column.name()).chain(["later"]);
    let columns = names.map(|name| (name, Options::default())).collect();
    let memory = Memory::new(Budget::fixed(1 << 20), 0);
    let newer = open_columns(dir.path(), false, &memory, columns).unwrap();
    let of = |name: &str| newer.cf_handle(name).unwrap();
    assert_eq!(newer.get_cf(of("latest"), b"key").unwrap().as_deref(), Some(&b"row"[..]));
    newer.put_cf(of("later"), b"new", b"row").unwrap();
    drop(newer);

    let refused = RocksEngine::open(dir.path(), OpenMode::Existing, 1 << 20).unwrap_err();
    assert!(refused.detail.contains("the column later is unknown"), "{refused}");
}

#[test]
fn a_lost_column_does_not_come_back_empty() {
    let all = Column::ALL.map(Column::name);
    let names = |columns: &[&str]| columns.iter().map(ToString::to_string).collect::<Vec<_>>();
    let check = |found: &[&str]| check_columns(Path::new("state"), &names(found), &all);
    assert!(check(&all).is_ok());
    let lost = check(&all[1..]).unwrap_err();
    assert!(lost.detail.contains("the column latest is missing"), "{lost}");
}

#[test]
fn what_is_flushed_is_of_one_moment_and_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    let write = |row: &[u8]| {
        let mut batch = Batch::default();
        batch.put(Column::Latest, &[b"key"], &[row]);
        batch.put(Column::Meta, &[b"state"], &[row]);
        engine.write(&batch).unwrap();
    };
    write(b"1");
    assert_eq!(engine.get_durable(Column::Meta, b"state").unwrap(), None);
    engine.flush().unwrap();
    write(b"2");
    assert_eq!(engine.get_durable(Column::Meta, b"state").unwrap().as_deref(), Some(&b"1"[..]));
    assert_eq!(engine.get(Column::Meta, b"state").unwrap().as_deref(), Some(&b"2"[..]));
}

/// Starts a flush of two columns, as RocksDB does by itself, and then writes `row` to one of them.
fn write_during_a_flush(engine: &RocksEngine, row: &[u8]) {
    let write = |columns: &[Column], row: &[u8]| {
        let mut batch = Batch::default();
        for column in columns {
            batch.put(*column, &[b"key"], &[row]);
        }
        engine.write(&batch).unwrap();
    };
    // As in a real store, `meta` has had more memtables than the other column.
    for _ in 0..2 {
        write(&[Column::Meta], b"earlier");
        engine.flush().unwrap();
    }
    write(&[Column::Values, Column::Meta], &vec![0; 1 << 20]);
    let mut options = rocksdb::FlushOptions::default();
    options.set_wait(false);
    engine.db.flush_cfs_opt(&engine.families().unwrap(), &options).unwrap();
    write(&[Column::Meta], row);
}

#[test]
fn a_flush_during_another_one_makes_the_newest_rows_durable() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    for round in 0..10 {
        write_during_a_flush(&engine, &[round]);
        engine.flush().unwrap();
        let durable = engine.get_durable(Column::Meta, b"key").unwrap().unwrap();
        assert!(durable == [round][..], "round {round}: an older row is durable");
    }
}

#[test]
fn a_checkpoint_during_a_flush_has_the_newest_rows() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(&dir.path().join("state"), OpenMode::Create, 1 << 20).unwrap();
    for round in 0..10 {
        let path = dir.path().join(round.to_string());
        write_during_a_flush(&engine, &[round]);
        engine.checkpoint(&path).unwrap();
        let copy = RocksEngine::open(&path, OpenMode::Existing, 1 << 20).unwrap();
        let copied = copy.get(Column::Meta, b"key").unwrap().unwrap();
        assert!(copied == [round][..], "round {round}: the checkpoint has an older row");
    }
}

#[test]
fn rows_are_dropped_from_a_file_and_a_file_without_others_goes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    let key = |number: u8| [number; 16];
    let fill = |numbers: std::ops::Range<u8>| {
        let mut batch = Batch::default();
        numbers.for_each(|it| batch.put(Column::Values, &[&key(it)], &[&[it; 9000]]));
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
    };
    fill(0..10);
    fill(10..20);
    let drop_rows = |numbers: &[u8]| {
        let keys: Vec<_> = numbers.iter().map(|it| Bytes::copy_from_slice(&key(*it))).collect();
        let files = engine.files(Column::Values).unwrap();
        let file = files.iter().find(|file| file.first <= keys[0] && keys[0] <= file.last);
        assert!(engine.drop_rows(Column::Values, file.unwrap(), keys).unwrap());
    };
    drop_rows(&[3, 4, 5]);
    drop_rows(&(10..20).collect::<Vec<_>>());
    let left = |it: &u8| engine.get(Column::Values, &key(*it)).unwrap().is_some();
    assert_eq!((0..20).filter(left).collect::<Vec<_>>(), [0, 1, 2, 6, 7, 8, 9]);
}

#[test]
fn rows_that_are_gone_already_take_no_others_with_them() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    let mut batch = Batch::default();
    [1, 4].iter().for_each(|it| batch.put(Column::Values, &[&[*it; 16]], &[b"value"]));
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
    // As after a crash that lost the record of an earlier removal: as many keys as the file has
    // rows.
    let gone = [2, 3].map(|it| Bytes::copy_from_slice(&[it; 16])).to_vec();
    let files = engine.files(Column::Values).unwrap();
    engine.drop_rows(Column::Values, &files[0], gone).unwrap();
    let left = |it: &u8| engine.get(Column::Values, &[*it; 16]).unwrap().is_some();
    assert!([1, 4].iter().all(left));
}

#[test]
fn rows_of_a_file_that_cannot_be_written_again_are_not_reported_as_gone() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    let key = |number: u8| Bytes::copy_from_slice(&[number; 16]);
    let mut batch = Batch::default();
    (0..10).for_each(|it| batch.put(Column::Values, &[&key(it)], &[b"value"]));
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
    let file = engine.files(Column::Values).unwrap().remove(0);
    // RocksDB replaces the file by itself, and from then on it can write no other: the disk is
    // full.
    engine.rewrite(Column::Values, &file.first, &file.last).unwrap();
    engine.db.cancel_all_background_work(true);
    assert!(!engine.drop_rows(Column::Values, &file, vec![key(3), key(7)]).unwrap());
    assert!(engine.get(Column::Values, &key(7)).unwrap().is_some());
}

#[test]
fn files_of_events_go_whole_however_few_there_are() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    for number in 0..3 {
        let mut batch = Batch::default();
        (0..10).for_each(|it| batch.put(Column::Events, &[&[number, it]], &[&[it; 100]]));
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
    }
    engine.drop_until(Column::Events, &[1, 9]).unwrap();
    let left = |it: &u8| engine.get(Column::Events, &[*it, 0]).unwrap().is_some();
    assert_eq!((0..3).filter(left).collect::<Vec<_>>(), [2]);
}

#[test]
fn many_rows_read_at_once_are_what_each_is_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    let mut rng = StdRng::seed_from_u64(7);
    for round in 0..60 {
        let mut batch = Batch::default();
        for _ in 0..40 {
            let key = format!("key{:03}", rng.random_range(0..600));
            match rng.random_range(0..5) {
                0 => batch.delete(Column::Latest, &[key.as_bytes()]),
                _ => batch.put(Column::Latest, &[key.as_bytes()], &[&[round; 20]]),
            }
        }
        batch.sort();
        engine.write(&batch).unwrap();
        if round % 20 == 19 {
            // From here on some rows are in a file, some in memory, some in both.
            engine.flush().unwrap();
        }
        let mut keys: Vec<String> =
            (0..100).map(|_| format!("key{:03}", rng.random_range(0..620))).collect();
        keys.sort_unstable();
        keys.dedup();
        let keys: Vec<&[u8]> = keys.iter().map(String::as_bytes).collect();
        let singly = keys.iter().map(|key| engine.get(Column::Latest, key).unwrap());
        let singly: Vec<_> = singly.collect();
        assert!(singly.iter().any(Option::is_some) && singly.iter().any(Option::is_none));
        assert_eq!(engine.get_many(Column::Latest, &keys).unwrap(), singly);
    }
}

#[test]
fn rows_come_from_the_end_within_their_bounds() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    for keys in [["a", "c", "e"], ["b", "d", "f"]] {
        let mut batch = Batch::default();
        keys.iter().for_each(|key| batch.put(Column::Latest, &[key.as_bytes()], &[b"row"]));
        engine.write(&batch).unwrap();
        if keys.contains(&"a") {
            engine.flush().unwrap();
        }
    }
    let descending = |from: &str, to: Option<&str>| {
        let from = from.as_bytes();
        let to = to.map(str::as_bytes);
        let snapshot = engine.snapshot();
        let mut cursor = snapshot.cursor_in(Order::Descending, Column::Latest, from, to).unwrap();
        let mut keys = String::new();
        while let Some((key, _)) = cursor.row() {
            keys.push_str(std::str::from_utf8(key).unwrap());
            cursor.advance().unwrap();
        }
        keys
    };
    assert_eq!(descending("", None), "fedcba");
    assert_eq!(descending("b", Some("e")), "dcb");
    assert_eq!(descending("bb", Some("dd")), "dc");
    assert_eq!(descending("g", None), "");
    let mut cursor = engine.cursor_in(Order::Descending, Column::Latest, b"", None).unwrap();
    cursor.seek(b"cc").unwrap();
    assert_eq!(cursor.row().unwrap().0, b"c");
}

/// Writes `count` rows of 4 KiB that do not compress to a file of `latest`, and reads them.
fn write_and_read(engine: &RocksEngine, count: u32) {
    let mut batch = Batch::default();
    let mut row = [0; 4096];
    StdRng::seed_from_u64(1).fill(&mut row[..]);
    (0..count).for_each(|key| batch.put(Column::Latest, &[&key.to_be_bytes()], &[&row]));
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
    engine.tune();
    for key in 0..count {
        assert!(engine.get(Column::Latest, &key.to_be_bytes()).unwrap().is_some());
    }
}

fn cached_mib(engine: &RocksEngine) -> usize {
    engine.memory.as_ref().unwrap().cache.get_usage() >> 20
}

#[test]
fn blocks_of_replaced_files_leave_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 64 << 20).unwrap();
    write_and_read(&engine, 1024);
    assert_eq!(cached_mib(&engine), 4);
    let [file] = &engine.files(Column::Latest).unwrap()[..] else { panic!("one flush, one file") };
    engine.rewrite(Column::Latest, &file.first, &file.last).unwrap();
    // RocksDB deletes the old file after the compaction has returned.
    let deadline = Instant::now() + std::time::Duration::from_secs(30);
    while cached_mib(&engine) > 0 {
        assert!(Instant::now() < deadline, "{} MiB stay", cached_mib(&engine));
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
}

#[test]
fn values_stay_in_the_cache_after_single_reads_but_not_after_a_list() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 64 << 20).unwrap();
    let mut batch = Batch::default();
    let keys = [[1], [2], [3]];
    keys.iter().for_each(|key| batch.put(Column::Values, &[key], &[&vec![7; 1 << 20]]));
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
    let keys = keys.each_ref().map(|key| &key[..]);
    let listed = engine.get_many_pinned(Column::Values, &keys).unwrap();
    assert_eq!(listed.into_iter().flatten().count(), 3);
    assert_eq!(cached_mib(&engine), 0);
    assert!(engine.get_pinned(Column::Values, &[2]).unwrap().is_some());
    assert_eq!(cached_mib(&engine), 1);
}

#[test]
fn flushed_files_wait_for_a_compaction_until_they_are_scanned_often_or_space_is_needed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 64 << 20).unwrap();
    let waiting = || {
        let files = engine.db.live_files().unwrap();
        files.iter().filter(|it| it.column_family_name == "latest" && it.level == 0).count()
    };
    let mut batch = Batch::default();
    batch.put(Column::Values, &[b"large"], &[&vec![7; 33 << 20]]);
    engine.write(&batch).unwrap();
    engine.tune();
    batch.clear();
    (0..1000_u32).for_each(|key| batch.put(Column::Latest, &[&key.to_be_bytes()], &[b"row"]));
    let settle = || engine.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    let flush_four_files = || {
        (0..4).for_each(|_| engine.write(&batch).and_then(|()| engine.flush()).unwrap());
        settle();
        assert_eq!(waiting(), 4);
    };
    flush_four_files();
    engine.reclaim_deleted().unwrap();
    assert_eq!(waiting(), 0);
    flush_four_files();
    for _ in 0..1100 {
        let mut cursor = engine.cursor(Column::Latest, b"", None).unwrap();
        (0..1000).for_each(|_| cursor.advance().unwrap());
    }
    engine.tune();
    settle();
    assert_eq!(waiting(), 0);
}

#[test]
fn the_cache_grows_with_the_live_rows() {
    let dir = tempfile::tempdir().unwrap();
    let budget = Budget::of_process(64 << 30, 16);
    let engine = RocksEngine::open_with_budget(dir.path(), OpenMode::Create, budget).unwrap();
    let capacity_mib = |engine: &RocksEngine| {
        let bytes = engine.db.property_int_value_cf(
            engine.family(Column::Latest).unwrap(),
            rocksdb::properties::BLOCK_CACHE_CAPACITY,
        );
        bytes.unwrap().unwrap() >> 20
    };
    assert_eq!(capacity_mib(&engine), 32);
    write_and_read(&engine, 10 * 1024);
    assert_eq!(capacity_mib(&engine), 40);
    drop(engine);
    assert_eq!(
        capacity_mib(
            &RocksEngine::open_with_budget(dir.path(), OpenMode::Existing, budget).unwrap()
        ),
        40
    );
}

#[test]
fn the_small_files_of_an_earlier_process_are_merged_in_every_column() {
    const FLUSHES: u32 = 24;
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    for number in 0..FLUSHES {
        let mut batch = Batch::default();
        for column in Column::ALL {
            batch.put(column, &[&number.to_be_bytes()], &[b"row"]);
        }
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
        engine.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    }
    assert_eq!(engine.files(Column::Events).unwrap().len(), FLUSHES as usize);
    drop(engine);

    let engine = RocksEngine::open(dir.path(), OpenMode::Existing, 1 << 20).unwrap();
    while engine.merge_small_files() {}
    let merged = engine.db.live_files().unwrap().into_iter().filter(|file| file.level > 0);
    assert_eq!(merged.count(), Column::ALL.len());
    for column in Column::ALL {
        let has = |number: u32| engine.get(column, &number.to_be_bytes()).unwrap().is_some();
        assert!((0..FLUSHES).all(has), "{column:?}");
    }
}

#[test]
fn tombstones_are_compacted_after_a_start_and_when_they_are_a_quarter_of_the_rows() {
    const COLUMN: Column = Column::LeaseKeys;
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap();
    let mut batch = Batch::default();
    (0..10_000_u32).for_each(|key| batch.put(COLUMN, &[&key.to_be_bytes()], &[]));
    engine.write(&batch).unwrap();
    engine.flush().unwrap();
    let rows_after_deleting = |keys: std::ops::Range<u32>| -> u64 {
        let mut batch = Batch::default();
        keys.for_each(|key| batch.delete(COLUMN, &[&key.to_be_bytes()]));
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
        engine.compact_tombstones(COLUMN).unwrap();
        engine.files(COLUMN).unwrap().iter().map(|file| file.rows).sum()
    };
    assert_eq!(rows_after_deleting(0..1000), 9000);
    assert_eq!(rows_after_deleting(1000..2000), 9000 + 1000);
    assert_eq!(rows_after_deleting(2000..5000), 5000);
}
