//! An object store that is slow, refuses, cuts uploads or refuses deletes.

use std::time::Duration;

use metastore_backups::{BackupName, Id};
use metastore_messages::data_dir::Name;
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, Sidecar};

use super::mock::{Fault, Mock};
use super::remote::{ACCESS_KEY, Remote, SECRET_KEY, report, warning};
use crate::harness::{LIMIT, files_below};

const SESSION_TOKEN: &str = "test-session-token";
/// A backup each second, of which only the newest is kept.
const BUSY: [(&str, &str); 5] = [
    ("METASTORE_BACKUP_INTERVAL", "1s"),
    ("METASTORE_BACKUP_KEEP_HOURLY", "0"),
    ("METASTORE_BACKUP_KEEP_DAILY", "0"),
    ("METASTORE_BACKUP_KEEP_WEEKLY", "0"),
    ("METASTORE_BACKUP_KEEP_LOG", "0"),
];

async fn start(more: &[(&str, &str)]) -> (Mock, Remote, Core) {
    let mock = Mock::start();
    let remote =
        Remote::s3(&mock.address, &[&[("AWS_SESSION_TOKEN", SESSION_TOKEN)], more].concat());
    (mock, remote, Core::start().await)
}

async fn metric(sidecar: &Sidecar, name: &str) -> f64 {
    let text = sidecar.probe("/metrics").await.body;
    let value =
        text.lines().find_map(|line| line.strip_prefix(&format!("metastore_backup_{name} ")));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
}

async fn is_healthy(sidecar: &Sidecar) {
    eventually("the probes succeed", LIMIT, async || {
        (sidecar.probe("/readiness").await.status == 200).then_some(())
    })
    .await;
}

async fn assert_restores(remote: &Remote, core: &Core) {
    remote.has(core.client().set("last", "write").await).await;
    assert_eq!(remote.restore(&[]).await.core.client().value("last").await, "write");
}

#[tokio::test]
async fn a_refusal_is_a_warning_without_credentials_and_fails_no_probe_or_write() {
    let (mock, remote, core) = start(&[]).await;
    let mut sidecar = remote.sidecar(&core, &[]).await;
    let mut shown = String::new();
    remote.has(1).await;
    for status in ["403 Forbidden", "503 Service Unavailable"] {
        mock.set(Fault::Status(status));
        core.client().set("key", status).await;
        warning(&sidecar, &["s3://bucket/some/prefix", status, "(Refused)"]).await;
        is_healthy(&sidecar).await;
        for command in ["backup", "backups"] {
            let ran = remote.command(&core, &[command]).await;
            ran.assert_refused(69, &[status]);
            shown += &ran.output;
        }
        shown += &sidecar.probe("/").await.body;
        shown += &report(&sidecar).await.to_string();
    }
    shown += &remote.command(&core, &["validate", "--explain"]).await.output;
    shown += &sidecar.process().output();
    for secret in [ACCESS_KEY, SECRET_KEY, SESSION_TOKEN, "Signature"] {
        assert!(!shown.contains(secret), "{secret} in {shown}");
    }
    assert!(metric(&sidecar, "failures_total{kind=\"list\"}").await >= 2.0);

    mock.set(Fault::None);
    assert_restores(&remote, &core).await;
    // The fault may also have met the retention after the first backup, which waits for the next.
    eventually("the other warnings end", LIMIT, async || {
        let report = report(&sidecar).await;
        let mut all = report["warnings"].as_array().unwrap().iter().filter_map(|it| it.as_str());
        all.all(|text| !text.contains("s3://") || text.contains("old backups")).then_some(())
    })
    .await;
    assert_eq!(remote.catalog().await.backups().len(), 1, "the log has no gap");
}

#[tokio::test]
async fn a_store_that_hangs_holds_no_checkpoint_and_a_slow_one_gets_its_backup() {
    let (mock, remote, core) = start(&[("AWS_TIMEOUT", "1s")]).await;
    mock.set(Fault::Hangs);
    let sidecar = remote.sidecar(&core, &[]).await;
    warning(&sidecar, &["the last backup has failed", "/files/", "timed out"]).await;
    is_healthy(&sidecar).await;
    eventually("core has removed the checkpoint", LIMIT, async || {
        files_below(&core.data().join(Name::Checkpoints)).is_empty().then_some(())
    })
    .await;
    assert_eq!(metric(&sidecar, "last_success_timestamp_seconds").await, 0.0);
    mock.set(Fault::Slow);
    remote.has(1).await;
    mock.set(Fault::None);
    assert_restores(&remote, &core).await;
}

#[tokio::test]
async fn an_upload_that_is_cut_leaves_no_backup_and_no_gap() {
    let (mock, remote, core) = start(&[]).await;
    mock.set(Fault::CutsUploads);
    let sidecar = remote.sidecar(&core, &[]).await;
    warning(&sidecar, &["the last backup has failed", "cannot write"]).await;
    assert!(mock.hits() > 1 && mock.names("/backups/").is_empty());
    mock.set(Fault::None);
    remote.has(1).await;

    mock.set(Fault::CutsUploads);
    let revision = core.client().set("key", "while cut").await.to_string();
    warning(&sidecar, &["the log is not being stored"]).await;
    mock.set(Fault::None);
    assert_restores(&remote, &core).await;
    let restored = remote.restore(&["--to-revision", &revision]).await;
    assert_eq!(restored.core.client().value("key").await, "while cut");
}

