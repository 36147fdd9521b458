//! Maps the watch ids of a stream, which its client uses, to the watchers of the worker.

use std::collections::BTreeMap;

use metastore_domain::watch::WatcherId;

use crate::api::worker::state::Worker;

/// The ids of ended watchers are removed only if a stream has more ids than this.
const TIDY_MIN: usize = 256;

/// The watchers of a stream, by the client's ids.
#[derive(Debug, Default)]
pub(super) struct Ids {
    /// May still contain watchers that the server has ended.
    pub known: BTreeMap<i64, WatcherId>,
    /// The next id to try for a watcher whose client has not chosen one.
    next: i64,
    /// When `known` has more ids than this, the ids of ended watchers are removed.
    tidy_at: usize,
}

impl Ids {
    /// Removes the ids of watchers that the server has ended, each time that the number of all ids
    /// has doubled.
    pub(super) fn tidy(&mut self, worker: &Worker) {
        if self.known.len() > self.tidy_at.max(TIDY_MIN) {
            self.known.retain(|_, watcher| !worker.watching.is_gone(*watcher));
            self.tidy_at = 2 * self.known.len();
        }
    }

    /// Returns the id for a new watcher: `chosen`, or the next free id if `chosen` is 0. Returns
    /// `None` if the chosen id is in use.
    pub(super) fn assign(&mut self, chosen: i64, worker: &Worker) -> Option<i64> {
        if chosen != 0 {
            let taken = self.known.get(&chosen).is_some_and(|it| !worker.watching.is_gone(*it));
            return (!taken).then_some(chosen);
        }
        while self.known.contains_key(&self.next) {
            self.next += 1;
        }
        let id = self.next;
        self.next += 1;
        Some(id)
    }
}
