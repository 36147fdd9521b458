//! Decides which calls are traced, and queues their records for the thread `traces`, which builds
//! the spans and exports them to the collector. It also logs finished calls with their trace ids.
//!
//! If a call has a `traceparent` header, the header's "sampled" flag decides; such a trace is
//! *demanded*. Calls without the header are sampled at random. A slow call is traced even if it was
//! not sampled.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use http::HeaderMap;
use metastore_messages::rpcs::Rpc;
use metastore_settings::TraceSettings;
use prometheus::IntCounter;
use rand::RngExt;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tonic::Code;
use tracing::field::display;

use crate::api::telemetry::record::{CallRecord, Span};
use crate::api::telemetry::register::{Register, Registered};
use crate::api::telemetry::trace_ids::TraceIds;
use crate::clock;
use crate::replica::{Replicated, TraceContext, WriteTimes};

/// The limit of open traces. A trace is open from the start of its call until the thread `traces`
/// has taken the call's record from the queue. At the limit, new calls are not traced at all,
/// because dropping their records later would leave spans without their parents.
const OPEN_MAX: usize = 4096;
/// This many slots of the queue are reserved for [`Part::Call`], so that the record of every open
/// trace fits. It must not be dropped, because it becomes the parent of the spans of its write.
const RESERVED_SLOTS: usize = OPEN_MAX;
/// The capacity of the queue: the reserve, and two slots for each open trace, one for its call and
/// one for its write.
const QUEUE: usize = RESERVED_SLOTS + 2 * OPEN_MAX;
/// Traces per second that clients can request with `traceparent`: about 1 MB/s for the collector.
/// Only [`OPEN_MAX`] bounds randomly sampled traces, because the operator sets their rate.
const DEMANDED_PER_SECOND: NonZeroU32 = NonZeroU32::new(1000).expect("it is not 0");

/// How long a member that stops waits for the collector, and how often it checks.
const FLUSH_LIMIT: Duration = Duration::from_millis(500);
const FLUSH_PAUSE: Duration = Duration::from_millis(10);

/// An item in the queue, from which the thread `traces` builds one or more spans.
#[derive(Debug)]
pub(super) enum Part {
    Call {
        record: Arc<CallRecord>,
        code: Code,
        is_slow: bool,
    },
    /// A call that lasts as long as its client wants, such as a watch stream. It has no stages.
    LongCall {
        record: Arc<CallRecord>,
        code: Code,
        ended_us: i64,
    },
    /// A watch stream has created a watcher.
    Watcher {
        stream: TraceIds,
        start_revision: i64,
        created_us: i64,
    },
    /// A command that this member has applied. Another member may have received the call.
    Write {
        context: TraceContext,
        times: WriteTimes,
    },
    /// Another member has synced a command to its log.
    Replicated {
        replicated: Replicated,
        member: String,
    },
}

/// The receiving end of the queue, and the current trace settings.
#[derive(Debug)]
pub struct Outgoing {
    pub(super) parts: mpsc::Receiver<Part>,
    pub(super) settings: watch::Receiver<TraceSettings>,
}

#[derive(Debug)]
pub struct Traces {
    is_on: AtomicBool,
    /// How many calls per million are sampled.
    sampling_rate: AtomicU32,
    demanded_limiter: DefaultDirectRateLimiter,
    open_traces: AtomicUsize,
    /// The number of parts that have been queued, and not yet exported or dropped.
    unsent: AtomicUsize,
    parts: mpsc::Sender<Part>,
    settings: watch::Sender<TraceSettings>,
    pub(super) spans: SpanCounts,
}

