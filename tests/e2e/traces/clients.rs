//! What clients can demand with the header `traceparent`.

use metastore_tests::client::requests::{in_trace, key, put};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use tokio::task::JoinSet;

use crate::collector::{Collector, Span};
use crate::{ADDRESS, ALL, CLIENTS_SPAN, LIMIT, ON, TRACE, counted};

/// Calls at the same time: twice as many as clients may have traced in a second.
const CROWD: u64 = 2000;

#[tokio::test]
async fn a_call_with_a_broken_header_has_a_trace_of_its_own() {
    let Some(collector) = Collector::start("broken headers of traces").await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    let core = Core::start_with(&[ON, ALL, (ADDRESS, &address)]).await;
    let headers = [
        format!("00-{TRACE}-{CLIENTS_SPAN}"),
        format!("00-{TRACE}-{CLIENTS_SPAN}-01-extra"),
        format!("00-{}-{CLIENTS_SPAN}-01", "0".repeat(32)),
        // A later version may have more fields.
        format!("01-{TRACE}-{CLIENTS_SPAN}-01-extra"),
    ];
    let mut kv = core.client().kv();
    for header in &headers {
        kv.put(in_trace(put("a", "1"), header)).await.unwrap();
    }
    let is_call = |span: &Span| span.name == "etcdserverpb.KV/Put";
    let calls = collector.until(headers.len(), is_call).await;
    let (of_client, own): (Vec<_>, Vec<_>) = calls.iter().partition(|span| span.trace == TRACE);
    let parents: Vec<_> = of_client.iter().map(|span| span.parent.as_str()).collect();
    assert_eq!(parents, [CLIENTS_SPAN]);
    let is_new = |span: &Span| span.parent.is_empty() && span.trace.bytes().any(|it| it != b'0');
    assert!(own.into_iter().all(is_new), "{calls:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_marks_every_call_has_only_some_of_them_traced() {
    let what = "a client that marks every call";
    let Some(collector) = Collector::start(what).await else { return };
    let address = format!("127.0.0.1:{}", collector.port);
    // A slow call would be traced in any case.
    let none_is_slow = ("METASTORE_WARNING_UNARY_REQUEST_DURATION", "1h");
    let core = Core::start_with(&[ON, (ADDRESS, &address), none_is_slow]).await;
    let client = core.client();
    let header = format!("00-{TRACE}-{CLIENTS_SPAN}-01");
    let mut calls = 0;
    let dropped = eventually("some calls are not traced", LIMIT, async || {
        let mut crowd = JoinSet::new();
        for _ in 0..CROWD {
            let mut kv = client.kv();
            let request = in_trace(key("a"), &header);
            crowd.spawn(async move { kv.range(request).await.unwrap() });
        }
        crowd.join_all().await;
        calls += CROWD;
        Some(counted(&core, "dropped").await).filter(|dropped| *dropped > 0)
    })
    .await;
    eventually("the collector has the other calls", LIMIT, async || {
        // Only the span of a call has this attribute. To parse all spans would take seconds.
        let traced = collector.text().matches("\"rpc.method\"").count() as u64;
        (traced + dropped == calls).then_some(())
    })
    .await;
}
