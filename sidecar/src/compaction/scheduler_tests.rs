use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use metastore_messages::admin::{ClusterMember, LongOperation, MemberFacts, Retention, Sidecar};
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;
use crate::admin::fake_core::{FakeCore, serving};

const INTERVAL: Duration = Duration::from_secs(3600);
const SECOND: Duration = Duration::from_secs(1);
/// The longest pauses before the first run and between two runs.
const FIRST_MOST: Duration = Duration::from_secs(33);
const INTERVAL_MOST: Duration = Duration::from_secs(3960);

/// Far from the fake core's clock: a scheduler that used it for marks would compact everything.
fn wall_clock() -> SystemTime {
    UNIX_EPOCH + 1_000_000 * SECOND
}

fn settings() -> CompactionSettings {
    CompactionSettings {
        has_retention: false,
        auto_compact: true,
        choice: metastore_settings::CompactionChoice::Neither,
        keep_revisions: 1000,
        keep_duration: Duration::ZERO,
        check_interval: INTERVAL,
    }
}

/// A running scheduler that keeps 1000 revisions, and a fake core.
struct Bench {
    core: Arc<FakeCore>,
    observation: watch::Sender<Observation>,
    tune: watch::Sender<Tunable>,
    state: watch::Receiver<CompactionState>,
    metrics: CompactionMetrics,
    task: JoinHandle<()>,
}

impl Bench {
    fn new() -> Self {
        Self::keeping(Duration::ZERO)
    }

    fn keeping(keep_duration: Duration) -> Self {
        Self::with(CompactionSettings { keep_duration, ..settings() })
    }

    fn with(compaction: CompactionSettings) -> Self {
        let mut tunable = Tunable { compaction, ..Tunable::default() };
        tunable.health.observation_max_age = INTERVAL * 9;
        let (observation, observed) = watch::channel(Observation::default());
        let (tune, tunable) = watch::channel(tunable);
        let (publish, state) = watch::channel(CompactionState::default());
        let core = Arc::new(FakeCore::default());
        let metrics = CompactionMetrics::default();
        let scheduler = Scheduler {
            core: Arc::clone(&core),
            observed,
            tunable,
            clock: wall_clock,
            metrics: metrics.clone(),
            publish,
        };
        let task = tokio::spawn(scheduler.run());
        Self { core, observation, tune, state, metrics, task }
    }

    fn observe(&self, response: ObserveResponse) {
        self.observation
            .send_modify(|observation| observation.record_response(response, Instant::now()));
    }

    fn set(&self, change: impl FnOnce(&mut CompactionSettings)) {
        self.tune.send_modify(|tunable| change(&mut tunable.compaction));
    }

