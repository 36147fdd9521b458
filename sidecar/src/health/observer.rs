//! Polls core's state, and publishes what is known.
//!
//! The usual pause between two calls is `METASTORE_OBSERVE_INTERVAL`. While core is starting or
//! absent, the pause is only 100 ms, because kubelet may restart core and probe it before the usual
//! interval has passed.

use std::mem::discriminant;
use std::time::Duration;

use metastore_messages::admin::{ObserveRequest, ObserveResponse, Phase, Process};
use metastore_settings::{compaction, escape_unprintable};
use tokio::select;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use super::observation::Observation;
use super::response::{phase, phase_in_words};
use super::trend::Thresholds;
use crate::admin::client::{CoreClient, CoreError};
use crate::tunable::Tunable;
use crate::wall_clock::ms;

/// The pause between two calls while core starts or is absent.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// A warning is logged after this much silence. A shorter silence is normal when core starts,
/// restarts or stops.
const WARN_AFTER_SILENCE: Duration = Duration::from_secs(10);

/// The only task that writes the observation.
pub struct Observer<C> {
    pub core: C,
    pub interval: Duration,
    pub tunable: watch::Receiver<Tunable>,
    /// Returns the sidecar's warning about free space.
    pub low_disk: Box<dyn Fn() -> Option<String> + Send + Sync>,
    pub publish: watch::Sender<Observation>,
}

impl<C: CoreClient> Observer<C> {
    /// Runs until dropped. One call at a time.
    pub async fn run(self) {
        loop {
            let sent_at = Instant::now();
            self.poll_and_publish(sent_at).await;
            select! {
                () = sleep_until(sent_at + self.pause()) => {}
                // A closed connection brings the next call forward. The short pause prevents a busy
                // loop if core closes every connection at once.
                () = self.core.disconnected() => {
                    sleep_until(sent_at + SHORT_PAUSE.min(self.interval)).await;
                }
            }
        }
    }

    /// The pause before the next call. While core replays its log, the usual interval applies, so
    /// that the progress shows between two responses.
    fn pause(&self) -> Duration {
        let observation = self.publish.borrow();
        let phase = observation.response().map(phase);
        let is_short =
            observation.is_core_absent() || matches!(phase, Some(Phase::Starting | Phase::Opening));
        if is_short { SHORT_PAUSE.min(self.interval) } else { self.interval }
    }

    /// Builds the request. It describes this sidecar, and core passes it on to the other members.
    fn request(&self) -> ObserveRequest {
        ObserveRequest {
            interval_ms: ms(self.interval),
            retention: Some(compaction::retention(&self.tunable.borrow().compaction)),
            low_disk: (self.low_disk)().unwrap_or_default(),
        }
    }

    async fn poll_and_publish(&self, sent_at: Instant) {
        let result = self.core.observe(self.request()).await;
        let at = Instant::now();
        let thresholds = Thresholds::from(&self.tunable.borrow().health);
        self.publish.send_modify(|observation| match result {
            Ok(response) => {
                log_response(observation, &response);
                observation.thresholds = thresholds;
                observation.record_response(response, at);
            }
            Err(error) => {
                log_failure(choose_failure_log(observation, &error, at), &error);
                observation.record_failure(sent_at, at, error);
            }
        });
    }
}

/// Logs changes only.
fn log_response(observation: &Observation, response: &ObserveResponse) {
    let process = response.process.clone().unwrap_or_default();
    let before = observation.response().and_then(|response| response.process.as_ref());
    match before {
        None => info!(version = process.version, "core answers the sidecar"),
        Some(before) if has_restarted(before, &process) => {
            info!(version = process.version, "core has restarted");
        }
        Some(before) if before.phase != process.phase => {
            info!("core is {}", escape_unprintable(&phase_in_words(response)));
        }
        Some(_) if observation.silence.is_some() || observation.refusal.is_some() => {
            info!("core answers the sidecar again");
        }
        Some(_) => {}
    }
}

