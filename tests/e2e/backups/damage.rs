//! A backup that is damaged or incomplete is refused, and the error names the place.

use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use metastore_backups::hex;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, core_binary, sidecar_binary};
use metastore_tests::volume::Volume;
use serde_json::Value;

use crate::harness::{
    Bucket, LIMIT, back_up, bytes_of, refused_restore, restore, run, text, verify,
};

/// A backup and three segments after it, of a cluster that has ended. Returns the revision of each
/// segment, too.
async fn stored(large_values: usize) -> (Bucket, Vec<i64>) {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let client = core.client();
    Values::of(100_000).fill(&client, "large", 0..large_values, |_| 0).await;
    let _sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(client.revision().await).await;
    let mut revisions = Vec::new();
    for number in 0..3 {
        revisions.push(client.set("key", number.to_string()).await);
        bucket.has(revisions[number]).await;
    }
    (bucket, revisions)
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

async fn assert_both_refuse(bucket: &Bucket, parts: &[&str]) {
    refused_restore(&bucket.url, &[]).await.assert_refused(65, parts);
    verify(&bucket.url, &[]).await.assert_refused(65, parts);
    assert!(!bucket.files().iter().any(|file| name(file) == "proof.json"));
}

/// Flips a bit of the file, and cuts it short. Then it is as before.
async fn assert_damage_is_named(bucket: &Bucket, file: &PathBuf) {
    let whole = std::fs::read(file).unwrap();
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    for bytes in [&flipped, &whole[..whole.len() - 1]] {
        std::fs::write(file, bytes).unwrap();
        assert_both_refuse(bucket, &[name(file), "damaged"]).await;
    }
    std::fs::write(file, whole).unwrap();
}

#[tokio::test]
async fn a_damaged_or_missing_table_or_manifest_is_named() {
    let (bucket, _) = stored(2).await;
    let table = bucket.files_in("files").into_iter().max_by_key(|it| bytes_of([it])).unwrap();
    assert_damage_is_named(&bucket, &table).await;
    assert_damage_is_named(&bucket, &bucket.files_in("backups")[0]).await;
    std::fs::remove_file(&table).unwrap();
    assert_both_refuse(&bucket, &[name(&table)]).await;
}

#[tokio::test]
async fn a_damaged_or_missing_segment_is_named_and_the_moments_before_it_restore() {
    let (bucket, revisions) = stored(2).await;
    let segments = bucket.files_in("log");
    // The third field of a name is the first index, and the eighth the revision.
    let fields = |file| name(file).split('-').collect::<Vec<_>>();
    let middle = segments.iter().find(|it| fields(it)[7] == revisions[1].to_string()).unwrap();
    assert_damage_is_named(&bucket, middle).await;
    std::fs::remove_file(middle).unwrap();
    let first = fields(middle)[2];
    let last = fields(middle)[1].trim_start_matches('0');
    let gap = format!("gap {} entry {first}", if first == last { "at" } else { "from" });
    assert_both_refuse(&bucket, &[&gap, &format!("(revision {})", revisions[0])]).await;

    let restored = restore(&bucket.url, &["--to-revision", &revisions[0].to_string()], &[]).await;
    assert_eq!(restored.core.client().value("key").await, "0");
}

#[tokio::test]
async fn the_rows_must_have_the_hashes_of_the_manifest_and_then_a_proof_is_stored() {
    let (bucket, revisions) = stored(2).await;
    let manifest = &bucket.files_in("backups")[0];
    let whole = std::fs::read_to_string(manifest).unwrap();
    let document =
        |text: &str| serde_json::from_str::<Value>(text.lines().next().unwrap()).unwrap();
    for (field, shown) in [("hash_kv", "HashKV"), ("auth_checksum", "checksum of users")] {
        let mut other = document(&whole);
        other[field] = (other[field].as_u64().unwrap() ^ 1).into();
        let hash = hex(digest(&SHA256, other.to_string().as_bytes()).as_ref());
        std::fs::write(manifest, format!("{other}\n{{\"sha256\":\"{hash}\"}}\n")).unwrap();
        assert_both_refuse(&bucket, &[name(manifest), shown]).await;
    }
    std::fs::write(manifest, whole).unwrap();
    verify(&bucket.url, &[]).await.succeeded();
    let proof = bucket.files().into_iter().find(|file| name(file) == "proof.json").unwrap();
    assert_eq!(document(&std::fs::read_to_string(proof).unwrap())["revision"], revisions[2]);
}

#[tokio::test]
async fn an_earlier_backup_and_its_log_replace_a_damaged_backup_but_not_in_a_proof() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let client = core.client();
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(client.set("key", "newest").await).await;
    back_up(&bucket, &core, &sidecar, &[]).await;
    drop(sidecar);
    let newest = bucket.files_in("backups").pop().unwrap();
    std::fs::write(&newest, "other bytes").unwrap();

    verify(&bucket.url, &[]).await.assert_refused(65, &[name(&newest)]);
    let restored = restore(&bucket.url, &[], &[]).await;
    assert!(restored.output.contains(name(&newest)), "{}", restored.output);
    assert_eq!(restored.core.client().value("key").await, "newest");
    for segment in bucket.files_in("log") {
        std::fs::remove_file(segment).unwrap();
    }
    refused_restore(&bucket.url, &[]).await.assert_refused(65, &[name(&newest)]);
}

