//! The specification of the verdicts: one row for each situation.

use metastore_messages::admin::{AlarmCause, LongOperation, RaisedAlarm};

use super::*;
use crate::admin::client::CoreError;
use crate::admin::fake_core::serving;
use crate::health::observation::Silence;

const SETTINGS: HealthSettings = HealthSettings {
    observation_max_age: Duration::from_millis(2500),
    liveness_window: Duration::from_secs(60),
    readiness_mode: ReadinessMode::Quorum,
    probe_failures: 3,
    probe_successes: 2,
};
const SECOND: Duration = Duration::from_secs(1);
const SILENT: CoreError = CoreError::Silent(Duration::from_secs(1));

/// Core's responses, one each second; the age of the newest one; and the silence since then.
struct Situation {
    responses: Vec<ObserveResponse>,
    age: Duration,
    silence: Option<(Duration, u32, CoreError)>,
}

impl Situation {
    fn nothing_known() -> Self {
        Self { responses: Vec::new(), age: Duration::ZERO, silence: None }
    }

    /// Core has given this response twice, the second time now.
    fn of(response: ObserveResponse) -> Self {
        Self { responses: vec![response.clone(), response], ..Self::nothing_known() }
    }

    /// Core serves, and its response differs by this change.
    fn but(change: impl FnOnce(&mut ObserveResponse)) -> Self {
        Self::of(changed(change))
    }

    /// The response before the newest one was this one.
    fn after(mut self, previous: ObserveResponse) -> Self {
        if let [.., before, _] = self.responses.as_mut_slice() {
            *before = previous;
        }
        self
    }

    /// The newest response comes again each second.
    fn for_seconds(mut self, seconds: usize) -> Self {
        let newest = self.responses.last().unwrap().clone();
        self.responses.extend(std::iter::repeat_n(newest, seconds));
        self
    }

    /// A second later core gives this response.
    fn then(mut self, response: ObserveResponse) -> Self {
        self.responses.push(response);
        self
    }

    fn ms_ago(self, ms: u64) -> Self {
        Self { age: Duration::from_millis(ms), ..self }
    }

    /// Core has not answered from the second after the newest response until now.
    fn silent(self, calls: u32, seconds: u64, cause: CoreError) -> Self {
        let age = Duration::from_secs(seconds + 1);
        Self { silence: Some((Duration::from_secs(seconds), calls, cause)), age, ..self }
    }

    fn verdict(self) -> Verdict {
        self.verdict_with(&SETTINGS)
    }

    fn verdict_with(self, settings: &HealthSettings) -> Verdict {
        let mut observation =
            Observation { thresholds: Thresholds::from(settings), ..Observation::default() };
        let mut at = Instant::now();
        for response in self.responses {
            at += SECOND;
            observation.record_response(response, at);
        }
        let now = at + self.age;
        observation.silence = self.silence.map(|(lasted, calls, cause)| Silence {
            since: now - lasted,
            until: now,
            calls,
            cause,
        });
        evaluate(&observation, settings, now)
    }
}

fn changed(change: impl FnOnce(&mut ObserveResponse)) -> ObserveResponse {
    let mut response = serving();
    change(&mut response);
    response
}

fn in_phase(phase: Phase) -> ObserveResponse {
    changed(|response| response.process.as_mut().unwrap().set_phase(phase))
}

fn replayed(entries: u64) -> ObserveResponse {
    let mut response = in_phase(Phase::Replaying);
    let process = response.process.as_mut().unwrap();
    process.progress_done = entries;
    process.progress_total = 10;
    response
}

fn ticked(seconds: u64, operation: &str) -> ObserveResponse {
    changed(|response| {
        let liveness = response.liveness.as_mut().unwrap();
        liveness.tick_age_ms = seconds * 1000;
        liveness.operation = operation.to_owned();
    })
}

fn alarm(kind: AlarmKind) -> Situation {
    Situation::but(|response| {
        let kind = kind.into();
        let cause = AlarmCause::Quota.into();
        response.alarms.push(RaisedAlarm { member_id: 7, kind, cause });
    })
}

