//! Traces of the real core, as the real OpenTelemetry Collector receives them.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it skips"
)]

mod clients;
mod collector;

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{in_trace, put, watch};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::Members;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, free_port};
use metastore_tests::volume::Volume;
use rustix::process::Signal;
use serde_json::Value;
use tokio::task::JoinSet;

use collector::{Collector, Span};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CLIENTS_SPAN: &str = "b7ad6b7169203331";
const LIMIT: Duration = Duration::from_secs(20);
/// Clients and puts of each: more than traces that may be open.
const CLIENTS: usize = 100;
const PUTS: usize = 60;
/// A put that waited for a hung collector would take the 10 s of an export's timeout.
const PUT_LIMIT: Duration = Duration::from_secs(8);

/// What the log says when spans are dropped.
const REFUSED: &str = "the collector takes no traces";

const ON: (&str, &str) = ("METASTORE_ENABLE_DISTRIBUTED_TRACING", "true");
const ALL: (&str, &str) = ("METASTORE_DISTRIBUTED_TRACING_SAMPLING_RATE", "100%");
const ADDRESS: &str = "METASTORE_DISTRIBUTED_TRACING_ADDRESS";

async fn put_in_trace(client: &Client, request: pb::PutRequest) {
    let mut request = in_trace(request, &format!("00-{TRACE}-{CLIENTS_SPAN}-01"));
    request.metadata_mut().insert("baggage", "a=b".repeat(20_000).parse().unwrap());
    client.kv().put(request).await.unwrap();
}

/// Each span has its parent: another one, or the client's.
fn assert_complete(spans: &[Span]) {
    let ids: BTreeSet<_> = spans.iter().map(|span| span.id.as_str()).collect();
    assert_eq!(ids.len(), spans.len());
    for span in spans {
        let parent = span.parent.as_str();
        assert!(parent.is_empty() || parent == CLIENTS_SPAN || ids.contains(parent), "{span:?}");
    }
}

/// The number of spans that were `exported` or `dropped`.
async fn counted(core: &Core, result: &str) -> u64 {
    let name = format!("metastore_trace_spans_total{{result=\"{result}\"}}");
    core.metric(&name).await.unwrap()
}

#[tokio::test]
async fn a_put_is_in_its_clients_trace_with_its_stages() {
    let Some(collector) = Collector::start("a trace of a put").await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    let core = Core::start_with(&[
        ON,
        (ADDRESS, &address),
        ("METASTORE_NAME", "m1"),
        ("METASTORE_LOG_LEVEL", "debug"),
        ("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=a%20test%2C1"),
    ])
    .await;
    let client = core.client();
    client.set("untraced", "1").await;
    put_in_trace(&client, put("the key", "the value")).await;
    let stages = ["append", "sync", "apply"];
    let spans = collector.until(4, |it| stages.contains(&&*it.name) || it.name.contains('/')).await;
    let call = spans.iter().find(|span| span.name == "etcdserverpb.KV/Put").unwrap();
    assert_eq!((call.trace.as_str(), call.parent.as_str()), (TRACE, CLIENTS_SPAN));
    let attribute = |name: &str| call.attributes[name].as_str().unwrap().to_owned();
    assert_eq!([attribute("rpc.system.name"), attribute("rpc.status_code")], ["grpc", "OK"]);
    let of_process = |name: &str| call.resource[name].as_str().unwrap().to_owned();
    let names = ["service.name", "service.instance.id", "deployment.environment.name"];
    assert_eq!(names.map(of_process), ["metastore", "m1", "a test,1"]);
    for stage in stages {
        let span = spans.iter().find(|span| span.name == stage).unwrap();
        assert_eq!((&span.trace, &span.parent), (&call.trace, &call.id), "{stage}");
    }
    let all = collector.spans();
    assert_complete(&all);
    assert!(all.iter().all(|span| span.trace == TRACE), "one call was traced: {all:?}");
    let text = collector.text();
    assert!(!text.contains("the key") && !text.contains("the value"), "{text}");
    let log = core.output();
    let line = log.lines().find(|line| line.contains(TRACE)).unwrap();
    assert!(line.contains("Put"), "{line}");
}

#[tokio::test]
async fn a_watch_has_a_span_for_its_stream_and_one_for_its_watcher() {
    let Some(collector) = Collector::start("a trace of a watch").await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    let core = Core::start_with(&[ON, ALL, (ADDRESS, &address)]).await;
    let stream = Watching::one(&core.client(), watch("the key")).await;
    let watcher = collector.until(1, |span| span.name == "watch").await.remove(0);
    drop(stream);
    let call = collector.until(1, |span| span.name == "etcdserverpb.Watch/Watch").await.remove(0);
    assert_eq!((&watcher.trace, &watcher.parent), (&call.trace, &call.id));
    assert_eq!(call.attributes["rpc.response.status_code"], "CANCELLED");
    assert!(!collector.text().contains("the key"));
}