#[tokio::test]
async fn a_volume_that_is_too_small_is_refused_with_both_numbers() {
    let Some(volume) = Volume::new(16, "a restore without space") else { return };
    let (bucket, _) = stored(100).await;
    let data = volume.path().join("data");
    let ran = run(&core_binary(), &["restore", &bucket.url, "--data-dir", text(&data)], &[]).await;
    ran.assert_refused(74, &["the data needs", "the volume has"]);
    assert!(!data.exists());
}

/// Waits until `metastore-sidecar status` has this text, or no longer has it.
async fn status_has(sidecar: &Sidecar, part: &str, is_expected: bool) {
    let listen = [("METASTORE_SIDECAR_LISTEN", &*sidecar.address())];
    eventually(&format!("the status has {part:?}: {is_expected}"), LIMIT, async || {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        let output = run(&sidecar_binary(), &["status", "--format=json"], &listen).await.output;
        (output.starts_with('{') && output.contains(part) == is_expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn after_a_failed_verify_the_page_warns_and_a_full_backup_is_made() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let revision = core.client().set("key", "value").await;
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(revision).await;
    for file in bucket.files_in("files") {
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[0] ^= 1;
        std::fs::write(file, bytes).unwrap();
    }
    verify(&bucket.url, &[]).await.assert_refused(65, &["damaged", "backup --full"]);
    status_has(&sidecar, "a full backup was stored since", true).await;
    verify(&bucket.url, &[]).await.succeeded();
    status_has(&sidecar, "a damaged backup", false).await;
}

#[tokio::test]
async fn a_directory_is_made_at_the_start_but_not_after_it_has_vanished() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let root = bucket.path();
    let away = bucket.path().with_file_name("unmounted");
    std::fs::remove_dir(&root).unwrap();
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(core.client().set("key", "before").await).await;
    std::fs::rename(&root, &away).unwrap();
    let revision = core.client().set("key", "meanwhile").await;
    status_has(&sidecar, "its volume is mounted", true).await;
    let own = [("METASTORE_BACKUP_URL", &*bucket.url), ("METASTORE_DATA_DIR", text(core.data()))];
    for command in ["backup", "backups"] {
        run(&sidecar_binary(), &[command], &own).await.assert_refused(69, &["does not exist"]);
    }
    assert!(!root.exists());
    std::fs::write(&root, "a file").unwrap();
    run(&sidecar_binary(), &["backups"], &own).await.assert_refused(69, &["is not a directory"]);
    verify(&bucket.url, &[]).await.assert_refused(64, &["takes only backups"]);
    std::fs::remove_file(&root).unwrap();
    std::fs::rename(away, root).unwrap();
    bucket.has(revision).await;
}

#[tokio::test]
async fn a_heartbeat_shows_that_the_last_segment_is_missing() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let mut sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(core.client().set("key", "last").await).await;
    sidecar.process().stop().await;
    std::fs::remove_file(bucket.files_in("log").pop().unwrap()).unwrap();
    assert_both_refuse(&bucket, &["the stored log has a gap"]).await;
}
