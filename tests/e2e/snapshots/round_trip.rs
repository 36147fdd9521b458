//! Core reads the files of etcd's format that it writes. This test needs no etcd.

use metastore_tests::etcd::observed::Data;
use metastore_tests::etcd::site::{Ended, MOVE, text};
use metastore_tests::etcd::workload::{LONG_KEYS, Workload};
use metastore_tests::member::{Core, Process, core_binary};
use metastore_tests::seed::seeded;

#[tokio::test]
async fn a_snapshot_and_an_export_restore_to_the_same_data() {
    let dir = tempfile::tempdir().unwrap();
    let run = async |arguments: &[&str]| {
        Ended::of(Process::start_with(&core_binary(), arguments, &dir.path().join("out"), &[]))
            .await
    };
    let restored = async |source: &str, name: &str| {
        let data = dir.path().join(name);
        run(&[&["restore", source, "--data-dir", text(&data)], MOVE].concat()).await.assert(0, "");
        let mut core = Core::launch_on(&data, &[]);
        core.ready().await;
        Data::of(&core.client()).await
    };
    let mut core = Core::start_with(&[LONG_KEYS]).await;
    Workload::new(&core.client(), &mut seeded()).change_keys(100).await;
    let expected = Data::of(&core.client()).await;
    restored(&core.url(), "of the snapshot").await.assert_is(&expected);

    assert!(core.stop().await.success());
    let file = dir.path().join("exported.db");
    run(&["export", text(core.data()), text(&file)]).await.assert(0, "exported");
    restored(text(&file), "of the export").await.assert_is(&expected);
}
