//! Decides from the store's history whether a lock ever had two holders. It uses no clock.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use metastore_messages::mvccpb::event::EventType;
use metastore_messages::mvccpb::{Event, KeyValue};
use metastore_tests::client::requests::bytes;

/// The name of the lock.
pub(crate) const NAME: &str = "fight";
/// A holder puts its own key as the value of this one, in a transaction that needs its key's create
/// revision: a fenced write.
pub(crate) const FENCED: &str = "fight.fenced";

/// What a caller of the services was told.
#[derive(Debug, Clone)]
pub(crate) enum Grant {
    /// The key holds the lock at this revision.
    Lock { key: Bytes, revision: i64 },
    /// The key with this create revision leads.
    Campaign { key: Bytes, create: i64 },
}

/// Describes each grant and each fenced write of a key that was not the oldest of the queue.
pub(crate) fn violations(events: &[Event], grants: &[Grant]) -> Vec<String> {
    let mut queue = HashMap::new();
    let mut found = Vec::new();
    let mut holder_at = Vec::new();
    let mut have_held = HashSet::new();
    let revision_of = |event: &Event| event.kv.as_ref().unwrap().mod_revision;
    for events in events.chunk_by(|a, b| revision_of(a) == revision_of(b)) {
        let mut writer = None;
        for event in events {
            let kv = event.kv.as_ref().unwrap();
            match event.r#type() {
                _ if kv.key == FENCED => writer = Some(kv.value.clone()),
                EventType::Put => drop(queue.insert(kv.key.clone(), kv.create_revision)),
                EventType::Delete => drop(queue.remove(&kv.key)),
            }
        }
        let first = queue.iter().map(|(key, create)| (*create, key.clone())).min();
        have_held.extend(first.clone());
        let revision = revision_of(&events[0]);
        let holder = first.map(|(_, key)| key);
        if writer.is_some() && writer != holder {
            found.push(format!("{writer:?} wrote at {revision}, while {holder:?} held the lock"));
        }
        holder_at.push((revision, holder));
    }
    let is_true = |grant: &&Grant| match grant {
        Grant::Campaign { key, create } => have_held.contains(&(*create, key.clone())),
        Grant::Lock { key, revision } => {
            let until = holder_at.partition_point(|(at, _)| at <= revision);
            holder_at[..until].last().is_some_and(|(_, holder)| holder.as_ref() == Some(key))
        }
    };
    found.extend(
        grants.iter().filter(|it| !is_true(it)).map(|it| format!("not the oldest: {it:?}")),
    );
    found
}

#[test]
fn the_check_finds_both_of_etcds_second_holders() {
    let event = |kind: EventType, key: &str, value: &str, at| {
        let key = bytes(key);
        let value = bytes(value);
        let kv =
            KeyValue { key, value, create_revision: at, mod_revision: at, ..Default::default() };
        Event { r#type: kind.into(), kv: Some(kv), prev_kv: None }
    };
    let put = EventType::Put;
    let delete = EventType::Delete;
    // a loses its place, b queues, and a queues again.
    let events = [
        event(put, "h", "", 2),
        event(put, "a", "", 3),
        event(delete, "a", "", 4),
        event(put, "b", "", 5),
        event(put, "a", "", 6),
        event(delete, "h", "", 7),
        event(put, FENCED, "b", 8),
        event(put, FENCED, "a", 9),
    ];
    let lock = |key: &str| Grant::Lock { key: bytes(key), revision: 7 };
    let campaign = |key: &str, create| Grant::Campaign { key: bytes(key), create };
    assert_eq!(violations(&events[..7], &[lock("b"), campaign("b", 5)]), [""; 0]);
    assert_eq!(violations(&events, &[lock("a"), campaign("a", 3)]).len(), 3);
}
