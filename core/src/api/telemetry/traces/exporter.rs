//! Takes the *parts* of traces from their queue, and exports them as spans in batches. A [`Part`]
//! describes a finished call, or a piece of work for one. While the collector is unavailable,
//! batches are dropped and counted, and fewer calls are traced.
//!
//! The connection to the collector is OTLP over gRPC, with TLS for `https`. The library reads
//! `OTEL_EXPORTER_OTLP_HEADERS` itself, and connects when it exports.

use std::time::Duration;

use metastore_settings::TraceSettings;
use opentelemetry::KeyValue;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, ResourceDetector as _};
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use percent_encoding::percent_decode_str;
use tokio::time::{sleep, timeout};

use super::chosen::{Outgoing, Part, Traces};
use super::spans::SpanBuilder;

/// The limit of parts in one batch. Each part becomes about four spans.
const BATCH: usize = 128;
/// How long an incomplete batch waits for more parts, so that not every call wakes the thread.
const GATHER: Duration = Duration::from_millis(200);
/// The timeout for exporting one batch, including the library's retries.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Exporter {
    outgoing: Outgoing,
    /// The member's name.
    member: String,
    /// The client of the collector. It is `None` before the first batch, after a failure, and when
    /// the settings have changed.
    client: Option<SpanExporter>,
    /// Whether the current outage of the collector has been logged.
    has_logged_outage: bool,
}

impl Exporter {
    pub fn new(outgoing: Outgoing, member: String) -> Self {
        Self { outgoing, member, client: None, has_logged_outage: false }
    }

    /// Runs as long as the process.
    pub async fn run(mut self, traces: &Traces) {
        let mut span_builder = SpanBuilder::new();
        while let Some(parts) = self.next_batch().await {
            let part_count = parts.len();
            let spans = build_spans(parts, &mut span_builder, traces);
            let span_count = spans.len() as u64;
            self.disconnect_if_settings_changed();
            // If tracing was turned off while the parts were queued, their spans are discarded.
            if self.outgoing.settings.borrow().enable_distributed_tracing {
                let is_exported = self.export_and_log(spans).await;
                let counter =
                    if is_exported { &traces.spans.exported } else { &traces.spans.dropped };
                counter.inc_by(span_count);
            }
            // `Traces::flush` waits until all queued parts are finished.
            traces.finish_parts(part_count);
        }
    }

    /// Waits for the next batch of parts. Returns `None` when the queue is closed.
    async fn next_batch(&mut self) -> Option<Vec<Part>> {
        let mut batch = Vec::with_capacity(BATCH);
        let parts = &mut self.outgoing.parts;
        if parts.recv_many(&mut batch, BATCH).await == 0 {
            return None;
        }
        if batch.len() < BATCH {
            sleep(GATHER).await;
            while batch.len() < BATCH
                && let Ok(part) = parts.try_recv()
            {
                batch.push(part);
            }
        }
        Some(batch)
    }

    /// If the settings have changed, drops the connection, so that the next export uses them.
    fn disconnect_if_settings_changed(&mut self) {
        let settings = &mut self.outgoing.settings;
        if settings.has_changed().unwrap_or(false) {
            settings.mark_unchanged();
            self.client = None;
            self.has_logged_outage = false;
        }
    }

    /// Exports the spans, and returns whether the collector has accepted them. A failure is logged
    /// once per outage.
    async fn export_and_log(&mut self, spans: Vec<SpanData>) -> bool {
        let mut settings = self.outgoing.settings.clone();
        let exported = tokio::select! {
            exported = self.export(spans) => exported,
            // New settings abort the export, so that a hung collector does not delay its
            // replacement.
            _changed = settings.changed() => return false,
        };
        match exported {
            Ok(()) => {
                if self.has_logged_outage {
                    self.has_logged_outage = false;
                    tracing::info!("the collector takes traces again");
                }
                true
            }
            Err(error) => {
                self.client = None;
                if !self.has_logged_outage {
                    self.has_logged_outage = true;
                    let address = &self.outgoing.settings.borrow().address;
                    tracing::warn!(
                        address,
                        error,
                        "the collector takes no traces, so they are dropped; check \
                         METASTORE_DISTRIBUTED_TRACING_ADDRESS"
                    );
                }
                false
            }
        }
    }

    async fn export(&mut self, spans: Vec<SpanData>) -> Result<(), String> {
        let client = match &mut self.client {
            Some(client) => client,
            None => {
                let settings = self.outgoing.settings.borrow().clone();
                let client = build_client(&settings, &self.member)?;
                self.client.insert(client)
            }
        };
        let exported = timeout(TIMEOUT, client.export(spans)).await;
        let exported = exported.map_err(|_elapsed| format!("no response within {TIMEOUT:?}"))?;
        exported.map_err(|error| error.to_string())
    }
}

/// Converts a batch of parts to spans.
fn build_spans(parts: Vec<Part>, builder: &mut SpanBuilder, traces: &Traces) -> Vec<SpanData> {
    // Parts have monotonic times. Spans need the wall clock, which may have been corrected.
    builder.follow_clock();
    let mut spans = Vec::new();
    for part in parts {
        // A call counts against the limit on open traces until its part has left the queue.
        if matches!(part, Part::Call { .. }) {
            traces.close_trace();
        }
        builder.add(part, &mut spans);
    }
    spans
}

/// The environment variable that names a file of CA certificates to trust instead of the system's.
const CERTIFICATE: &str = "OTEL_EXPORTER_OTLP_CERTIFICATE";

/// Builds the client for the collector. Fails if the certificates cannot be read. `member` is the
/// member's name.
fn build_client(settings: &TraceSettings, member: &str) -> Result<SpanExporter, String> {
    let TraceSettings { address, service_name, instance_id, .. } = settings;
    let mut builder = SpanExporter::builder().with_tonic().with_endpoint(address);
    if address.starts_with("https:") {
        builder = builder.with_tls_config(tls()?);
    }
    let mut client = builder.build().map_err(|error| error.to_string())?;
    let instance = if instance_id.is_empty() { member } else { instance_id };
    // Commas and spaces are percent-encoded in OTEL_RESOURCE_ATTRIBUTES, but the library does not
    // decode them.
    let attributes_from_environment = EnvResourceDetector::new().detect();
    let decoded = attributes_from_environment.iter().map(|(name, value)| {
        let value = percent_decode_str(&value.as_str()).decode_utf8_lossy().into_owned();
        KeyValue::new(name.clone(), value)
    });
    let resource = Resource::builder()
        .with_attributes(decoded)
        .with_service_name(service_name.clone())
        .with_attributes([
            KeyValue::new("service.instance.id", instance.to_owned()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ]);
    client.set_resource(&resource.build());
    Ok(client)
}

fn tls() -> Result<ClientTlsConfig, String> {
    let Some(path) = std::env::var_os(CERTIFICATE).filter(|path| !path.is_empty()) else {
        return Ok(ClientTlsConfig::new().with_native_roots());
    };
    let read = std::fs::read(&path);
    let authorities = read.map_err(|error| format!("{CERTIFICATE}={}: {error}", path.display()))?;
    Ok(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authorities)))
}
