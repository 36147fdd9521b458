//! Composes the report of this member's health and settings that sidecars and the other members
//! read. Nothing here waits for the disk or for consensus.

use std::time::Duration;

use metastore_domain::cluster::leadership;
use metastore_messages::admin as pb;
use metastore_settings::compaction;

use crate::api::standby::Task;
use crate::api::transport::peer_facts::shortened;
use crate::api::worker::context::Context;
use crate::clock;
use crate::replica::{MemberStatus, Phase, Unfit};
use crate::tls::{self, Side};

pub(crate) fn own_facts(context: &Context) -> pb::MemberFacts {
    let status = &context.replica.status;
    let now_ms = clock::monotonic_ms();
    let members = status.members();
    let peers = members.iter().filter_map(|member| context.peers.get(member.id));
    let shorten =
        |port: pb::TlsPort| pb::TlsPort { reload_failure: shortened(&port.reload_failure), ..port };
    let without_measurements = pb::MemberFacts {
        unready: shortened(&unready_reason(context).unwrap_or_default()),
        tls_ports: tls_ports().into_iter().map(shorten).collect(),
        unix_ms: clock::unix_ms(),
        links: peers.map(|peer| peer.link_status(context.identity.member_id, now_ms)).collect(),
        settings: Some(common_settings(context)),
        memory: Some(memory(status)),
        disk_hangs: status.disk_hangs(),
        damage: status.damage_warning().unwrap_or_default(),
        refuses_connections: context.readiness.refusal_warning().unwrap_or_default().to_owned(),
        sidecar: Some(sidecar(context)),
        leader_priority: context.settings().leader_priority(),
        majority_round_trip_us: majority_round_trip(context).map(|took| took.as_micros() as u64),
        // A member whose data differs from the majority's is about to restart to replace it.
        is_stopping: matches!(status.phase(), Phase::Draining | Phase::Faulted)
            || status.state().is_different,
        // A standby's task `Lag` asks the source for its revision.
        lacks_source: status.is_standby() && context.following.is_failing(Task::Lag),
        set_aside_unix_seconds: status.scale.get().set_aside_at,
        ..pb::MemberFacts::default()
    };
    // The smoothed measurements (*levels*) come last, so that their lock is held only briefly.
    let levels = context.measured.levels.lock();
    pb::MemberFacts {
        sync_us: levels.sync_us.level(now_ms),
        throttled_permille: levels.throttled_permille.level(now_ms),
        knows_throttling: levels.throttled_permille.known_level(now_ms).is_some(),
        timed_out_permille: levels.timed_out_permille.level(now_ms),
        lag_ms: levels.lag_ms.level(now_ms),
        ..without_measurements
    }
}

/// The round trip in which this member would reach a majority if it were the leader. Returns `None`
/// if a connected voter has not been measured yet. Every connected voter counts, even a leader that
/// is about to stop, because it usually returns.
fn majority_round_trip(context: &Context) -> Option<Duration> {
    let voters = context.voter_ids();
    let linked = voters.iter().filter_map(|id| context.peers.get(*id)).filter(|it| it.is_linked());
    let round_trips = linked.map(|peer| peer.distance()).collect::<Option<_>>()?;
    leadership::majority_round_trip(voters.len(), round_trips)
}

/// Returns the reason why this member serves no clients, or `None` if it serves them.
fn unready_reason(context: &Context) -> Option<String> {
    let status = &context.replica.status;
    match status.phase() {
        Phase::Serving => {}
        Phase::Draining | Phase::Faulted => return Some("it is stopping".to_owned()),
        _ => return Some("it is starting".to_owned()),
    }
    if let Some(why) = status.unfit() {
        return Some(why.to_string());
    }
    if status.disk_hangs() {
        return Some(Unfit::DiskHangs.to_string());
    }
    if let Some(why) = status.withholds_data() {
        return Some(why.to_string());
    }
    context.read_failure().or_else(|| context.readiness.accept_failure())
}

/// What core knows about its sidecar, and about which of the two schedules compaction.
fn sidecar(context: &Context) -> pb::Sidecar {
    let sidecar_status = &context.replica.status.sidecar;
    let settings = context.settings();
    let configured = &settings.sidecar.compaction;
    let core_compacts =
        configured.auto_compact && configured.has_retention && !sidecar_status.has_sent_settings();
    let last_call = sidecar_status.last_call();
    let is_expected = last_call.is_some() || settings.pod.is_some();
    pb::Sidecar {
        silent_ms: sidecar_status.silence().as_millis() as u64,
        is_expected,
        core_compacts,
        retention: Some(compaction::of_member(&settings, last_call.as_ref())),
        low_disk: shortened(&last_call.unwrap_or_default().low_disk),
    }
}

/// The settings that should be equal on all members.
fn common_settings(context: &Context) -> pb::CommonSettings {
    let settings = context.settings();
    pb::CommonSettings {
        heartbeat_interval_ms: settings.raft.heartbeat_interval.as_millis() as u64,
        election_timeout_ms: settings.raft.election_timeout.as_millis() as u64,
        quota_bytes: context.replica.status.quota_bytes(),
        max_request_bytes: settings.limits.max_request_bytes as u64,
        max_txn_ops: settings.limits.max_txn_ops as u64,
    }
}

pub(crate) fn tls_ports() -> Vec<pb::TlsPort> {
    Side::ALL.into_iter().filter_map(tls_port).collect()
}

/// The state of the certificates of one port, or `None` if the port does not use TLS.
fn tls_port(side: Side) -> Option<pb::TlsPort> {
    let port = tls::port(side)?;
    let now = clock::unix_ms() / 1000;
    let expiry = |tls::Expiry { file, unix_seconds }| pb::TlsExpiry {
        file,
        unix_seconds,
        left_seconds: unix_seconds - now,
    };
    Some(pb::TlsPort {
        name: side.name().to_owned(),
        reload_failure: port.reload_failure().unwrap_or_default(),
        expiries: port.expiries().into_iter().map(expiry).collect(),
    })
}

pub(crate) fn memory(status: &MemberStatus) -> pb::Memory {
    pb::Memory { resident_bytes: resident_bytes(), limit_bytes: status.state().memory_limit }
}

/// The resident memory of the process that is not backed by a file, so that the kernel cannot
/// reclaim it. Returns 0 if it is not known.
pub(crate) fn resident_bytes() -> u64 {
    // The first three fields count pages: the total, the resident pages, and the resident pages
    // that are backed by files.
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let mut pages = statm.split(' ').skip(1).map_while(|count| count.parse::<u64>().ok());
    let resident = pages.next().unwrap_or(0);
    let file_backed = pages.next().unwrap_or(0);
    resident.saturating_sub(file_backed) * rustix::param::page_size() as u64
}
