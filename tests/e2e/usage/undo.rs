//! `metastore-core undo`, from the history, from backups and from a snapshot.

use std::collections::BTreeMap;
use std::process::Command;

use bytes::Bytes;
use metastore_backups::{now_ms, shown_time};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{
    delete, delete_span, prefix, prefix_end, put, watch_prefix,
};
use metastore_tests::client::watching::{Watching, briefs};
use metastore_tests::cluster::Members;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary};
use metastore_tests::operator::logged;
use metastore_tests::seed::seeded;
use pb::alarm_request::AlarmAction;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::{Backups, LIMIT, NAMED, Ran, run, write_randomly};
use crate::quotas::{QUOTAS, used};

/// Panics if the command leaves anything in its temporary directory. Its check does not wait.
pub(crate) async fn undo_with(core: &Core, variables: &[(&str, &str)], line: &str) -> Ran {
    let mut command = Command::new(core_binary());
    let scratch = tempfile::tempdir().unwrap();
    command.env_clear().env("TMPDIR", scratch.path()).envs(variables.iter().copied());
    command.arg("undo").arg("--data-dir").arg(core.data()).args(line.split(' '));
    command.args(line.contains("--apply").then_some("--wait=0"));
    let ran = run(command).await;
    assert_eq!(scratch.path().read_dir().unwrap().count(), 0, "{ran:?}");
    ran
}

pub(crate) async fn undo(core: &Core, line: &str) -> Ran {
    undo_with(core, &[], line).await
}

pub(crate) async fn values(client: &Client, name: &str) -> BTreeMap<Bytes, Bytes> {
    let kvs = client.range(prefix(name)).await.unwrap().kvs;
    kvs.into_iter().map(|kv| (kv.key, kv.value)).collect()
}

pub(crate) async fn delete_prefix(client: &Client, name: &str) {
    client.delete(delete_span(name, prefix_end(name.as_bytes()))).await.unwrap();
}

