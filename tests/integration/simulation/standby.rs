//! A standby follows the model, over disks that lose power. Its leader repeats and skips revisions,
//! condenses some, and copies leases, users and compactions at any moment. At the end it diverges,
//! or takes over and hands over again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metastore_core::replica::write::proposer::counter;
use metastore_core::replica::{CallTimes, Input, Outputs, Proposer, WriteSizes};
use metastore_core::store::{Batch, Store, Thoroughness};
use metastore_domain::auth::Auth;
use metastore_domain::cluster::member::Member as ClusterMember;
use metastore_domain::command::{Follow, KeyChange, Range, SourcePut, SourceRevision};
use metastore_domain::machine::level::LEVEL_STANDBY;
use metastore_domain::role::{
    self, AuthVersion, Cause, Claim, Phase, SourceKind, Standby, Stop, Successor,
};
use metastore_domain::standby::Condenser;
use metastore_domain::{Command, Fault, KeyRange, Machine as State, Mutation};
use metastore_tests::checkers::watches::everything;
use metastore_tests::model::Change;

use crate::checkers::history::History;
use crate::checkers::{reads, state};
use crate::finding::{Finding, Verdict, require, same};
use crate::member::{MEMBER, Machine, Member};
use crate::rng::Rng;
use crate::run::Plan;
use crate::trace::Trace;
use crate::workload::{self, Known};

const STEPS: usize = 400;

pub(crate) struct Pair {
    rng: Rng,
    pub(crate) trace: Trace,
    /// Only its model is used.
    source: History,
    source_auth: Auth,
    crowd: usize,
    machine: Machine,
    member: Option<Member>,
    apart_bytes: usize,
    /// The revision that the leader proposes next.
    next: i64,
    /// Commands of an earlier leader, which may arrive at any time.
    late: Vec<Follow>,
    number: u64,
    now_ms: i64,
}

impl Pair {
    pub(crate) fn new(seed: u64) -> Self {
        let machine =
            Machine::new(&[ClusterMember { id: MEMBER, ..Default::default() }], Plan::Honest);
        let store = Store::new(Arc::clone(&machine.engine) as _);
        let mut batch = Batch::default();
        batch.add(&Mutation::SetStandby(Some(Standby::of(7))));
        batch.add(&Mutation::SetLevel(LEVEL_STANDBY));
        store.engine().write(&batch).and_then(|()| store.engine().flush()).unwrap();
        let mut rng = Rng::new(seed);
        Self {
            apart_bytes: 1 + rng.below(20),
            rng,
            trace: Trace::new(),
            source: History::new(Arc::default()),
            source_auth: Auth::default(),
            crowd: if seed.is_multiple_of(10) { 200 } else { 0 },
            machine,
            member: None,
            next: 2,
            late: Vec::new(),
            number: 0,
            now_ms: 1000,
        }
    }

    pub(crate) fn play(&mut self) -> Verdict {
        for _ in 0..STEPS {
            self.step()?;
        }
        self.machine.power.restore();
        self.converge()?;
        if self.rng.percent(50) { self.diverge() } else { self.take_over() }
    }

    fn step(&mut self) -> Verdict {
        if self.member.is_none() {
            return self.start();
        }
        match self.rng.below(100) {
            0..35 => self.write_to_source(),
            35..55 => (0..=self.rng.below(4)).for_each(|_| self.copy_revision()),
            55..58 => self.next = (self.next + self.rng.between(-3, 1)).max(2),
            58..64 => self.copy_the_rest(),
            64..68 if !self.late.is_empty() => {
                let late = self.rng.pick(&self.late).clone();
                self.propose(Command::Follow(late));
            }
            68..72 => {
                let request = self.request();
                self.propose(request);
            }
            72..75 => self.machine.power.fail_in(self.rng.below(12)),
            75..80 => return self.guarded(settle),
            _ => return self.run(),
        }
        Ok(())
    }

    /// Anything that a client may ask, but no alarm, which would pause following.
    fn request(&mut self) -> Command {
        let model = &self.source.model;
        let number = self.number;
        let crowd = self.crowd;
        let revision = model.revision();
        let compacted = model.compacted;
        let known = Known { revision, compacted, is_alarmed: false, number, crowd };
        self.number += 1;
        match workload::users::request(&mut self.rng, &known, model).1 {
            Command::RaiseAlarm { .. } => Command::NO_OP,
            command => command,
        }
    }

    fn write_to_source(&mut self) {
        let command = self.request();
        if let Command::Auth(change) = &command {
            drop(self.source_auth.change(change.clone()));
        }
        drop(self.source.model.apply(&command));
    }

