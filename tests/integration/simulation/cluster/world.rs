//! The members of a cluster, moved by one thread from one seed, and what must hold for all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metastore_core::raft::LogStore;
use metastore_core::replica::write::proposer::thread_of;
use metastore_core::replica::{Input, Outputs, ReplicaConfig, Role, WriteSizes};
use metastore_domain::cluster::admission::Applicant;
use metastore_domain::cluster::member::Member as ClusterMember;
use metastore_domain::{Command, Fault};
use metastore_messages::peer::Packet;

use super::calls::Calls;
use super::changes::{Changes, OPERATOR};
use super::leases::Leases;
use super::network::{Direction, Network};
use super::node::Node;
use crate::checkers::history::History;
use crate::checkers::reads::LinearReads;
use crate::checkers::stamps::Stamps;
use crate::checkers::users;
use crate::disk::Ledger;
use crate::finding::{Finding, Verdict, require, same};
use crate::member::{Machine, Member, group_factor};
use crate::rng::Rng;
use crate::run::Plan;
use crate::trace::Trace;
use crate::workload::Known;

/// The time between two ticks of a member.
pub(crate) const TICK_MS: i64 = 100;
/// Clocks of the true speed.
const RIGHT: (i64, i64) = (100, 100);
/// A member must have nothing left to do after this many iterations without a new input.
const ITERATIONS_MAX: usize = 200;

pub(crate) struct Cluster {
    pub(crate) rng: Rng,
    pub(crate) trace: Trace,
    pub(crate) now_ms: i64,
    /// Those that are gone stay here, so that a slot names one volume.
    pub(crate) nodes: Vec<Node>,
    pub(super) first: Vec<ClusterMember>,
    /// Of the slowest and of the fastest clock, in percent.
    pub(super) speeds: (i64, i64),
    /// Bytes of the log that a member keeps for others.
    log_bytes_max: u64,
    /// How many of 13 chances for a fault bring one. An election needs some time without faults.
    pub(super) harshness: usize,
    /// How many packets of 100 take so long that two members may campaign at once.
    slow_percent: u64,
    /// This delay is added to every packet.
    pub(super) distance_ms: i64,
    /// Now and then a raft message comes again, late and out of order.
    has_strays: bool,
    pub(crate) network: Network,
    /// The entries that any member has applied, and the model that applies them too.
    pub(crate) history: History,
    pub(super) applied: Ledger,
    pub(super) leases: Leases,
    pub(super) stamps: Stamps,
    pub(super) calls: Calls,
    /// The member that led each term.
    pub(super) leaders: BTreeMap<u64, u64>,
    pub(crate) proposals: u64,
    /// The newest revision that any client was told.
    pub(crate) newest: i64,
    pub(crate) changes: Changes,
    /// The newest applied entry that changes the members.
    pub(super) changed_at: u64,
    /// The empty directories that ask to join.
    pub(super) applicants: Vec<Applicant>,
    /// The members whose removal was acknowledged, and whose volumes the operator has deleted.
    pub(super) deleted: Vec<u64>,
    pub(crate) has_faults: bool,
    /// Whether jobs take time now.
    pub(super) is_loaded: bool,
    /// Whether clients change users and roles, and call as users.
    pub(crate) has_users: bool,
    pub(crate) plan: Plan,
}

