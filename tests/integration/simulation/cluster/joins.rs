//! Empty directories ask to join, and members take snapshots over. The decisions are those of the
//! real program; this file does what `core/src/server/cluster/join.rs` and `resync.rs` do around
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;

use metastore_core::raft::log::memory::MemoryLog;
use metastore_core::raft::{Continuation, HardState, LogPosition, LogStart, LogStore, LogWrite};
use metastore_core::store::Engine;
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_domain::Command;
use metastore_domain::cluster::admission::{Applicant, Request};
use metastore_domain::vacancy::Vacancy;

use super::node::Node;
use super::world::{Cluster, unexpected};
use crate::finding::Verdict;
use crate::member::Machine;
use crate::run::Plan;

impl Cluster {
    pub(super) fn add_empty_directory(&mut self, url: String) {
        let id = self.rng.roll() | 1 << 63;
        let volume = self.rng.roll() | 1;
        self.applicants.push(Applicant {
            id,
            peer_urls: vec![url],
            incarnation: volume,
            is_wanted: false,
        });
    }

    /// Each empty directory asks some member, and each member that is not known to have started
    /// says so.
    pub(super) fn go_on_joining(&mut self) -> Verdict {
        for slot in 0..self.nodes.len() {
            let id = self.nodes[slot].id;
            let name = format!("m{slot}");
            let own = self.membership(slot).and_then(|known| known.members.get(&id));
            if own.is_some_and(|own| !own.has_started()) && self.rng.percent(20) {
                self.ask_operator(
                    slot,
                    Command::PublishMember { id, name, client_urls: Vec::new() },
                );
            }
        }
        if self.applicants.is_empty() {
            return Ok(());
        }
        // A new voter is often started when the cluster has lost its leader for lack of it.
        let is_late = self.has_faults && self.plan.operates() && self.rng.percent(70);
        let slot = match self.leader() {
            _ if is_late => return Ok(()),
            Some(leader) if self.rng.percent(80) => leader,
            _ => self.rng.below(self.nodes.len()),
        };
        self.ask_to_join(slot)
    }

    /// Each empty directory asks this member.
    pub(super) fn ask_to_join(&mut self, slot: usize) -> Verdict {
        if !self.nodes[slot].runs_at(self.now_ms) {
            return Ok(());
        }
        for applicant in self.applicants.clone() {
            let filled = self.fill_vacancy(slot, &applicant);
            // The id counts when the leader has nothing left to propose for it.
            let id = filled.or_else(|| {
                let admitted = self.ask_leader(slot, Request::Join(applicant.clone()))?;
                admitted.changes.is_empty().then_some(admitted.id)
            });
            let Some(id) = id else { continue };
            let Some((engine, position)) = self.snapshot_of(slot)? else { continue };
            self.applicants.retain(|it| *it != applicant);
            let log = MemoryLog::starting_at(position.index, position.term);
            let plan = if self.plan.operates() { self.plan } else { Plan::Honest };
            let machine = Machine { log, engine: Arc::new(engine), plan, ..Machine::default() };
            let percent = self.rng.between(self.speeds.0, self.speeds.1);
            let mut node = Node::new(id, applicant.peer_urls.join(","), machine, percent);
            node.compared = position.index;
            self.nodes.push(node);
            self.changes.new_members += 1;
            self.changes.filled_vacancies += usize::from(filled.is_some());
            self.start(self.nodes.len() - 1)?;
        }
        Ok(())
    }

    fn fill_vacancy(&self, slot: usize, applicant: &Applicant) -> Option<u64> {
        let status = &self.nodes[slot].member.as_ref()?.status;
        let members = status.members();
        let vacancy = match self.plan {
            Plan::TrustOldLists => Vacancy::of(members.iter(), status.log_end()),
            _ => status.vacancy(),
        };
        let vacancy = vacancy.filter(|it| it.is_for(applicant, &members))?;
        let log_end = |id: &u64| {
            let voter =
                self.slot_of(*id).filter(|voter| *voter == slot || self.reaches(slot, *id))?;
            Some((*id, self.nodes[voter].member.as_ref()?.status.log_end()))
        };
        let log_ends: BTreeMap<_, _> = vacancy.voters.iter().filter_map(log_end).collect();
        vacancy.is_confirmed(&log_ends).then_some(vacancy.id)
    }

    /// A snapshot of a member, and its log position. `None` if it is down, or if the receiver finds
    /// damage: then the member learns of it.
    fn snapshot_of(&mut self, slot: usize) -> Verdict<Option<(MemoryEngine, LogPosition)>> {
        let node = &mut self.nodes[slot];
        let Some(member) = node.member.as_ref().filter(|_| !node.is_returning) else {
            return Ok(None);
        };
        let applied = member.position();
        if self.plan.operates() {
            // As a checkpoint of RocksDB does.
            node.machine.engine.flush().map_err(unexpected)?;
        }
        let engine = node.machine.engine.copy();
        if self.plan != Plan::SkipVerification && engine.verify().is_err() {
            self.changes.damaged_snapshots += 1;
            node.lacks_state = true;
            return self.crash(slot).map(|()| None);
        }
        Ok(Some((engine, LogPosition { index: applied.index, term: applied.term })))
    }

    /// A member that is behind installs the leader's snapshot, and starts again.
    pub(super) fn replace_state(&mut self, slot: usize) -> Verdict {
        let Some(leader) = self.leader().filter(|leader| *leader != slot) else { return Ok(()) };
        self.install_snapshot(slot, leader)
    }

    /// A member installs a snapshot from `sender`, if it fits its log, and starts again.
    pub(super) fn install_snapshot(&mut self, slot: usize, sender: usize) -> Verdict {
        let Some((engine, position)) = self.snapshot_of(sender)? else { return Ok(()) };
        let node = &mut self.nodes[slot];
        node.member = None;
        let LogStart { terms, .. } = node.machine.log.load().map_err(unexpected)?;
        match terms.continuation_after(position, node.has_diverged) {
            Continuation::TooOld if node.lacks_state => return Ok(()),
            Continuation::TooOld => return self.start(slot),
            Continuation::Reset => node.machine.log.reset(position),
            Continuation::Keep => {}
        }
        if self.plan == Plan::ForgetVoteWithFiles {
            let LogStart { hard_state, .. } = node.machine.log.load().map_err(unexpected)?;
            let hard_state = HardState { vote: 0, ..hard_state };
            let write = LogWrite { entries: Vec::new(), hard_state };
            node.machine.log.append(&write).map_err(unexpected)?;
        }
        node.machine.log.sync().map_err(unexpected)?;
        self.changes.replaced_states += 1;
        node.machine.engine = Arc::new(engine);
        node.compared = position.index;
        (node.lacks_state, node.has_diverged, node.is_returning, node.is_damaged) =
            Default::default();
        self.trace.line(format!("{slot} installs a snapshot from {sender}: {position:?}"));
        self.start(slot)
    }
}
