//! The TLS metrics of the client port and the peer port. They are read at each scrape.

use std::sync::atomic::Ordering;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGaugeVec, Opts};

use super::register::Registered;
use crate::tls::{self, Side};

pub(super) struct TlsMetrics {
    expiries: IntGaugeVec,
    reload_failed: IntGaugeVec,
    handshake_failures: IntCounterVec,
}

impl TlsMetrics {
    pub(super) fn new() -> Registered<Self> {
        let expiries = Opts::new(
            "metastore_tls_expiry_timestamp_seconds",
            "The earliest end of a certificate, or next update of a revocation list, in a file.",
        );
        let reload_failed = Opts::new(
            "metastore_tls_reload_failed",
            "Whether the TLS files on the disk are unusable, so that the old ones serve.",
        );
        let handshake_failures = Opts::new(
            "metastore_tls_handshake_failures_total",
            "Accepted connections that failed in their TLS handshake.",
        );
        Ok(Self {
            expiries: IntGaugeVec::new(expiries, &["file"])?,
            reload_failed: IntGaugeVec::new(reload_failed, &["port"])?,
            handshake_failures: IntCounterVec::new(handshake_failures, &["port"])?,
        })
    }

    fn parts(&self) -> [&dyn Collector; 3] {
        [&self.expiries, &self.reload_failed, &self.handshake_failures]
    }
}

impl Collector for TlsMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.parts().into_iter().flat_map(Collector::desc).collect()
    }

    /// Fills a fresh set of metrics, so that concurrent scrapes share no state.
    fn collect(&self) -> Vec<MetricFamily> {
        let Ok(now) = Self::new() else { return Vec::new() };
        for side in Side::ALL {
            let reload_failed = now.reload_failed.with_label_values(&[side.name()]);
            let failures = now.handshake_failures.with_label_values(&[side.name()]);
            let Some(port) = tls::port(side) else { continue };
            reload_failed.set(port.reload_failure().is_some().into());
            failures.inc_by(port.handshake_failures.load(Ordering::Relaxed));
            for expiry in port.expiries() {
                now.expiries.with_label_values(&[&expiry.file]).set(expiry.unix_seconds);
            }
        }
        now.parts().into_iter().flat_map(Collector::collect).collect()
    }
}
