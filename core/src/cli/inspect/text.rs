//! Formats the result of `inspect` as text: a summary of the source, followed by the usage by
//! prefix or by the history of one key.

use metastore_domain::usage::names::escaped;
use metastore_messages::usage::KEYS_SHOWN;
use metastore_messages::words::{bytes, count, counted};
use metastore_settings::escape_unprintable;

use super::document::{Change, Document, History, Member, Standby};

pub(super) fn text(document: &Document) -> String {
    let mut parts = vec![summary(document)];
    if let Some(usage) = &document.usage {
        parts.push(usage.text(KEYS_SHOWN));
    }
    if let Some(key_history) = &document.history {
        parts.push(history(key_history));
    }
    parts.join("\n").trim_end().to_owned()
}

fn summary(document: &Document) -> String {
    let Document { revision, compacted_revision, .. } = document;
    let etcd = document.etcd.as_ref();
    let compacted = match compacted_revision {
        0 => "never compacted".to_owned(),
        _ => format!("compacted to {compacted_revision}"),
    };
    let auth = if document.auth_enabled { "enabled" } else { "disabled" };
    let facts = [
        ("source", Some(document.source.to_owned())),
        ("time", document.time.clone()),
        ("version", etcd.and_then(|it| it.version.clone())),
        ("file", etcd.map(|it| format!("{}, hash {:x}", bytes(it.total_size), it.hash))),
        ("cluster", document.cluster_id.clone()),
        ("member", document.member_id.clone()),
        ("standby", document.standby.as_ref().map(standby)),
        ("revision", Some(format!("{revision}, {compacted}"))),
        ("keys", Some(count(document.keys))),
        ("leases", Some(count(document.leases as u64))),
        ("auth", Some(format!("{auth}, {}", counted(document.users as u64, "user", "users")))),
        ("alarms", (!document.alarms.is_empty()).then(|| document.alarms.join(", "))),
    ];

    // The facts come from an untrusted file. `escape_unprintable` prevents their control characters
    // from reaching the terminal.
    let line = |label: &str, fact: &str| format!("{label:<10}{}\n", escape_unprintable(fact));
    let mut text = String::new();
    for (label, fact) in facts {
        if let Some(fact) = fact {
            text += &line(label, &fact);
        }
    }
    for (index, listed) in document.members.iter().enumerate() {
        let label = if index == 0 { "members" } else { "" };
        text += &line(label, &member(listed));
    }
    text
}

fn standby(Standby { source_cluster_id, has_stopped, hashes_agree }: &Standby) -> String {
    let stopped = if *has_stopped { ", following has stopped" } else { "" };
    let hashes = match hashes_agree {
        Some(true) => "agree",
        Some(false) => "differ",
        None => "not compared",
    };
    format!("of the cluster {source_cluster_id}{stopped}, hashes {hashes}")
}

fn member(Member { id, name, peer_urls, is_learner, .. }: &Member) -> String {
    format!("{id}  {name}  {}{}", peer_urls.join(","), if *is_learner { "  learner" } else { "" })
}

fn history(History { key, changes, has_more }: &History) -> String {
    if changes.is_empty() {
        return format!("The key {key} does not exist, and has no history that is not compacted.");
    }
    let has_values = changes.iter().any(|it| matches!(it, Change::Put { value: Some(_), .. }));
    let value_heading = if has_values { "VALUE" } else { "" };
    let head = table_row(["REVISION", "CHANGE", "VERSION", "SIZE", "LEASE"], value_heading);
    let rows: String = changes.iter().map(change_row).collect();
    let more = if *has_more { "There are older changes; raise --limit to see them." } else { "" };
    format!("key {key}\n{head}{rows}{more}")
}

fn change_row(change: &Change) -> String {
    match change {
        Change::Delete { revision } => table_row([&revision.to_string(), "delete", "", "", ""], ""),
        Change::Put { revision, version, lease, value_bytes, value, .. } => {
            let revision = revision.to_string();
            let version = version.to_string();
            let size = bytes(*value_bytes as u64);
            let lease = lease.as_deref().unwrap_or("-");
            let value = escaped(value.as_deref().unwrap_or_default());
            table_row([&revision, "put", &version, &size, lease], &value)
        }
    }
}

/// One line of the history: five columns of fixed width, and then the value unless it is empty.
fn table_row([revision, change, version, size, lease]: [&str; 5], value: &str) -> String {
    let line = format!("{revision:>12}  {change:<6} {version:>9} {size:>10}  {lease:<16}");
    if value.is_empty() { format!("{}\n", line.trim_end()) } else { format!("{line}  {value}\n") }
}
