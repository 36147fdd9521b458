//! Describes this member's place in the cluster: which members it reaches, whether it has a leader,
//! and whether the others can count on its vote.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use metastore_domain::cluster::links::{Process, View};
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::stopping::Availability;

use super::context::Context;
use crate::api::transport::{Peer, member_list};
use crate::clock;
use crate::replica::{Phase, Role};

impl Context {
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
            // The pod's preStop hook delays the stop until the quorum no longer needs this vote.
            Phase::Draining if takes_part && status.scale.is_waiting() => Availability::Waiting,
            _ => Availability::Unavailable,
        }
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

    /// The ids of all voters, including this member if it votes.
    pub(crate) fn voter_ids(&self) -> Vec<u64> {
        let members = self.replica.status.members();
        members.iter().filter(|it| !it.is_learner).map(|it| it.id).collect()
    }

    /// The newest entry that this member or another one has applied.
    pub(crate) fn newest_applied_index(&self) -> u64 {
        self.replica.status.applied_index().max(self.peers.newest_applied_index())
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
            // The advertised URLs are the same as at the previous start.
            keeps_urls: !self.peers.has_new_urls.load(Ordering::Relaxed),
            log_end: status.log_end(),
            list: member_list(&status.members(), index, &settings),
        })
    }
}
