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
use crate::api::telemetry::record::{CallRecord, Span as StageTimes};
use crate::api::telemetry::trace_ids::TraceIds;
use crate::clock;
use crate::replica::Replicated;

/// The offset from the monotonic clock to the wall clock is updated only when it has changed by
/// more than this: all spans of a trace need the same offset.
const OFFSET_TOLERANCE_US: i64 = 1000;

/// Converts what a member has recorded to [`SpanData`], OpenTelemetry's form of a span.
#[derive(Debug)]
pub(super) struct SpanBuilder {
    scope: InstrumentationScope,
    /// The offset from the monotonic clock to the wall clock, in microseconds.
    clock_offset_us: i64,
}

impl SpanBuilder {
    pub(super) fn new() -> Self {
        let scope =
            InstrumentationScope::builder("metastore").with_version(env!("CARGO_PKG_VERSION"));
        Self { scope: scope.build(), clock_offset_us: 0 }
    }

    /// Updates `clock_offset_us` if the wall clock was corrected.
    pub(super) fn follow_clock(&mut self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let clock_offset_us =
            i64::try_from(now.as_micros()).unwrap_or(i64::MAX) - clock::monotonic_us();
        if (clock_offset_us - self.clock_offset_us).abs() > OFFSET_TOLERANCE_US {
            self.clock_offset_us = clock_offset_us;
        }
    }

    /// Appends the spans of `part`, an item of the exporter's queue, to `out`.
    pub(super) fn add(&self, part: Part, out: &mut Vec<SpanData>) {
        match part {
            Part::Call { record, code, is_slow } => self.add_call(&record, code, is_slow, out),
            // Such a call, like a watch stream, lasts as long as its client wants. So it has no
            // stages, and never counts as slow.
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
                let took_time = |stage: &StageTimes| stage.to > stage.from;
                let stages = StageTimes::of_write(times).into_iter().filter(took_time);
                out.extend(stages.map(|stage| self.stage_span(context.into(), stage)));
            }
            Part::Replicated { replicated: Replicated { trace, from, to, .. }, member } => {
                let ids = TraceIds::from(trace).child();
                let attributes = vec![KeyValue::new("metastore.member", member)];
                out.push(SpanData { attributes, ..self.internal_span(ids, "replicate", from..to) });
            }
        }
    }

    /// Appends the span of a call, and those of its stages.
    fn add_call(&self, record: &CallRecord, code: Code, is_slow: bool, out: &mut Vec<SpanData>) {
        let ids = record.trace.unwrap_or_else(|| {
            // The call began while tracing was off, and its client sent no ids. It is exported only
            // because it was slow.
            let is_sampled = false;
            TraceIds::new(is_sampled)
        });
        let ended_us = record.spans().last().map_or(record.received_at, |times| times.to);
        out.push(self.call_span(record, ids, code, ended_us, is_slow));
        for times in record.spans() {
            // For a sampled write, each member exports the raft stages itself, as `Part::Write`.
            let is_exported_separately = ids.is_sampled && times.stage.is_passed_by_every_member();
            if !is_exported_separately {
                out.push(self.stage_span(ids, times));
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
        let code_name = canonical_name(code);
        let is_error = is_error(code);
        let mut attributes = attributes(record, is_slow);
        // The status code is exported under two names. etcd uses the first.
        for key in ["rpc.response.status_code", "rpc.status_code"] {
            attributes.push(KeyValue::new(key, code_name.clone()));
        }
        if is_error {
            attributes.push(KeyValue::new("error.type", code_name));
        }
        let Rpc { service, method, .. } = record.rpc.definition;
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

    fn stage_span(&self, parent: TraceIds, times: StageTimes) -> SpanData {
        self.internal_span(parent.child(), times.stage.name(), times.from..times.to)
    }

    fn internal_span(
        &self,
        ids: TraceIds,
        name: impl Into<Cow<'static, str>>,
        during_us: Range<i64>,
    ) -> SpanData {
        let wall_time = |monotonic_us: i64| {
            let since = u64::try_from(monotonic_us + self.clock_offset_us).unwrap_or_default();
            UNIX_EPOCH + Duration::from_micros(since)
        };
        let trace = TraceId::from_bytes(ids.trace);
        let span = SpanId::from_bytes(ids.span);
        // Every exported span is flagged as sampled, also that of a slow call that was not.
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
    let Rpc { service, method, .. } = *record.rpc.definition;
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
fn canonical_name(code: Code) -> String {
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}
