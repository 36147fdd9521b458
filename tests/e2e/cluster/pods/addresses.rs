//! Pods find each other at new addresses, whatever DNS says. All tests of pods have a wildcard in
//! their search domain (`harness/preload_library.rs`).

use std::fs;

use metastore_tests::client::http;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;

use super::stateful_set::StatefulSet;

/// Neither of the two finds the other by its name, so they learn the addresses from pod 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_connect_at_new_addresses_while_their_names_lead_elsewhere() {
    let mut set = StatefulSet::install(3).await;
    for (ordinal, address) in [(2, "127.0.30.9"), (1, "127.0.30.3")] {
        set.pods.remove(&ordinal);
        set.start_at(ordinal, address);
        set.settled(3).await;
    }
    set.logs(1, r#"connected to another member name="store-2""#).await;
    set.kill(0);
    let put = async || set.client(1).put(put("without pod 0", "")).await.ok();
    eventually("the two pods are a quorum", LIMIT, put).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_restarts_at_its_address_without_dns() {
    let mut set = StatefulSet::install(3).await;
    (0..3).for_each(|ordinal| fs::remove_file(set.record(ordinal)).unwrap());
    set.pods.remove(&2);
    set.start_at(2, "127.0.30.3");
    set.settled(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_does_not_exist_names_the_value_of_the_domain() {
    let mut set = StatefulSet::new().await;
    set.api.replicas.send_replace(Some(3));
    set.start(0);
    set.logs(0, "correct the chart's clusterDomain").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_is_ready_only_if_the_client_port_answers_at_its_address() {
    let mut set = StatefulSet::new().await;
    // Core listens for clients on 127.0.0.1.
    set.variables.push(("POD_IP", "127.0.30.1"));
    set.scale(1).await;
    eventually("the probe names the address", LIMIT, async || {
        let probe = http::get(&set.pods[&0].sidecar.address(), "/readyz?verbose").await.ok()?;
        let is_named = probe.body.contains("refuses connections at 127.0.30.1:");
        (probe.status == 503 && is_named).then_some(())
    })
    .await;
    set.stop(&[0]).await;
    set.variables = vec![("POD_IP", "127.0.0.1")];
    set.start(0);
    set.settled(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_waits_for_pods_with_an_old_template_names_the_command() {
    let mut set = StatefulSet::new().await;
    set.api.replicas.send_replace(Some(3));
    set.start(2);
    let sidecar = &set.pods[&2].sidecar;
    let command = "kubectl delete pod store-1 store-0";
    let report = eventually("the page and the log have the command", LIMIT, async || {
        let page = http::get(&sidecar.address(), "/report.json").await.ok()?;
        (page.body.contains(command) && sidecar.output().contains(command)).then_some(page.body)
    })
    .await;
    // A rollout controller decides by this key whether it may delete the pod.
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["core"]["has_no_data"], true, "{report}");
}
