//! Takes what is known of traced calls from the queue, and exports it in batches. While the
//! collector does not take them, batches are dropped and counted, and fewer calls are traced.

use std::time::Duration;

use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use tokio::time::{sleep, timeout};

use super::chosen::{Outgoing, Part, Traces};
use super::collector;
use super::spans::Spans;

/// Records of calls and writes in a batch. Each makes about four spans.
const BATCH: usize = 128;
/// How long a batch that is not full waits for more. So calls need not wake the thread each time.
const GATHER: Duration = Duration::from_millis(200);
/// How long the collector may take for a batch, with the library's attempts to send it again.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Exporter {
    outgoing: Outgoing,
    /// The member's name.
    member: String,
    /// `None` before the first batch, after a failure, and when the settings have changed.
    collector: Option<SpanExporter>,
    /// The present outage of the collector has been logged.
    is_logged: bool,
}

impl Exporter {
    pub fn new(outgoing: Outgoing, member: String) -> Self {
        Self { outgoing, member, collector: None, is_logged: false }
    }

    /// Runs as long as the process.
    pub async fn run(mut self, traces: &Traces) {
        let mut maker = Spans::new();
        while let Some(parts) = self.batch().await {
            maker.follow_clock();
            let (mut spans, taken) = (Vec::new(), parts.len());
            for part in parts {
                if matches!(part, Part::Call { .. }) {
                    traces.taken();
                }
                maker.add(part, &mut spans);
            }
            let count = spans.len() as u64;
            self.follow_settings();
            if self.outgoing.settings.borrow().enable_distributed_tracing {
                let sent = self.send(spans).await;
                let counter = if sent { &traces.spans.exported } else { &traces.spans.dropped };
                counter.inc_by(count);
            }
            traces.sent(taken);
        }
    }

    /// Waits for the next records. `None` when the member ends.
    async fn batch(&mut self) -> Option<Vec<Part>> {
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

    fn follow_settings(&mut self) {
        let settings = &mut self.outgoing.settings;
        if settings.has_changed().is_ok_and(|it| it) {
            settings.mark_unchanged();
            self.collector = None;
            self.is_logged = false;
        }
    }

    /// Whether the collector has taken the spans. If not, the log says why, once until it takes
    /// some again.
    async fn send(&mut self, spans: Vec<SpanData>) -> bool {
        let mut settings = self.outgoing.settings.clone();
        let exported = tokio::select! {
            exported = self.export(spans) => exported,
            // New settings abort the export, so that a hung collector does not delay its
            // replacement.
            _changed = settings.changed() => return false,
        };
        match exported {
            Ok(()) => {
                if std::mem::take(&mut self.is_logged) {
                    tracing::info!("the collector takes traces again");
                }
                true
            }
            Err(error) => {
                self.collector = None;
                if !std::mem::replace(&mut self.is_logged, true) {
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
        let collector = match &mut self.collector {
            Some(collector) => collector,
            none => {
                let settings = self.outgoing.settings.borrow().clone();
                none.insert(collector::exporter(&settings, &self.member)?)
            }
        };
        let exported = timeout(TIMEOUT, collector.export(spans)).await;
        let exported = exported.map_err(|_elapsed| format!("no response within {TIMEOUT:?}"))?;
        exported.map_err(|error| error.to_string())
    }
}
