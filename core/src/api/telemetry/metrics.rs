//! Defines and renders core's Prometheus metrics. A metric that has the same meaning as in etcd
//! also has etcd's name; docs/reference/metrics.md lists the etcd metrics that are missing.
//!
//! Some groups of metrics have their own files: `durations.rs`, `traces/chosen.rs`, and the files
//! named `*_metrics.rs`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use metastore_messages::admin::TransferReason;
use parking_lot::Mutex;
use prometheus::{
    Encoder, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry,
    TextEncoder,
};

use super::durations::Durations;
use super::memory_metrics::MemoryMetrics;
use super::peer_metrics::PeerMetrics;
use super::process_metrics::ProcessMetrics;
use super::record::{CallRecord, Stage};
use super::register::{Register, Registered, advance};
use super::rpc_metrics::RpcMetrics;
use super::store_metrics::StoreMetrics;
use super::tls_metrics::TlsMetrics;
use super::traces::SpanCounts;
use crate::api::limits::{Rates, RuleUse};
use crate::api::version;
use crate::replica::{LeaseKeeper, MemberStatus, Role};

/// Counters that other files increment, and gauges that are read from [`MemberStatus`] at each
/// scrape.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    pub rpcs: &'static [RpcMetrics],
    pub durations: Durations,
    pub store: StoreMetrics,
    pub memory: MemoryMetrics,
    pub events: IntCounter,
    pub proposals_failed: IntCounter,
    pub read_indexes_failed: IntCounter,
    pub read_indexes_slow: IntCounter,
    pub leases_renewed: IntCounter,
    pub forwarded_writes: IntCounter,
    pub received_bytes: IntCounter,
    pub auth_refusals: IntCounterVec,
    pub auth_tokens_evicted: IntCounter,
    pub voluntary_transfers: IntCounterVec,
    pub log_sync: Histogram,
    pub store_write: Histogram,
    health_success: IntCounter,
    health_failures: IntCounter,
    last_check_results: IntGaugeVec,
    check_counts: IntCounterVec,
    rate_limits: IntCounterVec,
    dropped_log_lines: IntCounter,
    pub spans: SpanCounts,
    pub peers: PeerMetrics,
    /// One histogram per stage of a call, in the order of [`Stage::ALL`]. Empty unless
    /// `METASTORE_METRICS` is `extensive`.
    stages: Vec<Histogram>,
    /// Locked while the metrics are rendered. Rendering resets and refills `rate_limits`, so two
    /// concurrent scrapes would count each rule twice.
    gauges: Mutex<Gauges>,
}

/// The metrics that are copied from the state of the member at each scrape. A few are counters.
#[derive(Debug)]
struct Gauges {
    has_leader: IntGauge,
    is_leader: IntGauge,
    is_learner: IntGauge,
    leader_changes: IntCounter,
    leases: IntGauge,
    leases_granted: IntCounter,
    leases_revoked: IntCounter,
    commit_index: IntGauge,
    applied_index: IntGauge,
    last_index: IntGauge,
    last_term: IntGauge,
    pending: IntGauge,
    total_bytes: IntGauge,
    in_use_bytes: IntGauge,
    quota_bytes: IntGauge,
    keys: IntGauge,
    revision: IntGauge,
    compacted: IntGauge,
    watch_streams: IntGauge,
    watchers: IntGauge,
    slow_watchers: IntGauge,
    physical_bytes: IntGauge,
    connections: IntGauge,
    connections_max: IntGauge,
    wrong_rows_replaced: IntGauge,
    is_damaged: IntGauge,
    set_aside_at: IntGauge,
    auth: AuthGauges,
}

