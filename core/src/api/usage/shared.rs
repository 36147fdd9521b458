//! The state that the thread `usage`, which scans the store for its usage by key prefix, shares
//! with other threads: the sample of writes, the requests for scans, and the newest report.
//!
//! A caller can ask for two kinds of scans. A *refresh* renews the shared report, and concurrent
//! refreshes share one scan. A *query* has its own parameters, and gets its own scan.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use metastore_domain::Fault;
use metastore_domain::usage::{Query, WriteSample};
use metastore_messages::admin as pb;
use parking_lot::{Condvar, Mutex};
use rand::Rng;
use tokio::sync::{oneshot, watch};

use crate::clock;
use crate::replica::EventBatch;

/// The limit of queries that wait for the thread.
const QUERIES_MAX: usize = 16;

/// A query that waits for its scan.
#[derive(Debug)]
pub struct QueuedQuery {
    pub query: Query,
    /// Sends the result to the caller. It is closed if the caller no longer waits.
    pub reply: oneshot::Sender<Result<pb::UsageReport, Fault>>,
}

/// The requests to the thread `usage`, and its results.
#[derive(Debug, Default)]
pub struct Usage {
    /// `None` while writes are not sampled.
    writes: Mutex<Option<WriteSample>>,
    signals: Mutex<Signals>,
    queries: Mutex<VecDeque<QueuedQuery>>,
    /// Notified when `signals` changes.
    signals_changed: Condvar,
    /// Wakes the callers of [`Self::refresh`] when a scan has ended.
    refreshed: watch::Sender<Refreshed>,
    /// The shared report; `None` until a scan has succeeded.
    newest: Mutex<Option<MeasuredReport>>,
    /// The progress of the current scan.
    pub scanned_percent: AtomicU32,
}

/// A report, and the time at which its sizes were measured.
#[derive(Debug, Clone)]
struct MeasuredReport {
    report: pb::UsageReport,
    measured_at: Instant,
}

/// The outcome of the last scan for the shared report.
#[derive(Debug, Default)]
struct Refreshed {
    /// The refreshes up to this number have ended.
    last_refresh: u64,
    /// The reason, if the scan has failed.
    failure: Option<String>,
}

/// What other threads have signalled to the thread `usage` since the start. The counters never
/// decrease: the thread notices new work by comparing them with the values that it saw last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Signals {
    /// The number of refreshes so far, which is also the sequence number of the newest one.
    pub refreshes: u64,
    /// The number of changes of the quotas so far.
    pub quota_changes: u64,
    /// The number of queries so far.
    pub queries: u64,
    pub is_stopped: bool,
}

impl Usage {
    pub fn set_sampling(&self, is_on: bool) {
        let mut writes = self.writes.lock();
        if writes.is_some() != is_on {
            *writes = is_on.then(|| WriteSample::starting_at(clock::monotonic_ms()));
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

    pub fn write_sample(&self) -> Option<WriteSample> {
        self.writes.lock().clone()
    }

    /// Requests a scan for the shared report that begins after this call, and waits for it. The
    /// error is the reason why the scan has failed.
    pub(crate) async fn refresh(&self) -> Result<(), String> {
        let number = self.update_and_wake(|it| it.refreshes += 1).refreshes;
        let mut refreshed = self.refreshed.subscribe();
        let Ok(ended) = refreshed.wait_for(|it| it.last_refresh >= number).await else {
            // This cannot happen, because `self` owns the sender.
            return Ok(());
        };
        match &ended.failure {
            Some(reason) => Err(reason.clone()),
            None => Ok(()),
        }
    }

    /// Queues a scan for this caller alone. Dropping the receiver cancels the scan. Returns `None`
    /// if too many queries are waiting.
    pub(crate) fn queue_query(
        &self,
        query: Query,
    ) -> Option<oneshot::Receiver<Result<pb::UsageReport, Fault>>> {
        let mut queries = self.queries.lock();
        queries.retain(|it| !it.reply.is_closed());
        if queries.len() == QUERIES_MAX {
            return None;
        }
        let (reply, report) = oneshot::channel();
        queries.push_back(QueuedQuery { query, reply });
        drop(queries);
        self.update_and_wake(|it| it.queries += 1);
        Some(report)
    }

    pub fn next_query(&self) -> Option<QueuedQuery> {
        self.queries.lock().pop_front()
    }

    /// Wakes the thread, so that it measures new prefixes.
    pub(crate) fn quotas_changed(&self) {
        self.update_and_wake(|it| it.quota_changes += 1);
    }

    pub fn stop(&self) {
        self.update_and_wake(|it| it.is_stopped = true);
    }

    /// Updates the signals, wakes the thread, and returns the new signals.
    fn update_and_wake(&self, update: impl FnOnce(&mut Signals)) -> Signals {
        let mut signals = self.signals.lock();
        update(&mut signals);
        self.signals_changed.notify_one();
        *signals
    }

    /// Blocks until the signals differ from `known`, but at most for `pause`. Returns the signals.
    pub fn wait(&self, known: Signals, pause: Duration) -> Signals {
        let mut signals = self.signals.lock();
        self.signals_changed.wait_while_for(&mut signals, |it| *it == known, pause);
        *signals
    }

    pub fn publish(&self, report: pb::UsageReport, measured_at: Instant) {
        *self.newest.lock() = Some(MeasuredReport { report, measured_at });
    }

    /// Ends the calls of [`Self::refresh`] up to the number `last_refresh` with `result`.
    pub fn end_refreshes(&self, last_refresh: u64, result: Result<(), String>) {
        self.scanned_percent.store(0, Ordering::Relaxed);
        self.refreshed.send_replace(Refreshed { last_refresh, failure: result.err() });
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
