//! The most important fact of a report, with advice. Pure, without markup.

use metastore_messages::words::{counted, milliseconds};

use super::checks::advice;
use super::model::{Quorum, Report, Status};
use super::rows::{Level, STANDBY_LAG_LONG_MS, age};
use crate::health::warnings::{is_almost_full, is_full, prefix_names};

const REMOVED: &str = "This member was removed from its cluster, and does not start on this data. \
    See docs/operations/members.md, \"A member exits with code 65\".";
const MEMBER_DOWN: &str =
    "Start the missing members, or repair the network. Restart no other member meanwhile.";
const POD_DOWN: &str = "During a rollout or a drain this ends by itself. Otherwise check why the \
    missing pods are down: kubectl describe pod POD. Delete no other pod meanwhile.";
const NOT_FOLLOWING: &str = "Reads return old data. The warnings here or at the leader give the \
    reason; see docs/operations/standby.md, \"When following fails\".";
const STANDBY_FULL: &str = "The standby has paused following, and serves old data. Give it more \
    space before the source compacts; the alarm below has the commands.";
const QUOTA_FULL: &str = "Delete keys with that prefix, or raise its limit: \
    docs/operations/quotas.md. Keys outside that prefix are not affected.";
const THROTTLING: &str = "The table of the busiest clients shows which. Slow them down, or raise the \
    limits: docs/operations/limits.md.";
const NO_QUORUM: &str = "Writes and linearizable reads fail. Start the missing members, or repair \
    the network. If their data is lost, see docs/operations/recovery.md, \"When a majority is \
    lost\".";
const NO_QUORUM_IN_POD: &str = "Writes and linearizable reads fail. Check why the missing pods are \
    down: kubectl describe pod POD. If they do not exist, scale the StatefulSet back to the number \
    of members. If their volumes are lost, name the surviving pod in the \
    chart's value recoverFrom: docs/operations/recovery.md, \"When a majority is lost\".";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headline {
    pub level: Level,
    /// Such as `Healthy`, or `2 of 3 members`.
    pub word: String,
    /// The reason.
    pub sentence: String,
    /// What the reason means for clients, and what to do.
    pub advice: Option<&'static str>,
}

/// The headline of the worst failure.
pub fn headline(report: &Report) -> Headline {
    let in_pod = report.sidecar.in_pod;
    let fails = |name: &str| {
        let probe = report.probes.iter().find(|probe| probe.name == name && !probe.passes)?;
        Some(probe.reason.clone().unwrap_or_default())
    };
    let failed = |level, word: &str, reason: String| {
        let is_reason = |of: &Option<String>| of.as_ref() == Some(&reason);
        let check = report.checks.iter().find(|check| is_reason(&check.reason));
        let advice = check.and_then(|check| match check.name.as_str() {
            "space" if report.standby.is_some() => Some(STANDBY_FULL),
            name => advice(name, in_pod),
        });
        Headline { level, word: word.to_owned(), sentence: reason, advice }
    };
    let found = if let Some(reason) = fails("liveness") {
        failed(Level::Bad, "Not alive", reason)
    } else if report.heard.age_ms.is_none() {
        failed(Level::Warn, "Waiting for core", not_yet(report))
    } else if !report.heard.is_current {
        let cause = report.heard.silence.as_deref().unwrap_or("the sidecar has not asked it since");
        let sentence = format!("core last responded {} ago: {cause}", age(&report.heard));
        let advice = advice("observed", in_pod);
        Headline { level: Level::Bad, word: "Core is not responding".to_owned(), sentence, advice }
    } else if let Some(reason) = fails("startup") {
        failed(Level::Warn, "Starting", reason)
    } else if let Some(headline) = no_quorum(report) {
        headline
    } else if let Some(reason) = fails("readiness") {
        failed(Level::Bad, "Not ready", reason)
    } else if let Some(reason) = fails("health") {
        failed(Level::Bad, "Not healthy", reason)
    } else {
        let trouble = not_following(report).or_else(|| degraded(report));
        trouble.or_else(|| refusing(report)).unwrap_or_else(|| healthy(report))
    };
    if is_removed(report) && !in_pod { Headline { advice: Some(REMOVED), ..found } } else { found }
}

