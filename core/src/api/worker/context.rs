//! Defines [`Context`], the state that all workers (the threads that serve gRPC) share: the
//! member's identity and settings, its limits and telemetry, and the handles to the replica.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use metastore_domain::cluster::links::{Process, View};
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::stopping::Availability;
use metastore_domain::rejection::AuthError;
use metastore_messages::admin::{Standby, UsageReport};
use metastore_messages::rpcs::Kind;
use metastore_settings::{ConfigError, LogLevel, PortTlsSettings, Settings, Warning};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tonic::Code;

use super::queues::Queues;
use super::read_pools::ReadPools;
use super::read_rounds::ReadRounds;
use super::readiness::Readiness;
use crate::api::auth::Authenticator;
use crate::api::auth::audit::{self, Actor, Refusals};
use crate::api::limits::{Budget, Busiest, Held, Permits, Rates, UnauthenticatedBudget};
use crate::api::standby::{self, Following, TakeOverCalls};
use crate::api::status;
use crate::api::telemetry::abuse::Abuse;
use crate::api::telemetry::measured::Measured;
use crate::api::telemetry::metrics::Metrics;
use crate::api::telemetry::record::CallRecord;
use crate::api::telemetry::slow::SlowCalls;
use crate::api::telemetry::traces::Traces;
use crate::api::transport::{Peer, Peers, member_list};
use crate::api::usage::{self, Usage};
use crate::clock;
use crate::replica::{
    Inbox, LeaseKeeper, MemberState, MemberStatus, Phase, Proposer, Quota, Reader, Role,
};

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
    pub(crate) measured: Measured,
    pub usage: Usage,
    /// The state of copying, if this cluster is a standby: a live copy of another cluster.
    pub following: Following,
    pub take_over: TakeOverCalls,
    pub peers: Peers,
    /// The calls that wait for a lock, or observe an election.
    pub queues: Arc<Queues>,
    /// The leader holds this lock from checking a membership change until the change has an
    /// outcome.
    pub(crate) changing_members: tokio::sync::Mutex<()>,
    pub readiness: Readiness,
    /// Wakes the streams that require a leader, when this member must end them (`dismissal.rs`).
    pub(super) leaderless_signal: Notify,
    /// Wakes all other streams and the connections, when this member sends all its clients to other
    /// members.
    pub(super) shedding_signal: Notify,
    /// The value that [`Self::is_stale`] returns. Calls that wait for events subscribe to it.
    pub(super) is_stale: watch::Sender<bool>,
    pub hooks: Hooks,
    /// The configuration variables that the sidecar sent last. Locked while settings change.
    pub(super) sidecar_variables: Mutex<Option<Variables>>,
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
pub type Reading = Result<(Settings, Vec<Warning>), Vec<ConfigError>>;

/// Callbacks into the main program, which owns the environment and the log.
#[derive(Debug, Clone, Copy)]
pub struct Hooks {
    /// Reads the settings again. If variables are given, they replace the settings file.
    pub read: fn(Option<Variables>) -> Reading,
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
        metrics.durations.set_slow(settings.warnings.apply_duration);
        usage::quotas::apply(&settings.quotas, &replica.status);
        let status = Arc::clone(&replica.status);
        let memory_limit = usize::try_from(status.state().memory_limit).unwrap_or(0);
        let unauthenticated_share = memory.common_share(Held::Unauthenticated);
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

    /// Whether this member is connected to `member`, and got a packet from it within two election
    /// timeouts.
    pub fn is_connected(&self, member: u64) -> bool {
        let timeout_ms = 2 * self.settings().raft.election_timeout.as_millis();
        let since_ms = clock::monotonic_ms() - i64::try_from(timeout_ms).unwrap_or(i64::MAX);
        // The clock starts with the process, so `since_ms` is negative at first. A peer that has
        // never sent a packet has the time 0, and must not count as recent.
        let since_ms = since_ms.max(0);
        let is_active = |peer: Arc<Peer>| peer.is_linked() && peer.heard_at() > since_ms;
        self.peers.get(member).is_some_and(is_active)
    }