#[tokio::test]
async fn a_put_has_the_stages_of_every_member() {
    let Some(collector) = Collector::start("a trace through a cluster").await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    let members = Members::start(3, &[ON, (ADDRESS, &address)]).await;
    let leader = members.leader().await;
    put_in_trace(&members.client((leader + 1) % 3), put("k", "v")).await;
    let stages = ["append", "sync", "apply", "replicate"];
    let spans = collector.until(11, |span| stages.contains(&&*span.name)).await;
    let names = |stage: &str, of: fn(&Span) -> &Value| {
        let spans = spans.iter().filter(|span| span.name == stage);
        spans.map(|span| of(span).as_str().unwrap().to_owned()).collect::<BTreeSet<_>>()
    };
    let mut all: BTreeSet<_> = ["m0", "m1", "m2"].map(str::to_owned).into();
    for stage in ["append", "sync", "apply"] {
        assert_eq!(names(stage, |span| &span.resource["service.instance.id"]), all, "{stage}");
    }
    all.remove(&format!("m{leader}"));
    assert_eq!(names("replicate", |span| &span.attributes["metastore.member"]), all);
    assert!(spans.iter().all(|span| span.trace == TRACE));
    assert_complete(&collector.spans());
}

#[tokio::test]
async fn a_member_that_stops_sends_its_last_spans() {
    let Some(collector) = Collector::start("traces at the end").await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    let mut core = Core::start_with(&[ON, (ADDRESS, &address)]).await;
    put_in_trace(&core.client(), put("a", "1")).await;
    core.stop().await;
    collector.until(4, |span| span.trace == TRACE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collector_that_hangs_costs_no_call() {
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = hanging.local_addr().unwrap().to_string();
    let core = Core::start_with(&[ON, ALL, (ADDRESS, &address)]).await;
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = core.client();
        clients.spawn(async move {
            for key in 0..PUTS {
                let request = put(numbered(&format!("c{number}"), key), "1");
                let put = tokio::time::timeout(PUT_LIMIT, client.put(request)).await;
                put.expect("a put waits for the collector").unwrap();
            }
        });
    }
    clients.join_all().await;
    assert!(counted(&core, "dropped").await > 0, "more calls than may be traced at once");
    assert_eq!(counted(&core, "exported").await, 0);
}

#[tokio::test]
async fn a_collector_gets_traces_only_if_its_certificate_is_known() {
    let Some(collector) = Collector::start_with_tls("a collector with TLS").await else { return };
    let address = format!("https://127.0.0.1:{}", collector.port);
    let certificate = collector.certificate();
    let variables = [ON, ALL, (ADDRESS, &*address), ("OTEL_EXPORTER_OTLP_CERTIFICATE", "")];
    let core = Core::start_with(&variables).await;
    core.client().set("distrusted", "1").await;
    let line = eventually("core refuses the certificate", LIMIT, async || {
        let output = core.output();
        output.lines().find(|line| line.contains(REFUSED)).map(str::to_owned)
    })
    .await;
    assert!(line.contains("certificate"), "{line}");
    assert_eq!(collector.text(), "");
    let [on, all, address, _system] = variables;
    let known = ("OTEL_EXPORTER_OTLP_CERTIFICATE", &*certificate);
    let core = Core::start_with(&[on, all, address, known]).await;
    core.client().set("trusted", "1").await;
    collector.until(1, |span| span.name.contains("Put")).await;
}

#[tokio::test]
async fn the_collector_gets_the_headers_that_the_operator_has_set() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let headers = ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20secret,x-tenant=a");
    let core = Core::start_with(&[ON, ALL, (ADDRESS, &address), headers]).await;
    core.client().set("a", "1").await;
    let export = async {
        let (socket, _from) = listener.accept().await.unwrap();
        let mut connection = h2::server::handshake(socket).await.unwrap();
        let (export, _response) = connection.accept().await.unwrap().unwrap();
        export
    };
    let export = tokio::time::timeout(LIMIT, export).await.expect("core sends a trace");
    let header = |name: &str| export.headers()[name].to_str().unwrap();
    assert_eq!(["authorization", "x-tenant"].map(header), ["Bearer secret", "a"]);
}

