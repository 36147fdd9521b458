//! Protects history from compaction for watchers that lag because of a large delete.
//!
//! Such watchers were up to date, and lag only because the delete has more events than can be sent
//! at once. A compaction often follows a large delete, and must not cancel them. So their stream
//! gets a [`Hold`], a guard that keeps compacted events readable. The hold belongs to the whole
//! stream, because its other watchers wait behind the same events. It ends when the stream has
//! caught up, or when the reclaiming of disk space stops waiting for it (`store/kept.rs`).

use std::collections::{BTreeMap, BTreeSet};

use metastore_domain::Event;
use metastore_domain::watch::{StreamId, WatcherId};

use crate::replica::outputs::Hold;

/// A delete is large if its keys and previous values take this many bytes. Its events alone may
/// then fill a stream's buffer.
const LARGE_BYTES: usize = 1 << 20;

/// Whether these events, which are in memory, count as a large delete.
pub(super) fn is_large_delete(events: &[Event]) -> bool {
    let deletes = events.iter().filter(|event| event.is_delete());
    let previous_len = |event: &Event| event.previous.as_ref().map_or(0, |it| it.whole_len());
    deletes.map(|event| event.key.len() + previous_len(event)).sum::<usize>() >= LARGE_BYTES
}

/// At most one hold for each stream.
#[derive(Debug, Default)]
pub(super) struct WatchHolds(BTreeMap<StreamId, HeldStream>);

/// A stream whose history is protected.
#[derive(Debug)]
struct HeldStream {
    hold: Hold,
    /// The oldest revision that is held.
    from: i64,
    /// The watchers that have fallen behind during the hold, and have not caught up.
    lagging: BTreeSet<WatcherId>,
}

impl WatchHolds {
    /// Holds the events from the revision `from` on, unless an earlier hold of the stream lasts.
    pub(super) fn begin(&mut self, stream: StreamId, hold: &Hold, from: i64) {
        // A hold cannot protect what was already compacted when it was created.
        let from = from.max(hold.compacted());
        let new = || HeldStream { hold: hold.clone(), from, lagging: BTreeSet::new() };
        let state = self.0.entry(stream).or_insert_with(new);
        if state.hold.is_over() {
            state.hold = hold.clone();
            state.from = from;
        }
    }

    pub(super) fn record_lagging(&mut self, stream: StreamId, id: WatcherId) {
        if let Some(state) = self.0.get_mut(&stream) {
            state.lagging.insert(id);
        }
    }

    pub(super) fn record_caught_up(&mut self, stream: StreamId, id: WatcherId) {
        if let Some(state) = self.0.get_mut(&stream) {
            state.lagging.remove(&id);
        }
    }

    /// Forgets a cancelled watcher, and ends the stream's hold if no other watcher of the stream
    /// lags. This does not wait for [`Self::release_finished`], because the stream may have no
    /// watchers left.
    pub(super) fn remove_watcher(&mut self, stream: StreamId, id: WatcherId) {
        self.record_caught_up(stream, id);
        if self.0.get(&stream).is_some_and(|state| state.lagging.is_empty()) {
            self.end(stream);
        }
    }

    pub(super) fn end(&mut self, stream: StreamId) {
        self.0.remove(&stream);
    }

    /// Ends each hold that has expired, or whose stream has caught up. A stream has caught up if
    /// none of its watchers lags and it is `ready` to take more events.
    pub(super) fn release_finished(&mut self, ready: &dyn Fn(StreamId) -> bool) {
        self.0.retain(|stream, state| {
            let has_caught_up = state.lagging.is_empty() && ready(*stream);
            !(has_caught_up || state.hold.is_over())
        });
    }

    /// The oldest revision that watchers of the stream can get.
    pub(super) fn oldest_readable(&self, stream: StreamId, compacted: i64) -> i64 {
        self.0.get(&stream).map_or(compacted, |state| state.from.min(compacted))
    }

    /// Finds a hold that protects the events from `revision` on, and returns it with its stream.
    pub(super) fn covering(&self, revision: i64) -> Option<(StreamId, Hold)> {
        let found = self.0.iter().find(|(_, state)| state.from <= revision);
        found.map(|(stream, state)| (*stream, state.hold.clone()))
    }
}
