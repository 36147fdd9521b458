//! Visits every state of a take-over from a model of etcd. Between any observation and its step,
//! and between any two steps, a limited number of accidents happen, in every possible order.

use std::collections::{BTreeSet, HashSet};

use super::*;
use crate::role::*;

/// The id of the member that an operator adds. A standby's voter has the standby's id.
const ADDED: u64 = 9;
const STANDBYS: [u64; 2] = [100, 200];

/// The revision, and a number that changes with each grant of a lease.
type Data = (i64, u8);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Etcd {
    voters: BTreeSet<u64>,
    running: BTreeSet<u64>,
    /// It outlasts the quorum.
    leader: u64,
    alarms: BTreeSet<u64>,
    data: Data,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Standby {
    id: u64,
    attempt: FenceProgress,
    /// A step that is decided, and the member that it goes to.
    pending: Option<(FenceStep, u64)>,
    data: Data,
    /// The last step, once it is `Serve` or `Undo`.
    ended: Option<FenceStep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    etcd: Etcd,
    standbys: Vec<Standby>,
    accidents: u8,
    /// Writes and grants that clients of etcd may still make.
    writes: u8,
}

impl Etcd {
    fn has_quorum(&self) -> bool {
        2 * self.voters.intersection(&self.running).count() > self.voters.len()
    }

    fn commits(&self, at: u64) -> bool {
        self.has_quorum()
            && self.leader != 0
            && self.voters.contains(&at)
            && self.running.contains(&at)
    }

    /// The standby cannot reach the member that the operator has added.
    fn responds(&self, id: u64) -> bool {
        id != ADDED && self.running.contains(&id) && self.voters.contains(&id)
    }

    fn report(&self) -> Option<SourceState> {
        let reporter =
            [self.leader].iter().chain(&self.voters).copied().find(|id| self.responds(*id))?;
        let member = |&id: &u64| SourceMember {
            id,
            is_learner: false,
            responds: self.responds(id),
            added_by: STANDBYS.contains(&id).then_some(id),
        };
        Some(SourceState {
            reporter,
            leader: self.leader,
            members: self.voters.iter().map(member).collect(),
            alarms: self.alarms.iter().copied().collect(),
            revision: self.data.0,
            is_applied: true,
        })
    }

    /// Elects a leader, or lets one without a quorum step down.
    fn settle(&mut self) {
        let mut able = self.voters.intersection(&self.running).copied();
        self.leader = match self.has_quorum() {
            true if self.commits(self.leader) => self.leader,
            true => able.next().unwrap(),
            false => 0,
        };
    }
}

impl World {
    fn new(members: u64, standbys: usize, accidents: u8) -> Self {
        let voters: BTreeSet<_> = (1..=members).collect();
        let etcd = Etcd {
            running: voters.clone(),
            voters,
            leader: 1,
            alarms: BTreeSet::new(),
            data: (1, 0),
        };
        let standby = |&id: &u64| Standby {
            id,
            attempt: FenceProgress::begun(id),
            pending: None,
            data: etcd.data,
            ended: None,
        };
        let standbys = STANDBYS[..standbys].iter().map(standby).collect();
        Self { etcd, standbys, accidents, writes: 2 }
    }

    /// Observes the source, or performs the step that was decided. Returns a performed step.
    fn advance(&mut self, index: usize, is_overdue: bool) -> Option<(FenceStep, Outcome)> {
        let etcd = &mut self.etcd;
        let standby = &mut self.standbys[index];
        let Some((step, at)) = standby.pending.take() else {
            let facts = Facts { source: etcd.report(), is_stopped: false, is_overdue };
            let at = facts.source.as_ref().map_or(0, |it| it.reporter);
            standby.pending = standby.ended.is_none().then(|| (standby.attempt.next(&facts), at));
            return None;
        };
        let commits = etcd.commits(at);
        let is_done = match step {
            FenceStep::RaiseAlarm if commits => etcd.alarms.insert(standby.id) | true,
            FenceStep::ClearAlarm if commits => etcd.alarms.remove(&standby.id) | true,
            FenceStep::Remove { member } if commits => etcd.voters.remove(&member) | true,
            FenceStep::AddVoter if commits => etcd.voters.insert(standby.id) | true,
            FenceStep::Copy { .. } | FenceStep::CopyRest { .. } if etcd.responds(at) => {
                standby.data = etcd.data;
                true
            }
            FenceStep::Verify { .. } => etcd.responds(at) && standby.data.1 == etcd.data.1,
            FenceStep::Serve { revision } if revision != standby.data.0 => false,
            FenceStep::Serve { .. } | FenceStep::GiveUp(_) => standby.ended.insert(step) == &step,
            _ => false,
        };
        if !etcd.voters.contains(&etcd.leader) {
            etcd.leader = 0;
        }
        Some((step, if is_done { Outcome::Done } else { Outcome::Unknown }))
    }

    fn step(&mut self, index: usize, is_overdue: bool) {
        if let Some((step, outcome)) = self.advance(index, is_overdue) {
            self.standbys[index].attempt.record(step, outcome);
        }
    }

    fn successors(&self) -> Vec<Self> {
        let mut all = Vec::new();
        let mut add = |accidents: u8, change: &dyn Fn(&mut Self)| {
            if let Some(accidents) = self.accidents.checked_sub(accidents) {
                let mut next = Self { accidents, ..self.clone() };
                change(&mut next);
                all.push(next);
            }
        };
        add(0, &|it| it.etcd.settle());
        for (index, standby) in self.standbys.iter().enumerate() {
            add(0, &|it| it.step(index, false));
            add(1, &|it| it.step(index, true));
            // A crash, or a change of leader.
            add(1, &|world| {
                let crashed = &mut world.standbys[index];
                crashed.attempt = FenceProgress::resumed(crashed.id);
                crashed.pending = None;
            });
            let Some((step, _)) = standby.pending else { continue };
            // The response is lost, or the request, or the source refuses.
            add(1, &|world| {
                world.advance(index, false);
                world.standbys[index].attempt.record(step, Outcome::Unknown);
            });
            for outcome in [Outcome::Unknown, Outcome::Refused] {
                add(1, &|world| {
                    world.standbys[index].pending = None;
                    world.standbys[index].attempt.record(step, outcome);
                });
            }
        }
        for &id in self.etcd.voters.iter().filter(|id| !STANDBYS.contains(id)) {
            let runs = self.etcd.running.contains(&id);
            add(runs.into(), &|world| {
                if runs {
                    world.etcd.running.remove(&id)
                } else {
                    world.etcd.running.insert(id)
                };
                world.etcd.leader *= u64::from(world.etcd.leader != id);
            });
        }
        if self.etcd.commits(self.etcd.leader) {
            add(1, &|it| it.etcd.alarms.clear());
            add(1, &|it| it.etcd.voters.extend([ADDED]));
            if self.etcd.alarms.is_empty() && self.writes > 0 {
                add(0, &|it| (it.writes, it.etcd.data.0) = (it.writes - 1, it.etcd.data.0 + 1));
                add(0, &|it| (it.writes, it.etcd.data.1) = (it.writes - 1, it.etcd.data.1 + 1));
            }
        }
        all
    }

    fn assert_safe(&self) {
        let mut revived = self.etcd.clone();
        revived.running.extend([1, 2, 3, ADDED]);
        let serves = |it: &&Standby| matches!(it.ended, Some(FenceStep::Serve { .. }));
        let serving: Vec<_> = self.standbys.iter().filter(serves).collect();
        assert!(serving.len() <= 1, "two standbys accept writes: {self:?}");
        for standby in serving {
            assert!(!revived.has_quorum(), "both sides can accept writes: {self:?}");
            assert_eq!(standby.data, self.etcd.data, "a write or a lease is lost: {self:?}");
        }
    }

    /// Once all members run and nothing else goes wrong, exactly one side accepts writes, unless
    /// the operator's member is all that remains of the source's quorum.
    fn assert_ends(mut self) -> Option<FenceStep> {
        const OVERDUE_AFTER: usize = 40;
        let start = self.clone();
        self.etcd.running.extend([1, 2, 3, ADDED]);
        for round in 0..2 * OVERDUE_AFTER {
            self.etcd.settle();
            (0..self.standbys.len()).for_each(|index| self.step(index, round > OVERDUE_AFTER));
            if self.standbys.iter().all(|it| it.ended.is_some()) {
                break;
            }
        }
        self.assert_safe();
        assert!(self.standbys.iter().all(|it| it.ended.is_some()), "stuck: {start:?} at {self:?}");
        let serves =
            self.standbys.iter().any(|it| matches!(it.ended, Some(FenceStep::Serve { .. })));
        let source_serves = self.etcd.has_quorum() && self.etcd.alarms.is_empty();
        assert!(serves != source_serves, "no side accepts writes: {start:?} ends in {self:?}");
        self.standbys[0].ended
    }
}

/// Returns how the first standby's attempts have ended.
fn walk(start: World) -> HashSet<FenceStep> {
    let mut seen = HashSet::from([start.clone()]);
    let mut open = vec![start];
    let mut ends = HashSet::new();
    while let Some(world) = open.pop() {
        world.assert_safe();
        open.extend(world.successors().into_iter().filter(|it| seen.insert(it.clone())));
        ends.extend(world.assert_ends());
    }
    ends
}

#[test]
fn an_undisturbed_take_over_reads_no_snapshot_and_keeps_the_leader() {
    let mut world = World::new(3, 1, 0);
    let mut steps = Vec::new();
    world.etcd.leader = 2;
    while world.standbys[0].ended.is_none() {
        steps.extend(world.standbys[0].pending.map(|(step, _)| step));
        world.step(0, false);
    }
    let revision = 1;
    let remove = |member| FenceStep::Remove { member };
    let fence = [
        FenceStep::RaiseAlarm,
        FenceStep::Copy { revision },
        remove(1),
        remove(3),
        FenceStep::AddVoter,
    ];
    assert_eq!(
        steps,
        [&fence[..], &[FenceStep::Verify { revision }, FenceStep::Serve { revision }]].concat()
    );
}

#[test]
fn after_any_three_accidents_one_side_accepts_writes_and_has_all_data() {
    for members in [1, 3] {
        let ends = walk(World::new(members, 1, 3));
        let undone = [Cause::NoAlarm, Cause::Refused, Cause::TimedOut].map(FenceStep::GiveUp);
        let served = [1, 2, 3].map(|revision| FenceStep::Serve { revision });
        assert_eq!(ends, undone.into_iter().chain(served).collect());
    }
}

#[test]
fn of_two_standbys_at_most_one_takes_over() {
    let ends = walk(World::new(3, 2, 1));
    let undone = [Cause::OtherAlarm, Cause::OtherTakeOver].map(FenceStep::GiveUp);
    assert!(
        undone.iter().chain(&[FenceStep::Serve { revision: 1 }]).all(|it| ends.contains(it)),
        "{ends:?}"
    );
}
