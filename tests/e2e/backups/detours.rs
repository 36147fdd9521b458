//! If intact objects suffice for a moment, it restores, whatever is damaged or lies beside them.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use metastore_backups::{now_ms, shown_time};
use metastore_tests::member::{Core, sidecar_binary};

use crate::harness::{Bucket, back_up, refused_restore, restore, run, temporary, text, verify};

fn pieces(manifest: &Path) -> Vec<String> {
    let text = fs::read_to_string(manifest).unwrap();
    let document: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    let files = document["files"].as_array().unwrap().iter();
    let pieces = files.flat_map(|file| file["pieces"].as_array().unwrap());
    pieces.map(|it| it.as_str().unwrap().to_owned()).collect()
}

async fn value(source: &str, more: &[&str]) -> String {
    restore(source, more, &[]).await.core.client().value("key").await
}

#[tokio::test]
async fn a_piece_that_seven_backups_share_is_lost_or_damaged() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let client = core.client();
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(client.set("key", "shared").await).await;
    for _ in 0..7 {
        back_up(&bucket, &core, &sidecar, &[]).await;
    }
    bucket.has(client.set("key", "newest").await).await;
    drop(sidecar);
    let all: Vec<_> = bucket.files_in("backups").iter().map(|it| pieces(it)).collect();
    let is_shared = |file: &PathBuf| {
        let hash = file.file_name().unwrap().to_str().unwrap().to_owned();
        all.iter().map(|it| it.contains(&hash)).eq((0..8).map(|at| at > 0))
    };
    let shared = bucket.files_in("files").into_iter().find(is_shared).unwrap();
    fs::write(&shared, "other bytes").unwrap();
    assert_eq!(value(&bucket.url, &[]).await, "newest");
    fs::remove_file(&shared).unwrap();
    let restored = restore(&bucket.url, &[], &[]).await;
    assert_eq!(restored.output.matches("does not exist").count(), 1, "{}", restored.output);
    assert_eq!(restored.core.client().value("key").await, "newest");
    verify(&bucket.url, &[]).await.assert_refused(65, &["does not exist"]);
}

#[tokio::test]
async fn the_directory_of_a_cluster_restores_under_any_name_and_beside_foreign_files() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(core.client().set("key", "value").await).await;
    drop(sidecar);
    let mut cluster = fs::read_dir(bucket.path()).unwrap().next().unwrap().unwrap().path();
    for directory in [bucket.path(), cluster.join("log"), cluster.join("backups")] {
        fs::write(directory.join(OsStr::from_bytes(b"caf\xe9")), "").unwrap();
        fs::write(directory.join("line\nbreak"), "").unwrap();
        symlink(".", directory.join("loop")).unwrap();
    }
    fs::create_dir_all(bucket.path().join("backups/2026")).unwrap();
    assert_eq!(value(&bucket.url, &[]).await, "value");
    fs::remove_file(bucket.path().join("loop")).unwrap();
    // The second name looks like the id of another cluster.
    for name in ["rescued", "db"] {
        let renamed = bucket.path().join(name);
        fs::rename(std::mem::replace(&mut cluster, renamed.clone()), &renamed).unwrap();
        for source in [&bucket.url, text(&renamed)] {
            assert_eq!(value(source, &[]).await, "value", "{source}");
        }
    }
    let listed =
        run(&sidecar_binary(), &["backups"], &[("METASTORE_BACKUP_URL", &bucket.url)]).await;
    listed.assert_refused(0, &["revisions 1 to 2"]);
}

#[tokio::test]
async fn a_revision_that_was_just_made_is_waited_for() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let _sidecar = bucket.sidecar(&core, &[("METASTORE_BACKUP_LOG_INTERVAL", "5s")]).await;
    bucket.has(1).await;
    bucket.has(core.client().set("key", "stored").await).await;
    let revision = core.client().set("key", "wanted").await;
    assert_eq!(value(&bucket.url, &["--to-revision", &revision.to_string()]).await, "wanted");
    let never = refused_restore(&bucket.url, &["--to-revision", "1000"]).await;
    never.assert_refused(64, &["the newest stored moment"]);
}

#[tokio::test]
async fn a_restore_names_its_stages_and_no_later_time_and_no_key() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(core.client().set("key", "value").await).await;
    let output = restore(&bucket.url, &[], &[]).await.output;
    for stage in ["listing: ", "downloading: ", "checking: ", "applying: "] {
        assert!(output.contains(stage), "{output}");
    }
    let time = shown_time(now_ms());
    back_up(&bucket, &core, &sidecar, &[]).await;
    let output = restore(&bucket.url, &["--to-time", &time], &[]).await.output;
    assert!(output.contains(&format!("restored revision 2 of {time}")), "{output}");

    let key = "AGE-SECRET-KEY-1HUNTER2";
    let data = temporary();
    for arguments in [&[&bucket.url, "--identity", key][..], &[key], &[&bucket.url, key]] {
        let arguments = [&["restore", "--data-dir", text(data.path())], arguments].concat();
        let ran = run(&metastore_tests::member::core_binary(), &arguments, &[]).await;
        assert!(ran.code != 0 && !ran.output.contains("HUNTER2"), "{ran:?}");
    }
}
