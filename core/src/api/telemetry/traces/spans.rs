//! Builds OpenTelemetry spans: one for each call, with the attributes of the semantic conventions
//! for RPCs (1.45), and a child span for each stage. Spans never contain keys, values or tokens.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use metastore_messages::rpcs::{KV, Rpc};
use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use tonic::Code;

use super::chosen::Part;
use crate::api::telemetry::record::{CallRecord, Span};
use crate::api::telemetry::trace_ids::TraceIds;
use crate::clock;
use crate::replica::Replicated;

/// The offset from the monotonic clock to the wall clock is updated only when it has changed by
/// more than this: all spans of a trace need the same offset.
const CORRECTED_US: i64 = 1000;

#[derive(Debug)]
pub(super) struct Spans {
    scope: InstrumentationScope,
    /// The offset from the monotonic clock to the wall clock, in microseconds.
    ahead_us: i64,
}

impl Spans {
    pub(super) fn new() -> Self {
        let scope =
            InstrumentationScope::builder("metastore").with_version(env!("CARGO_PKG_VERSION"));
        Self { scope: scope.build(), ahead_us: 0 }
    }

    /// Updates `ahead_us` if the wall clock was corrected.
    pub(super) fn follow_clock(&mut self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let ahead_us = i64::try_from(now.as_micros()).unwrap_or(i64::MAX) - clock::monotonic_us();
        if (ahead_us - self.ahead_us).abs() > CORRECTED_US {
            self.ahead_us = ahead_us;
        }
    }

    /// Appends the spans of `part` to `out`.
    pub(super) fn add(&self, part: Part, out: &mut Vec<SpanData>) {
        match part {
            Part::Call { record, code, is_slow } => {
                // A call has no ids only if it began while tracing was off and its client sent
                // none. It is here because it was slow.
                let is_sampled = false;
                let ids = record.trace.unwrap_or_else(|| TraceIds::new(is_sampled));
                let ended_us = record.spans().last().map_or(record.received_at, |span| span.to);
                out.push(self.call_span(&record, ids, code, ended_us, is_slow));
                // For a sampled write, each member exports the raft stages itself, as
                // `Part::Write`.
                let is_exported_with_call =
                    |span: &Span| !(ids.is_sampled && span.stage.is_passed_by_every_member());
                let stages = record.spans().filter(is_exported_with_call);
                out.extend(stages.map(|span| self.stage_span(ids, span)));
            }
            Part::LongCall { record, code, ended_us } => {
                if let Some(ids) = record.trace {
                    let is_slow = false;
                    out.push(self.call_span(&record, ids, code, ended_us, is_slow));
                }
            }
            Part::Watcher { stream, start_revision, created_us } => {
                let attributes = vec![KeyValue::new("start_rev", start_revision)];
                let span = self.internal_span(stream.child(), "watch", created_us..created_us);
                out.push(SpanData { attributes, ..span });
            }
            Part::Write { context, times } => {
                let spans = Span::of_write(times).into_iter().filter(|span| span.to > span.from);
                out.extend(spans.map(|span| self.stage_span(context.into(), span)));
            }
            Part::Replicated { replicated: Replicated { trace, from, to, .. }, member } => {
                let ids = TraceIds::from(trace).child();
                let attributes = vec![KeyValue::new("metastore.member", member)];
                out.push(SpanData { attributes, ..self.internal_span(ids, "replicate", from..to) });
            }
        }
    }

    fn call_span(
        &self,
        record: &CallRecord,
        ids: TraceIds,
        code: Code,
        ended_us: i64,
        is_slow: bool,
    ) -> SpanData {
        let code_name = name(code);
        let is_error = is_error(code);
        let mut attributes = attributes(record, is_slow);
        // The status code is exported under two names. etcd uses the first.
        for key in ["rpc.response.status_code", "rpc.status_code"] {
            attributes.push(KeyValue::new(key, code_name.clone()));
        }
        if is_error {
            attributes.push(KeyValue::new("error.type", code_name));
        }
        let Rpc { service, method, .. } = record.rpc.rpc;
        let method = format!("{service}/{method}");
        attributes.push(KeyValue::new("rpc.method", method.clone()));
        SpanData {
            parent_span_is_remote: ids.parent.is_some(),
            span_kind: SpanKind::Server,
            attributes,
            status: if is_error { Status::error("") } else { Status::Unset },
            ..self.internal_span(ids, method, record.received_at..ended_us)
        }
    }

    fn stage_span(&self, of: TraceIds, span: Span) -> SpanData {
        self.internal_span(of.child(), span.stage.name(), span.from..span.to)
    }

    fn internal_span(
        &self,
        ids: TraceIds,
        name: impl Into<Cow<'static, str>>,
        during_us: Range<i64>,
    ) -> SpanData {
        let wall_time = |monotonic_us: i64| {
            let since = u64::try_from(monotonic_us + self.ahead_us).unwrap_or_default();
            UNIX_EPOCH + Duration::from_micros(since)
        };
        let trace = TraceId::from_bytes(ids.trace);
        let span = SpanId::from_bytes(ids.span);
        let flags = TraceFlags::SAMPLED;
        let is_remote = false;
        let state = TraceState::NONE;
        SpanData {
            span_context: SpanContext::new(trace, span, flags, is_remote, state),
            parent_span_id: ids.parent.map_or(SpanId::INVALID, SpanId::from_bytes),
            parent_span_is_remote: false,
            span_kind: SpanKind::Internal,
            name: name.into(),
            start_time: wall_time(during_us.start),
            end_time: wall_time(during_us.end),
            attributes: Vec::new(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: Status::Unset,
            instrumentation_scope: self.scope.clone(),
        }
    }
}

fn attributes(record: &CallRecord, is_slow: bool) -> Vec<KeyValue> {
    let Rpc { service, method, .. } = *record.rpc.rpc;
    let client = record.connection.address;
    let [request_bytes, response_bytes] = [&record.request_bytes, &record.response_bytes]
        .map(|bytes| i64::try_from(bytes.load(Ordering::Relaxed)).unwrap_or(i64::MAX));
    let mut attributes = vec![
        KeyValue::new("rpc.system.name", "grpc"),
        KeyValue::new("network.peer.address", client.ip().to_string()),
        KeyValue::new("network.peer.port", i64::from(client.port())),
        KeyValue::new("metastore.request_bytes", request_bytes),
        KeyValue::new("metastore.answer_bytes", response_bytes),
    ];
    if record.connection.has_identity() {
        attributes.push(KeyValue::new("metastore.client", record.connection.shown_client()));
    }
    if service == KV {
        attributes.push(KeyValue::new("db.system.name", "etcd"));
        attributes.push(KeyValue::new("db.operation.name", method));
    }
    if is_slow {
        attributes.push(KeyValue::new("metastore.slow", true));
    }
    let late_members = record.late_member_names();
    if !late_members.is_empty() {
        attributes.push(KeyValue::new("metastore.waited_for", late_members));
    }
    attributes
}

/// Whether the code indicates a failure of the server rather than of the request.
fn is_error(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}

/// gRPC's canonical name of a code, for example `DEADLINE_EXCEEDED`.
fn name(code: Code) -> String {
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}
