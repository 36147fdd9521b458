//! Sample states of the sidecar for tests. Their reports are built by the same code as real
//! reports.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::body::Bytes;
use metastore_messages::admin::{AlarmCause, AlarmKind};
use metastore_messages::admin::{
    Client, ClusterMember, Disk, Failure, LongOperation, Memory, ObserveResponse, Queues,
    RaisedAlarm, RateRule, RequestRate, Requests, SlowCall, Stage, TimeMark,
};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{LastHour, Report};
use crate::admin::client::CoreError;
use crate::admin::fake_core::serving;
use crate::backup::BackupState;
use crate::compaction::{CompactionState, Outcome, Run};
use crate::disk::{DiskState, Level, Space};
use crate::health::Observation;
use crate::metrics::Metrics;
use crate::server::state::AppState;
use crate::tunable::Tunable;

/// What the sidecar knows, for a test to change.
pub(crate) struct Sample {
    pub(crate) observation: Observation,
    pub(crate) tunable: Tunable,
    pub(crate) disk: DiskState,
    pub(crate) compaction: CompactionState,
    pub(crate) backup: BackupState,
    pub(crate) warnings: Vec<String>,
    pub(crate) hour: LastHour,
    pub(crate) start: Instant,
    /// The time from the start to the report.
    pub(crate) age: Duration,
}

/// The time of day of all these reports.
pub(crate) const AT: &str = "2023-11-14T22:13:20Z";

impl Sample {
    /// The sidecar has started, and core has not answered.
    pub(crate) fn nothing() -> Self {
        let start = Instant::now();
        Self {
            observation: Observation::default(),
            tunable: Tunable::default(),
            disk: DiskState::default(),
            compaction: CompactionState::default(),
            backup: BackupState::default(),
            warnings: Vec::new(),
            hour: LastHour::starting(start),
            start,
            age: Duration::from_secs(90),
        }
    }

    /// All checks succeed, and no part of the report is empty.
    pub(crate) fn healthy() -> Self {
        let mut sample = Self::nothing();
        sample.observation.record_response(response(), sample.start + sample.age);
        let gib = |number: u64| number << 30;
        sample.disk = DiskState {
            space: Some(Space { total: gib(100), free: gib(60) }),
            inodes: Some(Space { total: 1_000_000, free: 900_000 }),
            measured_at: Some(sample.start + sample.age),
            ..DiskState::default()
        };
        let ago = |seconds| Self::time() - Duration::from_secs(seconds);
        sample.compaction = CompactionState {
            enabled: true,
            last: Some(Run {
                outcome: Outcome::Compacted { revision: 2000, removed: 1500 },
                ended: ago(600),
                took: Duration::from_millis(4),
            }),
            last_success: Some(ago(600)),
            next_due: Some(Self::time() + Duration::from_secs(3000)),
            lag: Some(0),
            stands_in: false,
        };
        sample
    }

    /// A healthy sample, with `change` applied to core's response.
    pub(crate) fn with(change: impl FnOnce(&mut ObserveResponse)) -> Self {
        let mut sample = Self::healthy();
        let mut response = response();
        change(&mut response);
        sample.observation = Observation::default();
        sample.observation.record_response(response, sample.start + sample.age);
        sample
    }

    /// Core has not answered for this number of seconds.
    pub(crate) fn silent(mut self, seconds: u64) -> Self {
        let last = self.start + self.age;
        self.age += Duration::from_secs(seconds);
        let cause = CoreError::Silent(Duration::from_secs(1));
        for second in 0..seconds {
            let sent = last + Duration::from_secs(second);
            self.observation.record_failure(sent, sent + Duration::from_secs(1), cause.clone());
        }
        self
    }

