//! Reports the state of core to the sidecar. Everything is read from [`MemberStatus`], so the
//! response never waits for the disk or for consensus.

use std::sync::atomic::Ordering;

use metastore_domain::alarm::{Alarm, AlarmCause, AlarmKind};
use metastore_messages::admin as pb;

use crate::api::facts;
use crate::clock;
use crate::replica::{DiskCall, MemberStatus, Operation, Phase, ReplayProgress, Role};

/// Identifies this process. These values are known before the store is open.
#[derive(Debug, Clone)]
pub struct Process {
    /// Reported as `boot_id`. It is 0 until the data directory has been read.
    pub boot: u64,
    pub name: String,
    pub cluster_id: u64,
    pub member_id: u64,
}

/// Builds the part of the report that is available even before the store is open. `physical_bytes`
/// is the store's size on the disk, and `waiting_proposals` the length of the proposal queue.
pub fn observe(
    status: &MemberStatus,
    process: &Process,
    physical_bytes: i64,
    waiting_proposals: usize,
) -> pb::ObserveResponse {
    pb::ObserveResponse {
        process: Some(describe_process(status, process)),
        consensus: Some(consensus(status, process)),
        history: Some(history(status)),
        disk: Some(pb::Disk {
            logical_bytes: status.logical_bytes(),
            history_bytes: Some(status.kept_history_bytes()),
            physical_bytes,
            quota_bytes: status.quota_bytes(),
            writable: status.state().is_writable,
            last_sync_us: status.last_sync_us(),
            ballast_bytes: status.state().ballast_bytes,
            keep_free_bytes: status.state().keep_free_bytes,
            probed_sync_us: status.state().probed_sync_us,
            wants_room: status.space.has_refused_lately(clock::monotonic_ms()),
        }),
        liveness: Some(liveness(status)),
        queues: Some(pb::Queues {
            proposals_waiting: waiting_proposals as u64,
            proposals_pending: status.pending_proposals.load(Ordering::Relaxed) as u64,
            watchers: status.watchers.load(Ordering::Relaxed) as u64,
            lagging_watchers: status.lagging_watchers.load(Ordering::Relaxed) as u64,
            connections: status.connections.load(Ordering::Relaxed) as u64,
            // `service.rs` adds it when the store is open.
            leases: None,
        }),
        alarms: status.alarms().into_iter().map(alarm).collect(),
        operations: operations(status),
        warnings: status.warnings(),
        memory: Some(facts::memory(status)),
        tls_ports: facts::tls_ports(),
        // `service.rs` adds the rest when the store is open.
        rate_rules: Vec::new(),
        quotas: Vec::new(),
        clients: Vec::new(),
        slow_calls: Vec::new(),
        requests: None,
        usage: None,
        standby: None,
        keeps_all_history: false,
        data_dir: String::new(),
    }
}

fn describe_process(status: &MemberStatus, process: &Process) -> pb::Process {
    let phase = match status.phase() {
        Phase::Starting => pb::Phase::Starting,
        Phase::Opening => pb::Phase::Opening,
        Phase::Replaying => pb::Phase::Replaying,
        Phase::Serving => pb::Phase::Serving,
        Phase::Draining => pb::Phase::Draining,
        Phase::Faulted => pb::Phase::Faulted,
        Phase::Migrating => pb::Phase::Migrating,
        Phase::Restoring => pb::Phase::Restoring,
    };
    let ReplayProgress { done, total } = status.replay();
    pb::Process {
        boot_id: process.boot,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        phase: phase.into(),
        progress_done: done,
        progress_total: total,
        fault: status.state().fault.clone(),
        uptime_ms: clock::monotonic_ms().cast_unsigned(),
        pid: std::process::id(),
    }
}

fn consensus(status: &MemberStatus, process: &Process) -> pb::Consensus {
    let role = match status.role() {
        Role::Follower => pb::Role::Follower,
        Role::Candidate => pb::Role::Candidate,
        Role::Leader => pb::Role::Leader,
        Role::Learner => pb::Role::Learner,
    };
    let members = status.members();
    let member = members.iter().find(|member| member.id == process.member_id);
    let waiting = status.state().waiting.clone();
    pb::Consensus {
        cluster_id: process.cluster_id,
        member_id: process.member_id,
        name: process.name.clone(),
        role: role.into(),
        term: status.term(),
        leader_id: status.leader(),
        commit_index: status.commit_index(),
        applied_index: status.applied_index(),
        client_urls: member.map(|member| member.client_urls.clone()).unwrap_or_default(),
        // `service.rs` adds the fields from `members` to `accept_failure` when the store is open.
        members: Vec::new(),
        stop_check: None,
        voluntary_transfer: None,
        read_failure: String::new(),
        accept_failure: String::new(),
        waits_for: waiting.reason,
        has_no_data: Some(waiting.has_no_data),
        silent_pods: waiting.silent_pods,
        leader_commit_index: status.leader_commit_index(),
        // The field gives the reason why this member refuses clients, and is empty if it serves.
        unfit: match status.unfit() {
            Some(why) => why.to_string(),
            None => status.withholds_data().map(|why| why.to_string()).unwrap_or_default(),
        },
    }
}