#[tokio::test]
async fn by_default_only_deleted_keys_come_back_and_each_option_adds_one_kind() {
    let core = Core::start().await;
    let client = core.client();
    let lease = client.granted(600).await;
    for key in ["/a/owner", "/a/dependent", "/a/changed", "/a/same", "/a", "/a0"] {
        client.set(key, "old").await;
    }
    for key in ["/a/lock", "/a/renewed"] {
        client.put(pb::PutRequest { lease, ..put(key, "old") }).await.unwrap();
    }
    let revision = client.revision().await;
    for key in ["/a/owner", "/a/dependent", "/a/lock", "/a", "/a0"] {
        client.delete(delete(key)).await.unwrap();
    }
    client.put(pb::PutRequest { lease, ..put("/a/renewed", "new") }).await.unwrap();
    client.set("/a/same", "old").await;
    client.set("/a/changed", "new").await;
    let newest = client.set("/a/created", "new").await;
    let mut watch = Watching::one(&client, watch_prefix("/a")).await;
    let line = format!("/a/ --to-revision {revision}");

    let expected = format!(
        "/a/ since revision {revision}:\n\
         2 keys deleted, to restore:\n  /a/dependent\n  (1 not listed; see --limit)\n\
         1 key changed, kept without --overwrite:\n  /a/changed\n\
         1 key created, kept without --delete:\n  /a/created\n\
         2 keys with a lease, skipped without --include-leased:\n  /a/lock\n  (1 not listed; see --limit)\n\
         1 key unchanged.\n\
         Nothing was written. Add --apply to write 2 keys.\n"
    );
    assert_eq!(undo(&core, &format!("{line} --limit 1")).await.text(), expected);
    assert_eq!(client.revision().await, newest);

    let ran = undo(&core, &format!("{line} --apply --json")).await;
    assert!(ran.stderr.contains("comparing: ") && ran.stderr.contains("writing: "), "{ran:?}");
    let report = ran.json();
    let deleted = json!({"count": 2, "keys": ["/a/dependent", "/a/owner"], "selected": true});
    assert_eq!((&report["deleted"], &report["written"]), (&deleted, &json!(2)));
    assert_eq!(report["revision"], newest + 2, "one revision for each key");
    assert_eq!(briefs(&watch.events(2).await), ["PUT /a/owner=old", "PUT /a/dependent=old"]);
    logged(&core, &format!("prefix '/a/', revision {revision} of the history, keys: 2")).await;
    assert!(undo(&core, &format!("{line} --apply")).await.text().ends_with("nothing to write.\n"));

    for (option, events) in [
        ("--overwrite", &["PUT /a/changed=old"][..]),
        ("--delete", &["DELETE /a/created"]),
        ("--include-leased --overwrite", &["PUT /a/lock=old", "PUT /a/renewed=old"]),
    ] {
        let report = undo(&core, &format!("{line} --apply --json {option}")).await.json();
        assert_eq!(report["written"], events.len(), "{option}");
        assert_eq!(briefs(&watch.events(events.len()).await), events);
    }
    let lease_of = async |key| client.get(key).await.unwrap().lease;
    assert_eq!([lease_of("/a/lock").await, lease_of("/a/renewed").await], [0, lease]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn through_a_follower_a_prefix_returns_to_its_earlier_state_after_random_writes() {
    let members = Members::start(3, &[]).await;
    let follower = &members.cores[(members.leader().await + 1) % 3];
    let client = follower.client();
    let mut random = seeded();
    write_randomly(&client, &mut random, 60).await;
    // More than a page, with values of the largest size.
    for number in 0..3 {
        client.set(format!("/registry/large/{number}"), vec![number; (3 << 19) - 100]).await;
    }
    let revision = client.revision().await;
    let then = values(&client, "/registry/").await;
    write_randomly(&client, &mut random, 60).await;
    delete_prefix(&client, "/registry/l").await;
    let now = values(&client, "/registry/").await;
    let others = values(&client, "/hosts/").await;

    let line = format!("/registry/ --to-revision {revision} --overwrite --delete --apply");
    undo(follower, &format!("{line} --segment 1")).await.text();
    let is_selected = |key: &Bytes| key.split(|it| *it == b'/').any(|it| it == b"1");
    let kept = now.into_iter().filter(|(key, _)| !is_selected(key));
    let expected = kept.chain(then.clone().into_iter().filter(|(key, _)| is_selected(key)));
    assert!(values(&client, "/registry/").await == expected.collect());
    undo(follower, &line).await.text();
    assert!(values(&client, "/registry/").await == then);
    assert!(values(&client, "/hosts/").await == others);
}

#[tokio::test]
async fn an_undo_keeps_concurrent_writes_outlasts_a_compaction_and_goes_on_after_a_kill() {
    const KEYS: usize = 12_000;
    let core = Core::start().await;
    let client = core.client();
    Values::of(8).fill(&client, "/a", 0..KEYS, |_| 0).await;
    let revision = client.revision().await.to_string();
    let mut expected = values(&client, "/a/").await;
    let begin = async || {
        delete_prefix(&client, "/a/").await;
        let mut watch = Watching::one(&client, watch_prefix("/a/")).await;
        let line = ["undo", "/a/", "--to-revision", &revision, "--apply", "--json", "--wait=0"];
        let undo = core.command(&line);
        watch.next().await;
        undo
    };

    let before = client.revision().await;
    begin().await.kill();
    let report = undo(&core, &format!("/a/ --to-revision {revision} --apply --json")).await.json();
    assert!(report["unchanged"].as_u64() > Some(0), "{report}");
    assert!(values(&client, "/a/").await == expected);
    assert_eq!(client.revision().await, before + 1 + KEYS as i64, "no key was written twice");

    let mut running = begin().await;
    running.signal(Signal::STOP);
    let (last, value) = expected.iter_mut().next_back().unwrap();
    *value = "mine".into();
    let mine = client.put(pb::PutRequest { prev_kv: true, ..put(last, value) }).await.unwrap();
    client.compact_to(client.revision().await).await;
    running.signal(Signal::CONT);
    assert!(running.ended().await.success(), "{}", running.output());
    let report: Value = serde_json::from_str(running.output().lines().last().unwrap()).unwrap();
    let conflicts = usize::from(mine.prev_kv.is_none());
    assert_eq!([&report["conflicts"]["count"], &report["written"]], [conflicts, KEYS - conflicts]);
    assert!(values(&client, "/a/").await == expected);
}

#[tokio::test]
async fn a_compacted_revision_names_the_command_that_uses_the_backups() {
    let core = Core::start().await;
    let backups = Backups::start(&core).await;
    let url = &backups.url;
    let settings = backups.settings();
    let client = core.client();
    let stored = async || backups.wait_for(client.revision().await).await;
    Values::of(8).fill(&client, "/a", 0..300, |_| 0).await;
    let revision = client.set("/a/large", vec![7; 100_000]).await;
    let expected = values(&client, "/a/").await;
    stored().await;
    let time = now_ms();
    eventually("the delete gets a later time", LIMIT, async || (now_ms() > time).then_some(()))
        .await;
    let time = shown_time(time);
    let lose = async || {
        delete_prefix(&client, "/a/").await;
        client.compact_to(client.revision().await).await;
        stored().await;
    };

    lose().await;
    let refused =
        undo_with(&core, &settings, &format!("/a/ --to-revision {revision} --apply")).await;
    refused.assert_refused(64, &format!("revision {revision} is compacted"));
    let advice = refused.stderr.split('`').nth(1).unwrap();
    let mut command = Command::new(core_binary());
    command.env_clear().args(advice.split(' ').skip(1)).arg("--wait=0");
    let ran = run(command).await;
    assert!(!ran.stderr.contains("warning") && ran.text().contains("Wrote 301 keys."));
    assert!(values(&client, "/a/").await == expected);

    lose().await;
    let report = undo_with(&core, &settings, &format!("/a/ --to-time {time} --apply --json")).await;
    assert_eq!(report.json()["to_revision"], revision);
    assert!(values(&client, "/a/").await == expected);
    logged(&core, &format!("revision {revision} of a copy, keys: 301")).await;

    let other = Core::start().await;
    let ran = undo(&other, &format!("/a/ --from {url} --to-revision {revision}")).await;
    assert!(ran.stderr.contains("warning: the source is of the cluster"), "{ran:?}");
    assert!(ran.text().contains("301 keys deleted"));
}

#[tokio::test]
async fn a_snapshot_is_a_source_and_keys_stay_text() {
    let core = Core::start().await;
    let client = core.client();
    let key = b"\xff\xff<b>\x1b[2J\n\xe2\x80\xae";
    client.set(key, "secret").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), client.snapshot().await.unwrap().concat()).unwrap();
    client.delete(delete(key)).await.unwrap();
    let line = format!(r"\xff\xff --from {}", file.path().display());
    let shown = r"\xff\xff<b>\x1b[2J\x0a\xe2\x80\xae";
    let text = undo(&core, &line).await.text();
    assert!(text.contains(&format!("\n  {shown}\n")) && !text.contains("secret"), "{text}");
    let report = undo(&core, &format!("{line} --apply --json")).await.json();
    assert_eq!(report["deleted"]["keys"], json!([shown]));
    assert_eq!(client.value(key).await, "secret");

    client.set("/other", "kept").await;
    let wrong = undo(&core, &format!("/ --from {} --delete --apply", file.path().display())).await;
    wrong.assert_refused(64, "the source contains none of these keys");
    assert!(wrong.stderr.contains("does not name its cluster"), "{wrong:?}");
    assert_eq!(client.value("/other").await, "kept");
}