/// A starting core reports the boot id 0 until it has one, so a change from 0 is no restart.
fn has_restarted(before: &Process, now: &Process) -> bool {
    before.boot_id != 0 && before.boot_id != now.boot_id
}

/// What to log about a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FailureLog {
    Nothing,
    /// Core has stopped answering, or has not begun to. That is normal while it starts or stops.
    Waiting,
    /// Core has not answered for this number of seconds.
    Silent(u64),
    Refused,
}

fn log_failure(log: FailureLog, error: &CoreError) {
    match log {
        FailureLog::Nothing => {}
        FailureLog::Waiting => info!(reason = %error, "waiting for core"),
        FailureLog::Silent(silent_s) => {
            warn!(silent_s, %error, "core has not answered for a long time");
        }
        FailureLog::Refused => warn!(%error, "the sidecar cannot observe core"),
    }
}

/// A failure is logged when it begins and when its kind changes, and again as a warning when core
/// has been silent for 10 s. A refusal is a warning at once.
fn choose_failure_log(observation: &Observation, error: &CoreError, at: Instant) -> FailureLog {
    let is_same_kind = |before: &CoreError| discriminant(before) == discriminant(error);
    if let CoreError::Refused { .. } = error {
        let is_known = observation.refusal.as_ref().is_some_and(is_same_kind);
        return if is_known { FailureLog::Nothing } else { FailureLog::Refused };
    }
    let Some(silence) = &observation.silence else { return FailureLog::Waiting };
    let silent_for = at - silence.since;
    let was_long_before = silence.until - silence.since >= WARN_AFTER_SILENCE;
    if silent_for >= WARN_AFTER_SILENCE && !was_long_before {
        FailureLog::Silent(silent_for.as_secs())
    } else if is_same_kind(&silence.cause) {
        FailureLog::Nothing
    } else {
        FailureLog::Waiting
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::admin::fake_core::{FakeCore, serving};

    const SECOND: Duration = Duration::from_secs(1);

    fn observer(
        core: Arc<FakeCore>,
        publish: watch::Sender<Observation>,
    ) -> Observer<Arc<FakeCore>> {
        let tunable = watch::channel(Tunable::default()).1;
        Observer { core, interval: SECOND, tunable, low_disk: Box::new(|| None), publish }
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_is_published_each_interval() {
        let core = Arc::new(FakeCore::default());
        core.will_observe([Ok(serving()), Ok(serving())]);
        let (publish, mut observed) = watch::channel(Observation::default());
        let start = Instant::now();
        let task = tokio::spawn(observer(core, publish).run());

        observed.changed().await.unwrap();
        assert_eq!(observed.borrow_and_update().latest.as_ref().unwrap().at, start);
        observed.changed().await.unwrap();
        assert_eq!(observed.borrow().latest.as_ref().unwrap().at, start + SECOND);
        task.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_keeps_the_last_response_and_counts() {
        let core = Arc::new(FakeCore::default());
        core.will_observe([Ok(serving()), Err(CoreError::Absent), Err(CoreError::Absent)]);
        let (publish, mut observed) = watch::channel(Observation::default());
        let start = Instant::now();
        let task = tokio::spawn(observer(core, publish).run());

        let twice =
            |observation: &Observation| observation.silence.as_ref().is_some_and(|s| s.calls == 2);
        let observation = observed.wait_for(twice).await.unwrap().clone();
        assert_eq!(observation.latest.unwrap().at, start);
        assert_eq!(observation.silence.unwrap().since, start + SECOND);
        task.abort();
    }

    /// The times of the first calls, since the start. `after_call` gets the index of each call.
    async fn call_times(
        core: &Arc<FakeCore>,
        calls: usize,
        mut after_call: impl FnMut(usize),
    ) -> Vec<Duration> {
        let (publish, mut observed) = watch::channel(Observation::default());
        let start = Instant::now();
        let task = tokio::spawn(observer(Arc::clone(core), publish).run());
        let mut times = Vec::new();
        for number in 0..calls {
            observed.changed().await.unwrap();
            times.push(start.elapsed());
            after_call(number);
        }
        task.abort();
        times
    }

    #[test]
    fn a_failure_is_logged_once_and_warned_of_when_it_lasts() {
        let start = Instant::now();
        let broken = |why: &str| CoreError::Broken(why.to_owned());
        let refused = |message: &str| CoreError::Refused {
            code: tonic::Code::Unimplemented,
            message: message.to_owned(),
        };
        let mut observation = Observation::default();
        for (second, error, expected) in [
            (0, CoreError::Absent, FailureLog::Waiting),
            (1, CoreError::Absent, FailureLog::Nothing),
            (2, CoreError::Silent(SECOND), FailureLog::Waiting),
            (3, broken("reset"), FailureLog::Waiting),
            (9, broken("broken pipe"), FailureLog::Nothing),
            (10, broken("reset"), FailureLog::Silent(10)),
            (11, broken("reset"), FailureLog::Nothing),
            (12, refused("no such method"), FailureLog::Refused),
            (13, refused("no such method, again"), FailureLog::Nothing),
            (14, CoreError::Absent, FailureLog::Waiting),
        ] {
            let at = start + second * SECOND;
            assert_eq!(choose_failure_log(&observation, &error, at), expected, "second {second}");
            observation.record_failure(at, at, error);
        }
        observation.record_response(serving(), start);
        let log = choose_failure_log(&observation, &CoreError::Absent, start);
        assert_eq!(log, FailureLog::Waiting, "core answered in between");
    }

    #[test]
    fn a_start_is_no_restart() {
        let of = |boot_id| Process { boot_id, ..Process::default() };
        for (before, now, restarted) in [(0, 7, false), (7, 7, false), (7, 8, true), (7, 0, true)] {
            assert_eq!(has_restarted(&of(before), &of(now)), restarted, "{before} then {now}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_are_short_until_core_serves() {
        let core = Arc::new(FakeCore::default());
        let mut opening = serving();
        opening.process.as_mut().unwrap().set_phase(Phase::Opening);
        core.will_observe([
            Err(CoreError::Absent),
            Err(CoreError::Absent),
            Ok(opening),
            Ok(serving()),
            Ok(serving()),
        ]);
        let times = call_times(&core, 5, |_| {}).await;
        let pause = SHORT_PAUSE;
        assert_eq!(times, [Duration::ZERO, pause, pause * 2, pause * 3, pause * 3 + SECOND]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_a_connection_brings_the_next_call_forward() {
        let core = Arc::new(FakeCore::default());
        let broken = CoreError::Broken("reset".to_owned());
        core.will_observe([Ok(serving()), Err(broken.clone()), Err(broken), Ok(serving())]);
        let times = call_times(&core, 4, |number| {
            if number < 2 {
                core.disconnect();
            }
        });
        let pause = SHORT_PAUSE;
        assert_eq!(times.await, [Duration::ZERO, pause, pause * 2, pause * 2 + SECOND]);
    }

    #[tokio::test(start_paused = true)]
    async fn thresholds_come_from_the_settings() {
        let core = Arc::new(FakeCore::default());
        let mut without = serving();
        without.consensus.as_mut().unwrap().leader_id = 0;
        let responses = [serving(), without.clone(), without.clone(), without];
        core.will_observe(responses.map(Ok));
        let (publish, mut observed) = watch::channel(Observation::default());
        let task = tokio::spawn(observer(core, publish).run());
        let mut seen = Vec::new();
        for _ in 0..4 {
            observed.changed().await.unwrap();
            seen.push(observed.borrow_and_update().trend.leader.holds());
        }
        assert_eq!(seen, [true, true, true, false]);
        task.abort();
    }
}