#[tokio::test]
async fn backups_go_on_while_deletes_are_refused_and_retention_catches_up() {
    let (mock, remote, core) = start(&BUSY).await;
    mock.set(Fault::RefusesDeletes);
    let sidecar = remote.sidecar(&core, &[]).await;
    warning(&sidecar, &["old backups are not being deleted", "403"]).await;
    remote.command(&core, &["backup"]).await.succeeded();
    remote.wait_until("backups pile up", |it| it.backups().len() > 3).await;
    mock.set(Fault::None);
    remote.wait_until("one backup is left", |it| it.backups().len() == 1).await;
    warning(&sidecar, &[]).await;
    remote.has(core.client().set("last", "write").await).await;
    assert_eq!(remote.restore(&[]).await.core.client().value("last").await, "write");
}

#[tokio::test]
async fn an_idle_store_uploads_only_heartbeats_and_a_restart_keeps_the_schedule() {
    let (mock, remote, core) = start(&[]).await;
    let mut sidecar = remote.sidecar(&core, &[]).await;
    remote.has(1).await;
    remote.has(core.client().set("key", "1").await).await;
    eventually("retention has ended", LIMIT, async || {
        let backup = &report(&sidecar).await["backup"];
        (backup["is_uploader"] == true && backup["is_running"] == false).then_some(())
    })
    .await;
    let stored = || ["/backups/", "/files/", "/log/", "/locks/"].map(|folder| mock.names(folder));
    let before = stored();
    let time = metric(&sidecar, "last_success_timestamp_seconds").await;
    assert!(sidecar.process().stop().await.success());
    let sidecar = remote.sidecar(&core, &[]).await;
    let is_listed = async || (report(&sidecar).await["backup"]["is_listed"] == true).then_some(());
    eventually("the store is listed", LIMIT, is_listed).await;
    let is_idle = async || stored() == before && mock.names("/heartbeats/").len() <= 3;
    throughout("only heartbeats are uploaded", Duration::from_secs(2), is_idle).await;
    assert_eq!(metric(&sidecar, "last_success_timestamp_seconds").await, time);
    assert!(remote.command(&core, &["backups"]).await.succeeded().contains("(revisions 1 to 2)"));
    let json = remote.command(&core, &["backups", "--json"]).await.succeeded();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["clusters"][0]["restorable"][0]["to_revision"], 2, "{json}");
}

/// Up to 9 MiB remain at SIGTERM, and the sidecar has 4 seconds to store them.
#[tokio::test]
async fn the_log_is_stored_at_8_mib_and_at_sigterm_before_its_interval_is_over() {
    let (_mock, remote, core) = start(&[("METASTORE_BACKUP_LOG_INTERVAL", "1h")]).await;
    let mut sidecar = remote.sidecar(&core, &[]).await;
    remote.has(1).await;
    // The first segment may be early. Whatever it takes, it has seven values or leaves a full one.
    for number in 0..16 {
        core.client().set(&format!("large{number}"), "x".repeat(1 << 20)).await;
    }
    // Seven values fit into a segment.
    remote.has(8).await;
    core.client().set("last", "write").await;
    assert!(sidecar.process().stop().await.success());
    assert_eq!(remote.restore(&[]).await.core.client().value("last").await, "write");
}

#[tokio::test]
async fn the_log_is_stored_at_sigterm_before_its_interval_is_over() {
    let (_mock, remote, core) = start(&[("METASTORE_BACKUP_LOG_INTERVAL", "1h")]).await;
    let mut sidecar = remote.sidecar(&core, &[]).await;
    remote.has(1).await;
    core.client().set("first", "write").await;
    core.client().set("last", "write").await;
    assert!(sidecar.process().stop().await.success());
    assert_eq!(remote.restore(&[]).await.core.client().value("last").await, "write");
}

#[tokio::test]
async fn retention_runs_although_a_full_store_takes_no_backup() {
    let (mock, remote, core) = start(&[]).await;
    for _ in 0..3 {
        remote.command(&core, &["backup"]).await.succeeded();
    }
    mock.set(Fault::RefusesWrites);
    let _sidecar = remote.sidecar(&core, &BUSY).await;
    remote.wait_until("old backups are deleted", |it| (1..3).contains(&it.backups().len())).await;
}

#[tokio::test]
async fn a_proof_that_cannot_be_read_stops_no_backup() {
    let (mock, remote, core) = start(&[]).await;
    mock.set(Fault::RefusesProof);
    let _sidecar = remote.sidecar(&core, &[]).await;
    remote.has(1).await;
    remote.has(core.client().set("key", "1").await).await;
    assert!(mock.hits() > 0);
}

#[tokio::test]
async fn a_slow_backup_renews_its_lock_and_gives_way_to_a_timeline_that_began_meanwhile() {
    let (mock, remote, core) = start(&[]).await;
    mock.set(Fault::Stalls);
    let meanwhile = async {
        eventually("the upload stalls", LIMIT, async || (mock.hits() > 0).then_some(())).await;
        eventually("the lock is renewed", LIMIT, async || (mock.puts() > 1).then_some(())).await;
        let lock = mock.names("/locks/").remove(0);
        let other = BackupName { timeline: Id(1 << 32), ..BackupName::default() };
        mock.put(&format!("{}/{}", lock.split("/locks/").next().unwrap(), other.path()));
        mock.set(Fault::None);
    };
    let (ran, ()) = tokio::join!(remote.command(&core, &["backup"]), meanwhile);
    ran.assert_refused(69, &["another backup was stored meanwhile"]);
    assert_eq!(mock.names("/backups/").len(), 1);
}

#[tokio::test]
async fn a_restore_needs_no_right_outside_the_prefix() {
    let (mock, remote, core) = start(&[]).await;
    let _sidecar = remote.sidecar(&core, &[]).await;
    mock.set(Fault::RefusesPrefix);
    assert_restores(&remote, &core).await;
    assert!(mock.hits() > 0);
}
