//! The data types of the status report. `/report.json` returns them as JSON, so the names of the
//! fields must not change.
//!
//! Ids are hexadecimal strings, as etcdctl prints them, because many programs read JSON numbers
//! with only 53 bits of precision. An unknown value is `null`. If core stops responding, the report
//! keeps core's last values, and `heard` gives their age.

use metastore_messages::admin::{PrefixQuota, UsageReport};
use serde::{Deserialize, Serialize};

use super::may_stop::MayStop;
use crate::findings::Finding;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The time of the report, RFC 3339.
    pub at: String,
    /// Whether the probe `health` succeeds.
    pub healthy: bool,
    /// Why the probe `health` fails.
    pub reason: Option<String>,
    /// startup, liveness, readiness, health.
    pub probes: Vec<Probe>,
    pub checks: Vec<Check>,
    pub heard: Heard,
    pub core: Option<Core>,
    pub member: Option<Member>,
    pub history: Option<History>,
    pub compaction: Compaction,
    pub disk: Disk,
    pub database: Option<Database>,
    /// The key prefixes that use the most space; `null` before core's first scan.
    pub usage: Option<UsageReport>,
    pub work: Option<Work>,
    /// `null` if core does not report its memory.
    pub memory: Option<Memory>,
    /// All members of the cluster, including this one. Empty if core does not report them.
    pub cluster: Vec<ClusterMember>,
    /// `null` if core does not report the members.
    pub quorum: Option<Quorum>,
    /// `null` if core does not report its requests.
    pub requests: Option<Requests>,
    /// Quotas by prefix; trial quotas come last.
    pub quotas: Vec<PrefixQuota>,
    /// Rate limits; trial limits come last.
    pub limits: Vec<Limit>,
    /// The busiest clients: by calls, by bytes, by calls in flight, or by watchers.
    pub clients: Vec<Client>,
    /// The newest first.
    pub slow_calls: Vec<SlowCall>,
    /// The ports that have TLS.
    pub tls: Vec<TlsPort>,
    /// `null` if backups are off.
    pub backup: Option<Backup>,
    /// `null` unless the cluster is a standby.
    pub standby: Option<Standby>,
    pub alarms: Vec<Alarm>,
    /// What is wrong at any member, with each cause listed before its symptoms.
    pub findings: Vec<Finding>,
    /// Whether this member can be stopped safely; `null` if core's decision is unknown here.
    pub may_stop: Option<MayStop>,
    /// Advice about the settings and the machine, one sentence each.
    pub advice: Vec<String>,
    /// Findings for which no probe fails, one sentence each. Advice on settings comes last.
    pub warnings: Vec<String>,
    /// The most recent events of each kind since the sidecar started, the newest first.
    pub events: Vec<Event>,
    pub sidecar: Sidecar,
    pub last_hour: Hour,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// RFC 3339.
    pub at: String,
    pub age_ms: u64,
    /// election, transfer, alarm, refusal, backup or restart.
    pub kind: String,
    pub is_trouble: bool,
    pub text: String,
}

/// The state of a standby, which is a live copy of another cluster, its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    pub source_cluster_id: String,
    /// The source's revision in its last response.
    pub source_revision: Option<i64>,
    pub lag_revisions: u64,
    pub lag_ms: u64,
    /// Why the standby has stopped following the source, so that it needs a new copy; `null` if it
    /// has not stopped.
    pub stopped: Option<String>,
    /// The standby's background tasks that fail at this member.
    /// The warnings contain the reasons.
    pub failing: Vec<String>,
    /// The result of the last comparison of HashKV with the source; `null` before the first.
    pub hashes_agree: Option<bool>,
    pub compared_revision: Option<i64>,
    /// This member forwards writes to the source.
    pub forwards: bool,
    pub taking_over: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub url: String,
    pub encrypted: bool,
    pub interval_ms: u64,
    /// The time between uploads of the log; 0 if the log is not uploaded.
    pub log_interval_ms: u64,
    /// Whether the sidecar has listed the object store. Until then, the fields below are not known.
    pub is_listed: bool,
    pub is_uploader: bool,
    /// The name of the member that uploads.
    pub uploader: Option<String>,
    /// Whether this member makes a backup now.
    pub is_running: bool,
    pub is_late: bool,
    pub backup_age_ms: Option<u64>,
    /// Every write that is older than this age is in the object store.
    pub log_age_ms: Option<u64>,
    pub verified_age_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsPort {
    /// client or peer.
    pub port: String,
    /// Why core could not reload the port's TLS files; `null` if the files on disk are in use.
    pub reload_failure: Option<String>,
    pub expiries: Vec<Expiry>,
}

/// The earliest time at which a certificate in a file expires, or a revocation list in the file is
/// due for its next update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The variable that names the file, in lower case and without `METASTORE_`, such as
    /// `cert_file`.
    pub file: String,
    /// RFC 3339.
    pub at: String,
    /// Negative if the time has passed.
    pub left_seconds: i64,
}