    /// Collects the inputs of the rules that decide which processes are accepted as the other
    /// members (`domain/src/cluster/links/`).
    pub fn view(&self) -> View {
        let status = &self.replica.status;
        let settings = self.settings();
        // The index is read before the member list, so that the list is at least as new as the
        // index.
        let index = status.applied_index();
        self.peers.view(Process {
            id: self.identity.member_id,
            boot: self.replica.proposer.boot,
            advertised: settings.member.advertise_peer_urls.clone(),
            keeps_urls: !self.peers.has_new_urls.load(Ordering::Relaxed),
            log_end: status.log_end(),
            list: member_list(&status.members(), index, &settings),
        })
    }

    /// Whether another member leads, as far as this one knows, and cannot be reached.
    pub fn has_lost_leader(&self) -> bool {
        let leader = self.replica.status.leader();
        leader != 0 && leader != self.identity.member_id && !self.is_connected(leader)
    }

    /// Whether this member leads, or knows a leader to which it is connected.
    pub(crate) fn reaches_leader(&self) -> bool {
        self.replica.status.leader() != 0 && !self.has_lost_leader()
    }

    /// Whether a rolling restart may count on this member's vote.
    pub(crate) fn availability(&self) -> Availability {
        let status = &self.replica.status;
        let takes_part = self.reaches_leader() && !status.state().is_behind;
        match status.phase() {
            Phase::Serving if takes_part && status.state().has_caught_up => Availability::Available,
            Phase::Draining if takes_part && status.scale.is_waiting() => Availability::Waiting,
            _ => Availability::Unavailable,
        }
    }

    /// Periodically advances the lease clock of a sole voter, so that leases also expire while its
    /// consensus thread is busy. Never returns.
    pub async fn run_lease_clock(self: Arc<Self>) {
        let timeout = self.settings().raft.election_timeout;
        // Each call lets the clock run for about three times the interval between calls. So a late
        // call does not stop the clock, but a long pause of the whole process does.
        let interval = timeout / 10;
        let span_ms = i64::try_from((timeout / 3).as_millis()).unwrap_or(i64::MAX);
        loop {
            self.replica.leases.keep_running(clock::monotonic_ms(), span_ms);
            sleep(interval).await;
        }
    }

    /// Logs and counts a refusal for a caller's identity or rights. Returns the error to send.
    pub fn refuse(&self, actor: Actor, error: AuthError) -> AuthError {
        let error = self.auth.explain(error);
        let reason = match error {
            AuthError::UserEmpty => "no_user",
            AuthError::InvalidToken | AuthError::OldRevision => "invalid_token",
            AuthError::LoginFailed | AuthError::NoPassword => "login_failed",
            _ => "permission_denied",
        };
        self.telemetry.metrics.auth_refusals.with_label_values(&[reason]).inc();
        self.telemetry.refusals.note(actor, status::auth(error).text);
        error
    }

