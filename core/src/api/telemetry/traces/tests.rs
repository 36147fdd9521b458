use std::collections::BTreeSet;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use metastore_settings::TraceSettings;
use opentelemetry::trace::SpanId;
use opentelemetry_sdk::trace::SpanData;
use tonic::Code;

use super::Traces;
use super::chosen::{Outgoing, Part};
use super::spans::SpanBuilder;
use crate::api::limits::Clients;
use crate::api::telemetry::metrics::Metrics;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::api::telemetry::rpc_metrics::RpcMetrics;
use crate::api::telemetry::trace_ids::TraceIds;
use crate::clock;
use crate::replica::WriteTimes;

const SAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const CLIENT: u64 = 0xb7ad_6b71_6920_3331;

fn traces(
    enable_distributed_tracing: bool,
    sampling_rate: u32,
) -> (Traces, Outgoing, Arc<Metrics>) {
    let settings = TraceSettings {
        enable_distributed_tracing,
        address: String::new(),
        service_name: String::new(),
        instance_id: String::new(),
        sampling_rate,
    };
    let metrics = Metrics::new(false, 1).unwrap();
    let (traces, outgoing) = Traces::new(&settings, metrics.spans.clone());
    (traces, outgoing, metrics)
}

fn rpc(metrics: &Metrics, path: &str) -> &'static RpcMetrics {
    metrics.find(path).unwrap()
}

fn headers(parent: &'static str) -> HeaderMap {
    let parent = (http::HeaderName::from_static("traceparent"), HeaderValue::from_static(parent));
    HeaderMap::from_iter([parent])
}

/// A put that took 90 µs, 10 in each stage.
fn put(metrics: &Metrics, ids: Option<TraceIds>) -> (Arc<CallRecord>, WriteTimes) {
    let client = Clients::default().connect("10.0.0.1:7".parse().unwrap(), drop);
    let put = CallRecord::new(rpc(metrics, "/etcdserverpb.KV/Put"), client.into(), None, ids);
    let at = |tens: i64| put.received_at + 10 * tens;
    for (tens, stage) in (1..).zip([Stage::Received, Stage::Admitted, Stage::Proposed]) {
        put.pass_at(stage, at(tens));
    }
    let [taken, appended, synced, committed, applied] = [4, 5, 6, 7, 8].map(at);
    let times = WriteTimes { taken, appended, synced, committed, applied };
    put.record_write(times);
    put.pass_at(Stage::Answered, at(9));
    (Arc::new(put), times)
}

fn spans(mut outgoing: Outgoing) -> Vec<SpanData> {
    let mut maker = SpanBuilder::new();
    maker.follow_clock();
    let mut spans = Vec::new();
    while let Ok(part) = outgoing.parts.try_recv() {
        maker.add(part, &mut spans);
    }
    spans
}

/// All spans have their parents, are in one trace, and are the stages of a put, each once.
fn assert_complete(spans: &[SpanData], root: SpanId) {
    let known: BTreeSet<_> =
        spans.iter().map(|span| span.span_context.span_id().to_bytes()).collect();
    let traces: BTreeSet<_> =
        spans.iter().map(|span| span.span_context.trace_id().to_bytes()).collect();
    assert_eq!((known.len(), traces.len()), (spans.len(), 1));
    for span in spans {
        let parent = span.parent_span_id;
        assert!(parent == root || known.contains(&parent.to_bytes()), "{span:?}");
    }
    let mut parts = spans.to_vec();
    parts.sort_by_key(|span| (span.start_time, span.end_time));
    let names: Vec<_> = parts.iter().map(|span| span.name.as_ref()).collect();
    let stages = [
        "receive",
        "wait for turn",
        "check",
        "queue",
        "append",
        "sync",
        "commit",
        "apply",
        "answer",
    ];
    assert_eq!(
        names.iter().filter(|name| !name.contains('/')).collect::<Vec<_>>(),
        stages.each_ref()
    );
    assert!(names.contains(&"etcdserverpb.KV/Put"));
}

