//! All volumes go back to copies of different moments. A majority starts and goes on, and the
//! others come later with entries that the cluster no longer has, maybe under the same indexes and
//! terms.

use std::sync::Arc;

use metastore_core::raft::LogStore;
use metastore_core::replica::Input;
use metastore_core::store::{Engine, Store};

use super::leases::Leases;
use super::network::Network;
use super::node::Node;
use super::world::{Cluster, TICK_MS, unexpected};
use crate::checkers::history::History;
use crate::checkers::stamps::Stamps;
use crate::finding::{Verdict, require};
use crate::member::Machine;

impl Cluster {
    /// Makes the copies, puts them back, and starts all members: a majority first.
    pub(crate) fn restore_old_copies(&mut self) -> Verdict {
        let count = self.nodes.len();
        let first = self.rng.below(count);
        let order: Vec<_> = (0..count).map(|step| (first + step) % count).collect();
        let mut copies = Vec::new();
        for slot in &order {
            // Most often the members that start first have the oldest copies.
            if copies.len() > count / 2 || self.rng.percent(30) {
                self.move_on()?;
            }
            copies.push(self.copy(*slot)?);
        }
        for (slot, machine) in order.iter().zip(copies) {
            let Node { id, url, .. } = &self.nodes[*slot];
            self.nodes[*slot] = Node::new(*id, url.clone(), machine, 100);
        }
        let (early, late) = order.split_at(count / 2 + 1);
        self.forget_history_behind(early)?;
        late.iter().for_each(|slot| self.nodes[*slot].is_returning = true);
        self.agree(early)?;
        late.iter().try_for_each(|slot| self.start(*slot))
    }

    /// The cluster writes more, and maybe has another leader.
    fn move_on(&mut self) -> Verdict {
        if let Some(leader) = self.leader().filter(|_| self.rng.percent(60)) {
            let to = self.nodes[(leader + 1) % self.nodes.len()].id;
            self.nodes[leader].give(Input::Transfer { to, repeats: 0 });
        }
        (0..self.rng.below(100)).try_for_each(|_| self.step())
    }

    /// The durable part of the log, and all rows.
    fn copy(&mut self, slot: usize) -> Verdict<Machine> {
        if self.nodes[slot].member.is_none() {
            // The checkers have not seen the entries that it applied right before a crash.
            self.start(slot)?;
        }
        let machine = &self.nodes[slot].machine;
        let log = machine.log.copy();
        let engine = Arc::new(machine.engine.copy());
        let applied = Store::new(Arc::clone(&engine) as _).recover().map_err(unexpected)?.applied;
        self.trace.line(format!("{slot} is copied at {applied:?}"));
        Ok(Machine { log, engine, plan: machine.plan, ..Machine::default() })
    }

    /// The checkers keep only the entries that these members have applied.
    fn forget_history_behind(&mut self, slots: &[usize]) -> Verdict {
        let mut kept = 0;
        for slot in slots {
            let node = &mut self.nodes[*slot];
            let store = Store::new(Arc::clone(&node.machine.engine) as _);
            node.compared = store.recover().map_err(unexpected)?.applied.index;
            kept = kept.max(node.compared);
        }
        self.applied.lock().split_off(&(kept + 1));
        self.history = History::new(Arc::clone(&self.applied));
        self.history.advance(kept)?;
        self.leases = Leases::default();
        self.stamps = Stamps::default();
        self.network = Network::default();
        self.leaders.clear();
        self.newest = 0;
        Ok(())
    }

    /// These members start, elect a leader, and write. Each of them keeps an entry of that leader.
    fn agree(&mut self, slots: &[usize]) -> Verdict {
        self.has_faults = false;
        slots.iter().try_for_each(|slot| self.start(*slot))?;
        let has_agreed = |cluster: &Self| {
            let mut members = slots.iter().filter_map(|slot| cluster.nodes[*slot].member.as_ref());
            members.all(|it| it.status.leader() != 0 && it.position().term == it.status.term())
        };
        for _ in 0..600 {
            self.elapse(TICK_MS / 2)?;
            for slot in slots {
                if self.nodes[*slot].is_behind() {
                    self.replace_state(*slot)?;
                }
            }
            if has_agreed(self) {
                break;
            }
        }
        require(has_agreed(self), || "the restored majority has no leader".to_owned())?;
        for _ in 0..self.rng.below(6) {
            self.propose(slots[0])?;
            self.elapse(TICK_MS)?;
        }
        self.has_faults = true;
        slots
            .iter()
            .try_for_each(|slot| self.nodes[*slot].machine.engine.flush().map_err(unexpected))
    }

    /// Follows a member that has started from an old copy. The checkers see it once it takes part
    /// in the cluster.
    pub(super) fn follow_returning(&mut self, slot: usize, is_different: bool) -> Verdict {
        let node = &mut self.nodes[slot];
        let Some(member) = &mut node.member else { return Ok(()) };
        if is_different {
            self.changes.diverged += 1;
            node.has_diverged = member.status.state().has_diverged;
            node.lacks_state = true;
            return self.crash(slot);
        }
        if member.status.leader() != 0 {
            node.is_returning = false;
            node.compared = node.machine.log.load().map_err(unexpected)?.terms.base().index;
            node.watching.resume(member);
        }
        Ok(())
    }
}
