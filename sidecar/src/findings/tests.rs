use std::time::Duration;

use metastore_messages::admin::{
    Client, ClusterMember, MemberFacts, Memory, ObserveResponse, RateRule, Standby, StandbyFailure,
    TlsExpiry, TlsPort,
};

use super::Severity::{Critical, Notice, Warning};
use super::certificates::EXPIRY_NEAR_SECONDS;
use super::*;
use crate::backup::state::BackupStep;
use crate::report::headline::headline;
use crate::report::samples::{Sample, members};

const RUNBOOKS: &str = include_str!("../../../docs/operations/findings.md");

/// Also checks that each finding has advice and a runbook.
pub(super) fn findings(sample: &Sample) -> Vec<Finding> {
    let findings = sample.report().findings;
    for Finding { kind, advice, runbook, .. } in &findings {
        assert_eq!(*runbook, format!("docs/operations/findings.md#{kind}"));
        assert!(RUNBOOKS.contains(&format!("# {kind}\n")) && !advice.is_empty(), "{kind}");
    }
    findings
}

/// Each finding as its kind and its sentence.
pub(super) fn lines(sample: &Sample) -> Vec<String> {
    findings(sample)
        .iter()
        .map(|finding| format!("{} {}", finding.kind, finding.sentence()))
        .collect()
}

fn levels(sample: &Sample) -> Vec<Severity> {
    findings(sample).iter().map(|finding| finding.level).collect()
}

/// The page of `m0`, which leads three members that all report, after a change of their states.
pub(super) fn cluster(change: impl FnOnce(&mut [ClusterMember])) -> Sample {
    Sample::with(|response| {
        members(response, 3, 0);
        let consensus = response.consensus.as_mut().unwrap();
        consensus.name = "m0".to_owned();
        for member in &mut consensus.members {
            member.facts = Some(MemberFacts::default());
        }
        change(&mut consensus.members);
    })
}

pub(super) fn reported(member: &mut ClusterMember) -> &mut MemberFacts {
    member.facts.as_mut().unwrap()
}

#[test]
fn a_member_that_is_down_is_amber_with_what_the_next_failure_means() {
    let stops = "the next failure stops the cluster";
    for (voters, down, word, outlook) in [
        (3, 1, "2 of 3 members", stops),
        (5, 1, "4 of 5 members", "1 more may fail"),
        (5, 2, "3 of 5 members", stops),
    ] {
        let sample = Sample::with(|response| members(response, voters, down));
        let line = |number| {
            format!(
                "member_unreachable m{number}: there is no connection to it (refused); {outlook}"
            )
        };
        assert_eq!(lines(&sample), Vec::from_iter((voters - down..voters).map(line)));
        assert_eq!(findings(&sample)[0].advice.contains("Stop no other"), outlook == stops);
        let report = sample.report();
        assert_eq!((headline(&report).title.as_str(), levels(&sample)[0]), (word, Warning));
        assert!(report.healthy, "the exit code of `status` stays 0");
    }
}

#[test]
fn a_silent_voter_counts_after_ten_seconds_and_a_learner_never() {
    let silent = |age_ms, is_learner| {
        lines(&cluster(|all| {
            all[2].contact_age_ms = Some(age_ms);
            all[2].is_learner = is_learner;
        }))
    };
    assert_eq!([silent(10_000, false), silent(60_000, true)], [[""; 0]; 2]);
    assert!(silent(10_001, false)[0].contains("m2: it has been silent for 10 s; the next"));
}

#[test]
fn without_a_quorum_the_lost_members_are_above_the_recovery() {
    let mut sample = Sample::with(|response| {
        members(response, 3, 2);
        response.consensus.as_mut().unwrap().leader_id = 0;
    });
    let response = sample.observation.response().unwrap().clone();
    for _ in 0..5 {
        sample.observation.record_response(response.clone(), sample.start + sample.age);
    }
    assert_eq!(
        lines(&sample),
        [
            "member_unreachable m1: there is no connection to it (refused)",
            "member_unreachable m2: there is no connection to it (refused)",
            "no_quorum 1 of 3 members, and no leader: no contact with m1, m2",
        ]
    );
    assert_eq!(headline(&sample.report()).title, "No quorum");
    assert_eq!(sample.report().warnings.len(), 2, "a failed probe is not among the warnings");
    assert!(!findings(&sample)[2].advice.contains("recoverFrom"));
    sample.tunable.is_in_pod = true;
    assert!(findings(&sample)[2].advice.contains("recoverFrom"));
}

