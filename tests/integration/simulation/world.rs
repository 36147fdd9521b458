//! A member, its disks, its clients and its clock, moved by one thread from one seed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metastore_core::raft::LogStore;
use metastore_core::replica::{Input, Outputs, WriteSizes};
use metastore_core::store::{Column, Durable, Thoroughness};
use metastore_domain::Fault;
use metastore_domain::auth::Caller;
use metastore_domain::cluster::member::Member as ClusterMember;

use crate::checkers::history::History;
use crate::checkers::leases::LeaseTimes;
use crate::checkers::outcomes::Outcomes;
use crate::checkers::reads::{self, LinearReads};
use crate::checkers::revocations::Callers;
use crate::checkers::stamps::Stamps;
use crate::checkers::watches::Stream;
use crate::checkers::{state, users};
use crate::disk::{Ledger, Point};
use crate::finding::{Finding, Verdict, require, same};
use crate::member::{MEMBER, Machine, Member, group_factor};
use crate::rng::Rng;
use crate::run::Plan;
use crate::trace::Trace;
use crate::workload::Known;

/// The member must have nothing left to do after this many iterations.
const ITERATIONS_MAX: usize = 100;

/// How many crashes there were, by the point at which the power failed and by whether the member
/// was still replaying.
pub(crate) type Crashes = BTreeMap<(Option<Point>, bool), usize>;

pub(crate) struct World {
    apart_bytes: usize,
    pub(crate) rng: Rng,
    pub(crate) trace: Trace,
    /// On the monotonic clock.
    pub(crate) now_ms: i64,
    pub(crate) machine: Machine,
    /// `None` while it is down.
    pub(crate) member: Option<Member>,
    pub(crate) history: History,
    pub(crate) outcomes: Outcomes,
    pub(crate) linear: LinearReads,
    pub(crate) leases: LeaseTimes,
    pub(crate) stamps: Stamps,
    /// Watches by the number that the hub gave them.
    pub(crate) streams: BTreeMap<u64, Stream>,
    pub(crate) callers: Callers,
    pub(crate) crashes: Crashes,
    pub(crate) traced: usize,
    proposals: u64,
    crowd: usize,
    /// Whether the power may fail, and streams may lose events.
    pub(crate) has_faults: bool,
    /// Whether clients change users and roles, and call as users.
    pub(crate) has_users: bool,
    pub(crate) plan: Plan,
    is_serving: bool,
}

impl World {
    pub(crate) fn new(seed: u64, plan: Plan) -> Self {
        let first = ClusterMember { id: MEMBER, ..ClusterMember::default() };
        let ledger = Ledger::default();
        let mut rng = Rng::new(seed);
        Self {
            // Often so little that most values lie apart. A directory keeps this number.
            apart_bytes: 1 + rng.below(20),
            rng,
            trace: Trace::new(),
            now_ms: 1000,
            machine: Machine { ledger: Arc::clone(&ledger), ..Machine::new(&[first], plan) },
            member: None,
            history: History::new(ledger),
            outcomes: Outcomes::default(),
            linear: LinearReads::default(),
            leases: LeaseTimes::default(),
            stamps: Stamps::default(),
            streams: BTreeMap::new(),
            callers: Callers::default(),
            crashes: Crashes::new(),
            traced: 0,
            proposals: 0,
            // Large states are slow to compare: some seeds have one.
            crowd: if seed.is_multiple_of(20) { 800 } else { 0 },
            has_faults: true,
            has_users: false,
            plan,
            is_serving: false,
        }
    }

    /// What clients know, as the model has it.
    pub(crate) fn known(&self) -> Known {
        let model = &self.history.model;
        Known {
            revision: model.revision(),
            compacted: model.compacted,
            is_alarmed: !model.alarms.is_empty(),
            number: self.proposals,
            crowd: self.crowd,
        }
    }

