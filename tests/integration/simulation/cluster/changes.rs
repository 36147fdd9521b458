//! An operator adds, promotes and removes members. The leader decides by the rules of the real
//! program (`core/domain/src/cluster/admission.rs`); this file does what
//! `core/src/api/leader/members.rs` does around them.

use metastore_core::replica::write::proposer;
use metastore_core::replica::{CallTimes, Input, Outcome, ProposalOutcome, Proposer, Role};
use metastore_domain::Command;
use metastore_domain::cluster::admission::{Admitted, Refusal, Request, Roster};
use metastore_domain::cluster::membership::{MemberChange, Membership};

use super::world::Cluster;
use crate::finding::{Verdict, require};

/// The operator's proposals use this thread number. No client waits for them.
pub(super) const OPERATOR: usize = 1;
const MEMBERS_MAX: usize = 5;

/// How often something happened to the members of a run.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) lost_volumes: usize,
    pub(crate) lost_parts: usize,
    pub(crate) new_members: usize,
    /// New members that got their id without a leader.
    pub(crate) filled_vacancies: usize,
    pub(crate) removals: usize,
    /// A member has installed a snapshot.
    pub(crate) replaced_states: usize,
    pub(crate) damaged_snapshots: usize,
    pub(crate) full_disks: usize,
    /// A member has given up a history that the majority does not have.
    pub(crate) diverged: usize,
}

impl Cluster {
    /// The slot of a member that leads, as far as it knows.
    pub(super) fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| {
            let member = node.member.as_ref();
            member.is_some_and(|member| member.status.role() == Role::Leader)
        })
    }

    pub(super) fn membership(&self, slot: usize) -> Option<&Membership> {
        let member = self.nodes[slot].member.as_ref()?;
        Some(&member.machine().membership)
    }

    pub(super) fn slot_of(&self, id: u64) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == id && !node.is_gone)
    }

    /// Whether a call from the member at `slot` to the member `id` would be answered now.
    pub(super) fn reaches(&self, slot: usize, id: u64) -> bool {
        let is_open =
            |other| !self.network.is_cut((slot, other)) && !self.network.is_cut((other, slot));
        self.slot_of(id)
            .is_some_and(|other| self.nodes[other].runs_at(self.now_ms) && is_open(other))
    }

    /// What the member decides on. `None` if it does not lead, or another change is under way
    /// there.
    pub(super) fn roster(&self, slot: usize) -> Option<Roster> {
        let node = &self.nodes[slot];
        let member = node.member.as_ref().filter(|_| node.changing.is_empty())?;
        member.status.roster(node.id, |id| self.reaches(slot, id))
    }

    /// One step of an operator, or the loss of a volume.
    pub(super) fn change_members(&mut self) -> Verdict {
        let Some(leader) = self.leader() else { return Ok(()) };
        let Some(Roster { members, .. }) = self.roster(leader) else { return Ok(()) };
        if let Some(learner) = members.iter().find(|it| it.is_learner) {
            if !learner.is_joining {
                self.ask_leader(leader, Request::Promote { id: learner.id });
            }
            return Ok(());
        }
        let chosen = self.rng.pick(&members).id;
        let is_free = self.plan.operates();
        // Damage needs an intact copy, so the three voters that `lose_data` requires must stay.
        let may_shrink = is_free && !self.nodes.iter().any(|node| node.is_damaged);
        match if self.plan.needs_old_lists() && !is_free { 1 } else { self.rng.below(3) } {
            0 if may_shrink || members.len() > 3 => {
                _ = self.ask_leader(leader, Request::Remove { id: chosen });
            }
            1 | 2 if is_free && members.len() < 3 => self.announce(leader, false),
            1 if members.len() < MEMBERS_MAX => {
                let is_learner = !is_free || self.rng.percent(40);
                self.announce(leader, is_learner);
            }
            _ if is_free && self.rng.percent(30) => {
                self.nodes[leader].give(Input::Transfer { to: chosen, repeats: 0 });
            }
            _ => self.lose_data(chosen)?,
        }
        Ok(())
    }

    /// Adds a member at a new URL, where an empty directory waits.
    pub(super) fn announce(&mut self, leader: usize, is_learner: bool) {
        let id = self.rng.roll() | 1 << 63;
        let url = format!("http://{id:x}");
        let request = Request::Add { id, peer_urls: vec![url.clone()], is_learner };
        if self.ask_leader(leader, request).is_some() {
            self.add_empty_directory(url);
        }
    }

    /// Proposes the changes that the leader admits.
    pub(super) fn ask_leader(&mut self, leader: usize, request: Request) -> Option<Admitted> {
        let roster = self.roster(leader)?;
        let admitted = roster.admit(request);
        if admitted == Err(Refusal::RemovesLeader) {
            let to = roster.connected.iter().copied().find(|id| *id != roster.leader)?;
            self.nodes[leader].give(Input::Transfer { to, repeats: 0 });
        }
        for change in admitted.iter().flat_map(|it| it.changes.clone()) {
            let counter = self.ask_operator(leader, Command::ChangeMember(change.clone()));
            self.nodes[leader].changing.insert(counter, change);
        }
        admitted.ok()
    }

    /// Proposes a command whose outcome no client waits for. Returns the number of the proposal.
    pub(super) fn ask_operator(&mut self, slot: usize, command: Command) -> u64 {
        self.trace.line(format!("{slot} is asked for {command:?}"));
        self.proposals += 1;
        let counter = proposer::counter(OPERATOR, self.proposals);
        let node = &self.nodes[slot];
        if let Some(member) = &node.member {
            let proposer = Proposer { member: node.id, boot: member.boot };
            let call = CallTimes::without_deadline(node.clock(self.now_ms));
            node.give(Input::Propose(proposer.proposal(counter, command), call));
        }
        counter
    }

    /// The operator's proposal has an outcome. A member that was removed is deleted at once, and
    /// the power may fail right then.
    pub(super) fn change_completed(
        &mut self,
        slot: usize,
        completion: &ProposalOutcome,
    ) -> Verdict {
        let Some(change) = self.nodes[slot].changing.remove(&completion.counter) else {
            return Ok(());
        };
        if !matches!(completion.outcome, Outcome::Decided { result: Ok(_), .. })
            || !self.plan.operates()
        {
            return Ok(());
        }
        if let MemberChange::Remove { id } = change
            && let Some(removed) = self.slot_of(id).filter(|removed| *removed != slot)
        {
            self.changes.removals += 1;
            self.crash(removed)?;
            self.nodes[removed].leave();
            self.deleted.push(id);
        }
        if self.has_faults && self.rng.percent(25) {
            (0..self.nodes.len()).try_for_each(|slot| self.crash(slot))?;
        }
        Ok(())
    }

    /// No acknowledged removal is forgotten.
    pub(super) fn check_removals(&self, membership: &Membership) -> Verdict {
        let is_back = self.deleted.iter().any(|id| membership.members.contains_key(id));
        require(!is_back, || {
            format!("one of the removed members {:x?} is listed again", self.deleted)
        })
    }
}
