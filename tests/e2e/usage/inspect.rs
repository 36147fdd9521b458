//! `metastore-core inspect`, on files of the real etcd, on a stopped store and on backups.

use std::fs;
use std::process::Command;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{delete, put};
use metastore_tests::etcd::site::{Site, files_below, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, Sidecar, core_binary};
use metastore_tests::seed::seeded;
use serde_json::{Value, json};

use crate::harness::{LIMIT, Listed, inspect, run, write_randomly};

/// The ids and the members, as `inspect` must show them.
async fn identity(client: &Client) -> [Value; 3] {
    let list = client.member_list(pb::MemberListRequest::default()).await.unwrap();
    let header = list.header.unwrap();
    let hex = |id: u64| json!(format!("{id:x}"));
    let members = list.members.iter().map(|member| {
        json!({"id": hex(member.id), "name": member.name, "peer_urls": member.peer_ur_ls, "client_urls": member.client_ur_ls, "is_learner": false})
    });
    [hex(header.cluster_id), hex(header.member_id), members.collect()]
}

fn identity_in(found: &Value) -> [Value; 3] {
    ["cluster_id", "member_id", "members"].map(|it| found[it].clone())
}

#[tokio::test]
async fn files_of_etcd_agree_with_etcdutl_and_with_a_full_list() {
    let Some(site) = Site::new() else { return };
    let mut etcd = site.etcd().await;
    let mut random = seeded();
    let client = etcd.client();
    write_randomly(&client, &mut random, 100).await;
    let compacted = client.revision().await;
    write_randomly(&client, &mut random, 100).await;
    client.compact_to(compacted).await;
    client.granted(600).await;
    let revision = client.set("last", "1").await;
    let listed = Listed::at(&client, compacted, revision).await;
    let ids = identity(&client).await;
    client.alarms(pb::alarm_request::AlarmAction::Activate, pb::AlarmType::Nospace).await;
    let file = site.save(&etcd).await;
    let directory = site.path("etcd");
    inspect(&directory, &[]).await.assert_refused(69, "etcd is running");
    etcd.process.stop().await;
    let before = files_below(&site.path(""));

    let status = site.programs.status(&file).await;
    let found = inspect(&file, &["--json"]).await.json();
    let own = ["revision", "keys"].map(|it| &found[it]);
    let of_file = &found["etcd"];
    assert_eq!(own, ["revision", "totalKey"].map(|it| &status[it]));
    assert_eq!(
        ["hash", "total_size", "version"].map(|it| &of_file[it]),
        ["hash", "totalSize", "version"].map(|it| &status[it])
    );
    assert_eq!((&found["compacted_revision"], &found["leases"]), (&json!(compacted), &json!(1)));
    assert_eq!((&found["members"], &found["alarms"]), (&ids[2], &json!(["NOSPACE"])));
    listed.assert_within_error(&serde_json::from_value(found["usage"].clone()).unwrap());

    let ran = inspect(&directory, &["--json"]).await;
    assert!(ran.stderr.contains("importing: ") && ran.stderr.contains("scanning: "), "{ran:?}");
    let stopped = ran.json();
    assert_eq!(
        (identity_in(&stopped), &stopped["usage"], &stopped["warnings"]),
        (ids, &found["usage"], &json!([]))
    );
    assert_eq!(files_below(&site.path("")), before);

    fs::remove_dir_all(directory.join("member/wal")).unwrap();
    let without_log = inspect(&directory, &[]).await;
    assert!(
        without_log.stderr.contains("may contain later writes")
            && without_log.text().contains("/registry/pods/")
    );
}

#[tokio::test]
async fn the_history_of_a_key_has_values_only_on_request() {
    let mut core = Core::start().await;
    let client = core.client();
    let large = "large".repeat(1000);
    let ids = identity(&client).await;
    client.set("k", "compacted").await;
    client.compact_to(client.set("k", "oldest").await).await;
    client.set("k\0", "of a neighbour").await;
    client.delete(delete("k\0")).await.unwrap();
    client.delete(delete("k")).await.unwrap();
    let lease = client.granted(600).await;
    client.put(pb::PutRequest { lease, ..put("k", &large) }).await.unwrap();
    client.set("k", "newest").await;
    inspect(core.data(), &[]).await.assert_refused(69, "core is running");
    // The writes are only in the log.
    core.kill();
    let data = core.data();
    let before = files_below(core.data());

    let found = inspect(data, &["--key=k", "--json"]).await.json();
    assert_eq!(identity_in(&found), ids);
    let put = |revision: i64, create: i64, version: i64, lease: Value, bytes: usize| json!({"type": "put", "revision": revision, "create_revision": create, "version": version, "lease": lease, "value_bytes": bytes});
    let changes = [
        put(8, 7, 2, Value::Null, 6),
        put(7, 7, 1, json!(format!("{lease:x}")), 5000),
        json!({"type": "delete", "revision": 6}),
        put(3, 2, 2, Value::Null, 6),
    ];
    assert_eq!(found["history"], json!({"key": "k", "changes": changes, "has_more": false}));
    for arguments in [&["--key=k"][..], &[], &["--json"]] {
        assert!(!inspect(data, arguments).await.text().contains("newest"));
    }
    let shown = inspect(data, &["--key=k", "--values"]).await.text();
    assert!(["newest", &large, "oldest"].iter().all(|it| shown.contains(it)), "{shown}");
    let one = inspect(data, &["--key=k", "--values", "--limit=1", "--json"]).await.json();
    assert_eq!(
        (&one["history"]["changes"][0]["value"], &one["history"]["has_more"]),
        (&json!("bmV3ZXN0"), &json!(true))
    );
    assert!(inspect(data, &[r"--key=k\x00", "--values"]).await.text().contains("of a neighbour"));
    assert!(inspect(data, &["--key=absent"]).await.text().contains("does not exist"));
    for (scratch, why) in [("log", "inside the source"), ("absent", "does not exist")] {
        inspect(data, &["--scratch", text(&data.join(scratch))]).await.assert_refused(64, why);
    }
    inspect(&data.join("state"), &[]).await.assert_refused(64, "name its parent");
    assert_eq!(files_below(data), before);
}

