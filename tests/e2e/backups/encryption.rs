//! Encryption ends only by an explicit setting.

use std::fs;

use metastore_tests::cluster::Members;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, sidecar_binary};

use crate::harness::{Bucket, LIMIT, identity, restore, run, temporary, text, verify};

const RECIPIENTS: &str = "METASTORE_BACKUP_RECIPIENTS";
const WARNING: &str = "METASTORE_BACKUP_RECIPIENTS is not set here";

async fn warns(sidecar: &Sidecar) {
    let has_it = async || sidecar.probe("/report.json").await.body.contains(WARNING).then_some(());
    eventually("the sidecar warns", LIMIT, has_it).await;
}

fn shows(bucket: &Bucket, value: &str) -> bool {
    let has_it = |bytes: Vec<u8>| bytes.windows(value.len()).any(|it| it == value.as_bytes());
    bucket.files().into_iter().any(|file| fs::read(file).is_ok_and(has_it))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_without_recipients_stores_nothing_and_another_one_takes_over() {
    let bucket = Bucket::new();
    let members = Members::start(3, &[]).await;
    let keys = temporary();
    let (public, private) = identity(keys.path(), "key");
    let client = members.client(0);
    let cores = &members.cores;
    let first = bucket.sidecar(&cores[0], &[(RECIPIENTS, &public)]).await;
    bucket.has(1).await;
    bucket.has(client.set("key", "first secret").await).await;
    drop(first);
    let segments = bucket.files_in("log").len();
    // It is the uploader, so it would not wait for another one.
    let plain = bucket.sidecar(&cores[0], &[]).await;
    let revision = client.set("key", "second secret").await;
    warns(&plain).await;
    let own =
        [("METASTORE_BACKUP_URL", &*bucket.url), ("METASTORE_DATA_DIR", text(cores[0].data()))];
    run(&sidecar_binary(), &["backup"], &own).await.assert_refused(64, &[WARNING]);
    let _other = bucket.sidecar(&cores[1], &[(RECIPIENTS, &public)]).await;
    let is_stored = async || (bucket.files_in("log").len() > segments).then_some(());
    eventually("the other sidecar stores the log", LIMIT, is_stored).await;
    assert!(!shows(&bucket, " secret"));
    let wanted = ["--identity", &private, "--to-revision", &revision.to_string()];
    let restored = restore(&bucket.url, &wanted, &[]).await;
    assert_eq!(restored.core.client().value("key").await, "second secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_sidecar_with_recipients_turns_encryption_on_and_none_turns_it_off() {
    let bucket = Bucket::new();
    let members = Members::start(3, &[]).await;
    let keys = temporary();
    let (public, private) = identity(keys.path(), "key");
    let client = members.client(0);
    let cores = &members.cores;
    let plain = bucket.sidecar(&cores[0], &[("METASTORE_BACKUP_INTERVAL", "10m")]).await;
    bucket.has(1).await;
    bucket.has(client.set("key", "public").await).await;
    let encrypting = bucket.sidecar(&cores[1], &[(RECIPIENTS, &public)]).await;
    warns(&plain).await;
    let secret = client.set("key", "the secret").await;
    bucket.has(secret).await;
    assert!(!shows(&bucket, "the secret"));
    drop((plain, encrypting));

    let off = bucket.sidecar(&cores[0], &[(RECIPIENTS, "none")]).await;
    bucket.has(client.set("key", "public again").await).await;
    assert!(shows(&bucket, "public again"));
    let report = off.probe("/report.json").await.body;
    assert!(report.contains("may store the log unencrypted"), "{report}");
    let with_key = ["--identity", &*private];
    verify(&bucket.url, &with_key).await.assert_refused(0, &["a part of the log after it is not"]);
    assert_eq!(
        restore(&bucket.url, &with_key, &[]).await.core.client().value("key").await,
        "public again"
    );
}

#[tokio::test]
async fn verify_accepts_a_cluster_with_another_key_unless_that_one_is_its_successor() {
    let bucket = Bucket::new();
    let keys = temporary();
    let mut running = Vec::new();
    let mut identities = Vec::new();
    let mut start = async |name: &str| {
        let (public, private) = identity(keys.path(), name);
        let core = Core::start().await;
        let count = bucket.files_in("backups").len();
        let sidecar = bucket.sidecar(&core, &[(RECIPIENTS, &public)]).await;
        let is_stored = async || (bucket.files_in("backups").len() > count).then_some(());
        eventually("the cluster has a backup", LIMIT, is_stored).await;
        identities.push(private);
        (core, sidecar)
    };
    drop(start("old").await);
    running.extend([start("one").await, start("other").await]);
    let stored = bucket.files_in("log").len();
    running[0].0.client().set("key", "value").await;
    let is_stored = async || (bucket.files_in("log").len() > stored).then_some(());
    eventually("the first one is seen to run", LIMIT, is_stored).await;
    for (identity, code) in identities.iter().zip([64, 0, 0]) {
        verify(&bucket.url, &["--identity", identity]).await.assert_refused(code, &["another key"]);
    }
}
