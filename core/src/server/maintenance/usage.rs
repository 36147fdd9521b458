//! The thread `usage`. It scans the store for the key prefixes that use the most space, and
//! publishes them with their writes and watchers. A scan reads the store in slices, and pauses
//! after each slice in proportion to the time that the slice took.
//!
//! There are three kinds of scans, in the order of their priority: the scan of a prefix that has a
//! new quota, a query whose result goes only to its caller, and the scan for the published report,
//! which is periodic or requested.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use metastore_domain::Fault;
use metastore_domain::alarm::AlarmKind;
use metastore_domain::usage::Query;
use metastore_messages::admin::UsageReport;

use crate::api::usage::{Activity, QueuedQuery, Signals, report};
use crate::api::{Context, Worker};
use crate::clock;
use crate::replica::{Phase, PrefixUsage};
use crate::server::threads::spawn;
use crate::store::Store;
use crate::store::read::usage::{Scanned, UsageScan, scan_prefix};

/// A periodic scan pauses for this many times as long as it works, so it works for 1 % of the time.
/// A scan that was requested, or that runs under the alarm NOSPACE, works for half of the time.
const PAUSE_FACTOR: u32 = 99;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often the settings and the interval are checked between scans.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Writes and watchers are counted this often. If counting is slow, the interval grows to
/// [`ACTIVITY_FACTOR`] times its duration, up to [`PAUSE_MAX`].
const ACTIVITY_INTERVAL: Duration = Duration::from_secs(5);
const ACTIVITY_FACTOR: u32 = 500;

struct Scanner {
    context: Arc<Context>,
    store: Store,
    /// The workers that have watchers.
    workers: Vec<Arc<Worker>>,
    running: Option<RunningScan>,
    last_finished: Option<FinishedScan>,
    /// The sequence number of the last refresh of the report that a scan has covered.
    covered_refresh: u64,
    /// When the last scan has ended or failed.
    last_scan_ended_at: Option<Instant>,
    has_failed: bool,
    next_publish_at: Instant,
    quotas: QuotaScans,
}

struct RunningScan {
    scan: UsageScan,
    began: Instant,
    is_requested: bool,
}

struct FinishedScan {
    scanned: Scanned,
    at: Instant,
    took: Duration,
}

pub(crate) fn start(
    context: &Arc<Context>,
    store: Store,
    workers: Vec<Arc<Worker>>,
) -> Result<JoinHandle<()>, Fault> {
    let scanner = Scanner {
        context: Arc::clone(context),
        store,
        workers,
        running: None,
        last_finished: None,
        covered_refresh: 0,
        last_scan_ended_at: None,
        has_failed: false,
        next_publish_at: Instant::now(),
        quotas: QuotaScans::default(),
    };
    spawn("usage".to_owned(), move || scanner.run())
}

impl Scanner {
    fn run(mut self) {
        let mut signals = Signals::default();
        while !signals.is_stopped {
            self.quotas.measure_new_quotas(&self.context, &self.store);
            while let Some(query) = self.context.usage.next_query() {
                self.answer_query(query);
            }
            let pause = match self.advance_report_scan(signals.refreshes) {
                Ok(pause) => pause,
                Err(fault) => {
                    self.record_failure(&fault);
                    POLL_INTERVAL
                }
            };
            if self.next_publish_at <= Instant::now() {
                self.publish();
            }
            signals = self.context.usage.wait(signals, pause);
        }
    }

    /// Runs a caller's query, and sends the report or the error to that caller.
    fn answer_query(&mut self, queued: QueuedQuery) {
        let QueuedQuery { query, reply } = queued;
        if let Some(report) = self.scan_for(query, &|| !reply.is_closed()).transpose() {
            // The caller may have left meanwhile.
            drop(reply.send(report));
        }
    }

