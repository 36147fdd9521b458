//! Builds the status [`Report`] from core's newest response and the state of the sidecar's tasks.
//! Most functions build the part of the report that they are named after. There is no I/O, and the
//! current time is an argument.

use std::time::{Duration, SystemTime};

use metastore_messages::admin::{self as pb, ObserveResponse};
use metastore_messages::words;
use metastore_settings::compaction::of_sidecar;
use tokio::time::Instant;

use super::alarms::{Host, cause_in_words, clearing_commands};
use super::convert::{client, cluster, limit, requests, slow_call};
use super::events;
use super::history::{CoreSample, INTERVAL, LastHour, SAMPLES, Sample};
use super::may_stop::may_stop;
use super::model::{
    Alarm, Backup, Check, Compaction, Core, Database, Disk, Event, Expiry, Heard, History, Hour,
    LongOperation, Member, Memory, Probe, Quorum, Reading, Report, Run, Sidecar, Space, Standby,
    Status, TlsPort, Work,
};
use super::numbers::at_least_zero;
use crate::backup::state::BackupState;
use crate::compaction::state::{self, CompactionState};
use crate::disk::levels::Level;
use crate::disk::space;
use crate::disk::state::DiskState;
use crate::findings::Diagnosis;
use crate::health::checks::meaning;
use crate::health::observation::Observation;
use crate::health::response::{
    alarm_name, has_no_data, phase_in_words, role_in_words, unreachable_voters, voters,
};
use crate::health::verdict::{self, Verdict};
use crate::tunable::Tunable;
use crate::wall_clock::{ms, rfc3339, unix_ms};

/// The input from which a report is built.
pub struct Facts<'a> {
    pub observation: &'a Observation,
    pub verdict: &'a Verdict,
    pub tunable: &'a Tunable,
    pub disk: &'a DiskState,
    pub compaction: &'a CompactionState,
    pub backup: &'a BackupState,
    pub diagnosis: &'a Diagnosis,
    pub hour: &'a LastHour,
    /// When the sidecar started.
    pub started: Instant,
    pub now: Instant,
    /// The wall-clock time at `now`.
    pub time: SystemTime,
}

pub fn compose(facts: &Facts<'_>) -> Report {
    let verdict = facts.verdict;
    let response = facts.observation.response();
    let consensus = response.and_then(|response| response.consensus.as_ref());
    let findings = &facts.diagnosis.findings;
    let reason = verdict.reason(verdict::Probe::Health).map(str::to_owned);
    Report {
        at: rfc3339(facts.time),
        healthy: reason.is_none(),
        reason,
        probes: verdict::Probe::ALL.map(|it| probe(verdict, it)).into(),
        checks: verdict.checks.iter().map(check).collect(),
        heard: heard(facts),
        core: response.and_then(core),
        member: consensus.map(member),
        history: response.and_then(|it| it.history.as_ref()).map(history),
        compaction: compaction(facts),
        disk: disk(facts),
        database: response.and_then(|it| it.disk.as_ref()).map(database),
        usage: response.and_then(|it| it.usage.clone()),
        work: response.map(work),
        memory: response.and_then(memory),
        cluster: list_from(response, |response| cluster(response, findings)),
        quorum: consensus.and_then(quorum),
        requests: response.and_then(|it| it.requests.as_ref()).map(requests),
        quotas: list_from(response, |it| it.quotas.clone()),
        limits: list_from(response, |it| it.rate_rules.iter().map(limit).collect()),
        clients: list_from(response, |it| it.clients.iter().map(client).collect()),
        slow_calls: list_from(response, |response| {
            response.slow_calls.iter().map(slow_call).collect()
        }),
        tls: list_from(response, |it| it.tls_ports.iter().map(tls_port).collect()),
        backup: backup(facts.backup, unix_ms(facts.time)),
        standby: response.and_then(|it| it.standby.as_ref()).map(standby),
        alarms: list_from(response, |response| alarms(facts, response)),
        findings: findings.clone(),
        may_stop: may_stop(facts.observation, verdict, findings),
        advice: facts.diagnosis.advice.clone(),
        warnings: facts.diagnosis.warnings.clone(),
        events: facts.hour.events.newest_first().map(|it| event(facts, it)).collect(),
        sidecar: Sidecar {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: ms(facts.now.duration_since(facts.started)),
            in_pod: facts.tunable.is_in_pod,
        },
        last_hour: hour(facts),
    }
}

