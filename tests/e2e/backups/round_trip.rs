//! What is backed up comes back, and a backup uploads only what is new.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{delete_span, put};
use metastore_tests::data::{Values, count};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, ShiftedClock, core_binary, sidecar_binary};
use pb::auth_client::AuthClient;

use crate::harness::{
    Bucket, CHEAP_LOGINS, Contents, LIMIT, add_user, back_up, bytes_of, files_below, identity,
    refused_restore, restore, run, temporary, text, verify,
};

#[tokio::test]
async fn keys_history_leases_and_users_come_back_from_the_tables_and_from_the_log() {
    let bucket = Bucket::new();
    let core = Core::start_with(&[CHEAP_LOGINS]).await;
    let client = core.client();
    let ended = client.granted(3000).await;
    let kept = client.granted(4000).await;
    Values::of(20).fill(&client, "many", 0..3000, |it| if it < 5 { ended } else { 0 }).await;
    client.put(pb::PutRequest { lease: kept, ..put("leased", "1") }).await.unwrap();
    add_user(&client, "root").await;
    let _sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(client.revision().await).await;

    add_user(&client, "reader").await;
    let compacted = client.set("large", Values::of(100_000).get(0)).await;
    client.revoke(pb::LeaseRevokeRequest { id: ended }).await.unwrap();
    client.granted(5000).await;
    // More keys than a delete holds in memory.
    client.delete(delete_span("many/00000100", "many0")).await.unwrap();
    client.compact_to(compacted).await;
    bucket.has(client.set("last", "1").await).await;
    assert_eq!(bucket.files_in("backups").len(), 1, "the rest is in the log");

    let restored = restore(&bucket.url, &[], &[]).await;
    let again = restored.core.client();
    assert_eq!(Contents::of(&again).await, Contents::of(&client).await);
    assert_eq!(count(&again, "many/").await, 95);
    let mut auth = AuthClient::new(again.channel());
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    for (name, password, is_right) in
        [("root", "root", true), ("reader", "reader", true), ("reader", "x", false)]
    {
        let login = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        assert_eq!(auth.authenticate(login).await.is_ok(), is_right, "{name} with {password}");
    }
    verify(&bucket.url, &[]).await.succeeded();
}

#[tokio::test]
async fn a_backup_uploads_only_new_tables() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let client = core.client();
    Values::of(50_000).fill(&client, "large", 0..80, |_| 0).await;
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(client.revision().await).await;
    let written =
        |file: &std::path::PathBuf| (file.clone(), file.metadata().unwrap().modified().unwrap());
    let first: Vec<_> = bucket.files_in("files").iter().map(written).collect();
    let whole = bytes_of(&bucket.files());
    assert!(whole > 3 << 20, "{whole}");

    back_up(&bucket, &core, &sidecar, &[]).await;
    let idle = bytes_of(&bucket.files()) - whole;
    client.set("small", "1").await;
    back_up(&bucket, &core, &sidecar, &[]).await;
    let changed = bytes_of(&bucket.files()) - whole - idle;
    eprintln!("first backup {whole} bytes, idle {idle}, after one put {changed}");
    assert!(idle < 1 << 20 && changed < 1 << 20);
    assert!(first.iter().all(|it| written(&it.0) == *it), "a table was uploaded again");
    let restored = restore(&bucket.url, &[], &[]).await;
    assert!(Contents::of(&restored.core.client()).await == Contents::of(&client).await);
}

#[tokio::test]
async fn encrypted_backups_show_nothing_and_need_the_private_key() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let keys = temporary();
    let [(recipient, right), (_, wrong)] = ["right", "wrong"].map(|it| identity(keys.path(), it));
    let client = core.client();
    let first = client.set("confidential-key", "confidential-value").await;
    let _sidecar = bucket.sidecar(&core, &[("METASTORE_BACKUP_RECIPIENTS", &recipient)]).await;
    bucket.has(first).await;
    bucket.has(client.set("confidential-later", "confidential-value").await).await;
    for file in bucket.files() {
        let bytes = std::fs::read(&file).unwrap_or_default();
        assert!(!bytes.windows(12).any(|it| it == b"confidential"), "{}", file.display());
    }

    refused_restore(&bucket.url, &[]).await.assert_refused(64, &["encrypted"]);
    let refused = refused_restore(&bucket.url, &["--identity", &wrong]).await;
    assert!(refused.code != 0 && !refused.output.contains("AGE-SECRET"), "{refused:?}");
    let restored = restore(&bucket.url, &["--identity", &right], &[]).await;
    assert_eq!(Contents::of(&restored.core.client()).await, Contents::of(&client).await);
    verify(&bucket.url, &["--identity", &right]).await.succeeded();
}

