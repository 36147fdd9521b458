//! The rules that use the reports of other members.

use metastore_messages::admin::{ClusterMember, CommonSettings, Link, Memory, Sidecar, TimeMark};
use metastore_settings::compaction::retention;

use super::tests::{cluster, findings, lines, reported};
use crate::report::headline::headline;
use crate::report::samples::Sample;

type Change = fn(&mut [ClusterMember]);

/// Three members that have been linked to each other for a minute.
fn linked(change: impl FnOnce(&mut [ClusterMember])) -> Sample {
    cluster(|all| {
        let ids: Vec<_> = all.iter().map(|member| member.id).collect();
        for member in &mut *all {
            let link = |to: &u64| Link {
                to: *to,
                unchanged_ms: 60_000,
                works: true,
                round_trip_us: 30_000,
                ..Link::default()
            };
            let links = ids.iter().filter(|id| **id != member.id).map(link).collect();
            reported(member).links = links;
            reported(member).settings = Some(settings());
            member.sync_us = Some(1000);
            member.clock_offset_ms = Some(0);
        }
        change(all);
    })
}

fn settings() -> CommonSettings {
    CommonSettings {
        heartbeat_interval_ms: 100,
        election_timeout_ms: 1000,
        quota_bytes: 8 << 30,
        max_request_bytes: 3 << 19,
        max_txn_ops: 128,
    }
}

fn link(all: &mut [ClusterMember], from: usize, to: usize) -> &mut Link {
    let id = all[to].id;
    reported(&mut all[from]).links.iter_mut().find(|link| link.to == id).unwrap()
}

fn cut(all: &mut [ClusterMember], from: usize, to: usize) {
    let link = link(all, from, to);
    link.failure = "timeout".to_owned();
    link.works = false;
    if from == 0 {
        all[to].waits_for = "a connection: timeout".to_owned();
        all[to].is_disconnected = Some(true);
        all[to].connection_failure = "timeout".to_owned();
    }
}

fn move_away(all: &mut [ClusterMember], member: usize) {
    for other in (0..3).filter(|other| *other != member) {
        link(all, member, other).round_trip_us = 200_000;
        link(all, other, member).round_trip_us = 200_000;
    }
}

fn assert_lines(rows: &[(Change, &[&str])]) {
    for (change, expected) in rows {
        let sample = linked(change);
        assert_eq!(lines(&sample), *expected);
        assert!(sample.report().probes.iter().all(|probe| probe.passes), "{expected:?}");
        assert_eq!(headline(&sample.report()).title == "Healthy", expected.is_empty());
    }
}

#[test]
fn a_slow_member_is_named_with_its_resource_above_its_timeouts() {
    assert_lines(&[
        (|_| {}, &[]),
        (|all| reported(&mut all[2]).sync_us = 100_000, &[]),
        (
            |all| {
                reported(&mut all[1]).timed_out_permille = 280;
                reported(&mut all[2]).sync_us = 2_500_000;
            },
            &[
                "slow_disk m2: its disk takes 2.5 s for a sync; another member's takes 1.0 ms",
                "calls_time_out m1: 28 % of its clients' calls time out",
            ],
        ),
        (|all| reported(&mut all[1]).timed_out_permille = 9, &[]),
        (|all| reported(&mut all[1]).throttled_permille = 499, &[]),
        (
            |all| {
                reported(&mut all[1]).throttled_permille = 998;
                reported(&mut all[1]).sync_us = 400_000;
                move_away(all, 1);
            },
            &["cpu_throttled m1: its CPU limit pauses it in 99 % of the scheduler's periods"],
        ),
        (
            |all| reported(&mut all[2]).lag_ms = 7000,
            &["member_behind m2: it applies writes at least 7 s after the others"],
        ),
    ]);
}

#[test]
fn a_slow_network_is_attributed_to_the_member_that_all_slow_links_share() {
    assert_lines(&[
        (
            |all| move_away(all, 0),
            &["slow_network m0: a round trip between it and m1, m2 takes 200 ms"],
        ),
        (
            |all| move_away(all, 1),
            &["slow_network m1: a round trip between it and m0, m2 takes 200 ms"],
        ),
        (
            |all| {
                move_away(all, 1);
                for member in all {
                    let settings = CommonSettings { heartbeat_interval_ms: 200, ..settings() };
                    reported(member).settings = Some(settings);
                }
            },
            &[],
        ),
    ]);
}

