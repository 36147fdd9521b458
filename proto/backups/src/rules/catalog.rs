//! The catalog, which contains the names of the stored objects of one cluster.
//!
//! The objects are backups, log segments, and *heartbeats*, which state that there was no write
//! between an entry and a time. Each belongs to a *timeline*, one history of the cluster.
//!
//! Two other files compute from the catalog which moments can be restored. Segments may overlap, so
//! `chain.rs` first selects a sequence of them for each timeline. `stretch.rs` then divides that
//! sequence where segments are missing.

use super::links::Links;
use crate::format::names::{BackupName, Heartbeat, Id, SegmentName};

/// The names of a cluster's objects, from one listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    backups: Vec<BackupName>,
    /// The segments, sorted by timeline and last index. [`Links`] is a compressed list of them.
    pub(super) segments: Links,
    heartbeats: Vec<Heartbeat>,
}

impl Catalog {
    pub(crate) fn new(mut backups: Vec<BackupName>, segments: Links) -> Self {
        backups.sort_unstable();
        Self { backups, segments, heartbeats: Vec::new() }
    }

    #[must_use]
    pub fn with_heartbeats(mut self, mut heartbeats: Vec<Heartbeat>) -> Self {
        heartbeats.sort_unstable();
        self.heartbeats = heartbeats;
        self
    }

    /// Keeps only the backups for which `keeps` returns true.
    #[must_use]
    pub fn filter_backups(mut self, keeps: impl Fn(&BackupName) -> bool) -> Self {
        self.backups.retain(keeps);
        self
    }

    /// Keeps only the segments for which `keeps` returns true.
    #[must_use]
    pub(crate) fn filter_segments(mut self, keeps: impl Fn(&SegmentName) -> bool) -> Self {
        self.segments = self.segments.filter(|link| keeps(&link.segment));
        self
    }

    /// The heartbeats, sorted by timeline, index and time.
    pub fn heartbeats(&self) -> &[Heartbeat] {
        &self.heartbeats
    }

    /// The backups, sorted by timeline and index. The last one is the newest.
    pub fn backups(&self) -> &[BackupName] {
        &self.backups
    }

    /// The segments, sorted by timeline and last index.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = SegmentName> {
        self.segments.iter().map(|link| link.segment)
    }

    /// The backups of each timeline, from the oldest timeline on.
    pub(super) fn timelines(&self) -> impl DoubleEndedIterator<Item = &[BackupName]> {
        self.backups.chunk_by(|a, b| a.timeline == b.timeline)
    }

    /// Finds the newest timeline after `timeline` that has segments or heartbeats but no backup.
    /// Returns its id and the time of its latest object.
    pub(super) fn orphan_after(&self, timeline: Id) -> Option<(Id, i64)> {
        let segments = self.segments.iter().map(|link| (link.segment.timeline, link.latest_ms()));
        let all = segments.chain(self.heartbeats.iter().map(|it| (it.timeline, it.until_ms)));
        let has_backup = |id: Id| self.backups.binary_search_by_key(&id, |it| it.timeline).is_ok();
        all.filter(|(id, _)| *id > timeline && !has_backup(*id)).max()
    }

    pub(super) fn segments_of(&self, timeline: Id) -> Links {
        let start = self.segments.partition_point(|link| link.segment.timeline < timeline);
        let end = self.segments.partition_point(|link| link.segment.timeline <= timeline);
        self.segments.slice(start..end)
    }
}