/// Extracts a list from core's response. The list is empty if core has not answered yet.
fn list_from<T>(
    response: Option<&ObserveResponse>,
    of: impl FnOnce(&ObserveResponse) -> Vec<T>,
) -> Vec<T> {
    response.map(of).unwrap_or_default()
}

fn backup(state: &BackupState, now_ms: i64) -> Option<Backup> {
    let age_ms = |unix_ms: Option<i64>| unix_ms.map(|unix_ms| ms(state.age(unix_ms, now_ms)));
    Some(Backup {
        url: state.url.clone()?,
        encrypted: state.is_encrypted,
        interval_ms: ms(state.interval),
        log_interval_ms: ms(state.log_interval),
        is_listed: state.is_store_listed,
        is_uploader: state.is_uploader,
        uploader: state.uploader.clone(),
        is_running: state.is_running,
        is_late: state.age_if_late(now_ms).is_some(),
        backup_age_ms: age_ms(state.backup_ms),
        log_age_ms: age_ms(state.log_ms),
        verified_age_ms: age_ms(state.verified_ms),
    })
}

fn standby(standby: &pb::Standby) -> Standby {
    Standby {
        source_cluster_id: words::id(standby.source_cluster_id),
        source_revision: standby.source_revision,
        lag_revisions: at_least_zero(standby.lag_revisions),
        lag_ms: at_least_zero(standby.lag_ms),
        stopped: Some(standby.stopped.clone()).filter(|it| !it.is_empty()),
        failing: standby.failures.iter().map(|it| it.task.clone()).collect(),
        hashes_agree: standby.hashes_agree,
        compared_revision: standby.hashes_agree.is_some().then_some(standby.compared_revision),
        forwards: standby.forwards,
        taking_over: standby.is_taking_over,
    }
}

fn tls_port(port: &pb::TlsPort) -> TlsPort {
    // The last second of the year 9999, which is the latest time that RFC 3339 can express.
    const LATEST_SECONDS: u64 = 253_402_300_799;
    let expiry = |expiry: &pb::TlsExpiry| {
        let since_1970 =
            Duration::from_secs(at_least_zero(expiry.unix_seconds).min(LATEST_SECONDS));
        Expiry {
            file: expiry.file.clone(),
            at: rfc3339(SystemTime::UNIX_EPOCH + since_1970),
            left_seconds: expiry.left_seconds,
        }
    };
    TlsPort {
        port: port.name.clone(),
        reload_failure: Some(port.reload_failure.clone()).filter(|it| !it.is_empty()),
        expiries: port.expiries.iter().map(expiry).collect(),
    }
}

fn probe(verdict: &Verdict, probe: verdict::Probe) -> Probe {
    let reason = verdict.reason(probe).map(str::to_owned);
    Probe { name: probe.name().to_owned(), passes: reason.is_none(), reason }
}

fn check(check: &verdict::Check) -> Check {
    let status = match &check.status {
        verdict::Status::Ok => Status::Ok,
        verdict::Status::Failed(_) => Status::Failed,
        verdict::Status::Unknown => Status::Unknown,
    };
    let reading = check.reading.map(|reading| Reading {
        value: reading.value,
        threshold: reading.threshold,
        unit: reading.unit.to_owned(),
    });
    Check {
        name: check.name.to_owned(),
        meaning: meaning(check.name).to_owned(),
        status,
        reason: check.failure().map(str::to_owned),
        probes: check.probes.iter().map(|probe| probe.name().to_owned()).collect(),
        reading,
        age_ms: check.age.map(ms),
    }
}

/// Describes how recently core has responded.
fn heard(facts: &Facts<'_>) -> Heard {
    Heard {
        age_ms: facts.verdict.age.map(ms),
        is_current: facts.verdict.is_observed(),
        silence: facts.observation.silence.as_ref().map(|silence| silence.cause.to_string()),
    }
}

fn core(response: &ObserveResponse) -> Option<Core> {
    let process = response.process.as_ref()?;
    Some(Core {
        version: process.version.clone(),
        phase: phase_in_words(response),
        has_no_data: has_no_data(response),
        uptime_ms: process.uptime_ms,
        pid: process.pid,
        boot_id: words::id(process.boot_id),
    })
}