pub(super) fn history(status: &MemberStatus) -> pb::History {
    pb::History {
        revision: status.visible_revision(),
        compacted_revision: status.compacted().max(0),
        marks: marks(status),
        keys: status.keys(),
        // Read after the marks, so that no mark lies in the future.
        now_ms: status.steady_ms(),
    }
}

/// Returns the time marks, each of which says which revision was the newest at a given time.
///
/// A mark for the newest revision is appended to the replicated marks. Without it, revisions that
/// were written shortly after the last replicated mark would not be covered until the next write.
fn marks(status: &MemberStatus) -> Vec<pb::TimeMark> {
    let (newest_at, newest_revision) = status.readable_mark();
    let marks = status.marks();
    // There is no mark before the store is open.
    let (last_mark_at, last_mark_revision) = marks.last().copied().unwrap_or_default();
    let is_new = newest_at >= last_mark_at && newest_revision > last_mark_revision;
    let newest = is_new.then_some((newest_at, newest_revision));
    let mark = |(unix_ms, revision)| pb::TimeMark { unix_ms, revision };
    marks.iter().copied().chain(newest).map(mark).collect()
}

/// Returns the long operations that are in progress. Only the reclaiming of disk space is reported.
fn operations(status: &MemberStatus) -> Vec<pb::LongOperation> {
    let Some(since_ms) = status.state().reclaiming_since else { return Vec::new() };
    let age_ms = (clock::monotonic_ms() - since_ms).max(0).cast_unsigned();
    vec![pb::LongOperation { name: "reclaim".to_owned(), age_ms }]
}

fn liveness(status: &MemberStatus) -> pb::Liveness {
    let now = clock::monotonic_ms();
    let age = |at: i64| (now - at).max(0).cast_unsigned();
    let ticked_at = status.ticked_at();
    let applied_at = status.applied_at();
    let local_read_ok = status.is_local_read_ok();
    let local_read_at = status.local_read_at();
    let DiskCall { operation, since_us } = status.disk_call();
    let has_work = status.commit_index() > status.applied_index();
    pb::Liveness {
        tick_age_ms: age(ticked_at),
        // The age counts only while committed entries wait to be applied.
        apply_age_ms: if has_work { age(applied_at) } else { 0 },
        local_read_ok,
        local_read_age_ms: age(local_read_at),
        operation: operation.name().to_owned(),
        disk_hangs: status.disk_hangs(),
        operation_age_ms: match operation {
            Operation::None => 0,
            Operation::LogSync
            | Operation::StoreWrite
            | Operation::LogAppend
            | Operation::LogTruncate
            | Operation::StoreRead => age(since_us / 1000),
        },
    }
}

fn alarm(alarm: Alarm) -> pb::RaisedAlarm {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => pb::AlarmKind::Nospace,
        AlarmKind::Corrupt => pb::AlarmKind::Corrupt,
    };
    let cause = match alarm.cause {
        AlarmCause::Quota => pb::AlarmCause::Quota,
        AlarmCause::Disk => pb::AlarmCause::Disk,
        AlarmCause::Operator => pb::AlarmCause::Operator,
        AlarmCause::Comparison => pb::AlarmCause::Comparison,
    };
    pb::RaisedAlarm { member_id: alarm.member, kind: kind.into(), cause: cause.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operation_reclaim_is_reported_while_it_lasts() {
        let status = MemberStatus::new();
        assert_eq!(operations(&status), []);
        let now = clock::monotonic_ms();
        status.update(|state| state.reclaiming_since = Some(0));
        let [reclaim] = operations(&status).try_into().unwrap();
        let is_as_old = reclaim.age_ms >= now.cast_unsigned();
        assert!(reclaim.name == "reclaim" && is_as_old, "{reclaim:?} at {now}");
        status.update(|state| state.reclaiming_since = None);
        assert_eq!(operations(&status), []);
    }

    #[test]
    fn before_the_store_is_open_there_is_neither_a_mark_nor_a_time() {
        let history = history(&MemberStatus::new());
        assert_eq!((history.marks, history.now_ms), (vec![], 0));
    }
}
