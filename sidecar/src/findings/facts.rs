//! The facts from which findings are derived: the sidecar's own state, and the reports that core
//! has received from each member about that member's condition.

use std::time::Duration;

use metastore_messages::admin::{ClusterMember, Consensus, MemberFacts, ObserveResponse};

use crate::backup::BackupState;
use crate::compaction::CompactionState;
use crate::disk::DiskState;
use crate::health::response::name;
use crate::health::{Observation, Verdict};
use crate::tunable::Tunable;

/// A member's report is ignored once it is older than this. The limit is generous, because a member
/// that lacks CPU or loses packets misses many pings, and its last report shows the cause.
const REPORT_AGE_MAX: Duration = Duration::from_secs(30);
/// A disk is slow if a sync takes longer than this. Even a network volume takes only a few
/// milliseconds.
pub(super) const SYNC_SLOW_US: u64 = 100_000;
/// A member is throttled if its CPU limit pauses it in this part of the scheduler's periods. Core
/// ranks the voters by this threshold and [`SYNC_SLOW_US`] too
/// (`core/domain/src/cluster/leadership/`).
const THROTTLED_PERMILLE: u64 = 500;

pub struct Facts<'a> {
    pub observation: &'a Observation,
    pub verdict: &'a Verdict,
    /// The settings that can be reloaded.
    pub tunable: &'a Tunable,
    pub disk: &'a DiskState,
    pub compaction: &'a CompactionState,
    pub backup: &'a BackupState,
    /// The sidecar's warnings about the settings, one sentence each.
    pub settings: &'a [String],
    /// What hinders scaling or a rollout, one sentence each.
    pub kubernetes: &'a [String],
    /// The time of day.
    pub unix_ms: i64,
}

/// A member, with a recent report of its own.
pub(super) struct Reporting<'a> {
    pub name: String,
    /// The member's entry in the member list of this sidecar's core.
    pub listed: &'a ClusterMember,
    /// What the member has reported about itself.
    pub report: &'a MemberFacts,
}

impl Reporting<'_> {
    pub(super) fn is_throttled(&self) -> bool {
        self.report.throttled_permille >= THROTTLED_PERMILLE
    }

    /// Whether the member lacks CPU, or its disk is slow.
    pub(super) fn is_slow(&self) -> bool {
        self.is_throttled() || self.report.sync_us > SYNC_SLOW_US
    }
}

impl<'a> Facts<'a> {
    /// Core's newest response, if it is new enough for the probes.
    pub(super) fn current(&self) -> Option<&'a ObserveResponse> {
        if self.verdict.is_observed() { self.observation.response() } else { None }
    }

    pub(super) fn is_standby(&self) -> bool {
        self.current().is_some_and(|response| response.standby.is_some())
    }

    /// The state of consensus in core's newest response, however old that response is.
    fn consensus(&self) -> Option<&'a Consensus> {
        self.observation.response()?.consensus.as_ref()
    }

    /// Empty before core has responded.
    pub(super) fn own_name(&self) -> &'a str {
        self.consensus().map_or("", |consensus| &consensus.name)
    }

    pub(super) fn is_own(&self, member: &ClusterMember) -> bool {
        self.consensus().is_some_and(|consensus| consensus.member_id == member.id)
    }

    /// Whether `member` may be the leader: it is the known leader, or no leader is known.
    pub(super) fn may_lead(&self, member: &ClusterMember) -> bool {
        self.consensus().is_some_and(|it| it.leader_id == 0 || it.leader_id == member.id)
    }

    pub(super) fn member(&self, id: u64) -> Option<&'a ClusterMember> {
        self.consensus()?.members.iter().find(|member| member.id == id)
    }

    /// All members, this one too. Empty while core does not respond.
    pub(super) fn members(&self) -> &'a [ClusterMember] {
        let consensus = self.current().and_then(|response| response.consensus.as_ref());
        consensus.map_or(&[], |it| &it.members)
    }

    /// The members whose reports are recent, this one too.
    pub(super) fn reporting(&self) -> Vec<Reporting<'a>> {
        if self.observation.is_core_absent() {
            return Vec::new();
        }
        let Some(consensus) = self.consensus() else { return Vec::new() };
        let response_age = self.verdict.age.unwrap_or_default();
        let reporting = |member: &'a ClusterMember| {
            let age = response_age.saturating_add(Duration::from_millis(member.facts_age_ms));
            if age > REPORT_AGE_MAX {
                return None;
            }
            let report = member.facts.as_ref()?;
            Some(Reporting { name: name(member), listed: member, report })
        };
        consensus.members.iter().filter_map(reporting).collect()
    }
}