impl Metrics {
    /// `is_extensive` adds histograms of the duration of calls, as etcd's `--metrics=extensive`
    /// does.
    pub fn new(is_extensive: bool, member_id: u64) -> Registered<Arc<Self>> {
        let register = Register::default();
        register.0.register(Box::new(ProcessMetrics::new()?))?;
        register.0.register(Box::new(TlsMetrics::new()?))?;
        let id = format!("{member_id:x}");
        register_identity(&register, &id)?;
        let counter = |name, help| register.counter(name, help);
        let sent_bytes = counter(
            "etcd_network_client_grpc_sent_bytes_total",
            "Bytes of gRPC messages to clients.",
        )?;
        Ok(Arc::new(Self {
            rpcs: RpcMetrics::all(&register, is_extensive, &sent_bytes)?,
            durations: Durations::new(&register)?,
            store: StoreMetrics::new(&register)?,
            memory: MemoryMetrics::new(&register)?,
            events: counter("etcd_debugging_mvcc_events_total", "Events sent to watchers.")?,
            proposals_failed: counter(
                "etcd_server_proposals_failed_total",
                "Proposals that got no outcome in time.",
            )?,
            read_indexes_failed: counter(
                "etcd_server_read_indexes_failed_total",
                "Requests for a read index that failed because the member was stopping.",
            )?,
            read_indexes_slow: counter(
                "etcd_server_slow_read_indexes_total",
                "Linearizable reads that timed out while they waited for the leader's commit index.",
            )?,
            leases_renewed: counter("etcd_debugging_lease_renewed_total", "Leases renewed.")?,
            forwarded_writes: counter(
                "metastore_standby_forwarded_writes_total",
                "Writes that this member has sent to the source of its standby.",
            )?,
            received_bytes: counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes of gRPC messages from clients.",
            )?,
            log_sync: register
                .seconds("etcd_disk_wal_fsync_duration_seconds", "Duration of raft log syncs.")?,
            store_write: register.seconds(
                "etcd_disk_backend_commit_duration_seconds",
                "Duration of writes of applied commands to the store.",
            )?,
            health_success: counter("etcd_server_health_success", "Passed /health checks.")?,
            health_failures: counter("etcd_server_health_failures", "Failed /health checks.")?,
            last_check_results: register.gauges(
                "etcd_server_healthcheck",
                "Result of each check when it was last requested: 1 if it passed.",
                &["type", "name"],
            )?,
            check_counts: register.counters(
                "etcd_server_healthchecks_total",
                "Checks that were requested, by their result.",
                &["type", "name", "status"],
            )?,
            auth_refusals: auth_refusals(&register)?,
            auth_tokens_evicted: auth_tokens_evicted(&register)?,
            voluntary_transfers: voluntary_transfers(&register)?,
            rate_limits: rate_limits(&register)?,
            dropped_log_lines: dropped_log_lines(&register)?,
            peers: PeerMetrics::new(&register, &id)?,
            spans: SpanCounts::new(&register)?,
            stages: if is_extensive { stages(&register)? } else { Vec::new() },
            gauges: Mutex::new(Gauges::new(&register)?),
            registry: register.0,
        }))
    }

    /// Finds the RPC for a request path of the form `/service/Method`.
    pub fn find(&self, path: &str) -> Option<&'static RpcMetrics> {
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        self.rpcs
            .iter()
            .find(|it| it.definition.method == method && it.definition.service == service)
    }

    /// Records how long a call took in each stage, if `METASTORE_METRICS` is `extensive`.
    pub fn record_stages(&self, record: &CallRecord) {
        if !self.stages.is_empty() {
            for span in record.spans() {
                if let Some(histogram) = self.stages.get(span.stage as usize) {
                    histogram.observe((span.to - span.from) as f64 / 1e6);
                }
            }
        }
    }

    /// Copies the counts of the rate limits into the metric, and drops the series of removed rules.
    fn update_rates(&self, rates: &Rates) {
        self.rate_limits.reset();
        for RuleUse { name, is_trial, counts, .. } in rates.uses() {
            let trial = is_trial.to_string();
            let outcomes = [
                ("admitted", counts.within_limit),
                ("delayed", counts.delayed),
                ("refused", counts.refused),
            ];
            for (outcome, calls) in outcomes {
                self.rate_limits.with_label_values(&[&*name, &*trial, outcome]).inc_by(calls);
            }
        }
    }

    /// Counts a response to `/health`.
    pub fn record_health(&self, is_healthy: bool) {
        let counter = if is_healthy { &self.health_success } else { &self.health_failures };
        counter.inc();
    }

    /// Records the result of one check of a probe (`livez` or `readyz`).
    pub fn record_check(&self, probe: &str, check: &str, has_passed: bool) {
        let status = if has_passed { "success" } else { "error" };
        self.last_check_results.with_label_values(&[probe, check]).set(has_passed.into());
        self.check_counts.with_label_values(&[probe, check, status]).inc();
    }

    /// All metrics in the Prometheus text format. `physical_bytes` is the size of the store's
    /// files.
    pub fn render(
        &self,
        status: &MemberStatus,
        leases: &LeaseKeeper,
        rates: &Rates,
        physical_bytes: i64,
        dropped_log_lines: u64,
    ) -> String {
        let gauges = self.gauges.lock();
        gauges.update(status, leases);
        self.store.update(status);
        self.update_rates(rates);
        gauges.physical_bytes.set(physical_bytes);
        advance(&self.dropped_log_lines, dropped_log_lines);
        let mut out = Vec::new();
        let families = self.registry.gather();
        if let Err(error) = TextEncoder::new().encode(&families, &mut out) {
            tracing::warn!(%error, "cannot encode the metrics");
        }
        String::from_utf8(out).unwrap_or_default()
    }
}

