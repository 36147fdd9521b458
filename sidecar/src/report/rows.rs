//! Turns the status report into sections of labelled rows, which both the HTML page and the
//! terminal output show. Most functions build the rows for the part of the report that they are
//! named after. There is no markup and no I/O.

use std::time::Duration;

use metastore_messages::usage;
use metastore_messages::words::{
    bytes, count, counted, duration, id, microseconds, milliseconds, moment,
};

use super::model::{
    Backup, Compaction, Database, Disk, Expiry, Member, Memory, Reading, Report, RequestRate,
    Requests, Space, Standby, Status, TlsPort, Work,
};
use super::numbers::at_least_zero;
use crate::findings::certificates::EXPIRY_NEAR_SECONDS;
use crate::findings::standby::LAG_LONG_MS;
use crate::health::response::is_near_limit;

/// The severity of a text, shown as a colour. The text must be clear without the colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Plain,
    Good,
    Warn,
    Bad,
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Section {
    pub id: &'static str,
    pub title: &'static str,
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub label: &'static str,
    pub value: String,
    /// Explains the value; may be empty.
    pub note: String,
    pub level: Level,
}

fn row(label: &'static str, value: impl Into<String>, note: impl Into<String>) -> Row {
    Row { label, value: value.into(), note: note.into(), level: Level::Plain }
}

impl Row {
    fn with_level(self, level: Level) -> Self {
        Self { level, ..self }
    }
}

/// Formats the measured value of a check and its limit; empty if the check has no reading.
pub fn format_reading(reading: Option<&Reading>) -> String {
    let Some(Reading { value, threshold, unit }) = reading else { return String::new() };
    match unit.as_str() {
        "seconds" => format!("{}, at most {}", format_seconds(*value), format_seconds(*threshold)),
        "bytes" => format!("{}, at least {}", bytes(truncate(*value)), bytes(truncate(*threshold))),
        // The value counts the consecutive results that contradict the check's present status.
        "answers" => {
            format!(
                "changes after {} results in a row, now {}",
                count(truncate(*threshold)),
                count(truncate(*value))
            )
        }
        "inodes" => {
            format!("{}, at least {}", count(truncate(*value)), count(truncate(*threshold)))
        }
        unit => format!("{} of {} {unit}", count(truncate(*value)), count(truncate(*threshold))),
    }
}

fn format_seconds(number: f64) -> String {
    Duration::try_from_secs_f64(number).map_or_else(|_| "unknown".to_owned(), duration)
}

/// Drops the fraction. The cast saturates, so a negative number becomes 0.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
fn truncate(number: f64) -> u64 {
    number as u64
}

/// Formats the age of an event, which is `None` if the event has not happened.
fn ago(age_ms: Option<u64>) -> String {
    age_ms.map_or_else(|| "never".to_owned(), |ms| format!("{} ago", milliseconds(ms)))
}

/// The level of a check, and its word.
pub fn level_and_word(status: Status) -> (Level, &'static str) {
    match status {
        Status::Ok => (Level::Good, "ok"),
        Status::Failed => (Level::Bad, "failed"),
        Status::Unknown => (Level::Unknown, "unknown"),
    }
}

/// Returns a note with the age of core's newest response, if that response is too old for the
/// probes.
pub fn staleness_note(report: &Report) -> Option<String> {
    let age_ms = report.heard.age_ms?;
    let is_stale = !report.heard.is_current;
    is_stale.then(|| format!("Core's values below are {} old.", milliseconds(age_ms)))
}

/// All sections that have rows.
pub fn sections(report: &Report) -> Vec<Section> {
    let section = |id, title, rows: Vec<Row>| Section { id, title, rows };
    let all = [
        section("member", "Member", report.member.as_ref().map(member).unwrap_or_default()),
        section("standby", "Standby", report.standby.as_ref().map(standby).unwrap_or_default()),
        section("revisions", "Revisions and compaction", revisions(report)),
        section("storage", "Storage", storage(report)),
        section("requests", "Requests", report.requests.as_ref().map(requests).unwrap_or_default()),
        section("work", "Work", report.work.as_ref().map(work).unwrap_or_default()),
        section("backups", "Backups", report.backup.as_ref().map(backups).unwrap_or_default()),
        section("tls", "TLS", report.tls.iter().flat_map(tls).collect()),
        section("processes", "Processes", processes(report)),
    ];
    all.into_iter().filter(|section| !section.rows.is_empty()).collect()
}