fn role(role: Role, leader_id: u64) -> Situation {
    Situation::but(|response| {
        let consensus = response.consensus.as_mut().unwrap();
        consensus.set_role(role);
        consensus.leader_id = leader_id;
    })
}

/// One row: name, situation, and the reasons why startup, live, ready and health fail.
type Row = (&'static str, Situation, [Option<&'static str>; 4]);

const NOT_YET: Option<&str> = Some("core has not answered yet");
const STALE: Option<&str> = Some("stale");
const LEARNER: Option<&str> = Some("the member is a learner");
const NO_READ: Option<&str> = Some("RANGE ERROR:a local read failed");
const NO_LEADER: Option<&str> = Some("RAFT NO LEADER");
const STUCK: Option<&str> = Some("the consensus loop has not moved for 61s");
const NO_RESPONSE: Option<&str> = Some("core has not answered for 60s: no response within 1s");
const ABSENT_FOR: Option<&str> =
    Some("core has not answered for 60s: core is not running: nothing listens on the admin socket");
const ABSENT: Option<&str> = Some("core is not running: nothing listens on the admin socket");

fn check(rows: Vec<Row>) {
    use Probe::{Health, Live, Ready, Startup};
    for (name, situation, expected) in rows {
        let verdict = situation.verdict();
        let reasons = [Startup, Live, Ready, Health].map(|probe| verdict.reason(probe));
        assert_eq!(reasons, expected, "{name} [startup, live, ready, health]");
    }
}

#[test]
fn silence() {
    let none = Situation::nothing_known;
    let well = || Situation::of(serving());
    let not_yet = [NOT_YET, None, NOT_YET, NOT_YET];
    let stale = [STALE, None, STALE, STALE];
    let absent = [ABSENT, None, ABSENT, ABSENT];
    check(vec![
        ("all is well", well(), [None; 4]),
        ("nothing asked yet", none(), not_yet),
        ("never there, for long", none().silent(999, 999, CoreError::Absent), not_yet),
        ("never answered", none().silent(59, 59, SILENT), not_yet),
        (
            "accepts and never answers",
            none().silent(60, 60, SILENT),
            [NOT_YET, NO_RESPONSE, NOT_YET, NOT_YET],
        ),
        ("response just fresh enough", well().ms_ago(2500), [None; 4]),
        ("response too old", well().ms_ago(2501), stale),
        ("the observer is paused", well().ms_ago(999_999), stale),
        ("silent for a moment", well().silent(1, 1, SILENT), [None; 4]),
        ("silent inside the window", well().silent(30, 59, SILENT), stale),
        (
            "silent past the window",
            well().silent(30, 60, SILENT),
            [STALE, NO_RESPONSE, STALE, STALE],
        ),
        ("absent since now", well().silent(1, 0, CoreError::Absent), absent),
        ("absent inside the window", well().silent(59, 59, CoreError::Absent), absent),
        (
            "absent past the window",
            well().silent(60, 60, CoreError::Absent),
            [ABSENT, ABSENT_FOR, ABSENT, ABSENT],
        ),
        ("the sidecar was paused", well().silent(2, 600, SILENT), stale),
    ]);
}

#[test]
fn a_core_that_cannot_be_observed_says_why() {
    let mut observation = Observation::default();
    let code = tonic::Code::Unimplemented;
    let message = "no such method".to_owned();
    let now = Instant::now();
    observation.record_failure(now, now, CoreError::Refused { code, message });
    let verdict = evaluate(&observation, &SETTINGS, now);
    let reason = Some("core refused: no such method (Unimplemented)");
    assert_eq!([Probe::Ready, Probe::Live].map(|probe| verdict.reason(probe)), [reason, None]);
}