fn dropped_log_lines(register: &Register) -> Registered<IntCounter> {
    let help = "Log lines that were dropped because an output failed or was not read in time.";
    register.counter("metastore_log_lines_dropped_total", help)
}

/// Registers the constant gauges whose labels carry the versions and the member's id.
fn register_identity(register: &Register, id: &str) -> Registered<()> {
    let own = env!("CARGO_PKG_VERSION");
    register.text("metastore_build_info", "Version of this program.", "version", own)?;
    let help = "Version of etcd whose API is served.";
    register.text("etcd_server_version", help, "server_version", version::SERVER)?;
    let help = "Version of etcd that all members can work with.";
    register.text("etcd_cluster_version", help, "cluster_version", version::CLUSTER)?;
    register.text("etcd_server_id", "Id of this member.", "server_id", id)
}

fn auth_refusals(register: &Register) -> Registered<IntCounterVec> {
    let help = "Calls, logins and watchers that were refused for their identity or their rights.";
    register.counters("metastore_auth_refusals_total", help, &["reason"])
}

fn voluntary_transfers(register: &Register) -> Registered<IntCounterVec> {
    let name = "metastore_voluntary_leader_transfers_total";
    let help = "Voluntary leadership transfers that this member has begun, by their reason.";
    let counters = register.counters(name, help, &["reason"])?;
    // Prometheus sees the first increase only if the series has existed before.
    for reason in TransferReason::KNOWN {
        counters.with_label_values(&[reason.label()]);
    }
    Ok(counters)
}

fn auth_tokens_evicted(register: &Register) -> Registered<IntCounter> {
    let help = "Simple tokens that logins at this member have ended because of a limit.";
    register.counter("metastore_auth_tokens_evicted_total", help)
}

fn rate_limits(register: &Register) -> Registered<IntCounterVec> {
    register.counters(
        "metastore_rate_limit_calls_total",
        "Calls under each rate limit: admitted at once, delayed, or refused. The rules of the trial \
         only count.",
        &["rule", "trial", "outcome"],
    )
}

fn stages(register: &Register) -> Registered<Vec<Histogram>> {
    let help = "Duration of each stage of calls.";
    let opts = Register::durations("metastore_call_stage_seconds", help)?;
    let all = register.add(HistogramVec::new(opts, &["stage"]))?;
    Ok(Stage::ALL.map(|stage| all.with_label_values(&[stage.name()])).to_vec())
}

