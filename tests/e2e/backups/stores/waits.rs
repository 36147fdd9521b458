//! Requests that fail for a while or get no response, and objects that are not ours.

use std::time::Duration;

use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, core_binary};
use tokio::time::sleep;

use super::mock::{Fault, Mock};
use super::remote::Remote;
use crate::harness::{LIMIT, temporary, text};

/// A backup, and a segment after it, of a cluster whose sidecar has ended.
async fn stored() -> (Mock, Remote, Core) {
    let mock = Mock::start();
    let core = Core::start().await;
    let remote = Remote::s3(&mock.address, &[]);
    let _sidecar = remote.sidecar(&core, &[]).await;
    remote.has(1).await;
    for value in ["first", "value"] {
        remote.has(core.client().set("key", value).await).await;
    }
    (mock, remote, core)
}

async fn outlast(outage: Duration) {
    let (mock, remote, _core) = stored().await;
    let directory = temporary();
    let data = directory.path().join("data");
    mock.take_gets();
    mock.set(Fault::FailsFromLog);
    let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    let variables: Vec<_> = remote.variables(&[]).into_iter().map(owned).collect();
    let arguments = ["restore", &remote.url, "--data-dir", text(&data)];
    let output = directory.path().join("out");
    let mut restore = Process::start_with(&core_binary(), &arguments, &output, &variables);
    let says = "waiting for the object store: cannot read";
    eventually("the restore waits", LIMIT, async || restore.output().contains(says).then_some(()))
        .await;
    sleep(outage).await;
    mock.set(Fault::None);
    assert!(restore.ended().await.success(), "{}", restore.output());
    let pieces = mock.take_gets().into_iter().filter(|it| it.contains("/files/")).count();
    assert_eq!(pieces, mock.names("/files/").len(), "each piece is downloaded once");
    let mut core = Core::launch_on(&data, &[]);
    core.ready().await;
    assert_eq!(core.client().value("key").await, "value");
}

#[tokio::test]
async fn a_restore_waits_out_an_outage_and_keeps_its_download() {
    outlast(Duration::from_secs(8)).await;
}

#[tokio::test]
#[ignore = "takes two minutes: make test-backups"]
async fn so_it_does_for_two_minutes() {
    outlast(Duration::from_secs(120)).await;
}

#[tokio::test]
async fn foreign_keys_that_are_no_paths_are_skipped() {
    let (mock, remote, core) = stored().await;
    let cluster = mock.names("/backups/")[0].split("/backups/").next().unwrap().to_owned();
    for name in ["some/prefix//etcd.db", "some/prefix/../up", "some/prefix/tab\t/x"] {
        mock.put(name);
    }
    for folder in ["log", "backups", "files", "locks"] {
        mock.put(&format!("{cluster}/{folder}//stray"));
    }
    assert_eq!(remote.restore(&[]).await.core.client().value("key").await, "value");
    remote.attempt("verify", &remote.url, &[]).await.succeeded();
    remote.command(&core, &["backups"]).await.assert_refused(0, &[&cluster]);
    remote.command(&core, &["backup"]).await.succeeded();
}

#[tokio::test]
async fn an_upload_without_a_response_is_sent_again_before_its_timeout() {
    let mock = Mock::start();
    let core = Core::start().await;
    let remote = Remote::s3(&mock.address, &[]);
    let _sidecar = remote.sidecar(&core, &[("AWS_TIMEOUT", "1h")]).await;
    remote.has(1).await;
    mock.set(Fault::LosesOneSegment);
    remote.has(core.client().set("key", "value").await).await;
    assert_eq!(mock.hits(), 1);
}

#[tokio::test]
async fn two_sidecars_of_one_core_have_their_own_locks() {
    let mock = Mock::start();
    let core = Core::start().await;
    let remote = Remote::s3(&mock.address, &[]);
    mock.set(Fault::Stalls);
    let mut sidecars = Vec::new();
    // Retention respects only the locks of other holders. The second sidecar takes over when the
    // first one no longer renews its lock.
    for count in 1..=2 {
        let mut sidecar = remote.sidecar(&core, &[]).await;
        eventually("the sidecar holds a lock under its own name", LIMIT, async || {
            let holder = |name: String| name.split('-').next().unwrap().to_owned();
            let mut holders: Vec<_> = mock.names(".upload").into_iter().map(holder).collect();
            holders.dedup();
            (holders.len() == count).then_some(())
        })
        .await;
        sidecar.process().signal(rustix::process::Signal::STOP);
        sidecars.push(sidecar);
    }
}

#[tokio::test]
async fn a_sidecar_that_stops_during_retention_leaves_no_lock_that_blocks_backups() {
    let mock = Mock::start();
    let core = Core::start().await;
    let remote = Remote::s3(&mock.address, &[]);
    let mut sidecar = remote.sidecar(&core, &[("METASTORE_BACKUP_INTERVAL", "1s")]).await;
    let piece = eventually("a piece is stored", LIMIT, async || mock.names("/files/").pop()).await;
    // Deleting all these pieces, which no backup names, takes longer than the sidecar's stop.
    const UNNAMED: usize = 8000;
    mock.set(Fault::Slow);
    let stem = format!("{}0000", &piece[..piece.len() - 8]);
    (0..UNNAMED).for_each(|number| mock.put(&format!("{stem}{number:04}")));
    let deletes = async || (mock.names(&stem).len() < UNNAMED).then_some(());
    eventually("retention deletes", LIMIT, deletes).await;
    assert!(sidecar.process().stop().await.success());
    assert_eq!(mock.names(".prune"), [""; 0], "{}", sidecar.output());
    mock.set(Fault::None);
    remote.command(&core, &["backup"]).await.succeeded();
}
