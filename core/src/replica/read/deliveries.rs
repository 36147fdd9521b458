//! The results of the watch hub (`watch_hub.rs`): events, and the watchers that get them. A *live*
//! watcher gets events from memory. A *lagging* watcher gets them from the event log in the store,
//! which the hub reads in *passes* of limited size.

use std::collections::{BTreeMap, HashMap};

use metastore_domain::watch::{Share, Spec, WatcherId};
use metastore_domain::{Event, Version};

use super::long_events::LongEvents;

/// Looking up the versions of one event takes about as long as skipping 16 events.
const LOOKUP_WEIGHT: usize = 16;

/// Events for watchers with the same range and filters.
#[derive(Debug)]
pub struct Delivery<'e> {
    pub spec: Spec,
    pub watchers: Vec<WatcherId>,
    /// In order; never empty.
    pub events: Vec<&'e Event>,
    /// With these events the watchers have everything up to this revision.
    pub revision: i64,
}

impl Delivery<'_> {
    /// Splits this delivery into several, so that no watcher gets an event from before its start
    /// revision. A watcher that is not in `starts` gets all events.
    pub(super) fn split_by_start(&self, starts: &HashMap<WatcherId, i64>) -> Vec<Self> {
        let mut by_skipped: BTreeMap<usize, Vec<WatcherId>> = BTreeMap::new();
        for id in &self.watchers {
            let skipped = match starts.get(id) {
                Some(start) => self.events.partition_point(|event| event.at.main < *start),
                None => 0,
            };
            by_skipped.entry(skipped).or_default().push(*id);
        }
        let delivery = |(skipped, watchers)| {
            let events = self.events.get(skipped..).filter(|events| !events.is_empty())?.to_vec();
            Some(Self { spec: self.spec.clone(), watchers, events, revision: self.revision })
        };
        by_skipped.into_iter().filter_map(delivery).collect()
    }

    /// Adds up the sizes of the previous versions for each revision, and returns the largest sum.
    /// The sizes include large values that are not read from the store yet.
    pub(super) fn largest_previous_len(&self) -> usize {
        if !self.spec.prev_kv {
            return 0;
        }
        let len = |events: &[&Event]| {
            let previous = events.iter().filter_map(|event| event.previous.as_ref());
            previous.map(Version::whole_len).sum()
        };
        let revisions = self.events.chunk_by(|one, next| one.at.main == next.at.main);
        revisions.map(len).max().unwrap_or_default()
    }
}

/// A revision with too many events for one pass. The caller (`api/worker/watchers/long.rs`) filters
/// and sends them.
#[derive(Debug)]
pub struct LongRevision {
    pub events: LongEvents,
    /// The watchers that need this revision next. They take part in no pass until the caller calls
    /// `WatchHub::long_revision_sent` or `WatchHub::long_revision_failed`.
    pub watchers: Vec<(Spec, WatcherId)>,
}

/// The result of one pass for lagging watchers.
#[derive(Debug, Default)]
pub struct CaughtUp {
    pub(super) events: Vec<Event>,
    /// Which of the `events` go to which watchers.
    pub(super) shares: Vec<Share>,
    /// The last revision that was read.
    pub revision: i64,
    /// Set if the pass has met a revision that is too large for one pass.
    pub long: Option<LongRevision>,
    /// Watchers whose next event is compacted, with the compacted revision. The hub has removed
    /// them.
    pub compacted: Vec<(WatcherId, i64)>,
    /// Watchers that have caught up with these events, and are live again.
    pub live: Vec<WatcherId>,
    /// The number of events that were read, and that no watcher needed.
    pub(super) skipped: usize,
    /// Whether another pass may find something at once.
    pub again: bool,
}

impl CaughtUp {
    /// Estimates the fraction of the pass's time, from 0 to 1, that was spent on events that no
    /// watcher needed.
    pub fn skipping_share(&self) -> f64 {
        self.skipped as f64 / (self.skipped + LOOKUP_WEIGHT * self.events.len()).max(1) as f64
    }

    /// The events that were read, for each watcher that wants some.
    pub fn deliveries(&self) -> impl Iterator<Item = Delivery<'_>> {
        self.shares.iter().flat_map(move |share| {
            share.watchers.iter().map(move |(already_received, watchers)| {
                let indexes = share.events.iter().skip(*already_received);
                Delivery {
                    spec: share.spec.clone(),
                    watchers: watchers.clone(),
                    events: indexes.filter_map(|index| self.events.get(*index)).collect(),
                    revision: self.revision,
                }
            })
        })
    }
}