#[test]
fn the_leader_is_not_blamed_for_its_link_with_one_follower() {
    fn slow_link(all: &mut [ClusterMember]) {
        link(all, 0, 2).round_trip_us = 2_900_000;
        link(all, 2, 0).round_trip_us = 2_900_000;
    }
    assert_lines(&[(slow_link, &["slow_network m2: a round trip between it and m0 takes 2.9 s"])]);
    let found = lines(&linked(|all| {
        slow_link(all);
        cut(all, 2, 0);
        all[2].stalled_ms = 20_000;
    }));
    let heads: Vec<_> = found.iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(heads, ["link_broken m2", "member_stalled m2"]);
}

#[test]
fn a_throttled_member_names_the_cause_while_its_core_does_not_respond() {
    let throttled = || linked(|all| reported(&mut all[0]).throttled_permille = 1000);
    let kinds = |seconds| -> Vec<_> {
        findings(&throttled().silent(seconds)).iter().map(|it| it.kind.to_string()).collect()
    };
    assert_eq!(kinds(5), ["cpu_throttled", "core_down"]);
    assert_eq!(kinds(31), ["core_down"]);
}

#[test]
fn a_link_between_other_members_is_named_once_it_has_been_down_for_ten_seconds() {
    assert_lines(&[
        (
            |all| cut(all, 1, 2),
            &[
                "link_broken m2: its connections with m1 are broken: m1 has not reached m2 for 1 min (timeout)",
            ],
        ),
        (
            |all| [0, 2].into_iter().for_each(|to| cut(all, 1, to)),
            &[
                "link_broken m1: its connections with m0, m2 are broken: m1 has not reached m0 for 1 min (timeout)",
            ],
        ),
        (
            |all| {
                cut(all, 1, 2);
                link(all, 1, 2).unchanged_ms = 9999;
            },
            &[],
        ),
        // m2 has just returned, and the report of m1 is older than that.
        (
            |all| {
                cut(all, 1, 2);
                link(all, 0, 2).unchanged_ms = 1000;
            },
            &[],
        ),
        (
            |all| [0, 1].into_iter().for_each(|from| cut(all, from, 2)),
            &[
                "member_unreachable m2: there is no connection to it (timeout); the next failure stops the cluster",
            ],
        ),
        (
            |all| cut(all, 0, 2),
            &[
                "member_unreachable m2: there is no connection to it (timeout), although m1 reaches it; the next failure stops the cluster",
            ],
        ),
    ]);
}

#[test]
fn a_member_that_responds_and_receives_nothing_is_absent_and_its_advice_fits_the_cause() {
    assert_lines(&[(|all| all[2].stalled_ms = 9999, &[])]);
    let rows: [(Change, &str); 4] = [
        (|_| {}, "check the MTU between"),
        (|all| reported(&mut all[2]).disk_hangs = true, "check its disk"),
        (|all| all[2].waits_for = "a snapshot".to_owned(), "Wait for the snapshot"),
        (|all| cut(all, 0, 2), "firewalls"),
    ];
    for (change, advice) in rows {
        let sample = linked(|all| {
            all[2].stalled_ms = 35_000;
            reported(&mut all[2]).unready = "no read completes".to_owned();
            change(all);
        });
        let expected = "member_stalled m2: it responds, but has received no entries for 35 s, and \
                        cannot serve; the next failure stops the cluster";
        assert_eq!(lines(&sample)[0], expected);
        let finding = findings(&sample).remove(0);
        assert!(finding.advice.contains(advice) && finding.advice.contains("Stop no other member"));
        assert_eq!(finding.title, "2 of 3 members");
    }
}

#[test]
fn another_member_that_is_unready_or_short_of_memory_is_named() {
    assert_lines(&[
        (
            |all| reported(&mut all[1]).unready = "its disk is full".to_owned(),
            &["not_ready m1: it does not serve clients: its disk is full"],
        ),
        (
            |all| {
                let memory = Memory { resident_bytes: 500 << 20, limit_bytes: 512 << 20 };
                reported(&mut all[1]).memory = Some(memory);
            },
            &[
                "memory_low m1: core uses 500 MiB of 512 MiB of memory, and is killed or throttled at its limit",
            ],
        ),
    ]);
}

#[test]
fn the_clock_that_differs_from_the_majority_is_named_also_at_that_member() {
    assert_lines(&[
        (|all| all[1].clock_offset_ms = Some(1000), &[]),
        (
            |all| all[1].clock_offset_ms = Some(600_000),
            &["clock_skew m1: its clock is at least 10 min ahead of those of the others"],
        ),
        (
            |all| all[1..].iter_mut().for_each(|other| other.clock_offset_ms = Some(600_000)),
            &["clock_skew m0: its clock is at least 10 min behind those of the others"],
        ),
    ]);
}

