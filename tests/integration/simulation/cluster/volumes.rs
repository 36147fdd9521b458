//! What happens to the volume of a member: it is lost, wholly or in part, a table is damaged, or it
//! is full.

use std::sync::Arc;

use metastore_core::raft::log::memory::MemoryLog;
use metastore_core::replica::{FIRST_BASE, Level, Measured, Role, Unfit};
use metastore_core::store::{Column, Engine};
use metastore_domain::alarm::{Alarm, AlarmCause, AlarmKind};
use metastore_domain::cluster::admission::Roster;

use super::node::Node;
use super::world::{Cluster, TICK_MS, unexpected};
use crate::finding::{Verdict, require};
use crate::member::Machine;
use crate::run::Plan;

/// A row that no client reads, so that only a verification finds its damage.
const UNREAD: &[u8] = &[0xff; 17];

impl Cluster {
    /// The slot of the leader, if the cluster outlives the loss of any one volume: it has three
    /// voters or more, all have data, and no change of the members is under way.
    fn calm_leader(&self) -> Option<usize> {
        let leader = self.leader()?;
        let Roster { members, commit, .. } = self.roster(leader)?;
        let term = |node: &Node| node.member.as_ref().map_or(0, |member| member.status.term());
        let is_newest = self.nodes.iter().all(|node| term(node) <= term(&self.nodes[leader]));
        let is_idle = self
            .nodes
            .iter()
            .all(|node| node.changing.is_empty() && !node.lacks_state && !node.is_damaged);
        // A member that has not heard of the last change counts the voters before it.
        let has_data =
            |id| self.slot_of(id).is_some_and(|at| self.nodes[at].compared >= self.changed_at);
        let are_whole =
            members.iter().all(|it| !it.is_learner && it.has_started() && has_data(it.id));
        (is_newest && is_idle && are_whole && members.len() >= 3 && commit == self.history.applied)
            .then_some(leader)
    }

    /// The member `id` loses its data, or a part of it, if the cluster outlives that.
    pub(super) fn lose_data(&mut self, id: u64) -> Verdict {
        let (Some(leader), Some(slot)) = (self.calm_leader(), self.slot_of(id)) else {
            return Ok(());
        };
        match self.rng.below(8) {
            _ if self.plan == Plan::KeepWipedIds => self.wipe(slot),
            0..4 if self.plan.operates() => self.lose_volume_beside_a_replay(slot, leader),
            4 => self.lose_log(slot),
            5 => {
                self.changes.lost_parts += 1;
                self.crash(slot)?;
                self.nodes[slot].machine.engine = Arc::default();
                self.nodes[slot].lacks_state = true;
                Ok(())
            }
            6 => {
                // The next snapshot comes from the leader.
                self.nodes[leader].machine.engine.damage(Column::Garbage, UNREAD);
                self.nodes[leader].is_damaged = true;
                self.replace_state(slot)
            }
            _ => self.lose_volume(slot),
        }
    }

    /// The volume is gone for good. A new one at the same URL asks to join.
    fn lose_volume(&mut self, slot: usize) -> Verdict {
        self.crash(slot)?;
        self.changes.lost_volumes += 1;
        self.nodes[slot].leave();
        let url = self.nodes[slot].url.clone();
        self.trace.line(format!("{url} loses its volume"));
        self.add_empty_directory(url);
        Ok(())
    }

    /// A planted bug: the member begins again with its id.
    fn wipe(&mut self, slot: usize) -> Verdict {
        self.crash(slot)?;
        let Node { id, url, .. } = &self.nodes[slot];
        if self.first.iter().any(|member| member.id == *id) {
            self.nodes[slot] =
                Node::new(*id, url.clone(), Machine::new(&self.first, self.plan), 100);
        }
        Ok(())
    }

