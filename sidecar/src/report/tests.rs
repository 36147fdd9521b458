use metastore_messages::admin::{
    AlarmCause, AlarmKind, ClusterMember, Phase, RaisedAlarm, Requests, Role, TimeMark,
};

use super::headline::headline;
use super::model::Status;
use super::rows::{Level, sections, staleness_note};
use super::samples::{AT, Sample, hostile, members};
use super::*;
use crate::disk;
use crate::health::checks;

/// The value and the note of a row.
fn row(report: &Report, section: &str, label: &str) -> (String, String) {
    let sections = sections(report);
    let section = sections.iter().find(|found| found.id == section).expect(section);
    let row = section.rows.iter().find(|row| row.label == label).expect(label);
    (row.value.clone(), row.note.clone())
}

fn words(sample: &Sample) -> (String, String) {
    let report = sample.report();
    let headline = headline(&report);
    (headline.title, headline.sentence.unwrap_or_else(|| report.findings[0].evidence.clone()))
}

#[test]
fn a_report_survives_its_json() {
    for sample in [Sample::nothing(), Sample::healthy(), hostile()] {
        let report = sample.report();
        let json = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str::<Report>(&json).unwrap(), report);
    }
}

#[test]
fn the_first_report_has_no_values_of_core() {
    let report = Sample::nothing().report();
    assert!(!report.healthy && report.heard.age_ms.is_none() && report.core.is_none());
    assert_eq!(report.at, AT);
    let shown: Vec<_> = sections(&report).iter().map(|section| section.id).collect();
    assert_eq!(shown, ["revisions", "storage", "processes"]);
    assert_eq!(
        row(&report, "storage", "disk"),
        ("the sidecar cannot measure it".into(), String::new())
    );
    assert_eq!(row(&report, "processes", "last response").0, "never");
    assert!(report.last_hour.free_bytes.iter().all(Option::is_none));
}

#[test]
fn headlines() {
    let phase =
        |phase| Sample::with(move |response| response.process.as_mut().unwrap().set_phase(phase));
    let alarm = |kind: AlarmKind| {
        let alarm = RaisedAlarm { kind: kind.into(), ..RaisedAlarm::default() };
        Sample::with(move |response| response.alarms.push(alarm))
    };
    let role =
        |role| Sample::with(move |response| response.consensus.as_mut().unwrap().set_role(role));
    for (sample, expected) in [
        (Sample::healthy(), ("Healthy", "core serves clients as the leader")),
        (role(Role::Follower), ("Healthy", "core serves clients as a follower")),
        (phase(Phase::Opening), ("Starting", "opening the store")),
        (phase(Phase::Draining), ("Not ready", "draining")),
        (alarm(AlarmKind::Nospace), ("Not healthy", "ALARM NOSPACE")),
        (alarm(AlarmKind::Corrupt), ("Not ready", "ALARM CORRUPT")),
        (Sample::nothing(), ("Waiting for core", "core has not answered yet")),
        (
            Sample::nothing().silent(5),
            ("Waiting for core", "core has not answered yet: no response within 1s"),
        ),
        (
            Sample::healthy().silent(5),
            ("Core is not responding", "core last responded 5 s ago: no response within 1s"),
        ),
        (
            Sample::healthy().silent(61),
            ("Not alive", "core has not answered for 61s: no response within 1s"),
        ),
    ] {
        assert_eq!(words(&sample), (expected.0.to_owned(), expected.1.to_owned()));
    }
}

#[test]
fn every_failure_of_core_has_advice() {
    let phase =
        Sample::with(|response| response.process.as_mut().unwrap().set_phase(Phase::Draining));
    for sample in [phase, Sample::healthy().silent(5), Sample::healthy().silent(61), hostile()] {
        let report = sample.report();
        assert!(!report.findings[0].advice.is_empty(), "{:?}", report.findings);
    }
    assert_eq!(Sample::healthy().report().findings, []);
    for sample in [Sample::healthy().silent(70), hostile()] {
        for check in sample.report().checks.iter().filter(|check| check.status == Status::Failed) {
            assert!(!checks::advice(&check.name, false).is_empty(), "{}", check.name);
        }
    }
}