#[test]
fn a_member_without_a_report_causes_no_finding() {
    let sample = linked(|all| {
        all[1].facts = None;
        all[1].clock_offset_ms = None;
        all[1].sync_us = Some(9_000_000);
    });
    assert_eq!((lines(&sample), sample.report().advice), (vec![], vec![]));
}

#[test]
fn settings_that_differ_are_advice() {
    let sample = linked(|all| {
        let other = CommonSettings { election_timeout_ms: 5000, quota_bytes: -1, ..settings() };
        reported(&mut all[2]).settings = Some(other);
    });
    assert_eq!(
        sample.report().advice,
        [
            "the members differ in METASTORE_ELECTION_TIMEOUT (m0: 1 s, m1: 1 s, m2: 5 s): give all the same value",
            "the members differ in METASTORE_QUOTA_BACKEND_BYTES (m0: 8.00 GiB, m1: 8.00 GiB, m2: none): give all the same value",
        ]
    );
    assert_eq!(lines(&sample), [""; 0]);
}

#[test]
fn the_quota_of_the_store_is_a_problem_at_80_percent_and_history_names_the_retention() {
    let store = |mebibytes: i64, history: i64| {
        Sample::with(|response| {
            let disk = response.disk.as_mut().unwrap();
            disk.quota_bytes = 100 << 20;
            disk.logical_bytes = mebibytes << 20;
            disk.history_bytes = Some(history << 20);
        })
    };
    assert_eq!(lines(&store(79, 0)), [""; 0]);
    assert_eq!(
        lines(&store(80, 10)),
        [
            "quota_almost_full the store uses 80 % of its quota: 80.0 MiB of 100 MiB, of which 10.0 MiB are history"
        ]
    );
    assert!(findings(&store(95, 10))[0].advice.contains("metastore-sidecar usage"));
    let advice = findings(&store(95, 90)).remove(0).advice;
    assert!(advice.contains("history") && advice.contains("newest 100,000 revisions"), "{advice}");

    let smaller = CommonSettings { quota_bytes: 1_400_000_000, ..settings() };
    let found = lines(&linked(|all| reported(&mut all[2]).settings = Some(smaller)));
    assert!(found[0].starts_with("quota_almost_full m2: the store uses 92 %"), "{found:?}");
}

fn set_sidecar(member: &mut ClusterMember, silent_ms: u64, is_expected: bool, low_disk: &str) {
    let low_disk = low_disk.to_owned();
    reported(member).sidecar =
        Some(Sidecar { silent_ms, is_expected, low_disk, ..Sidecar::default() });
}

#[test]
fn a_lost_sidecar_is_a_problem_and_a_member_without_one_is_not() {
    assert_lines(&[
        (|all| set_sidecar(&mut all[1], 29_000, true, ""), &[]),
        (
            |all| set_sidecar(&mut all[1], 0, true, "little is free"),
            &["disk_low m1: little is free"],
        ),
        (
            |all| set_sidecar(&mut all[1], 45_000, true, "little is free"),
            &["sidecar_lost m1: its core has heard nothing from its sidecar for 45 s"],
        ),
        (|all| set_sidecar(&mut all[1], 45_000, false, ""), &[]),
    ]);
    let advice = linked(|all| set_sidecar(&mut all[1], 45_000, false, "")).report().advice;
    assert_eq!(advice, ["no sidecar runs beside m1: start one, unless that is intended"]);
}

#[test]
fn compaction_is_overdue_after_two_missed_runs_unless_the_leader_has_it_off() {
    const MINUTE_MS: i64 = 60_000;
    let after = |minutes: i64, auto_compact| {
        let mut sample = linked(|_| {});
        let mut response = sample.observation.response().unwrap().clone();
        let history = response.history.as_mut().unwrap();
        history.revision = 900_000;
        history.marks = vec![TimeMark { unix_ms: 0, revision: 302_000 }];
        history.now_ms = minutes * MINUTE_MS;
        let mut retention = retention(&sample.tunable.compaction);
        retention.auto_compact = auto_compact;
        reported(&mut response.consensus.as_mut().unwrap().members[0]).sidecar =
            Some(Sidecar { retention: Some(retention), ..Sidecar::default() });
        sample.observation.record_response(response, sample.start + sample.age);
        lines(&sample)
    };
    assert_eq!([after(130, true), after(999, false)], [[""; 0]; 2]);
    let expected = "compaction_overdue 200,000 revisions should have been compacted 2 h 1 min ago";
    assert_eq!(after(131, true), [expected]);
}