fn member(consensus: &pb::Consensus) -> Member {
    Member {
        name: consensus.name.clone(),
        member_id: words::id(consensus.member_id),
        cluster_id: words::id(consensus.cluster_id),
        role: role_in_words(consensus.role()).unwrap_or("none yet").to_owned(),
        term: consensus.term,
        leader_id: Some(consensus.leader_id).filter(|id| *id != 0).map(words::id),
        leader_name: name_of(consensus, consensus.leader_id),
        commit_index: consensus.commit_index,
        applied_index: consensus.applied_index,
        client_urls: consensus.client_urls.iter().map(|url| connectable(url)).collect(),
    }
}

/// The name of the member with this id; `None` if the member is not listed or has not started.
fn name_of(consensus: &pb::Consensus, id: u64) -> Option<String> {
    let member = consensus.members.iter().find(|it| it.id == id && !it.name.is_empty())?;
    Some(member.name.clone())
}

fn quorum(consensus: &pb::Consensus) -> Option<Quorum> {
    let voters = voters(&consensus.members).count();
    (voters > 0).then(|| Quorum { voters, unreachable: unreachable_voters(&consensus.members) })
}

/// Replaces a wildcard address with 127.0.0.1. Core reports a wildcard if it listens on all
/// addresses and advertises none.
fn connectable(url: &str) -> String {
    url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//127.0.0.1:")
}

fn history(history: &pb::History) -> History {
    History {
        revision: history.revision,
        compacted_revision: history.compacted_revision,
        keys: history.keys,
        kept_ms: covered_ms(history),
    }
}

/// A lower bound for the time that the history covers: the age of the oldest time mark that is not
/// compacted. A time mark records which revision was the newest at a given time.
fn covered_ms(history: &pb::History) -> Option<u64> {
    let is_time_known = history.now_ms > 0;
    if !is_time_known {
        return None;
    }
    let oldest = history.marks.iter().find(|mark| mark.revision >= history.compacted_revision)?;
    u64::try_from(history.now_ms.checked_sub(oldest.unix_ms)?).ok()
}

fn compaction(facts: &Facts<'_>) -> Compaction {
    let settings = of_sidecar(&facts.tunable.compaction, facts.observation.response());
    let state = facts.compaction;
    let until = |due: SystemTime| unix_ms(due).saturating_sub(unix_ms(facts.time));
    Compaction {
        enabled: settings.auto_compact,
        policy: state::policy_in_words(&settings),
        lag: state.lag,
        last_run: state.last.as_ref().map(|it| run(it, facts.time)),
        last_success: state.last_success.map(rfc3339),
        next_due: state.next_due.map(rfc3339),
        next_due_in_ms: state.next_due.map(until),
        stands_in: state.stands_in,
    }
}

fn run(run: &state::Run, time: SystemTime) -> Run {
    Run {
        result: run.outcome.result().to_owned(),
        outcome: run.outcome.to_string(),
        ended: rfc3339(run.ended),
        // The clock may have been set back since then.
        ended_ago_ms: ms(time.duration_since(run.ended).unwrap_or_default()),
        took_ms: ms(run.took),
    }
}

fn disk(facts: &Facts<'_>) -> Disk {
    let state = facts.disk;
    let warn_free = facts.tunable.disk.warn_free;
    let response = facts.observation.response();
    let core_disk = response.and_then(|response| response.disk);
    // Core refuses writes if fewer bytes than this are free. The value 0 turns that guard off.
    let keep_free_bytes = core_disk.map(|disk| disk.keep_free_bytes).filter(|bytes| *bytes > 0);
    let in_bytes = |space::Space { total, free }| Space {
        total,
        free,
        warn: Some(warn_free.bytes_of(total)),
        low: keep_free_bytes,
    };
    let in_inodes =
        |space::Space { total, free }| Space { total, free, warn: warn_free.of(total), low: None };
    let core_directory = response.map(|it| it.data_dir.clone()).filter(|it| !it.is_empty());
    Disk {
        directory: core_directory.unwrap_or_else(|| facts.tunable.data_dir.display().to_string()),
        space: state.space.map(in_bytes),
        inodes: state.inodes.map(in_inodes),
        level: state.level.as_str().to_owned(),
        age_ms: state.measured_at.map(|at| ms(facts.now.duration_since(at))),
        kept: keep_free_bytes,
        full_in_ms: state.full_in.map(ms),
        guard: keep_free_bytes.is_some(),
        last_action: last_alarm_change(state, facts.now),
    }
}