#[tokio::test]
async fn backups_are_inspected_at_any_revision_and_stay_untouched() {
    let core = Core::start().await;
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", text(bucket.path()));
    let settings = [("METASTORE_BACKUP_URL", &*url), ("METASTORE_BACKUP_LOG_INTERVAL", "1s")];
    let client = core.client();
    let mut sidecar = Sidecar::start(&core, &settings).await;
    let is_stored = async |revision: i64| {
        let ran =
            Some(inspect(bucket.path(), &["--json"]).await).filter(|it| it.code == Some(0))?;
        Some(ran.json()).filter(|it| it["revision"] == revision)
    };
    let first = client.set("/a/1", "v").await;
    eventually("a backup is stored", LIMIT, async || is_stored(first).await).await;
    let second = client.set("/b/1", "v").await;
    let newest = eventually("the log is stored", LIMIT, async || is_stored(second).await).await;
    let [cluster, _, members] = identity(&client).await;
    assert_eq!(
        (&newest["cluster_id"], &newest["members"], &newest["keys"]),
        (&cluster, &members, &json!(2))
    );
    sidecar.process().stop().await;
    let before = files_below(bucket.path());
    let earlier = inspect(bucket.path(), &["--to-revision", &first.to_string()]).await.text();
    assert!(earlier.contains("/a/\n") && !earlier.contains("/b/"), "{earlier}");
    assert_eq!(files_below(bucket.path()), before);
}

#[tokio::test]
async fn a_source_that_is_damaged_or_something_else_gets_a_sentence() {
    let Some(site) = Site::new() else { return };
    let mut bytes = fs::read(site.snapshot(100, 100).await).unwrap();
    let file = |name: &str, bytes: &[u8]| {
        fs::write(site.path(name), bytes).unwrap();
        site.path(name)
    };
    inspect(&site.path("absent"), &[]).await.assert_refused(65, "check the source's path");
    inspect(&file("text", b"hello"), &[]).await.assert_refused(65, "is not a snapshot");
    inspect(&file("cut", &bytes[..bytes.len() / 2]), &[]).await.assert_refused(65, "cut short");
    *bytes.last_mut().unwrap() ^= 1;
    inspect(&file("flipped", &bytes), &[]).await.assert_refused(65, "SHA-256");
    fs::create_dir(site.path("empty")).unwrap();
    inspect(&site.path("empty"), &[]).await.assert_refused(65, "is not a data directory");

    let mut core = Core::start().await;
    core.client().set("a", "1").await;
    core.stop().await;
    for table in
        files_below(core.data()).keys().filter(|it| it.extension().is_some_and(|it| it == "sst"))
    {
        let mut bytes = fs::read(table).unwrap();
        bytes[5] ^= 0xff;
        fs::write(table, bytes).unwrap();
    }
    inspect(core.data(), &[]).await.assert_refused(65, &format!("{}/state", text(core.data())));
}

#[tokio::test]
async fn a_full_output_and_the_small_tmp_of_a_pod_are_errors() {
    let mut core = Core::start().await;
    core.stop().await;
    let inspect = || {
        let mut command = Command::new(core_binary());
        command.env_clear().arg("inspect").arg(core.data());
        command
    };
    let mut full = inspect();
    full.stdout(fs::File::create("/dev/full").unwrap());
    run(full).await.assert_refused(74, "cannot write the output");
    let mut in_pod = inspect();
    in_pod.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
    run(in_pod).await.assert_refused(64, "--scratch");
}

#[tokio::test]
async fn a_signal_removes_the_copy() {
    let Some(site) = Site::new() else { return };
    // The command waits for an object store that never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let variables = [
        ("AWS_ENDPOINT", format!("http://{}", silent.local_addr().unwrap())),
        ("AWS_ALLOW_HTTP", "true".into()),
        ("AWS_ACCESS_KEY_ID", "id".into()),
        ("AWS_SECRET_ACCESS_KEY", "key".into()),
    ];
    let variables = variables.map(|(name, text)| (name.to_owned(), text));
    let scratch = site.path("scratch");
    fs::create_dir(&scratch).unwrap();
    let arguments = ["inspect", "s3://bucket/store", "--scratch", text(&scratch)];
    let mut process =
        Process::start_with(&core_binary(), &arguments, &site.path("output"), &variables);
    silent.set_nonblocking(true).unwrap();
    let _request = eventually("the command calls", LIMIT, async || silent.accept().ok()).await;
    assert_eq!(scratch.read_dir().unwrap().count(), 1);
    assert_eq!((process.stop().await.code(), scratch.read_dir().unwrap().count()), (Some(143), 0));
}