#[tokio::test]
async fn near_a_quota_deletes_make_room_and_keys_return_in_the_order_of_their_creation() {
    const KEYS: usize = 400;
    let core = Core::start_with(&[NAMED, (QUOTAS, "/q/=400keys")]).await;
    used(&core, "/q/", false).await;
    let client = core.client();
    let old: Vec<_> = (0..KEYS).rev().map(|number| format!("/q/old/{number:03}")).collect();
    for (number, key) in old.iter().enumerate() {
        client.set(key, vec![1; if number % 20 == 0 { 40_000 } else { 1 }]).await;
    }
    let revision = client.revision().await;
    delete_prefix(&client, "/q/").await;
    Values::of(8).fill(&client, "/q/new", 0..KEYS, |_| 0).await;
    undo(&core, &format!("/q/ --to-revision {revision} --delete --apply")).await.text();
    let mut kvs = client.range(prefix("/q/")).await.unwrap().kvs;
    kvs.sort_by_key(|kv| kv.mod_revision);
    assert!(kvs.iter().map(|kv| &kv.key[..]).eq(old.iter().map(String::as_bytes)));
}

#[tokio::test]
async fn bad_input_and_refused_writes_get_a_sentence() {
    let mut core = Core::start().await;
    let client = core.client();
    Values::of(8).fill(&client, "/a", 0..10, |_| 0).await;
    let revision = client.set("/b/large", vec![1; 100_000]).await;
    delete_prefix(&client, "/").await;
    core.stop().await;
    let line = format!("--to-revision {revision} --apply");
    undo(&core, &format!("/a/ {line}")).await.assert_refused(69, "no core listens on");
    core.set(NAMED.0, NAMED.1);
    core.set(QUOTAS, "/a/=4keys");
    core.set("METASTORE_MAX_REQUEST_BYTES", "64KiB");
    core.restart().await;
    used(&core, "/a/", false).await;

    for (line, code, text) in [
        (format!(" {line}"), 64, "the prefix is empty"),
        (format!("/a/ {line} --segment a/b"), 64, "without slashes"),
        ("/a/ --to-revision 99".to_owned(), 64, "revision 99 is after the newest one"),
        ("/a/ --to-time 2026-03-01T12:00:00Z".to_owned(), 64, "name them with --from"),
        ("/a/ --from /absent".to_owned(), 65, "check the source's path"),
        (format!("/a/ {line} --scratch /absent"), 74, "name another directory with --scratch"),
        (format!("/b/ {line}"), 69, "/b/large has 100008 bytes; raise METASTORE_MAX_REQUEST_BYTES"),
        (
            format!("/a/ {line}"),
            69,
            "after 4 of 10 writes: etcdserver: mvcc: database space exceeded",
        ),
    ] {
        undo(&core, &line).await.assert_refused(code, text);
    }
    assert_eq!(undo(&core, "/a/ --apply").await.code, Some(64), "no state is named");
    assert_eq!(values(&core.client(), "/").await.len(), 4);
    logged(&core, "keys: 10, written: 4").await;
    assert!(undo(&core, &format!("/a/* {line}")).await.text().contains("No key matches"));

    let client = core.client();
    client.set("/c", "new").await;
    client.alarms(AlarmAction::Activate, pb::AlarmType::Nospace).await;
    undo(&core, &format!("/ {line} --delete")).await.assert_refused(69, "an alarm refuses puts");
    assert_eq!(client.value("/c").await, "new");
}
