//! Quotas by prefix: what they refuse, what they count, and where they are shown.

use std::fs;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    Operation, branches, delete, delete_span, missing, prefix, prefix_end, put, txn,
};
use metastore_tests::client::{Client, assert_refused, http};
use metastore_tests::cluster::Members;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::{logged, mark_for_snapshot};
use metastore_tests::seed::seeded;
use pb::alarm_request::AlarmAction;
use rustix::process::Signal;
use tonic::{Code, Status};

use crate::harness::{DEPTH, LIMIT, NAMED, sized, write_randomly};

pub(crate) const QUOTAS: &str = "METASTORE_PREFIX_QUOTAS";
const TRIAL: &str = "METASTORE_PREFIX_QUOTAS_TRIAL";
const EXCEEDED: &str = "etcdserver: mvcc: database space exceeded";

#[track_caller]
pub(crate) fn assert_full<T: std::fmt::Debug>(result: Result<T, Status>) {
    assert_refused(result, Code::ResourceExhausted, EXCEEDED);
}

pub(crate) async fn metric(core: &Core, name: &str, prefix: &str, is_trial: bool) -> Option<u64> {
    core.metric(&format!(
        "metastore_prefix_quota_{name}{{prefix=\"{prefix}\",trial=\"{is_trial}\"}}"
    ))
    .await
}

/// The keys and the bytes of a prefix, once it is measured.
pub(crate) async fn used(core: &Core, prefix: &str, is_trial: bool) -> [u64; 2] {
    let of = async |name| metric(core, name, prefix, is_trial).await;
    let both = async || Some([of("used_keys").await?, of("used_bytes").await?]);
    eventually("the prefix is measured", LIMIT, both).await
}

pub(crate) async fn listed(client: &Client, name: &str) -> [u64; 2] {
    let kvs = client.range(prefix(name)).await.unwrap().kvs;
    [kvs.len() as u64, kvs.into_iter().map(|kv| sized(kv).1).sum()]
}

