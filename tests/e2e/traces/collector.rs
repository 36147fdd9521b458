//! The real OpenTelemetry Collector, which writes the spans that it receives to a file.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use metastore_tests::eventually::eventually;
use metastore_tests::member::{Process, START_LIMIT, free_port};
use metastore_tests::skip::skip;
use serde_json::{Value, json};
use tempfile::TempDir;

/// How long a span may take from core to the file.
const LIMIT: Duration = Duration::from_secs(20);

/// The program. Its first build takes two minutes.
static PROGRAM: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| Some(metastore_tests::etcd::programs::build("collector")?.join("collector")));

pub(crate) struct Collector {
    pub(crate) port: u16,
    process: Process,
    dir: TempDir,
}

/// What the tests ask of a span.
#[derive(Debug, Clone)]
pub(crate) struct Span {
    pub(crate) name: String,
    pub(crate) trace: String,
    pub(crate) id: String,
    /// Empty if it has none.
    pub(crate) parent: String,
    pub(crate) took: Duration,
    pub(crate) attributes: Value,
    /// Of the process that made it.
    pub(crate) resource: Value,
}

impl Collector {
    /// `None` where the collector cannot be built.
    pub(crate) async fn start(what: &str) -> Option<Self> {
        Self::start_at(free_port(), what).await
    }

    pub(crate) async fn start_at(port: u16, what: &str) -> Option<Self> {
        let plain = |_: &Path| Ok(json!({}));
        match Self::launch(port, plain) {
            Ok(collector) => Some(collector.ready().await),
            Err(reason) => missing(what, &reason),
        }
    }

    /// With TLS. A client must trust [`Self::certificate`].
    pub(crate) async fn start_with_tls(what: &str) -> Option<Self> {
        match Self::launch(free_port(), make_certificate) {
            Ok(collector) => Some(collector.ready().await),
            Err(reason) => missing(what, &reason),
        }
    }

    /// `prepare` makes what the receiver needs, and returns its settings.
    fn launch(
        port: u16,
        prepare: impl FnOnce(&Path) -> Result<Value, String>,
    ) -> Result<Self, String> {
        let program = PROGRAM.as_ref().ok_or("it was not built")?;
        let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
        let mut grpc = prepare(dir.path())?;
        grpc["endpoint"] = format!("127.0.0.1:{port}").into();
        let config = json!({
            "receivers": { "otlp": { "protocols": { "grpc": grpc } } },
            "exporters": { "file": { "path": dir.path().join("spans") } },
            "service": {
                "telemetry": { "metrics": { "level": "none" } },
                "pipelines": { "traces": { "receivers": ["otlp"], "exporters": ["file"] } },
            },
        });
        let config = format!("--config=yaml:{config}");
        let output = dir.path().join("output");
        let process = Process::start_with(program, &[&config], &output, &[]);
        Ok(Self { port, dir, process })
    }

    async fn ready(mut self) -> Self {
        eventually("the collector listens", START_LIMIT, async || {
            assert!(self.process.has_ended().is_none(), "the collector ended");
            TcpStream::connect(("127.0.0.1", self.port)).ok()
        })
        .await;
        self
    }

    pub(crate) fn certificate(&self) -> String {
        self.dir.path().join("certificate").to_string_lossy().into_owned()
    }

    /// The file as it is: a line of JSON for each batch.
    pub(crate) fn text(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("spans")).unwrap_or_default()
    }

    pub(crate) fn spans(&self) -> Vec<Span> {
        // The last line may be incomplete.
        let text = self.text();
        let batches = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        batches.flat_map(|batch| spans(&batch)).collect()
    }

    /// Waits until it has spans for which `chosen` holds, `count` or more, and returns them.
    pub(crate) async fn until(&self, count: usize, chosen: impl Fn(&Span) -> bool) -> Vec<Span> {
        eventually("the collector has the spans", LIMIT, async || {
            let found: Vec<_> = self.spans().into_iter().filter(|span| chosen(span)).collect();
            (found.len() >= count).then_some(found)
        })
        .await
    }
}

fn missing(what: &str, reason: &str) -> Option<Collector> {
    skip(&format!("{what} needs the OpenTelemetry Collector (Go): {reason}"));
    None
}

/// Makes a self-signed certificate. Returns the receiver's settings for it.
fn make_certificate(dir: &Path) -> Result<Value, String> {
    let [key, certificate] = ["key", "certificate"].map(|name| dir.join(name));
    let made = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"])
        .args(["-noenc", "-days", "2", "-subj", "/CN=collector"])
        .args(["-addext", "subjectAltName=IP:127.0.0.1"])
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .arg("-keyout")
        .arg(&key)
        .arg("-out")
        .arg(&certificate)
        .output();
    let made = made.map_err(|error| format!("openssl: {error}"))?;
    let refusal = || String::from_utf8_lossy(&made.stderr).into_owned();
    let files = json!({ "tls": { "cert_file": certificate, "key_file": key } });
    made.status.success().then_some(files).ok_or_else(refusal)
}

fn spans(batch: &Value) -> Vec<Span> {
    let list = |value: &Value, name: &str| value[name].as_array().cloned().unwrap_or_default();
    let mut spans = Vec::new();
    for of_process in list(batch, "resourceSpans") {
        let resource = attributes(&of_process["resource"]);
        for span in list(&of_process, "scopeSpans").iter().flat_map(|scope| list(scope, "spans")) {
            let text = |name: &str| span[name].as_str().unwrap_or_default().to_owned();
            let nanos = |name: &str| text(name).parse::<u64>().unwrap();
            let took = nanos("endTimeUnixNano") - nanos("startTimeUnixNano");
            spans.push(Span {
                name: text("name"),
                trace: text("traceId"),
                id: text("spanId"),
                parent: text("parentSpanId"),
                took: Duration::from_nanos(took),
                attributes: attributes(&span),
                resource: resource.clone(),
            });
        }
    }
    spans
}

/// `{"name": "text"}` of OTLP's list of keys and values with their types.
fn attributes(of: &Value) -> Value {
    let all = of["attributes"].as_array().cloned().unwrap_or_default();
    let pairs = all.iter().map(|pair| {
        let value = pair["value"].as_object().unwrap().values().next().unwrap();
        (pair["key"].as_str().unwrap().to_owned(), value.clone())
    });
    Value::Object(pairs.collect())
}