    /// The leader's cursor goes on without waiting for outcomes.
    fn copy_revision(&mut self) {
        let model = &self.source.model;
        let number = self.next;
        let of_revision = model.changes().iter().filter(|it| it.main == number);
        let mut changes: Vec<_> = of_revision.map(key_change).collect();
        let Some(member) = self.member.as_ref().filter(|_| !changes.is_empty()) else { return };
        let is_next = member.machine().revision == number - 1;
        if is_next && !member.reader.has_unfinished_change().unwrap() && self.rng.percent(70) {
            let mut condenser = Condenser::new(usize::MAX / 2);
            for part in changes.chunks(1 + self.rng.below(5)) {
                member.reader.condense(&mut condenser, part).unwrap();
            }
            changes = condenser.finish().unwrap();
        }
        let leases = model.leases.iter().map(|(id, ttl)| (*id, *ttl));
        let leases = leases.filter(|_| self.rng.percent(50)).collect();
        self.next += 1;
        self.follow(Follow::Revision(SourceRevision { number, changes, leases }));
    }

    fn copy_the_rest(&mut self) {
        let Some(own) = self.member.as_ref().map(Member::machine) else { return };
        let model = &self.source.model;
        let granted = model.leases.iter().map(|(id, ttl)| (*id, *ttl)).collect();
        let ended = own.leases.iter().map(|it| it.0).filter(|id| !model.leases.contains_key(id));
        let users = Box::new(own.auth.tables.difference(&self.source_auth.tables));
        let ended = ended.collect();
        let revision = model.compacted;
        for follow in
            [Follow::Leases { granted, ended }, Follow::Users(users), Follow::Compact { revision }]
        {
            self.follow(follow);
        }
    }

    fn follow(&mut self, follow: Follow) {
        self.late.push(follow.clone());
        self.propose(Command::Follow(follow));
    }

    fn propose(&mut self, command: Command) {
        let Some(member) = &self.member else { return };
        self.trace.line(format!("propose {command:?}"));
        self.number += 1;
        let proposal = Proposer { member: MEMBER, boot: member.boot }
            .proposal(counter(0, self.number), command);
        member
            .inbox
            .put(Input::Propose(proposal, CallTimes::without_deadline(self.now_ms)))
            .unwrap();
    }

    fn start(&mut self) -> Verdict {
        self.open()?;
        self.run()
    }

    fn open(&mut self) -> Verdict {
        let keys = 1 + self.rng.below(4);
        let bytes = self.rng.below(100);
        let sizes =
            WriteSizes { part_keys: keys, part_bytes: bytes, apart_bytes: self.apart_bytes };
        let config = Member::config(MEMBER, self.rng.roll(), 5, sizes, 1_700_000_000_000);
        match Member::open(&self.machine, config) {
            Ok(member) => self.member = Some(member),
            // The recovery of the store writes too.
            Err(fault) => return self.fail(&fault).and_then(|()| self.open()),
        }
        Ok(())
    }

    /// Applies all proposals, and then waits until every lease of a primary would have expired.
    fn wait(&mut self) -> Verdict {
        let before_ms = self.now_ms;
        let wait_ms = 1000 * (workload::TTL_MAX + 2);
        self.now_ms += wait_ms;
        self.guarded(|member| {
            run(member, before_ms)?;
            member.leases.keep_running(before_ms, wait_ms);
            run(member, before_ms + wait_ms)
        })
    }

    fn run(&mut self) -> Verdict {
        self.wait()?;
        let Some(member) = &self.member else { return Ok(()) };
        let own = member.machine();
        self.trace.line(format!("at revision {}", own.revision));
        same("the role", &own.standby, &Some(Standby::of(7)))?;
        // A gap in the leader's proposals ends its session.
        self.next = own.revision + 1;
        let mut model = self.source.model.as_of(own.revision);
        model.compacted = own.compacted;
        reads::check_range(&member.reader, &Range::of(KeyRange::all()), &model)?;
        let orphan =
            model.now().values().find(|kv| kv.lease != 0 && !own.leases.is_alive(kv.lease));
        require(orphan.is_none(), || format!("a key would never expire: {orphan:?}"))
    }

    fn guarded(&mut self, work: impl FnOnce(&mut Member) -> Result<(), Fault>) -> Verdict {
        let Some(Err(fault)) = self.member.as_mut().map(work) else { return Ok(()) };
        self.fail(&fault)
    }

