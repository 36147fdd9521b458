use std::time::Duration;

use super::{Replication, Report, Speed, Voter, majority_round_trip, rank};

pub(super) const FAST: Speed =
    Speed { sync_us: 2000, newest_sync_us: 2000, throttled_permille: Some(0) };
pub(super) const SLOW_DISK: Speed = Speed { sync_us: 400_000, newest_sync_us: 400_000, ..FAST };
pub(super) const THROTTLED: Speed = Speed { throttled_permille: Some(900), ..FAST };
const LEADER: u64 = 1;

pub(super) fn sound(id: u64, priority: i32, round_trip_ms: u64) -> Voter {
    Voter {
        replication: Replication {
            id,
            matched: 100,
            is_active: true,
            is_caught_up: true,
            ..Replication::default()
        },
        report: Report {
            priority,
            speed: FAST,
            majority_round_trip: Some(Duration::from_millis(round_trip_ms)),
            is_ready: true,
            ..Report::default()
        },
    }
}

fn order(voters: &[Voter]) -> Vec<u64> {
    rank(LEADER, FAST, voters).iter().map(|candidate| candidate.id).collect()
}

fn sound_ids(leader_speed: Speed, voters: &[Voter]) -> Vec<u64> {
    let ranked = rank(LEADER, leader_speed, voters);
    ranked.iter().filter(|candidate| candidate.is_sound).map(|candidate| candidate.id).collect()
}

type Defect = (&'static str, fn(&mut Voter));

/// From the mildest to the worst. Those of one group are equally bad.
const DEFECTS: [&[Defect]; 5] = [
    &[
        ("a slow disk", |voter| voter.report.speed = SLOW_DISK),
        ("throttled", |voter| voter.report.speed = THROTTLED),
        ("not ready", |voter| voter.report.is_ready = false),
        ("without the source", |voter| voter.report.lacks_source = true),
        ("no link to the leader", |voter| voter.report.unlinked = vec![LEADER]),
    ],
    &[("behind", |voter| voter.replication.is_caught_up = false)],
    &[("failed", |voter| voter.replication.failed_at_ms = Some(5))],
    &[
        ("unfit", |voter| voter.report.is_unfit = true),
        ("full", |voter| voter.replication.lacks_space = true),
    ],
    &[
        ("inactive", |voter| voter.replication.is_active = false),
        ("hung", |voter| voter.report.hangs = true),
    ],
];

#[test]
fn sound_voters_rank_by_priority_and_then_by_round_trip() {
    let mut ahead = sound(6, 0, 1);
    ahead.replication.matched += 1;
    let mut unmeasured = sound(7, 0, 0);
    unmeasured.report.majority_round_trip = None;
    let voters =
        [unmeasured, sound(2, -1, 0), sound(3, 0, 60), sound(4, 0, 1), sound(5, 1, 90), ahead];
    assert_eq!(order(&voters), [5, 6, 4, 3, 7, 2]);
}

#[test]
fn neither_priority_nor_round_trip_makes_up_for_a_defect() {
    for (group, defects) in DEFECTS.iter().enumerate() {
        for (worse, apply) in *defects {
            let mut preferred = sound(2, 9, 1);
            apply(&mut preferred);
            assert_eq!(sound_ids(FAST, &[preferred.clone(), sound(3, 0, 60)]), [3], "{worse}");
            let none: Defect = ("sound", |_voter| {});
            for (milder, apply) in DEFECTS[..group].concat().into_iter().chain([none]) {
                let mut other = sound(3, 0, 60);
                apply(&mut other);
                assert_eq!(order(&[preferred.clone(), other]), [3, 2], "{worse}, {milder}");
            }
        }
    }
}

#[test]
fn voters_that_are_behind_rank_by_their_logs() {
    let mut voters = [sound(2, 9, 1), sound(3, 0, 60)];
    voters.iter_mut().for_each(|voter| voter.replication.is_caught_up = false);
    voters[0].replication.matched = 50;
    assert_eq!(order(&voters), [3, 2]);
}

#[test]
fn voters_that_have_failed_take_turns() {
    let mut voters = [sound(2, 9, 1), sound(3, 0, 60)];
    voters[0].replication.failed_at_ms = Some(2000);
    voters[1].replication.failed_at_ms = Some(1000);
    assert_eq!(order(&voters), [3, 2]);
}

#[test]
fn only_a_member_that_is_slower_than_another_one_is_degraded() {
    let mut voters = [sound(2, 0, 1), sound(3, 0, 1)];
    voters.iter_mut().for_each(|voter| voter.report.speed = SLOW_DISK);
    assert_eq!(sound_ids(SLOW_DISK, &voters), [2, 3]);
    assert_eq!(sound_ids(FAST, &voters), []);
    voters[1].report.speed = Speed { sync_us: 0, ..FAST };
    assert_eq!(sound_ids(SLOW_DISK, &voters), [3]);
    voters[1].replication.is_caught_up = false;
    assert_eq!(sound_ids(SLOW_DISK, &voters), [2], "the figures of a stalled voter are old");
    voters[1].replication.is_caught_up = true;
    for just_started in [Speed { sync_us: 0, ..SLOW_DISK }, Speed::default()] {
        voters[1].report.speed = just_started;
        assert_eq!(sound_ids(SLOW_DISK, &voters), [2, 3]);
    }
    voters[0].report.speed = THROTTLED;
    assert_eq!(sound_ids(THROTTLED, &voters), [2, 3], "the other's throttling is not known");
    voters[0].report.speed = Speed { sync_us: 90_000, throttled_permille: Some(400), ..FAST };
    assert_eq!(sound_ids(FAST, &voters), [2, 3], "below the thresholds of the findings");
}

#[test]
fn a_broken_link_counts_at_both_ends_unless_one_is_down() {
    let mut voters = [sound(2, 0, 1), sound(3, 0, 1), sound(4, 0, 1)];
    voters[0].report.unlinked = vec![3, 99];
    assert_eq!(sound_ids(FAST, &voters), [4]);
    voters[1].replication.is_active = false;
    assert_eq!(sound_ids(FAST, &voters), [2, 4]);
}

#[test]
fn the_round_trip_to_a_majority_is_that_to_its_most_distant_member() {
    for (voters, round_trips_ms, expected) in [
        (1, vec![], Some(0)),
        (2, vec![60], Some(60)),
        (3, vec![60, 1], Some(1)),
        (3, vec![60], Some(60)),
        (3, vec![], None),
        (4, vec![60, 1, 2], Some(2)),
        (5, vec![60, 1, 70, 80], Some(60)),
        (5, vec![1], None),
    ] {
        let round_trips = round_trips_ms.into_iter().map(Duration::from_millis).collect();
        assert_eq!(majority_round_trip(voters, round_trips), expected.map(Duration::from_millis));
    }
}