#[test]
fn a_nearly_full_disk_is_the_headline() {
    let mut sample = Sample::healthy();
    sample.disk.level = disk::Level::Warn;
    let report = sample.report();
    let headline = headline(&report);
    assert_eq!((headline.level, headline.title.as_str()), (Level::Warn, "Low disk space"));
    assert!(report.healthy);
    assert_eq!(row(&report, "storage", "disk, free").1, "nearly full: 60 % of 100 GiB");
    assert_eq!(
        row(&report, "storage", "limits"),
        ("warning below 20.0 GiB".into(), "core refuses writes below 1.00 GiB".into())
    );
}

#[test]
fn the_rows_of_a_healthy_leader() {
    let report = Sample::healthy().report();
    for (section, label, value, note) in [
        ("member", "client URL", "http://127.0.0.1:2379", ""),
        ("member", "id", "8e9e05c52164694d", ""),
        ("member", "role", "leader", "term 2"),
        ("member", "leader", "this member", ""),
        ("member", "applied index", "5,004", "all committed entries"),
        ("revisions", "current", "5,000", "10 live keys"),
        ("revisions", "compacted", "2,000", "reads of older revisions fail"),
        ("revisions", "kept history", "3,000 revisions", "at least 30 min"),
        (
            "revisions",
            "last run",
            "compacted to revision 2000, 1500 revisions removed",
            "10 min ago",
        ),
        ("revisions", "next run", "in 50 min", ""),
        ("storage", "disk, free", "60.0 GiB", "60 % of 100 GiB"),
        ("storage", "database", "1.21 GiB", "quota 8.00 GiB"),
        ("storage", "last log sync", "1.2 ms", ""),
        ("requests", "read calls", "5,000/s", "successful, in the last minute; p50 1 ms, p99 8 ms"),
        (
            "requests",
            "write calls",
            "0.20/s",
            "successful, in the last minute; p50 4 ms, p99 over 8 s",
        ),
        ("requests", "failed calls", "1,200 Unavailable", "in the last 5 min"),
        ("work", "watchers", "1,200", "none lagging"),
        ("processes", "core", "0.1.0, serving", "up 3 h 4 min, process 12"),
        ("processes", "core's memory", "212 MiB", "of 512 MiB"),
        ("processes", "sidecar", env!("CARGO_PKG_VERSION"), "up 1 min 30 s"),
    ] {
        let expected = (value.to_owned(), note.to_owned());
        assert_eq!(row(&report, section, label), expected, "{section}, {label}");
    }
    let policy = row(&report, "revisions", "policy").0;
    assert_eq!(policy, "keep the newest 100,000 revisions and the last 10 min; run every 1 h");
}

#[test]
fn policies_in_words() {
    let mut sample = Sample::healthy();
    let policy = |sample: &Sample| row(&sample.report(), "revisions", "policy").0;
    sample.tunable.compaction.keep_revisions = 1;
    sample.tunable.compaction.keep_duration = std::time::Duration::ZERO;
    assert_eq!(policy(&sample), "keep the newest revision; run every 1 h");
    sample.tunable.compaction.auto_compact = false;
    assert_eq!(policy(&sample), "off: history stays until a client compacts it");
}

#[test]
fn runs_that_failed_or_wait() {
    use crate::compaction::{Outcome, Skip};
    let mut sample = Sample::healthy();
    sample.compaction.last.as_mut().unwrap().outcome = Outcome::Skipped(Skip::NotLeader);
    sample.compaction.next_due = Some(std::time::UNIX_EPOCH);
    let report = sample.report();
    assert_eq!(row(&report, "revisions", "last run").0, "skipped: this member is not the leader");
    assert_eq!(row(&report, "revisions", "next run").0, "overdue");
    sample.compaction.last = None;
    assert_eq!(row(&sample.report(), "revisions", "last run").0, "none since the sidecar started");
}

