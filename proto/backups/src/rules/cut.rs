//! Translates the time of a point-in-time recovery into the last log entry to apply: the *cut*.
//!
//! The log is ordered by index, and its times may be wrong. Each write has a time by the leader's
//! clock and by the object store's clock. The log can be cut between two writes if the first is
//! certainly not later than the target time, and the second certainly is later. Otherwise the cut
//! is uncertain, and the operator must choose a revision.
//!
//! The search covers one *stretch*: a backup and the segments (*links*) that follow it without a
//! gap. It begins with the *labels*, which are the times in the names of objects. A *place* is a
//! link at which the labels pass the target time. There are several places if a clock was set back,
//! which is called a *step*. The entries around each place then decide.

use super::catalog::{Catalog, Stretch};
use super::labels::{END, Label, Labels};
use super::links::{Link, Links};
use crate::clock::{CLOCK_TOLERANCE_MS, Reading, STEP_BACK_MS};
use crate::error::Result;
use crate::format::documents::Manifest;
use crate::format::names::BackupName;
use crate::format::segment::{Entry, Position};

/// With more places than this in a stretch, none is examined, and the cut is uncertain.
const PLACES_MAX: usize = 16;
/// At most this many segments are read in each direction from a place.
const SEGMENTS_MAX: usize = 64;

/// Reads the objects of a catalog.
pub(crate) trait Contents {
    fn manifest(&self, name: &BackupName) -> Result<Manifest>;
    /// All entries of the link's segment.
    fn entries(&self, link: &Link) -> Result<Vec<Entry>>;
    /// The current time, by this host's or the object store's clock, whichever is later.
    fn now_ms(&self) -> i64;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// The entry at `position` is the last one to apply.
    At { position: Position, revision: i64 },
    /// The operator chooses. There is at least one choice, and the first one is the likeliest.
    Uncertain { cause: Uncertainty, choices: Vec<Choice> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Uncertainty {
    /// The writes around the target have no time.
    NoTime,
    /// The leader's and the object store's clocks differed by this many milliseconds.
    Skew(i64),
    /// A clock was set back, so the target time may have occurred twice.
    WentBack,
}

/// A revision that the time may mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub revision: i64,
    pub basis: Basis,
}

impl Choice {
    fn new(revision: i64, basis: Basis) -> Self {
        Self { revision, basis }
    }
}

/// How a choice was derived: by one of the two clocks, by the clock as it was before or after a
/// step, or as a lower or an upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    LeadersClock,
    StoresClock,
    BeforeStep,
    AfterStep,
    AtLeast,
    AtMost,
}

/// A write, or the backup at the start of the stretch.
#[derive(Clone, Copy)]
struct Write {
    position: Position,
    /// The write's revision or, if that is not known, the last known one. A member knows revisions
    /// only from the time at which it began to keep the log.
    revision: i64,
    is_revision_known: bool,
    /// The time by the leader's clock, with the skew of the object store's clock.
    time: Option<Reading>,
    /// The write was certainly made by this time.
    latest_ms: i64,
}

impl Write {
    fn is_after(&self, target_ms: i64) -> bool {
        self.time.is_some_and(|time| time.earliest_ms() > target_ms)
    }

    fn label(&self) -> Label {
        let Self { position: Position { index, .. }, revision, time, latest_ms, .. } = *self;
        Label { index, revision, earliest_ms: time.map_or(0, Reading::earliest_ms), latest_ms }
    }

    fn as_next(&self) -> NextWrite {
        let Label { index, earliest_ms, .. } = self.label();
        NextWrite { index, earliest_ms }
    }
}

/// The first write after a cut, which proves that the target time has passed. If the stretch has no
/// such write but is known to be complete up to the target, `index` is [`END`].
#[derive(Clone, Copy)]
struct NextWrite {
    index: u64,
    earliest_ms: i64,
}