#[test]
fn only_a_pod_is_told_of_kubernetes() {
    for seconds in [5, 61] {
        let mut sample = Sample::healthy().silent(seconds);
        assert!(!findings(&sample)[0].advice.to_lowercase().contains("kube"));
        sample.tunable.is_in_pod = true;
        assert!(findings(&sample)[0].advice.contains("kubectl logs"));
    }
}

#[test]
fn a_removed_member_is_not_told_to_restart() {
    let sample = Sample::with(|response| {
        members(response, 3, 0);
        response.consensus.as_mut().unwrap().members.remove(0);
    });
    assert!(findings(&sample.silent(61))[0].advice.starts_with("This member was removed"));
}

fn port(file: &str, left_seconds: i64) -> TlsPort {
    let expiry = TlsExpiry { file: file.to_owned(), unix_seconds: 0, left_seconds };
    TlsPort { name: "peer".to_owned(), expiries: vec![expiry], ..TlsPort::default() }
}

#[test]
fn certificates_of_any_member_are_named_from_14_days_before_their_end() {
    let near = EXPIRY_NEAR_SECONDS - 1;
    let far = EXPIRY_NEAR_SECONDS + 1;
    for (file, left_seconds, expected) in [
        ("peer_cert_file", far, None),
        ("peer_cert_file", near, Some((Warning, "PEER_CERT_FILE expires within 14 days"))),
        ("peer_cert_file", -1, Some((Critical, "a certificate in METASTORE_PEER_CERT_FILE has"))),
        ("cert_file", -1, Some((Critical, "METASTORE_CERT_FILE has expired"))),
        ("trusted_ca_file", -1, Some((Warning, "METASTORE_TRUSTED_CA_FILE has expired"))),
        ("peer_crl_file", 1, Some((Notice, "CRL_FILE expires within 1 day"))),
        ("peer_crl_file", -1, Some((Warning, "a revocation list in"))),
    ] {
        let ports = || vec![port(file, left_seconds)];
        let own = Sample::with(|response| response.tls_ports = ports());
        let other = cluster(|all| reported(&mut all[2]).tls_ports = ports());
        for (sample, member) in [(own, " alpha: "), (other, " m2: ")] {
            assert_eq!(levels(&sample), Vec::from_iter(expected.map(|(level, _)| level)));
            let is_named =
                |line: &String| line.contains(member) && line.contains(expected.unwrap().1);
            assert!(lines(&sample).iter().all(is_named), "{:?}", lines(&sample));
        }
    }
    let unusable = TlsPort { reload_failure: "it is empty".to_owned(), ..port("cert_file", far) };
    let found = lines(&cluster(|all| reported(&mut all[1]).tls_ports = vec![unusable]));
    assert!(found[0].starts_with("tls_reload_failed m1:") && found[0].ends_with("it is empty"));
}

#[test]
fn an_old_report_causes_no_finding() {
    let aged = |facts_age_ms| {
        lines(&cluster(|all| {
            reported(&mut all[2]).damage = "a block is damaged".to_owned();
            all[2].facts_age_ms = facts_age_ms;
        }))
    };
    assert_eq!(aged(30_000), ["files_damaged m2: a block is damaged"]);
    assert_eq!(aged(30_001), [""; 0]);
}

#[test]
fn refused_calls_and_low_memory_are_problems() {
    let rule = |is_trial| RateRule {
        rule: "Put=5".to_owned(),
        is_trial,
        refused: 15_305,
        ..RateRule::default()
    };
    let refusing = |calls_refused, rate_rules| {
        lines(&Sample::with(|response| {
            response.clients = vec![Client { calls_refused, ..Client::default() }];
            response.rate_rules = rate_rules;
        }))
    };
    let both = || vec![rule(false), rule(true)];
    assert_eq!(refusing(0, both()), [""; 0]);
    assert_eq!(
        refusing(1, both()),
        ["calls_refused alpha: rate limits refuse calls: Put=5 (15,305 so far)"]
    );
    assert_eq!(
        refusing(1, vec![]),
        ["calls_refused alpha: some clients get \"too many requests\""]
    );
    let using = |mebibytes: u64| {
        let memory = Memory { resident_bytes: mebibytes << 20, limit_bytes: 512 << 20 };
        lines(&Sample::with(|response| response.memory = Some(memory)))
    };
    assert_eq!(using(460), [""; 0]);
    assert!(using(461)[0].starts_with("memory_low alpha: core uses 461 MiB of 512 MiB"));
}

