//! Tracks which watchers must have their rights checked again after a change of users or roles.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use metastore_domain::auth::{Caller, Tables};
use metastore_domain::watch::WatcherId;

#[derive(Debug, Default)]
pub(super) struct WatchRights {
    /// The watchers, by the name of their user. The name is empty for a watcher without a user.
    watchers: HashMap<Arc<str>, BTreeSet<WatcherId>>,
    /// The users and roles at the last check. All watchers with an id up to `checked_until` have
    /// the rights that they need under these tables.
    checked: Arc<Tables>,
    checked_until: u64,
    /// The highest watcher id so far.
    newest: u64,
}

fn user_name(caller: &Caller) -> Arc<str> {
    match caller {
        Caller::User { name, .. } => Arc::clone(name),
        Caller::Member | Caller::Anonymous => Arc::default(),
    }
}

impl WatchRights {
    /// Registers a watcher. Each id must be higher than the ids before it.
    pub(super) fn add(&mut self, caller: &Caller, id: WatcherId) {
        self.watchers.entry(user_name(caller)).or_default().insert(id);
        self.newest = id.0;
    }

    pub(super) fn remove(&mut self, caller: &Caller, id: WatcherId) {
        let name = user_name(caller);
        let Some(ids) = self.watchers.get_mut(&name) else { return };
        ids.remove(&id);
        if ids.is_empty() {
            self.watchers.remove(&name);
        }
    }

    /// Returns the watchers that the caller must check against `tables`, in ascending order, and
    /// counts them as checked. If no user or role has changed since the last call, there are none.
    /// Otherwise they are the watchers of the changed users, and all watchers that were added since
    /// the last change.
    pub(super) fn take_due(&mut self, tables: &Arc<Tables>) -> Vec<WatcherId> {
        let mut due = Vec::new();
        if tables.switch().changes == self.checked.switch().changes {
            return due;
        }
        for (name, ids) in &self.watchers {
            let skipped_until =
                if tables.is_same_for(name, &self.checked) { self.checked_until } else { 0 };
            due.extend(ids.range(WatcherId(skipped_until + 1)..).copied());
        }
        self.checked = Arc::clone(tables);
        self.checked_until = self.newest;
        due.sort_unstable();
        due
    }
}

#[cfg(test)]
mod tests {
    use metastore_domain::auth::{Row, Switch};

    use super::*;

    #[test]
    fn a_change_that_concerns_no_watcher_checks_only_new_watchers() {
        let tables = |changes, is_enabled| {
            let switch = Switch { changes, is_enabled, ..Switch::default() };
            Arc::new(Tables::restore(&[Row::Switch(switch)]))
        };
        let mut rights = WatchRights::default();
        let [first, second] = [1, 2].map(WatcherId);
        rights.add(&Caller::Anonymous, first);
        assert_eq!(rights.take_due(&tables(1, false)), [first]);
        rights.add(&Caller::Anonymous, second);
        assert_eq!(rights.take_due(&tables(1, false)), []);
        assert_eq!(rights.take_due(&tables(2, false)), [second]);
        assert_eq!(rights.take_due(&tables(3, false)), []);
        assert_eq!(rights.take_due(&tables(4, true)), [first, second]);
    }
}