/// Returns the cuts for the time `target_ms` in a stretch. There is no cut if the time is outside
/// the stretch, and there may be several if a clock went back.
pub(super) fn cuts(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    target_ms: i64,
    contents: &dyn Contents,
) -> Result<Vec<Cut>> {
    let places = places(&stretch.links, target_ms);
    let search = Search::new(catalog, stretch, target_ms, contents);
    let search = Search { has_one_place: places.len() == 1, ..search };
    if places.len() > PLACES_MAX {
        return Ok(vec![search.cut_anywhere(Uncertainty::WentBack)]);
    }
    let mut found = Vec::new();
    for place in places {
        if let Some(cut) = search.cut_around(place)? {
            found.push(cut);
        }
    }

    // If the cluster was idle after a step, only heartbeats show that the time occurred again.
    if let Some(Label { revision, .. }) = search.labels.returned_to(target_ms)
        && found.iter().all(|cut| cut.revision() < revision)
    {
        found.push(went_back(vec![Choice::new(revision, Basis::AfterStep)]));
    }
    if found.len() > 1 {
        // Each side of the step has its own cut, so only the likeliest choice of each is kept.
        for cut in &mut found {
            if let Cut::Uncertain { cause: Uncertainty::WentBack, choices } = cut {
                choices.truncate(1);
            }
        }
    }
    Ok(found)
}

/// The fallback for a time that [`cuts`] has found in no stretch. If the last segment has uncertain
/// times, its writes may be later than its name says, so they are examined.
pub(super) fn cut_at_end(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    target_ms: i64,
    contents: &dyn Contents,
) -> Result<Option<Cut>> {
    // A `first_ms` of 0 marks a segment with uncertain times.
    if stretch.links.last().is_none_or(|it| it.segment.first_ms != 0) {
        return Ok(None);
    }
    let search = Search::new(catalog, stretch, target_ms, contents);
    if search.is_too_early() {
        return Ok(None);
    }
    let cut = search.search_backwards(stretch.links.len(), Vec::new(), None)?;
    Ok(cut.filter(|it| !matches!(it, Cut::Uncertain { cause: Uncertainty::NoTime, .. })))
}

impl Cut {
    fn revision(&self) -> i64 {
        match self {
            Self::At { revision, .. } => *revision,
            Self::Uncertain { choices, .. } => choices.first().map_or(0, |it| it.revision),
        }
    }
}

fn went_back(choices: Vec<Choice>) -> Cut {
    Cut::Uncertain { cause: Uncertainty::WentBack, choices }
}

/// Returns the positions of the links at which the labels pass `target_ms`. The position
/// `links.len()` means that the labels end before that time.
fn places(links: &Links, target_ms: i64) -> Vec<usize> {
    let mut places = Vec::new();
    let mut is_before = true;
    for (link_at, Link { segment, .. }) in links.iter().enumerate() {
        if is_before && segment.until_ms > target_ms {
            places.push(link_at);
            is_before = false;
        }
        // A label that is clearly before the target lets the labels pass the target again.
        if target_ms.saturating_sub(segment.until_ms) > STEP_BACK_MS {
            is_before = true;
        }
    }
    if is_before {
        places.push(links.len());
    }
    places
}

/// The search for one target time, `target_ms`, in one stretch.
struct Search<'a> {
    stretch: &'a Stretch<'a>,
    target_ms: i64,
    contents: &'a dyn Contents,
    labels: Labels,
    /// The earliest time of the first backup.
    start_ms: i64,
    /// Whether [`places`] has found exactly one place.
    has_one_place: bool,
}

impl<'a> Search<'a> {
    fn new(
        catalog: &Catalog,
        stretch: &'a Stretch<'a>,
        target_ms: i64,
        contents: &'a dyn Contents,
    ) -> Self {
        // The name of a backup contains only one clock's time, and its manifest contains both. The
        // manifest is not fetched for a stretch without a log.
        let has_log = stretch.links.get(0).is_some();
        let manifest = if has_log { contents.manifest(&stretch.first).ok() } else { None };
        let start_ms = manifest.map_or(stretch.first.unix_ms, |it| it.time().earliest_ms());
        let fetch_latest_ms = |name: &BackupName| {
            contents.manifest(name).map_or(name.unix_ms, |it| it.time().latest_ms())
        };
        // Labels in the future reveal a wrong clock. But if the target itself is in the future,
        // this host's clock disagrees with the operator's, and the current time is ignored.
        let host_ms = contents.now_ms();
        let now_ms = if target_ms - host_ms <= STEP_BACK_MS { host_ms } else { i64::MAX };
        let labels = Labels::of(catalog, stretch, start_ms, now_ms, &fetch_latest_ms);
        Self { stretch, target_ms, contents, labels, start_ms, has_one_place: false }
    }