impl Cluster {
    pub(crate) fn new(seed: u64, plan: Plan) -> Self {
        let mut rng = Rng::new(seed);
        let count = match rng.percent(25) {
            _ if plan.begins_alone() => 1,
            true => 5,
            false => 3,
        };
        let url = |id| format!("http://{}", id - 1);
        let member = |id| ClusterMember {
            id,
            name: format!("m{}", id - 1),
            peer_urls: vec![url(id)],
            ..ClusterMember::default()
        };
        let first: Vec<_> = (1..=count).map(member).collect();
        let has_deadlines = plan.is_loaded() || plan.renews() || plan == Plan::SlowDisks;
        let speeds = if rng.percent(30) && !has_deadlines { (50, 200) } else { RIGHT };
        let node = |member: &ClusterMember| {
            // One wrong disk is no majority.
            let plan = if plan == Plan::LoseRows && member.id > 1 { Plan::Honest } else { plan };
            let percent = rng.between(speeds.0, speeds.1);
            Node::new(member.id, url(member.id), Machine::new(&first, plan), percent)
        };
        let nodes = first.iter().map(node).collect();
        let harshness = *rng.pick(if plan.operates() { &[0, 1, 1, 2] } else { &[1, 2, 4, 13] });
        let slow_percent = *rng.pick(&[2, 8, 30]);
        let log_bytes_max = if rng.percent(30) { 2000 } else { u64::MAX };
        let applied = Ledger::default();
        Self {
            rng,
            trace: Trace::new(),
            now_ms: 1000,
            nodes,
            first,
            speeds,
            log_bytes_max,
            harshness,
            slow_percent,
            distance_ms: 0,
            has_strays: seed % 10 == 3,
            network: Network::default(),
            history: History::new(Arc::clone(&applied)),
            applied,
            leases: Leases::default(),
            stamps: Stamps::default(),
            calls: Calls::new(seed),
            leaders: BTreeMap::new(),
            proposals: 0,
            newest: 0,
            changes: Changes::default(),
            changed_at: 0,
            applicants: Vec::new(),
            deleted: Vec::new(),
            has_faults: true,
            is_loaded: false,
            has_users: false,
            plan,
        }
    }

    pub(crate) fn known(&self) -> Known {
        let model = &self.history.model;
        Known {
            revision: model.revision(),
            compacted: model.compacted,
            is_alarmed: !model.alarms.is_empty(),
            number: self.proposals,
            crowd: 0,
        }
    }

    /// Starts a member that is down. It serves clients when it has applied what it knew to be
    /// committed.
    pub(crate) fn start(&mut self, slot: usize) -> Verdict {
        if self.nodes[slot].lacks_state {
            return self.repair(slot);
        }
        let boot = self.rng.roll();
        let most = if self.log_bytes_max == u64::MAX { 2000 } else { 5 };
        let snapshot_catchup_entries = self.rng.roll() % most;
        let sizes = WriteSizes {
            part_keys: 1 + self.rng.below(4),
            part_bytes: self.rng.below(100) * group_factor(self.has_users, boot),
            apart_bytes: 10,
        };
        let node = &mut self.nodes[slot];
        let id = node.id;
        let config = Member::config(id, boot, snapshot_catchup_entries, sizes, 1_700_000_000_000);
        let config = ReplicaConfig { log_bytes_max: self.log_bytes_max, ..config };
        let mut member = match Member::open(&node.machine, config) {
            Ok(member) => member,
            // The recovery of the store writes too.
            Err(fault) => return self.fail(slot, fault).and_then(|()| self.start(slot)),
        };
        member.replica.set_now(node.clock(self.now_ms));
        node.outcomes.restarted(id, boot);
        node.linear = LinearReads::default();
        node.changing.clear();
        if !node.is_returning {
            node.watching.resume(&mut member);
        }
        let applied = member.position().index;
        // A crash may come after an entry was applied, and before it was compared.
        node.compared = node.compared.min(applied);
        node.member = Some(member);
        self.trace.line(format!("{slot} starts as {id:x}, applied {applied}"));
        self.compare_applied(slot)?;
        if let Some(member) = self.nodes[slot].member.as_ref().filter(|_| self.has_users) {
            users::check_tables(member, &self.history)?;
        }
        for other in (0..self.nodes.len()).filter(|other| *other != slot) {
            self.connect(slot, other);
        }
        Ok(())
    }

    /// Tells both members that their connection was made again.
    pub(crate) fn connect(&mut self, one: usize, other: usize) {
        for (slot, peer) in [(one, other), (other, one)] {
            self.nodes[slot].give(Input::Connected { peer: self.nodes[peer].id });
        }
    }

    /// The power of a member fails.
    pub(crate) fn crash(&mut self, slot: usize) -> Verdict {
        let node = &mut self.nodes[slot];
        if node.member.take().is_none() && !node.machine.power.has_failed() {
            return Ok(());
        }
        node.machine.power.restore();
        node.changing.clear();
        let kept_log = self.rng.below(node.machine.log.unsynced() + 1);
        let kept_rows = match self.plan.needs_old_lists() {
            true => 0,
            false => self.rng.below(node.machine.engine.unflushed() + 1),
        };
        node.machine.log.crash(kept_log);
        node.machine.engine.crash(kept_rows);
        node.paused_until = 0;
        self.trace.line(format!("{slot} crashes, kept {kept_log} {kept_rows}"));
        for other in 0..self.nodes.len() {
            let lost = self.rng.below(5);
            self.network.break_off((slot, other), lost);
            self.network.break_off((other, slot), usize::MAX);
        }
        Ok(())
    }