    /// Runs a whole scan for `query`, and works for half of the time. Returns `None` if core stops,
    /// or if `is_caller_waiting` becomes false.
    fn scan_for(
        &mut self,
        query: Query,
        is_caller_waiting: &dyn Fn() -> bool,
    ) -> Result<Option<UsageReport>, Fault> {
        let began = Instant::now();
        let mut scan = UsageScan::new(&self.store.newest(), query)?;
        let mut signals = Signals::default();
        while is_caller_waiting() && !signals.is_stopped {
            let slice_began = Instant::now();
            let is_finished = self.store.at_one_moment(|rows| scan.advance(rows))?;
            if is_finished {
                return Ok(Some(self.build_report(&scan.finish(), began.elapsed())));
            }
            signals = self.context.usage.wait(signals, slice_began.elapsed());
            self.quotas.measure_new_quotas(&self.context, &self.store);
        }
        Ok(None)
    }

    /// Reads a slice if a scan is due or running. Returns the pause that follows. `refresh` is the
    /// sequence number of the newest refresh that was requested.
    fn advance_report_scan(&mut self, refresh: u64) -> Result<Duration, Fault> {
        let began = Instant::now();
        self.begin_if_due(refresh)?;
        let Some(mut running) = self.running.take() else { return Ok(POLL_INTERVAL) };
        let is_finished = self.store.at_one_moment(|rows| running.scan.advance(rows))?;
        if is_finished {
            let at = Instant::now();
            let took = running.began.elapsed();
            self.last_finished = Some(FinishedScan { scanned: running.scan.finish(), at, took });
            self.record_success();
            return Ok(began.elapsed());
        }
        let (done, total) = running.scan.progress();
        let percent = (done as f64 / total.max(1) as f64 * 100.0) as u32;
        self.context.usage.scanned_percent.store(percent, Ordering::Relaxed);
        let is_urgent =
            running.is_requested || self.context.replica.status.has_alarm(AlarmKind::NoSpace);
        self.running = Some(running);
        let factor = if is_urgent { 1 } else { PAUSE_FACTOR };
        Ok((began.elapsed() * factor).min(PAUSE_MAX))
    }

    /// Starts a scan if one was requested or the interval has passed. A request cancels a running
    /// periodic scan, which is slow, but waits for a running scan that was also requested.
    fn begin_if_due(&mut self, refresh: u64) -> Result<(), Fault> {
        let status = &self.context.replica.status;
        let interval = self.context.settings().usage.interval;
        let is_periodic =
            !interval.is_zero() && matches!(status.phase(), Phase::Serving | Phase::Draining);
        // Writes are sampled only after the member has caught up, because replayed and missed
        // writes are not current activity.
        self.context.usage.set_sampling(is_periodic && status.state().has_caught_up);
        let is_requested = refresh > self.covered_refresh;
        if is_requested || !is_periodic {
            // This abandons a periodic scan.
            self.running.take_if(|running| !running.is_requested);
        }
        let is_due =
            is_periodic && self.last_scan_ended_at.is_none_or(|it| it.elapsed() >= interval);
        if self.running.is_some() || !(is_requested || is_due) {
            return Ok(());
        }
        self.covered_refresh = refresh;
        let scan = UsageScan::new(&self.store.newest(), Query::default())?;
        // If the store has not changed since the last scan, that result is published again.
        match self.last_finished.as_mut().filter(|it| scan.would_repeat(&it.scanned)) {
            Some(newest) => {
                newest.at = Instant::now();
                self.record_success();
            }
            None => self.running = Some(RunningScan { scan, began: Instant::now(), is_requested }),
        }
        Ok(())
    }

    fn record_success(&mut self) {
        self.last_scan_ended_at = Some(Instant::now());
        self.has_failed = false;
        self.publish();
        self.context.usage.end_refreshes(self.covered_refresh, Ok(()));
    }

