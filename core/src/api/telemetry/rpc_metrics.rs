//! The metrics of each RPC: the numbers of calls and messages, and the duration of calls.

use std::sync::OnceLock;

use http::{HeaderMap, HeaderName, HeaderValue};
use metastore_messages::rpcs::{Kind, RPCS, Rpc};
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec};
use tokio::time::Instant;
use tonic::Code;

use super::register::{Register, Registered};

/// The label values of the gRPC status codes, indexed by the number of the code.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
/// Client API versions 3.0 to 3.15 each get their own label, and all others count as `unknown`.
/// Clients supply the version, so the number of labels needs a bound.
const MINOR_VERSIONS: usize = 16;

static API_VERSION: HeaderName = HeaderName::from_static("client-api-version");

/// An RPC of the table [`RPCS`], with its counters.
#[derive(Debug)]
pub struct RpcMetrics {
    pub definition: &'static Rpc,
    /// The RPC's index in [`RPCS`], which selects its rate limits.
    pub call_type: usize,
    started: IntCounter,
    /// The finished calls, indexed by the number of their status code.
    handled: Vec<IntCounter>,
    /// Only when `METASTORE_METRICS` is `extensive`.
    handling: Option<Histogram>,
    messages_received: IntCounter,
    messages_sent: IntCounter,
    bytes_sent: IntCounter,
    requests: &'static RequestsByVersion,
}

impl RpcMetrics {
    /// Registers the counters of all RPCs, in the order of [`RPCS`]. They are leaked, so that a
    /// call can refer to them without a reference count, for which all workers would contend.
    pub fn all(
        register: &Register,
        is_extensive: bool,
        bytes_sent: &IntCounter,
    ) -> Registered<&'static [Self]> {
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let counter = |name, help| register.counters(name, help, &labels);
        let started = counter("grpc_server_started_total", "Calls that were started.")?;
        let received = counter("grpc_server_msg_received_total", "Messages from clients.")?;
        let sent = counter("grpc_server_msg_sent_total", "Messages to clients.")?;
        let handled = register.counters(
            "grpc_server_handled_total",
            "Calls that have ended, by their code.",
            &["grpc_type", "grpc_service", "grpc_method", "grpc_code"],
        )?;
        let seconds = HistogramOpts::new("grpc_server_handling_seconds", "Duration of calls.");
        let handling = if is_extensive {
            Some(register.add(HistogramVec::new(seconds, &labels))?)
        } else {
            None
        };
        let family = RequestsByVersion::register_family(register)?;
        let unary = RequestsByVersion::leaked("unary", &family);
        let stream = RequestsByVersion::leaked("stream", &family);
        let rpcs = RPCS.iter().enumerate().map(|(call_type, rpc)| {
            let kind = rpc.kind.name();
            let service = rpc.service;
            let method = rpc.method;
            let labels = [kind, service, method];
            let code = |code| handled.with_label_values(&[kind, service, method, code]);
            Self {
                definition: rpc,
                call_type,
                started: started.with_label_values(&labels),
                handled: CODES.map(code).to_vec(),
                handling: handling.as_ref().map(|it| it.with_label_values(&labels)),
                messages_received: received.with_label_values(&labels),
                messages_sent: sent.with_label_values(&labels),
                bytes_sent: bytes_sent.clone(),
                requests: if rpc.kind == Kind::Unary { unary } else { stream },
            }
        });
        Ok(rpcs.collect::<Vec<_>>().leak())
    }

    /// Counts a call that has started. Returns the current time if durations are measured.
    pub fn record_start(&self, metadata: &HeaderMap) -> Option<Instant> {
        self.started.inc();
        self.requests.count(metadata.get(&API_VERSION));
        self.handling.is_some().then(Instant::now)
    }

    /// Counts a message from the client.
    pub fn received(&self) {
        self.messages_received.inc();
    }

    /// Counts messages that are sent, and their total length.
    pub fn sent(&self, messages: usize, bytes: usize) {
        self.messages_sent.inc_by(messages as u64);
        self.bytes_sent.inc_by(bytes as u64);
    }

    /// Counts a call that has ended. `since` is the result of [`Self::record_start`].
    pub fn record_end(&self, code: Code, since: Option<Instant>) {
        if let Some(counter) = self.handled.get(code as usize) {
            counter.inc();
        }
        if let (Some(since), Some(histogram)) = (since, &self.handling) {
            histogram.observe(since.elapsed().as_secs_f64());
        }
    }

    /// The number of calls that have ended since the process started.
    pub fn ended(&self) -> u64 {
        self.handled.iter().map(IntCounter::get).sum()
    }

    /// Returns, for each error code, how many calls of `rpcs` have failed since the process
    /// started. Cancelled calls are not included.
    pub fn failed(rpcs: &[Self]) -> Vec<(&'static str, u64)> {
        let calls = |code: usize| -> u64 {
            rpcs.iter().filter_map(|it| it.handled.get(code)).map(IntCounter::get).sum()
        };
        let is_failure =
            |code: usize| code != Code::Ok as usize && code != Code::Cancelled as usize;
        let codes = CODES.iter().enumerate().filter(|(code, _)| is_failure(*code));
        codes.map(|(code, name)| (*name, calls(code))).collect()
    }
}

/// Requests of one type, by the version of etcd's API that the client names in its metadata.
#[derive(Debug)]
struct RequestsByVersion {
    kind: &'static str,
    family: IntCounterVec,
    /// Indexed by the minor version, with `unknown` last. A counter is created at its first
    /// request.
    of_version: [OnceLock<IntCounter>; MINOR_VERSIONS + 1],
}

impl RequestsByVersion {
    fn register_family(register: &Register) -> Registered<IntCounterVec> {
        register.counters(
            "etcd_server_client_requests_total",
            "Requests, by the version of etcd's API that the client names.",
            &["type", "client_api_version"],
        )
    }

    /// Creates the counters for one type of call. They live as long as the process.
    fn leaked(kind: &'static str, family: &IntCounterVec) -> &'static Self {
        let of_version = [const { OnceLock::new() }; MINOR_VERSIONS + 1];
        Box::leak(Box::new(Self { kind, family: family.clone(), of_version }))
    }

    fn count(&self, version: Option<&HeaderValue>) {
        let minor = version.and_then(parse_minor);
        if let Some(counter) = self.of_version.get(minor.unwrap_or(MINOR_VERSIONS)) {
            let make = || {
                let version = minor.map_or("unknown".to_owned(), |minor| format!("3.{minor}"));
                self.family.with_label_values(&[self.kind, &version])
            };
            counter.get_or_init(make).inc();
        }
    }
}

fn parse_minor(version: &HeaderValue) -> Option<usize> {
    let minor = version.to_str().ok()?.strip_prefix("3.")?.parse().ok()?;
    (minor < MINOR_VERSIONS).then_some(minor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_make_labels_without_end() {
        let register = Register::default();
        let family = RequestsByVersion::register_family(&register).unwrap();
        let unary = RequestsByVersion::leaked("unary", &family);
        for version in ["3.7", "3.7", "3.16", "3.7.1", "4.0", "any text"] {
            unary.count(Some(&HeaderValue::from_static(version)));
        }
        unary.count(None);
        let count = |version| unary.family.with_label_values(&["unary", version]).get();
        assert_eq!([count("3.7"), count("unknown")], [2, 5]);
    }
}
