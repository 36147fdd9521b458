//! What the hub (`watch_hub.rs`) has found: events, and the watchers that get them.

use std::collections::{BTreeMap, HashMap};

use metastore_domain::watch::{Share, Spec, WatcherId};
use metastore_domain::{Event, Version};

use super::long_events::LongEvents;

/// To look up the versions of an event takes about as long as to skip 16 events.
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
    /// Divides the watchers, so that those in `starts` get no event from before their start.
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

    /// The most bytes of previous versions in one revision, including large values that are not
    /// read from the store yet.
    pub(super) fn previous_len(&self) -> usize {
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

/// The result of one pass for lagging watchers.
#[derive(Debug, Default)]
pub struct CaughtUp {
    pub(super) events: Vec<Event>,
    pub(super) shares: Vec<Share>,
    /// The last revision that was read.
    pub revision: i64,
    pub long: Option<LongRevision>,
    /// Watchers whose next event is compacted, with the compacted revision. The hub has removed
    /// them.
    pub compacted: Vec<(WatcherId, i64)>,
    /// Watchers that are live with these events.
    pub live: Vec<WatcherId>,
    /// The number of events that were read, and that no watcher needed.
    pub(super) skipped: usize,
    /// Whether another pass may find something at once.
    pub again: bool,
}

/// A revision with too many events for one pass. The caller (`api/worker/watchers/long.rs`) filters
/// and sends them.
#[derive(Debug)]
pub struct LongRevision {
    pub events: LongEvents,
    /// The watchers that need it next. They are in no pass until the caller calls
    /// `WatchHub::passed` or `WatchHub::failed`.
    pub watchers: Vec<(Spec, WatcherId)>,
}

impl CaughtUp {
    /// About the part of the pass, from 0 to 1, that went into events that no watcher needed.
    pub fn skipping_share(&self) -> f64 {
        self.skipped as f64 / (self.skipped + LOOKUP_WEIGHT * self.events.len()).max(1) as f64
    }

    /// The events that were read, for each watcher that wants some.
    pub fn deliveries(&self) -> impl Iterator<Item = Delivery<'_>> {
        self.shares.iter().flat_map(move |share| {
            share.watchers.iter().map(move |(known, watchers)| {
                let indexes = share.events.iter().skip(*known);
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