/// The voting members, as this member sees them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    pub voters: usize,
    /// The names of the voters that this member has no contact with.
    pub unreachable: Vec<String>,
}

/// A member of the cluster, as the reporting member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMember {
    pub name: String,
    pub id: String,
    /// leader, voter, learner, or not started.
    pub role: String,
    /// The number of committed log entries that the member lacks, according to the leader.
    pub lag: Option<u64>,
    /// The time since the reporting member last heard from the member; `null` in the reporting
    /// member's own entry.
    pub contact_age_ms: Option<u64>,
    /// The version of core.
    pub version: Option<String>,
    /// What the member waits for; `null` if it does not wait.
    pub waits_for: Option<String>,
    /// Why the reporting member cannot connect to the member; `null` if they are connected.
    pub connection_failure: Option<String>,
    /// The duration of the newest sync of its log.
    pub sync_us: Option<u64>,
    /// The round-trip time of the newest ping from the reporting member to the member.
    pub round_trip_us: Option<u64>,
    pub applied_index: Option<u64>,
    /// Whether a finding about this member is a problem.
    pub has_problem: bool,
}

/// Statistics of the recent client requests to this member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// Reads and writes are measured over the last minute.
    pub reads: RequestRate,
    pub writes: RequestRate,
    /// The calls that failed in the last five minutes.
    pub failures: Vec<Failure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRate {
    pub per_minute: u64,
    /// The median latency; `null` if there were no requests, or if it exceeds 8 s.
    pub half_within_ms: Option<u64>,
    /// The 99th percentile of the latency; `null` in the same cases.
    pub most_within_ms: Option<u64>,
}

/// Calls that have failed with the same code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The name of the gRPC status code.
    pub code: String,
    pub calls: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub name: String,
    pub passes: bool,
    pub reason: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Check {
    pub name: String,
    /// What is true when the check succeeds.
    pub meaning: String,
    pub status: Status,
    pub reason: Option<String>,
    /// The probes that fail when the check fails.
    pub probes: Vec<String>,
    pub reading: Option<Reading>,
    /// The age of the information behind the check.
    pub age_ms: Option<u64>,
}

/// A measured number and its limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reading {
    pub value: f64,
    pub threshold: f64,
    pub unit: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Ok,
    Failed,
    /// Core did not report the fact, or its response is stale.
    Unknown,
}

/// How recently the sidecar has heard from core, and so how current core's values are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heard {
    /// The age of core's newest response; `null` before the first.
    pub age_ms: Option<u64>,
    /// Whether that response is new enough for the probes.
    pub is_current: bool,
    /// Why the newest call to core got no response; `null` if core responded.
    pub silence: Option<String>,
}

/// Core's process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Core {
    pub version: String,
    /// Core's phase in words, with the progress of a replay, or with core's fault.
    pub phase: String,
    /// Whether core runs in a pod without data, and waits for other pods.
    pub has_no_data: bool,
    pub uptime_ms: u64,
    pub pid: u32,
    pub boot_id: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    pub member_id: String,
    pub cluster_id: String,
    pub role: String,
    pub term: u64,
    /// `null` when the member knows no leader.
    pub leader_id: Option<String>,
    pub leader_name: Option<String>,
    pub commit_index: u64,
    pub applied_index: u64,
    /// Where clients reach the member.
    pub client_urls: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub revision: i64,
    /// Reads of older revisions fail; 0 before the first compaction.
    pub compacted_revision: i64,
    pub keys: i64,
    /// The readable history reaches back at least this far.
    pub kept_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    pub enabled: bool,
    /// The policy in words.
    pub policy: String,
    /// Revisions that a run would remove now.
    pub lag: Option<u64>,
    pub last_run: Option<Run>,
    /// The end of the newest successful run, RFC 3339.
    pub last_success: Option<String>,
    /// When the next run is due; `null` while compaction is off. A time in the past means that the
    /// run is overdue, and is skipped for as long as something prevents it.
    pub next_due: Option<String>,
    /// Negative for a time in the past.
    pub next_due_in_ms: Option<i64>,
    /// Whether this sidecar compacts in place of the leader's, because the leader has no sidecar.
    pub stands_in: bool,
}

/// A finished run of compaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// compacted, nothing, skipped or failed.
    pub result: String,
    /// The result in words.
    pub outcome: String,
    /// RFC 3339.
    pub ended: String,
    pub ended_ago_ms: u64,
    /// The duration of core's compaction.
    pub took_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// The absolute path of core's data directory. Until core has opened its store, the path comes
    /// from the sidecar's own settings.
    pub directory: String,
    /// `null` when the measurement fails.
    pub space: Option<Space>,
    /// `null` where the file system does not count them.
    pub inodes: Option<Space>,
    /// ok, warn or low.
    pub level: String,
    /// The age of the newest measurement.
    pub age_ms: Option<u64>,
    /// Core refuses writes when fewer bytes are free; `null` before core has answered.
    pub kept: Option<u64>,
    /// The time until the disk is full, at the growth rate of the last minutes; `null` if the disk
    /// is not filling up.
    pub full_in_ms: Option<u64>,
    /// Whether core raises the alarm NOSPACE before the disk is full. It is true exactly if `kept`
    /// is set.
    pub guard: bool,
    /// When core last raised or cleared that alarm, in words.
    pub last_action: Option<String>,
}

