//! Three members with a simulated clock. Each measures itself, and has its own copy of the backoff.

use proptest::prelude::*;

use super::ranking_tests::{FAST, SLOW_DISK, THROTTLED, sound};
use super::{
    Backoff, Decision, Facts, LastTransfer, MINUTE_MS, Obstacle, Policy, Reason, Speed, rank,
};
use crate::cluster::sustained::Sustained;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// Members ping each other at this interval, in seconds.
const STEP: i64 = 2;

#[derive(Default)]
struct Member {
    priority: i32,
    is_down: bool,
    sync_us: Sustained,
    throttled_permille: Sustained,
    backoff: Backoff,
}

struct Cluster {
    members: [Member; 3],
    leader: usize,
    policy: Policy,
    work: Option<Obstacle>,
    second: i64,
    /// The second, the successor and the reason of each transfer.
    transfers: Vec<(i64, usize, Reason)>,
}

/// The speed of a member, by its index, whether it leads, and the second.
type Load<'l> = &'l dyn Fn(usize, bool, i64) -> Speed;

impl Cluster {
    /// Member 0 leads.
    fn new(priorities: [i32; 3]) -> Self {
        Self {
            members: priorities.map(|priority| Member { priority, ..Member::default() }),
            leader: 0,
            policy: Policy::new(MINUTE_MS),
            work: None,
            second: 0,
            transfers: Vec::new(),
        }
    }

    fn elect(&mut self, leader: usize) {
        self.leader = leader;
        self.policy = Policy::new(MINUTE_MS);
    }

    fn run(&mut self, seconds: i64, load: Load<'_>) {
        for _ in 0..seconds / STEP {
            self.step(load);
            self.second += STEP;
        }
    }

    fn step(&mut self, load: Load<'_>) {
        let now_ms = 1000 * self.second;
        let backoffs = self.members.each_ref().map(|member| member.backoff);
        let mut speeds = Vec::new();
        for (index, member) in self.members.iter_mut().enumerate() {
            let speed = load(index, index == self.leader, self.second);
            member.sync_us.add(now_ms, speed.sync_us, 1);
            member.throttled_permille.add(now_ms, speed.throttled_permille.unwrap(), 1);
            speeds.push(Speed {
                sync_us: member.sync_us.level(now_ms),
                newest_sync_us: speed.sync_us,
                throttled_permille: member.throttled_permille.known_level(now_ms),
            });
            for backoff in backoffs {
                member.backoff.merge(backoff);
            }
        }
        let voter = |index: usize| {
            let mut voter = sound(index as u64, self.members[index].priority, 1);
            voter.replication.is_active = !self.members[index].is_down;
            voter.report.speed = speeds[index];
            voter
        };
        let voters: Vec<_> = (0..3).filter(|index| *index != self.leader).map(voter).collect();
        let leader = &mut self.members[self.leader];
        let facts = Facts {
            priority: leader.priority,
            speed: speeds[self.leader],
            candidates: &rank(self.leader as u64, speeds[self.leader], &voters),
            backoff: leader.backoff,
            is_enabled: true,
            work: self.work,
        };
        if let Decision::Transfer(transfer) = self.policy.decide(&facts, now_ms) {
            leader.backoff.record_transfer(now_ms, MINUTE_MS);
            self.transfers.push((self.second, transfer.to as usize, transfer.reason));
            self.elect(transfer.to as usize);
        }
    }

    fn seconds(&self) -> Vec<i64> {
        self.transfers.iter().map(|(second, ..)| *second).collect()
    }
}

fn healthy(_index: usize, _leads: bool, _second: i64) -> Speed {
    FAST
}

fn assert_limited(seconds: &[i64]) {
    assert!(seconds.windows(2).all(|pair| pair[1] - pair[0] >= 5 * MINUTE), "{seconds:?}");
    assert!(seconds.windows(13).all(|run| run[12] - run[0] > DAY), "{seconds:?}");
}

#[test]
fn equal_members_keep_their_leader() {
    let mut cluster = Cluster::new([3, 3, 3]);
    cluster.run(HOUR, &healthy);
    assert_eq!(cluster.transfers, []);
}

#[test]
fn the_highest_priority_leads_when_it_has_been_sound_for_a_minute() {
    let mut cluster = Cluster::new([0, 1, 2]);
    cluster.run(50, &healthy);
    cluster.members[2].is_down = true;
    cluster.run(STEP, &healthy);
    cluster.members[2].is_down = false;
    cluster.run(HOUR, &healthy);
    assert_eq!(cluster.transfers, [(52 + MINUTE, 2, Reason::Priority)]);
}

