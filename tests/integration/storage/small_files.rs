//! A store with many small files, as releases up to 0.3.0 leave it after months of backups.

use std::path::Path;

use metastore_core::store::columns::Column;
use metastore_core::store::engine::rocks::{OpenMode, RocksEngine};
use metastore_core::store::{Batch, Engine};
use metastore_tests::bucket::LIMIT;
use metastore_tests::data::{manifest_bytes, tables};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

const KEYS: usize = 60;

/// Stores the row of each key in a file of its own.
fn split(data: &Path, keys: &[String]) {
    let engine = RocksEngine::open(&data.join("state"), OpenMode::Existing, 1 << 20).unwrap();
    let row = |key: &String| engine.newest().get(Column::Latest, key.as_bytes()).unwrap().unwrap();
    let rows: Vec<_> = keys.iter().map(row).collect();
    let mut deletes = Batch::default();
    for key in keys {
        deletes.delete(Column::Latest, &[key.as_bytes()]);
    }
    engine.write(&deletes).unwrap();
    engine.reclaim_deleted().unwrap();
    for (key, row) in keys.iter().zip(rows) {
        let mut batch = Batch::default();
        batch.put(Column::Latest, &[key.as_bytes()], &[&row]);
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
        // This rewrite moves the file out of level 0, where RocksDB would merge it.
        let files = engine.files(Column::Latest).unwrap();
        let file = files.iter().find(|file| file.first == key.as_bytes()).unwrap();
        engine.drop_rows(Column::Latest, file, Vec::new()).unwrap();
    }
    assert_eq!(engine.files(Column::Latest).unwrap().len(), KEYS);
}

#[tokio::test]
async fn the_files_are_merged_and_the_next_flush_replaces_their_manifest() {
    let mut core = Core::start().await;
    // With long keys, a few dozen files fill the MANIFEST as thousands do.
    let keys: Vec<_> = (0..KEYS).map(|number| format!("{number:04000}")).collect();
    let client = core.client();
    for key in &keys {
        client.set(key, key).await;
    }
    client.compact_to(client.revision().await).await;
    core.stop().await;
    split(core.data(), &keys);

    core.restart().await;
    let are_few = async || (tables(&core).len() < 20).then_some(());
    eventually("the files are merged", LIMIT, are_few).await;
    let client = core.client();
    client.compact_to(client.set("new", "value").await).await;
    let bytes = manifest_bytes(&core);
    assert!(bytes < 128 << 10, "the MANIFEST has {bytes} bytes");

    core.kill();
    core.restart().await;
    let client = core.client();
    for key in &keys {
        assert_eq!(client.value(key).await, *key);
    }
}
