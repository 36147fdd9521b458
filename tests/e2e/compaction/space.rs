//! What it costs to free the space of compacted history, in files.

use std::ops::Range;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::numbered;
use metastore_tests::client::requests::key;
use metastore_tests::data::{Values, tables};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

const VALUE_BYTES: usize = 10_000;
const VALUES: usize = 1_000;
const STORE_BYTES: u64 = (VALUES * VALUE_BYTES) as u64;
const SMALL_BALLAST: [(&str, &str); 1] = [("METASTORE_BALLAST_BYTES", "1MiB")];

async fn until_files_are_below(core: &Core, bytes: u64) {
    let is_below = async || (tables(core).values().sum::<u64>() < bytes).then_some(());
    eventually("the files shrink", crate::SLACK, is_below).await;
}

/// Fills a store, overwrites some values and compacts physically. Returns the bytes of the files
/// that are new since the fill.
async fn overwrite_and_compact(core: &Core, overwritten: Range<usize>) -> u64 {
    let client = core.client();
    let values = Values::of(VALUE_BYTES);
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

    let client = core.client();
    let values = Values::of(VALUE_BYTES);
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
