//! Asks the sidecar of a pod for its report. The sidecar may be of an earlier or a later release,
//! so only the keys that a rollout needs are read.

use std::net::SocketAddr;
use std::time::Duration;

use metastore_messages::http;
use serde::Deserialize;
use tokio::task::spawn_blocking;

use super::policy::{Report, Voter};
use crate::report::may_stop::MayStop;

/// The sidecar answers from memory.
const TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_MAX: usize = 4 << 20;
/// Core's reasons for a wait without data. With any other reason, a pod counts as having data.
const WITHOUT_DATA: [&str; 2] = ["this pod has no data", "no pod has data"];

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

#[derive(Default, Deserialize)]
struct Heard {
    is_current: bool,
}

#[derive(Deserialize)]
struct Core {
    phase: String,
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

pub(super) async fn fetch(pod: &str, address: SocketAddr) -> Option<Report> {
    let get = move || http::get(address, "/report.json", TIMEOUT, RESPONSE_MAX);
    parse(pod, &spawn_blocking(get).await.ok()?.ok()?.body)
}

/// `None` also for the report of another pod, which may have the address by now.
fn parse(pod: &str, text: &str) -> Option<Report> {
    let Json { probes, heard, core, member, cluster, quorum, may_stop } =
        serde_json::from_str(text).ok()?;
    let member = member.unwrap_or_default();
    if !heard.is_current || !member.name.is_empty() && member.name != pod {
        return None;
    }
    let unreachable = quorum.map(|it| it.unreachable).unwrap_or_default();
    let voters = cluster.iter().filter(|it| it.role != "learner");
    let voter = |it: &Member| Voter {
        name: it.name.clone(),
        is_reachable: !unreachable.contains(&it.name),
    };
    let waits_without_data = |core: Core| WITHOUT_DATA.iter().any(|it| core.phase.contains(it));
    // With the readiness mode `local`, the probe passes without a leader.
    let passes = probes.iter().any(|it| it.name == "readiness" && it.passes);
    Some(Report {
        is_ready: passes && member.leader_id.is_some(),
        is_empty: cluster.is_empty() && core.is_some_and(waits_without_data),
        leads: (member.role == "leader").then_some(member.term),
        members: cluster.len(),
        voters: voters.map(voter).collect(),
        impaired: may_stop.map(|it| it.impaired),
    })
}
