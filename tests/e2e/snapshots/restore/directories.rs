//! The data directory of etcd as the source.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{
    Operation, branches, delete, everything, key, missing, put, txn,
};
use metastore_tests::etcd::site::{MOVE, Site, files_below, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{ROOT, enable_auth};

const LACKS: &str = "so writes would be lost; start etcd on this directory";

fn database(site: &Site) -> PathBuf {
    site.path("etcd/member/snap/db")
}

/// Leaves a directory whose log has the requests of `write`, and whose database lacks them, as
/// after a crash. Returns the database that has them.
async fn with_old_database(site: &Site, write: impl AsyncFnOnce(&Client)) -> Vec<u8> {
    let old = fs::read(database(site)).unwrap();
    let mut etcd = site.etcd().await;
    write(&etcd.client()).await;
    etcd.process.stop().await;
    let new = fs::read(database(site)).unwrap();
    fs::write(database(site), old).unwrap();
    new
}

async fn stopped_with_a_key(site: &Site) {
    let mut etcd = site.etcd().await;
    etcd.client().set("a", "1").await;
    etcd.process.stop().await;
}

#[tokio::test]
async fn a_running_etcd_is_refused_and_a_stopped_one_stays_untouched() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    let data = site.path("etcd");
    etcd.client().set("a", "1").await;
    site.assert_refused(&data, &[], 69, "etcd is running").await;
    site.assert_refused(&database(&site), &["--skip-hash-check"], 69, "etcd is running").await;
    etcd.process.stop().await;
    let before = files_below(&data);
    for source in [data.clone(), data.join("member")] {
        assert_eq!(site.serve(&source, MOVE).await.client().value("a").await, "1");
    }
    site.restore(&data, &data.join("member/new"), &[]).await.assert(64, "inside the source");
    let mut core = Core::launch_on(&data, &[]);
    assert_eq!(core.settled().await.unwrap().code(), Some(65));
    assert!(core.output().contains(&format!("metastore-core restore {}", data.display())));
    assert_eq!(files_below(&data), before);
}

#[tokio::test]
async fn a_database_that_lacks_committed_changes_is_refused() {
    let Some(site) = Site::new() else { return };
    stopped_with_a_key(&site).await;
    for kind in 0..5 {
        let new = with_old_database(&site, async |client| match kind {
            0 => drop(client.set("b", "1").await),
            1 => drop(client.txn(txn([put("c", "1").op()])).await.unwrap()),
            2 => drop(client.delete(delete("a")).await.unwrap()),
            3 => drop(client.granted(600).await),
            _ => {
                let mut auth = pb::auth_client::AuthClient::new(client.channel());
                auth.role_add(pb::AuthRoleAddRequest { name: "reader".to_owned() }).await.unwrap();
            }
        })
        .await;
        site.assert_refused(&site.path("etcd"), &[], 65, LACKS).await;
        fs::write(database(&site), new).unwrap();
    }
    assert_eq!(site.serve(&site.path("etcd"), MOVE).await.client().value("c").await, "1");
}

/// Leases expire while etcd is being stopped.
#[tokio::test]
async fn revocations_at_the_end_of_the_log_are_applied() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    let client = etcd.client();
    let mut leases = Vec::new();
    for key_count in [1, 0, 2500, 1] {
        let lease = client.granted(600).await;
        let keys: Vec<_> = (0..key_count).map(|number| format!("{lease}/{number}")).collect();
        for part in keys.chunks(100) {
            let puts = part.iter().map(|key| pb::PutRequest { lease, ..put(key, "1") }.op());
            client.txn(txn(puts)).await.unwrap();
        }
        leases.push(lease);
    }
    etcd.process.stop().await;
    let kept = leases.pop().unwrap();
    let mut expected = None;
    with_old_database(&site, async |client| {
        for id in &leases {
            client.revoke(pb::LeaseRevokeRequest { id: *id }).await.unwrap();
        }
        expected = Some(client.hash_kv(pb::HashKvRequest::default()).await.unwrap());
    })
    .await;

    let expected = expected.unwrap();
    for options in [MOVE, &[]] {
        let core = site.serve(&site.path("etcd"), options).await;
        let client = core.client();
        let left = client.leases(pb::LeaseLeasesRequest {}).await.unwrap().leases;
        assert_eq!(left, [pb::LeaseStatus { id: kept }]);
        assert_eq!(client.range(everything()).await.unwrap().count, 1);
        if options == MOVE {
            let found = client.hash_kv(pb::HashKvRequest::default()).await.unwrap();
            assert_eq!(found.hash, expected.hash);
            assert_eq!(found.header.unwrap().revision, expected.header.unwrap().revision);
        }
    }
}