/// The reason of the probe, with the error of the newest call.
fn not_yet(report: &Report) -> String {
    let reason = report.reason.as_deref().unwrap_or("core has not answered yet");
    match &report.heard.silence {
        Some(cause) if cause != reason => format!("{reason}: {cause}"),
        Some(_) | None => reason.to_owned(),
    }
}

/// Whether core's last list of members lacked this one. Core may exit before the sidecar sees that.
fn is_removed(report: &Report) -> bool {
    let Some(own) = &report.member else { return false };
    !report.cluster.is_empty() && report.cluster.iter().all(|it| it.id != own.member_id)
}

/// How many more voters may fail; `None`: the reachable ones are no majority.
fn spare(quorum: &Quorum) -> Option<usize> {
    (quorum.voters.saturating_sub(1) / 2).checked_sub(quorum.unreachable.len())
}

/// Such as `2 of 3 members`.
fn reachable(quorum: &Quorum) -> String {
    let Quorum { voters, unreachable } = quorum;
    format!("{} of {voters} members", voters.saturating_sub(unreachable.len()))
}

/// This member has no leader, and reaches too few voters to elect one.
fn no_quorum(report: &Report) -> Option<Headline> {
    let quorum = report.quorum.as_ref().filter(|quorum| spare(quorum).is_none())?;
    report
        .checks
        .iter()
        .find(|it| it.name == "linearizable_read" && it.status == Status::Failed)?;
    Some(Headline {
        level: Level::Bad,
        word: "No quorum".to_owned(),
        sentence: format!(
            "{}, and no leader: no contact with {}",
            reachable(quorum),
            quorum.unreachable.join(", ")
        ),
        advice: Some(if report.sidecar.in_pod { NO_QUORUM_IN_POD } else { NO_QUORUM }),
    })
}

/// All probes pass, and the standby's data is old or wrong.
fn not_following(report: &Report) -> Option<Headline> {
    let standby = report.standby.as_ref()?;
    let (level, word, sentence) = if standby.stopped.is_some() {
        (Level::Bad, "Standby has stopped", "it keeps its data, and needs a new copy".to_owned())
    } else if standby.hashes_agree == Some(false) {
        (Level::Bad, "Standby differs", "its hash is not the source's".to_owned())
    } else if standby.lag_ms > STANDBY_LAG_LONG_MS {
        (
            Level::Warn,
            "Standby lags",
            format!("it is {} behind its source", milliseconds(standby.lag_ms)),
        )
    } else {
        return None;
    };
    Some(Headline { level, word: word.to_owned(), sentence, advice: Some(NOT_FOLLOWING) })
}

/// All probes pass, and a voter is unreachable.
fn degraded(report: &Report) -> Option<Headline> {
    let quorum = report.quorum.as_ref().filter(|quorum| !quorum.unreachable.is_empty())?;
    let outlook = match spare(quorum) {
        None => "this member does not reach a majority".to_owned(),
        Some(0) => "the next failure stops the cluster".to_owned(),
        Some(spare) => format!("{spare} more may fail"),
    };
    Some(Headline {
        level: Level::Warn,
        word: reachable(quorum),
        sentence: format!("no contact with {}: {outlook}", quorum.unreachable.join(", ")),
        advice: Some(if report.sidecar.in_pod { POD_DOWN } else { MEMBER_DOWN }),
    })
}

/// All probes pass, and a quota or a rate limit refuses calls.
fn refusing(report: &Report) -> Option<Headline> {
    let is_throttling = report.clients.iter().any(|client| client.calls_refused > 0);
    let (word, sentence, advice) = if let Some(names) = prefix_names(&report.quotas, is_full) {
        ("Quota exceeded", format!("a quota refuses writes under {names}"), QUOTA_FULL)
    } else if is_throttling {
        ("Calls are refused", "some clients get \"too many requests\"".to_owned(), THROTTLING)
    } else {
        return None;
    };
    Some(Headline { level: Level::Warn, word: word.to_owned(), sentence, advice: Some(advice) })
}

