//! The random steps of a run, and its end: without faults, every request gets its response, and all
//! members are equal.

use metastore_core::raft::Proposal;
use metastore_core::replica::write::proposer;
use metastore_core::replica::{Input, Proposer, Role};
use metastore_domain::Command;
use metastore_domain::auth::Caller;
use metastore_domain::lease::expiry::Checkpointed;

use super::node::Node;
use super::world::{Cluster, TICK_MS};
use crate::checkers::watches::Stream;
use crate::checkers::{reads, state, users};
use crate::finding::{Verdict, require, same};
use crate::run::Plan;
use crate::workload;

/// Proposals of one member that wait at most.
const CLIENTS: usize = 6;
/// The longest time until all is well after the last fault.
const HEALED_MS: i64 = 60_000;
/// A watch has everything after this many passes.
const PASSES_MAX: usize = 200;

impl Cluster {
    pub(crate) fn step(&mut self) -> Verdict {
        let slot = self.rng.below(self.nodes.len());
        let node = &self.nodes[slot];
        if node.is_gone {
            return Ok(());
        }
        if node.member.is_none() && self.rng.percent(20) {
            return self.start(slot);
        }
        if node.is_behind() && self.rng.percent(30) {
            return self.replace_state(slot);
        }
        if node.is_returning {
            return self.elapse(TICK_MS / 2);
        }
        if let Some(done) = self.step_of_plan(slot) {
            return done;
        }
        match self.rng.below(100) {
            0..20 => self.propose(slot),
            20..22 => self.renew_lease(slot),
            22..67 => {
                let by_ms = self.rng.between(1, TICK_MS);
                self.elapse(by_ms)
            }
            67..69 if self.plan.restores_copies() => Ok(()),
            67..69 => self.change_members(),
            69..71 => self.catch_up(slot),
            76..80 if self.has_users => self.call_as_user(slot),
            71..78 => self.ask_linear_read(slot),
            78..82 => self.read(slot),
            82..87 => self.settle(slot),
            _ if self.rng.below(13) < self.harshness => self.fault(slot),
            _ => self.elapse(1),
        }
    }

    /// A client of this member sends a request.
    pub(super) fn propose(&mut self, slot: usize) -> Verdict {
        let known = self.known();
        let (caller, command) = match self.has_users {
            true => workload::users::request(&mut self.rng, &known, &self.history.model),
            false => (Caller::Member, workload::command(&mut self.rng, &known)),
        };
        self.propose_as(slot, caller, command);
        Ok(())
    }

    pub(super) fn propose_as(&mut self, slot: usize, caller: Caller, command: Command) {
        self.proposals += 1;
        let counter = proposer::counter(0, self.proposals);
        let node = &mut self.nodes[slot];
        let Some(member) = &node.member else { return };
        if node.outcomes.waiting() >= CLIENTS {
            return;
        }
        self.stamps.proposed((member.boot, counter), self.now_ms);
        let proposer = Proposer { member: node.id, boot: member.boot };
        let proposal = Proposal { caller, ..proposer.proposal(counter, command) };
        node.outcomes.proposed(&proposal);
        let call = self.begin_call(slot, proposal.id);
        self.trace.line(format!("{slot} proposes {counter} {:?} {call:?}", proposal.command));
        self.nodes[slot].give(Input::Propose(proposal, call));
    }

    /// This member checks the rights of a user, as of the entries that it has applied. The user
    /// then begins to watch.
    fn call_as_user(&mut self, slot: usize) -> Verdict {
        let known = self.known();
        let history = &self.history;
        let (caller, spec) = workload::users::watcher(&mut self.rng, &known, &history.model.auth);
        let command = workload::users::command(&mut self.rng, &known, &history.model);
        let Node { member: Some(member), watching, .. } = &mut self.nodes[slot] else {
            return Ok(());
        };
        users::check_tables(member, history)?;
        users::check_requests(member, history, &caller, &command)?;
        let next = (member.hub.revision() + 1 - self.rng.between(-6, 3).max(0)).max(1);
        self.trace.line(format!("{slot} watch of {caller:?} from {next}: {spec:?}"));
        watching.add_user(member, history, caller, Stream::new(spec, next))
    }

    /// A client renews a lease at the leader, or at a member that thinks it leads.
    fn renew_lease(&mut self, slot: usize) -> Verdict {
        let id = self.rng.between(1, 5);
        let node = &self.nodes[slot];
        let Some(member) = node.member.as_ref().filter(|_| node.runs_at(self.now_ms)) else {
            return Ok(());
        };
        let now_ms = node.clock(self.now_ms);
        if !member.leases.may_renew(now_ms) || member.leases.is_being_revoked(id) {
            return Ok(());
        }
        match member.leases.renew(id, now_ms) {
            Err(Checkpointed) => {
                self.ask_operator(slot, Command::LeaseCheckpoint(vec![(id, 0)]));
            }
            Ok(Some(_)) => {
                self.trace.line(format!("{slot} renews lease {id}"));
                self.leases.renewed(id, self.now_ms);
            }
            Ok(None) => {}
        }
        Ok(())
    }

    /// The watch of this member's client gets older events.
    fn catch_up(&mut self, slot: usize) -> Verdict {
        let Node { member, watching, .. } = &mut self.nodes[slot];
        let Some(member) = member else { return Ok(()) };
        watching.catch_up(member, &self.history)
    }

    pub(super) fn ask_linear_read(&mut self, slot: usize) -> Verdict {
        let newest = self.newest;
        let node = &mut self.nodes[slot];
        let Some(member) = &mut node.member else { return Ok(()) };
        member.number += 1;
        let context = member.number;
        node.linear.asked(context, newest);
        node.give(Input::Read { round: context });
        Ok(())
    }