/// etcd logs a revocation before it checks the permission.
#[tokio::test]
async fn with_users_an_expiry_is_applied_and_a_denied_revocation_is_not() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    let client = etcd.client();
    let [name, password] = ["other"; 2].map(str::to_owned);
    let other = pb::AuthUserAddRequest { name, password, ..<_>::default() };
    pb::auth_client::AuthClient::new(client.channel()).user_add(other).await.unwrap();
    enable_auth(&client).await;
    let root = client.logged_in(ROOT).await.unwrap();
    let kept = root.granted(600).await;
    root.put(pb::PutRequest { lease: kept, ..put("kept", "1") }).await.unwrap();
    root.put(pb::PutRequest { lease: root.granted(5).await, ..put("short", "1") }).await.unwrap();
    etcd.process.stop().await;

    with_old_database(&site, async |client| {
        let root = client.logged_in(ROOT).await.unwrap();
        let is_gone = async || (root.range(key("short")).await.ok()?.count == 0).then_some(());
        eventually("the lease has expired", Duration::from_secs(60), is_gone).await;
    })
    .await;
    let ended = site.restore(&site.path("etcd"), &site.path("expired"), MOVE).await;
    ended.assert(0, "1 key, 1 lease");

    with_old_database(&site, async |client| {
        let other = client.logged_in(["other"; 2]).await.unwrap();
        other.revoke(pb::LeaseRevokeRequest { id: kept }).await.unwrap_err();
    })
    .await;
    site.assert_refused(&site.path("etcd"), &[], 65, LACKS).await;
}

#[tokio::test]
async fn a_write_that_depends_on_a_revocation_is_refused() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    let lease = etcd.client().granted(600).await;
    etcd.client().put(pb::PutRequest { lease, ..put("lock", "first") }).await.unwrap();
    etcd.process.stop().await;
    with_old_database(&site, async |client| {
        client.revoke(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
        client.txn(branches([missing("lock")], [put("lock", "second").op()], [])).await.unwrap();
    })
    .await;
    site.assert_refused(&site.path("etcd"), &[], 65, LACKS).await;
}

#[tokio::test]
async fn a_separate_log_is_read_in_place_of_an_old_one_in_the_data_directory() {
    let Some(site) = Site::new() else { return };
    stopped_with_a_key(&site).await;
    let data = site.path("etcd");
    let log = site.path("log");
    let first = "0000000000000000-0000000000000000.wal";
    let old_log = fs::read(data.join("member/wal").join(first)).unwrap();
    let new = with_old_database(&site, async |client| {
        client.set("b", "1").await;
    })
    .await;
    fs::rename(data.join("member/wal"), &log).unwrap();
    site.assert_refused(&data, &[], 65, "give `restore` the same option").await;
    fs::create_dir(data.join("member/wal")).unwrap();
    fs::write(data.join("member/wal").join(first), old_log).unwrap();

    let option = ["--wal-dir", text(&log)];
    site.assert_refused(&data, &option, 65, LACKS).await;
    fs::write(database(&site), new).unwrap();
    assert_eq!(site.serve(&data, &option).await.client().value("b").await, "1");
    site.assert_refused(&database(&site), &option, 64, "omit --wal-dir").await;
}

/// etcd 3.4 stores its index only when keys or users change, also at a clean stop.
#[tokio::test]
async fn entries_that_change_nothing_may_follow_the_index_of_the_database() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    etcd.client().set("a", "1").await;
    let index = etcd.client().status(pb::StatusRequest {}).await.unwrap().raft_index;
    etcd.process.stop().await;
    let mut etcd = site.etcd().await;
    let client = etcd.client();
    let kept = client.granted(600).await;
    let revoked = client.granted(600).await;
    client.revoke(pb::LeaseRevokeRequest { id: revoked }).await.unwrap();
    client.put(pb::PutRequest { lease: revoked, ..put("a", "2") }).await.unwrap_err();
    client.txn(branches([missing("a")], [put("a", "3").op()], [])).await.unwrap();
    client.delete(delete("absent")).await.unwrap();
    client.compact_to(2).await;
    etcd.process.stop().await;
    let changes = [
        ("meta", &b"consistent_index"[..], Some(&index.to_be_bytes()[..])),
        ("meta", b"term", None),
    ];
    fs::rename(site.rewrite(&database(&site), 4096, &changes).await, database(&site)).unwrap();
    let core = site.serve(&site.path("etcd"), MOVE).await;
    assert_eq!(core.client().value("a").await, "1");
    let leases = core.client().leases(pb::LeaseLeasesRequest {}).await.unwrap().leases;
    assert_eq!(leases, [pb::LeaseStatus { id: kept }]);
}

