//! What it costs to free the space of compacted history, in files and rows.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Range;
use std::sync::Arc;

use metastore_core::domain::{Machine, Revision};
use metastore_core::store::codec::{encode_position, escape_key};
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::engine::rocks::RocksEngine;
use metastore_core::store::{Applied, Batch, Column, Store, Thoroughness};
use metastore_proto::etcdserverpb as pb;
use metastore_tests::client::numbered;
use metastore_tests::client::requests::key;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

const VALUE_BYTES: usize = 10_000;
const VALUES: usize = 1_000;
const STORE_BYTES: u64 = (VALUES * VALUE_BYTES) as u64;
const SMALL_BALLAST: [(&str, &str); 1] = [("METASTORE_BALLAST_BYTES", "1MiB")];

/// The store's table files, with their sizes.
fn tables(core: &Core) -> BTreeMap<OsString, u64> {
    let files = std::fs::read_dir(core.data().join("state")).unwrap().flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|it| it == "sst"));
    tables.filter_map(|file| Some((file.file_name(), file.metadata().ok()?.len()))).collect()
}

async fn until_files_are_below(core: &Core, bytes: u64) {
    let is_below = async || (tables(core).values().sum::<u64>() < bytes).then_some(());
    eventually("the files shrink", crate::SLACK, is_below).await;
}

/// Fills a store, overwrites some values and compacts physically. Returns the bytes of the files
/// that are new since the fill.
async fn overwrite_and_compact(core: &Core, overwritten: Range<usize>) -> u64 {
    let (client, values) = (core.client(), Values::of(VALUE_BYTES));
    values.fill(&client, "k", 0..VALUES, |_| 0).await;
    client.compact_to(client.revision().await).await;
    let before = tables(core);
    values.fill(&client, "k", overwritten, |_| 0).await;
    client.compact_to(client.revision().await).await;
    tables(core).iter().filter(|(name, _)| !before.contains_key(*name)).map(|(_, it)| it).sum()
}

#[tokio::test]
async fn a_little_garbage_is_left_by_a_physical_compaction_and_freed_by_a_defragmentation() {
    let core = Core::start_with(&SMALL_BALLAST).await;
    let written = overwrite_and_compact(&core, 0..VALUES / 10).await;
    assert!(written < STORE_BYTES / 5, "{written} bytes were written");

    let (client, values) = (core.client(), Values::of(VALUE_BYTES));
    client.defragment(pb::DefragmentRequest {}).await.unwrap();
    until_files_are_below(&core, STORE_BYTES + STORE_BYTES / 20).await;
    for number in 0..VALUES {
        let found = client.range(key(numbered("k", number))).await.unwrap();
        values.assert_is(&found.kvs[0], "k", number);
    }
}

#[tokio::test]
async fn a_physical_compaction_frees_files_that_are_mostly_garbage() {
    let core = Core::start_with(&SMALL_BALLAST).await;
    overwrite_and_compact(&core, 0..VALUES * 3 / 5).await;
    until_files_are_below(&core, STORE_BYTES + STORE_BYTES / 20).await;
}

#[tokio::test]
async fn on_a_short_disk_a_physical_compaction_frees_a_little_garbage_too() {
    let mut core = Core::start_with(&SMALL_BALLAST).await;
    overwrite_and_compact(&core, 0..VALUES / 10).await;
    // With 40 % in reserve, some space is left for growth, but not much.
    core.set("METASTORE_DISK_CAPACITY_BYTES", "25MiB");
    core.stop().await;
    core.restart().await;
    let client = core.client();
    client.set("small", "1").await;
    client.compact_to(client.revision().await).await;
    until_files_are_below(&core, STORE_BYTES + STORE_BYTES / 20).await;
}

fn at(revision: i64) -> [u8; 16] {
    encode_position(Revision::start_of(revision))
}

/// Records a compaction, and reclaims thriftily. Each revision has ended one version of `bytes`.
fn compact(store: &Store, compacted: i64, newest: i64, bytes: i64) -> bool {
    let mut machine = Machine { revision: newest, compacted, ..Machine::default() };
    (machine.totals.dead.rows, machine.totals.dead.bytes) = (newest, newest * bytes);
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
    let store = Store::new(Arc::new(RocksEngine::open(directory.path(), true, 1 << 20).unwrap()));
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
    let store = Store::new(Arc::new(RocksEngine::open(&state, true, 1 << 20).unwrap()));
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
    let open = |is_new| {
        Store::new(Arc::new(RocksEngine::open(directory.path(), is_new, 1 << 20).unwrap()))
    };
    let (store, values) = (open(true), Values::of(VALUE_BYTES / 2));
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
    let files = open(false).engine().files(Column::Values).unwrap();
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
