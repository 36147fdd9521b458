//! Schedules the compaction of history. The leader's sidecar compacts 30 s after its start, and
//! then at each interval. While the leader has no sidecar, the other sidecars do so ([`stand_in`]).
//!
//! A run that is due while core is not ready for it counts as skipped and stays due: it starts as
//! soon as the reason has ended. A member that becomes leader, or a sidecar that restarts often,
//! therefore does not wait for a whole interval. [`policy`] decides which revisions stay.
//!
//! While the leader is short of disk space, a run is due whenever there is something to compact.

use std::future::pending;
use std::time::Duration;

use metastore_messages::admin::{ObserveResponse, Role};
use metastore_settings::compaction::FIRST_RUN;
use metastore_settings::{CompactionSettings, compaction as policy};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::Code;
use tracing::{debug, info, warn};

use super::metrics::CompactionMetrics;
use super::stand_in;
use super::state::{CompactionState, Outcome, Run, Skip};
use crate::admin::client::{CoreClient, CoreError};
use crate::health::evaluate;
use crate::health::observation::Observation;
use crate::health::response::lag;
use crate::health::verdict::Probe;
use crate::tunable::Tunable;
use crate::wall_clock::{WallClock, ms};

/// The time from a failure to the next run. It doubles with each failure, up to the interval.
const RETRY: Duration = Duration::from_secs(10);
/// A run is skipped while core has more committed entries than this to apply.
const UNAPPLIED_ENTRIES_MAX: u64 = 5_000;

/// The only task that compacts. One run at a time.
pub struct Scheduler<C> {
    pub core: C,
    pub observed: watch::Receiver<Observation>,
    pub tunable: watch::Receiver<Tunable>,
    pub clock: WallClock,
    pub metrics: CompactionMetrics,
    pub publish: watch::Sender<CompactionState>,
}

/// The next run.
struct Schedule {
    settings: CompactionSettings,
    due: Instant,
    /// Consecutive failures.
    failures: u32,
    /// Why the run that is due was skipped.
    skipped: Option<Skipped>,
}

/// The newest skip that was counted in the metrics.
struct Skipped {
    /// The kind of reason, without its details ([`Skip::reason`]).
    reason: &'static str,
    /// The same reason is counted again at this time.
    counted_until: Instant,
}

/// What a run that is due does.
enum Plan {
    /// Compacts to `revision`, which removes `removed` revisions.
    Compact {
        revision: i64,
        removed: u64,
    },
    NothingToCompact,
    Skip(Skip),
}

impl<C: CoreClient> Scheduler<C> {
    /// Runs until dropped.
    pub async fn run(mut self) {
        let mut schedule = Schedule::begin(self.current_settings());
        loop {
            self.publish_schedule(&schedule);
            tokio::select! {
                () = schedule.wait() => {}
                () = changed(&mut self.observed) => {}
                () = changed(&mut self.tunable) => {}
            }
            self.apply_settings(&mut schedule);
            let is_due = schedule.due <= Instant::now() || self.is_urgent(&schedule);
            if schedule.settings.auto_compact && is_due {
                self.run_once(&mut schedule).await;
            }
        }
    }

    fn current_settings(&self) -> CompactionSettings {
        policy::of_sidecar(&self.tunable.borrow().compaction, self.observed.borrow().response())
    }

    /// Changed compaction settings restart the schedule: the next run is due after [`FIRST_RUN`].
    fn apply_settings(&self, schedule: &mut Schedule) {
        let settings = self.current_settings();
        if settings == schedule.settings {
            return;
        }
        match (schedule.settings.auto_compact, settings.auto_compact) {
            (true, false) => info!("compaction is off"),
            (false, true) => info!("compaction is on"),
            (true, true) | (false, false) => {}
        }
        *schedule = Schedule::begin(settings);
    }

