//! The faults of a run, and what a planted bug needs so that it shows within 1,000 seeds.

use super::world::Cluster;
use crate::finding::Verdict;
use crate::run::Plan;

impl Cluster {
    /// A step that random steps seldom make at the right moment. `None`: the plan needs no such
    /// step now.
    pub(super) fn step_of_plan(&mut self, slot: usize) -> Option<Verdict> {
        match self.plan {
            // The bug shows in a read of a leader that was cut off a moment ago.
            Plan::ReadWithoutQuorum if self.rng.percent(20) => Some(self.ask_linear_read(slot)),
            // Members restart with a list that is two changes old.
            Plan::ForgetCommits if self.rng.percent(10) => Some(self.change_members()),
            Plan::ForgetCommits if self.has_grown() && self.rng.percent(5) => {
                Some(self.lose_some())
            }
            plan if plan.operates() => self.rng.percent(8).then(|| self.change_members()),
            Plan::SkipVerification if self.rng.percent(5) => Some(self.change_members()),
            plan if plan.begins_alone() && self.rng.percent(10) => self.grow(),
            Plan::ForgetVoteWithFiles
                if self.nodes[slot].member.is_some() && self.rng.percent(20) =>
            {
                Some(self.replace_state(slot))
            }
            // A member has not heard of the leader that others have elected.
            Plan::ForgetVotes | Plan::ForgetVoteWithFiles | Plan::AnnounceTermsEarly
                if self.is_new_leader() && self.rng.percent(40) =>
            {
                Some(self.cut_off_leader())
            }
            _ => None,
        }
    }

    pub(super) fn fault(&mut self, slot: usize) -> Verdict {
        let other = self.rng.below(self.nodes.len());
        match self.rng.below(15) {
            0 => self.crash(slot)?,
            1 => self.nodes[slot].machine.power.fail_in(self.rng.below(30)),
            2 => self.nodes[slot].paused_until = self.now_ms + self.rng.between(100, 4000),
            3 => self.nodes[slot].machine.log.hold_syncs(true),
            4..7 => self.nodes[slot].machine.log.hold_syncs(false),
            7 => self.network.cut((slot, other)),
            8 => {
                // Half of the time from one other member, else from all.
                let is_alone = self.rng.percent(50);
                for other in (0..self.nodes.len()).filter(|it| is_alone || *it == other) {
                    self.network.cut((slot, other));
                    self.network.cut((other, slot));
                }
            }
            9 => self.network.heal(),
            10 => self.lose_some()?,
            11 => self.cut_off_leader()?,
            12 => (0..self.nodes.len()).for_each(|to| self.network.swallow((slot, to))),
            13 => self.nodes[slot].is_full = !self.nodes[slot].is_full && self.rng.percent(50),
            _ if slot != other => {
                let lost = self.rng.below(20);
                self.network.break_off((slot, other), lost);
                self.connect(slot, other);
            }
            _ => {}
        }
        Ok(())
    }

    /// Some members lose their power at the same time. The others do not hear from them after that.
    fn lose_some(&mut self) -> Verdict {
        let all = 0..self.nodes.len();
        let lost: Vec<_> = all.filter(|_| self.rng.percent(40)).collect();
        self.lose(&lost)
    }

    fn lose(&mut self, lost: &[usize]) -> Verdict {
        for slot in lost {
            self.crash(*slot)?;
            self.cut_off(*slot, lost);
        }
        Ok(())
    }

    /// The members that are not on its `side` do not hear from this one any more, nor it from them.
    pub(super) fn cut_off(&mut self, slot: usize, side: &[usize]) {
        for other in (0..self.nodes.len()).filter(|other| !side.contains(other)) {
            self.network.cut((slot, other));
            self.network.cut((other, slot));
        }
    }

    /// Others join the first member. When it leads three voters, it loses its power, and the others
    /// elect a leader.
    fn grow(&mut self) -> Option<Verdict> {
        if !self.has_grown() {
            return Some(self.change_members());
        }
        (self.leader() == Some(0)).then(|| self.lose(&[0]))
    }

    /// The leader knows two voters more than those of the beginning.
    fn has_grown(&self) -> bool {
        let known = self.leader().and_then(|leader| self.membership(leader));
        known.is_some_and(|known| known.roles().voters.len() >= self.first.len() + 2)
    }

    /// A member that runs has not heard of the leader's term.
    fn is_new_leader(&self) -> bool {
        let term =
            |slot: usize| self.nodes[slot].member.as_ref().map(|member| member.status.term());
        let Some(newest) = self.leader().and_then(term) else { return false };
        (0..self.nodes.len()).filter_map(term).any(|term| term < newest)
    }

    /// The others do not hear from the leader any more, and some of them lose their power.
    fn cut_off_leader(&mut self) -> Verdict {
        let Some(leader) = self.leader() else { return Ok(()) };
        for other in (0..self.nodes.len()).filter(|other| *other != leader) {
            self.network.cut((leader, other));
            self.network.cut((other, leader));
            if self.rng.percent(50) {
                self.crash(other)?;
            }
        }
        Ok(())
    }
}