    pub(crate) fn next_proposal(&mut self) -> u64 {
        self.proposals += 1;
        self.proposals
    }

    /// Starts the member and replays; if the power fails meanwhile, it is down again.
    pub(crate) fn start(&mut self) -> Verdict {
        if self.has_faults && self.rng.percent(20) {
            self.machine.power.fail_in(self.rng.below(8));
        }
        let boot = self.rng.roll();
        let snapshot_catchup_entries = self.rng.roll() % 20;
        // Often so little that most deletes are long changes.
        let sizes = WriteSizes {
            part_keys: 1 + self.rng.below(4),
            part_bytes: self.rng.below(100) * group_factor(self.has_users, boot),
            apart_bytes: self.apart_bytes,
        };
        // The member was down for a while, and the time of day has been changed meanwhile.
        let shift = self.rng.between(-30_000, 30_000);
        self.now_ms += shift.abs();
        let unix_ms = 1_700_000_000_000 + 120 * shift;
        let config = Member::config(MEMBER, boot, snapshot_catchup_entries, sizes, unix_ms);
        let mut member = match Member::open(&self.machine, config) {
            Ok(member) => member,
            // The recovery of the store writes too.
            Err(fault) => return self.fail(fault),
        };
        self.check_opened(&member)?;
        self.outcomes.restarted(MEMBER, boot);
        self.linear = LinearReads::default();
        member.replica.set_now(self.now_ms);
        let applied = member.position().index;
        self.trace.line(format!("start boot {boot:x} applied {applied}"));
        self.is_serving = false;
        self.member = Some(member);
        self.iterations(ITERATIONS_MAX)?;
        if let Some(member) = &self.member {
            require(member.replica.is_recovered(), || "the member does not recover".into())?;
            self.leases.restarted(boot);
            self.is_serving = true;
            self.check_recovered()?;
            self.resume_streams()?;
        }
        Ok(())
    }

    /// Gives the member all inputs that wait for it, and iterates until it has nothing left to do.
    pub(crate) fn pump(&mut self) -> Verdict {
        self.pump_for(ITERATIONS_MAX)
    }

    /// The same with at most `iterations` iterations, so that the next inputs come before all is
    /// applied.
    pub(crate) fn pump_for(&mut self, iterations: usize) -> Verdict {
        let Some(member) = &mut self.member else { return Ok(()) };
        let mut inputs = Vec::new();
        member.inbox.take(&mut inputs, Duration::ZERO, true);
        member.replica.set_now(self.now_ms);
        let mut outputs = Outputs::default();
        for input in inputs {
            if let Err(fault) = member.replica.step(input, &mut outputs) {
                return self.fail(fault);
            }
        }
        self.take(outputs)?;
        self.iterations(iterations)
    }

    /// Time passes.
    pub(crate) fn tick(&mut self, by_ms: i64) -> Verdict {
        self.now_ms += by_ms;
        let Some(member) = &mut self.member else { return Ok(()) };
        member.leases.keep_running(self.now_ms - by_ms, by_ms);
        member.replica.set_now(self.now_ms);
        let mut outputs = Outputs::default();
        member.replica.tick(&mut outputs);
        self.trace.line(format!("tick {}", self.now_ms));
        self.take(outputs)
    }

    /// Flushes what is applied, most of the time, and deletes what is not needed any more.
    pub(crate) fn settle(&mut self) -> Verdict {
        let flushes = self.rng.percent(70);
        let how = if self.rng.percent(50) { Thoroughness::Thorough } else { Thoroughness::Thrifty };
        let Some(member) = &self.member else { return Ok(()) };
        let durable = match self.plan {
            Plan::SkipFlushes => Ok(member.applied()),
            _ if flushes => member.flush().and_then(|()| member.durable()),
            _ => member.durable(),
        };
        let reclaimed = durable.and_then(|durable| {
            member.reclaim(durable.compacted, how)?;
            Ok(durable)
        });
        match reclaimed {
            Ok(Durable { applied: index, compacted }) => {
                self.trace.line(format!("durable {index}, reclaimed {compacted} {how:?}"));
                member.inbox.put(Input::Durable { index }).map_err(|it| Finding(it.to_string()))
            }
            Err(fault) => self.fail(fault),
        }
    }