    /// Runs, or skips the run, which is then still due.
    async fn run_once(&mut self, schedule: &mut Schedule) {
        let started = Instant::now();
        let outcome = match self.plan(&schedule.settings) {
            Plan::Compact { revision, removed } => self.compact(revision, removed).await,
            Plan::NothingToCompact => Outcome::Nothing,
            Plan::Skip(skip) => {
                self.skip(schedule, skip);
                return;
            }
        };
        schedule.failures =
            if matches!(outcome, Outcome::Failed(_)) { schedule.failures + 1 } else { 0 };
        schedule.skipped = None;
        let pause = pause_after_run(schedule.settings.check_interval, schedule.failures);
        schedule.due = Instant::now() + with_jitter(pause);
        self.finish(outcome, started.elapsed());
    }

    /// Counts and logs a skipped run when its reason is new, and then once per interval.
    fn skip(&mut self, schedule: &mut Schedule, skip: Skip) {
        let now = Instant::now();
        let reason = skip.reason();
        let same_reason = schedule.skipped.as_ref().filter(|skipped| skipped.reason == reason);
        if same_reason.is_some_and(|skipped| now < skipped.counted_until) {
            return;
        }
        if same_reason.is_none() {
            info!(reason = skip.to_string(), "compaction waits");
        } else {
            debug!(reason = skip.to_string(), "compaction still waits");
        }
        let interval = with_jitter(schedule.settings.check_interval);
        schedule.skipped = Some(Skipped { reason, counted_until: now + interval });
        self.finish(Outcome::Skipped(skip), Duration::ZERO);
    }

    /// Decides what a run does now.
    fn plan(&self, settings: &CompactionSettings) -> Plan {
        let observation = self.observed.borrow();
        let verdict = evaluate(&observation, &self.tunable.borrow().health, Instant::now());
        if let Some(reason) = verdict.reason(Probe::Ready) {
            return Plan::Skip(Skip::NotReady(reason.to_owned()));
        }
        let response = observation.response();
        if response.is_some_and(|it| it.standby.is_some()) {
            return Plan::Skip(Skip::Standby);
        }
        if verdict.role != Role::Leader && !stands_in(response, settings) {
            return Plan::Skip(Skip::NotLeader);
        }
        if let Some(skip) = response.and_then(skip_if_behind) {
            return Plan::Skip(skip);
        }
        if let Some(response) = response
            && let Some(revision) = self.target(response, settings)
            && let Some(history) = &response.history
        {
            return Plan::Compact { revision, removed: policy::removed(history, revision) };
        }
        Plan::NothingToCompact
    }

    /// The revision to which a run would compact now; `None` if there is nothing to compact.
    fn target(&self, response: &ObserveResponse, settings: &CompactionSettings) -> Option<i64> {
        if response.standby.is_some() {
            return None;
        }
        let history = response.history.as_ref()?;
        // A follower that compacts in place of the leader ignores its own shortage of space,
        // because one full disk must not shorten the history of the whole cluster.
        let retention = match stand_in::retention(response, settings) {
            Some(longer) => longer,
            None if needs_space(response) => policy::urgent(settings),
            None => settings.clone(),
        };
        policy::target(history, &retention, history.now_ms)
    }

    /// Whether core is short of disk space and there is history to compact. False after a failed
    /// run, so that the retry waits for its backoff.
    fn is_urgent(&self, schedule: &Schedule) -> bool {
        let observation = self.observed.borrow();
        let response = observation.response();
        let target = response.and_then(|response| self.target(response, &schedule.settings));
        schedule.failures == 0
            && response.is_some_and(needs_space)
            && target.is_some()
            && !stands_in(response, &schedule.settings)
    }

    async fn compact(&self, target: i64, removed: u64) -> Outcome {
        match self.core.compact(target).await {
            Ok(revision) => Outcome::Compacted { revision, removed },
            // A client has compacted to the same revision since core's newest response.
            Err(CoreError::Refused { code: Code::OutOfRange, .. }) => Outcome::Nothing,
            Err(error) => Outcome::Failed(error),
        }
    }

    /// Logs, counts and publishes the result of a run.
    fn finish(&self, outcome: Outcome, took: Duration) {
        log(&outcome, took);
        let ended = (self.clock)();
        self.metrics.record(&outcome, took, ended);
        self.publish.send_modify(|state| {
            if outcome.is_success() {
                state.last_success = Some(ended);
            }
            state.last = Some(Run { outcome, ended, took });
        });
    }