#[tokio::test]
async fn a_full_prefix_refuses_growth_and_nothing_else() {
    let core = Core::start_with(&[NAMED, (QUOTAS, "/keys/=2keys,/bytes/=10KB")]).await;
    let client = core.client();
    assert_eq!(
        [used(&core, "/keys/", false).await, used(&core, "/bytes/", false).await],
        [[0; 2]; 2]
    );
    client.set("/keys/a", "1").await;
    client.set("/keys/b", "1").await;
    client.set("/bytes/a", [1; 9000]).await;
    let revision = client.revision().await;
    assert_full(client.put(put("/keys/c", "")).await);
    assert_full(client.put(put("/bytes/a", [1; 15_000])).await);
    assert_full(client.put(put("/bytes/b", [1; 1000])).await);
    assert_full(client.txn(txn([put("/other", "").op(), put("/keys/c", "").op()])).await);
    assert_full(client.txn(branches([missing("/keys/a")], [], [put("/keys/c", "").op()])).await);
    assert_full(client.txn(txn([txn([put("/keys/c", "").op()]).op()])).await);
    let twice = [delete("/keys/a"), delete("/keys/a")].map(Operation::op);
    let two = ["/keys/c", "/keys/d"].map(|key| put(key, "").op());
    assert_full(client.txn(txn(twice.into_iter().chain(two))).await);
    let either = branches([missing("/x")], [put("/keys/c", "").op()], [delete("/keys/a").op()]);
    assert_full(client.txn(either).await);
    // A range without an end may contain the puts, and frees each key only once.
    let three = ["/keys/a", "/keys/b", "/keys/c"].map(|key| put(key, "").op());
    assert_full(client.txn(txn([delete_span("/keys/", "\0").op()].into_iter().chain(three))).await);
    assert_eq!(client.revision().await, revision);
    assert_eq!(client.alarms(AlarmAction::Get, pb::AlarmType::None).await, []);
    assert_eq!(metric(&core, "refused_total", "/keys/", false).await, Some(7));

    for key in ["/keys", "/keys0", "/key/c", "/keys/a"] {
        client.set(key, [1; 20_000]).await;
    }
    let lease = client.granted(60).await;
    let attach = pb::PutRequest { lease, ignore_value: true, ..put("/bytes/a", "") };
    client.put(attach).await.unwrap();
    client.set("/bytes/a", [2; 9000]).await;
    client.set("/bytes/a", [2; 8000]).await;
    client.set("/bytes/b", [1; 1000]).await;
    client.txn(txn([delete("/keys/a").op(), put("/keys/c", "").op()])).await.unwrap();
    let two = ["/keys/x", "/keys/y"].map(|key| put(key, "").op());
    client.txn(txn([delete_span("/keys/a", "/keys/d").op()].into_iter().chain(two))).await.unwrap();
    client.delete(delete("/keys/x")).await.unwrap();
    let either = branches([missing("/x")], [put("/keys/p", "").op()], [put("/keys/q", "").op()]);
    client.txn(either).await.unwrap();
    assert_eq!(used(&core, "/bytes/", false).await, listed(&client, "/bytes/").await);
    logged(&core, "a prefix quota has refused a write").await;
    assert_eq!(core.output().matches("a prefix quota has refused").count(), 2, "one for each");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_fill_a_prefix_exactly() {
    let core = Core::start_with(&[NAMED, (QUOTAS, "/q/=300keys")]).await;
    used(&core, "/q/", false).await;
    let clients = [(); 4].map(|()| core.client());
    let write = async |keys: std::ops::Range<usize>, distinct: usize| {
        let one =
            |number: usize| clients[number % 4].put(put(format!("/q/{}", number % distinct), "v"));
        let refused = join_all(keys.map(one)).await.into_iter().filter(Result::is_err);
        refused.map(assert_full).count()
    };
    assert_eq!(write(0..600, 200).await, 0, "the overwrites in flight take no space");
    assert_eq!(write(200..600, 600).await, 300);
    assert_eq!(listed(&clients[0], "/q/").await[0], 300);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_transactions_cannot_spend_the_same_space_twice() {
    let core = Core::start_with(&[NAMED, (QUOTAS, "/q/=11KB")]).await;
    used(&core, "/q/", false).await;
    let client = core.client();
    for frees in [delete("/q/old").op(), put("/q/old", "").op()] {
        client.delete(delete_span("/q/", "/q0")).await.unwrap();
        client.set("/q/old", [1; 10_000]).await;
        let new = |number| put(format!("/q/{number}"), [1; 9000]).op();
        let moves = (0..20).map(|number| client.txn(txn([frees.clone(), new(number)])));
        let refused = join_all(moves).await.into_iter().filter(Result::is_err);
        assert_eq!(refused.map(assert_full).count(), 19);
    }
}

#[tokio::test]
async fn quotas_are_tried_enforced_and_removed_by_reloads() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut core =
        Core::start_with(&[NAMED, ("METASTORE_ENV_FILE", file.path().to_str().unwrap())]).await;
    let client = core.client();
    let reload = async |core: &mut Core, lines: String, logs: &str| {
        let before = core.output().matches(logs).count();
        fs::write(file.path(), lines).unwrap();
        core.process().signal(Signal::HUP);
        let is_logged = async || (core.output().matches(logs).count() > before).then_some(());
        eventually(logs, LIMIT, is_logged).await;
    };
    Values::of(8).fill(&client, "/a", 0..3, |_| 0).await;
    reload(&mut core, format!("{TRIAL}=/a/=3keys"), "were reloaded").await;
    assert_eq!(used(&core, "/a/", true).await, listed(&client, "/a/").await);
    client.set("/a/new", "v").await;
    client.set("/a/new", "w").await;
    assert_eq!(metric(&core, "refused_total", "/a/", true).await, Some(1));

    reload(&mut core, format!("{QUOTAS}=/a/=3keys\n{TRIAL}=/a/=1KB"), "were reloaded").await;
    assert_full(client.put(put("/a/more", "v")).await);
    client.set("/a/new", "longer, and above the limit of keys").await;
    for is_trial in [false, true] {
        assert_eq!(used(&core, "/a/", is_trial).await, listed(&client, "/a/").await);
    }
    assert_eq!(core.output().matches("is measured").count(), 1);

    let repeated = format!("{QUOTAS}=/a/=9keys,/a/=1KB");
    reload(&mut core, repeated, "has a quota already").await;
    assert_full(client.put(put("/a/more", "v")).await);
    let mut validate = core.command(&["validate"]);
    assert_eq!(validate.ended().await.code(), Some(64));
    assert!(validate.output().contains("\"/a/=1KB\": the prefix /a/ has a quota already"));

    reload(&mut core, String::new(), "were reloaded").await;
    client.set("/a/more", "v").await;
    assert_eq!(metric(&core, "measured", "/a/", false).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sums_equal_a_list_at_each_member_after_large_deletes_restarts_and_a_snapshot() {
    const ENFORCED: [&str; 5] =
        ["/registry/", "/registry/pods/", "/registry/pods/1", "session:", "/large/"];
    const TRIED: [&str; 3] = ["/", "/large/leased", "session:"];
    let list = |names: &[&str]| names.join("=1GiB,") + "=1GiB";
    let mut members =
        Members::start(3, &[(DEPTH, "3"), (QUOTAS, &list(&ENFORCED)), (TRIAL, &list(&TRIED))])
            .await;
    let mut random = seeded();
    for round in 0..3 {
        let client = members.client((round + 1) % 3);
        members.cores[round].kill();
        let is_back = async || client.put(put("/", "v")).await.ok();
        eventually("the others have a leader", LIMIT, is_back).await;
        // These deletes are written in parts, and have no events.
        let lease = client.granted(600).await;
        Values::of(8).fill(&client, "/large", 0..2500, |_| 0).await;
        Values::of(8).fill(&client, "/large/leased", 0..1200, |_| lease).await;
        let restarted = &mut members.cores[round];
        if round == 1 {
            mark_for_snapshot(restarted.data(), "DIFFERS");
        }
        // The writes go on while the member scans.
        tokio::join!(restarted.restart(), write_randomly(&client, &mut random, 80));
        client.revoke(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
        client.delete(delete_span("/large/00000100", prefix_end(b"/large/"))).await.unwrap();
        client.compact_to(client.revision().await).await;
        for core in &members.cores {
            for (name, is_trial) in
                ENFORCED.map(|it| (it, false)).into_iter().chain(TRIED.map(|it| (it, true)))
            {
                let expected = listed(&core.client(), name).await;
                assert_eq!(used(core, name, is_trial).await, expected, "{name} in round {round}");
            }
        }
    }
    logged(&members.cores[1], "has installed a snapshot").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_through_one_member_frees_space_at_all() {
    let members = Members::start(3, &[NAMED, (QUOTAS, "/q/=1keys")]).await;
    for core in &members.cores {
        used(core, "/q/", false).await;
    }
    let leader = members.leader().await;
    let client = members.client(leader);
    let late = &members.cores[(leader + 1) % 3];
    let at_late = late.client();
    for number in 0..20 {
        let key = format!("/q/{number}");
        at_late.set(&key, "v").await;
        assert_full(at_late.put(put("/q/other", "v")).await);
        client.delete(delete(&key)).await.unwrap();
    }
}

#[tokio::test]
async fn the_page_shows_each_quota_and_warns_at_80_percent() {
    let quotas = [NAMED, (QUOTAS, r"/<b>\xff/=5keys/1MiB,/idle/=0B"), (TRIAL, "/=1keys")];
    let core = Core::start_with(&quotas).await;
    // The sidecar passes its file to core, whose own variables stay.
    let sidecar = Sidecar::start(&core, &[]).await;
    for number in 0..4 {
        core.client().set([&b"/<b>\xff/"[..], &[number]].concat(), "v").await;
    }
    let page = async |path| http::get(&sidecar.address(), path).await.unwrap().body;
    let warns = async || Some(page("/?format=html").await).filter(|it| it.contains("4 of 5"));
    let html = eventually("the page shows the quota", LIMIT, warns).await;
    assert!(html.contains(r"/&lt;b&gt;\xff/") && !html.contains("/<b>"), "{html}");
    let warning = r"prefixes use 80 % of their quota or more: /<b>\xff/";
    let is_warned = async || {
        let report = http::get(&sidecar.address(), "/report.json").await.unwrap().json();
        let warnings = report["warnings"].as_array()?;
        warnings.iter().any(|it| it == warning).then(|| report.clone())
    };
    let report = eventually("the report warns", LIMIT, is_warned).await;
    let quota = &report["quotas"][0];
    assert_eq!((&quota["used_keys"], &quota["limit_bytes"]), (&4.into(), &(1 << 20).into()));
    let text = page("/?format=text").await;
    assert!(["80 % used", "/idle/", "/ (trial)"].iter().all(|it| text.contains(it)), "{text}");
}