    /// One member is down while the others write. Then a volume is lost, the others are out of
    /// reach, and the empty directory asks the first member before that has replayed its log.
    fn lose_volume_beside_a_replay(&mut self, lost: usize, leader: usize) -> Verdict {
        let mut others = (0..self.nodes.len()).filter(|it| ![lost, leader].contains(it));
        let Some(down) = others.find(|it| !self.nodes[*it].is_gone) else { return Ok(()) };
        self.crash(down)?;
        self.propose(leader)?;
        (0..10).try_for_each(|_| self.elapse(TICK_MS / 5))?;
        self.lose_volume(lost)?;
        self.start(down)?;
        self.ask_to_join(down)?;
        self.cut_off(leader, &[leader]);
        Ok(())
    }

    /// The log is gone, and the store is there. The member must refuse to start, and the operator
    /// empties the directory.
    fn lose_log(&mut self, slot: usize) -> Verdict {
        self.nodes[slot].machine.engine.flush().map_err(unexpected)?;
        let has_state =
            self.nodes[slot].member.as_ref().is_some_and(|it| it.position() != FIRST_BASE);
        if !has_state {
            return Ok(());
        }
        self.changes.lost_parts += 1;
        self.crash(slot)?;
        self.nodes[slot].machine.log = MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term);
        let is_refused =
            self.start(slot).is_err_and(|found| found.0.contains("the end of the log is lost"));
        require(is_refused, || format!("{slot} starts without its log"))?;
        self.lose_volume(slot)
    }

    /// A member without a usable store asks any other one for a snapshot.
    pub(super) fn repair(&mut self, slot: usize) -> Verdict {
        let sender = self.rng.below(self.nodes.len());
        self.install_snapshot(slot, sender)
    }

    /// The periodic check reads every block. Damage is only where a fault has put it.
    pub(super) fn check_blocks(&mut self) -> Verdict {
        for slot in 0..self.nodes.len() {
            let node = &mut self.nodes[slot];
            if !node.is_gone && node.machine.engine.verify().is_err() {
                require(node.is_damaged, || format!("the damage has spread to {slot}"))?;
                node.lacks_state = true;
                self.crash(slot)?;
            }
        }
        Ok(())
    }

    /// Tells the member how much space it has, as its thread `upkeep` does.
    pub(super) fn measure_space(&self, slot: usize) {
        let node = &self.nodes[slot];
        let Some(member) = &node.member else { return };
        let (level, bytes) = if node.is_full { (Level::Low, 0) } else { (Level::Ample, u64::MAX) };
        // Deletes have space, so that leases end.
        let for_growth = bytes;
        let for_following = bytes;
        let for_deletes = u64::MAX;
        member.status.space.measure(|| Measured {
            level,
            for_growth,
            for_following,
            for_deletes,
            for_rewriting: 0,
        });
    }

    /// Lets time pass until `holds`, for 10 s at most. Returns whether it holds.
    fn elapse_until(&mut self, holds: impl Fn(&Self) -> bool) -> Verdict<bool> {
        let until = self.now_ms + 10_000;
        while !holds(self) && self.now_ms < until {
            self.elapse(TICK_MS)?;
        }
        Ok(holds(self))
    }

    /// In a cluster at rest, the disk of one member fills. It steps aside, and the others go on
    /// without an alarm.
    pub(super) fn outlive_a_full_disk(&mut self, members: &[usize]) -> Verdict {
        let Some(_) = self.calm_leader() else { return Ok(()) };
        let full = *self.rng.pick(members);
        self.changes.full_disks += 1;
        self.nodes[full].is_full = true;
        let id = self.nodes[full].id;
        let is_aside = |cluster: &Self| {
            let status = &cluster.nodes[full].member.as_ref().unwrap().status;
            status.unfit() == Some(Unfit::DiskFull) && status.role() != Role::Leader
        };
        require(self.elapse_until(is_aside)?, || format!("{full} does not step aside"))?;
        let before = self.history.applied;
        self.propose(members.iter().copied().find(|slot| *slot != full).unwrap())?;
        let goes_on = |cluster: &Self| {
            let alarm = Alarm { member: id, kind: AlarmKind::NoSpace, cause: AlarmCause::Disk };
            cluster.history.applied > before && !cluster.history.model.alarms.contains(&alarm)
        };
        require(self.elapse_until(goes_on)?, || {
            format!("the full disk of {full} stops the writes")
        })?;
        self.nodes[full].is_full = false;
        Ok(())
    }
}