fn healthy(report: &Report) -> Headline {
    let role = report.member.as_ref().map_or("none yet", |member| member.role.as_str());
    let served = match role {
        _ if report.standby.as_ref().is_some_and(|it| it.forwards) => {
            "core serves reads as a standby, and forwards writes"
        }
        _ if report.standby.is_some() => "core serves reads as a standby",
        "leader" => "core serves clients as the leader",
        "follower" => "core serves clients as a follower",
        _ => "core serves clients",
    };
    let warnings = match report.warnings.len() {
        0 => String::new(),
        number => format!(", with {}", counted(number as u64, "warning", "warnings")),
    };
    let sentence = format!("{served}{warnings}");
    match report.disk.level.as_str() {
        "warn" | "low" => Headline {
            level: Level::Warn,
            word: "Low disk space".to_owned(),
            sentence,
            advice: Some(if report.standby.is_some() {
                "Expand the volume, before the standby pauses following."
            } else {
                "Expand the volume, delete keys or keep less history, before core refuses writes."
            }),
        },
        _ => match prefix_names(&report.quotas, is_almost_full) {
            Some(names) => Headline {
                level: Level::Warn,
                word: "Quota almost full".to_owned(),
                sentence: format!("core will soon refuse new keys under {names}"),
                advice: Some(QUOTA_FULL),
            },
            None => {
                Headline { level: Level::Good, word: "Healthy".to_owned(), sentence, advice: None }
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::samples::{Sample, members};

    #[test]
    fn a_member_that_is_down_is_amber_with_what_the_next_failure_means() {
        let stops = "the next failure stops the cluster";
        for (voters, down, word, sentence) in [
            (3, 1, "2 of 3 members", format!("no contact with m2: {stops}")),
            (5, 1, "4 of 5 members", "no contact with m4: 1 more may fail".to_owned()),
            (5, 2, "3 of 5 members", format!("no contact with m3, m4: {stops}")),
        ] {
            let report = Sample::with(|response| members(response, voters, down)).report();
            let advice = Some(MEMBER_DOWN);
            let expected = Headline { level: Level::Warn, word: word.to_owned(), sentence, advice };
            assert_eq!(headline(&report), expected);
            assert!(report.healthy, "the exit code of `status` stays 0");
        }
    }

    #[test]
    fn a_learner_that_is_down_does_not_count() {
        let sample = Sample::with(|response| {
            members(response, 4, 1);
            response.consensus.as_mut().unwrap().members[3].is_learner = true;
        });
        assert_eq!(headline(&sample.report()).word, "Healthy");
    }

    #[test]
    fn without_a_quorum_the_lost_members_and_the_recovery_are_named() {
        let mut sample = Sample::with(|response| {
            members(response, 3, 2);
            response.consensus.as_mut().unwrap().leader_id = 0;
        });
        let response = sample.observation.response().unwrap().clone();
        let now = sample.start + sample.age;
        for _ in 0..5 {
            sample.observation.record_response(response.clone(), now);
        }
        let found = headline(&sample.report());
        assert_eq!((found.level, found.word.as_str()), (Level::Bad, "No quorum"));
        assert_eq!(found.sentence, "1 of 3 members, and no leader: no contact with m1, m2");
        assert_eq!(found.advice, Some(NO_QUORUM));
        sample.tunable.is_in_pod = true;
        assert_eq!(headline(&sample.report()).advice, Some(NO_QUORUM_IN_POD));
    }

    #[test]
    fn only_a_pod_is_told_of_kubernetes() {
        for seconds in [5, 61] {
            let mut sample = Sample::healthy().silent(seconds);
            assert!(!headline(&sample.report()).advice.unwrap().to_lowercase().contains("kube"));
            sample.tunable.is_in_pod = true;
            assert!(headline(&sample.report()).advice.unwrap().contains("kubectl logs"));
        }
    }

    #[test]
    fn a_removed_member_is_not_told_to_restart() {
        let sample = Sample::with(|response| {
            members(response, 3, 0);
            response.consensus.as_mut().unwrap().members.remove(0);
        });
        assert_eq!(headline(&sample.silent(61).report()).advice, Some(REMOVED));
    }
}
