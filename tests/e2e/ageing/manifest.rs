//! RocksDB's MANIFEST, which records every table that was added or deleted.

use std::fs::File;

use metastore_tests::backups::commands::text;
use metastore_tests::data::{manifest, manifest_bytes};
use metastore_tests::member::Core;
use metastore_tests::operator::logged;

use crate::state::checkpoint;

const WARNING: &str = "MANIFEST is large";

#[tokio::test]
async fn the_manifest_does_not_grow_with_the_number_of_flushes() {
    let mut core = Core::start().await;
    let client = core.client();
    // Each record contains the first and the last key of a table.
    let key = "k".repeat(10_000);
    for round in 0..100 {
        client.compact_to(client.set(&key, round.to_string()).await).await;
        let bytes = manifest_bytes(&core);
        assert!(bytes < 2 << 20, "{bytes} bytes in round {round}");
    }
    core.kill();
    core.restart().await;
    assert_eq!(core.client().value(&key).await, "99");
}

#[tokio::test]
async fn a_huge_manifest_is_named_with_the_limit_to_set_and_is_then_replaced() {
    let mut core = Core::launch_with_memory(512, &[]);
    core.ready().await;
    core.client().set("key", "value").await;
    checkpoint(&core).await;
    core.stop().await;
    // RocksDB skips zeros as preallocated space.
    let path = manifest(&core);
    File::options().write(true).open(&path).unwrap().set_len(200 << 20).unwrap();
    let assert_warns_once = |output: String| {
        let lines: Vec<_> = output.lines().filter(|line| line.contains(WARNING)).collect();
        assert_eq!(lines.len(), 1, "{output}");
        for part in [path.file_name().unwrap().to_str().unwrap(), "size_mib=200", "to 556Mi"] {
            assert!(lines[0].contains(part), "{output}");
        }
    };

    let mut command = core.command(&["inspect", text(core.data())]);
    assert!(command.ended().await.success(), "{}", command.output());
    assert_warns_once(command.output());

    core.restart().await;
    logged(&core, WARNING).await;
    assert_eq!(core.client().value("key").await, "value");
    assert!(manifest_bytes(&core) < 1 << 20);
    core.stop().await;
    core.restart().await;
    core.stop().await;
    assert_warns_once(core.output());
}