impl Gauges {
    fn new(register: &Register) -> Registered<Self> {
        let gauge = |name, help| register.gauge(name, help);
        Ok(Self {
            has_leader: gauge("etcd_server_has_leader", "1 if this member knows a leader.")?,
            is_leader: gauge("etcd_server_is_leader", "1 if this member is the leader.")?,
            is_learner: gauge("etcd_server_is_learner", "1 if this member is a learner.")?,
            leader_changes: register.counter(
                "etcd_server_leader_changes_seen_total",
                "Changes of the leader that this member has seen.",
            )?,
            leases: gauge("metastore_leases", "Leases that exist.")?,
            leases_granted: register
                .counter("etcd_debugging_lease_granted_total", "Leases granted.")?,
            leases_revoked: register.counter(
                "etcd_debugging_lease_revoked_total",
                "Leases revoked, by clients or because they had run out.",
            )?,
            commit_index: gauge(
                "etcd_server_proposals_committed_total",
                "Index of the newest committed log entry.",
            )?,
            applied_index: gauge(
                "etcd_server_proposals_applied_total",
                "Index of the newest applied log entry.",
            )?,
            last_index: gauge(
                "metastore_raft_last_index",
                "Index of the newest entry in the raft log, also if it is not committed.",
            )?,
            last_term: gauge("metastore_raft_last_term", "Term of the newest raft log entry.")?,
            pending: gauge("etcd_server_proposals_pending", "Proposals without an outcome yet.")?,
            total_bytes: gauge(
                "etcd_mvcc_db_total_size_in_bytes",
                "Bytes of live keys and kept history.",
            )?,
            in_use_bytes: gauge(
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Equals etcd_mvcc_db_total_size_in_bytes: the store has no free pages.",
            )?,
            quota_bytes: gauge(
                "etcd_server_quota_backend_bytes",
                "Effective quota, in bytes; negative if there is none.",
            )?,
            keys: gauge("etcd_debugging_mvcc_keys_total", "Live keys.")?,
            revision: gauge("etcd_debugging_mvcc_current_revision", "Newest revision.")?,
            compacted: gauge("etcd_debugging_mvcc_compact_revision", "Compacted revision.")?,
            watch_streams: gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.")?,
            watchers: gauge("etcd_debugging_mvcc_watcher_total", "Watchers.")?,
            slow_watchers: gauge(
                "etcd_debugging_mvcc_slow_watcher_total",
                "Watchers that lag behind the newest revision.",
            )?,
            auth: AuthGauges::new(register)?,
            physical_bytes: gauge("metastore_physical_bytes", "Bytes of the store's files.")?,
            connections: gauge("metastore_connections", "Open client connections.")?,
            connections_max: gauge("metastore_connections_max", "Limit of client connections.")?,
            set_aside_at: gauge(
                "metastore_data_set_aside_timestamp_seconds",
                "When this pod set aside the oldest data that it still keeps; 0 if it keeps none.",
            )?,
            wrong_rows_replaced: gauge(
                "metastore_wrong_rows_replaced",
                "1 if this member has started from a snapshot, because its data was damaged or differed from the majority's.",
            )?,
            is_damaged: gauge(
                "metastore_files_damaged",
                "1 if a block of this member's files is damaged, and no snapshot has replaced them yet.",
            )?,
        })
    }

    fn update(&self, status: &MemberStatus, leases: &LeaseKeeper) {
        let int = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.has_leader.set(i64::from(status.leader() != 0));
        self.is_leader.set(i64::from(status.role() == Role::Leader));
        self.is_learner.set(i64::from(status.role() == Role::Learner));
        advance(&self.leader_changes, status.state().leader_changes);
        self.leases.set(count(leases.count()));
        advance(&self.leases_granted, leases.grants.load(Ordering::Relaxed));
        advance(&self.leases_revoked, leases.revocations.load(Ordering::Relaxed));
        self.commit_index.set(int(status.commit_index()));
        self.applied_index.set(int(status.applied_index()));
        let (last_term, last_index) = status.log_end();
        self.last_term.set(int(last_term));
        self.last_index.set(int(last_index));
        self.pending.set(count(status.pending_proposals.load(Ordering::Relaxed)));
        let bytes = status.size_bytes();
        self.total_bytes.set(bytes);
        self.in_use_bytes.set(bytes);
        self.quota_bytes.set(status.quota_bytes());
        self.keys.set(status.keys());
        self.revision.set(status.visible_revision());
        self.compacted.set(status.compacted());
        self.watch_streams.set(count(status.watch_streams.load(Ordering::Relaxed)));
        self.watchers.set(count(status.watchers.load(Ordering::Relaxed)));
        self.slow_watchers.set(count(status.lagging_watchers.load(Ordering::Relaxed)));
        self.connections_max.set(count(status.connections_max.load(Ordering::Relaxed)));
        self.connections.set(count(status.connections.load(Ordering::Relaxed)));
        self.set_aside_at.set(status.scale.get().set_aside_at.unwrap_or(0).cast_signed());
        self.auth.update(status);
        self.wrong_rows_replaced.set(i64::from(status.state().was_different));
        self.is_damaged.set(i64::from(status.state().damage.is_some()));
    }
}

#[derive(Debug)]
struct AuthGauges {
    is_enabled: IntGauge,
    revision: IntGauge,
    tokens: IntGauge,
}

impl AuthGauges {
    fn new(register: &Register) -> Registered<Self> {
        let gauge = |name, help| register.gauge(name, help);
        Ok(Self {
            is_enabled: gauge("metastore_auth_enabled", "1 if every client needs a user.")?,
            revision: gauge("etcd_debugging_auth_revision", "Revision of users and roles.")?,
            tokens: gauge("metastore_auth_tokens", "Valid simple tokens.")?,
        })
    }

    fn update(&self, status: &MemberStatus) {
        let switch = status.auth().switch();
        self.is_enabled.set(switch.is_enabled.into());
        self.revision.set(switch.revision.cast_signed());
        self.tokens.set(status.tokens().try_into().unwrap_or(i64::MAX));
    }
}
