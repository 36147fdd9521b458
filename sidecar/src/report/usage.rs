//! Builds the report's table of the key prefixes that use the most space, with a bar for each. Core
//! has already removed the names that must not be shown. No I/O.

use metastore_messages::admin::{KeyGroup, UsageReport};
use metastore_messages::usage::{percent, rate};
use metastore_messages::words::{bytes, count, counted, milliseconds};

use super::rows::Level;
use super::traffic::{Bar, Line, Table};

pub fn table(usage: &UsageReport) -> Table {
    let groups = usage.total.iter().chain(&usage.prefixes);
    let names = match usage.depth {
        0 => "Prefixes are hidden on this port; `metastore-sidecar usage` shows them.",
        _ => "`metastore-sidecar usage` shows more levels, and the largest and hottest keys.",
    };
    let age = milliseconds(usage.age_ms);
    let accuracy = usage.accuracy(groups.clone());
    Table {
        id: "usage",
        title: "Usage by prefix",
        caption: "The prefixes with the most bytes, which are those of live keys and of history.",
        heads: &["prefix", "share", "keys", "live", "history", "writes/s", "watchers"],
        lines: groups.map(|it| line(usage, it)).collect(),
        note: format!(
            "Measured {age} ago. {accuracy} A write is a put or delete of one key, at any member. {names}"
        ),
    }
}

fn line(usage: &UsageReport, group: &KeyGroup) -> Line {
    let share = usage.share(group);
    let live = bytes(group.live_bytes);
    let history = bytes(group.history_bytes);
    let keys = counted(group.keys, "key", "keys");
    let writes = group.writes_per_second.map_or("-".to_owned(), rate);
    let watchers = count(group.watchers.unwrap_or(0));
    // The width of one part of the bar: that part's share of the whole store, in thousandths.
    let permille = |part: u64| (1000.0 * share * part as f64 / group.bytes().max(1) as f64) as u16;
    Line {
        name: if group.name.is_empty() { "all keys".to_owned() } else { group.name.clone() },
        level: Level::Plain,
        phrase: format!("{}, {keys}, {live} live, {history} history", percent(share)),
        cells: vec![percent(share), count(group.keys), live, history, writes, watchers],
        bar: Some(Bar { solid: permille(group.live_bytes), light: permille(group.history_bytes) }),
    }
}