#[tokio::test]
async fn of_two_clusters_below_one_prefix_a_restore_needs_the_id_and_verify_covers_both() {
    let bucket = Bucket::new();
    let mut ids = Vec::new();
    for name in ["older", "newer"] {
        let core = Core::start().await;
        let header = core.client().put(put("name", name)).await.unwrap().header.unwrap();
        let _sidecar = bucket.sidecar(&core, &[]).await;
        let is_stored = async || (bucket.files_in("backups").len() > ids.len()).then_some(());
        eventually("the cluster has a backup", LIMIT, is_stored).await;
        ids.push(format!("{:x}", header.cluster_id));
    }
    refused_restore(&bucket.url, &[]).await.assert_refused(64, &[&ids[0], &ids[1]]);
    let restored = restore(&format!("{}/{}", bucket.url, ids[0]), &[], &[]).await;
    assert_eq!(restored.core.client().value("name").await, "older");
    let manifests = files_below(&bucket.path().join(&ids[0]).join("backups"));
    let timeline = &manifests[0].file_name().unwrap().to_str().unwrap()[..16];
    verify(&format!("{}/{}/{timeline}", bucket.url, ids[0]), &[]).await.succeeded();
    let scratch = temporary();
    let arguments = ["verify", "--scratch", text(scratch.path())];
    let url = &*bucket.url;
    let proved = run(&core_binary(), &arguments, &[("METASTORE_BACKUP_URL", url)]).await;
    proved.assert_refused(0, &[&ids[0], &ids[1]]);
    std::fs::remove_dir_all(bucket.path().join(&ids[0]).join("files")).unwrap();
    verify(url, &[])
        .await
        .assert_refused(65, &[&format!("{}: ", ids[0]), &format!("{} is verified", ids[1])]);
    let listed = run(&sidecar_binary(), &["backups"], &[("METASTORE_BACKUP_URL", url)]).await;
    assert_eq!(listed.succeeded().matches("pieces are missing").count(), 1);
}

#[tokio::test]
async fn a_second_restore_starts_above_the_revisions_of_the_first_also_with_a_wrong_clock() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let clock = ShiftedClock::new();
    let header = core.client().put(put("key", "1")).await.unwrap().header.unwrap();
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(header.revision).await;
    drop((sidecar, core));
    let source = format!("{}/{:x}", bucket.url, header.cluster_id);
    let mut seen = 0;
    // The first restored cluster leaves no trace, and the second one stores a backup.
    for (shift_s, has_backups) in [(0, false), (0, true), (-3600, false)] {
        clock.set(shift_s);
        let data = temporary();
        let arguments = ["restore", &source, "--data-dir", text(data.path())];
        run(&core_binary(), &arguments, &clock.with(&[])).await.succeeded();
        let mut core = Core::launch_on(data.path(), &[]);
        core.ready().await;
        assert!(core.client().revision().await > seen);
        seen = core.client().set("key", "abandoned").await;
        if has_backups {
            let _sidecar = bucket.sidecar(&core, &[]).await;
            let is_stored = async || (bucket.files_in("backups").len() == 2).then_some(());
            eventually("the cluster has a backup", LIMIT, is_stored).await;
        }
    }
}

#[tokio::test]
async fn verify_removes_the_scratch_directory_of_a_killed_run_and_nothing_else() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let scratch = temporary();
    let _sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    let [left, foreign] =
        ["1f", "notes"].map(|it| scratch.path().join(format!("metastore-verify-{it}")));
    [&left, &foreign].iter().for_each(|it| std::fs::create_dir_all(it.join("state")).unwrap());
    run(&core_binary(), &["verify", &bucket.url, "--scratch", text(scratch.path())], &[])
        .await
        .succeeded();
    assert!(!left.exists() && foreign.exists());
}

#[tokio::test]
#[ignore = "takes minutes: make test-backups"]
async fn the_delete_of_a_million_keys_is_restored_in_the_memory_of_a_pod() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let directory = temporary();
    let client = core.client();
    Values::of(100).fill(&client, "many", 0..1_000_000, |_| 0).await;
    let _sidecar = bucket.sidecar(&core, &[]).await;
    let filled = client.revision().await;
    bucket.has(filled).await;
    // The call may time out on a slow machine. The delete goes on.
    client.delete(delete_span("many/00000001", "many0")).await.ok();
    bucket.has(filled + 1).await;

    let data = directory.path().join("data");
    let output = directory.path().join("output");
    let arguments = ["restore", &bucket.url, "--data-dir", text(&data)];
    let mut restoring = Process::start_with(&core_binary(), &arguments, &output, &[]);
    let mut peak = 0;
    let status = eventually("the restore ends", 5 * LIMIT, async || {
        peak = restoring.peak_if_running().unwrap_or(peak);
        restoring.has_ended()
    })
    .await;
    eprintln!("the restore took {peak} bytes of memory at most");
    assert!(status.success() && peak < 384 << 20);
    let mut restored = Core::launch_on(&data, &[]);
    restored.ready().await;
    assert_eq!(count(&restored.client(), "many/").await, 1);
}