    /// Where reads may be answered at once, they show everything that was acknowledged.
    fn read(&mut self, slot: usize) -> Verdict {
        let Some(member) = &self.nodes[slot].member else { return Ok(()) };
        if member.status.has_all_acknowledged_writes() {
            reads::check_fresh(member.status.visible_revision(), self.newest)?;
        }
        Ok(())
    }

    /// Flushes what is applied, and tells the log.
    fn settle(&mut self, slot: usize) -> Verdict {
        let flushes = !self.plan.needs_old_lists() && self.rng.percent(70);
        let node = &self.nodes[slot];
        let Some(member) = node.member.as_ref().filter(|_| !node.machine.power.has_failed()) else {
            return Ok(());
        };
        if flushes && member.flush().is_err() {
            return self.crash(slot);
        }
        let durable = match self.plan {
            Plan::SkipFlushes => Ok(member.applied()),
            _ => member.durable(),
        };
        let index = durable.map_or(0, |durable| durable.applied);
        node.give(Input::Durable { index });
        Ok(())
    }

    /// Ends the faults. Then there is one leader, every client has its response, and all members
    /// are equal.
    pub(crate) fn finish(&mut self) -> Verdict {
        self.has_faults = false;
        self.network.heal();
        for slot in 0..self.nodes.len() {
            let node = &mut self.nodes[slot];
            node.paused_until = 0;
            node.is_full = false;
            node.machine.log.hold_syncs(false);
            if node.machine.power.restore().is_some() {
                self.crash(slot)?;
            }
        }
        self.come_to_rest()?;
        self.check_blocks()?;
        self.come_to_rest()?;
        if self.rng.percent(20) {
            self.outlive_a_full_disk(&self.members())?;
            self.come_to_rest()?;
        }
        let membership = self.leader().and_then(|leader| self.membership(leader)).cloned();
        membership.iter().try_for_each(|membership| self.check_removals(membership))?;
        for slot in self.members() {
            self.end_watch(slot)?;
            let node = &self.nodes[slot];
            let Some(member) = &node.member else { continue };
            same("the members", &Some(&member.machine().membership), &membership.as_ref())?;
            let applied = member.position().index;
            same("the applied index at the end", &applied, &self.history.applied)?;
            state::check_machine(member.machine(), &self.history)?;
            users::check_tables(member, &self.history)?;
            let model = &self.history.model;
            state::check_rows(&member.reader, &self.history, [0, model.revision()].into_iter())?;
        }
        Ok(())
    }

    /// Starts all members, and lets time pass until nothing is left to do.
    fn come_to_rest(&mut self) -> Verdict {
        let until = self.now_ms + HEALED_MS;
        loop {
            for slot in 0..self.nodes.len() {
                match &self.nodes[slot] {
                    node if node.is_behind() => self.replace_state(slot)?,
                    node if node.member.is_none() && !node.is_gone => self.start(slot)?,
                    _ => {}
                }
            }
            if self.is_quiet() || self.now_ms > until {
                return require(self.is_quiet(), || self.what_is_missing());
            }
            self.elapse(TICK_MS / 2)?;
        }
    }

    /// The client of this member gets all events that there are.
    fn end_watch(&mut self, slot: usize) -> Verdict {
        let model = &self.history.model;
        let Node { member: Some(member), watching, .. } = &mut self.nodes[slot] else {
            return Ok(());
        };
        for _ in 0..PASSES_MAX {
            watching.catch_up(member, &self.history)?;
        }
        require(watching.is_live(member), || format!("the watch at {slot} lags for ever"))?;
        watching.check_complete(model.revision(), model)
    }

    /// The slots of the members that the leader knows. Others were removed, and may not know it.
    fn members(&self) -> Vec<usize> {
        let known = self.leader().and_then(|leader| self.membership(leader));
        let ids = known.into_iter().flat_map(|known| known.members.keys());
        ids.filter_map(|id| self.slot_of(*id)).collect()
    }

    fn is_quiet(&self) -> bool {
        let slots = self.members();
        let members = || slots.iter().filter_map(|slot| self.nodes[*slot].member.as_ref());
        let leaders = members().filter(|member| member.status.role() == Role::Leader).count();
        let has_all = |index| members().all(|it| it.position().index == index && !it.is_applying());
        let is_idle = slots.iter().all(|slot| {
            let node = &self.nodes[*slot];
            let waiting = node.outcomes.waiting() + node.linear.waiting() + node.changing.len();
            waiting == 0 && node.member.is_some() && !node.is_behind() && !node.is_returning
        });
        let are_complete = members().all(|member| {
            let all = &member.machine().membership.members;
            all.len() == slots.len() && all.values().all(|it| !it.is_joining && it.has_started())
        });
        leaders == 1 && is_idle && are_complete && has_all(self.history.applied)
    }

    pub(super) fn what_is_missing(&self) -> String {
        let members = self.members();
        let states = self.nodes.iter().enumerate().filter_map(|(slot, node)| {
            let member = node.member.as_ref()?;
            let role = member.status.role();
            let term = member.status.term();
            let applied = member.position().index;
            let writes = node.outcomes.waiting();
            let reads = node.linear.waiting();
            let known = member.machine().membership.members.values();
            let known: Vec<_> = known.map(|it| (self.slot_of(it.id), it.is_learner, it.has_started())).collect();
            Some(format!(
                "\n{slot}: {role:?} of term {term} at {applied}, knows {known:?}, {writes} writes and {reads} reads wait"
            ))
        });
        let states: String = states.collect();
        let applied = self.history.applied;
        let what =
            if self.leader().is_none() { "there is no leader" } else { "it does not come to rest" };
        format!("without faults {what} at {applied}, members {members:?}: {states}")
    }
}
