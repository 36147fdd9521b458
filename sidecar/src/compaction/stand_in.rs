//! Decides whether a follower's sidecar compacts history in place of the leader's sidecar, and how
//! much history it then keeps.

use metastore_messages::admin::{ObserveResponse, Sidecar};
use metastore_settings::{CompactionSettings, compaction as policy};

/// A sidecar counts as absent after this much silence. A restart takes less time.
const SILENCE_MAX_MS: u64 = 30_000;
/// An older report of the leader is ignored. The leader normally reports every 2 s.
const REPORT_AGE_MAX_MS: u64 = 10_000;

/// Whether a member's core hears nothing from a sidecar.
pub fn is_silent(sidecar: &Sidecar) -> bool {
    sidecar.silent_ms >= SILENCE_MAX_MS
}

/// What the leader's core has recently reported about its sidecar.
pub fn of_leader(response: &ObserveResponse) -> Option<&Sidecar> {
    let consensus = response.consensus.as_ref()?;
    let leader = consensus.members.iter().find(|member| member.id == consensus.leader_id)?;
    if leader.facts_age_ms > REPORT_AGE_MAX_MS {
        return None;
    }
    leader.facts.as_ref()?.sidecar.as_ref()
}

/// The settings with which this sidecar compacts in place of the leader's: the longer of its own
/// retention and the leader's. Returns `None` if it must not compact, for example because the
/// leader's sidecar is running, or the leader's core compacts by itself.
pub(super) fn retention(
    response: &ObserveResponse,
    own: &CompactionSettings,
) -> Option<CompactionSettings> {
    let consensus = response.consensus.as_ref()?;
    if consensus.leader_id == consensus.member_id {
        return None;
    }
    let leader = of_leader(response)?;
    if !is_silent(leader) || leader.core_compacts {
        return None;
    }
    policy::keeping_both(own, leader.retention.as_ref()?)
}
