//! Facts that follow from a single response of core.

use metastore_messages::admin::{
    AlarmKind, ClusterMember, Consensus, ObserveResponse, Phase, Process, Role,
};
use metastore_messages::words::{bytes, count, id};
use tokio::time::Instant;

/// A member is unreachable after this much silence. Running members have contact every 2 s.
const SILENCE_MAX_MS: u64 = 10_000;

/// A response of core, and when it arrived.
#[derive(Clone, Debug)]
pub struct TimedResponse {
    pub response: ObserveResponse,
    pub at: Instant,
}

pub fn phase(response: &ObserveResponse) -> Phase {
    response.process.as_ref().map_or(Phase::Unspecified, Process::phase)
}

/// The phase in words. They complete the sentence "core is …".
pub fn phase_in_words(response: &ObserveResponse) -> String {
    let process = response.process.clone().unwrap_or_default();
    let waits_for = response.consensus.as_ref().map_or("", |consensus| &consensus.waits_for);
    let words = match process.phase() {
        Phase::Unspecified => format!("in a phase unknown here ({})", process.phase),
        Phase::Starting => "starting".to_owned(),
        Phase::Opening => "opening the store".to_owned(),
        Phase::Restoring => format!("restoring its data: {waits_for}"),
        Phase::Migrating => {
            let done = count(process.progress_done);
            let total = count(process.progress_total);
            format!("migrating its data to a new format, {done} of {total} rows")
        }
        Phase::Replaying => {
            let done = count(process.progress_done);
            let total = count(process.progress_total);
            format!("replaying its log, {done} of {total} entries")
        }
        Phase::Serving => "serving".to_owned(),
        Phase::Draining => "draining".to_owned(),
        Phase::Faulted => format!("stopped by a fault: {}", process.fault),
    };
    if may_wait(process.phase()) && !waits_for.is_empty() {
        format!("{words}, and waits: {waits_for}")
    } else {
        words
    }
}

/// Core may wait for other members at its first start, and for a leader after the replay.
fn may_wait(phase: Phase) -> bool {
    matches!(phase, Phase::Starting | Phase::Opening | Phase::Replaying)
}

/// Whether core runs in a pod that has no data yet, and is waiting to join or create a cluster.
pub fn has_no_data(response: &ObserveResponse) -> bool {
    may_wait(phase(response)) && response.consensus.as_ref().is_some_and(Consensus::has_no_data)
}

pub fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::Unspecified => "of a kind unknown here",
        AlarmKind::Nospace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// `None` where core has no role yet, or a role that this sidecar does not know.
pub fn role_in_words(role: Role) -> Option<&'static str> {
    match role {
        Role::Unspecified => None,
        Role::Follower => Some("follower"),
        Role::Candidate => Some("candidate"),
        Role::Leader => Some("leader"),
        Role::Learner => Some("learner"),
    }
}

/// The role with the leader that the member follows, as in `follower of store-0`.
pub fn role_and_leader(response: &ObserveResponse) -> Option<String> {
    let consensus = response.consensus.as_ref()?;
    let role = role_in_words(consensus.role())?;
    let leader = consensus.members.iter().find(|member| member.id == consensus.leader_id);
    let follows = matches!(consensus.role(), Role::Follower | Role::Learner);
    Some(match leader {
        Some(leader) if follows && !leader.name.is_empty() => format!("{role} of {}", leader.name),
        _ if consensus.leader_id == 0 => format!("{role}, no leader"),
        _ => role.to_owned(),
    })
}

pub struct MemoryUse {
    /// Core's memory with its limit, as in `212 MiB of 512 MiB`.
    pub text: String,
    /// Whether 90 % of the limit are used.
    pub is_near_limit: bool,
}

/// `None` if core does not report its memory.
pub fn memory(response: &ObserveResponse) -> Option<MemoryUse> {
    let memory = response.memory.filter(|memory| memory.resident_bytes > 0)?;
    let used = memory.resident_bytes;
    let limit = memory.limit_bytes;
    Some(match limit {
        // Core has no memory limit.
        0 => MemoryUse { text: bytes(used), is_near_limit: false },
        _ => MemoryUse {
            text: format!("{} of {}", bytes(used), bytes(limit)),
            is_near_limit: is_near_limit(used, limit),
        },
    })
}

/// Whether nine tenths of the memory are used.
pub fn is_near_limit(used: u64, limit: u64) -> bool {
    used >= limit / 10 * 9
}

/// Committed entries that core has not applied yet.
pub fn lag(response: &ObserveResponse) -> u64 {
    let consensus = response.consensus.as_ref();
    consensus.map_or(0, |it| it.commit_index.saturating_sub(it.applied_index))
}

/// Committed entries that the member has not applied, as far as it knows. Unlike [`lag`], this
/// includes entries that only the leader has reported. Without a leader the number may be too low.
pub fn lag_behind_leader(response: &ObserveResponse) -> u64 {
    response.consensus.as_ref().map_or(0, |consensus| {
        let committed = consensus.leader_commit_index.max(consensus.commit_index);
        committed.saturating_sub(consensus.applied_index)
    })
}

/// Whether core declares an operation that may take long, such as a sync of a slow disk.
pub fn declares_operation(response: &ObserveResponse) -> bool {
    let consensus_operation = response.liveness.as_ref().map_or("", |liveness| &liveness.operation);
    !consensus_operation.is_empty() || !response.operations.is_empty()
}

/// Whether the same process of core gave both responses.
pub fn is_same_process(one: &ObserveResponse, other: &ObserveResponse) -> bool {
    let boot = |response: &ObserveResponse| response.process.as_ref().map(|it| it.boot_id);
    boot(one) == boot(other)
}

/// The member's name, or its id if it has never started and so has no name.
pub fn name(member: &ClusterMember) -> String {
    if member.name.is_empty() { id(member.id) } else { member.name.clone() }
}

/// The members that are not learners.
pub fn voters(members: &[ClusterMember]) -> impl Iterator<Item = &ClusterMember> + Clone {
    members.iter().filter(|member| !member.is_learner)
}

/// The names of the voters that this member has no contact with.
pub fn unreachable_voters(members: &[ClusterMember]) -> Vec<String> {
    voters(members).filter(|voter| is_unreachable(voter)).map(name).collect()
}

/// Why core has no connection to a member.
pub fn connection_failure(member: &ClusterMember) -> Option<&str> {
    member.is_disconnected().then_some(member.connection_failure.as_str())
}

/// Whether a member is silent, or core has no connection to it.
pub fn is_unreachable(member: &ClusterMember) -> bool {
    let is_silent = member.contact_age_ms.is_some_and(|age_ms| age_ms > SILENCE_MAX_MS);
    is_silent || connection_failure(member).is_some()
}