    fn runs(&self, result: &str) -> u64 {
        self.metrics.runs(result)
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn refused(code: Code) -> CoreError {
    CoreError::Refused { code, message: "no".to_owned() }
}

fn serving_as(role: Role) -> ObserveResponse {
    let mut response = serving();
    response.consensus.as_mut().unwrap().set_role(role);
    response
}

/// The clock is paused: the time passes at once, and all tasks that are due run. The added
/// milliseconds let a run that is due exactly at the end come before the test goes on.
async fn wait(duration: Duration) {
    sleep(duration + Duration::from_millis(2)).await;
}

/// The time until the scheduler asks core to compact to this revision.
async fn time_until_call(calls: &mut Receiver<i64>, revision: i64) -> Duration {
    let waited = Instant::now();
    assert_eq!(calls.recv().await, Some(revision));
    waited.elapsed()
}

#[track_caller]
fn assert_within(what: Duration, least: Duration, most: Duration) {
    assert!(what >= least && what <= most, "{what:?} is not between {least:?} and {most:?}");
}

#[tokio::test(start_paused = true)]
async fn the_first_run_comes_soon_and_then_one_each_interval() {
    let bench = Bench::new();
    bench.observe(serving());
    let mut calls = bench.core.will_compact([Ok(4000), Ok(4000), Ok(4000)]);
    assert_within(time_until_call(&mut calls, 4000).await, FIRST_RUN, FIRST_MOST);
    for _ in 0..2 {
        assert_within(time_until_call(&mut calls, 4000).await, INTERVAL, INTERVAL_MOST);
    }
}

#[test]
fn a_pause_gets_up_to_a_tenth_longer() {
    let pauses: Vec<_> = (0..1000).map(|_| with_jitter(INTERVAL)).collect();
    let least = *pauses.iter().min().unwrap();
    let most = *pauses.iter().max().unwrap();
    assert_within(least, INTERVAL, INTERVAL + INTERVAL / 100);
    assert_within(most, INTERVAL + INTERVAL / 11, INTERVAL_MOST);
    assert_eq!(with_jitter(Duration::ZERO), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_short_interval_holds_for_the_first_run_too() {
    let settings = CompactionSettings { check_interval: 5 * SECOND, ..settings() };
    let bench = Bench::with(settings);
    bench.observe(serving());
    let mut calls = bench.core.will_compact([Ok(4000)]);
    assert_eq!(time_until_call(&mut calls, 4000).await, 5 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_run_is_counted_with_what_it_removed() {
    let bench = Bench::new();
    bench.observe(serving());
    let _asking = bench.core.will_compact([Ok(4000)]);
    wait(FIRST_MOST).await;
    assert_eq!((bench.runs("compacted"), bench.metrics.removed()), (1, 3999));
}

#[tokio::test(start_paused = true)]
async fn the_window_uses_cores_clock_and_not_the_wall_clock() {
    for (window, expected) in [(60 * SECOND, 1), (61 * SECOND, 0)] {
        let bench = Bench::keeping(window);
        bench.observe(serving());
        let mut calls = bench.core.will_compact([Ok(3000)]);
        wait(FIRST_MOST).await;
        assert_eq!(calls.try_recv().is_ok(), expected == 1, "the mark is 60 s old");
        assert_eq!((bench.runs("compacted"), bench.runs("nothing")), (expected, 1 - expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_skipped_run_is_counted_by_its_reason() {
    let mut behind = serving();
    behind.consensus.as_mut().unwrap().commit_index = UNAPPLIED_ENTRIES_MAX + 1;
    let rows = [
        ("not_leader", Some(serving_as(Role::Follower))),
        ("not_leader", Some(serving_as(Role::Candidate))),
        ("not_ready", None),
        ("not_ready", Some(ObserveResponse::default())),
    ];
    for (reason, response) in rows {
        let bench = Bench::new();
        if let Some(response) = response {
            bench.observe(response);
        }
        let mut calls = bench.core.will_compact([]);
        wait(FIRST_MOST).await;
        assert_eq!((bench.metrics.skips(reason), bench.runs("skipped")), (1, 1), "{reason}");
        assert!(calls.try_recv().is_err(), "{reason}");
    }
    // A member with such a lag is not ready either, which comes first.
    assert_eq!(skip_if_behind(&behind), Some(Skip::Behind(UNAPPLIED_ENTRIES_MAX + 1)));
    behind.consensus.as_mut().unwrap().applied_index = 1;
    assert_eq!(skip_if_behind(&behind), None);
}

#[tokio::test(start_paused = true)]
async fn a_run_does_not_wait_for_reclaiming() {
    let bench = Bench::new();
    let mut response = serving();
    response.operations = vec![LongOperation { name: "reclaim".to_owned(), age_ms: 9 }];
    bench.observe(response);
    let mut calls = bench.core.will_compact([Ok(4000)]);
    assert_within(time_until_call(&mut calls, 4000).await, FIRST_RUN, FIRST_MOST);
}

#[tokio::test(start_paused = true)]
async fn a_skipped_run_comes_as_soon_as_its_reason_has_ended() {
    let bench = Bench::new();
    bench.observe(serving_as(Role::Follower));
    let mut calls = bench.core.will_compact([Ok(4000), Ok(4000)]);
    wait(10 * 60 * SECOND).await;
    assert_eq!(bench.runs("skipped"), 1);
    bench.observe(serving());
    assert_eq!(time_until_call(&mut calls, 4000).await, Duration::ZERO, "the member leads now");
    assert_within(time_until_call(&mut calls, 4000).await, INTERVAL, INTERVAL_MOST);
}

#[tokio::test(start_paused = true)]
async fn a_reason_that_lasts_is_counted_once_an_interval() {
    let bench = Bench::new();
    for _ in 0..3 * INTERVAL.as_secs() {
        bench.observe(serving_as(Role::Follower));
        wait(SECOND).await;
    }
    assert_eq!((bench.metrics.skips("not_leader"), bench.runs("skipped")), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn failures_are_retried_later_and_later() {
    let bench = Bench::new();
    bench.observe(serving());
    let no = || Err(refused(Code::Unavailable));
    let mut calls = bench.core.will_compact([no(), no(), no(), Ok(4000), Ok(4000)]);
    time_until_call(&mut calls, 4000).await;
    for pause in [10 * SECOND, 20 * SECOND, 40 * SECOND, INTERVAL] {
        assert_within(time_until_call(&mut calls, 4000).await, pause, pause + pause / 10);
    }
    assert_eq!(bench.runs("failed"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_compacted_first_is_no_failure() {
    let bench = Bench::new();
    bench.observe(serving());
    let _asking = bench.core.will_compact([Err(refused(Code::OutOfRange))]);
    wait(FIRST_MOST).await;
    assert_eq!((bench.runs("nothing"), bench.runs("failed")), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn runs_never_overlap() {
    let bench = Bench::new();
    bench.observe(serving());
    // Core never answers the first call.
    let mut calls = bench.core.will_compact([]);
    time_until_call(&mut calls, 4000).await;
    for _ in 0..3 {
        bench.observe(serving());
        bench.set(|settings| settings.keep_revisions += 1);
        wait(INTERVAL).await;
    }
    assert!(calls.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn compaction_can_be_switched_off_and_on() {
    let bench = Bench::new();
    bench.observe(serving());
    let mut calls = bench.core.will_compact([Ok(4000), Ok(4000)]);
    time_until_call(&mut calls, 4000).await;
    bench.set(|settings| settings.auto_compact = false);
    wait(2 * INTERVAL).await;
    assert!(calls.try_recv().is_err());
    assert_eq!((bench.state.borrow().enabled, bench.state.borrow().next_due), (false, None));
    assert_eq!(bench.metrics.shown()[3], 1.0);

    bench.set(|settings| settings.auto_compact = true);
    assert_within(time_until_call(&mut calls, 4000).await, FIRST_RUN, FIRST_MOST);
    assert!(bench.state.borrow().enabled);
}

#[tokio::test(start_paused = true)]
async fn new_settings_of_compaction_bring_the_next_run_forward() {
    let bench = Bench::new();
    bench.observe(serving());
    let mut calls = bench.core.will_compact([Ok(4000), Ok(4500), Ok(4500)]);
    time_until_call(&mut calls, 4000).await;
    bench.tune.send_modify(|tunable| tunable.health.liveness_window += SECOND);
    wait(10 * 60 * SECOND).await;
    assert!(calls.try_recv().is_err(), "these are no settings of compaction");
    bench.set(|settings| (settings.keep_revisions, settings.check_interval) = (500, 10 * SECOND));
    assert_eq!(time_until_call(&mut calls, 4500).await, 10 * SECOND);
    assert_within(time_until_call(&mut calls, 4500).await, 10 * SECOND, 11 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn the_state_is_published() {
    let bench = Bench::new();
    let mut calls = bench.core.will_compact([Ok(4000)]);
    wait(SECOND).await;
    let state = bench.state.borrow().clone();
    let soon = state.next_due.unwrap().duration_since(wall_clock()).unwrap();
    assert_within(soon, FIRST_RUN, FIRST_MOST);
    assert_eq!((state.enabled, state.lag, state.last), (true, None, None));
    assert!(bench.metrics.shown()[2].is_nan());

    bench.observe(serving());
    wait(SECOND).await;
    assert_eq!(bench.state.borrow().lag, Some(3999));

    time_until_call(&mut calls, 4000).await;
    let mut response = serving();
    response.history.as_mut().unwrap().compacted_revision = 4000;
    bench.observe(response);
    wait(SECOND).await;
    let state = bench.state.borrow().clone();
    let run = state.last.unwrap();
    assert_eq!(run.outcome, Outcome::Compacted { revision: 4000, removed: 3999 });
    assert_eq!((run.ended, run.took), (wall_clock(), Duration::ZERO));
    assert_eq!((state.last_success, state.lag), (Some(wall_clock()), Some(0)));
    let [last_success, next_due, lag, paused] = bench.metrics.shown();
    assert_eq!((last_success, lag, paused), (1_000_000.0, 0.0, 0.0));
    assert!(next_due > 1_003_500.0, "{next_due}");
}

#[tokio::test(start_paused = true)]
async fn a_run_that_waits_is_overdue() {
    let bench = Bench::new();
    bench.observe(serving_as(Role::Follower));
    wait(INTERVAL / 2).await;
    bench.observe(serving_as(Role::Follower));
    wait(SECOND).await;
    let state = bench.state.borrow().clone();
    assert!(state.next_due.unwrap() < wall_clock(), "{state:?}");
    assert_eq!(state.last.unwrap().outcome, Outcome::Skipped(Skip::NotLeader));
    assert_eq!((state.last_success, state.lag), (None, Some(3999)));
}

#[tokio::test(start_paused = true)]
async fn history_is_compacted_at_once_when_core_needs_free_space() {
    let bench = Bench::keeping(INTERVAL);
    let mut calls = bench.core.will_compact([Ok(3000)]);
    let mut response = serving();
    bench.observe(response.clone());
    wait(2 * INTERVAL).await;
    assert!(calls.try_recv().is_err(), "the policy keeps all of it");
    response.disk.as_mut().unwrap().wants_room = true;
    bench.observe(response.clone());
    assert_eq!(time_until_call(&mut calls, 3000).await, Duration::ZERO);
    response.history.as_mut().unwrap().compacted_revision = 3000;
    bench.observe(response);
    wait(SECOND).await;
    assert!(calls.try_recv().is_err(), "the rest is younger than ten seconds");
}

#[test]
fn a_retry_never_waits_longer_than_the_interval() {
    assert_eq!(pause_after_run(INTERVAL, 0), INTERVAL);
    assert_eq!(pause_after_run(INTERVAL, 1), RETRY);
    assert_eq!(pause_after_run(INTERVAL, 9), 2560 * SECOND);
    assert_eq!(pause_after_run(INTERVAL, u32::MAX), INTERVAL);
    assert_eq!(pause_after_run(SECOND, 1), SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_skipped_urgent_run_does_not_wake_the_scheduler_before_the_next_is_due() {
    let now = Instant::now();
    let skipped = Some(Skipped { reason: "not_leader", counted_until: now });
    Schedule { settings: settings(), due: now + INTERVAL, failures: 0, skipped }.wait().await;
    assert_eq!(now.elapsed(), INTERVAL);
}

/// A follower whose own disk is short of space, and what its leader has reported.
fn following(sidecar: Option<Sidecar>, facts_age_ms: u64) -> ObserveResponse {
    let mut response = serving_as(Role::Follower);
    response.disk.as_mut().unwrap().wants_room = true;
    let consensus = response.consensus.as_mut().unwrap();
    consensus.leader_id = 8;
    let facts = sidecar.map(|sidecar| MemberFacts { sidecar: Some(sidecar), ..Default::default() });
    consensus.members = vec![ClusterMember { id: 8, facts, facts_age_ms, ..Default::default() }];
    response
}

#[tokio::test(start_paused = true)]
async fn a_follower_compacts_only_for_a_leader_without_a_sidecar_and_keeps_what_either_keeps() {
    let own = policy::retention(&settings());
    let lost =
        |retention| Sidecar { silent_ms: 30_000, retention: Some(retention), ..Default::default() };
    for (leader, age_ms, expected) in [
        (Some(lost(own)), 0, Some(4000)),
        (Some(lost(Retention { keep_revisions: 10, ..own })), 0, Some(4000)),
        (Some(lost(Retention { keep_revisions: 1500, ..own })), 0, Some(3500)),
        (Some(lost(Retention { keep_duration_ms: 50_000, ..own })), 0, Some(3000)),
        (Some(lost(Retention { auto_compact: false, ..own })), 0, None),
        (Some(Sidecar { silent_ms: 29_000, ..lost(own) }), 0, None),
        (Some(Sidecar { core_compacts: true, ..lost(own) }), 0, None),
        (Some(lost(own)), 10_001, None),
        (None, 0, None),
    ] {
        let bench = Bench::new();
        let mut calls = bench.core.will_compact([Ok(0), Ok(0)]);
        for _ in 0..2 {
            bench.observe(following(leader.clone(), age_ms));
            wait(FIRST_MOST).await;
        }
        assert_eq!(calls.try_recv().ok(), expected, "{leader:?}");
        assert!(calls.try_recv().is_err(), "its own disk makes no run urgent");
        assert_eq!(bench.state.borrow().stands_in, expected.is_some());
    }
    let off = Bench::with(CompactionSettings { auto_compact: false, ..settings() });
    let mut calls = off.core.will_compact([Ok(0)]);
    off.observe(following(Some(lost(own)), 0));
    wait(INTERVAL_MOST).await;
    assert!(calls.try_recv().is_err());
}