    /// A fault is a crash if the power has failed, and a finding if not.
    fn fail(&mut self, fault: &Fault) -> Verdict {
        require(self.machine.power.has_failed(), || format!("the member stops: {fault}"))?;
        self.trace.line(format!("crash at {:?}", self.machine.power.restore()));
        self.member = None;
        self.machine.log.crash(self.rng.below(self.machine.log.unsynced() + 1));
        self.machine.engine.crash(self.rng.below(self.machine.engine.unflushed() + 1));
        Ok(())
    }

    fn converge(&mut self) -> Verdict {
        if self.member.is_none() {
            self.start()?;
        }
        self.run()?;
        (self.next..=self.source.model.revision()).for_each(|_| self.copy_revision());
        self.run()?;
        self.copy_the_rest();
        self.run()?;
        let (Some(member), model) = (&self.member, &self.source.model) else { return Ok(()) };
        let own = member.machine();
        same(
            "the revisions",
            &(own.revision, own.compacted),
            &(model.revision(), model.compacted),
        )?;
        // A lease that the source is revoking in parts has the TTL 0 there.
        let leases: BTreeMap<_, _> =
            model.leases.iter().map(|(id, ttl)| (*id, *ttl.max(&1))).collect();
        same("the leases", &own.leases.iter().collect(), &leases)?;
        let tables = &own.auth.tables;
        let wanted = &self.source_auth.tables;
        same("the users", &tables.difference(wanted), &tables.difference(tables))?;
        state::check_rows(&member.reader, &self.source, model.compacted.max(1)..=model.revision())?;
        reads::check_events(&member.reader, &everything(), (model.compacted.max(1), 3), model)
    }

    /// The changes of an undone attempt and of following are late afterwards, and have no effect.
    /// No lease expires before the end, and all do after it.
    fn take_over(&mut self) -> Verdict {
        use role::Change::{Begin, Finish, Serve, Undo};
        let revision = self.source.model.revision();
        let kind = *self.rng.pick(&[SourceKind::Etcd, SourceKind::Metastore]);
        let before = self.commit((1, Begin(kind)), Phase::Fencing)?.leases;
        self.commit((1, Undo(Cause::NoAlarm)), Phase::Undone(Cause::NoAlarm))?;
        self.commit((2, Begin(kind)), Phase::Fencing)?;
        let late = [(1, Begin(kind)), (1, Undo(Cause::TimedOut)), (1, Serve { revision })];
        let early = [
            (2, Serve { revision: revision + 1 }),
            (2, Finish { leases: Vec::new(), may_renew: false }),
        ];
        for command in late.into_iter().chain(early) {
            self.commit(command, Phase::Fencing)?;
        }
        self.commit((2, Serve { revision }), Phase::Settling)?;
        std::mem::take(&mut self.late).into_iter().for_each(|it| self.propose(Command::Follow(it)));
        let own = self.commit((2, Undo(Cause::TimedOut)), Phase::Settling)?;
        same("the state", &(own.standby, own.revision, &own.leases), &(None, revision, &before))?;
        // It extends one lease, and neither shortens nor adds one.
        let extended = before.iter().next().map(|(id, _ttl)| id);
        let long = 1_000_000;
        let leases = extended.into_iter().chain([i64::MAX]).flat_map(|id| [(id, long), (id, 1)]);
        let leases = leases.collect();
        let may_renew = self.rng.percent(50);
        let before_ms = self.now_ms;
        let own = self.commit((2, Finish { leases, may_renew }), Phase::Finished)?.leases;
        // 0 is the full TTL. If a crash has made the commit wait again, a checkpoint has followed.
        let left = extended.map(|id| Some(own.left(id)).filter(|it| *it != 0).unwrap_or(long));
        let full = if may_renew { 2 * long } else { long };
        let allowed = full - (self.now_ms - before_ms) / 1000..=full;
        require(left.is_none_or(|it| allowed.contains(&it)), || format!("{left:?} s are left"))?;
        let mut left = Vec::new();
        // A lease with many keys ends in several steps.
        for _ in 0..50 {
            self.wait()?;
            left = Vec::from_iter(self.member.iter().flat_map(|it| it.machine().leases.iter()));
        }
        same("the leases", &left, &Vec::from_iter(extended.map(|id| (id, long))))?;
        self.hand_over(kind)
    }

