//! Metrics of the connections to other members, with etcd's names and labels. The label values are
//! member ids in hexadecimal.

use std::time::{Duration, Instant};

use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
};

use crate::api::telemetry::register::{Register, Registered};

#[derive(Debug)]
pub struct PeerMetrics {
    /// This member's id as a label value.
    own: String,
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    received_failures: IntCounterVec,
    round_trips: HistogramVec,
    active: IntGaugeVec,
    disconnected: IntCounterVec,
    snapshots_in_flight: IntGaugeVec,
    snapshot_successes: IntCounterVec,
    snapshot_failures: IntCounterVec,
    snapshot_durations: HistogramVec,
}

/// Counts one snapshot that is being sent. If this is dropped before [`Self::succeeded`], the
/// transfer has failed.
#[derive(Debug)]
pub(crate) struct SnapshotSend {
    /// When the transfer began. `None` after it has succeeded.
    since: Option<Instant>,
    in_flight: IntGauge,
    successes: IntCounter,
    failures: IntCounter,
    durations: Histogram,
}

impl SnapshotSend {
    pub(crate) fn succeeded(mut self) {
        if let Some(since) = self.since.take() {
            self.successes.inc();
            self.durations.observe(since.elapsed().as_secs_f64());
        }
    }
}

impl Drop for SnapshotSend {
    fn drop(&mut self) {
        self.in_flight.dec();
        if self.since.is_some() {
            self.failures.inc();
        }
    }
}

impl PeerMetrics {
    pub fn new(register: &Register, own: &str) -> Registered<Self> {
        let both_ends = ["Local", "Remote"];
        let round_trips = HistogramOpts::new(
            "etcd_network_peer_round_trip_time_seconds",
            "Round trips to other members.",
        )
        // From 0.1 ms to 3.3 s, each twice the one before.
        .buckets(prometheus::exponential_buckets(0.0001, 2.0, 16)?);
        let snapshot_durations = HistogramOpts::new(
            "etcd_network_snapshot_send_total_duration_seconds",
            "Duration of snapshots sent to other members.",
        )
        .buckets(prometheus::exponential_buckets(0.1, 2.0, 10)?);
        Ok(Self {
            own: own.to_owned(),
            sent_bytes: register.counters(
                "etcd_network_peer_sent_bytes_total",
                "Bytes of messages to other members.",
                &["To"],
            )?,
            received_bytes: register.counters(
                "etcd_network_peer_received_bytes_total",
                "Bytes of messages from other members.",
                &["From"],
            )?,
            sent_failures: register.counters(
                "etcd_network_peer_sent_failures_total",
                "Connections to other members that failed or ended.",
                &["To"],
            )?,
            received_failures: register.counters(
                "etcd_network_peer_received_failures_total",
                "Connections of other members that ended with an error.",
                &["From"],
            )?,
            round_trips: register.add(HistogramVec::new(round_trips, &["To"]))?,
            active: register.gauges(
                "etcd_network_active_peers",
                "Whether there is a connection to another member.",
                &both_ends,
            )?,
            disconnected: register.counters(
                "etcd_network_disconnected_peers_total",
                "Connections to other members that have ended.",
                &both_ends,
            )?,
            snapshots_in_flight: register.gauges(
                "etcd_network_snapshot_send_inflights_total",
                "Snapshots that are being sent to other members.",
                &["To"],
            )?,
            snapshot_successes: register.counters(
                "etcd_network_snapshot_send_success",
                "Snapshots sent.",
                &["To"],
            )?,
            snapshot_failures: register.counters(
                "etcd_network_snapshot_send_failures",
                "Snapshots aborted.",
                &["To"],
            )?,
            snapshot_durations: register.add(HistogramVec::new(snapshot_durations, &["To"]))?,
        })
    }

    /// Records that a snapshot transfer to member `to` begins.
    pub(crate) fn snapshot_send(&self, to: u64) -> SnapshotSend {
        let to = id_label(to);
        let in_flight = self.snapshots_in_flight.with_label_values(&[&to]);
        in_flight.inc();
        SnapshotSend {
            since: Some(Instant::now()),
            in_flight,
            successes: self.snapshot_successes.with_label_values(&[&to]),
            failures: self.snapshot_failures.with_label_values(&[&to]),
            durations: self.snapshot_durations.with_label_values(&[&to]),
        }
    }

    /// Returns the counter of the bytes that are sent to member `to`.
    pub(crate) fn sent_bytes_counter(&self, to: u64) -> IntCounter {
        self.sent_bytes.with_label_values(&[&id_label(to)])
    }

    /// Returns the counter of the bytes that are received from member `from`.
    pub(crate) fn received_bytes_counter(&self, from: u64) -> IntCounter {
        self.received_bytes.with_label_values(&[&id_label(from)])
    }

    pub(crate) fn receive_failed(&self, from: u64) {
        self.received_failures.with_label_values(&[&id_label(from)]).inc();
    }

    pub(crate) fn round_trip(&self, to: u64, took: Duration) {
        self.round_trips.with_label_values(&[&id_label(to)]).observe(took.as_secs_f64());
    }

    pub(crate) fn connected(&self, to: u64) {
        self.active.with_label_values(&[&self.own, &id_label(to)]).set(1);
    }

    /// Counts a failed or ended connection. It counts as a disconnection only if it was active.
    pub(crate) fn disconnected(&self, to: u64) {
        let own = &self.own;
        let to = id_label(to);
        self.sent_failures.with_label_values(&[&to]).inc();
        let active = self.active.with_label_values(&[own, &to]);
        if active.get() > 0 {
            active.set(0);
            self.disconnected.with_label_values(&[own, &to]).inc();
        }
    }

    /// Removes the metrics of a member that has left the cluster.
    pub(crate) fn forget(&self, member: u64) {
        let member = id_label(member);
        for counters in [
            &self.sent_bytes,
            &self.received_bytes,
            &self.sent_failures,
            &self.received_failures,
            &self.snapshot_successes,
            &self.snapshot_failures,
        ] {
            drop(counters.remove_label_values(&[&member]));
        }
        drop(self.snapshots_in_flight.remove_label_values(&[&member]));
        drop(self.snapshot_durations.remove_label_values(&[&member]));
        drop(self.round_trips.remove_label_values(&[&member]));
        drop(self.active.remove_label_values(&[&self.own, &member]));
        drop(self.disconnected.remove_label_values(&[&self.own, &member]));
    }
}

fn id_label(id: u64) -> String {
    format!("{id:x}")
}