#[test]
fn a_standby_that_does_not_follow_has_its_reason_above_its_lag() {
    let of = |standby| lines(&Sample::with(|response| response.standby = Some(standby)));
    let failure = |task: &str| StandbyFailure { task: task.to_owned(), reason: "lost".to_owned() };
    let failures = vec![failure("lag"), failure("leases")];
    assert_eq!(of(Standby { lag_ms: 30_000, ..Standby::default() }), [""; 0]);
    assert_eq!(
        of(Standby { lag_ms: 45_000, failures, ..Standby::default() }),
        ["standby_task_failing alpha: lost", "standby_lagging alpha: it is 45 s behind its source"]
    );
    let stopped = Standby { stopped: "compacted".to_owned(), ..Standby::default() };
    assert_eq!(of(stopped), ["standby_stopped compacted"]);
    let differs = Standby { hashes_agree: Some(false), ..Standby::default() };
    assert!(of(differs)[0].starts_with("standby_differs"));
}

#[test]
fn backups_are_a_problem_after_two_missed_turns() {
    let now_ms = 1_700_000_000_000;
    let minute_ms = 60_000;
    for (step, age_minutes, expected) in [
        (None, Some(125), &[][..]),
        (None, Some(131), &[Warning]),
        (Some(BackupStep::Backup), Some(119), &[Notice]),
        (Some(BackupStep::Backup), Some(121), &[Warning]),
        (Some(BackupStep::Backup), Some(131), &[Warning, Warning]),
        (Some(BackupStep::List), None, &[Warning]),
        (Some(BackupStep::Log), Some(0), &[Notice]),
        (Some(BackupStep::Log), Some(2), &[Warning]),
        (Some(BackupStep::Retention), Some(121), &[Notice]),
    ] {
        let mut sample = Sample::healthy();
        sample.backup.interval = Duration::from_secs(3600);
        sample.backup.backup_ms = age_minutes.map(|minutes| now_ms - minutes * minute_ms);
        sample.backup.log_ms = sample.backup.backup_ms;
        sample.backup.failures.extend(step.map(|step| (step, "403".to_owned())));
        assert_eq!(levels(&sample), expected, "{step:?} {age_minutes:?}");
        assert_eq!(headline(&sample.report()).title == "Healthy", !expected.contains(&Warning));
        for finding in &sample.report().findings {
            let warns_of_loss = finding.advice.contains("would lose");
            assert_eq!(warns_of_loss, step != Some(BackupStep::Retention), "{finding:?}");
        }
    }
}

#[test]
fn advice_has_a_list_of_its_own_and_leaves_the_banner_green() {
    let of_core = |response: &mut ObserveResponse| {
        members(response, 4, 0);
        response.warnings = ["of the settings", "of core"].map(str::to_owned).into();
    };
    let mut sample = Sample::with(of_core);
    sample.warnings = vec!["of the settings".to_owned()];
    let even = "the cluster has 4 voting members, of which 1 may be down at once, as with 3: add \
                or remove one";
    let report = sample.report();
    assert_eq!(report.advice, [even, "of the settings", "of core"]);
    assert_eq!((&report.warnings, &report.findings[..]), (&report.advice, &[][..]));
    assert_eq!(headline(&report).title, "Healthy");
    assert_eq!(sample.silent(5).report().advice, ["of the settings"], "core's response is old");
}

#[test]
fn the_metric_has_a_series_for_each_problem() {
    let mut sample = Sample::with(|response| members(response, 3, 1));
    sample.backup.failures.insert(BackupStep::Retention, "403".to_owned());
    let state = sample.state();
    let verdict = state.verdict(sample.start + sample.age);
    let series = |problems: &[[String; 2]]| -> Vec<String> {
        let text = state.metrics.text(&verdict, problems, 0);
        text.lines()
            .filter(|line| line.starts_with("metastore_finding"))
            .map(str::to_owned)
            .collect()
    };
    let expected = r#"metastore_finding{kind="member_unreachable",member="m2"} 1"#;
    assert_eq!(series(&state.diagnosis(&verdict).problems()), [expected]);
    assert_eq!(series(&[]), [""; 0]);
}