    /// Returns a warning if auth protects the client port, but the peer port is open to clients or
    /// to everyone. A caller on the peer port can join as a member, and so read all data.
    pub fn peer_port_warning(&self) -> Option<&'static str> {
        let status = &self.replica.status;
        let settings = self.settings();
        let listens_for_peers = settings.expects_peers() || status.members().len() > 1;
        let client = &settings.tls.client;
        let peer = &settings.tls.peer;
        let ca_path =
            |port: &PortTlsSettings| port.trusted_ca_file.as_ref().map(|it| it.path.clone());
        let takes_any_name = peer.allowed_cn.is_empty() && peer.allowed_hostname.is_empty();
        let is_relevant = status.auth().is_enabled() && listens_for_peers;
        if !is_relevant {
            None
        } else if !settings.peers_are_authenticated() {
            Some(
                "auth is on, but the peer port asks for no certificate, so every program that \
                 reaches it can read and change all keys; use only https:// in \
                 METASTORE_LISTEN_PEER_URLS, with METASTORE_PEER_TRUSTED_CA_FILE",
            )
        } else if takes_any_name && ca_path(client) == ca_path(peer) {
            Some(
                "auth is on, but both ports trust the same CA, so a client's certificate is good as \
                 a member's; set METASTORE_PEER_CERT_ALLOWED_CN, or give the members their own CA",
            )
        } else {
            None
        }
    }

    /// The ids of all voters, including this member if it votes.
    pub(crate) fn voter_ids(&self) -> Vec<u64> {
        let members = self.replica.status.members();
        members.iter().filter(|it| !it.is_learner).map(|it| it.id).collect()
    }

    /// The newest entry that this member or another one has applied.
    pub(crate) fn newest_applied_index(&self) -> u64 {
        self.replica.status.applied_index().max(self.peers.newest_applied_index())
    }

    /// The round trip to the most distant other voter.
    fn longest_round_trip(&self) -> Duration {
        let peers = self.voter_ids().into_iter().filter_map(|id| self.peers.get(id));
        peers.map(|peer| peer.shortest_round_trip()).max().unwrap_or_default()
    }

    /// The median duration of the voters' newest log syncs, within which a majority has synced.
    fn quorum_sync(&self) -> Duration {
        let status = &self.replica.status;
        // The voter that is not among the peers is this member.
        let sync_us = |id| self.peers.get(id).map_or(status.last_sync_us(), |peer| peer.sync_us());
        let mut syncs: Vec<_> = self.voter_ids().into_iter().map(sync_us).collect();
        syncs.sort_unstable();
        Duration::from_micros(syncs.get(syncs.len() / 2).copied().unwrap_or_default())
    }

    /// Runs the housekeeping that is due once per second: it updates the admission limits and the
    /// statistics of clients, summarizes refusals, and warns when the peer port becomes
    /// unprotected. Never returns.
    pub async fn run_housekeeping(self: Arc<Self>) {
        let AdmissionControl { rates, permits, busiest, memory, .. } = &self.admission;
        let mut peer_port_was_open = false;
        for second in 1_u64.. {
            sleep(Duration::from_secs(1)).await;
            if second.is_multiple_of(audit::SUMMARY_SECONDS) {
                self.telemetry.refusals.summarize();
            }
            let warning = self.peer_port_warning();
            if !peer_port_was_open && let Some(warning) = warning {
                tracing::warn!("{warning}");
            }
            peer_port_was_open = warning.is_some();
            rates.tidy();
            memory.tick();
            permits.count_second();
            let ReplicaHandles { status, inbox, .. } = &self.replica;
            let is_leader = status.leader() == self.identity.member_id;
            permits.follow_latency(
                self.longest_round_trip(),
                self.quorum_sync(),
                is_leader,
                inbox.scale(),
            );
            busiest.sample(rates);
        }
    }

    /// The effective settings. Some may change while core runs, so a value must not be kept for
    /// long.
    pub fn settings(&self) -> Guard<Arc<Settings>> {
        self.settings.load()
    }

    pub(crate) fn replace_settings(&self, settings: Settings) {
        self.telemetry.metrics.durations.set_slow(settings.warnings.apply_duration);
        self.settings.store(Arc::new(settings));
    }

    /// Records a finished call in the log of slow calls, the metrics and the traces. Open-ended
    /// calls such as watches are not recorded here.
    pub(crate) fn record_call_end(&self, record: &Arc<CallRecord>, code: Code) {
        let took = Duration::from_micros(record.took_us().into());
        let is_slow = record.rpc.rpc.kind == Kind::Unary
            && took > self.settings().warnings.unary_request_duration;
        if is_slow {
            record.note_late_members(&self.replica.status);
            self.telemetry.slow.record(record, code);
        }
        self.measured.note_call(record.rpc.rpc, code, took);
        self.telemetry.metrics.record_stages(record);
        self.telemetry.traces.ended(record, code, is_slow);
    }

    /// Whether this member is a learner that waits for an operator to promote it. This excludes a
    /// learner that replaces a member with lost data, which refuses clients until it is promoted
    /// automatically.
    pub fn serves_as_learner(&self) -> bool {
        let is_this = |member: &Member| member.id == self.identity.member_id;
        let status = &self.replica.status;
        status.role() == Role::Learner
            && status.members().iter().any(|member| is_this(member) && !member.is_joining)
    }

    /// All metrics in the Prometheus text format.
    pub fn metrics_text(&self) -> String {
        let ReplicaHandles { status, leases, quota, .. } = &self.replica;
        self.telemetry.metrics.memory.update(&self.admission.memory);
        let rates = &self.admission.rates;
        let dropped = (self.hooks.dropped_log_lines)();
        let mut text =
            self.telemetry.metrics.render(status, leases, rates, quota.physical_bytes(), dropped);
        // Errors are ignored below, because only an invalid metric name in the code could cause
        // one.
        if let Some(report) = self.public_usage() {
            text += &usage::metrics_text(&report).unwrap_or_default();
        }
        text += &usage::quotas::metrics_text(&usage::quotas::report(status)).unwrap_or_default();
        if let Some(report) = self.standby_report() {
            text += &standby::metrics_text(&report).unwrap_or_default();
        }
        text
    }

    /// The status of the standby, or `None` if this cluster is a primary.
    pub(crate) fn standby_report(&self) -> Option<Standby> {
        self.following.report(&self.replica.status, self.settings().follow.forward)
    }

    /// The usage by key prefix, reduced to the prefixes that an unauthenticated caller may see.
    /// `None` unless the usage is measured periodically.
    pub(crate) fn public_usage(&self) -> Option<UsageReport> {
        self.usage.public_report(self.public_depth()?)
    }

    /// The levels of prefixes that a caller without a user may see; `None` unless the usage is
    /// measured periodically.
    pub(crate) fn public_depth(&self) -> Option<u32> {
        let status = &self.replica.status;
        let settings = self.settings();
        if settings.usage.interval.is_zero() {
            return None;
        }
        // Until this member has caught up, assume that auth is on: it may have been enabled while
        // the member was down.
        let requires_users = status.auth().is_enabled() || !status.state().has_caught_up;
        Some(settings.usage.public_depth(&settings.tls.client, requires_users))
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

/// How far the disk space of compacted history has been freed. The thread `reclaim` frees it.
#[derive(Debug)]
pub struct Reclaim {
    /// The highest revision for which a physical compaction is waiting. Core starts to free the
    /// space up to this revision at once, even if the gain is small. It is -1 until the first
    /// physical compaction.
    pub wanted: AtomicI64,
    /// The number of defragmentations that clients have asked for.
    pub defragmentations: AtomicU64,
    pub done: watch::Receiver<Freed>,
}

/// The space of compacted history that has been freed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Freed {
    /// The space has been freed up to this revision.
    pub revision: i64,
    /// This many of [`Reclaim::defragmentations`] are finished.
    pub defragmentations: u64,
    /// The disk was too full to free more. Core tries again each second.
    pub lacks_space: bool,
}

impl Reclaim {
    pub fn new(done: watch::Receiver<Freed>) -> Self {
        Self { wanted: AtomicI64::new(-1), defragmentations: AtomicU64::new(0), done }
    }

    /// Like [`Self::wait`], but frees all space of compacted history and deleted rows, whatever
    /// that costs. Requests that arrive during a run share the next run.
    pub async fn defragment(&self) -> bool {
        let number = self.defragmentations.fetch_add(1, Ordering::AcqRel) + 1;
        let is_over = |it: &Freed| it.defragmentations >= number || it.lacks_space;
        self.done.clone().wait_for(is_over).await.is_ok()
    }

    /// Waits until the history up to `revision` has been freed, as far as that is worthwhile. Also
    /// returns if the disk is too full to free space, because the wait might otherwise never end.
    /// Returns `false` if the member is stopping.
    pub async fn wait(&self, revision: i64) -> bool {
        self.wanted.fetch_max(revision, Ordering::AcqRel);
        self.done.clone().wait_for(|it| it.revision >= revision || it.lacks_space).await.is_ok()
    }
}

#[derive(Debug, Clone)]
pub struct Identity {
    pub cluster_id: u64,
    pub member_id: u64,
}
