//! The parts of the status report that are shown as tables: members, events, rate limits, the
//! busiest clients and slow calls. No I/O.
//!
//! Each part of the report becomes a [`Table`]. A table without lines is left out, for example if
//! core has not opened its store yet.

use metastore_messages::words::{self, bytes, count, counted, microseconds, milliseconds};

use super::convert::{ROLE_NOT_STARTED, ROLE_VOTER};
use super::model::{Client, ClusterMember, Event, Limit, Report, SlowCall};
use super::rows::Level;

/// Stages shorter than 1 ms are left out of the table of slow calls.
const STAGE_MIN_US: u64 = 1000;
/// A member that is silent for more than 3 s is shown as a warning: members ping each other every
/// 2 s.
const SILENT_MS: u64 = 3000;

/// A table of the report, with one line for each item, such as a limit or a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub id: &'static str,
    pub title: &'static str,
    /// What the columns mean.
    pub caption: &'static str,
    pub heads: &'static [&'static str],
    pub lines: Vec<Line>,
    /// Sentences below the table, if any.
    pub note: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub name: String,
    pub level: Level,
    /// One cell for each column except the first, which shows the name.
    pub cells: Vec<String>,
    /// The cells as a phrase, for a terminal.
    pub phrase: String,
    /// A bar that the HTML page draws in the first cell.
    pub bar: Option<Bar>,
}

/// The two parts of a bar, in thousandths of its full width.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bar {
    pub solid: u16,
    pub light: u16,
}

/// The table of members; `None` for a single member.
pub fn members(report: &Report) -> Option<Table> {
    (report.cluster.len() > 1).then(|| Table {
        id: "cluster",
        title: "Members",
        caption: "Each member of the cluster with its version, its replication lag, its newest sync, \
                  the round trip to it, and its status.",
        heads: &["member", "role", "version", "lag", "sync", "round trip", "last seen", "status"],
        lines: report.cluster.iter().map(member_line).collect(),
        note: String::new(),
    })
}

/// The table of recent events; `None` if there are none.
pub fn events(report: &Report) -> Option<Table> {
    (!report.events.is_empty()).then(|| Table {
        id: "events",
        title: "Recent events",
        caption: "Elections, alarms, refusals, backups and restarts, the newest first.",
        heads: &["when", "time", "event"],
        lines: report.events.iter().map(event_line).collect(),
        note: String::new(),
    })
}

fn event_line(event: &Event) -> Line {
    Line {
        name: format!("{} ago", milliseconds(event.age_ms)),
        level: if event.is_trouble { Level::Warn } else { Level::Plain },
        cells: vec![words::moment(&event.at), event.text.clone()],
        phrase: event.text.clone(),
        bar: None,
    }
}

/// The tables of rate limits, clients and slow calls, except those that are empty.
pub fn call_tables(report: &Report) -> Vec<Table> {
    let all = [
        Table {
            id: "limits",
            title: "Limits",
            caption: "Each limit with the calls that it admitted at once, delayed and refused. A trial \
                      only counts: nothing was delayed or refused.",
            heads: &["limit", "used", "admitted", "delayed", "refused"],
            lines: report.limits.iter().map(limit_line).collect(),
            note: "Use is measured over 10 s. Calls are counted since the limit took effect."
                .to_owned(),
        },
        Table {
            id: "clients",
            title: "Busiest clients",
            caption: "The clients with the most calls, data, calls in flight, or watchers.",
            heads: &[
                "client",
                "calls/s",
                "data/s",
                "in flight",
                "queued",
                "refused",
                "watchers",
                "lists",
            ],
            lines: report.clients.iter().map(client_line).collect(),
            note: "Rates are measured over 10 s. Calls in flight include open streams. Refused \
                   calls are those that got \"too many requests\" in the last minute. The prefix \
                   is that of a recent list."
                .to_owned(),
        },
        Table {
            id: "slow",
            title: "Recent slow calls",
            caption: "Each call with the time of its stages.",
            heads: &["call", "took", "ended", "client", "stages"],
            lines: report.slow_calls.iter().map(slow_call_line).collect(),
            note: String::new(),
        },
    ];
    all.into_iter().filter(|table| !table.lines.is_empty()).collect()
}

/// Whether the member has never started, or has not been heard from for [`SILENT_MS`].
fn is_silent(member: &ClusterMember) -> bool {
    member.contact_age_ms.is_some_and(|age| age > SILENT_MS) || member.role == ROLE_NOT_STARTED
}