    /// Updates the state and the metrics that describe the next run.
    fn publish_schedule(&self, schedule: &Schedule) {
        let removable = self.removable_revisions(&schedule.settings);
        let stands_in = stands_in(self.observed.borrow().response(), &schedule.settings);
        let due = schedule.settings.auto_compact.then(|| wall_time(schedule.due, (self.clock)()));
        self.publish.send_modify(|state| {
            state.enabled = schedule.settings.auto_compact;
            state.next_due = due;
            state.lag = removable;
            state.stands_in = stands_in;
            self.metrics.show(state);
        });
    }

    /// The number of revisions that a run would remove now; `None` before core has reported them.
    fn removable_revisions(&self, settings: &CompactionSettings) -> Option<u64> {
        let observation = self.observed.borrow();
        let response = observation.response()?;
        let history = response.history.as_ref()?;
        Some(self.target(response, settings).map_or(0, |target| policy::removed(history, target)))
    }
}

impl Schedule {
    fn begin(settings: CompactionSettings) -> Self {
        let pause = with_jitter(FIRST_RUN).min(settings.check_interval);
        Self { settings, due: Instant::now() + pause, failures: 0, skipped: None }
    }

    /// Returns when the next run is due, or when a reason to skip it is to be counted again. An
    /// urgent run may be skipped long before the next run is due.
    async fn wait(&self) {
        if !self.settings.auto_compact {
            return pending().await;
        }
        match &self.skipped {
            Some(skipped) => sleep_until(skipped.counted_until.max(self.due)).await,
            None => sleep_until(self.due).await,
        }
    }
}

/// Whether core is short of disk space, and asks for a compaction.
fn needs_space(response: &ObserveResponse) -> bool {
    response.disk.is_some_and(|disk| disk.wants_room)
}

/// Whether this sidecar compacts in place of the leader's.
fn stands_in(response: Option<&ObserveResponse>, settings: &CompactionSettings) -> bool {
    response.is_some_and(|response| stand_in::retention(response, settings).is_some())
}

/// Adds up to 10 % of jitter, so that the sidecars of many stores do not compact at the same time.
fn with_jitter(pause: Duration) -> Duration {
    let most = ms(pause / 10);
    pause + Duration::from_millis(rand::random_range(0..=most))
}

/// A reason to skip the run if core has too many committed entries to apply.
fn skip_if_behind(response: &ObserveResponse) -> Option<Skip> {
    let unapplied = lag(response);
    (unapplied > UNAPPLIED_ENTRIES_MAX).then_some(Skip::Behind(unapplied))
}

/// Waits for a new value. Waits for ever if the sender is dropped.
async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        pending::<()>().await;
    }
}

/// The pause before the next run: `interval` after a success, and a backoff after failures.
fn pause_after_run(interval: Duration, failures: u32) -> Duration {
    match failures.checked_sub(1) {
        None => interval,
        Some(doublings) => interval.min(RETRY.saturating_mul(2_u32.saturating_pow(doublings))),
    }
}

/// The time of day at a moment of the monotonic clock.
fn wall_time(at: Instant, now: std::time::SystemTime) -> std::time::SystemTime {
    let mono = Instant::now();
    // `at` may be in the future or in the past. One of the two differences is zero.
    now + at.saturating_duration_since(mono) - mono.saturating_duration_since(at)
}

fn log(outcome: &Outcome, took: Duration) {
    let took_ms = ms(took);
    match outcome {
        Outcome::Compacted { revision, removed } => {
            info!(revision, removed, took_ms, "history was compacted");
        }
        Outcome::Nothing => debug!("there is no history to compact"),
        Outcome::Failed(error) => warn!(took_ms, %error, "compaction failed"),
        // `skip` logs its reason.
        Outcome::Skipped(_) => {}
    }
}

#[cfg(test)]
#[path = "scheduler_tests.rs"]
mod tests;
