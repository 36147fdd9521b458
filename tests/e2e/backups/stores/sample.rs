//! The kept samples of backups: of each format in `tests/released/backup-<format>`, and of each
//! release that has backups in `tests/released/<commit>/backup`.
//!
//! An archive has a plain and an encrypted backup, each with a log, and the key of the second. A
//! text beside it has what the cluster had, at the backup and at the end of the log.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use age::secrecy::ExposeSecret;
use metastore_backups::{Location, MANIFEST_FORMAT_MAX, Repository};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::checkout;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{Operation, delete, put, txn};
use metastore_tests::data::Values;
use metastore_tests::member::Core;

use super::mock::{Fault, Mock};
use super::remote::Remote;
use crate::harness::{Bucket, CHEAP_LOGINS, Contents, add_user, restore, temporary, text, verify};

const KINDS: [&str; 2] = ["plain", "encrypted"];

fn root() -> PathBuf {
    checkout::path("tests/released")
}

fn of_format(format: u32) -> PathBuf {
    root().join(format!("backup-{format}"))
}

fn of_releases() -> Vec<PathBuf> {
    let folders = root().read_dir().unwrap().map(|entry| entry.unwrap().path().join("backup"));
    let samples: Vec<_> = folders.filter(|folder| folder.exists()).collect();
    assert!(!samples.is_empty(), "no release has a sample");
    samples
}

fn tar(arguments: &[&str]) {
    assert!(Command::new("tar").args(arguments).status().unwrap().success());
}

async fn describe(client: &Client) -> String {
    let Contents { revision, keys, hash, leases, users } = Contents::of(client).await;
    let mut lines =
        format!("revision {revision}, HashKV {hash}\nleases {leases:?}\nusers {users:?}\n");
    for kv in keys {
        let numbers = (kv.create_revision, kv.mod_revision, kv.version, kv.lease);
        let key = kv.key.escape_ascii();
        let sum = crc32c::crc32c(&kv.value);
        writeln!(lines, "key {key}: {numbers:?}, {} bytes, CRC {sum}", kv.value.len()).unwrap();
    }
    lines
}

#[tokio::test]
async fn the_sample_of_each_format_and_release_restores_and_verifies() {
    for sample in (1..=MANIFEST_FORMAT_MAX).map(of_format).chain(of_releases()) {
        let dir = temporary();
        tar(&["-xzf", text(&sample.join("sample.tar.gz")), "-C", text(dir.path())]);
        let expected = std::fs::read_to_string(sample.join("sample.txt")).unwrap();
        let first = expected.split([' ', ',']).nth(1).unwrap();
        let key = dir.path().join("identity");
        for source in KINDS.map(|kind| dir.path().join(kind)) {
            let mut found = String::new();
            let identity = ["--identity", text(&key)];
            for target in [&["--to-revision", first][..], &[]] {
                let restored = restore(text(&source), &[&identity, target].concat(), &[]).await;
                found += &describe(&restored.core.client()).await;
            }
            assert_eq!(found, expected, "{}", source.display());
            verify(text(&source), &identity).await.succeeded();
        }
    }
}

/// The backups are of a store without keys that is compacted at a delete. The hash in their
/// manifest then differs from the one that clients get, and must be the same in every release.
async fn assert_restores_with_both_hashes(backups: &Path) {
    const HASH_OF_ETCD: u32 = 3_408_915_562;
    const HASH_IN_MANIFESTS: u32 = 1_953_086_820;
    assert_eq!(hash_in_manifest(backups), HASH_IN_MANIFESTS);
    verify(text(backups), &[]).await.succeeded();
    let restored = restore(text(backups), &[], &[]).await;
    let found = Contents::of(&restored.core.client()).await;
    assert_eq!((found.revision, found.keys.len(), found.hash), (5, 0, HASH_OF_ETCD));
}

#[tokio::test]
async fn a_backup_of_a_store_that_is_compacted_at_a_delete_keeps_its_hash() {
    let core = Core::start().await;
    let client = core.client();
    client.set("a", "1").await;
    client.delete(delete("a")).await.unwrap();
    client.set("b", "2").await;
    client.compact_to(3).await;
    client.delete(delete("b")).await.unwrap();
    let bucket = Bucket::new();
    let _sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(5).await;
    assert_restores_with_both_hashes(&bucket.path()).await;
}