    /// The power fails now, wherever the member is.
    pub(crate) fn crash(&mut self) -> Verdict {
        let point = self.machine.power.restore();
        *self.crashes.entry((point, !self.is_serving)).or_default() += 1;
        self.member = None;
        let kept_log = self.rng.below(self.machine.log.unsynced() + 1);
        let kept_rows = self.rng.below(self.machine.engine.unflushed() + 1);
        self.machine.log.crash(kept_log);
        if self.plan == Plan::TearFlushes && kept_rows > 0 {
            self.machine.engine.crash_unevenly(kept_rows, Column::Latest, kept_rows - 1);
        } else {
            self.machine.engine.crash(kept_rows);
        }
        self.trace.line(format!("crash at {point:?}, kept {kept_log} {kept_rows}"));
        let last = self.machine.log.load().map_err(unexpected)?.terms.last().index;
        self.history.crashed(last, &self.machine.log.entries())
    }

    fn iterations(&mut self, most: usize) -> Verdict {
        for _ in 0..most {
            match self.iterate() {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => return Ok(()),
                Ok(Err(fault)) => return self.fail(fault),
                Err(finding) => return Err(finding),
            }
        }
        require(most < ITERATIONS_MAX, || {
            "the member still has something to do after 100 iterations".into()
        })
    }

    /// One iteration, as in `core/src/server`: begin, apply, hand out the outcomes, finish.
    fn iterate(&mut self) -> Verdict<Result<bool, Fault>> {
        let Some(member) = &mut self.member else { return Ok(Ok(false)) };
        let mut outputs = Outputs::default();
        let began = match member.replica.begin(&mut outputs) {
            Ok(began) => began,
            Err(fault) => return Ok(Err(fault)),
        };
        let applied = member.apply(&mut outputs);
        let announced = outputs.compacted.take();
        if applied.is_err() {
            // The job is lost, and with it how far the store has come.
            member.probe.take();
        }
        // Outcomes from before a fault may have reached their clients already.
        if applied.is_ok() || self.rng.percent(50) {
            self.take(outputs)?;
        }
        if applied.is_ok() {
            self.check_announced(announced)?;
        }
        let Some(member) = &mut self.member else { return Ok(Ok(false)) };
        let mut outputs = Outputs::default();
        let finished = applied.and_then(|applied| {
            let synced = member.replica.finish(&mut outputs)?;
            Ok(began || applied || synced || member.is_applying() || self.machine.log.is_syncing())
        });
        self.take(outputs)?;
        self.check_linear()?;
        self.check_ages()?;
        Ok(finished)
    }

    /// A fault is a crash if the power failed, and a finding if not.
    fn fail(&mut self, fault: Fault) -> Verdict {
        if self.machine.power.has_failed() { self.crash() } else { Err(unexpected(fault)) }
    }

    /// Checks the outputs of a step.
    fn take(&mut self, outputs: Outputs) -> Verdict {
        let Some(member) = &self.member else { return Ok(()) };
        let index = member.position().index;
        self.advance(index)?;
        let Some(member) = &mut self.member else { return Ok(()) };
        for seen in member.probe.take() {
            reads::check_seen(&seen, &self.history.model)?;
            self.trace.line(format!("seen {} by {:?}", seen.revision, seen.query.range));
        }
        let ours = |counter| metastore_core::replica::write::proposer::thread_of(counter) == 0;
        for completion in outputs.outcomes.iter().filter(|completion| ours(completion.counter)) {
            self.outcomes.completed(completion, &self.history, &member.reader)?;
            self.trace.line(format!("{completion:?}"));
        }
        for context in outputs.reads {
            self.linear.released(context, member.status.visible_revision())?;
            self.trace.line(format!("read {context}"));
        }
        member.published.extend(outputs.events);
        self.traced += outputs.traced.len();
        Ok(())
    }