    /// Time passes: packets arrive, and the members that run do what there is to do.
    pub(crate) fn elapse(&mut self, by_ms: i64) -> Verdict {
        self.now_ms += by_ms;
        self.end_calls();
        while let Some((direction, packet)) = self.network.arrived(self.now_ms) {
            self.receive(direction, packet);
        }
        for slot in 0..self.nodes.len() {
            if self.nodes[slot].runs_at(self.now_ms) {
                self.run(slot)?;
            }
        }
        self.go_on_joining()
    }

    /// A packet to a member that is down is lost. One that is up refuses those of members that were
    /// removed.
    fn receive(&mut self, (from, to): Direction, packet: Packet) {
        let sender = self.nodes[from].id;
        let Some(member) = &self.nodes[to].member else { return };
        let membership = &member.machine().membership;
        if membership.removed.contains(&sender) {
            self.trace.line(format!("{from} was removed"));
            self.nodes[from].leave();
        } else {
            self.nodes[to].give(Input::Packet { from: sender, packet });
        }
    }

    /// One round of the loop of a member, and iterations until it has nothing left to do.
    fn run(&mut self, slot: usize) -> Verdict {
        self.measure_space(slot);
        let node = &mut self.nodes[slot];
        let now_ms = node.clock(self.now_ms);
        if node.machine.latency.lock().blocks_at(now_ms) {
            return Ok(());
        }
        let Some(member) = node.member.as_mut().filter(|it| it.blocked_until <= now_ms) else {
            return Ok(());
        };
        let mut outputs = Outputs::default();
        member.replica.set_now(now_ms);
        if now_ms >= node.next_tick {
            node.next_tick = now_ms + TICK_MS;
            member.replica.tick(&mut outputs);
        }
        let mut inputs = Vec::new();
        member.inbox.take(&mut inputs, Duration::ZERO, true);
        for input in inputs {
            if let Err(fault) = member.replica.step(input, &mut outputs) {
                return self.fail(slot, fault);
            }
        }
        self.take(slot, outputs)?;
        for _ in 0..ITERATIONS_MAX {
            match self.iterate(slot)? {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(fault) => return self.fail(slot, fault),
            }
        }
        Err(Finding(format!("{slot} still has something to do")))
    }

    fn iterate(&mut self, slot: usize) -> Verdict<Result<bool, Fault>> {
        let Some(member) = &mut self.nodes[slot].member else { return Ok(Ok(false)) };
        let mut outputs = Outputs::default();
        let began = member.replica.begin(&mut outputs);
        if self.plan == Plan::CountAppliedEarly {
            member.replica.count_as_applied();
        }
        let turned = began.and_then(|began| {
            let applied = self.apply(slot, &mut outputs)?;
            let synced = self.nodes[slot].member.as_mut().unwrap().replica.finish(&mut outputs)?;
            Ok(began || applied || synced)
        });
        self.check_appended(slot)?;
        if turned.is_ok() {
            self.take(slot, outputs)?;
        }
        Ok(turned)
    }

    /// A fault is a crash if the power failed, and a finding if not.
    fn fail(&mut self, slot: usize, fault: Fault) -> Verdict {
        if self.nodes[slot].machine.power.has_failed() {
            self.crash(slot)
        } else {
            Err(Finding(format!("{slot} stops: {fault}")))
        }
    }

