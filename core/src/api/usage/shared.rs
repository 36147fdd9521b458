//! The state that the thread `usage`, which scans the store for its usage by key prefix, shares
//! with other threads: the sample of writes, the requests for scans, and the newest report.
//!
//! A *request* asks for a refresh of the shared report, and concurrent requests share one scan. A
//! *query* has its own parameters, and gets its own scan.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use metastore_domain::Fault;
use metastore_domain::usage::{Query, WriteSample};
use metastore_messages::admin as pb;
use parking_lot::{Condvar, Mutex};
use rand::RngCore;
use tokio::sync::{oneshot, watch};

use crate::clock;
use crate::replica::EventBatch;

/// The limit of queries that wait for the thread.
const QUERIES_MAX: usize = 16;

/// A query of one caller, and where its report goes.
pub type OwnScan = (Query, oneshot::Sender<Result<pb::UsageReport, Fault>>);

#[derive(Debug, Default)]
pub struct Usage {
    /// `None` while writes are not sampled.
    writes: Mutex<Option<WriteSample>>,
    pending: Mutex<Pending>,
    queries: Mutex<VecDeque<OwnScan>>,
    /// Notified when `pending` changes.
    pending_changed: Condvar,
    served: watch::Sender<Served>,
    newest: Mutex<Option<MeasuredReport>>,
    pub scanned_percent: AtomicU32,
}

/// A report, and the time at which its sizes were measured.
#[derive(Debug, Clone)]
struct MeasuredReport {
    report: pb::UsageReport,
    measured_at: Instant,
}

/// The result of the last finished scan that served requests.
#[derive(Debug, Default)]
struct Served {
    /// The requests up to this number have been served.
    request: u64,
    /// Why its scan has failed.
    failure: Option<String>,
}

/// The counters by which the thread notices new work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pending {
    /// The number of the last request for a scan.
    pub request: u64,
    /// The number of changes of the quotas.
    pub quotas: u64,
    /// The number of queries so far.
    pub queries: u64,
    pub is_stopped: bool,
}

impl Usage {
    pub fn set_sampling(&self, is_on: bool) {
        let mut writes = self.writes.lock();
        if writes.is_some() != is_on {
            *writes = is_on.then(|| WriteSample::since(clock::monotonic_ms()));
        }
    }

    /// Offers the keys of these events to the sample of writes, if sampling is on.
    pub(crate) fn sample(&self, batches: &[Arc<EventBatch>]) {
        if !batches.is_empty()
            && let Some(writes) = &mut *self.writes.lock()
        {
            let now_ms = clock::monotonic_ms();
            let mut random = rand::rng();
            for event in batches.iter().flat_map(|it| &it.events) {
                writes.add(&event.key, now_ms, random.next_u64());
            }
        }
    }

    pub fn writes(&self) -> Option<WriteSample> {
        self.writes.lock().clone()
    }

    /// Requests a scan that begins after this call, and waits for it. Returns the reason if the
    /// scan fails.
    pub(crate) async fn measure(&self) -> Option<String> {
        let request = self.update_and_wake(|it| it.request += 1).request;
        let mut served = self.served.subscribe();
        let ended = served.wait_for(|it| it.request >= request).await.ok()?;
        ended.failure.clone()
    }

    /// Queues a scan for this caller alone. Dropping the receiver cancels the scan. Returns `None`
    /// if too many queries are waiting.
    pub(crate) fn query(
        &self,
        query: Query,
    ) -> Option<oneshot::Receiver<Result<pb::UsageReport, Fault>>> {
        let mut queries = self.queries.lock();
        queries.retain(|(_, caller)| !caller.is_closed());
        if queries.len() == QUERIES_MAX {
            return None;
        }
        let (caller, report) = oneshot::channel();
        queries.push_back((query, caller));
        drop(queries);
        self.update_and_wake(|it| it.queries += 1);
        Some(report)
    }

    pub fn next_query(&self) -> Option<OwnScan> {
        self.queries.lock().pop_front()
    }

    /// Wakes the thread, so that it measures new prefixes.
    pub(crate) fn quotas_changed(&self) {
        self.update_and_wake(|it| it.quotas += 1);
    }

    pub fn stop(&self) {
        self.update_and_wake(|it| it.is_stopped = true);
    }

    /// Updates the counters, wakes the thread, and returns the new counters.
    fn update_and_wake(&self, update: impl FnOnce(&mut Pending)) -> Pending {
        let mut pending = self.pending.lock();
        update(&mut pending);
        self.pending_changed.notify_one();
        *pending
    }

    /// Blocks until the counters differ from `known`, but at most for `pause`. Returns the
    /// counters.
    pub fn wait(&self, known: Pending, pause: Duration) -> Pending {
        let mut pending = self.pending.lock();
        self.pending_changed.wait_while_for(&mut pending, |it| *it == known, pause);
        *pending
    }

    pub fn publish(&self, report: pb::UsageReport, measured_at: Instant) {
        *self.newest.lock() = Some(MeasuredReport { report, measured_at });
    }

    /// Wakes the callers of [`Self::measure`] whose request numbers are at most `last`.
    pub fn end_requests(&self, last: u64, failure: Option<String>) {
        self.scanned_percent.store(0, Ordering::Relaxed);
        self.served.send_replace(Served { request: last, failure });
    }

    /// The newest report, including the names of keys. Only the admin socket may return it.
    pub(crate) fn private_report(&self) -> Option<pb::UsageReport> {
        let MeasuredReport { report, measured_at } = self.newest.lock().clone()?;
        Some(pb::UsageReport { age_ms: measured_at.elapsed().as_millis() as u64, ..report })
    }

    /// The newest report without keys, and with `depth` levels of prefixes.
    pub(crate) fn public_report(&self, depth: u32) -> Option<pb::UsageReport> {
        let report = self.private_report()?.to_depth(depth);
        Some(pb::UsageReport { largest_keys: Vec::new(), hottest_keys: Vec::new(), ..report })
    }
}