    /// The state that the HTTP endpoints would serve for this sample.
    pub(crate) fn state(&self) -> AppState {
        AppState {
            observed: watch::channel(self.observation.clone()).1,
            tunable: watch::channel(self.tunable.clone()).1,
            disk: watch::channel(self.disk.clone()).1,
            compaction: watch::channel(self.compaction.clone()).1,
            warnings: watch::channel(self.warnings.clone().into()).1,
            core_settings_warnings: watch::channel(Arc::from([])).1,
            pod: watch::channel(crate::kubernetes::pod::PodState::default()).1,
            scaling: watch::channel(Arc::from([])).1,
            backup: watch::channel(self.backup.clone()).1,
            core_metrics: watch::channel(Bytes::new()).1,
            hour: watch::channel(self.hour.clone()).1,
            metrics: Arc::new(Metrics::new([])),
            clock: Self::time,
        }
    }

    fn time() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_700_000_000)
    }

    pub(crate) fn report(&self) -> Report {
        self.state().report(self.start + self.age)
    }
}

/// The response of a leader with a name, ids, queues and sizes.
fn response() -> ObserveResponse {
    let mut response = serving();
    let process = response.process.as_mut().unwrap();
    process.uptime_ms = 11_040_000;
    process.pid = 12;
    let consensus = response.consensus.as_mut().unwrap();
    consensus.name = "alpha".to_owned();
    consensus.member_id = 0x8e9e_05c5_2164_694d;
    consensus.leader_id = 0x8e9e_05c5_2164_694d;
    consensus.cluster_id = 0xcdf8_1819_4e3a_8c32;
    consensus.term = 2;
    consensus.commit_index = 5_004;
    consensus.applied_index = 5_004;
    consensus.client_urls = vec!["http://0.0.0.0:2379".to_owned()];
    let history = response.history.as_mut().unwrap();
    history.compacted_revision = 2000;
    history.marks = vec![
        TimeMark { unix_ms: 1_000, revision: 1_000 },
        TimeMark { unix_ms: 61_000, revision: 3_000 },
    ];
    history.now_ms = 1_861_000;
    response.disk = Some(Disk {
        logical_bytes: 1_300_000_000,
        physical_bytes: 700_000_000,
        quota_bytes: 8 << 30,
        writable: true,
        last_sync_us: 1_240,
        ballast_bytes: 128 << 20,
        keep_free_bytes: 1 << 30,
        ..Disk::default()
    });
    response.queues = Some(Queues { watchers: 1_200, connections: 3, ..Queues::default() });
    response.memory = Some(Memory { resident_bytes: 212 << 20, limit_bytes: 512 << 20 });
    add_traffic(
        &mut response,
        TrafficNames {
            rule: "client:write=500/1000",
            client: "10.0.0.7",
            method: "Put",
            stage: "sync",
        },
    );
    add_requests(&mut response, "Unavailable");
    response
}

/// Gives the cluster `voters` members named `m0`, `m1`, …, with the responding member as `m0`. The
/// last `down` members have just been killed.
pub(crate) fn members(response: &mut ObserveResponse, voters: u64, down: u64) {
    let consensus = response.consensus.as_mut().unwrap();
    let first = consensus.member_id;
    let is_up = |number: u64| number + down < voters;
    let member = |number: u64| ClusterMember {
        id: first + number,
        name: format!("m{number}"),
        contact_age_ms: (number > 0).then_some(100),
        waits_for: if is_up(number) { "" } else { "a connection: refused" }.to_owned(),
        is_disconnected: Some(!is_up(number)),
        connection_failure: if is_up(number) { "" } else { "refused" }.to_owned(),
        ..ClusterMember::default()
    };
    consensus.members = (0..voters).map(member).collect();
}

/// Adds many reads, few writes, and calls that failed with the gRPC status `code`.
fn add_requests(response: &mut ObserveResponse, code: &str) {
    let rate = |per_minute, half_within_ms, most_within_ms| RequestRate {
        per_minute,
        half_within_ms: Some(half_within_ms),
        most_within_ms,
    };
    response.requests = Some(Requests {
        reads: Some(rate(300_000, 1, Some(8))),
        writes: Some(rate(12, 4, None)),
        failures: vec![Failure { code: code.to_owned(), calls: 1_200 }],
        failed_per_minute: Some(240),
    });
}

