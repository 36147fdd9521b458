//! Encryption ends only by an explicit setting.

use std::fs;

use metastore_tests::backups::remote::report;
use metastore_tests::cluster::{Members, launch, launch_on, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, core_binary, sidecar_binary};

use crate::harness::{Bucket, LIMIT, Ran, identity, restore, run, temporary, text, verify};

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

/// Runs `metastore-sidecar backup` beside `core`. An empty `recipients` counts as not set.
async fn back_up_with(recipients: &str, bucket: &Bucket, core: &Core) -> Ran {
    let variables = [
        ("METASTORE_BACKUP_URL", &*bucket.url),
        ("METASTORE_DATA_DIR", text(core.data())),
        (RECIPIENTS, recipients),
    ];
    run(&sidecar_binary(), &["backup"], &variables).await
}

/// Neither a sidecar nor the command stores the data of `core` without recipients.
async fn assert_stores_nothing(bucket: &Bucket, core: &Core) {
    let files = bucket.files();
    let sidecar = bucket.sidecar(core, &[]).await;
    back_up_with("", bucket, core).await.assert_refused(64, &[WARNING]);
    eventually("the sidecar reports a problem", LIMIT, async || {
        let report = report(&sidecar).await;
        let mut findings = report["findings"].as_array()?.iter();
        let finding = findings.find(|it| it["kind"] == "backup_failing")?;
        (finding["level"] == "warning" && finding["evidence"].as_str()?.contains(WARNING))
            .then_some(())
    })
    .await;
    assert_eq!(bucket.files(), files);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_member_of_a_restored_cluster_stores_plain_text_by_accident() {
    let bucket = Bucket::new();
    let directory = temporary();
    let (public, private) = identity(directory.path(), "key");
    let source = Core::start().await;
    source.client().set("key", "the secret").await;
    back_up_with(&public, &bucket, &source).await.succeeded();
    let data = directory.path().join("data");
    let arguments = ["restore", &bucket.url, "--data-dir", text(&data), "--identity", &private];
    run(&core_binary(), &arguments, &[]).await.succeeded();
    let list = list(2);
    let cores = vec![launch_on(&data, &list, 0, &[]), launch(&list, 1, &[])];
    let mut members = Members { list, cores };
    members.ready().await;

    let other = Bucket::new();
    assert_stores_nothing(&bucket, &members.cores[0]).await;
    assert_stores_nothing(&other, &members.cores[1]).await;
    back_up_with(&public, &bucket, &members.cores[1]).await.succeeded();
    assert!(!shows(&bucket, "the secret"));
    back_up_with("none", &other, &members.cores[1]).await.succeeded();
    // The choice is remembered, and a restore of those backups requires none.
    back_up_with("", &other, &members.cores[1]).await.succeeded();
    let plain = restore(&other.url, &[], &[]).await;
    back_up_with("", &bucket, &plain.core).await.succeeded();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_by_a_detour_does_not_turn_encryption_off() {
    let bucket = Bucket::new();
    let directory = temporary();
    let (public, private) = identity(directory.path(), "key");
    let mut source = Core::start().await;
    let before = source.client().set("key", "public").await.to_string();
    back_up_with("", &bucket, &source).await.succeeded();
    source.client().set("key", "the secret").await;
    back_up_with(&public, &bucket, &source).await.succeeded();
    let is_refused = async |source: &str, more: &[&str], to: &Bucket| {
        let restored = restore(source, more, &[]).await;
        back_up_with("", to, &restored.core).await.assert_refused(64, &[WARNING]);
        restored
    };

    let other = Bucket::new();
    // The backup of this moment is older than the encryption.
    is_refused(&bucket.url, &["--to-revision", &before], &other).await;
    let file = directory.path().join("exported.db");
    let export = ["export", &bucket.url, text(&file), "--identity", &private];
    run(&core_binary(), &export, &[]).await.succeeded();
    let mut restored = is_refused(text(&file), &[], &other).await;
    is_refused(&restored.core.url(), &[], &other).await;
    restored.core.kill();
    is_refused(text(restored.core.data()), &[], &other).await;

    // These copies were never encrypted, so only the backups at the URL are evidence.
    is_refused(&source.url(), &[], &bucket).await;
    source.kill();
    let copy = is_refused(text(source.data()), &[], &bucket).await;
    assert!(!shows(&bucket, "the secret") && other.files().is_empty());
    back_up_with("", &other, &copy.core).await.succeeded();
    // A new cluster may share the prefix.
    back_up_with("", &bucket, &Core::start().await).await.succeeded();
}
