//! The random steps of a run: clients send requests, time passes, the power fails.

use bytes::Bytes;
use metastore_core::raft::Proposal;
use metastore_core::replica::write::proposer;
use metastore_core::replica::{CallTimes, Input, Proposer, TraceContext};
use metastore_domain::Command;
use metastore_domain::auth::Caller;

use crate::checkers::reads;
use crate::checkers::{hash, state, users};
use crate::finding::{Finding, Verdict};
use crate::member::MEMBER;
use crate::run::Plan;
use crate::workload;
use crate::world::World;

/// Proposals that wait at most: few clients, each waiting for its response.
const CLIENTS: usize = 8;

impl World {
    /// Takes one random step.
    pub(crate) fn step(&mut self) -> Verdict {
        if self.member.is_none() {
            return self.start();
        }
        match self.rng.below(100) {
            0..22 => self.propose(),
            22..36 => self.pump(),
            36..42 => {
                let iterations = 1 + self.rng.below(2);
                self.pump_for(iterations)
            }
            42..50 => {
                let by_ms = self.rng.between(10, 3000);
                self.tick(by_ms)
            }
            50..54 => self.settle(),
            54..57 if self.has_users => self.check_rights(),
            57..59 if self.has_users => self.end_revoked(),
            54..70 => self.read(),
            70..74 => self.ask_linear_read(),
            74..78 => self.renew_lease(),
            78..83 => self.watch(),
            83..90 => self.publish(),
            90..95 => self.catch_up(),
            95..98 => {
                let points = self.rng.below(16);
                self.machine.power.fail_in(points);
                self.trace.line(format!("power fails in {points}"));
                Ok(())
            }
            98 => self.crash(),
            _ => self.check_machine(),
        }?;
        if self.machine.power.has_failed() { self.crash() } else { self.check_streams() }
    }

    /// Some of the clients that wait for no response send a request.
    fn propose(&mut self) -> Verdict {
        let known = self.known();
        let aim = self.rng.percent(30).then(|| workload::glance(&mut self.rng, &known));
        for _ in 0..=self.rng.below(4) {
            if self.outcomes.waiting() >= CLIENTS {
                break;
            }
            let (caller, command) = match self.has_users {
                true => workload::users::request(&mut self.rng, &known, &self.history.model),
                false => (Caller::Member, workload::command(&mut self.rng, &known)),
            };
            self.ask_as(caller, command)?;
        }
        if let Some(member) = &self.member {
            member.probe.aim(aim);
        }
        Ok(())
    }

    /// One client with all rights sends one request.
    pub(crate) fn ask(&mut self, command: Command) -> Verdict {
        self.ask_as(Caller::Member, command)
    }

    /// The rights are not checked before the proposal, so the check of the entry sees every case.
    fn ask_as(&mut self, caller: Caller, command: Command) -> Verdict {
        let counter = proposer::counter(0, self.next_proposal());
        let Some(member) = &self.member else { return Ok(()) };
        let proposer = Proposer { member: MEMBER, boot: member.boot };
        self.trace.line(format!("propose {counter} {command:?}"));
        self.stamps.proposed((member.boot, counter), self.now_ms);
        let mut proposal = Proposal { caller, ..proposer.proposal(counter, command) };
        self.outcomes.proposed(&proposal);
        proposal.trace = (self.plan == Plan::Traced).then_some(TraceContext([1; 25]));
        put(member.inbox.put(Input::Propose(proposal, CallTimes::without_deadline(self.now_ms))))
    }

    fn read(&mut self) -> Verdict {
        let known = self.known();
        let query = workload::query(&mut self.rng, &known);
        let revision = workload::revision(&mut self.rng, &known);
        let key: Bytes = workload::key(&mut self.rng, &known);
        let from = self.rng.between(1, known.revision + 1);
        let spec = workload::spec(&mut self.rng, &known);
        let max = self.rng.below(5);
        let Some(member) = &self.member else { return Ok(()) };
        let model = &self.history.model;
        reads::check_range(&member.reader, &query, model)?;
        let shown = reads::check_get(&member.reader, &key, model)?;
        if member.status.has_all_acknowledged_writes() {
            reads::check_fresh(shown, self.outcomes.newest())?;
        }
        reads::check_events(&member.reader, &spec, (from, max), model)?;
        hash::check(&member.reader, revision, model)?;
        self.trace.line(format!("read {query:?} at {shown}"));
        Ok(())
    }

    fn check_rights(&mut self) -> Verdict {
        let known = self.known();
        let model = &self.history.model;
        let caller = workload::users::caller(&mut self.rng, &model.auth);
        let command = workload::users::command(&mut self.rng, &known, model);
        let Some(member) = &self.member else { return Ok(()) };
        users::check_tables(member, &self.history)?;
        users::check_requests(member, &self.history, &caller, &command)
    }

    fn ask_linear_read(&mut self) -> Verdict {
        let Some(member) = &mut self.member else { return Ok(()) };
        member.number += 1;
        self.linear.asked(member.number, self.outcomes.newest());
        put(member.inbox.put(Input::Read { round: member.number }))
    }

    fn renew_lease(&mut self) -> Verdict {
        let lease = self.rng.between(1, 6);
        let Some(member) = &self.member else { return Ok(()) };
        let now_ms = self.now_ms;
        let Ok(renewed) = member.leases.renew(lease, now_ms) else {
            return self.ask(Command::LeaseCheckpoint(vec![(lease, 0)]));
        };
        self.trace.line(format!("renew {lease}: {renewed:?}"));
        self.leases.renewed(lease, renewed, now_ms)
    }

    fn check_machine(&mut self) -> Verdict {
        let Some(member) = &self.member else { return Ok(()) };
        state::check_machine(member.machine(), &self.history)
    }
}

fn put(put: Result<(), metastore_core::replica::Unavailable>) -> Verdict {
    put.map_err(|refused| Finding(format!("the inbox refuses: {refused}")))
}