#[test]
fn old_values_of_core_are_marked() {
    assert_eq!(staleness_note(&Sample::healthy().report()), None);
    assert_eq!(staleness_note(&Sample::nothing().report()), None);
    let report = Sample::healthy().silent(5).report();
    assert_eq!(staleness_note(&report).unwrap(), "Core's values below are 5 s old.");
    assert!(report.member.is_some(), "old values stay");
}

/// A defective core, or another program, may send any number.
#[test]
fn no_number_is_too_large_or_too_small() {
    let extremes = [i64::MIN, -1, 0, i64::MAX];
    for (at, number) in extremes.into_iter().enumerate() {
        let other = extremes[extremes.len() - 1 - at];
        let sample = Sample::with(|response| {
            let history = response.history.as_mut().unwrap();
            history.revision = number;
            history.compacted_revision = other;
            history.keys = number;
            history.marks = vec![TimeMark { unix_ms: other, revision: i64::MAX }];
            history.now_ms = number;
            let disk = response.disk.as_mut().unwrap();
            disk.logical_bytes = number;
            disk.physical_bytes = other;
            disk.quota_bytes = number;
            let unsigned = number.cast_unsigned();
            disk.last_sync_us = unsigned;
            disk.ballast_bytes = unsigned;
            let consensus = response.consensus.as_mut().unwrap();
            consensus.commit_index = unsigned;
            consensus.applied_index = other.cast_unsigned();
            let liveness = response.liveness.as_mut().unwrap();
            liveness.tick_age_ms = u64::MAX;
            liveness.local_read_age_ms = u64::MAX;
            let process = response.process.as_mut().unwrap();
            process.uptime_ms = u64::MAX;
            process.phase = i32::MIN;
            let memory = response.memory.as_mut().unwrap();
            memory.resident_bytes = unsigned;
            memory.limit_bytes = other.cast_unsigned();
            response.clients[0].bytes_per_second = unsigned;
            let call = &mut response.slow_calls[0];
            call.age_ms = unsigned;
            call.took_ms = u64::MAX;
            call.stages[0].took_us = unsigned;
            response.alarms = vec![nospace(AlarmCause::Quota)];
        });
        let report = sample.report();
        text::render(&report, text::Colour::Off);
        drawing::drawings(&report);
    }
}

#[test]
fn an_alarm_has_its_cause_and_the_commands_that_end_it() {
    let compact = "etcdctl compact 5000   # a delete changes this number";
    let raise = "METASTORE_QUOTA_BACKEND_BYTES=16384MiB   # in METASTORE_ENV_FILE, or restart";
    let disarm = "etcdctl alarm disarm";
    let either = "# either delete keys that you do not need (etcdctl del), and compact:";
    let or = "# or raise the quota:";
    let then = "# then, in both cases:";
    for (cause, expected, commands) in [
        (
            AlarmCause::Quota,
            "a write would have exceeded the quota",
            &[either, compact, or, raise, then, disarm][..],
        ),
        (
            AlarmCause::Disk,
            "the disk has too little free space or too few inodes; core clears this alarm itself",
            &[compact],
        ),
        (AlarmCause::Operator, "raised by an operator", &[disarm]),
    ] {
        let alarm = alarm(&Sample::with(|response| response.alarms = vec![nospace(cause)]));
        assert!(alarm.commands.as_slice() == commands, "{alarm:?}");
        assert_eq!((alarm.kind.as_str(), alarm.cause.as_str()), ("NOSPACE", expected));
        assert_eq!(alarm.member_id, "ab");
    }
}

fn nospace(cause: AlarmCause) -> RaisedAlarm {
    RaisedAlarm { member_id: 0xab, kind: AlarmKind::Nospace.into(), cause: cause.into() }
}

fn alarm(sample: &Sample) -> model::Alarm {
    sample.report().alarms.remove(0)
}

