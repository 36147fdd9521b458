//! Handles full disks in a cluster. A member is *spare* if the other healthy voters form a
//! majority without it. A spare member with a full disk refuses clients, instead of raising the
//! alarm NOSPACE for the whole cluster. A member that is not spare refuses clients only while it
//! must drop entries for lack of space.
//!
//! Each member tells the leader whether it lacks space. The leader determines the spare members in
//! a [`Survey`], and tells each member whether it is spare. `self.spares` keeps these reports, and
//! its file `replica/cluster/spares.rs` contains the rules.

use metastore_messages::peer::{Message, Packet};

use super::replica::Replica;
use crate::raft::{Follower, RaftStatus, Role, wire};
use crate::replica::cluster::spares::Survey;
use crate::replica::space::alarms;
use crate::replica::status::reservations::Level;

/// An entry takes space in the log, and again in the store.
const COPIES: u64 = 2;

impl Replica {
    /// Records whether the disk is full, and decides whether this member refuses clients. A leader
    /// also determines the spare members, and tries to transfer the leadership if it refuses
    /// clients itself. This runs on each tick.
    pub(super) fn react_to_disk_space(&mut self, raft_status: &RaftStatus, followers: &[Follower]) {
        let lacks_space = self.status.space.level() == Level::Low;
        self.spares.record_space(self.config.member, lacks_space);
        if raft_status.role == Role::Leader {
            self.update_survey(raft_status, followers);
        }
        let refuses_clients = self.update_refusal(raft_status, lacks_space);
        if refuses_clients {
            self.transfer_leadership_to_healthy_voter(raft_status.term);
        }
    }

    /// Decides whether this member refuses clients, and publishes and returns the decision.
    fn update_refusal(&self, raft_status: &RaftStatus, lacks_space: bool) -> bool {
        let is_spare = self.is_spare(raft_status);
        let refuses = lacks_space && (is_spare || self.spares.drops_entries(self.now_ms));
        let refused_before = self.status.update(|state| {
            let refused_before = state.refuses_for_space;
            state.is_spare = is_spare;
            state.refuses_for_space = refuses;
            refused_before
        });
        if refuses && !refused_before {
            tracing::error!(
                "the disk of this member is full, so it refuses clients; free space or expand the volume, and it \
                 catches up by itself"
            );
        }
        // A refusal also ends if the quorum needs this member again, while its disk is still full.
        if refused_before && !lacks_space {
            tracing::info!("the disk has space again, and this member serves clients");
        }
        refuses
    }

    /// Starts a leadership transfer if this member leads in `term`, and a voter with disk space can
    /// take over.
    fn transfer_leadership_to_healthy_voter(&mut self, term: u64) {
        if self.leads()
            && !self.driver.is_transferring()
            && let Some(survey) = self.survey(term)
            && let Some(next) = self.best_successor(&survey.successors())
        {
            // If the transfer times out, the driver does not repeat it. A later tick chooses again.
            let repeats = 0;
            self.driver.transfer(next, repeats);
        }
    }

    /// On the leader: recomputes the spare members.
    fn update_survey(&mut self, raft_status: &RaftStatus, followers: &[Follower]) {
        let id = self.config.member;
        let matched = self.driver.last_index();
        // The survey counts all members alike, so the leader is described like a follower.
        let leader = Follower { id, votes: true, matched, is_active: true };
        let survey = &mut self.leadership.get_or_insert_default().survey;
        let previous = survey.take();
        *survey =
            Some(self.spares.update(previous, raft_status.term, self.now_ms, leader, followers));
    }

    /// The spare members, if this member has determined them as the leader of `term`.
    fn survey(&self, term: u64) -> Option<&Survey> {
        self.leadership.as_ref()?.survey.as_ref().filter(|survey| survey.term == term)
    }

    fn is_spare(&self, raft_status: &RaftStatus) -> bool {
        !raft_status.is_sole_voter && self.spares.is_spare(raft_status.term, raft_status.leader)
    }

    /// Adds to a packet with raft messages for the member `to` whether this member lacks space. A
    /// leader also adds whether `to` is spare.
    pub(super) fn add_space_report(
        &mut self,
        raft_status: &RaftStatus,
        to: u64,
        packet: &mut Packet,
    ) {
        packet.lacks_space = self.spares.lacks_space(self.config.member);
        if raft_status.role == Role::Leader {
            if self.survey(raft_status.term).is_none() {
                self.update_survey(raft_status, &self.driver.followers());
            }
            packet.is_spare = self.survey(raft_status.term).map(|survey| survey.is_spare(to));
        }
    }

    /// Reserves disk space for the entries of a message from the leader, where necessary, and
    /// returns whether the message may be accepted. If not, the caller drops it, and raft sends its
    /// entries again.
    pub(super) fn reserve_space_for(&mut self, message: &Message) -> bool {
        if !wire::is_append(message) {
            return true;
        }
        let bytes =
            COPIES * message.entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
        if self.status.state().is_spare {
            // A spare member has a separate budget for the entries that it gets from the leader.
            return self.status.space.reserve_following(bytes);
        }
        // The quorum needs this member, so it accepts new entries at any cost. Entries that it has
        // missed, which are committed already, are accepted only if they fit: there may be very
        // many, and the member must stay alive to vote.
        let was_missed =
            message.index.saturating_add(message.entries.len() as u64) <= message.commit;
        let lacked_space_at_last_tick = self.spares.lacks_space(self.config.member) == Some(true);
        let needs_reservation = was_missed && lacked_space_at_last_tick;
        if !needs_reservation {
            return true;
        }
        let is_reserved = self.status.space.reserve_catching_up(bytes);
        if is_reserved {
            return true;
        }
        let has_dropped_before = self.spares.record_drop(self.now_ms);
        if !has_dropped_before {
            tracing::error!(
                "the quorum needs this member, and its disk has no space for the entries that it has missed, so all \
                 writes wait; free space here, or start the other members"
            );
        }
        false
    }

    /// Proposes to raise or clear the alarm of this member's disk. The leader also clears the disk
    /// alarms of spare members, which may be unable to do so because they are down or accept no
    /// entries.
    pub(super) fn propose_disk_alarms(&mut self, raft_status: &RaftStatus, followers: &[Follower]) {
        let own = self.config.member;
        let level = self.status.space.level();
        // Only a leader can decide whether this member is spare.
        let can_decide = self.is_recovered && raft_status.leader != 0;
        let refuses_instead_of_alarm = level == Level::Low && self.is_spare(raft_status);
        if can_decide
            && !refuses_instead_of_alarm
            && let Some(command) = alarms::command_for_disk_level(own, level, &self.alarms)
        {
            self.propose_internal(command);
        }
        if self.leads() {
            self.clear_alarms_of_spares(raft_status.term, followers);
        }
    }

    /// On the leader of `term`: proposes to clear the disk alarms of spare members.
    fn clear_alarms_of_spares(&mut self, term: u64, followers: &[Follower]) {
        let Some(survey) = self.survey(term) else { return };
        let own = self.config.member;
        // An active member that has not reported its space has just started, and does not know yet
        // that it is spare.
        let would_raise_again =
            |it: &Follower| it.is_active && self.spares.lacks_space(it.id).is_none();
        let others = followers.iter().filter(|it| !would_raise_again(it));
        let members = others.map(|it| it.id).chain([own]);
        let spare = members.filter(|id| survey.is_spare(*id));
        let clear_commands: Vec<_> =
            spare.filter_map(|id| alarms::clear_command_for_disk(id, &self.alarms)).collect();
        for command in clear_commands {
            self.propose_internal(command);
        }
    }
}