    /// Logs a failed scan, and reports the fault to the waiting requests. Damage does not stop the
    /// member here, because no client has asked for these rows. The periodic verification of files
    /// finds the damage, and starts a repair.
    fn record_failure(&mut self, fault: &Fault) {
        if !self.has_failed {
            tracing::warn!(error = %fault, "cannot measure the usage by prefix");
        }
        self.last_scan_ended_at = Some(Instant::now());
        self.has_failed = true;
        self.context.usage.end_refreshes(self.covered_refresh, Err(fault.to_string()));
    }

    /// Builds the report from the result of a scan, and adds the current writes and watchers.
    fn build_report(&self, scanned: &Scanned, took: Duration) -> UsageReport {
        let mut activity =
            Activity::new(scanned, self.context.usage.writes(), clock::monotonic_ms());
        for worker in &self.workers {
            worker.watching.visit_starts(|key| activity.add_watcher(key));
        }
        UsageReport { scan_ms: took.as_millis() as u64, ..report(scanned, Some(&activity)) }
    }

    fn publish(&mut self) {
        let Some(FinishedScan { scanned, at, took }) = &self.last_finished else { return };
        let began = Instant::now();
        self.context.usage.publish(self.build_report(scanned, *took), *at);
        let pause = (began.elapsed() * ACTIVITY_FACTOR).clamp(ACTIVITY_INTERVAL, PAUSE_MAX);
        self.next_publish_at = Instant::now() + pause;
    }
}

/// The pause after a failed scan for a quota.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Measures the prefixes of new quotas. A scan works for half of the time, and no write waits for
/// it.
#[derive(Debug, Default)]
pub(super) struct QuotaScans {
    failed_at: Option<Instant>,
}

impl QuotaScans {
    /// Scans each prefix that is not measured yet. As in a scan for the usage, damage does not
    /// stop the member.
    fn measure_new_quotas(&mut self, context: &Context, store: &Store) {
        if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            return;
        }
        let lists = Arc::clone(&context.replica.status.quotas.lists());
        for quota in lists.all().map(|it| it.quota).filter(|it| it.usage.used().is_none()) {
            let prefix = quota.name.as_str();
            let began = Instant::now();
            match scan_quota(context, store, &quota.usage) {
                Ok(QuotaScanEnd::Measured) => {
                    let took_ms = began.elapsed().as_millis() as u64;
                    tracing::info!(prefix, took_ms, "the prefix of a quota is measured");
                }
                Ok(QuotaScanEnd::Abandoned) => return,
                Err(error) => {
                    self.failed_at = Some(Instant::now());
                    tracing::warn!(prefix, %error, "cannot measure a prefix; its quota is not enforced");
                }
            }
        }
    }
}

enum QuotaScanEnd {
    Measured,
    /// Core is stopping, or the quota was removed during the scan.
    Abandoned,
}

/// Measures the prefix of one quota, and stores the result in `usage`.
fn scan_quota(
    context: &Context,
    store: &Store,
    usage: &Arc<PrefixUsage>,
) -> Result<QuotaScanEnd, Fault> {
    let quotas = &context.replica.status.quotas;
    let quota_exists = || quotas.lists().all().any(|it| Arc::ptr_eq(&it.quota.usage, usage));
    let mut signals = Signals::default();
    let mut began = Instant::now();
    // Pauses for as long as the last slice took, and returns whether the scan should continue.
    let mut pause_and_check = || {
        signals = context.usage.wait(signals, began.elapsed());
        began = Instant::now();
        !signals.is_stopped && quota_exists()
    };
    if !pause_and_check() {
        return Ok(QuotaScanEnd::Abandoned);
    }
    let snapshot = quotas.begin_scan(usage, || store.engine().snapshot());
    let Some(scanned) = scan_prefix(snapshot.as_ref(), &usage.prefix, &mut pause_and_check)? else {
        return Ok(QuotaScanEnd::Abandoned);
    };
    usage.end_scan(scanned);
    Ok(QuotaScanEnd::Measured)
}
