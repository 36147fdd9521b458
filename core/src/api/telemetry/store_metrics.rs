//! etcd's metrics of the work of the store: operations, compactions, snapshots and watch events.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntGauge, exponential_buckets};

use super::register::{Register, Registered, advance};
use crate::replica::MemberStatus;

#[derive(Debug)]
pub struct StoreMetrics {
    pub compacted_keys: IntCounter,
    /// In seconds of Unix time.
    pub compacted_at: IntGauge,
    pub reclaim_ms: Histogram,
    pub client_snapshots: Histogram,
    pub pending_events: PendingEvents,
    ranges: IntCounter,
    puts: IntCounter,
    deletes: IntCounter,
    txns: IntCounter,
    expired_leases: IntCounter,
    late_heartbeats: IntCounter,
    log_bytes: IntGauge,
}

/// The number of queued watch events. Each worker has its own count, so that workers do not
/// contend, and the counts are summed at each scrape.
#[derive(Debug)]
pub struct PendingEvents {
    sum: IntGauge,
    workers: Mutex<Vec<Arc<AtomicI64>>>,
}

impl PendingEvents {
    /// Adds a count for one more worker, and returns it.
    pub fn for_worker(&self) -> Arc<AtomicI64> {
        let gauge = Arc::<AtomicI64>::default();
        self.workers.lock().push(Arc::clone(&gauge));
        gauge
    }
}

impl StoreMetrics {
    pub(super) fn new(register: &Register) -> Registered<Self> {
        let counter = |name, help| register.counter(name, help);
        // The bound of each bucket is twice that of the previous one.
        let histogram = |name: &str, help: &str, first_bound, bucket_count| {
            let buckets = exponential_buckets(first_bound, 2.0, bucket_count)?;
            register.add(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets)))
        };
        let unused = "Always 0, as in etcd: the v2 store is not served.";
        counter("etcd_debugging_store_expires_total", unused)?;
        counter("etcd_debugging_store_watch_requests_total", unused)?;
        register.gauge("etcd_debugging_store_watchers", unused)?;
        Ok(Self {
            compacted_keys: counter(
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Versions and tombstones that compactions have removed.",
            )?,
            compacted_at: register.gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "Unix time of the last compaction; 0 after a start.",
            )?,
            reclaim_ms: histogram(
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Duration of freeing the space of compacted history.",
                100.0,
                14,
            )?,
            client_snapshots: histogram(
                "etcd_disk_backend_snapshot_duration_seconds",
                "Duration of snapshots that were sent to clients.",
                0.01,
                17,
            )?,
            pending_events: PendingEvents {
                sum: register.gauge(
                    "etcd_debugging_mvcc_pending_events_total",
                    "Events that are queued on watch streams.",
                )?,
                workers: Mutex::default(),
            },
            ranges: counter("etcd_mvcc_range_total", "Reads of keys, including compares.")?,
            puts: counter("etcd_mvcc_put_total", "Puts that this member has applied.")?,
            deletes: counter("etcd_mvcc_delete_total", "Deletes that this member has applied.")?,
            txns: counter("etcd_mvcc_txn_total", "Transactions with more than one operation.")?,
            expired_leases: counter(
                "etcd_debugging_server_lease_expired_total",
                "Expired leases that this member has revoked as the leader.",
            )?,
            late_heartbeats: counter(
                "etcd_server_heartbeat_send_failures_total",
                "Heartbeats that the leader sent more than two intervals after the previous one.",
            )?,
            log_bytes: register
                .gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the raft log.")?,
        })
    }

    /// Copies the numbers that other layers keep. Only one thread at a time may call this.
    pub(super) fn update(&self, status: &MemberStatus) {
        let counters = &status.counters;
        for (metric, total) in [
            (&self.ranges, &counters.ranges),
            (&self.puts, &counters.puts),
            (&self.deletes, &counters.deletes),
            (&self.txns, &counters.txns),
            (&self.expired_leases, &counters.expired_leases),
            (&self.late_heartbeats, &counters.late_heartbeats),
        ] {
            advance(metric, total.load(Ordering::Relaxed));
        }
        self.log_bytes.set(MemberStatus::log_written_bytes().cast_signed());
        let PendingEvents { sum, workers } = &self.pending_events;
        sum.set(workers.lock().iter().map(|gauge| gauge.load(Ordering::Relaxed)).sum());
    }
}