/// The capacity of a volume, in bytes or in inodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    pub total: u64,
    pub free: u64,
    /// The sidecar warns if less than this is free. It is `null` for inodes if the threshold is set
    /// in bytes.
    pub warn: Option<u64>,
    /// For bytes, the same value as `Disk::kept`; `null` for inodes.
    pub low: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    /// Live keys and kept history.
    pub logical_bytes: u64,
    /// The size of the files.
    pub physical_bytes: u64,
    /// `null`: no quota.
    pub quota_bytes: Option<u64>,
    pub writable: bool,
    /// The size of the reserve files that core deletes when the disk is full; 0 if there are none.
    pub ballast_bytes: u64,
    /// The duration of the newest sync of the raft log.
    pub last_sync_us: u64,
}

/// The work of core.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// The age of the newest tick of the consensus loop.
    pub tick_age_ms: u64,
    /// The operation that the loop executes; empty while it waits for work.
    pub operation: String,
    pub operation_age_ms: u64,
    /// Operations that may take long.
    pub long_operations: Vec<LongOperation>,
    /// Proposals that wait for the consensus loop.
    pub proposals_waiting: u64,
    /// Proposals that have no outcome yet.
    pub proposals_pending: u64,
    pub watchers: u64,
    pub lagging_watchers: u64,
    pub connections: u64,
    /// `null` where core does not report it.
    pub leases: Option<u64>,
}

/// The memory that core uses, excluding what the kernel can reclaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    pub used_bytes: u64,
    /// `null`: no limit.
    pub limit_bytes: Option<u64>,
}

/// A rate limit, with the calls that it has counted since it took effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// As in METASTORE_RATE_LIMITS.
    pub rule: String,
    /// A trial limit only counts the calls that it would have delayed or refused.
    pub is_trial: bool,
    /// How much of the rate was used in the last 10 s. For a limit per client: by the busiest
    /// client.
    pub used_percent: u32,
    pub admitted: u64,
    pub delayed: u64,
    pub refused: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// `user:NAME`, `cn:NAME`, or the address of a client that has neither.
    pub address: String,
    /// Over the last ten seconds.
    pub calls_per_second: u64,
    /// The bytes of both requests and responses.
    pub bytes_per_second: u64,
    pub calls_under_way: u64,
    pub calls_waiting: u64,
    /// In the last minute.
    pub calls_refused: u64,
    pub watchers: u64,
    pub has_lagging_watchers: bool,
    /// A key prefix that the client listed in the last ten seconds, cut to the levels that
    /// unauthenticated callers may see.
    pub listed_prefix: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowCall {
    pub ended_ago_ms: u64,
    pub method: String,
    pub client: String,
    pub took_ms: u64,
    pub stages: Vec<Stage>,
    /// `null` if the client sent no trace id and core did not trace the call.
    pub trace_id: Option<String>,
    /// The members for which the cluster waited meanwhile.
    pub late_members: Vec<String>,
}

/// A part of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    pub name: String,
    pub took_us: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LongOperation {
    pub name: String,
    pub age_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    pub kind: String,
    pub cause: String,
    pub member_id: String,
    /// `null` if no member with a name has that id.
    pub member_name: Option<String>,
    /// Shell commands that clear the alarm.
    pub commands: Vec<String>,
}

impl Alarm {
    /// The cause, with the name and the id of the member.
    pub fn sentence(&self) -> String {
        let Self { cause, member_id, .. } = self;
        match &self.member_name {
            Some(name) => format!("{cause} (member {name}, {member_id})"),
            None => format!("{cause} (member {member_id})"),
        }
    }
}

/// The process that makes the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sidecar {
    pub version: String,
    pub uptime_ms: u64,
    /// Whether it runs in Kubernetes.
    pub in_pod: bool,
}

/// The values for the charts of the last hour. Each list has one value every `interval_s` seconds,
/// oldest first, and ends with the current value. A value is `null` if core or the sidecar was not
/// running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hour {
    pub interval_s: u64,
    /// The number of values in a whole hour. There are fewer during the first hour.
    pub places: usize,
    pub free_bytes: Vec<Option<u64>>,
    pub physical_bytes: Vec<Option<u64>>,
    pub logical_bytes: Vec<Option<u64>>,
    pub revision: Vec<Option<u64>>,
    /// Each latency covers the minute before its sample. It is also `null` if there were no
    /// requests, and 10,000 stands for more than 8 s.
    pub read_p99_ms: Vec<Option<u64>>,
    pub write_p99_ms: Vec<Option<u64>>,
    pub failed_per_minute: Vec<Option<u64>>,
}