#[test]
fn a_leader_steps_aside_when_it_has_been_slow_for_a_minute() {
    for (slow, reason) in [(SLOW_DISK, Reason::SlowDisk), (THROTTLED, Reason::CpuThrottled)] {
        let slow_for = |seconds: i64| {
            let is_slow = |index, second| index == 0 && (100..100 + seconds).contains(&second);
            let mut cluster = Cluster::new([9, 0, 1]);
            cluster.run(HOUR, &|index, _, at| if is_slow(index, at) { slow } else { FAST });
            cluster.transfers
        };
        assert_eq!(slow_for(58), []);
        let [(second, 2, found)] = slow_for(HOUR)[..] else { panic!("{:?}", slow_for(HOUR)) };
        assert!((160..190).contains(&second) && found == reason, "{second} s, {found:?}");
        let recovered = slow_for(100);
        assert_eq!(recovered[1..], [(second + 5 * MINUTE + 4, 0, Reason::Priority)]);
    }
}

#[test]
fn a_slow_leader_stays_if_no_sound_voter_is_far_faster() {
    let mut cluster = Cluster::new([0, 0, 0]);
    let speeds = [SLOW_DISK, THROTTLED, Speed { sync_us: 200_000, ..FAST }];
    cluster.run(HOUR, &|index, _, _| speeds[index]);
    assert_eq!(cluster.transfers, []);
}

#[test]
fn members_that_are_equally_slow_only_follow_the_priorities() {
    for slow in [SLOW_DISK, THROTTLED] {
        for (priorities, expected) in [([0, 0, 0], 0), ([0, 1, 2], 1)] {
            let mut cluster = Cluster::new(priorities);
            cluster.run(DAY, &|_, _, _| slow);
            assert_eq!(cluster.transfers.len(), expected);
        }
    }
}

#[test]
fn a_member_that_has_just_started_does_not_pass_for_a_fast_one() {
    for slow in [SLOW_DISK, THROTTLED] {
        let mut cluster = Cluster::new([0, 0, 0]);
        cluster.run(2 * MINUTE, &|_, _, _| slow);
        for index in [1, 2, 1, 2, 1, 2] {
            cluster.members[index] = Member::default();
            cluster.run(26, &|_, _, _| slow);
        }
        assert_eq!(cluster.transfers, []);
    }
}

#[test]
fn slowness_that_follows_the_leadership_causes_ever_fewer_transfers() {
    for priorities in [[0, 0, 0], [2, 1, 0], [0, 5, 5]] {
        let mut cluster = Cluster::new(priorities);
        cluster.run(2 * DAY, &|_, leads, _| if leads { THROTTLED } else { FAST });
        let seconds = cluster.seconds();
        assert_limited(&seconds);
        let minutes: Vec<_> = seconds.windows(2).map(|pair| (pair[1] - pair[0]) / MINUTE).collect();
        assert_eq!(minutes[..9], [5, 10, 20, 40, 80, 160, 320, 320, 320], "{priorities:?}");
    }
}

#[test]
fn the_backoff_outlasts_a_rolling_restart() {
    let mut cluster = Cluster::new([0, 0, 1]);
    cluster.run(MINUTE + STEP, &healthy);
    for index in [0, 1, 2] {
        cluster.run(10, &healthy);
        cluster.members[index].backoff = Backoff::default();
    }
    cluster.elect(0);
    cluster.run(HOUR, &healthy);
    assert_eq!(cluster.seconds(), [MINUTE, 6 * MINUTE + 4]);
}

#[test]
fn a_request_and_a_suspension_postpone_a_transfer() {
    let mut requested = Cluster::new([0, 0, 1]);
    requested.members[1].backoff.requested_at_ms = Some(0);
    requested.run(HOUR, &healthy);
    assert_eq!(requested.seconds(), [5 * MINUTE + 4]);

    let mut suspended = Cluster { work: Some(Obstacle::TakeOver), ..Cluster::new([0, 0, 1]) };
    suspended.run(HOUR, &healthy);
    suspended.work = None;
    suspended.run(HOUR, &healthy);
    assert_eq!(suspended.seconds(), [HOUR]);
}

#[test]
fn the_backoff_shrinks_while_there_are_no_transfers() {
    for (count, hours, expected) in [(7, 6, 7), (7, 9, 6), (7, 28, 1), (1, 4, 1), (u32::MAX, 0, 7)]
    {
        let last = Some(LastTransfer { at_ms: 0, count });
        let mut backoff = Backoff { last_voluntary: last, requested_at_ms: None };
        assert!(backoff.remaining_ms(0, MINUTE_MS) < 321 * MINUTE_MS);
        backoff.record_transfer(hours * 60 * MINUTE_MS, MINUTE_MS);
        assert_eq!(backoff.last_voluntary.unwrap().count, expected, "{count} after {hours} h");
    }
}

proptest! {
    #[test]
    fn no_timing_makes_more_than_twelve_transfers_in_a_day(
        delays in prop::collection::vec(prop_oneof![Just(0), Just(235 * MINUTE), 0..9 * HOUR], 60),
    ) {
        let mut backoff = Backoff::default();
        let mut now_ms = 0;
        let mut seconds = Vec::new();
        for delay in delays {
            now_ms += backoff.remaining_ms(now_ms, MINUTE_MS) + 1000 * delay;
            backoff.record_transfer(now_ms, MINUTE_MS);
            seconds.push(now_ms / 1000);
        }
        assert_limited(&seconds);
    }
}
