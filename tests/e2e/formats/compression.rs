//! The raft log is compressed only where no rollback needs it, and can be decompressed again.

use std::fs;
use std::path::Path;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::member::Core;
use pb::alarm_request::AlarmAction;

use crate::kept::{Release, format_of};
use crate::workload::alarm;

const SETTING: &str = "METASTORE_RAFT_LOG_COMPRESSION";

fn value(name: &str) -> String {
    name.repeat(2000)
}

/// Puts a large value, and returns whether the log lacks its plain bytes.
async fn compresses(core: &Core, name: &str) -> bool {
    core.client().set(name, value(name)).await;
    let is_compressed = !is_plain_in_log(core.data(), name);
    assert_eq!(format_of(core.data()), if is_compressed { 3 } else { 2 });
    is_compressed
}

fn is_plain_in_log(data: &Path, name: &str) -> bool {
    let files = fs::read_dir(data.join("log")).unwrap().map(|entry| entry.unwrap().path());
    let mut files = files.filter_map(|path| fs::read(path).ok());
    files.any(|bytes| String::from_utf8_lossy(&bytes).contains(&value(name)))
}

async fn restart_with(core: &mut Core, compression: &str) {
    core.kill();
    core.set(SETTING, compression);
    core.restart().await;
}

#[tokio::test]
async fn a_new_store_compresses_its_log_until_the_setting_says_none() {
    let mut core = Core::start().await;
    assert!(compresses(&core, "first").await);
    restart_with(&mut core, "none").await;
    assert!(is_plain_in_log(core.data(), "first") && !compresses(&core, "second").await);
    restart_with(&mut core, "auto").await;
    assert!(compresses(&core, "third").await);
    restart_with(&mut core, "auto").await;
    for name in ["first", "second", "third"] {
        assert_eq!(core.client().value(name).await, value(name));
    }
}

#[tokio::test]
async fn the_log_of_a_release_is_compressed_only_on_request() {
    let data = Release::of("d865b6d").unpacked("single");
    let mut core = Core::launch_on(data.path(), &[]);
    core.ready().await;
    alarm(&core.client(), AlarmAction::Deactivate).await;
    assert!(!compresses(&core, "first").await);
    restart_with(&mut core, "lz4").await;
    assert!(compresses(&core, "second").await);
    restart_with(&mut core, "auto").await;
    assert!(!compresses(&core, "third").await);
    assert_eq!(core.client().value("second").await, value("second"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_joins_compresses_its_log_only_in_a_new_cluster() {
    let old = Release::of("d865b6d").unpacked("replay");
    let new = tempfile::tempdir().unwrap();
    for (data, is_new) in [(old.path(), false), (new.path(), true)] {
        let members = crate::opening::with_second_member(data).await;
        assert_eq!(compresses(&members.cores[1], "first").await, is_new);
    }
}
