//! Which files and rows the store rewrites to free the space of compacted history.

use std::sync::Arc;

use metastore_core::store::codec::{encode_position, escape_key};
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::engine::rocks::{OpenMode, RocksEngine};
use metastore_core::store::{Applied, Batch, Column, Store, Thoroughness};
use metastore_domain::{Machine, Revision};
use metastore_tests::data::Values;

const VALUE_BYTES: usize = 10_000;

fn at(revision: i64) -> [u8; 16] {
    encode_position(Revision::start_of(revision))
}

/// Records a compaction, and reclaims thriftily. Each revision has ended one version of `bytes`.
fn compact(store: &Store, compacted: i64, newest: i64, bytes: i64) -> bool {
    let mut machine = Machine { revision: newest, compacted, ..Machine::default() };
    machine.totals.dead.rows = newest;
    machine.totals.dead.bytes = newest * bytes;
    machine.totals.forgotten.rows = compacted;
    machine.totals.forgotten.bytes = compacted * bytes;
    let mut batch = Batch::default();
    batch.set_state(&machine, Applied { index: 1, term: 1 });
    store.engine().write(&batch).unwrap();
    store.engine().flush().unwrap();
    store.reclaim(compacted, Thoroughness::Thrifty).is_ok()
}

#[test]
fn history_is_written_again_only_when_half_of_it_goes() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::new(Arc::new(
        RocksEngine::open(directory.path(), OpenMode::Create, 1 << 20).unwrap(),
    ));
    // Four files that overlap.
    for first in 1..=4 {
        let mut batch = Batch::default();
        for revision in (first..=1_000).step_by(4) {
            batch.put(Column::History, &[&escape_key(b"key"), &at(revision)], &[&at(revision - 1)]);
        }
        store.engine().write(&batch).unwrap();
        store.engine().flush().unwrap();
    }
    let rows = || store.engine().files(Column::History).unwrap().into_iter().map(|it| it.rows);
    assert!(compact(&store, 400, 1_000, 100));
    assert_eq!(rows().sum::<u64>(), 1_000);
    assert!(compact(&store, 600, 1_000, 100));
    assert_eq!(rows().sum::<u64>(), 400);
}

#[test]
fn files_with_a_few_values_that_stay_are_merged() {
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let store = Store::new(Arc::new(RocksEngine::open(&state, OpenMode::Create, 1 << 20).unwrap()));
    let values = Values::of(VALUE_BYTES);
    // Of each ten values, one is never overwritten.
    for file in 0..40 {
        let mut batch = Batch::default();
        for (number, revision) in (0..10).zip(file * 10..) {
            batch.put(Column::Values, &[&at(revision)], &[&values.get(number)]);
            if number > 0 {
                batch.put(Column::Garbage, &[&at(revision)], &[&at(revision + 10)]);
            }
        }
        store.engine().write(&batch).unwrap();
        assert!(compact(&store, file * 10, file * 10 + 10, 10_000));
    }
    assert!(compact(&store, 500, 500, 10_000));
    let files = store.engine().files(Column::Values).unwrap();
    assert!(files.len() <= 10, "{} files", files.len());
    for revision in 0..400 {
        let found = store.engine().newest().get(Column::Values, &at(revision)).unwrap();
        assert_eq!(found.is_some(), revision % 10 == 0, "revision {revision}");
    }
}

#[test]
fn the_rows_of_each_file_are_known_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let open =
        |mode| Store::new(Arc::new(RocksEngine::open(directory.path(), mode, 1 << 20).unwrap()));
    let store = open(OpenMode::Create);
    let values = Values::of(VALUE_BYTES / 2);
    // More files than RocksDB looks at. Half of each value compresses away.
    for file in 0..30 {
        let mut batch = Batch::default();
        for number in file * 60..(file + 1) * 60 {
            let value = [&values.get(number)[..], &[0; VALUE_BYTES / 2]];
            batch.put(Column::Values, &[&at(i64::try_from(number).unwrap())], &value);
        }
        store.engine().write(&batch).unwrap();
        store.engine().flush().unwrap();
    }
    drop(store);
    let files = open(OpenMode::Existing).engine().files(Column::Values).unwrap();
    let rows: Vec<_> = files.iter().map(|file| file.rows).collect();
    assert!(rows.len() == 30 && rows.iter().all(|rows| (50..=70).contains(rows)), "{rows:?}");
}

#[test]
fn garbage_is_scanned_again_only_after_enough_was_compacted() {
    let engine = Arc::new(MemoryEngine::default());
    let store = Store::new(Arc::clone(&engine) as _);
    let mut batch = Batch::default();
    for revision in 1..=4_000 {
        batch.put(Column::Values, &[&at(revision)], &[b"value"]);
        if revision % 4 == 0 {
            // Still readable, so that merging the small files leaves these rows.
            batch.put(Column::Garbage, &[&at(revision)], &[&at(8_500)]);
        }
    }
    store.engine().write(&batch).unwrap();
    assert!(compact(&store, 5_000, 9_000, 100));
    // From here on a scan fails.
    engine.damage(Column::Garbage, &at(2_000));
    assert!(compact(&store, 6_000, 9_000, 100), "100 kB are no reason to scan 1,000 rows");
    assert!(!compact(&store, 8_000, 9_000, 100), "300 kB are");
}
