//! Keeps history for the streams whose watchers a large delete has made lag.
//!
//! Such watchers were up to date, and lag only because the events are too many to be sent at once.
//! A compaction often follows a large delete, and must not cancel them. The hold belongs to the
//! stream, because its other watchers wait behind the same events. It ends when the stream has
//! caught up, or when reclaiming space stops waiting for it (`store/kept.rs`).

use std::collections::{BTreeMap, BTreeSet};

use metastore_domain::Event;
use metastore_domain::watch::{StreamId, WatcherId};

use crate::replica::outputs::Hold;

/// Deletes of this many bytes may fill a stream by themselves.
const LARGE_BYTES: usize = 1 << 20;

/// Whether these events, which are in memory, count as a large delete.
pub(super) fn is_large_delete(events: &[Event]) -> bool {
    let deletes = events.iter().filter(|event| event.is_delete());
    let previous_len = |event: &Event| event.previous.as_ref().map_or(0, |it| it.whole_len());
    deletes.map(|event| event.key.len() + previous_len(event)).sum::<usize>() >= LARGE_BYTES
}

/// At most one hold for each stream.
#[derive(Debug, Default)]
pub(super) struct WatchHolds(BTreeMap<StreamId, Held>);

#[derive(Debug)]
struct Held {
    hold: Hold,
    /// The oldest revision that is held.
    from: i64,
    /// The watchers that have fallen behind during the hold, and have not caught up.
    lagging: BTreeSet<WatcherId>,
}

impl WatchHolds {
    /// Holds the events from the revision `from` on, unless an earlier hold of the stream lasts.
    pub(super) fn begin(&mut self, stream: StreamId, hold: &Hold, from: i64) {
        let from = from.max(hold.compacted());
        let new = || Held { hold: hold.clone(), from, lagging: BTreeSet::new() };
        let held = self.0.entry(stream).or_insert_with(new);
        if held.hold.is_over() {
            held.hold = hold.clone();
            held.from = from;
        }
    }

    pub(super) fn fell_behind(&mut self, stream: StreamId, id: WatcherId) {
        if let Some(held) = self.0.get_mut(&stream) {
            held.lagging.insert(id);
        }
    }

    pub(super) fn caught_up(&mut self, stream: StreamId, id: WatcherId) {
        if let Some(held) = self.0.get_mut(&stream) {
            held.lagging.remove(&id);
        }
    }

    /// Ends the hold unless another watcher needs it: the stream may have no watchers left.
    pub(super) fn cancelled(&mut self, stream: StreamId, id: WatcherId) {
        self.caught_up(stream, id);
        if self.0.get(&stream).is_some_and(|held| held.lagging.is_empty()) {
            self.end(stream);
        }
    }

    pub(super) fn end(&mut self, stream: StreamId) {
        self.0.remove(&stream);
    }

    /// Ends the holds that are over, and those of streams that have caught up and take events.
    pub(super) fn release(&mut self, ready: &dyn Fn(StreamId) -> bool) {
        self.0.retain(|stream, held| {
            let has_caught_up = held.lagging.is_empty() && ready(*stream);
            !(has_caught_up || held.hold.is_over())
        });
    }

    /// The oldest revision that watchers of the stream can get.
    pub(super) fn oldest(&self, stream: StreamId, compacted: i64) -> i64 {
        self.0.get(&stream).map_or(compacted, |held| held.from.min(compacted))
    }

    /// A hold that protects the events from `revision` on, and its stream.
    pub(super) fn covering(&self, revision: i64) -> Option<(StreamId, Hold)> {
        let found = self.0.iter().find(|(_, held)| held.from <= revision);
        found.map(|(stream, held)| (*stream, held.hold.clone()))
    }
}
