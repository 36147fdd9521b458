//! Asks the sidecar of a pod for its report. The sidecar may be of another release, so only the
//! keys that a rollout needs are read.

use std::net::SocketAddr;
use std::time::Duration;

use metastore_messages::http;
use serde::Deserialize;
use tokio::task::spawn_blocking;

use super::policy::{Report, Voter};
use crate::report::may_stop::MayStop;

/// The timeout is short, because the sidecar answers from memory.
const TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_MAX: usize = 4 << 20;

/// The part of `/report.json` that a rollout reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Json {
    probes: Vec<Probe>,
    heard: Heard,
    core: Option<Core>,
    member: Option<Member>,
    cluster: Vec<Member>,
    quorum: Option<Quorum>,
    may_stop: Option<MayStop>,
}

#[derive(Deserialize)]
struct Probe {
    name: String,
    passes: bool,
}

/// Whether the sidecar has a recent response from core.
#[derive(Default, Deserialize)]
struct Heard {
    is_current: bool,
}

#[derive(Deserialize)]
struct Core {
    has_no_data: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Member {
    name: String,
    role: String,
    term: u64,
    leader_id: Option<String>,
}

#[derive(Deserialize)]
struct Quorum {
    unreachable: Vec<String>,
}

/// Returns `None` if the sidecar does not answer, or if its report cannot be used.
pub(super) async fn fetch(pod: &str, address: SocketAddr) -> Option<Report> {
    let get = move || http::get(address, "/report.json", TIMEOUT, RESPONSE_MAX);
    let Ok(Ok(response)) = spawn_blocking(get).await else { return None };
    parse(pod, &response.body)
}

/// Returns `None` if the report is malformed or stale, or if it comes from another pod, which may
/// have taken over the address.
fn parse(pod: &str, text: &str) -> Option<Report> {
    let Json { probes, heard, core, member, cluster, quorum, may_stop } =
        serde_json::from_str(text).ok()?;
    let member = member.unwrap_or_default();
    let is_of_another_pod = !member.name.is_empty() && member.name != pod;
    if !heard.is_current || is_of_another_pod {
        return None;
    }
    let unreachable = quorum.map(|it| it.unreachable).unwrap_or_default();
    let voters = cluster.iter().filter(|it| it.role != "learner");
    let voter = |member: &Member| Voter {
        name: member.name.clone(),
        is_reachable: !unreachable.contains(&member.name),
    };
    // With the readiness mode `local`, the probe passes without a leader, so `is_ready` tests for a
    // leader separately.
    let passes = probes.iter().any(|it| it.name == "readiness" && it.passes);
    let knows_no_members = cluster.is_empty();
    let has_no_data = core.is_some_and(|core| core.has_no_data);
    Some(Report {
        is_ready: passes && member.leader_id.is_some(),
        is_empty: knows_no_members && has_no_data,
        leader_term: (member.role == "leader").then_some(member.term),
        members: cluster.len(),
        voters: voters.map(voter).collect(),
        impaired: may_stop.map(|it| it.impaired).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn is_empty(core: &Value) -> bool {
        let report = json!({ "heard": { "is_current": true }, "core": core });
        parse("a-0", &report.to_string()).unwrap().is_empty
    }

    #[test]
    fn a_pod_is_empty_only_if_its_core_reports_that_it_has_no_data() {
        assert!(is_empty(&json!({ "has_no_data": true })));
        assert!(!is_empty(&json!({ "phase": "this pod has no data", "has_no_data": false })));
        assert!(!is_empty(&Value::Null));
    }

    #[test]
    fn a_member_reports_its_role_and_the_voters_that_it_reaches() {
        let report = json!({
            "heard": { "is_current": true },
            "probes": [{ "name": "readiness", "passes": true }],
            "member": { "name": "a-0", "role": "leader", "term": 4, "leader_id": "1f" },
            "cluster": [
                { "name": "a-0", "role": "leader" },
                { "name": "a-1", "role": "voter" },
                { "name": "a-2", "role": "learner" },
            ],
            "quorum": { "unreachable": ["a-1"] },
        })
        .to_string();
        let parsed = parse("a-0", &report).unwrap();
        assert!(parsed.is_ready && !parsed.is_empty);
        assert_eq!((parsed.leader_term, parsed.members), (Some(4), 3));
        let voters: Vec<_> = parsed.voters.iter().map(|it| (&*it.name, it.is_reachable)).collect();
        assert_eq!(voters, [("a-0", true), ("a-1", false)]);
        assert!(parse("a-1", &report).is_none(), "another pod has the address");
    }

    #[test]
    fn a_stale_or_unreadable_report_is_none() {
        assert!(parse("a-0", r#"{ "heard": { "is_current": false } }"#).is_none());
        assert!(parse("a-0", "<html>").is_none());
    }
}