#[derive(Clone, Copy)]
struct TrafficNames {
    rule: &'static str,
    client: &'static str,
    /// The method of the slow call. It also serves as the prefix that the client lists.
    method: &'static str,
    /// The stages of the slow call. It also serves as its trace id and its late member.
    stage: &'static str,
}

/// Adds a rate limit that is reached, a trial limit, a busy client and a slow call, with the given
/// names.
fn add_traffic(response: &mut ObserveResponse, names: TrafficNames) {
    let TrafficNames { rule, client, method, stage } = names;
    let rate_rule = |is_trial, used_thousandths| RateRule {
        rule: rule.to_owned(),
        is_trial,
        admitted: 12_345,
        delayed: 67,
        refused: 8,
        used: used_thousandths,
    };
    response.rate_rules = vec![rate_rule(false, 1000), rate_rule(true, 374)];
    let address = client.to_owned();
    response.clients = vec![Client {
        address: address.clone(),
        calls_per_second: 5_000,
        bytes_per_second: 3 << 20,
        calls_under_way: 30,
        calls_waiting: 12,
        calls_refused: 0,
        watchers: 1_200,
        has_lagging_watchers: true,
        listed_prefix: method.to_owned(),
    }];
    response.slow_calls = vec![SlowCall {
        age_ms: 4_200,
        method: method.to_owned(),
        client: address,
        took_ms: 1_200,
        stages: [1_150_000, 200].map(|took_us| Stage { name: stage.to_owned(), took_us }).into(),
        trace_id: stage.to_owned(),
        late_members: vec![stage.to_owned()],
    }];
}

/// A text that injects a script into a page, and control sequences into a terminal, unless it is
/// escaped.
pub(crate) const HOSTILE_TEXT: &str =
    "<script>alert(1)</script>\"'& \u{1b}[31m\n\u{7f}\u{9b}2J\u{202e}";

/// A sample with as many failures as possible, and with [`HOSTILE_TEXT`] in its strings.
pub(crate) fn hostile() -> Sample {
    let mut sample = Sample::with(|response| {
        response.process.as_mut().unwrap().version = HOSTILE_TEXT.to_owned();
        response.consensus.as_mut().unwrap().name = HOSTILE_TEXT.to_owned();
        response.liveness.as_mut().unwrap().operation = HOSTILE_TEXT.to_owned();
        response.operations = vec![LongOperation { name: HOSTILE_TEXT.to_owned(), age_ms: 1 }];
        add_traffic(
            response,
            TrafficNames {
                rule: HOSTILE_TEXT,
                client: HOSTILE_TEXT,
                method: HOSTILE_TEXT,
                stage: HOSTILE_TEXT,
            },
        );
        add_requests(response, HOSTILE_TEXT);
        let member = |id| ClusterMember {
            id,
            name: HOSTILE_TEXT.to_owned(),
            version: HOSTILE_TEXT.to_owned(),
            waits_for: HOSTILE_TEXT.to_owned(),
            ..ClusterMember::default()
        };
        response.consensus.as_mut().unwrap().members = [1, 2].map(member).into();
        let kind = AlarmKind::Nospace.into();
        let cause = AlarmCause::Disk.into();
        response.alarms = vec![RaisedAlarm { member_id: 7, kind, cause }];
    });
    sample.warnings = vec![HOSTILE_TEXT.to_owned(), "x".repeat(300)];
    sample.disk.level = Level::Low;
    let cause =
        CoreError::Refused { code: tonic::Code::Internal, message: HOSTILE_TEXT.to_owned() };
    sample.compaction.last.as_mut().unwrap().outcome = Outcome::Failed(cause);
    sample
}