#[test]
fn a_suggested_quota_fits_the_volume() {
    const GIB: u64 = 1 << 30;
    let none = "# a larger quota needs a larger volume";
    for (total, free, quota, expected) in [
        (100, 60, 8, "METASTORE_QUOTA_BACKEND_BYTES=16384MiB"),
        // 8 GiB of data and 5 free ones, of which core keeps one.
        (100, 5, 8, "METASTORE_QUOTA_BACKEND_BYTES=12288MiB"),
        // Nine tenths of the volume, without the ballast of 128 MiB.
        (10, 9, 8, "METASTORE_QUOTA_BACKEND_BYTES=9088MiB"),
        (10, 1, 8, none),
        (9, 9, 8, none),
    ] {
        let mut sample = Sample::with(|response| {
            response.alarms = vec![nospace(AlarmCause::Quota)];
            let disk = response.disk.as_mut().unwrap();
            disk.quota_bytes = quota << 30;
            disk.logical_bytes = quota << 30;
        });
        sample.disk.space = Some(disk::Space { total: total * GIB, free: free * GIB });
        let found = alarm(&sample).commands.remove(3);
        assert_eq!(found.split("   ").next().unwrap(), expected, "{free} of {total} GiB are free");
    }
}

#[test]
fn a_tiny_quota_is_not_raised_to_zero() {
    let sample = Sample::with(|response| {
        response.alarms = vec![nospace(AlarmCause::Quota)];
        response.disk.as_mut().unwrap().quota_bytes = 53_248;
    });
    assert!(alarm(&sample).commands[3].starts_with("METASTORE_QUOTA_BACKEND_BYTES=1MiB "));
}

#[test]
fn tables_tell_what_clients_ask_for() {
    let tables = traffic::call_tables(&Sample::healthy().report());
    let phrases = tables.iter().flat_map(|table| &table.lines);
    let phrases: Vec<_> = phrases.map(|line| format!("{}: {}", line.name, line.phrase)).collect();
    let counts = "12,345 admitted, 67 delayed, 8 refused";
    assert_eq!(
        phrases,
        [
            format!("client:write=500/1000: 100 % used, {counts}"),
            format!("client:write=500/1000 (trial): 37 % used, {counts}"),
            "10.0.0.7: 5,000 calls/s, 3.00 MiB/s, 30 in flight, 12 queued, 0 refused, 1,200 watchers \
             (lagging), lists Put".to_owned(),
            "Put: 1.2 s, 3 s ago, from 10.0.0.7: sync 1.1 s, waited for sync, trace sync"
                .to_owned(),
        ]
    );
    for table in &tables {
        assert!(table.lines.iter().all(|line| line.cells.len() + 1 == table.heads.len()));
    }
}

#[test]
fn every_member_is_shown_with_its_version_and_what_it_waits_for() {
    let member = |id, name: &str, version: &str| ClusterMember {
        id,
        name: name.to_owned(),
        version: version.to_owned(),
        ..ClusterMember::default()
    };
    let sample = Sample::with(|response| {
        let consensus = response.consensus.as_mut().unwrap();
        consensus.leader_id = 1;
        consensus.members = vec![
            ClusterMember { lag: Some(0), ..member(1, "a", "0.2.0") },
            ClusterMember {
                lag: Some(1_234),
                sync_us: Some(2_500_000),
                round_trip_us: Some(30_400),
                contact_age_ms: Some(12_000),
                waits_for: "a connection: Connection refused".to_owned(),
                is_disconnected: Some(true),
                connection_failure: "Connection refused".to_owned(),
                ..member(2, "b", "0.1.0")
            },
            member(0xab, "", ""),
        ];
    });
    let lines = traffic::members(&sample.report()).unwrap().lines;
    let phrases: Vec<_> =
        lines.iter().map(|line| (line.name.as_str(), line.phrase.as_str())).collect();
    let lost = "follower, 0.1.0, lag 1,234 entries, sync 2.5 s, round trip 30 ms, last seen 12 s \
                ago, unreachable: Connection refused";
    assert_eq!(
        phrases,
        [("a", "leader, 0.2.0, lag 0 entries, ok"), ("b", lost), ("ab", "not started")]
    );
    assert_eq!(lines[2].cells, ["not started", "-", "-", "-", "-", "-", "-"]);
    assert!(lines.iter().map(|line| line.level).eq([Level::Plain, Level::Warn, Level::Warn]));
}