#[test]
fn phases() {
    let in_phase = |phase| Situation::of(in_phase(phase));
    let only_live = |why| [why, None, why, why];
    let opening = Some("opening the store");
    let replaying = Some("replaying its log, 5 of 10 entries");
    let fault = Situation::but(|response| {
        let process = response.process.as_mut().unwrap();
        process.set_phase(Phase::Faulted);
        process.fault = "disk full".to_owned();
    });
    let mut leaderless = replayed(10);
    leaderless.consensus.as_mut().unwrap().waits_for = "no leader yet".to_owned();
    let no_leader = Some("replaying its log, 10 of 10 entries, and waits: no leader yet");
    check(vec![
        ("starting", in_phase(Phase::Starting), only_live(Some("starting"))),
        ("opening", in_phase(Phase::Opening), only_live(opening)),
        ("a replay without progress", Situation::of(replayed(5)), only_live(replaying)),
        (
            "a replay with progress",
            Situation::of(replayed(5)).after(replayed(4)),
            [None, None, replaying, replaying],
        ),
        ("a replay that waits for a leader", Situation::of(leaderless), only_live(no_leader)),
        ("replay begins", Situation::of(replayed(5)).after(serving()), only_live(replaying)),
        ("draining", in_phase(Phase::Draining), [None, None, Some("draining"), Some("draining")]),
        ("faulted", fault, only_live(Some("stopped by a fault: disk full"))),
    ]);
}

#[test]
fn a_restore_with_progress_passes_the_startup_probe() {
    let restored = |bytes| {
        let mut response = in_phase(Phase::Restoring);
        response.process.as_mut().unwrap().progress_done = bytes;
        response.consensus.as_mut().unwrap().waits_for = "importing, 1 MiB".to_owned();
        response
    };
    let why = Some("restoring its data: importing, 1 MiB");
    check(vec![
        ("no progress", Situation::of(restored(5)).after(restored(5)), [why, None, why, why]),
        ("progress", Situation::of(restored(5)).after(restored(4)), [None, None, why, why]),
    ]);
}

/// A missing or unknown field is no evidence against a member. Only a phase other than `serving`
/// makes it not ready.
#[test]
fn other_versions() {
    let not_ready = |why| [None, None, why, why];
    let dark = Some("in a phase unknown here (0)");
    let newer = Situation::but(|response| response.process.as_mut().unwrap().phase = 99);
    let kind = Situation::but(|response| {
        response.alarms.push(RaisedAlarm { kind: 99, ..RaisedAlarm::default() });
    });
    let role = Situation::but(|response| response.consensus.as_mut().unwrap().role = 99);
    check(vec![
        ("an empty response", Situation::of(ObserveResponse::default()), not_ready(dark)),
        ("a newer phase", newer, not_ready(Some("in a phase unknown here (99)"))),
        ("a newer kind of alarm", kind, [None, None, None, Some("ALARM UNKNOWN")]),
        ("a newer role", role, [None; 4]),
        ("without consensus", Situation::but(|response| response.consensus = None), [None; 4]),
        ("without liveness", Situation::but(|response| response.liveness = None), [None; 4]),
        ("without the disk", Situation::but(|response| response.disk = None), [None; 4]),
    ]);
    let incomplete = Situation::but(|response| {
        response.consensus = None;
        response.liveness = None;
        response.disk = None;
    });
    let verdict = incomplete.verdict();
    let unknown = verdict.checks.iter().filter(|check| check.status == Status::Unknown);
    let unknown: Vec<_> = unknown.map(|check| check.name).collect();
    let expected = [
        "ticking",
        "applying",
        "accepting",
        "linearizable_read",
        "non_learner",
        "serializable_read",
        "serializable_read",
        "caught_up",
        "disk_responds",
        "writable",
    ];
    assert_eq!(unknown, expected);
}

#[test]
fn consensus() {
    check(vec![
        ("follower", role(Role::Follower, 8), [None; 4]),
        ("candidate that knows a leader", role(Role::Candidate, 8), [None; 4]),
        ("no leader since it began", role(Role::Candidate, 0), [None, None, NO_LEADER, NO_LEADER]),
        ("learner", role(Role::Learner, 8), [None, None, LEARNER, None]),
    ]);
}

fn without_leader() -> ObserveResponse {
    changed(|response| response.consensus.as_mut().unwrap().leader_id = 0)
}

fn without_read() -> ObserveResponse {
    changed(|response| response.liveness.as_mut().unwrap().local_read_ok = false)
}