    /// Only a claim that can catch up makes the primary a standby again, and only once.
    fn hand_over(&mut self, kind: SourceKind) -> Verdict {
        use role::Change::{Begin, Finish, Serve};
        let own = self.settled(Command::NO_OP)?;
        let successor = Successor { cluster_id: 9, hand_overs: 0 };
        let revision = own.revision;
        let claim = Claim {
            successor,
            source_hand_overs: 0,
            revision,
            auth_version: own.auth.tables.version(),
        };
        let hand_over = |claim| Command::Follow(Follow::HandOver(claim));
        for wrong in [
            Claim { revision: own.compacted - 1, ..claim },
            Claim { revision: revision + 1, ..claim },
            Claim {
                auth_version: AuthVersion {
                    revision: claim.auth_version.revision + 1,
                    ..claim.auth_version
                },
                ..claim
            },
        ] {
            same("the role", &self.settled(hand_over(wrong))?.standby, &None)?;
        }
        self.settled(hand_over(claim))?;
        let request = self.request();
        let fenced = self.settled(request)?;
        let state = (fenced.standby, fenced.revision, fenced.auth.tables.version());
        same("the state", &state, &(Some(Standby::of(9)), revision, claim.auth_version))?;
        let has_checkpoint = fenced.leases.iter().any(|it| fenced.leases.left(it.0) != 0);
        require(!has_checkpoint, || "a standby has a checkpoint of a lease".to_owned())?;
        self.commit((3, Begin(kind)), Phase::Fencing)?;
        self.commit((3, Serve { revision }), Phase::Settling)?;
        self.commit((3, Finish { leases: Vec::new(), may_renew: false }), Phase::Finished)?;
        same("the role after a late claim", &self.settled(hand_over(claim))?.standby, &None)
    }

    /// Returns the state after a change, which must be in `phase`.
    fn commit(
        &mut self,
        (attempt, change): (u64, role::Change),
        phase: Phase,
    ) -> Result<State, Finding> {
        let own = self.settled(Command::Follow(Follow::TakeOver { attempt, change }))?;
        same("the phase", &own.take_over.map(|it| it.phase), &Some(phase)).map(|()| own)
    }

    /// Proposes a command, and again after a crash. Returns the state.
    fn settled(&mut self, command: Command) -> Result<State, Finding> {
        if self.rng.percent(50) {
            self.machine.power.fail_in(self.rng.below(6));
        }
        loop {
            self.propose(command.clone());
            self.wait()?;
            let Some(member) = &self.member else {
                self.open()?;
                continue;
            };
            self.machine.power.restore();
            return Ok(member.machine().clone());
        }
    }

    /// A revision that does not fit these keys writes nothing, and stops following.
    fn diverge(&mut self) -> Verdict {
        let number = self.next;
        let now_ms = self.now_ms;
        let put = |key: &'static str, version| {
            let key = key.into();
            let value = Some("v".into());
            KeyChange::Put(SourcePut { key, value, lease: 0, create: number, version })
        };
        let wrong = [put("new", 2), KeyChange::Delete { key: "missing".into() }];
        for changes in [vec![put("first", 1), self.rng.pick(&wrong).clone()], vec![put("later", 1)]]
        {
            self.follow(Follow::Revision(SourceRevision { number, changes, leases: Vec::new() }));
        }
        self.guarded(|member| run(member, now_ms))?;
        let Some(member) = &self.member else { return Ok(()) };
        same(
            "the stop",
            &member.machine().standby.and_then(|it| it.stopped),
            &Some(Stop::Diverged),
        )?;
        reads::check_range(&member.reader, &Range::of(KeyRange::all()), &self.source.model)
    }
}

fn key_change(change: &Change) -> KeyChange {
    let key = change.key.clone();
    let Some(kv) = &change.written else { return KeyChange::Delete { key } };
    let value = Some(kv.value.clone());
    let create = kv.create_revision;
    KeyChange::Put(SourcePut { key, value, lease: kv.lease, create, version: kv.version })
}

/// Steps the replica until it has nothing left to do.
fn run(member: &mut Member, now_ms: i64) -> Result<(), Fault> {
    let mut inputs = Vec::new();
    let mut outputs = Outputs::default();
    member.inbox.take(&mut inputs, Duration::ZERO, true);
    member.replica.set_now(now_ms);
    member.replica.tick(&mut outputs);
    inputs.into_iter().try_for_each(|input| member.replica.step(input, &mut outputs))?;
    // A slow log takes a few iterations for a sync.
    let mut idle = 0;
    while idle < 20 {
        let began = member.replica.begin(&mut outputs)?;
        let applied = member.apply(&mut outputs)?;
        let is_busy =
            member.replica.finish(&mut outputs)? || began || applied || member.is_applying();
        idle = if is_busy { 0 } else { idle + 1 };
    }
    member.probe.take();
    Ok(())
}

fn settle(member: &mut Member) -> Result<(), Fault> {
    member.flush()?;
    let durable = member.durable()?;
    member.reclaim(durable.compacted, Thoroughness::Thorough)?;
    member.inbox.put(Input::Durable { index: durable.applied }).unwrap();
    Ok(())
}