    /// Finds the cut near a place. It reads forwards to the first write that is certainly after the
    /// target, and then searches backwards from that write.
    fn cut_around(&self, place: usize) -> Result<Option<Cut>> {
        let Self { stretch, target_ms, .. } = *self;
        if place == 0 && self.is_too_early() {
            return Ok(None);
        }

        for (link_at, link) in
            (place..).zip(stretch.links.slice(place..place + SEGMENTS_MAX).iter())
        {
            // The name shows that the whole segment is after the target. It is not read, so it may
            // be damaged.
            if link.segment.first_ms > target_ms {
                let next = NextWrite {
                    index: self.first_index(link_at),
                    earliest_ms: link.segment.first_ms,
                };
                return self.search_backwards(link_at, Vec::new(), Some(next));
            }
            let mut writes = self.read_writes(link_at)?;
            let Some(later) = writes.iter().position(|it| it.is_after(target_ms)) else { continue };
            let rest = writes.split_off(later);
            let cut = self.search_backwards(link_at, writes, rest.first().map(Write::as_next))?;

            // If a subsequent write is dated well before the target, a clock went back.
            let is_earlier = |it: &&Write| target_ms.saturating_sub(it.latest_ms) > STEP_BACK_MS;
            let Some(earlier) = rest.iter().rfind(is_earlier) else { return Ok(cut) };
            let mut choices = vec![Choice::new(earlier.revision, Basis::AfterStep)];
            if let Some(cut) = cut {
                choices.push(Choice::new(cut.revision(), Basis::BeforeStep));
            }
            return Ok(Some(went_back(choices)));
        }

        let end = stretch.links.len();
        if end - place > SEGMENTS_MAX {
            return Ok(Some(self.cut_anywhere(Uncertainty::NoTime)));
        }
        let next = self.complete_ms()?.map(|earliest_ms| NextWrite { index: END, earliest_ms });
        // While a clock is behind, the last segments have later writes than their labels say. If
        // the labels pass the time at an earlier place, the search from there finds those writes.
        let may_hide_later_write = stretch.written_ms > target_ms
            && (place < end || self.has_one_place)
            && !self.is_too_early();
        if next.is_some() || may_hide_later_write {
            self.search_backwards(end, Vec::new(), next)
        } else {
            Ok(None)
        }
    }

    /// Whether the target is before the first backup of the stretch.
    fn is_too_early(&self) -> bool {
        self.start_ms.saturating_sub(self.target_ms) > CLOCK_TOLERANCE_MS
    }

    /// Returns an uncertain cut whose only bounds are the two ends of the stretch.
    fn cut_anywhere(&self, cause: Uncertainty) -> Cut {
        let first = self.stretch.first.revision;
        let last = self.stretch.span().last_revision;
        let choices = vec![Choice::new(first, Basis::AtLeast), Choice::new(last, Basis::AtMost)];
        Cut::Uncertain { cause, choices }
    }

    /// Returns the earliest time, at or after the target, up to which the stretch is known to
    /// contain all writes. Returns `None` if writes before the target may be missing.
    fn complete_ms(&self) -> Result<Option<i64>> {
        let Self { stretch, target_ms, contents, .. } = *self;
        if target_ms <= stretch.complete_ms {
            let labels = self.labels.times_from(stretch.last_index()).filter(|it| *it >= target_ms);
            return Ok(labels.min().or(Some(stretch.complete_ms)));
        }
        let Some(witness) = stretch.witness.filter(|it| target_ms <= it.unix_ms) else {
            return Ok(None);
        };
        // The witness is a backup with the same keys as the end of the stretch. If it begins the
        // next stretch, its own time belongs to that stretch. Without a log, users and roles must
        // also be equal in both backups.
        let is_witness_in_stretch = witness.index == stretch.last_index();
        let manifest = contents.manifest(&witness)?;
        let users = |it: &Manifest| (it.auth_changes, it.auth_checksum);
        if !is_witness_in_stretch
            && stretch.links.is_empty()
            && users(&contents.manifest(&stretch.first)?) != users(&manifest)
        {
            return Ok(None);
        }
        let witness_ms = manifest.time().earliest_ms();
        let is_covered =
            if is_witness_in_stretch { target_ms <= witness_ms } else { target_ms < witness_ms };
        Ok(is_covered.then_some(witness_ms))
    }