#[test]
fn a_missing_leader_or_a_failed_read_counts_when_it_lasts() {
    let well = || Situation::of(serving());
    let lost = || well().then(without_leader()).for_seconds(2);
    let restarted = |mut response: ObserveResponse| {
        response.process.as_mut().unwrap().boot_id = 2;
        response
    };
    let fails = |why| [None, None, why, why];
    let unread = [NO_READ, None, NO_READ, NO_READ];
    check(vec![
        ("one response without a leader", well().then(without_leader()), [None; 4]),
        ("two", well().then(without_leader()).for_seconds(1), [None; 4]),
        ("three", lost(), fails(NO_LEADER)),
        ("found for one response", lost().then(serving()), fails(NO_LEADER)),
        ("found for two", lost().then(serving()).for_seconds(1), [None; 4]),
        (
            "found for one, lost, found",
            lost().then(serving()).then(without_leader()).then(serving()),
            fails(NO_LEADER),
        ),
        ("a new process has none yet", well().then(restarted(without_leader())), fails(NO_LEADER)),
        ("a new process has one", lost().then(restarted(serving())), [None; 4]),
        ("for ever", lost().for_seconds(600), fails(NO_LEADER)),
        ("two reads failed", well().then(without_read()).for_seconds(1), [None; 4]),
        ("three reads failed", well().then(without_read()).for_seconds(2), unread),
        ("no read since it began", Situation::of(without_read()), unread),
        (
            "definite facts count at once",
            well().then(in_phase(Phase::Draining)),
            fails(Some("draining")),
        ),
        ("and end at once", alarm(AlarmKind::Corrupt).then(serving()), [None; 4]),
    ]);
}

#[test]
fn reads_that_fail_for_the_window_are_evidence() {
    let failed = Situation::of(serving()).then(without_read());
    let dead = Some("local reads have failed for 60s");
    check(vec![
        ("for the window", failed.for_seconds(60), [NO_READ, dead, NO_READ, NO_READ]),
        (
            "one second less",
            Situation::of(serving()).then(without_read()).for_seconds(59),
            [NO_READ, None, NO_READ, NO_READ],
        ),
    ]);
}

#[test]
fn a_mode_without_quorum() {
    let local = HealthSettings { readiness_mode: ReadinessMode::Local, ..SETTINGS };
    let candidate = |uptime_ms| {
        Situation::but(|response| {
            response.process.as_mut().unwrap().uptime_ms = uptime_ms;
            let consensus = response.consensus.as_mut().unwrap();
            consensus.set_role(Role::Candidate);
            consensus.leader_id = 0;
        })
    };
    let verdict = candidate(60_000).verdict_with(&local);
    assert_eq!(verdict.reason(Probe::Ready), None);
    assert_eq!(verdict.reason(Probe::Health), NO_LEADER);
    let started = candidate(500).verdict_with(&local);
    assert!(started.reason(Probe::Ready).is_some(), "it may not have heard of the leader yet");
    let verdict = role(Role::Learner, 8).verdict_with(&local);
    assert_eq!(verdict.reason(Probe::Ready), LEARNER);
}

#[test]
fn disk_and_alarms() {
    let nospace = Some("ALARM NOSPACE");
    let corrupt = Some("ALARM CORRUPT");
    let read_only = Situation::but(|response| response.disk.as_mut().unwrap().writable = false);
    let why = Some("the data directory is not writable");
    check(vec![
        ("no space", alarm(AlarmKind::Nospace), [None, None, None, nospace]),
        ("corrupt", alarm(AlarmKind::Corrupt), [None, None, corrupt, corrupt]),
        ("not writable", read_only, [None, None, None, why]),
    ]);
}

fn applied(applied: u64, committed: u64) -> ObserveResponse {
    changed(|response| {
        let consensus = response.consensus.as_mut().unwrap();
        consensus.applied_index = applied;
        consensus.commit_index = committed;
    })
}

#[test]
fn lagging() {
    let behind = Some("catching up, 10 of 5011 entries applied");
    check(vec![
        ("nearly caught up from the start", Situation::of(applied(10, 5010)), [None; 4]),
        ("far behind from the start", Situation::of(applied(10, 5011)), [None, None, behind, None]),
        ("far behind later", Situation::of(serving()).then(applied(10, 90_000)), [None; 4]),
    ]);
}

