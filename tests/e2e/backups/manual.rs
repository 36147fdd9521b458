//! The commands for hosts of the pages on backups, restores and undo, as the pages have them. Only
//! `/srv` is replaced.

use std::path::Path;

use metastore_backups::{now_ms, shown_time};
use metastore_tests::etcd::programs::build;
use metastore_tests::member::{Core, Process, core_binary, free_port, sidecar_binary};

use crate::harness::{Bucket, restore, run, temporary, text};

const PAGES: &str = concat!(
    include_str!("../../../docs/operations/backup.md"),
    include_str!("../../../docs/operations/restore.md"),
    include_str!("../../../docs/operations/undo.md"),
);

#[tokio::test]
async fn the_commands_of_the_manual_work() {
    let Some(tools) = build("etcd") else { return };
    let bucket = Bucket::new();
    let programs = temporary();
    let core = Core::start().await;
    let srv = bucket.path().parent().unwrap().to_owned();
    let script = |block: &str| block.split("```").next().unwrap().replace("/srv", text(&srv));
    let is_for_hosts = |script: &String| !script.contains("kubectl ");
    let mut scripts = PAGES.split("```sh\n").skip(1).map(script).filter(is_for_hosts);
    for (program, name) in [(core_binary(), "core"), (sidecar_binary(), "sidecar")] {
        let link = programs.path().join(format!("metastore-{name}"));
        std::os::unix::fs::symlink(program.canonicalize().unwrap(), link).unwrap();
    }
    let path = format!("{}:{}:/usr/bin:/bin", text(programs.path()), text(&tools));
    let listen = format!("127.0.0.1:{}", free_port());
    let url = core.url();
    let member = [
        ("PATH", path.as_str()),
        ("METASTORE_DATA_DIR", text(core.data())),
        ("METASTORE_SIDECAR_LISTEN", &listen),
        ("METASTORE_BACKUP_LOG_INTERVAL", "1s"),
        ("ETCDCTL_ENDPOINTS", &url),
    ];

    // The first block starts the sidecar. It takes the shell's place, so that the test can end it.
    let start = scripts.next().unwrap().replace("\nmetastore-sidecar", "\nexec metastore-sidecar");
    let owned = member.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let bash = Path::new("/bin/bash");
    let client = core.client();
    let _sidecar = Process::start_with(bash, &["-ec", &start], &srv.join("output"), &owned);
    bucket.has(1).await;
    let revision = client.set("key", "by revision").await.to_string();
    bucket.has(client.set("key", "by time").await).await;
    let time = shown_time(now_ms() - 1);
    bucket.has(client.set("key", "newest").await).await;
    let more = [("METASTORE_BACKUP_URL", &*bucket.url), ("time", &time), ("revision", &revision)];
    for script in scripts {
        run(bash, &["-euc", &script], &[&member[..], &more].concat()).await.succeeded();
    }

    for (directory, value) in [
        ("restored", "newest"),
        ("by-time", "by time"),
        ("by-revision", "by revision"),
        ("from-snapshot", "newest"),
    ] {
        let mut restored = Core::launch_on(&srv.join(directory), &[]);
        restored.ready().await;
        assert_eq!(restored.client().value("key").await, value, "{directory}");
        assert!(restored.client().revision().await > 1_000_000_000);
    }
    let exported = restore(text(&srv.join("exported.db")), &[], &[]).await;
    assert_eq!(exported.core.client().value("key").await, "newest");
}
