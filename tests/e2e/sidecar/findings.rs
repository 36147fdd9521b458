//! The main path of the findings, and what the page says about clients and settings. The incidents
//! are in the suite `cluster`.

use metastore_tests::client::Client;
use metastore_tests::client::requests::{prefix, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::etcd::observed::login;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::{ROOT, enable_auth};
use serde_json::Value;

use super::shown;

async fn until_status(sidecar: &Sidecar, option: &str, code: i32, part: &str) {
    eventually(&format!("status {option} says {part}"), LIMIT, async || {
        let (found, text) = sidecar.status(option).await;
        (found == code && text.contains(part)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_names_a_dead_one_and_then_refuses_to_stop() {
    let mut members = Members::start(3, &[]).await;
    let mut sidecars = Vec::new();
    for core in &members.cores {
        sidecars.push(Sidecar::start(core, &[]).await);
    }
    until_status(&sidecars[0], "--may-stop", 0, "m0 may be stopped").await;
    members.cores[2].kill();
    for sidecar in &sidecars[..2] {
        until_status(sidecar, "--check", 1, "- m2: there is no connection to it").await;
        let metrics = sidecar.probe("/metrics").await.body;
        assert!(metrics.contains("metastore_finding{kind=\"member_unreachable\",member=\"m2\"} 1"));
    }
    until_status(&sidecars[0], "--may-stop", 1, "the quorum needs it, because m2").await;
    until_status(&sidecars[2], "--check", 1, "findings.md#core_down").await;
    until_status(&sidecars[2], "--may-stop", 0, "its core is not running").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_that_has_never_reached_core_does_not_allow_a_stop() {
    let data = tempfile::tempdir().unwrap();
    let sidecar = Sidecar::start_on(data.path(), &[]).await;
    until_status(&sidecar, "--may-stop", 1, "has never reached core").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_different_settings_get_advice() {
    let list = list(3);
    let timeout = |index| [("METASTORE_ELECTION_TIMEOUT", if index == 2 { "2s" } else { "1s" })];
    let cores = (0..3).map(|index| launch(&list, index, &timeout(index))).collect();
    let mut members = Members { list, cores };
    members.ready().await;
    let sidecar = Sidecar::start(&members.cores[0], &[]).await;
    shown(&sidecar, "differ in METASTORE_ELECTION_TIMEOUT (m0: 1 s, m1: 1 s, m2: 2 s)").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_counts_leases_and_names_the_client_of_many_or_lagging_watchers() {
    let core = Core::start().await;
    let sidecar = Sidecar::start(&core, &[]).await;
    let client = core.client();
    for _ in 0..7 {
        client.granted(600).await;
    }
    shown(&sidecar, "leases 7").await;
    assert_eq!(core.metric("metastore_leases").await, Some(7));

    // The test never reads this stream.
    let leaking = Client::from_address(&core.url(), [127, 0, 0, 9].into());
    let stream = Watching::one(&leaking, watch_prefix("a")).await;
    for _ in 0..11 {
        stream.create(watch_prefix("b")).await;
    }
    let line = "127.0.0.9 0 calls/s";
    let text = shown(&sidecar, "0 refused, 12 watchers").await;
    assert!(text.contains(line) && !text.contains("(lagging)"), "{text}");
    for _ in 0..60 {
        client.set("a", "v".repeat(1 << 20)).await;
    }
    shown(&sidecar, "12 watchers (lagging)").await;
    drop(stream);
    eventually("no client has watchers", LIMIT, async || {
        let report: Value = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
        report["clients"].as_array()?.iter().all(|client| client["watchers"] == 0).then_some(())
    })
    .await;
}

/// Lists in a loop until the report has the client, and returns the report.
async fn report_of_lists(client: &Client, sidecar: &Sidecar, name: &str) -> Value {
    eventually("the report has the client", LIMIT, async || {
        for _ in 0..20 {
            client.range(prefix("/registry/secrets/shop/")).await.unwrap();
        }
        let report: Value = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
        let is_listing =
            |it: &Value| it["address"] == name && it["calls_per_second"].as_u64() > Some(4);
        report["clients"].as_array()?.iter().any(is_listing).then_some(report)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_prefix_of_a_list_is_shown_only_as_far_as_the_usage_is() {
    let variables = [("METASTORE_BCRYPT_COST", "4"), ("METASTORE_USAGE_PUBLIC_DEPTH", "auto")];
    let core = Core::start_with(&variables).await;
    let sidecar = Sidecar::start(&core, &[]).await;
    let report = report_of_lists(&core.client(), &sidecar, "127.0.0.1").await;
    assert_eq!(report["clients"][0]["listed_prefix"], "/registry/secrets/");
    assert!(!report.to_string().contains("shop"), "{report}");

    enable_auth(&core.client()).await;
    let root = core.client().with_token(&login(&core.client(), ROOT[0], ROOT[1]).await.unwrap());
    let report = report_of_lists(&root, &sidecar, "user:root").await;
    assert!(!report.to_string().contains("/registry"), "{report}");
}