#[tokio::test]
async fn the_same_backup_by_0_4_0_restores_and_verifies() {
    let dir = temporary();
    let sample = root().join("45409309/backup/compacted-at-a-delete.tar.gz");
    tar(&["-xzf", text(&sample), "-C", text(dir.path())]);
    assert_restores_with_both_hashes(dir.path()).await;
}

fn hash_in_manifest(directory: &Path) -> u32 {
    let repository = Repository::open(&Location::parse(text(directory)).unwrap()).unwrap();
    let read = move || {
        let archive = repository.only_archive().unwrap();
        archive.manifest(&archive.backups().unwrap()[0]).unwrap().hash_kv
    };
    // The requests block, which the thread of a runtime must not do.
    std::thread::spawn(read).join().unwrap()
}

#[tokio::test]
#[ignore = "writes to the tree: make keep-backup, make keep-data"]
async fn the_programs_write_the_sample() {
    let sample = match std::env::var_os("METASTORE_TESTS_COMMIT") {
        Some(commit) => root().join(commit).join("backup"),
        None => of_format(MANIFEST_FORMAT_MAX),
    };
    let dir = temporary();
    let identity = age::pq::Identity::generate();
    let key = dir.path().join("identity");
    std::fs::write(&key, identity.to_string().expose_secret()).unwrap();
    let plain = back_up("", &dir.path().join(KINDS[0])).await;
    let encrypted = back_up(&identity.to_public().to_string(), &dir.path().join(KINDS[1])).await;
    assert_eq!(plain, encrypted);
    // This adds the record of a verification to the sample.
    for kind in KINDS {
        verify(text(&dir.path().join(kind)), &["--identity", text(&key)]).await.succeeded();
    }
    std::fs::create_dir_all(&sample).unwrap();
    std::fs::write(sample.join("sample.txt"), plain).unwrap();
    let archive = sample.join("sample.tar.gz");
    let from = text(dir.path());
    tar(&["-czf", text(&archive), "--owner=0", "--group=0", "--numeric-owner", "-C", from, "."]);
}

/// Leaves a backup and its log in `to`. Returns what the cluster had.
#[expect(clippy::cognitive_complexity, reason = "a straight story: each await counts")]
async fn back_up(recipients: &str, to: &Path) -> String {
    let mock = Mock::start();
    let core = Core::start_with(&[CHEAP_LOGINS]).await;
    let bucket = Remote::s3(&mock.address, &[]);
    let client = core.client();
    // A table does not pass this proxy in one piece, so the manifest has format 2.
    mock.set(Fault::LimitsBodies(72_000));
    client.set("in pieces", Values::of(80_000).get(0)).await;
    let lease = |id| pb::LeaseGrantRequest { id, ttl: 86_400 };
    client.grant(lease(1)).await.unwrap();
    add_user(&client, "early").await;
    client.put(pb::PutRequest { lease: 1, ..put("leased", "1") }).await.unwrap();
    client.set("large", "x".repeat(5000)).await;
    client.set("changed", "1").await;
    let revision = client.set("changed", "2").await;
    let mut lines = describe(&client).await;
    let mut sidecar = bucket.sidecar(&core, &[("METASTORE_BACKUP_RECIPIENTS", recipients)]).await;
    bucket.has(revision).await;

    client.grant(lease(2)).await.unwrap();
    add_user(&client, "late").await;
    client.txn(txn([put("a\0b", "3").op(), delete("changed").op()])).await.unwrap();
    bucket.has(client.revision().await).await;
    client.compact_to(revision).await;
    client.revoke(pb::LeaseRevokeRequest { id: 1 }).await.unwrap();
    client.put(pb::PutRequest { lease: 2, ..put("last", "4") }).await.unwrap();
    bucket.has(client.revision().await).await;
    lines += &describe(&client).await;
    assert!(sidecar.process().stop().await.success());
    assert!(mock.hits() > 0);
    mock.copy("some/prefix/", to);
    lines
}