    /// If the member says that linearizable reads may be answered now, its store must be new
    /// enough, also while it replays.
    fn check_linear(&self) -> Verdict {
        let Some(member) = &self.member else { return Ok(()) };
        if member.status.has_all_acknowledged_writes() {
            reads::check_fresh(member.status.visible_revision(), self.outcomes.newest())?;
        }
        Ok(())
    }

    /// Checked only after the replay, because the member does not know all marks before.
    fn check_ages(&self) -> Verdict {
        let Some(member) = self.member.as_ref().filter(|it| self.is_serving && !it.is_ahead())
        else {
            return Ok(());
        };
        self.stamps.check_ages(&self.history.marks, member.status.steady_ms(), self.now_ms)
    }

    /// Each compaction that is applied is announced.
    fn check_announced(&mut self, compacted: Option<i64>) -> Verdict {
        let Some(member) = &mut self.member else { return Ok(()) };
        member.announced = compacted.unwrap_or(member.announced);
        if member.is_ahead() {
            return Ok(());
        }
        let applied = member.machine().compacted;
        same("the compaction announced", &member.announced, &applied)
    }

    /// The entries up to `index` are applied.
    fn advance(&mut self, index: u64) -> Verdict {
        let boot = self.member.as_ref().map_or(0, |member| member.boot);
        for mut decided in self.history.advance(index)? {
            self.leases.decided(&decided, boot, self.now_ms)?;
            self.stamps.decided(&decided, &self.history.marks);
            // The context may change nothing but this text.
            decided.proposal.trace = None;
            self.trace.line(format!("{decided:?}"));
        }
        Ok(())
    }

    /// The rows that a crash has left must all be of one moment.
    fn check_opened(&mut self, member: &Member) -> Verdict {
        let index = member.position().index;
        // The member may have crashed before it could report these entries.
        self.advance(index)?;
        let revision = member.machine().revision;
        users::check_tables(member, &self.history)?;
        let wanted = self.history.revision_at(index);
        same(format_args!("the revision at index {index}"), &Some(revision), &wanted)
    }

    fn check_recovered(&mut self) -> Verdict {
        let Some(member) = &self.member else { return Ok(()) };
        let applied = member.position().index;
        same("the applied index after recovery", &applied, &self.history.applied)?;
        self.outcomes.check_kept(&self.history)?;
        let known = self.history.model.revision();
        let sample = [self.rng.between(0, known), self.rng.between(0, known), known];
        state::check_machine(member.machine(), &self.history)?;
        users::check_tables(member, &self.history)?;
        state::check_rows(&member.reader, &self.history, sample.into_iter())
    }

    /// Creates every watch again, from the first revision that its client lacks.
    fn resume_streams(&mut self) -> Verdict {
        let mut callers = std::mem::take(&mut self.callers);
        for (id, stream) in std::mem::take(&mut self.streams) {
            self.add_stream(callers.remove(id), stream)?;
        }
        Ok(())
    }

    /// Gives the stream a watcher, if `caller` has the right.
    pub(crate) fn add_stream(&mut self, caller: Caller, stream: Stream) -> Verdict {
        let Some(member) = &mut self.member else { return Ok(()) };
        let what = format!("{caller:?} from {}: {:?}", stream.next, stream.spec);
        let id = self.callers.watch(member, &self.history, caller, &stream)?;
        self.trace.line(format!("watch {id:?} of {what}"));
        self.streams.extend(id.map(|id| (id, stream)));
        Ok(())
    }
}

fn unexpected(fault: Fault) -> Finding {
    Finding(format!("the member stops: {fault}"))
}