/// Describes when the alarm for a full disk was last raised or cleared.
fn last_alarm_change(state: &DiskState, now: Instant) -> Option<String> {
    let age = now.duration_since(state.alarm_changed_at?);
    let action = if state.level == Level::Low { "raised" } else { "cleared" };
    Some(format!("{action} the alarm {} ago", words::duration(age)))
}

fn database(disk: &pb::Disk) -> Database {
    Database {
        logical_bytes: at_least_zero(disk.logical_bytes),
        physical_bytes: at_least_zero(disk.physical_bytes),
        quota_bytes: u64::try_from(disk.quota_bytes).ok().filter(|quota| *quota > 0),
        writable: disk.writable,
        ballast_bytes: disk.ballast_bytes,
        last_sync_us: disk.last_sync_us,
    }
}

fn work(response: &ObserveResponse) -> Work {
    let liveness = response.liveness.clone().unwrap_or_default();
    let queues = response.queues.unwrap_or_default();
    let long = |it: &pb::LongOperation| LongOperation { name: it.name.clone(), age_ms: it.age_ms };
    Work {
        tick_age_ms: liveness.tick_age_ms,
        operation: liveness.operation,
        operation_age_ms: liveness.operation_age_ms,
        long_operations: response.operations.iter().map(long).collect(),
        proposals_waiting: queues.proposals_waiting,
        proposals_pending: queues.proposals_pending,
        watchers: queues.watchers,
        lagging_watchers: queues.lagging_watchers,
        connections: queues.connections,
        leases: queues.leases,
    }
}

fn memory(response: &ObserveResponse) -> Option<Memory> {
    let memory = response.memory.filter(|memory| memory.resident_bytes > 0)?;
    let limit_bytes = Some(memory.limit_bytes).filter(|limit| *limit > 0);
    Some(Memory { used_bytes: memory.resident_bytes, limit_bytes })
}

fn alarms(facts: &Facts<'_>, response: &ObserveResponse) -> Vec<Alarm> {
    let host = Host { is_in_pod: facts.tunable.is_in_pod, volume: facts.disk.space };
    let alarm = |alarm: &pb::RaisedAlarm| Alarm {
        kind: alarm_name(alarm.kind()).to_owned(),
        cause: cause_in_words(alarm).to_owned(),
        member_id: words::id(alarm.member_id),
        member_name: response.consensus.as_ref().and_then(|it| name_of(it, alarm.member_id)),
        commands: clearing_commands(host, response, alarm),
    };
    response.alarms.iter().map(alarm).collect()
}

/// The values for the charts: the samples of the last hour, followed by one that is taken now.
fn hour(facts: &Facts<'_>) -> Hour {
    let newest = Sample::take(facts.observation, facts.disk, facts.now);
    let samples: Vec<Sample> = facts.hour.samples().copied().chain([newest]).collect();
    let core_series = |value: fn(CoreSample) -> Option<u64>| {
        samples.iter().map(|sample| sample.core.and_then(value)).collect()
    };
    Hour {
        interval_s: INTERVAL.as_secs(),
        // The number of values in a full chart, including the sample that is taken now.
        places: SAMPLES + 1,
        free_bytes: samples.iter().map(|sample| sample.free_bytes).collect(),
        physical_bytes: core_series(|core| Some(core.physical_bytes)),
        logical_bytes: core_series(|core| Some(core.logical_bytes)),
        revision: core_series(|core| Some(core.revision)),
        read_p99_ms: core_series(|core| core.read_p99_ms),
        write_p99_ms: core_series(|core| core.write_p99_ms),
        failed_per_minute: core_series(|core| core.failed_per_minute),
    }
}

fn event(facts: &Facts<'_>, event: &events::Event) -> Event {
    let age = facts.now.duration_since(event.at);
    let time = facts.time.checked_sub(age).unwrap_or(facts.time);
    Event {
        at: rfc3339(time.max(SystemTime::UNIX_EPOCH)),
        age_ms: ms(age),
        kind: event.kind.name().to_owned(),
        is_trouble: event.is_trouble,
        text: event.text(),
    }
}