    /// Searches backwards for the last write that is certainly not after the target. The search
    /// begins with `writes`, which are the first writes of link `link_at`. It may go far back,
    /// because the labels of segments are too early while a clock is behind.
    ///
    /// `next` is the write that follows `writes`. If it is `None`, a certain cut requires that the
    /// search itself finds a write after the target.
    fn search_backwards(
        &self,
        link_at: usize,
        mut writes: Vec<Write>,
        mut next: Option<NextWrite>,
    ) -> Result<Option<Cut>> {
        // The last write that may be on either side of the target.
        let mut uncertain = None;
        let mut has_found_later_write = false;
        // Each step reads what precedes this link: the previous link, or the backup before link 0.
        let mut searched_links = (0..=link_at).rev().take(SEGMENTS_MAX);
        loop {
            while let Some(write) = writes.pop() {
                if write.is_after(self.target_ms) {
                    uncertain = None;
                    has_found_later_write = true;
                    next = Some(write.as_next());
                } else if write.latest_ms > self.target_ms {
                    uncertain.get_or_insert(write);
                } else if let Some(last) = uncertain {
                    return self.uncertain_cut(Some(write), last).map(Some);
                } else {
                    return Ok(next.map(|next| self.cut_between(&writes, write, next)));
                }
            }
            writes = match searched_links.next() {
                Some(0) => vec![self.first_backup_as_write()?],
                Some(link) => self.read_writes(link - 1)?,
                None => break,
            };
        }
        // No write is certainly before the target. Uncertain writes still yield a cut, unless the
        // last of them has no time and the search has found a write after the target.
        match uncertain {
            Some(last) if !has_found_later_write || last.time.is_some() => {
                self.uncertain_cut(None, last).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Returns the cut between `write` and `next`. It is uncertain if a clock went back before
    /// `write` or after `next`. `earlier` are the writes before `write` in its segment.
    fn cut_between(&self, earlier: &[Write], write: Write, next: NextWrite) -> Cut {
        let Write { position, revision, latest_ms, .. } = write;
        if let Some(back) = self.labels.earlier_after(next.index, revision, next.earliest_ms) {
            return went_back(vec![
                Choice::new(revision, Basis::BeforeStep),
                Choice::new(back, Basis::AtMost),
            ]);
        }

        let before =
            earlier.iter().map(Write::label).chain(self.labels.highest_before(position.index));
        let highest = before.max_by_key(|it| it.earliest_ms);
        let Some(high) = highest.filter(|it| it.earliest_ms - latest_ms > STEP_BACK_MS) else {
            return Cut::At { position, revision };
        };

        // The clock went back before `write`. The cut is still certain if a later label shows that
        // the clock had caught up again by the target time.
        let backups = self.stretch.backups.iter().filter(|it| it.index >= position.index);
        let mut later = self.labels.times_from(position.index).chain(backups.map(|it| it.unix_ms));
        if later.any(|it| (high.earliest_ms..=self.target_ms).contains(&it)) {
            return Cut::At { position, revision };
        }
        went_back(vec![
            Choice::new(revision, Basis::AfterStep),
            Choice::new(high.revision, Basis::AtLeast),
        ])
    }

    /// Builds the uncertain cut for the case that the writes after `certain`, up to `last`, may be
    /// on either side of the target.
    fn uncertain_cut(&self, certain: Option<Write>, last: Write) -> Result<Cut> {
        let Some(time) = last.time else {
            let from = certain.map_or(self.stretch.first.revision, |it| it.revision);
            let to =
                if last.is_revision_known { last.revision } else { self.revision_at_most(last) };
            let choices = vec![Choice::new(from, Basis::AtLeast), Choice::new(to, Basis::AtMost)];
            return Ok(Cut::Uncertain { cause: Uncertainty::NoTime, choices });
        };

        let first_index = certain.map_or(0, |it| it.position.index);
        let by_leader =
            self.revision_by_clock(first_index, last.position.index, |it| it.unix_ms)?;
        let by_store =
            self.revision_by_clock(first_index, last.position.index, Reading::other_ms)?;
        let mut choices = vec![
            Choice::new(by_leader, Basis::LeadersClock),
            Choice::new(by_store, Basis::StoresClock),
        ];
        if by_leader == by_store {
            // The object store's clock is read only to a second, so give the bounds too.
            if let Some(certain) = certain
                && certain.revision != by_leader
            {
                choices.push(Choice::new(certain.revision, Basis::AtLeast));
            }
            if last.revision != by_leader {
                choices.push(Choice::new(last.revision, Basis::AtMost));
            }
        }
        Ok(Cut::Uncertain { cause: Uncertainty::Skew(time.skew_ms), choices })
    }

    /// Returns an upper bound for a write whose revision is unknown: the first revision that is
    /// stated in the name of its segment or of a later segment.
    fn revision_at_most(&self, write: Write) -> i64 {
        let later = self.stretch.links.iter().filter(|it| it.last >= write.position.index);
        let stated = later.map(|it| it.segment.revision).find(|it| *it != 0);
        stated.unwrap_or_else(|| self.stretch.span().last_revision)
    }

    /// Returns the revision at the target time according to one `clock`, among the entries from
    /// `first` to `last`. This is a binary search, because a large skew leaves thousands of
    /// segments uncertain.
    fn revision_by_clock(&self, first: u64, last: u64, clock: fn(Reading) -> i64) -> Result<i64> {
        let link_of = |index| self.stretch.links.partition_point(|it| it.last < index);
        let mut low = link_of(first);
        let mut high = link_of(last) + 1;
        let mut revision = self.stretch.first.revision;
        while low < high {
            let middle = low + (high - low) / 2;
            let writes = self.read_writes(middle)?;
            let is_past = |write: &&Write| {
                write.position.index <= last
                    && write.time.map_or(write.latest_ms, clock) <= self.target_ms
            };
            match writes.iter().rfind(is_past) {
                Some(write) => {
                    revision = write.revision;
                    low = middle + 1;
                }
                // A link without writes gives no direction, and the search goes on after it.
                None if writes.is_empty() => low = middle + 1,
                None => high = middle,
            }
        }
        Ok(revision)
    }

    /// Represents the first backup of the stretch as a write.
    fn first_backup_as_write(&self) -> Result<Write> {
        let manifest = self.contents.manifest(&self.stretch.first)?;
        // A manifest's time is by the object store's clock, and a write's by the member's.
        let time = Reading { unix_ms: manifest.time().other_ms(), skew_ms: -manifest.skew_ms };
        Ok(Write {
            position: manifest.last_with_data.unwrap_or(manifest.position()),
            revision: manifest.name.revision,
            is_revision_known: true,
            time: Some(time),
            latest_ms: time.latest_ms(),
        })
    }

    /// The first entry that is taken from link `link_at`.
    fn first_index(&self, link_at: usize) -> u64 {
        let previous = link_at.checked_sub(1).and_then(|it| self.stretch.links.get(it));
        previous.map_or(self.stretch.first.index, |it| it.last) + 1
    }

    /// Reads the writes that the stretch uses from link `link_at`.
    fn read_writes(&self, link_at: usize) -> Result<Vec<Write>> {
        let Some(link) = self.stretch.links.get(link_at) else { return Ok(Vec::new()) };
        let indexes = self.first_index(link_at)..=link.last;
        let entries = self.contents.entries(&link)?;
        // If the clocks agreed, a write without a time was made before the segment's `until_ms`.
        let is_exact = entries.iter().filter_map(Entry::time).all(|it| it.skew_ms == 0);
        let until_ms = link.segment.until_ms;
        let undated_latest_ms = if until_ms > 0 && is_exact { until_ms } else { i64::MAX };

        let earlier =
            self.stretch.links.iter().take(link_at).filter(|it| it.last == it.segment.last);
        let mut known_revision =
            earlier.map(|it| it.segment.revision).fold(self.stretch.first.revision, i64::max);
        let mut writes = Vec::new();
        for entry in entries.iter().filter(|it| indexes.contains(&it.index) && it.is_write()) {
            let time = entry.time();
            known_revision = known_revision.max(entry.revision);
            writes.push(Write {
                position: entry.position(),
                revision: known_revision,
                is_revision_known: entry.revision != 0,
                time,
                latest_ms: time.map_or(undated_latest_ms, Reading::latest_ms),
            });
        }
        Ok(writes)
    }
}
