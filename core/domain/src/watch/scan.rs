//! Decides how far a scan of the event log goes, and which lagging watchers get each event.
//!
//! A scan consists of *passes*, each of which reads the next few revisions. Watchers with the same
//! range and filters form a *group*, and the events of a pass for one group are its *share*.

use std::collections::{BTreeMap, HashMap};

use super::registry::Registry;
use super::spec::{GroupId, Spec, WatcherId};
use crate::effects::Event;

/// The position of a scan, and the revision up to which it reads.
///
/// A scan only moves forward. A watcher joins when the scan reaches the watcher's next revision. A
/// watcher that needs an earlier revision waits for the next scan: if the scan went back for each
/// new watcher, the other watchers would starve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scan {
    /// The first revision that has not been read.
    pub next: i64,
    /// The store's newest revision when the scan began or was last extended.
    goal: i64,
    /// The number of revisions that remained to be read at that time.
    distance: i64,
}

impl Scan {
    pub fn new(next: i64, newest: i64) -> Self {
        Self { next, goal: newest, distance: newest - next + 1 }
    }

    /// The scan after a pass has read up to `reached`, or `None` if the scan is over. At its goal,
    /// the scan is extended to the `newest` revision if the new distance is at most half of the
    /// previous one. A scan therefore ends even if writes outpace it.
    pub fn after(self, reached: i64, newest: i64) -> Option<Self> {
        if reached < self.goal {
            return Some(Self { next: reached + 1, ..self });
        }
        let extended = Self::new(reached + 1, newest);
        let has_more = extended.distance > 0;
        let is_catching_up = extended.distance <= self.distance / 2;
        (has_more && is_catching_up).then_some(extended)
    }
}

/// The events of one pass for a group of watchers.
#[derive(Debug)]
pub struct Share {
    pub spec: Spec,
    /// Indexes into the events of the pass.
    pub events: Vec<usize>,
    /// The watchers, keyed by the number of leading `events` that they skip because those precede
    /// their next revision. Each watcher gets at least one event.
    pub watchers: BTreeMap<usize, Vec<WatcherId>>,
}

/// Finds the watchers of the events of one pass. It looks only at groups that have an event, and at
/// their watchers only once.
pub struct Sharing<'r> {
    registry: &'r Registry,
    /// The revision that a watcher needs next; `None` if it takes no part in the pass.
    next_of: &'r dyn Fn(WatcherId) -> Option<i64>,
    /// Caches the result of `participants_of` for each group.
    participants: HashMap<GroupId, Vec<Participant>>,
    /// A buffer that `groups` reuses.
    found: Vec<GroupId>,
}

/// A watcher that takes part in a pass. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Participant {
    next_revision: i64,
    watcher: WatcherId,
}

/// The events that one group gets, before they are divided among its watchers.
struct GroupEvents<'r> {
    group: GroupId,
    spec: &'r Spec,
    /// Indexes into the events of the pass.
    indexes: Vec<usize>,
}

impl std::fmt::Debug for Sharing<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sharing")
    }
}

impl<'r> Sharing<'r> {
    pub fn new(registry: &'r Registry, next_of: &'r dyn Fn(WatcherId) -> Option<i64>) -> Self {
        Self { registry, next_of, participants: HashMap::new(), found: Vec::new() }
    }

    /// The groups with a watcher that needs the changes of `key` at `revision`. Their filters are
    /// not applied.
    pub fn groups(
        &mut self,
        key: &[u8],
        revision: i64,
    ) -> impl Iterator<Item = (GroupId, &'r Spec)> {
        let Self { registry, next_of, participants, found } = self;
        let registry = *registry;
        registry.find(key, found);
        found.retain(|group| {
            let sorted = participants
                .entry(*group)
                .or_insert_with(|| participants_of(registry, *group, *next_of));
            sorted.first().is_some_and(|earliest| earliest.next_revision <= revision)
        });
        found.iter().filter_map(move |group| Some((*group, registry.spec(*group)?)))
    }

    /// Divides the events among the groups. The shares are ordered by their oldest event, so that a
    /// stream with room for only some shares does not skip the same watcher each time.
    pub fn shares(mut self, events: &[Event]) -> Vec<Share> {
        let by_group = self.events_by_group(events);
        by_group.into_iter().map(|selected| self.share_of(selected, events)).collect()
    }

    /// The groups that get an event, in the order of their first event.
    fn events_by_group(&mut self, events: &[Event]) -> Vec<GroupEvents<'r>> {
        let mut by_group: Vec<GroupEvents<'r>> = Vec::new();
        let mut position_of = HashMap::new();
        for (index, event) in events.iter().enumerate() {
            let groups = self.groups(&event.key, event.at.main);
            for (group, spec) in groups.filter(|(_, spec)| spec.wants(event.is_delete())) {
                // A new group gets the position after the end, so `get_mut` fails and it is pushed.
                let position = *position_of.entry(group).or_insert(by_group.len());
                match by_group.get_mut(position) {
                    Some(selected) => selected.indexes.push(index),
                    None => by_group.push(GroupEvents { group, spec, indexes: vec![index] }),
                }
            }
        }
        by_group
    }

    fn share_of(&mut self, selected: GroupEvents<'_>, events: &[Event]) -> Share {
        let GroupEvents { group, spec, indexes } = selected;
        let participants = self.participants.remove(&group).unwrap_or_default();
        let mut watchers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for Participant { next_revision, watcher } in participants {
            let skipped = indexes.partition_point(|index| {
                events.get(*index).is_some_and(|event| event.at.main < next_revision)
            });
            if skipped < indexes.len() {
                watchers.entry(skipped).or_default().push(watcher);
            }
        }
        Share { spec: spec.clone(), events: indexes, watchers }
    }
}

/// The watchers of a group that take part in the pass, sorted by their next revision.
fn participants_of(
    registry: &Registry,
    group: GroupId,
    next_of: &dyn Fn(WatcherId) -> Option<i64>,
) -> Vec<Participant> {
    let mut participants = Vec::new();
    for watcher in registry.watchers(group) {
        if let Some(next_revision) = next_of(watcher) {
            participants.push(Participant { next_revision, watcher });
        }
    }
    participants.sort_unstable();
    participants
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_follows_new_revisions_only_while_it_gains_on_them() {
        let scan = Scan::new(1, 100);
        assert_eq!(scan.after(40, 900).map(|it| it.next), Some(41));
        assert_eq!(scan.after(100, 100), None);
        assert_eq!(scan.after(100, 150), Some(Scan::new(101, 150)));
        assert_eq!(scan.after(100, 151), None);
    }
}
