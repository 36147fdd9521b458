//! Converts parts of core's response into the report's types: the members, the rate limits, the
//! request rates, the busiest clients and the slow calls. No I/O.

use metastore_messages::admin as pb;
use metastore_messages::words;

use super::model::{Client, ClusterMember, Failure, Limit, RequestRate, Requests, SlowCall, Stage};
use crate::findings::Finding;
use crate::health::response::connection_failure;

/// The role of a member that was added to the cluster, but has never started.
pub(super) const ROLE_NOT_STARTED: &str = "not started";
/// The role of a voter that is not the leader.
pub(super) const ROLE_VOTER: &str = "voter";

pub(super) fn limit(rule: &pb::RateRule) -> Limit {
    Limit {
        rule: rule.rule.clone(),
        is_trial: rule.is_trial,
        // Core reports the use in thousandths.
        used_percent: rule.used / 10,
        admitted: rule.admitted,
        delayed: rule.delayed,
        refused: rule.refused,
    }
}

pub(super) fn cluster(response: &pb::ObserveResponse, findings: &[Finding]) -> Vec<ClusterMember> {
    let Some(consensus) = &response.consensus else { return Vec::new() };
    let member = |member: &pb::ClusterMember| ClusterMember {
        name: member.name.clone(),
        id: words::id(member.id),
        role: role(member, consensus.leader_id).to_owned(),
        lag: member.lag,
        contact_age_ms: member.contact_age_ms,
        version: non_empty(&member.version),
        waits_for: non_empty(&member.waits_for),
        connection_failure: connection_failure(member).map(str::to_owned),
        sync_us: member.sync_us,
        round_trip_us: member.round_trip_us,
        applied_index: member.applied_index,
        has_problem: findings
            .iter()
            .any(|finding| finding.is_problem() && finding.member.as_ref() == Some(&member.name)),
    };
    consensus.members.iter().map(member).collect()
}

fn role(member: &pb::ClusterMember, leader_id: u64) -> &'static str {
    if member.id == leader_id {
        "leader"
    } else if member.name.is_empty() {
        ROLE_NOT_STARTED
    } else if member.is_learner {
        "learner"
    } else {
        ROLE_VOTER
    }
}

fn non_empty(text: &str) -> Option<String> {
    Some(text.to_owned()).filter(|text| !text.is_empty())
}

pub(super) fn requests(requests: &pb::Requests) -> Requests {
    let rate = |rate: Option<pb::RequestRate>| {
        let pb::RequestRate { per_minute, half_within_ms, most_within_ms } =
            rate.unwrap_or_default();
        RequestRate { per_minute, half_within_ms, most_within_ms }
    };
    let failure = |it: &pb::Failure| Failure { code: it.code.clone(), calls: it.calls };
    Requests {
        reads: rate(requests.reads),
        writes: rate(requests.writes),
        failures: requests.failures.iter().map(failure).collect(),
    }
}

pub(super) fn client(client: &pb::Client) -> Client {
    Client {
        address: client.address.clone(),
        calls_per_second: client.calls_per_second,
        bytes_per_second: client.bytes_per_second,
        calls_under_way: client.calls_under_way,
        calls_waiting: client.calls_waiting,
        calls_refused: client.calls_refused,
        watchers: client.watchers,
        has_lagging_watchers: client.has_lagging_watchers,
        listed_prefix: non_empty(&client.listed_prefix),
    }
}

pub(super) fn slow_call(call: &pb::SlowCall) -> SlowCall {
    let stage = |stage: &pb::Stage| Stage { name: stage.name.clone(), took_us: stage.took_us };
    SlowCall {
        // Core measures the age from the start of the call.
        ended_ago_ms: call.age_ms.saturating_sub(call.took_ms),
        method: call.method.clone(),
        client: call.client.clone(),
        took_ms: call.took_ms,
        stages: call.stages.iter().map(stage).collect(),
        trace_id: non_empty(&call.trace_id),
        late_members: call.late_members.clone(),
    }
}
