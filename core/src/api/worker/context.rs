//! Defines [`Context`], the state that all workers (the threads that serve gRPC) share: the
//! member's identity and settings, its limits and telemetry, and the handles to the replica.
//!
//! Other files of this folder add methods to it: `connectivity.rs` describes this member's place in
//! the cluster, `periodic.rs` contains background tasks, and `reporting.rs` feeds logs and metrics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use metastore_settings::{ConfigError, LogLevel, Settings, Warning};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::queues::Queues;
use super::read_pools::ReadPools;
use super::read_rounds::ReadRounds;
use super::readiness::Readiness;
use super::reclaim::Reclaim;
use crate::api::auth::Authenticator;
use crate::api::auth::audit::Refusals;
use crate::api::limits::{
    Budget, Busiest, Claims, MemoryKind, Permits, Rates, UnauthenticatedBudget,
};
use crate::api::standby::Following;
use crate::api::take_over_calls::TakeOverCalls;
use crate::api::telemetry::abuse::Abuse;
use crate::api::telemetry::measured::Measured;
use crate::api::telemetry::metrics::Metrics;
use crate::api::telemetry::slow::SlowCalls;
use crate::api::telemetry::traces::Traces;
use crate::api::transport::Peers;
use crate::api::usage::{self, Usage};
use crate::replica::{Inbox, LeaseKeeper, MemberState, MemberStatus, Proposer, Quota, Reader};

/// By how much a message may exceed `METASTORE_MAX_REQUEST_BYTES`, as in etcd.
pub const MESSAGE_OVERHEAD: usize = 512 << 10;

#[derive(Debug)]
pub struct Context {
    pub identity: Identity,
    settings: ArcSwap<Settings>,
    pub replica: ReplicaHandles,
    pub auth: Arc<Authenticator>,
    pub admission: AdmissionControl,
    pub telemetry: Telemetry,
    /// This member's measurements of its own health during the last minute.
    pub(crate) measured: Measured,
    /// The space that the keys use, by prefix.
    pub usage: Usage,
    /// The state of copying, if this cluster is a standby: a live copy of another cluster.
    pub following: Following,
    /// The operator's requests that this standby replace its source.
    pub take_over: TakeOverCalls,
    pub peers: Peers,
    /// The calls that wait for a lock, or observe an election.
    pub queues: Arc<Queues>,
    /// The leader holds this lock from checking a membership change until the change has an
    /// outcome.
    pub(crate) changing_members: tokio::sync::Mutex<()>,
    /// Whether this member can serve clients.
    pub readiness: Readiness,
    /// Wakes the streams that require a leader, when this member must end them (`dismissal.rs`).
    pub(super) leaderless_signal: Notify,
    /// Wakes all other streams and the connections, when this member sends all its clients to other
    /// members.
    pub(super) shedding_signal: Notify,
    /// Whether this member of a standby has stopped receiving its source's revisions. Calls that
    /// wait for events subscribe to it.
    pub(super) is_stale: watch::Sender<bool>,
    pub hooks: Hooks,
    /// The configuration variables that the sidecar sent last. Locked while settings change.
    pub(super) sidecar_variables: Mutex<Option<Variables>>,
}

#[derive(Debug, Clone)]
pub struct Identity {
    pub cluster_id: u64,
    pub member_id: u64,
}

/// Handles through which other threads use the replica.
#[derive(Debug)]
pub struct ReplicaHandles {
    pub proposer: Proposer,
    pub status: Arc<MemberStatus>,
    pub inbox: Arc<Inbox>,
    pub leases: Arc<LeaseKeeper>,
    pub quota: Arc<Quota>,
    pub reader: Reader,
    /// Linearizable reads that wait.
    pub reads: ReadRounds,
    pub reclaim: Reclaim,
}

/// The limits on the memory, the threads and the proposal queue that clients may use.
#[derive(Debug)]
pub struct AdmissionControl {
    pub read_pools: Arc<ReadPools>,
    pub memory: Arc<Budget>,
    pub unauthenticated: Arc<UnauthenticatedBudget>,
    pub rates: Rates,
    pub permits: Arc<Permits>,
    pub busiest: Busiest,
    pub claims: Claims,
}

/// Where calls are counted, logged and traced.
#[derive(Debug)]
pub struct Telemetry {
    pub metrics: Arc<Metrics>,
    pub abuse: Abuse,
    pub refusals: Refusals,
    pub slow: SlowCalls,
    pub traces: Traces,
}