/// The last entry is acknowledged before the log says that it is committed.
#[tokio::test]
async fn the_last_write_of_a_killed_etcd_is_never_lost_in_silence() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    let target = site.path("data");
    let old = fs::read(database(&site)).unwrap();
    etcd.client().set("last", "1").await;
    etcd.process.kill();
    fs::write(database(&site), &old).unwrap();
    // With a second voter the log alone cannot tell whether the entry was committed.
    let second = [("members", &b"2"[..], Some(&br#"{"id":2}"#[..]))];
    fs::rename(site.rewrite(&database(&site), 4096, &second).await, database(&site)).unwrap();
    site.restore(&site.path("etcd"), &target, &[]).await.assert(65, LACKS);
    fs::write(database(&site), old).unwrap();
    site.restore(&site.path("etcd"), &target, &[]).await.assert(65, LACKS);
    site.etcd().await.process.stop().await;
    assert_eq!(site.serve(&site.path("etcd"), MOVE).await.client().value("last").await, "1");
}

#[tokio::test]
async fn a_damaged_or_missing_log_and_a_snapshot_that_is_not_installed_are_refused() {
    let Some(site) = Site::new() else { return };
    stopped_with_a_key(&site).await;
    let data = site.path("etcd");
    let wal = site.path("etcd/member/wal");
    let received = data.join("member/snap/00000000000fffff.snap.db");
    fs::write(&received, "").unwrap();
    site.assert_refused(&data, &[], 65, LACKS).await;
    fs::remove_file(received).unwrap();
    let first = wal.join("0000000000000000-0000000000000000.wal");
    fs::File::options().write(true).open(first).unwrap().write_all_at(b"\xff\xff", 36).unwrap();
    site.assert_refused(&data, &[], 65, ".wal: the record at byte 16 is damaged").await;
    fs::remove_dir_all(wal).unwrap();
    site.assert_refused(&data, &[], 65, "etcd's log is missing").await;
    let core = site.serve(&database(&site), &["--skip-hash-check"]).await;
    assert_eq!(core.client().value("a").await, "1");
}

#[tokio::test]
async fn debians_directory_is_found_one_level_down_unless_there_are_two() {
    let Some(site) = Site::new() else { return };
    stopped_with_a_key(&site).await;
    let parent = site.path("lib");
    fs::create_dir(&parent).unwrap();
    fs::rename(site.path("etcd"), parent.join("default")).unwrap();
    assert_eq!(site.serve(&parent, MOVE).await.client().value("a").await, "1");
    site.restore(&parent, &parent.join("default/new"), &[]).await.assert(64, "inside the source");
    fs::create_dir_all(parent.join("other/member")).unwrap();
    site.assert_refused(&parent, &[], 64, "several data directories").await;
    for folder in ["c1/backups", "c1/files"] {
        fs::create_dir_all(parent.join(folder)).unwrap();
    }
    site.assert_refused(&parent, &[], 65, "has no backup").await;
}

#[tokio::test]
async fn a_member_of_a_cluster_is_restored_with_a_warning_and_its_revision() {
    let Some(site) = Site::new() else { return };
    stopped_with_a_key(&site).await;
    let alone = site.restore(&site.path("etcd"), &site.path("alone"), MOVE).await;
    assert!(alone.code == Some(0) && !alone.output.contains("warning"), "{alone:?}");
    let more = site.rewrite(&database(&site), 4096, &[("members", b"2", Some(b"{}"))]).await;
    fs::rename(more, database(&site)).unwrap();
    let ended = site.restore(&site.path("etcd"), &site.path("one"), MOVE).await;
    ended.assert(0, "is one of 2 members, and has revision 2");
}

#[tokio::test]
async fn a_directory_with_two_stores_is_refused_and_core_starts_no_empty_one_above_them() {
    let Some(site) = Site::new() else { return };
    let data = site.path("etcd");
    let two = "contain different stores";
    stopped_with_a_key(&site).await;
    fs::rename(data.join("member"), data.join("member.old")).unwrap();
    let mut above = Core::launch_on(&site.path(""), &[]);
    assert_eq!(above.settled().await.and_then(|it| it.code()), Some(65));
    site.etcd().await.process.stop().await;
    site.assert_refused(&data, &[], 64, two).await;

    let beside = site.path("beside");
    site.restore(&data.join("member.old"), &beside, MOVE).await.assert(0, "1 key");
    fs::remove_file(beside.join("member")).unwrap();
    fs::rename(data.join("member"), beside.join("member")).unwrap();
    site.assert_refused(&beside, &[], 64, two).await;
}
