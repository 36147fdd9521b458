//! Builds the parts of core's report to the sidecar that describe clients and members: the use of
//! each rate limit, the busiest clients, slow calls, the state of each member as far as this member
//! knows it, and warnings about the member list.

use metastore_domain::cluster::member::{Member, without_user};
use metastore_domain::usage::names::{prefixes, shown};
use metastore_messages::admin as pb;
use metastore_messages::peer::Progress;

use crate::api::facts::own_facts;
use crate::api::limits::{ClientUse, RuleUse};
use crate::api::telemetry::record::CallRecord;
use crate::api::transport::Peer;
use crate::api::transport::peer_facts::shortened;
use crate::api::worker::context::{AdmissionControl, Context};
use crate::clock;
use crate::rpc::names::have_same_cached_address;

/// Adds the use of each rate limit, the busiest clients and the newest slow calls to `report`.
pub(super) fn add_clients(context: &Context, report: &mut pb::ObserveResponse) {
    let rule = |rule: RuleUse| pb::RateRule {
        rule: rule.name,
        is_trial: rule.is_trial,
        admitted: rule.counts.within_limit,
        delayed: rule.counts.delayed,
        refused: rule.counts.refused,
        used: u32::try_from(rule.used).unwrap_or(u32::MAX),
    };
    let AdmissionControl { rates, busiest, .. } = &context.admission;
    report.rate_rules = rates.uses().into_iter().map(rule).collect();
    // No prefix is shown unless the usage is measured periodically.
    let depth = context.public_depth().unwrap_or(0);
    report.clients = busiest.clients().iter().map(|used| client(used, depth)).collect();
    report.slow_calls =
        context.telemetry.slow.newest().iter().map(|call| slow_call(call)).collect();
}

/// Describes one client. The key that it has listed is shortened to a prefix of at most `depth`
/// levels, which is as much as a caller without a user may see.
fn client(client: &ClientUse, depth: u32) -> pb::Client {
    let key = client.listed.as_deref().unwrap_or_default();
    let deepest_prefix = prefixes(key, b"").take(depth as usize).last();
    pb::Client {
        address: client.name.to_string(),
        calls_per_second: client.calls_per_second,
        bytes_per_second: client.bytes_per_second,
        calls_under_way: client.under_way,
        calls_waiting: client.waiting,
        calls_refused: client.refused,
        watchers: client.watchers,
        has_lagging_watchers: client.has_lagging_watchers,
        listed_prefix: deepest_prefix.map(shown).unwrap_or_default(),
    }
}

fn slow_call(call: &CallRecord) -> pb::SlowCall {
    let stages = call.spans().map(|span| pb::Stage {
        name: span.stage.name().to_owned(),
        took_us: (span.to - span.from).unsigned_abs(),
    });
    let age_us = clock::monotonic_us() - call.received_at;
    pb::SlowCall {
        age_ms: (age_us / 1000).unsigned_abs(),
        method: call.rpc.definition.method.to_owned(),
        client: call.connection.shown_client(),
        took_ms: u64::from(call.processing_us()) / 1000,
        stages: stages.collect(),
        trace_id: call.trace.map(|ids| ids.to_string()).unwrap_or_default(),
        late_members: call.late_members.get().cloned().unwrap_or_default(),
    }
}