/// What a file of settings has for the traces.
fn settings(is_on: bool, port: u16) -> String {
    format!("{}={is_on}\n{}={}\n{ADDRESS}=127.0.0.1:{port}\n", ON.0, ALL.0, ALL.1)
}

#[tokio::test]
async fn traces_follow_the_settings_and_return_with_the_collector() {
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let file = dir.path().join("settings");
    let port = free_port();
    std::fs::write(&file, settings(true, port)).unwrap();
    let mut core = Core::start_with(&[("METASTORE_ENV_FILE", file.to_str().unwrap())]).await;
    let client = core.client();
    client.set("a", "1").await;
    eventually("core says that there is no collector", LIMIT, async || {
        core.output().contains(REFUSED).then_some(())
    })
    .await;
    let what = "a collector that comes late";
    let Some(first) = Collector::start_at(port, what).await else { return };
    eventually("traces arrive", LIMIT, async || {
        client.set("a", "2").await;
        (counted(&core, "exported").await > 0).then_some(())
    })
    .await;
    assert!(counted(&core, "dropped").await > 0);
    assert!(core.output().contains("the collector takes traces again"));
    assert_eq!(core.output().matches(REFUSED).count(), 1);

    let second = Collector::start(what).await.unwrap();
    std::fs::write(&file, settings(true, second.port)).unwrap();
    core.process().signal(Signal::HUP);
    eventually("the other collector gets traces", LIMIT, async || {
        client.set("a", "3").await;
        (!second.spans().is_empty()).then_some(())
    })
    .await;
    drop(first);

    std::fs::write(&file, settings(false, second.port)).unwrap();
    core.process().signal(Signal::HUP);
    eventually("core takes the settings over", LIMIT, async || {
        let taken = core.output().matches("settings were reloaded").count();
        (taken == 2).then_some(())
    })
    .await;
    put_in_trace(&client, put("a", "4")).await;
    let is_traced = |span: &Span| span.trace == TRACE;
    assert!(!second.spans().iter().any(is_traced));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_is_named_in_the_log_and_in_a_trace() {
    let what = "a disk that is slow for a second";
    let Some(volume) = Volume::new(256, what) else { return };
    let Some(collector) = Collector::start(what).await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    let variables = [ON, (ADDRESS, address.as_str())];
    let mut core = Core::launch_on(&volume.path().join("data"), &variables);
    core.ready().await;
    let client = core.client();
    client.set("a", "fast").await;
    let frozen = volume.freeze();
    let slow = tokio::spawn(async move { client.set("a", "slow").await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    drop(frozen);
    slow.await.unwrap();
    let is_slow = |span: &Span| span.took > Duration::from_millis(500);
    let spans = collector.until(2, is_slow).await;
    let call = spans.iter().find(|span| span.name == "etcdserverpb.KV/Put").unwrap();
    let stage = spans.iter().find(|span| span.parent == call.id).unwrap();
    assert!(["append", "sync"].contains(&&*stage.name), "{stage:?}");
    assert_complete(&collector.spans());
    let log = core.output();
    let line = log.lines().find(|line| line.contains("a call was slow")).unwrap();
    assert!(line.contains(&call.trace) && line.contains(&format!("{} ", stage.name)), "{line}");
    core.kill();
}

/// Two of three members must have a write. So it waits for a leader that is paused, and for a
/// follower if the other one is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_member_is_named_in_the_log_and_in_a_trace() {
    let Some(collector) = Collector::start("a member that is paused").await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    // The others do not elect another leader meanwhile.
    let long_timeout = ("METASTORE_ELECTION_TIMEOUT", "3000");
    let mut members = Members::start(3, &[ON, (ADDRESS, &address), long_timeout]).await;
    let leader = members.leader().await;
    let [follower, down] = [1, 2].map(|step| (leader + step) % 3);
    for (paused, asked) in [(leader, follower), (follower, leader)] {
        let client = members.client(asked);
        client.set("a", "fast").await;
        members.cores[paused].pause();
        let slow = tokio::spawn(async move { client.set("a", "slow").await });
        tokio::time::sleep(Duration::from_secs(1)).await;
        members.cores[paused].resume();
        slow.await.unwrap();
        let name = format!("m{paused}");
        let is_named = |span: &Span| {
            let late = span.attributes["metastore.waited_for"].as_str();
            late.is_some_and(|names| names.contains(&name))
        };
        collector.until(1, is_named).await;
        let log = members.cores[asked].output();
        let line = log.lines().find(|line| line.contains("a call was slow")).unwrap();
        assert!(line.contains("waited_for=") && line.contains(&name), "{line}");
        members.cores[down].kill();
    }
}
