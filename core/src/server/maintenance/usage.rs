//! The thread `usage`. It scans the store for the key prefixes that use the most space, and
//! publishes them with their writes and watchers. A scan reads the store in slices, and pauses
//! after each slice in proportion to the time that the slice took.
//!
//! There are three kinds of scans, in the order of their priority:
//!
//! 1. The scan of a prefix that has a new quota (`quota_scans.rs`).
//! 2. A *query*, whose result goes only to its caller.
//! 3. The scan for the published report. It runs periodically, and when a caller requests a
//!    *refresh* of the report. Refreshes are numbered, and one scan serves all that were requested
//!    before it began.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use metastore_domain::Fault;
use metastore_domain::alarm::AlarmKind;
use metastore_domain::usage::Query;
use metastore_messages::admin::UsageReport;

use super::quota_scans::QuotaScans;
use crate::api::usage::{Activity, QueuedQuery, Signals, report};
use crate::api::{Context, Worker};
use crate::clock;
use crate::replica::Phase;
use crate::server::threads::spawn;
use crate::store::Store;
use crate::store::read::usage::{Scanned, UsageScan};

/// A periodic scan pauses for this many times as long as it works, so it works for 1 % of the time.
/// A scan that was requested, or that runs under the alarm NOSPACE, works for half of the time.
const PAUSE_FACTOR: u32 = 99;
/// The longest pause between two slices of the scan for the report.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often the settings and the interval are checked between scans.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The limits of the interval at which the report gets new counts of writes and watchers.
const PUBLISH_INTERVAL_MIN: Duration = Duration::from_secs(5);
const PUBLISH_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Within these limits, the interval is this many times as long as the last publication took.
const PUBLISH_INTERVAL_FACTOR: u32 = 500;

struct Scanner {
    context: Arc<Context>,
    store: Store,
    /// The workers that have watchers.
    workers: Vec<Arc<Worker>>,
    running: Option<RunningScan>,
    last_finished: Option<FinishedScan>,
    /// The number of the newest refresh for which a scan has begun.
    served_refresh: u64,
    /// When the last scan has ended or failed.
    last_scan_ended_at: Option<Instant>,
    /// The last scan for the report has failed, so another failure is not logged.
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
        served_refresh: 0,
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
        let is_caller_waiting = || !reply.is_closed();
        let answer = match self.scan_for(query, &is_caller_waiting) {
            Ok(Some(usage_report)) => Ok(usage_report),
            Ok(None) => return,
            Err(fault) => Err(fault),
        };
        // The caller may have left meanwhile.
        drop(reply.send(answer));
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

    /// Reads a slice if a scan is due or running. Returns the pause that follows.
    /// `newest_refresh` is the number of the newest refresh that was requested.
    fn advance_report_scan(&mut self, newest_refresh: u64) -> Result<Duration, Fault> {
        let began = Instant::now();
        self.begin_if_due(newest_refresh)?;
        let Some(mut running) = self.running.take() else { return Ok(POLL_INTERVAL) };
        let is_finished = self.store.at_one_moment(|rows| running.scan.advance(rows))?;
        if is_finished {
            let at = Instant::now();
            let took = running.began.elapsed();
            self.last_finished = Some(FinishedScan { scanned: running.scan.finish(), at, took });
            self.record_success();
            // The last slice is followed by a pause of its own length, as in an urgent scan.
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
    ///
    /// The sampling of writes depends on the same setting, so this also turns it on or off.
    fn begin_if_due(&mut self, newest_refresh: u64) -> Result<(), Fault> {
        let status = &self.context.replica.status;
        let interval = self.context.settings().usage.interval;
        let are_periodic_scans_on =
            !interval.is_zero() && matches!(status.phase(), Phase::Serving | Phase::Draining);
        // Writes are sampled only after the member has caught up, because replayed and missed
        // writes are not current activity.
        self.context.usage.set_sampling(are_periodic_scans_on && status.state().has_caught_up);
        let is_requested = newest_refresh > self.served_refresh;
        if is_requested || !are_periodic_scans_on {
            // This abandons a periodic scan.
            self.running.take_if(|running| !running.is_requested);
        }
        let is_due = are_periodic_scans_on
            && self.last_scan_ended_at.is_none_or(|it| it.elapsed() >= interval);
        if self.running.is_some() || !(is_requested || is_due) {
            return Ok(());
        }
        self.served_refresh = newest_refresh;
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
        self.context.usage.end_refreshes(self.served_refresh, Ok(()));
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
        self.context.usage.end_refreshes(self.served_refresh, Err(fault.to_string()));
    }

    /// Builds the report from the result of a scan, and adds the current writes and watchers.
    fn build_report(&self, scanned: &Scanned, took: Duration) -> UsageReport {
        let mut activity =
            Activity::new(scanned, self.context.usage.write_sample(), clock::monotonic_ms());
        for worker in &self.workers {
            worker.watching.visit_starts(|key| activity.add_watcher(key));
        }
        UsageReport { scan_ms: took.as_millis() as u64, ..report(scanned, Some(&activity)) }
    }

    fn publish(&mut self) {
        let Some(FinishedScan { scanned, at, took }) = &self.last_finished else { return };
        let began = Instant::now();
        self.context.usage.publish(self.build_report(scanned, *took), *at);
        let pause = (began.elapsed() * PUBLISH_INTERVAL_FACTOR)
            .clamp(PUBLISH_INTERVAL_MIN, PUBLISH_INTERVAL_MAX);
        self.next_publish_at = Instant::now() + pause;
    }
}
