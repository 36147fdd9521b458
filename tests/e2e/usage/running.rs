//! The numbers of a running store.

use std::sync::atomic::{AtomicBool, Ordering};

use metastore_messages::admin::UsageReport;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{put, watch, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::cluster::Members;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::seed::seeded;

use crate::harness::{
    LIMIT, Listed, NAMED, OFTEN, group, inspect, measured, usage, write_randomly,
};

#[tokio::test]
async fn usage_is_within_its_error_after_writes_compactions_and_a_restart() {
    let mut core = Core::start().await;
    let mut random = seeded();
    let mut compacted = 0;
    for round in 0..3 {
        write_randomly(&core.client(), &mut random, 150).await;
        let middle = core.client().revision().await;
        write_randomly(&core.client(), &mut random, 450).await;
        if round > 0 {
            compacted = middle;
            core.client().compact_to(compacted).await;
        }
        if round == 2 {
            core.kill();
            core.restart().await;
        }
        let client = core.client();
        let report = measured(&core).await;
        assert_eq!(report.revision, client.revision().await);
        Listed::at(&client, compacted, report.revision).await.assert_within_error(&report);
        let in_use = client.status(pb::StatusRequest {}).await.unwrap().db_size_in_use;
        assert_eq!(group(&report, "").bytes(), in_use.unsigned_abs());
        assert_eq!(group(&report, "/registry/").bytes_error, 0);
        assert!(group(&report, "/registry/pods/").keys > 0 && group(&report, "session:").keys > 0);
        assert!(report.prefixes.iter().all(|it| it.bytes_error * 500 <= in_use.unsigned_abs()));
    }
    let running = measured(&core).await;
    core.stop().await;
    let stopped = inspect(core.data(), &["--json", "--depth=6"]).await.json();
    let stopped: UsageReport = serde_json::from_value(stopped["usage"].clone()).unwrap();
    let sizes = |report: &UsageReport| -> Vec<_> {
        report.prefixes.iter().map(|it| (it.name.clone(), it.keys, it.bytes())).collect()
    };
    assert_eq!(sizes(&stopped), sizes(&running));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_beside_writes_states_an_error_that_covers_them() {
    let core = Core::start().await;
    let mut random = seeded();
    let client = core.client();
    let is_done = AtomicBool::new(false);
    // More rows than one slice of the scan reads.
    Values::of(1).fill(&client, "/middle", 0..40_000, |_| 0).await;
    let write = async {
        while !is_done.load(Ordering::Relaxed) {
            write_randomly(&client, &mut random, 1).await;
        }
    };
    let measure = async {
        let changed =
            async || Some(measured(&core).await).filter(|it| group(it, "").keys_error > 0);
        let report = eventually("a write falls into a scan", LIMIT, changed).await;
        is_done.store(true, Ordering::Relaxed);
        report
    };
    let ((), report) = tokio::join!(write, measure);
    Listed::at(&client, 0, report.revision).await.assert_within_error(&report);
    assert_eq!(group(&report, "/middle/").keys, 40_000);
    assert!(report.text(0).contains("Sizes are within"), "{}", report.text(0));
    assert_eq!(group(&measured(&core).await, "").bytes_error, 0, "the next scan is exact");
}

#[tokio::test]
async fn each_member_counts_all_writes_and_its_own_watchers() {
    let members = Members::start(3, &[OFTEN]).await;
    let leader = members.leader().await;
    let client = members.client(leader);
    let follower = &members.cores[(leader + 1) % 3];
    let is_sampled = async || {
        follower.metric::<f64>(r#"metastore_usage_writes_per_second{level="0",prefix=""}"#).await
    };
    eventually("the follower samples writes", LIMIT, is_sampled).await;
    let mut watches = Vec::new();
    for create in [watch_prefix("/a/hot/"), watch("/a/hot/key"), watch_prefix("/a/"), watch("b")] {
        watches.push(Watching::one(&follower.client(), create).await);
    }
    let _elsewhere = Watching::one(&client, watch_prefix("/a/cold/")).await;
    for number in 0..60 {
        client
            .set(
                if number % 3 == 0 { format!("/a/cold/{number}") } else { "/a/hot/key".into() },
                "v",
            )
            .await;
    }
    watches[2].events(60).await;
    let writes =
        |report: &UsageReport, rate: f64| (rate * report.window_ms as f64 / 1000.0).round();
    let of = |report: &UsageReport, name| {
        let it = group(report, name);
        (
            writes(report, it.writes_per_second.unwrap()),
            it.writes_error.unwrap(),
            it.watchers.unwrap(),
        )
    };
    // The sample and the watchers may be on different threads.
    let has_all = async || Some(measured(follower).await).filter(|it| of(it, "").0 == 60.0);
    let report = eventually("all writes are counted", LIMIT, has_all).await;
    let found = ["", "/a/", "/a/hot/", "/a/cold/"].map(|name| of(&report, name));
    assert_eq!(found, [(60.0, 0.0, 4), (60.0, 0.0, 3), (40.0, 0.0, 2), (20.0, 0.0, 0)]);
    let hottest = &report.hottest_keys[0];
    assert_eq!((&*hottest.name, writes(&report, hottest.writes_per_second)), ("/a/hot/key", 40.0));
}

#[tokio::test]
async fn writes_that_a_member_has_missed_are_not_counted_as_new() {
    let mut members = Members::start(3, &[OFTEN]).await;
    let leader = members.leader().await;
    let late = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    members.cores[late].stop().await;
    Values::of(1).fill(&members.client(leader), "/missed", 0..500, |_| 0).await;
    [leader, other].iter().for_each(|it| members.cores[*it].pause());
    members.cores[late].launch_again();
    let is_scanned =
        async || members.cores[late].metric::<f64>("metastore_usage_age_seconds").await;
    eventually("the member serves without a leader", LIMIT, is_scanned).await;
    [leader, other].iter().for_each(|it| members.cores[*it].resume());
    let has_rates = async || {
        let total = group(&measured(&members.cores[late]).await, "").clone();
        total.writes_per_second.filter(|_| total.keys == 500)
    };
    assert_eq!(eventually("the member has caught up", LIMIT, has_rates).await, 0.0);
}

#[tokio::test]
async fn under_nospace_the_page_and_the_command_name_the_prefix() {
    let core = Core::start_with(&[OFTEN, NAMED, ("METASTORE_QUOTA_BACKEND_BYTES", "2MiB")]).await;
    let client = core.client();
    let sidecar = Sidecar::start(&core, &[]).await;
    client.set("/registry/pods/default/a", "1").await;
    while client.put(put("/registry/events/default/a", vec![1; 50_000])).await.is_ok() {}
    let is_named = async || {
        let page = sidecar.probe("/?format=text").await.body;
        let words = page.split_whitespace().collect::<Vec<_>>().join(" ");
        (words.contains("/registry/events/ 100%, 1 key, 48.9 KiB live, 1.9")
            && words.contains("NOSPACE"))
        .then_some(())
    };
    eventually("a periodic scan reaches the page", LIMIT, is_named).await;
    let text = usage(core.data(), &[]).await.text();
    let names: Vec<_> =
        text.lines().skip(3).take(4).map(|it| it.rsplit("  ").next().unwrap()).collect();
    assert_eq!(
        names,
        ["(all keys)", "/registry/", "/registry/events/", "/registry/events/default/"]
    );
}

#[tokio::test]
async fn with_an_interval_of_zero_core_scans_only_on_request() {
    let mut core = Core::start_with(&[("METASTORE_USAGE_INTERVAL", "0")]).await;
    core.client().set("/a/1", "v").await;
    usage(core.data(), &["--wait=0"]).await.assert_refused(69, "no scan has finished");
    let report = measured(&core).await;
    assert_eq!((group(&report, "/a/").keys, group(&report, "/a/").writes_per_second), (1, None));
    assert_eq!(core.metric::<f64>("metastore_usage_age_seconds").await, None);
    core.client().set("/a/2", "v").await;
    let last = usage(core.data(), &["--wait=0", "--format=json"]).await.report();
    assert_eq!(last.revision, report.revision);
    core.stop().await;
    usage(core.data(), &[]).await.assert_refused(69, "metastore-core inspect");
}

#[tokio::test]
async fn a_prefix_and_a_limit_show_every_tenant_and_what_is_below_it() {
    let core = Core::start().await;
    let client = core.client();
    let deep = "/a/b/c/d/e/f/";
    for tenant in 0..30 {
        client.set(format!("{deep}tenant-{tenant:02}/pods/a"), vec![1; 100 * tenant]).await;
        client.set(format!("{deep}tenant-{tenant:02}/pods/a"), vec![1; 100 * tenant]).await;
    }
    let revision = client.set("/other/a", "v").await;
    let _watch = Watching::one(&client, watch_prefix(format!("{deep}tenant-07/pods/"))).await;
    let listed = Listed::at(&client, 0, revision).await;
    let below = async |arguments: &[&str]| {
        let report = usage(core.data(), &[arguments, &["--json"]].concat()).await.report();
        listed.assert_within_error(&report);
        report
    };

    let some = below(&[deep, "--depth=1"]).await;
    assert_eq!((some.prefixes.len(), &some.omitted[..]), (20, &[10][..]));
    assert_eq!(group(&some, deep).keys, 30);
    let all = below(&[&format!("{deep}tenant-"), "--limit=100"]).await;
    assert_eq!((all.prefixes.len(), &all.omitted[..]), (60, &[0; 3][..]));
    let pods = group(&all, &format!("{deep}tenant-07/pods/"));
    assert_eq!((pods.level, pods.keys, pods.watchers), (2, 1, Some(1)));
    assert_eq!(below(&["--limit=1", "--depth=1"]).await.omitted, [1]);
    assert_eq!(group(&below(&["/absent/"]).await, "/absent/").keys, 0);

    let text = usage(core.data(), &[deep, "--depth=1"]).await.text();
    assert!(text.contains("Not listed: 10 smaller prefixes.") && !text.contains("other"), "{text}");
    for wrong in [&[deep, "--wait=0"][..], &["--limit=0"], &["--limit=10001"]] {
        assert_eq!(usage(core.data(), wrong).await.code, Some(64), "{wrong:?}");
    }
}