fn standby(standby: &Standby) -> Vec<Row> {
    let at_revision = |revision: i64| format!("at revision {}", count(revision.unsigned_abs()));
    let source_note =
        standby.source_revision.map_or_else(|| "no response yet".to_owned(), at_revision);
    let hashes_note = standby.compared_revision.map(at_revision).unwrap_or_default();
    let hashes = match standby.hashes_agree {
        Some(true) => row("hashes", "agree", hashes_note),
        Some(false) => row("hashes", "differ", hashes_note).with_level(Level::Bad),
        None => row("hashes", "not compared yet", hashes_note).with_level(Level::Unknown),
    };
    vec![
        standby_state(standby),
        row("source", &standby.source_cluster_id, source_note),
        standby_lag(standby),
        hashes,
    ]
}

fn standby_state(standby: &Standby) -> Row {
    match standby {
        Standby { stopped: Some(_), .. } => {
            row("state", "stopped", "it needs a new copy").with_level(Level::Bad)
        }
        Standby { taking_over: true, .. } => {
            row("state", "taking over", "writes are paused").with_level(Level::Warn)
        }
        Standby { failing, forwards, .. } if failing.is_empty() => {
            row("state", "following", if *forwards { "forwards writes" } else { "read-only" })
        }
        Standby { failing, .. } => {
            row("state", "failing", failing.join(", ")).with_level(Level::Warn)
        }
    }
}

fn standby_lag(standby: &Standby) -> Row {
    // The lag of a stopped standby means nothing: a restored source may even be behind it.
    if standby.stopped.is_some() {
        return row("lag", "unknown", "").with_level(Level::Unknown);
    }
    let lag = if standby.lag_ms == 0 { "none".to_owned() } else { milliseconds(standby.lag_ms) };
    let missing = format!("{} missing", counted(standby.lag_revisions, "revision", "revisions"));
    let level = if standby.lag_ms > LAG_LONG_MS { Level::Warn } else { Level::Plain };
    row("lag", lag, missing).with_level(level)
}

fn backups(backup: &Backup) -> Vec<Row> {
    let place = row("stored in", &backup.url, if backup.encrypted { "encrypted" } else { "" });
    if !backup.is_listed {
        return vec![
            place,
            row("last backup", "unknown", "not listed yet").with_level(Level::Unknown),
        ];
    }
    let every = |ms| format!("every {}", milliseconds(ms));
    let note = if backup.is_running { "one is running".into() } else { every(backup.interval_ms) };
    let is_late = backup.is_late || backup.backup_age_ms.is_none();
    let level = if is_late { Level::Warn } else { Level::Plain };
    let uploader = backup.uploader.as_deref().unwrap_or("none yet");
    vec![
        place,
        row("last backup", ago(backup.backup_age_ms), note).with_level(level),
        match backup.log_interval_ms {
            0 => row("log", "not stored", ""),
            ms => row("log stored", ago(backup.log_age_ms), every(ms)),
        },
        row("last verified", ago(backup.verified_age_ms), "by metastore-core verify"),
        row("uploader", if backup.is_uploader { "this member" } else { uploader }, ""),
    ]
}

fn member(member: &Member) -> Vec<Row> {
    if member.member_id == id(0) {
        return vec![
            row("name", &member.name, ""),
            row("id", "none yet", "core has no open store"),
        ];
    }
    let leader = match &member.leader_id {
        None => row("leader", "unknown", "").with_level(Level::Bad),
        Some(id) if *id == member.member_id => row("leader", "this member", ""),
        Some(id) => match &member.leader_name {
            Some(name) => row("leader", name, id),
            None => row("leader", id, ""),
        },
    };
    let unapplied = member.commit_index.saturating_sub(member.applied_index);
    let applied_note = match unapplied {
        0 => "all committed entries".to_owned(),
        _ => format!("{} of {} entries to apply", count(unapplied), count(member.commit_index)),
    };

    let mut rows = vec![row("name", &member.name, "")];
    if let Some(url) = member.client_urls.first() {
        rows.push(row("client URL", url, ""));
    }
    rows.extend([
        row("id", &member.member_id, ""),
        row("cluster", &member.cluster_id, ""),
        row("role", &member.role, format!("term {}", count(member.term))),
        leader,
        row("applied index", count(member.applied_index), applied_note),
    ]);
    rows
}

fn revisions(report: &Report) -> Vec<Row> {
    let mut rows = Vec::new();
    if let Some(history) = &report.history {
        let newest = at_least_zero(history.revision);
        let compacted = at_least_zero(history.compacted_revision);
        let kept = counted(newest.saturating_sub(compacted), "revision", "revisions");
        let kept_time = history.kept_ms.map(|ms| format!("at least {}", milliseconds(ms)));
        rows.extend([
            row(
                "current",
                count(newest),
                counted(at_least_zero(history.keys), "live key", "live keys"),
            ),
            match compacted {
                0 => row("compacted", "never", ""),
                _ => row("compacted", count(compacted), "reads of older revisions fail"),
            },
            row("kept history", kept, kept_time.unwrap_or_default()),
        ]);
    }
    if report.standby.is_some() {
        rows.push(row("policy", "that of the source", ""));
        return rows;
    }
    let has_other_leader =
        |it: &Member| it.leader_id.as_ref().is_some_and(|id| *id != it.member_id);
    let is_follower = report.member.as_ref().is_some_and(has_other_leader);
    rows.extend(compaction(&report.compaction, is_follower));
    rows
}