    /// Checks the outputs of a member, and sends its packets.
    fn take(&mut self, slot: usize, mut outputs: Outputs) -> Verdict {
        require(outputs.refused.is_empty(), || "an honest packet is refused".into())?;
        if self.nodes[slot].is_returning {
            self.follow_returning(slot, outputs.differs_from_majority)?;
        } else {
            require(!outputs.differs_from_majority, || format!("{slot} has other rows"))?;
        }
        self.compare_applied(slot)?;
        self.check_raft_status(slot)?;
        let now_ms = self.now_ms;
        for (peer, mut packet) in std::mem::take(&mut outputs.packets) {
            self.check_sent(slot, &packet)?;
            let is_slow = self.has_faults && self.rng.percent(self.slow_percent);
            let slowest = if is_slow { 800 } else { 20 };
            let arrives_at = now_ms + self.distance_ms + self.rng.between(0, slowest);
            let Some(to) = self.slot_of(peer) else {
                self.nodes[slot].give(Input::Unreachable { peer });
                continue;
            };
            self.lie(slot, to, &mut packet);
            if self.has_strays && self.has_faults && self.rng.percent(10) {
                let again = Packet { messages: packet.messages.clone(), ..Packet::default() };
                let late = now_ms + self.rng.between(0, 500);
                self.network.send_apart((slot, to), again, late);
            }
            if !self.network.send((slot, to), packet, arrives_at) {
                self.nodes[slot].give(Input::Unreachable { peer });
            }
        }
        let Node { member: Some(member), outcomes, linear, watching, .. } = &mut self.nodes[slot]
        else {
            return Ok(());
        };
        for batch in &outputs.events {
            let is_lost = self.plan == Plan::LoseEvents && self.rng.percent(5);
            if !is_lost {
                watching.publish(member, batch, &self.history)?;
            }
        }
        self.history.tally.revoked += watching.end_revoked(member, &outputs, &self.history)?;
        for completion in
            outputs.outcomes.iter().filter(|completion| thread_of(completion.counter) == 0)
        {
            let key = (member.boot, completion.counter);
            let term = member.position().term;
            self.calls.completed(key, &completion.outcome, term, now_ms);
            outcomes.completed(completion, &self.history, &member.reader)?;
            self.trace.line(format!("{slot} {completion:?}"));
        }
        self.newest = self.newest.max(outcomes.newest());
        for context in outputs.reads {
            let revision = member.status.visible_revision();
            linear.released(context, revision)?;
            self.newest = self.newest.max(revision);
            self.trace.line(format!("{slot} read {context}"));
        }
        let mut operated = outputs.outcomes.iter().filter(|it| thread_of(it.counter) == OPERATOR);
        operated.try_for_each(|completion| self.change_completed(slot, completion))
    }

    /// What a member has applied is what every other member has applied at the same index.
    fn compare_applied(&mut self, slot: usize) -> Verdict {
        let node = &mut self.nodes[slot];
        let Some(member) = node.member.as_ref().filter(|_| !node.is_returning) else {
            return Ok(());
        };
        let applied = member.position().index;
        if node.compared < applied {
            let entries = node.machine.log.read(node.compared + 1, applied + 1, u64::MAX);
            for entry in entries.map_err(unexpected)? {
                let mut all = self.applied.lock();
                let known = all.entry(entry.index).or_insert_with(|| entry.clone());
                same(format_args!("an entry that {slot} applies"), &entry, known)?;
            }
            node.compared = applied;
        }
        for decided in self.history.advance(applied)? {
            // With wrong clocks a lease may end early.
            if self.speeds == RIGHT {
                self.leases.decided(&decided, self.now_ms)?;
            }
            if matches!(decided.proposal.command, Command::ChangeMember(_)) {
                self.changed_at = decided.index;
            }
            self.stamps.decided(&decided, &self.history.marks);
            self.trace.line(format!("{decided:?}"));
        }
        let machine = member.machine();
        if self.speeds == RIGHT && !member.is_ahead() {
            let steady_ms = member.status.steady_ms();
            self.stamps.check_ages(machine.marks.points(), steady_ms, self.now_ms)?;
        }
        same(
            "the revision of a member",
            &Some(machine.revision),
            &self.history.revision_at(applied),
        )
    }

    /// One leader in each term.
    fn check_raft_status(&mut self, slot: usize) -> Verdict {
        let node = &self.nodes[slot];
        let Some(member) = &node.member else { return Ok(()) };
        if member.status.role() == Role::Leader {
            let term = member.status.term();
            let id = node.id;
            let leader = *self.leaders.entry(term).or_insert(id);
            require(leader == id, || format!("term {term} has the leaders {leader:x} and {id:x}"))?;
        }
        Ok(())
    }
}

pub(crate) fn unexpected(fault: Fault) -> Finding {
    Finding(format!("the member stops: {fault}"))
}