impl Telemetry {
    /// Counts and logs a stream or connection that is reset because its client does not read.
    pub fn note_stall(&self, client: SocketAddr) {
        self.metrics.memory.stalled_resets.inc();
        self.abuse.log(client, "it does not read its responses, and other calls need their memory");
    }
}

/// The names and values of configuration variables.
pub type Variables = Vec<(String, String)>;

/// The result of reading the settings: the settings with their warnings, or all errors.
pub type SettingsResult = Result<(Settings, Vec<Warning>), Vec<ConfigError>>;

/// Callbacks into the main program, which owns the environment and the log.
#[derive(Debug, Clone, Copy)]
pub struct Hooks {
    /// Reads the settings again. If variables are given, they replace the settings file.
    pub read: fn(Option<Variables>) -> SettingsResult,
    pub log_level: fn(LogLevel),
    /// Called with the current revision once the raft log has been replayed.
    pub replayed: fn(i64),
    /// Writes the buffered log lines before the process ends.
    pub flush_log: fn(),
    pub dropped_log_lines: fn() -> u64,
}

/// The arguments of [`Context::new`].
#[derive(Debug)]
pub struct Parts {
    pub identity: Identity,
    pub settings: Settings,
    pub hooks: Hooks,
    pub replica: ReplicaHandles,
    pub auth: Arc<Authenticator>,
    pub metrics: Arc<Metrics>,
    pub traces: Traces,
    pub memory: Arc<Budget>,
}

impl Context {
    pub fn new(parts: Parts) -> Self {
        let Parts { identity, settings, hooks, replica, auth, metrics, traces, memory } = parts;
        metrics.durations.set_slow_threshold(settings.warnings.apply_duration);
        usage::quotas::apply(&settings.quotas, &replica.status);
        let status = Arc::clone(&replica.status);
        let memory_limit = usize::try_from(status.state().memory_limit).unwrap_or(0);
        let unauthenticated_share = memory.common_share(MemoryKind::Unauthenticated);
        let has_auth = move || status.auth().is_enabled();
        let admission = AdmissionControl {
            read_pools: Arc::default(),
            unauthenticated: UnauthenticatedBudget::new(
                memory_limit,
                unauthenticated_share,
                has_auth,
            ),
            memory,
            rates: Rates::new(&settings.rates),
            permits: Arc::default(),
            busiest: Busiest::default(),
            claims: Claims::default(),
        };
        let telemetry = Telemetry {
            metrics,
            abuse: Abuse::default(),
            refusals: Refusals::default(),
            slow: SlowCalls::default(),
            traces,
        };
        Self {
            identity,
            replica,
            auth,
            admission,
            telemetry,
            measured: Measured::default(),
            usage: Usage::default(),
            following: Following::default(),
            take_over: TakeOverCalls::default(),
            peers: Peers::default(),
            queues: Arc::default(),
            changing_members: tokio::sync::Mutex::default(),
            leaderless_signal: Notify::new(),
            shedding_signal: Notify::new(),
            is_stale: watch::Sender::default(),
            readiness: Readiness::new(settings.raft.election_timeout),
            hooks,
            sidecar_variables: Mutex::default(),
            settings: ArcSwap::from_pointee(settings),
        }
    }

    /// The effective settings. Some may change while core runs, so a value must not be kept for
    /// long.
    pub fn settings(&self) -> Guard<Arc<Settings>> {
        self.settings.load()
    }

    pub(crate) fn replace_settings(&self, settings: Settings) {
        self.telemetry.metrics.durations.set_slow_threshold(settings.warnings.apply_duration);
        self.settings.store(Arc::new(settings));
    }

    /// Waits until `holds` returns true. It is evaluated again whenever [`MemberStatus::changed`]
    /// completes.
    pub async fn until(&self, holds: impl Fn(&MemberState) -> bool) {
        loop {
            let changed = self.replica.status.changed();
            if holds(&self.replica.status.state()) {
                return;
            }
            changed.await;
        }
    }

    /// How long a request may wait for consensus: as in etcd, 5 s and two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.settings().raft.election_timeout
    }

    /// The longest message that is accepted from a client, in bytes.
    pub fn max_message_bytes(&self) -> usize {
        self.settings().limits.max_request_bytes + MESSAGE_OVERHEAD
    }

    /// The shortest time to live of a lease, in seconds: one and a half election timeouts, rounded
    /// up.
    pub fn min_lease_ttl(&self) -> i64 {
        let millis = self.settings().raft.election_timeout.as_millis() * 3 / 2;
        i64::try_from(millis.div_ceil(1000)).unwrap_or(i64::MAX)
    }
}