/// `is_follower` means that another member leads, whose sidecar normally runs the compaction.
fn compaction(compaction: &Compaction, is_follower: bool) -> Vec<Row> {
    let lag = match compaction.lag {
        Some(0) => "nothing to compact now".to_owned(),
        Some(lag) => format!("{} to compact", counted(lag, "revision", "revisions")),
        None => String::new(),
    };
    let mut rows = vec![row("policy", &compaction.policy, lag)];
    if !compaction.enabled {
        return rows;
    }
    rows.push(match &compaction.last_run {
        None => row("last run", "none since the sidecar started", ""),
        Some(run) => {
            let level = if run.result == "failed" { Level::Warn } else { Level::Plain };
            row("last run", &run.outcome, format!("{} ago", milliseconds(run.ended_ago_ms)))
                .with_level(level)
        }
    });
    if let Some(due_in_ms) = compaction.next_due_in_ms {
        rows.push(next_compaction(due_in_ms, is_follower, compaction.stands_in));
    }
    rows
}

/// `stands_in` means that this sidecar compacts in place of the leader's.
fn next_compaction(due_in_ms: i64, is_follower: bool, stands_in: bool) -> Row {
    if is_follower && !stands_in {
        return row("next run", "at the leader", "its sidecar compacts for all");
    }
    let note = if stands_in { "here, because the leader has no sidecar" } else { "" };
    if due_in_ms < 0 {
        return row("next run", "overdue", note);
    }
    row("next run", format!("in {}", milliseconds(due_in_ms.unsigned_abs())), note)
}

fn storage(report: &Report) -> Vec<Row> {
    let mut directory = row("data directory", &report.disk.directory, "");
    // Use the check instead of `Database::writable`, which is also false before core has tested the
    // directory.
    let is_unwritable =
        report.checks.iter().any(|it| it.name == "writable" && it.status == Status::Failed);
    if is_unwritable {
        directory = Row { note: "not writable".to_owned(), level: Level::Bad, ..directory };
    }
    let mut rows = vec![directory];
    rows.extend(disk(&report.disk));
    rows.extend(report.database.iter().flat_map(database));
    rows
}

fn disk(disk: &Disk) -> Vec<Row> {
    let Some(space) = &disk.space else {
        return vec![row("disk", "the sidecar cannot measure it", "").with_level(Level::Warn)];
    };
    let (level, prefix) = match disk.level.as_str() {
        "warn" => (Level::Warn, "nearly full: "),
        "low" => (Level::Bad, "full: "),
        _ => (Level::Plain, ""),
    };
    let note = format!("{prefix}{}", free_share(space, bytes));
    let mut rows = vec![row("disk, free", bytes(space.free), note).with_level(level)];
    if let Some(inodes) = &disk.inodes {
        rows.push(row("inodes, free", count(inodes.free), free_share(inodes, count)));
    }
    if let (Some(warn_below), Some(refuse_below)) = (space.warn, disk.kept) {
        rows.push(row(
            "limits",
            format!("warning below {}", bytes(warn_below)),
            format!("core refuses writes below {}", bytes(refuse_below)),
        ));
    }
    rows
}

/// The free part of `space`, as in `60 % of 100 GiB`. `in_words` formats the total.
fn free_share(space: &Space, in_words: fn(u64) -> String) -> String {
    let percent = u128::from(space.free) * 100 / u128::from(space.total.max(1));
    format!("{percent} % of {}", in_words(space.total))
}

fn database(database: &Database) -> Vec<Row> {
    let quota = match database.quota_bytes {
        Some(quota) => format!("quota {}", bytes(quota)),
        None => "no quota".to_owned(),
    };
    let is_over = database.quota_bytes.is_some_and(|quota| database.logical_bytes > quota);
    let level = if is_over { Level::Bad } else { Level::Plain };
    let mut rows = vec![
        row("database", bytes(database.logical_bytes), quota).with_level(level),
        row("files", bytes(database.physical_bytes), ""),
        row("last log sync", microseconds(database.last_sync_us), ""),
    ];
    if database.ballast_bytes > 0 {
        rows.push(row(
            "ballast",
            bytes(database.ballast_bytes),
            "core frees it when the disk is full",
        ));
    }
    rows
}