impl Traces {
    pub fn new(settings: &TraceSettings, spans: SpanCounts) -> (Self, Outgoing) {
        let (parts, part_receiver) = mpsc::channel(QUEUE);
        let (settings_sender, settings_receiver) = watch::channel(settings.clone());
        let traces = Self {
            is_on: settings.enable_distributed_tracing.into(),
            sampling_rate: settings.sampling_rate.into(),
            demanded_limiter: RateLimiter::direct(Quota::per_second(DEMANDED_PER_SECOND)),
            open_traces: AtomicUsize::new(0),
            unsent: AtomicUsize::new(0),
            parts,
            settings: settings_sender,
            spans,
        };
        (traces, Outgoing { parts: part_receiver, settings: settings_receiver })
    }

    /// Applies reloaded settings.
    pub fn change(&self, settings: &TraceSettings) {
        self.is_on.store(settings.enable_distributed_tracing, Ordering::Relaxed);
        self.sampling_rate.store(settings.sampling_rate, Ordering::Relaxed);
        self.settings.send_if_modified(|old| {
            let is_new = old != settings;
            old.clone_from(settings);
            is_new
        });
    }

    /// Decides whether a new call is traced, and returns its ids. While tracing is off, a call has
    /// ids only if its client sent them, and they are used only in the log.
    pub fn ids(&self, metadata: &HeaderMap, rpc: &Rpc) -> Option<TraceIds> {
        let of_client = TraceIds::of_client(metadata);
        if !self.is_on() {
            return of_client.map(|ids| TraceIds { is_sampled: false, ..ids });
        }
        let ids = of_client.unwrap_or_else(|| TraceIds::new(self.draw_sample()));
        let is_demanded = of_client.is_some();
        if !ids.is_sampled {
            return Some(ids);
        }
        // The client or the draw has asked for a trace. The call stays sampled only if the limits
        // admit it.
        let is_admitted = self.try_admit_call(rpc, is_demanded);
        Some(TraceIds { is_sampled: is_admitted, ..ids })
    }

    /// Charges the trace of a new call to the limits that apply to it. Returns `false`, and counts
    /// a dropped span, if one of them is reached.
    fn try_admit_call(&self, rpc: &Rpc, is_demanded: bool) -> bool {
        if rpc.is_finite() {
            return self.try_open_trace(is_demanded);
        }
        // Long calls such as watches would soon use up `OPEN_MAX`, so they do not count as open.
        if is_demanded { self.try_admit_demanded() } else { true }
    }

    fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Draws at random whether a call is sampled.
    fn draw_sample(&self) -> bool {
        let rate = self.sampling_rate.load(Ordering::Relaxed);
        rate > 0 && rand::rng().random_range(0..1_000_000) < rate
    }

    /// Counts one more open trace. Returns `false`, and counts a dropped span, if a limit is
    /// reached.
    fn try_open_trace(&self, is_demanded: bool) -> bool {
        if is_demanded && !self.try_admit_demanded() {
            return false;
        }
        let open_before = self.open_traces.fetch_add(1, Ordering::Relaxed);
        if open_before < OPEN_MAX {
            return true;
        }
        // The limit was reached, so the increment is undone.
        self.close_trace();
        self.spans.dropped.inc();
        false
    }

    /// Charges one trace to the rate limit for demanded traces. Returns `false`, and counts a
    /// dropped span, if the limit is reached.
    fn try_admit_demanded(&self) -> bool {
        let is_allowed = self.demanded_limiter.check().is_ok();
        if !is_allowed {
            self.spans.dropped.inc();
        }
        is_allowed
    }

    /// Queues the record of a finished call if the call is sampled or slow. This never waits.
    pub fn ended(&self, record: &Arc<CallRecord>, code: Code, is_slow: bool) {
        // The trace of a sampled call was opened when the call began. That of a call that is only
        // slow is opened now.
        let mut is_open = record.trace.is_some_and(|ids| ids.is_sampled);
        if !is_open && is_slow && self.is_on() {
            let is_demanded = false;
            is_open = self.try_open_trace(is_demanded);
        }
        if is_open {
            let record = Arc::clone(record);
            self.enqueue(Part::Call { record, code, is_slow });
        }
    }