#[test]
fn a_sampled_put_is_one_trace_below_the_clients_span() {
    let (traces, outgoing, metrics) = traces(true, 0);
    let ids =
        traces.ids(&headers(SAMPLED), rpc(&metrics, "/etcdserverpb.KV/Put").definition).unwrap();
    let (put, times) = put(&metrics, Some(ids));
    traces.written(ids.context(), times);
    traces.ended(&put, Code::Ok, false);
    assert_complete(&spans(outgoing), SpanId::from_bytes(CLIENT.to_be_bytes()));
}

#[test]
fn a_slow_put_is_traced_although_it_was_not_chosen() {
    let unsampled = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
    for headers in [HeaderMap::new(), headers(unsampled)] {
        let (traces, outgoing, metrics) = traces(true, 0);
        let ids = traces.ids(&headers, rpc(&metrics, "/etcdserverpb.KV/Put").definition);
        assert!(!ids.unwrap().is_sampled);
        let (put, _times) = put(&metrics, ids);
        traces.ended(&put, Code::Ok, false);
        traces.ended(&put, Code::Ok, true);
        assert_complete(&spans(outgoing), SpanId::INVALID);
    }
}

#[test]
fn without_traces_a_call_has_only_the_id_of_its_client() {
    let (traces, mut outgoing, metrics) = traces(false, 1_000_000);
    let rpc = rpc(&metrics, "/etcdserverpb.KV/Put").definition;
    assert_eq!(traces.ids(&HeaderMap::new(), rpc), None);
    let ids = traces.ids(&headers(SAMPLED), rpc).unwrap();
    assert_eq!((ids.to_string().as_str(), ids.is_sampled), (&SAMPLED[3..35], false));
    traces.ended(&put(&metrics, Some(ids)).0, Code::Ok, true);
    assert!(outgoing.parts.try_recv().is_err());
}

#[test]
fn clients_cannot_demand_as_many_traces_as_they_want() {
    let (traces, _outgoing, metrics) = traces(true, 0);
    let headers = headers(SAMPLED);
    let rpc = rpc(&metrics, "/etcdserverpb.KV/Put").definition;
    let since = clock::monotonic_ms();
    let sampled = (0..3000).filter(|_| traces.ids(&headers, rpc).unwrap().is_sampled).count();
    let seconds = 2 + (clock::monotonic_ms() - since) / 1000;
    assert!((1000..=1000 * seconds as usize).contains(&sampled), "{sampled}");
    assert_eq!(metrics.spans.dropped.get(), 3000 - sampled as u64);
}

#[test]
fn a_trace_that_has_begun_always_fits_into_the_queue() {
    let (traces, mut outgoing, metrics) = traces(true, 1_000_000);
    let rpc = rpc(&metrics, "/etcdserverpb.KV/Put").definition;
    let chosen = || traces.ids(&HeaderMap::new(), rpc).filter(|ids| ids.is_sampled);
    let begun: Vec<_> = std::iter::from_fn(chosen).collect();
    let (slow, times) = put(&metrics, None);
    traces.ended(&slow, Code::Ok, true);
    let dropped = metrics.spans.dropped.get();
    begun.iter().for_each(|ids| traces.written(ids.context(), times));
    assert_eq!(metrics.spans.dropped.get(), dropped);
    // More writes than calls: those of other members, and of calls that were given up.
    for ids in begun.iter().chain(&begun) {
        traces.written(ids.context(), times);
    }
    for ids in &begun {
        traces.ended(&put(&metrics, Some(*ids)).0, Code::Ok, false);
    }
    assert_eq!(chosen(), None, "the thread has taken nothing");
    let taken = std::iter::from_fn(|| outgoing.parts.try_recv().ok());
    let calls = taken.filter(|part| matches!(part, Part::Call { .. })).count();
    assert_eq!(calls, begun.len());
    traces.close_trace();
    assert!(chosen().is_some());
}