/// Describes all members, including this one, sorted by name.
pub(super) fn members(context: &Context) -> Vec<pb::ClusterMember> {
    let status = &context.replica.status;
    let now_ms = clock::monotonic_ms();
    // An unreachable leader counts as no leader: its last progress report is stale.
    let leader = if context.has_lost_leader() { 0 } else { status.leader() };
    let progress = if leader == 0 { Vec::new() } else { status.progress() };
    let member = |member: &Member| {
        let peer = context.peers.get(member.id);
        let progress = progress.iter().find(|it| it.id == member.id);
        let is_own = member.id == context.identity.member_id;
        let version = || peer.as_ref().map(|peer| peer.version()).unwrap_or_default();
        let contact_at = peer.as_ref().map_or(0, |peer| peer.contact_at());
        let connection_failure = peer.as_deref().and_then(connection_failure);
        let measurements = if is_own {
            own_measurements(context, now_ms)
        } else {
            peer.as_deref().map(|peer| peer_measurements(peer, now_ms)).unwrap_or_default()
        };
        pb::ClusterMember {
            id: member.id,
            name: member.name.clone(),
            is_learner: member.is_learner,
            lag: if member.id == leader { Some(0) } else { progress.map(|it| it.lag) },
            contact_age_ms: (contact_at > 0).then(|| (now_ms - contact_at).max(0).unsigned_abs()),
            version: if is_own { env!("CARGO_PKG_VERSION").to_owned() } else { version() },
            waits_for: waits_for(connection_failure.as_deref(), progress),
            is_disconnected: Some(connection_failure.is_some()),
            connection_failure: connection_failure.unwrap_or_default(),
            ..measurements
        }
    };
    let mut members: Vec<_> = status.members().iter().map(member).collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

/// Returns this member's measurements. [`members`] fills in the other fields.
fn own_measurements(context: &Context, now_ms: i64) -> pb::ClusterMember {
    let status = &context.replica.status;
    pb::ClusterMember {
        sync_us: Some(status.last_sync_us()).filter(|sync_us| *sync_us > 0),
        applied_index: Some(status.applied_index()),
        stalled_ms: context.measured.stalled_ms(now_ms),
        clock_offset_ms: Some(0),
        facts: Some(own_facts(context)),
        ..pb::ClusterMember::default()
    }
}

/// Returns the measurements of another member. [`members`] fills in the other fields.
fn peer_measurements(peer: &Peer, now_ms: i64) -> pb::ClusterMember {
    let is_linked = peer.is_linked();
    let known = peer.facts.lock();
    let reported = known.reported.as_ref();
    let round_trip = if is_linked { known.last_round_trip } else { None };
    pb::ClusterMember {
        sync_us: Some(peer.sync_us()).filter(|sync_us| *sync_us > 0),
        round_trip_us: round_trip.map(|took| took.as_micros() as u64),
        applied_index: Some(known.applied_index).filter(|index| *index > 0),
        stalled_ms: known.stall.duration_ms(now_ms),
        clock_offset_ms: known.clock_offset_ms,
        facts: reported.map(|it| it.facts.clone()),
        facts_age_ms: reported.map_or(0, |it| (now_ms - it.at_ms).max(0).unsigned_abs()),
        ..pb::ClusterMember::default()
    }
}

/// Returns a warning if the member list contains none of this member's advertised peer URLs. That
/// happens, for example, after a restore on another host.
pub fn wrong_peer_url(context: &Context) -> Option<String> {
    let members = context.replica.status.members();
    let settings = context.settings();
    let listed = members.iter().find(|it| it.id == context.identity.member_id)?;
    let own_urls = &settings.member.advertise_peer_urls;
    // Outside Kubernetes, a listed URL is also accepted if it resolves to the same address as an
    // advertised one. Until the names are resolved, it is accepted if the settings list it too.
    let is_listed_in_settings = listed.is_at(settings.member.listed_peer_urls());
    let is_alias_of_own_url = |url: &String| {
        own_urls
            .iter()
            .any(|own| have_same_cached_address(url, own).unwrap_or(is_listed_in_settings))
    };
    let is_in_kubernetes = settings.pod.is_some();
    if listed.is_at(own_urls)
        || (!is_in_kubernetes && listed.peer_urls.iter().any(is_alias_of_own_url))
    {
        return None;
    }
    Some(format!(
        "the member list has this member at {}, which is not its peer URL, so a new member \
         would not find it; run: etcdctl member update {:x} --peer-urls={}",
        listed.peer_urls.iter().map(|url| without_user(url)).collect::<Vec<_>>().join(","),
        listed.id,
        own_urls.join(",")
    ))
}

const NAMES_SHOWN_MAX: usize = 5;

/// Returns a warning if `METASTORE_LEADER_PRIORITY` contains names that no member has.
pub(super) fn unknown_priority_names(context: &Context) -> Option<String> {
    let members = context.replica.status.members();
    let settings = context.settings();
    let is_unknown = |name: &&str| members.iter().all(|member| member.name != *name);
    let names = settings.leader.priority.names();
    let unknown: Vec<_> = names.filter(is_unknown).take(NAMES_SHOWN_MAX).collect();
    // A member has no name until it has started, so an unknown name may belong to such a member.
    let are_all_named = members.iter().all(|member| member.has_started());
    if !are_all_named || unknown.is_empty() {
        return None;
    }
    Some(format!(
        "METASTORE_LEADER_PRIORITY contains names that no member has, which have no effect: {}; \
         use the names of etcdctl member list",
        unknown.join(", ")
    ))
}

fn connection_failure(peer: &Peer) -> Option<String> {
    peer.link_failure().map(|why| shortened(&why))
}

/// What a member waits for if it is too far behind to catch up from the log.
const WAITS_FOR_SNAPSHOT: &str = "a snapshot: the leader has removed the log entries that it needs";

/// Describes what a member is waiting for. Returns an empty string if it waits for nothing.
fn waits_for(connection_failure: Option<&str>, progress: Option<&Progress>) -> String {
    if let Some(why) = connection_failure {
        // Released sidecars recognize an unreachable member by the prefix "a connection".
        return format!("a connection: {why}");
    }
    let is_behind = progress.is_some_and(|it| it.is_behind);
    if is_behind { WAITS_FOR_SNAPSHOT.to_owned() } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::transport::Peers;

    #[test]
    fn a_member_waits_for_a_connection_or_for_what_it_lacks() {
        let behind = Progress { id: 2, lag: 9, is_behind: true };
        assert_eq!(waits_for(None, Some(&behind)), WAITS_FOR_SNAPSHOT);
        assert_eq!(waits_for(None, Some(&Progress { is_behind: false, ..behind })), "");
        let added = Peers::default().set_members([(2, Vec::new())].into(), true);
        let failure = connection_failure(&added[0]);
        assert!(waits_for(failure.as_deref(), Some(&behind)).starts_with("a connection: "));
    }
}