    /// Queues the record of a finished long call, such as a watch, if it is sampled. This never
    /// waits.
    pub fn long_call_ended(&self, record: &Arc<CallRecord>, code: Code) {
        if record.trace.is_some_and(|ids| ids.is_sampled) {
            let record = Arc::clone(record);
            let ended_us = clock::monotonic_us();
            self.enqueue_or_drop(Part::LongCall { record, code, ended_us }, 1);
        }
    }

    /// Queues a span for a new watcher if its stream is sampled. This never waits.
    pub fn watcher_created(&self, stream: &CallRecord, start_revision: i64) {
        // The client decides how many watchers it creates, so each counts as a demanded trace.
        if let Some(stream) = stream.trace
            && stream.is_sampled
            && self.try_admit_demanded()
        {
            let created_us = clock::monotonic_us();
            self.enqueue_or_drop(Part::Watcher { stream, start_revision, created_us }, 1);
        }
    }

    /// Queues the timing of a traced command that this member has applied. This never waits.
    pub fn written(&self, context: TraceContext, times: WriteTimes) {
        let span_count = Span::of_write(times).len();
        self.enqueue_or_drop(Part::Write { context, times }, span_count);
    }

    /// Queues a span for the leader's replication of a traced command to `member`. This never
    /// waits.
    pub fn replicated(&self, replicated: Replicated, member: &str) {
        self.enqueue_or_drop(Part::Replicated { replicated, member: member.to_owned() }, 1);
    }

    /// Queues a part, unless the open traces may need the space. In that case, its `spans` are
    /// counted as dropped.
    fn enqueue_or_drop(&self, part: Part, spans: usize) {
        if self.parts.capacity() > RESERVED_SLOTS {
            self.enqueue(part);
        } else {
            self.spans.dropped.inc_by(spans as u64);
        }
    }

    fn enqueue(&self, part: Part) {
        self.unsent.fetch_add(1, Ordering::Relaxed);
        // The queue always has space. Sending fails only when the process ends and the thread
        // `traces` is gone.
        if self.parts.try_send(part).is_err() {
            self.finish_parts(1);
        }
    }

    /// Records that this many parts have been exported or dropped.
    pub(super) fn finish_parts(&self, parts: usize) {
        self.unsent.fetch_sub(parts, Ordering::Relaxed);
    }

    /// Waits until the collector has all spans, for at most 500 ms, because the collector may hang.
    pub async fn flush(&self) {
        let until = Instant::now() + FLUSH_LIMIT;
        while self.unsent.load(Ordering::Relaxed) > 0 && Instant::now() < until {
            sleep(FLUSH_PAUSE).await;
        }
    }

    /// Counts one open trace fewer.
    pub(super) fn close_trace(&self) {
        self.open_traces.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Logs a finished call at the debug level, with its trace id if it has one.
pub fn log(record: &CallRecord, code: Code) {
    if tracing::enabled!(tracing::Level::DEBUG) {
        let method = record.rpc.definition.method;
        let client = record.connection.shown_client();
        let address = record.connection.has_identity().then_some(record.connection.address);
        let address = address.map(display);
        let took_us = record.processing_us();
        let trace = record.trace.as_ref().map(display);
        tracing::debug!(method, %client, address, took_us, ?code, trace, "a call has ended");
    }
}

/// Counts the spans that were exported or dropped.
#[derive(Debug, Clone)]
pub struct SpanCounts {
    pub(super) exported: IntCounter,
    pub(super) dropped: IntCounter,
}

impl SpanCounts {
    pub fn new(register: &Register) -> Registered<Self> {
        let all = register.counters(
            "metastore_trace_spans_total",
            "Spans of traces: exported to the collector, or dropped because it did not take them or they \
             were too many. A call that was not traced for that reason counts as one.",
            &["result"],
        )?;
        Ok(Self {
            exported: all.with_label_values(&["exported"]),
            dropped: all.with_label_values(&["dropped"]),
        })
    }
}