#[test]
fn a_quiet_member_has_requests_with_the_same_rows() {
    let report = Sample::with(|response| response.requests = Some(Requests::default())).report();
    for (label, value, note) in [
        ("read calls", "0/s", "in the last minute"),
        ("write calls", "0/s", "in the last minute"),
        ("failed calls", "none", "in the last 5 min"),
    ] {
        assert_eq!(row(&report, "requests", label), (value.to_owned(), note.to_owned()));
    }
}

#[test]
fn what_core_has_not_reported_has_no_table_and_no_section() {
    let report = Sample::with(|response| {
        response.memory = None;
        response.requests = None;
        (response.rate_rules, response.clients, response.slow_calls) = <_>::default();
    })
    .report();
    assert!(traffic::call_tables(&report).is_empty() && report.memory.is_none());
    assert!(sections(&report).iter().all(|section| section.id != "requests"));
}

#[test]
fn the_hour_ends_now() {
    let report = Sample::healthy().report();
    let hour = &report.last_hour;
    assert_eq!(hour.free_bytes, [Some(60 << 30)]);
    assert_eq!(hour.revision, [Some(5000)]);
    assert_eq!((hour.interval_s, hour.places), (15, 241));
    let late = Sample::healthy().silent(16).report();
    assert_eq!(late.last_hour.revision, [None], "the response is older than an interval");
}

#[test]
fn the_leader_and_the_member_of_an_alarm_have_their_names() {
    let report = Sample::with(|response| {
        members(response, 3, 0);
        let consensus = response.consensus.as_mut().unwrap();
        consensus.set_role(Role::Follower);
        consensus.leader_id += 1;
        let member_id = consensus.leader_id;
        response.alarms = vec![RaisedAlarm { member_id, ..nospace(AlarmCause::Operator) }];
    })
    .report();
    assert_eq!(row(&report, "member", "leader"), ("m1".into(), "8e9e05c52164694e".into()));
    assert_eq!(report.alarms[0].sentence(), "raised by an operator (member m1, 8e9e05c52164694e)");
    assert_eq!(row(&report, "revisions", "next run").0, "at the leader");
}

#[test]
fn a_directory_is_not_called_unwritable_before_core_has_tested_it() {
    for (phase, expected) in [(Phase::Starting, ""), (Phase::Serving, "not writable")] {
        let sample = Sample::with(|response| {
            response.process.as_mut().unwrap().set_phase(phase);
            response.disk.as_mut().unwrap().writable = false;
        });
        assert_eq!(row(&sample.report(), "storage", "data directory").1, expected);
    }
}

#[test]
fn advice_on_settings_is_the_last_of_the_warnings() {
    let mut sample = Sample::with(|response| members(response, 2, 0));
    let standing = "METASTORE_LISTEN_PEER_URLS=\"http://[::]:2380\": without TLS; use a firewall";
    let changed = "METASTORE_NAME has changed: restart";
    sample.warnings = [standing, changed].map(str::to_owned).into();
    let warnings = sample.report().warnings;
    assert_eq!(warnings[1..], [changed, standing]);
}

#[test]
fn no_limit_is_more_than_fully_used() {
    let report = Sample::with(|response| response.rate_rules[0].used = 1170).report();
    assert_eq!(traffic::call_tables(&report)[0].lines[0].cells[0], "100 %");
}

#[test]
fn in_a_pod_the_quota_is_raised_with_helm() {
    let mut sample = Sample::with(|response| response.alarms = vec![nospace(AlarmCause::Quota)]);
    sample.tunable.is_in_pod = true;
    assert!(alarm(&sample).commands[3].ends_with(" --set core.quotaBackendBytes=16384Mi"));
}