/// The text of the column `status`; `None` if the role `not started` already says everything.
fn member_status(member: &ClusterMember) -> Option<String> {
    if let Some(missing) = &member.waits_for {
        return Some(match &member.connection_failure {
            Some(why) => format!("unreachable: {why}"),
            None => format!("needs {missing}"),
        });
    }
    if member.role == ROLE_NOT_STARTED {
        return None;
    }
    let status = if is_silent(member) {
        "unreachable"
    } else if member.has_problem {
        "see the findings"
    } else {
        "ok"
    };
    Some(status.to_owned())
}

fn member_line(member: &ClusterMember) -> Line {
    // The leader votes too, so the table calls the other voters followers.
    let role = if member.role == ROLE_VOTER { "follower" } else { &member.role };
    // Each fact becomes a cell of the HTML table. For a terminal, the known facts are joined into
    // one phrase, each after its label.
    let facts = [
        ("", Some(role.to_owned())),
        ("", member.version.clone()),
        ("lag ", member.lag.map(|lag| counted(lag, "entry", "entries"))),
        ("sync ", member.sync_us.map(microseconds)),
        ("round trip ", member.round_trip_us.map(microseconds)),
        ("last seen ", member.contact_age_ms.map(|age| format!("{} ago", milliseconds(age)))),
        ("", member_status(member)),
    ];
    let labelled =
        facts.iter().filter_map(|(label, fact)| Some(format!("{label}{}", fact.as_ref()?)));
    let phrase = labelled.collect::<Vec<_>>().join(", ");
    let has_trouble = is_silent(member) || member.has_problem || member.waits_for.is_some();
    Line {
        name: if member.name.is_empty() { member.id.clone() } else { member.name.clone() },
        level: if has_trouble { Level::Warn } else { Level::Plain },
        phrase,
        bar: None,
        cells: facts.into_iter().map(|(_, fact)| fact.unwrap_or_else(|| "-".to_owned())).collect(),
    }
}

fn limit_line(limit: &Limit) -> Line {
    // The use can exceed 100 % for a while, because a limit allows bursts.
    let used = format!("{} %", limit.used_percent.min(100));
    let counts = [limit.admitted, limit.delayed, limit.refused].map(count);
    let [admitted, delayed, refused] = &counts;
    let phrase = format!("{used} used, {admitted} admitted, {delayed} delayed, {refused} refused");
    let is_reached = limit.used_percent >= 100 && !limit.is_trial;
    Line {
        name: if limit.is_trial { format!("{} (trial)", limit.rule) } else { limit.rule.clone() },
        level: if is_reached { Level::Warn } else { Level::Plain },
        cells: [used].into_iter().chain(counts).collect(),
        phrase,
        bar: None,
    }
}

fn client_line(client: &Client) -> Line {
    let calls = count(client.calls_per_second);
    let data = bytes(client.bytes_per_second);
    let counts = [client.calls_under_way, client.calls_waiting, client.calls_refused].map(count);
    let [under_way, waiting, refused] = &counts;
    let lagging = if client.has_lagging_watchers { " (lagging)" } else { "" };
    let mut phrase = vec![format!(
        "{calls} calls/s, {data}/s, {under_way} in flight, {waiting} queued, {refused} refused"
    )];
    if client.watchers > 0 {
        phrase.push(counted(client.watchers, "watcher", "watchers") + lagging);
    }
    if let Some(prefix) = &client.listed_prefix {
        phrase.push(format!("lists {prefix}"));
    }
    let watchers = count(client.watchers) + lagging;
    let prefix = client.listed_prefix.clone().unwrap_or_else(|| "-".to_owned());
    let has_trouble = client.calls_refused > 0 || client.has_lagging_watchers;
    Line {
        name: client.address.clone(),
        level: if has_trouble { Level::Warn } else { Level::Plain },
        cells: [calls, data].into_iter().chain(counts).chain([watchers, prefix]).collect(),
        phrase: phrase.join(", "),
        bar: None,
    }
}

fn slow_call_line(call: &SlowCall) -> Line {
    let long = call.stages.iter().filter(|stage| stage.took_us >= STAGE_MIN_US);
    let mut parts: Vec<_> =
        long.map(|stage| format!("{} {}", stage.name, microseconds(stage.took_us))).collect();
    let late = call.late_members.join(", ");
    if !late.is_empty() {
        parts.push(format!("waited for {late}"));
    }
    if let Some(id) = &call.trace_id {
        parts.push(format!("trace {id}"));
    }
    let stages = parts.join(", ");

    let took = milliseconds(call.took_ms);
    let ended = format!("{} ago", milliseconds(call.ended_ago_ms));
    let phrase = format!("{took}, {ended}, from {}: {stages}", call.client);
    let cells = vec![took, ended, call.client.clone(), stages];
    Line { name: call.method.clone(), level: Level::Plain, cells, phrase, bar: None }
}