#[test]
fn the_loops() {
    let stuck = || ticked(61, "");
    let mut replaying = stuck();
    replaying.process.as_mut().unwrap().set_phase(Phase::Replaying);
    let mut restarted = stuck();
    restarted.process.as_mut().unwrap().boot_id = 2;
    let mut long = stuck();
    long.operations.push(LongOperation { name: "snapshot".to_owned(), age_ms: 70_000 });
    let mut unapplied = applied(10, 20);
    let slow = changed(|response| {
        *response = unapplied.clone();
        response.liveness.as_mut().unwrap().operation = "store write".to_owned();
    });
    unapplied.liveness.as_mut().unwrap().apply_age_ms = 999_000;
    let not_serving = Some("replaying its log, 0 of 0 entries");
    let still = Some("committed entries wait, and core has applied none for 60s");
    check(vec![
        ("moved within the window", Situation::of(ticked(60, "")), [None; 4]),
        ("stuck", Situation::of(stuck()), [None, STUCK, None, STUCK]),
        ("inside an operation", Situation::of(ticked(999, "log sync")), [None; 4]),
        ("beside a long one", Situation::of(long), [None; 4]),
        ("just woken up", Situation::of(stuck()).after(serving()), [None; 4]),
        ("woken up and moving", Situation::of(serving()).after(stuck()), [None; 4]),
        ("of another process", Situation::of(restarted).after(stuck()), [None; 4]),
        (
            "no loop runs during a replay",
            Situation::of(replaying),
            [not_serving, None, not_serving, not_serving],
        ),
        ("work after a pause", Situation::of(unapplied.clone()), [None; 4]),
        ("work not done", Situation::of(unapplied.clone()).for_seconds(58), [None; 4]),
        (
            "work not done for the window",
            Situation::of(unapplied.clone()).for_seconds(59),
            [None, still, None, still],
        ),
        ("work inside an operation", Situation::of(slow).for_seconds(600), [None; 4]),
        (
            "work with progress",
            Situation::of(unapplied).for_seconds(58).then(applied(11, 999)).for_seconds(58),
            [None; 4],
        ),
    ]);
}

#[test]
fn an_old_response_makes_checks_unknown_and_not_failed() {
    let verdict = alarm(AlarmKind::Corrupt).ms_ago(9000).verdict();
    let unknown = verdict.checks_of(Probe::Ready).filter(|check| check.status == Status::Unknown);
    assert_eq!(unknown.count(), 7);
    assert_eq!(verdict.age, Some(Duration::from_secs(9)));
    assert!(!verdict.is_observed());
}

#[test]
fn a_check_has_its_reading_and_its_age() {
    let situation = Situation::of(serving()).then(without_leader()).then(changed(|response| {
        *response = without_leader();
        let liveness = response.liveness.as_mut().unwrap();
        liveness.tick_age_ms = 1500;
        liveness.local_read_age_ms = 700;
        response.consensus.as_mut().unwrap().commit_index = 12;
    }));
    let verdict = situation.ms_ago(500).verdict();
    for (probe, name, value, threshold, unit, age_ms) in [
        (Probe::Health, "observed", 0.5, 2.5, "seconds", 500),
        (Probe::Live, "answering", 0.0, 60.0, "seconds", 500),
        (Probe::Health, "ticking", 1.5, 60.0, "seconds", 500),
        (Probe::Health, "linearizable_read", 2.0, 3.0, "answers", 500),
        (Probe::Health, "serializable_read", 0.0, 3.0, "answers", 1200),
        (Probe::Ready, "caught_up", 12.0, 5000.0, "entries", 500),
    ] {
        let check = verdict.checks_of(probe).find(|check| check.name == name).unwrap();
        assert_eq!(check.reading, Some(Reading { value, threshold, unit }), "{name}");
        assert_eq!(check.age, Some(Duration::from_millis(age_ms)), "{name}");
    }
}

#[test]
fn within_a_probe_no_two_checks_have_one_name() {
    for probe in [Probe::Startup, Probe::Live, Probe::Ready, Probe::Health] {
        let verdict = Situation::of(serving()).verdict();
        let mut names: Vec<_> = verdict.checks_of(probe).map(|check| check.name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count, "{probe:?}");
    }
}