/// Each row always has a note, so that a refresh of the page changes only texts and not its
/// structure.
fn requests(requests: &Requests) -> Vec<Row> {
    let by_code: Vec<_> =
        requests.failures.iter().map(|it| format!("{} {}", count(it.calls), it.code)).collect();
    let failed = if by_code.is_empty() { "none".to_owned() } else { by_code.join(", ") };
    vec![
        rate("read calls", requests.reads),
        rate("write calls", requests.writes),
        row("failed calls", failed, "in the last 5 min"),
    ]
}

fn rate(label: &'static str, rate: RequestRate) -> Row {
    if rate.per_minute == 0 {
        return row(label, per_second(0), "in the last minute");
    }
    let p50 = latency(rate.half_within_ms);
    let p99 = latency(rate.most_within_ms);
    row(
        label,
        per_second(rate.per_minute),
        format!("successful, in the last minute; p50 {p50}, p99 {p99}"),
    )
}

/// Formats a rate per minute as a rate per second, which is the unit of all rates in the report.
pub(super) fn per_second(per_minute: u64) -> String {
    format!("{}/s", usage::rate(per_minute as f64 / 60.0))
}

/// Formats the upper bound of a bucket of core's latency histogram. `None` is the last bucket,
/// which has no bound.
pub(super) fn latency(bound_ms: Option<u64>) -> String {
    bound_ms.map_or_else(|| "over 8 s".to_owned(), milliseconds)
}

fn work(work: &Work) -> Vec<Row> {
    let activity = match work.operation.as_str() {
        "" => "idle".to_owned(),
        operation => format!("{operation} for {}", milliseconds(work.operation_age_ms)),
    };
    let pending = format!("{} pending", count(work.proposals_pending));
    let lagging = match work.lagging_watchers {
        0 => "none lagging".to_owned(),
        number => format!("{} lagging", count(number)),
    };
    let mut rows = vec![
        row(
            "consensus loop",
            activity,
            format!("last tick {} ago", milliseconds(work.tick_age_ms)),
        ),
        row("proposals", format!("{} waiting", count(work.proposals_waiting)), pending),
        row("watchers", count(work.watchers), lagging),
        row("connections", count(work.connections), ""),
    ];
    if let Some(leases) = work.leases {
        rows.push(row("leases", count(leases), ""));
    }
    for long in &work.long_operations {
        rows.push(row("operation", &long.name, format!("for {}", milliseconds(long.age_ms))));
    }
    rows
}

fn tls(port: &TlsPort) -> Vec<Row> {
    let label = if port.port == "peer" { "peer files" } else { "client files" };
    let mut rows: Vec<_> = port.expiries.iter().map(expiry).collect();
    if let Some(why) = &port.reload_failure {
        rows.push(row(label, "the old ones are in use", why).with_level(Level::Warn));
    }
    rows
}

fn expiry(expiry: &Expiry) -> Row {
    let label = match expiry.file.as_str() {
        "cert_file" => "certificate",
        "trusted_ca_file" => "client CAs",
        "client_crl_file" => "client CRL",
        "peer_cert_file" => "peer cert",
        "peer_client_cert_file" => "peer call cert",
        "peer_trusted_ca_file" => "peer CAs",
        "peer_crl_file" => "peer CRL",
        _ => "file",
    };
    let time = duration(Duration::from_secs(expiry.left_seconds.unsigned_abs()));
    let (value, level) = match expiry.left_seconds {
        ..0 => (format!("expired {time} ago"), Level::Bad),
        0..=EXPIRY_NEAR_SECONDS => (format!("expires in {time}"), Level::Warn),
        _ => (format!("expires in {time}"), Level::Plain),
    };
    row(label, value, format!("{}, {}", moment(&expiry.at), expiry.file)).with_level(level)
}

fn processes(report: &Report) -> Vec<Row> {
    let mut rows = Vec::new();
    if let Some(core) = &report.core {
        let since = format!("up {}, process {}", milliseconds(core.uptime_ms), core.pid);
        rows.push(row("core", format!("{}, {}", core.version, core.phase), since));
    }
    if let Some(Memory { used_bytes, limit_bytes }) = report.memory {
        let limit =
            limit_bytes.map_or_else(|| "no limit".to_owned(), |it| format!("of {}", bytes(it)));
        let is_near_limit = limit_bytes.is_some_and(|limit| is_near_limit(used_bytes, limit));
        let level = if is_near_limit { Level::Warn } else { Level::Plain };
        rows.push(row("core's memory", bytes(used_bytes), limit).with_level(level));
    }
    let answered = ago(report.heard.age_ms);
    let level = if report.heard.is_current { Level::Plain } else { Level::Warn };
    rows.push(
        row("last response", answered, report.heard.silence.clone().unwrap_or_default())
            .with_level(level),
    );
    let up = format!("up {}", milliseconds(report.sidecar.uptime_ms));
    rows.push(row("sidecar", &report.sidecar.version, up));
    rows
}
