//! Finds the entry with which a time ends.
//!
//! Times only label entries. The log can be cut between two writes if the first one is certainly
//! not later than the time, and the second one certainly is. The names of segments show where to
//! look, and the entries decide.

use super::catalog::{Catalog, Stretch};
use super::labels::{END, Label, Labels};
use super::links::{Link, Links};
use crate::clock::{CLOCK_TOLERANCE_MS, Reading, STEP_BACK_MS};
use crate::error::Result;
use crate::format::documents::Manifest;
use crate::format::names::BackupName;
use crate::format::segment::{Entry, Position};

/// The places in one stretch that are examined. Each step back of a clock makes one.
const PLACES_MAX: usize = 16;
/// The segments that are read in each direction from a place.
const SEGMENTS_MAX: usize = 64;

/// Reads the objects of a catalog.
pub(crate) trait Contents {
    fn manifest(&self, name: &BackupName) -> Result<Manifest>;
    /// All entries of the link's segment.
    fn entries(&self, link: &Link) -> Result<Vec<Entry>>;
    /// The present, by the later one of the clocks.
    fn now_ms(&self) -> i64;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// After this entry.
    At { position: Position, revision: i64 },
    /// The operator chooses. There is at least one choice, and the first one is the likeliest.
    Uncertain { cause: Uncertainty, choices: Vec<Choice> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Uncertainty {
    NoTime,
    Skew(i64),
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
    /// By the leader's clock. The other clock is the object store's.
    time: Option<Reading>,
    latest_ms: i64,
}

impl Write {
    fn is_after(&self, unix_ms: i64) -> bool {
        self.time.is_some_and(|time| time.earliest_ms() > unix_ms)
    }

    fn label(&self) -> Label {
        let Self { position: Position { index, .. }, revision, time, latest_ms, .. } = *self;
        Label { index, revision, earliest_ms: time.map_or(0, Reading::earliest_ms), latest_ms }
    }

    fn as_next(&self) -> Next {
        let Label { index, earliest_ms, .. } = self.label();
        Next { index, earliest_ms }
    }
}

/// The next write, which shows that the time has passed.
#[derive(Clone, Copy)]
struct Next {
    index: u64,
    earliest_ms: i64,
}

/// There is no cut if the time is outside the stretch, and there are several if a clock went back.
pub(super) fn cuts(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    unix_ms: i64,
    contents: &dyn Contents,
) -> Result<Vec<Cut>> {
    let places = places(&stretch.links, unix_ms);
    let search = Search::new(catalog, stretch, unix_ms, contents);
    let search = Search { has_one_place: places.len() == 1, ..search };
    if places.len() > PLACES_MAX {
        return Ok(vec![search.anywhere(Uncertainty::WentBack)]);
    }
    let found = places.into_iter().filter_map(|at| search.around(at).transpose());
    let mut found: Vec<_> = found.collect::<Result<_>>()?;

    // While the store is quiet, only heartbeats show the time after a step back.
    if let Some(Label { revision, .. }) = search.labels.returned_to(unix_ms)
        && found.iter().all(|cut| cut.revision() < revision)
    {
        found.push(went_back(vec![Choice::new(revision, Basis::AfterStep)]));
    }
    if found.len() > 1 {
        // Each side of the step has its own cut, so their bounds add nothing.
        for cut in &mut found {
            if let Cut::Uncertain { cause: Uncertainty::WentBack, choices } = cut {
                choices.truncate(1);
            }
        }
    }
    Ok(found)
}

/// For a time that no stretch has by its labels. The last writes of this one may still be later by
/// one of their clocks.
pub(super) fn cut_at_end(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    unix_ms: i64,
    contents: &dyn Contents,
) -> Result<Option<Cut>> {
    if stretch.links.last().is_none_or(|it| it.segment.first_ms != 0) {
        return Ok(None);
    }
    let search = Search::new(catalog, stretch, unix_ms, contents);
    if search.is_too_early() {
        return Ok(None);
    }
    let cut = search.before(stretch.links.len(), Vec::new(), None)?;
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

/// The links at which the labels pass the time. The number of links stands for the end.
fn places(links: &Links, unix_ms: i64) -> Vec<usize> {
    let mut places = Vec::new();
    let mut is_before = true;
    for (at, Link { segment, .. }) in links.iter().enumerate() {
        if is_before && segment.until_ms > unix_ms {
            places.push(at);
            is_before = false;
        }
        is_before |= unix_ms.saturating_sub(segment.until_ms) > STEP_BACK_MS;
    }
    if is_before {
        places.push(links.len());
    }
    places
}

struct Search<'a> {
    stretch: &'a Stretch<'a>,
    unix_ms: i64,
    contents: &'a dyn Contents,
    labels: Labels,
    /// The earliest time of the first backup.
    start_ms: i64,
    has_one_place: bool,
}

impl<'a> Search<'a> {
    fn new(
        catalog: &Catalog,
        stretch: &'a Stretch<'a>,
        unix_ms: i64,
        contents: &'a dyn Contents,
    ) -> Self {
        // The name has only the object store's time. A stretch without a log needs no request.
        let has_log = stretch.links.get(0).is_some();
        let manifest = if has_log { contents.manifest(&stretch.first).ok() } else { None };
        let start_ms = manifest.map_or(stretch.first.unix_ms, |it| it.time().earliest_ms());
        let latest_ms = |name: &BackupName| {
            contents.manifest(name).map_or(name.unix_ms, |it| it.time().latest_ms())
        };
        // If the time is in this host's future, its clock is not the operator's, and proves
        // nothing.
        let host_ms = contents.now_ms();
        let now_ms = if unix_ms - host_ms <= STEP_BACK_MS { host_ms } else { i64::MAX };
        let labels = Labels::of(catalog, stretch, start_ms, now_ms, &latest_ms);
        Self { stretch, unix_ms, contents, labels, start_ms, has_one_place: false }
    }

    fn around(&self, place: usize) -> Result<Option<Cut>> {
        let Self { stretch, unix_ms, .. } = *self;
        if place == 0 && self.is_too_early() {
            return Ok(None);
        }

        for (at, link) in (place..).zip(stretch.links.slice(place..place + SEGMENTS_MAX).iter()) {
            // The entry that is next need not be intact.
            if link.segment.first_ms > unix_ms {
                let next = Next { index: self.first_index(at), earliest_ms: link.segment.first_ms };
                return self.before(at, Vec::new(), Some(next));
            }
            let mut writes = self.writes(at)?;
            let Some(later) = writes.iter().position(|it| it.is_after(unix_ms)) else { continue };
            let rest = writes.split_off(later);
            let cut = self.before(at, writes, rest.first().map(Write::as_next))?;

            let is_earlier = |it: &&Write| unix_ms.saturating_sub(it.latest_ms) > STEP_BACK_MS;
            let Some(earlier) = rest.iter().rfind(is_earlier) else { return Ok(cut) };
            let mut choices = vec![Choice::new(earlier.revision, Basis::AfterStep)];
            if let Some(cut) = cut {
                choices.push(Choice::new(cut.revision(), Basis::BeforeStep));
            }
            return Ok(Some(went_back(choices)));
        }

        let end = stretch.links.len();
        if end - place > SEGMENTS_MAX {
            return Ok(Some(self.anywhere(Uncertainty::NoTime)));
        }
        let next = self.complete_ms()?.map(|earliest_ms| Next { index: END, earliest_ms });
        // While a clock is behind, the last segments have later writes than their labels say. If
        // the labels pass the time at an earlier place, the search from there finds those writes.
        let may_hide_it = stretch.written_ms > unix_ms
            && (place < end || self.has_one_place)
            && !self.is_too_early();
        if next.is_some() || may_hide_it { self.before(end, Vec::new(), next) } else { Ok(None) }
    }

    fn is_too_early(&self) -> bool {
        self.start_ms.saturating_sub(self.unix_ms) > CLOCK_TOLERANCE_MS
    }

    fn anywhere(&self, cause: Uncertainty) -> Cut {
        let first = self.stretch.first.revision;
        let last = self.stretch.span().last_revision;
        let choices = vec![Choice::new(first, Basis::AtLeast), Choice::new(last, Basis::AtMost)];
        Cut::Uncertain { cause, choices }
    }

    /// The earliest label which shows that the stretch has all changes until the time.
    fn complete_ms(&self) -> Result<Option<i64>> {
        let Self { stretch, unix_ms, contents, .. } = *self;
        if unix_ms <= stretch.complete_ms {
            let labels = self.labels.times_from(stretch.last_index()).filter(|it| *it >= unix_ms);
            return Ok(labels.min().or(Some(stretch.complete_ms)));
        }
        let Some(witness) = stretch.witness.filter(|it| unix_ms <= it.unix_ms) else {
            return Ok(None);
        };
        // The time of a backup of the next stretch belongs to that one.
        let is_own = witness.index == stretch.last_index();
        let manifest = contents.manifest(&witness)?;
        let users = |it: &Manifest| (it.auth_changes, it.auth_checksum);
        if !is_own
            && stretch.links.is_empty()
            && users(&contents.manifest(&stretch.first)?) != users(&manifest)
        {
            return Ok(None);
        }
        let witness_ms = manifest.time().earliest_ms();
        let is_covered = if is_own { unix_ms <= witness_ms } else { unix_ms < witness_ms };
        Ok(is_covered.then_some(witness_ms))
    }

    /// The cut in or before `writes`, which are the first ones of link `at`. The labels of segments
    /// are too early while a clock is behind, so it may be far back. Without `next`, one of these
    /// writes must show that the time has passed.
    fn before(&self, at: usize, mut writes: Vec<Write>, next: Option<Next>) -> Result<Option<Cut>> {
        let mut uncertain = None;
        let mut has_moved = false;
        let mut next = next;
        let mut earlier = (0..=at).rev().take(SEGMENTS_MAX);
        loop {
            while let Some(write) = writes.pop() {
                if write.is_after(self.unix_ms) {
                    uncertain = None;
                    has_moved = true;
                    next = Some(write.as_next());
                } else if write.latest_ms > self.unix_ms {
                    uncertain.get_or_insert(write);
                } else if let Some(last) = uncertain {
                    return self.uncertain(Some(write), last).map(Some);
                } else {
                    return Ok(next.map(|next| self.between(&writes, write, next)));
                }
            }
            writes = match earlier.next() {
                Some(0) => vec![self.start()?],
                Some(link) => self.writes(link - 1)?,
                None => break,
            };
        }
        match uncertain {
            Some(last) if !has_moved || last.time.is_some() => self.uncertain(None, last).map(Some),
            _ => Ok(None),
        }
    }

    /// The cut after `write`, unless a clock went back before it or after `next`. `earlier` are the
    /// writes before it in its segment.
    fn between(&self, earlier: &[Write], write: Write, next: Next) -> Cut {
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

        // The write is older than any later label of a clock that has caught up.
        let backups = self.stretch.backups.iter().filter(|it| it.index >= position.index);
        let mut later = self.labels.times_from(position.index).chain(backups.map(|it| it.unix_ms));
        if later.any(|it| (high.earliest_ms..=self.unix_ms).contains(&it)) {
            return Cut::At { position, revision };
        }
        went_back(vec![
            Choice::new(revision, Basis::AfterStep),
            Choice::new(high.revision, Basis::AtLeast),
        ])
    }

    /// The writes after `certain` and up to `last` may be before or after the time.
    fn uncertain(&self, certain: Option<Write>, last: Write) -> Result<Cut> {
        let Some(time) = last.time else {
            let from = certain.map_or(self.stretch.first.revision, |it| it.revision);
            let to = if last.is_revision_known { last.revision } else { self.at_most(last) };
            let choices = vec![Choice::new(from, Basis::AtLeast), Choice::new(to, Basis::AtMost)];
            return Ok(Cut::Uncertain { cause: Uncertainty::NoTime, choices });
        };

        let first_index = certain.map_or(0, |it| it.position.index);
        let by_leader = self.by_clock(first_index, last.position.index, |it| it.unix_ms)?;
        let by_store = self.by_clock(first_index, last.position.index, Reading::other_ms)?;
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

    /// The first revision that a later segment states.
    fn at_most(&self, write: Write) -> i64 {
        let later = self.stretch.links.iter().filter(|it| it.last >= write.position.index);
        let stated = later.map(|it| it.segment.revision).find(|it| *it != 0);
        stated.unwrap_or_else(|| self.stretch.span().last_revision)
    }

    /// The revision at the time by one clock, among the entries from `first` to `last`. This is a
    /// binary search, because a large skew leaves thousands of segments uncertain.
    fn by_clock(&self, first: u64, last: u64, clock: fn(Reading) -> i64) -> Result<i64> {
        let link_of = |index| self.stretch.links.partition_point(|it| it.last < index);
        let mut low = link_of(first);
        let mut high = link_of(last) + 1;
        let mut revision = self.stretch.first.revision;
        while low < high {
            let middle = low + (high - low) / 2;
            let writes = self.writes(middle)?;
            let is_past = |write: &&Write| {
                write.position.index <= last
                    && write.time.map_or(write.latest_ms, clock) <= self.unix_ms
            };
            match writes.iter().rfind(is_past) {
                Some(write) => {
                    revision = write.revision;
                    low = middle + 1;
                }
                None if writes.is_empty() => low = middle + 1,
                None => high = middle,
            }
        }
        Ok(revision)
    }

    fn start(&self) -> Result<Write> {
        let manifest = self.contents.manifest(&self.stretch.first)?;
        // The manifest has the object store's clock first.
        let time = Reading { unix_ms: manifest.time().other_ms(), skew_ms: -manifest.skew_ms };
        Ok(Write {
            position: manifest.last_with_data.unwrap_or(manifest.position()),
            revision: manifest.name.revision,
            is_revision_known: true,
            time: Some(time),
            latest_ms: time.latest_ms(),
        })
    }

    /// The first entry that is taken from link `at`.
    fn first_index(&self, at: usize) -> u64 {
        let previous = at.checked_sub(1).and_then(|it| self.stretch.links.get(it));
        previous.map_or(self.stretch.first.index, |it| it.last) + 1
    }

    fn writes(&self, at: usize) -> Result<Vec<Write>> {
        let Some(link) = self.stretch.links.get(at) else { return Ok(Vec::new()) };
        let indexes = self.first_index(at)..=link.last;
        let entries = self.contents.entries(&link)?;
        // A write without a time was made before the segment, if the clocks agreed.
        let is_exact = entries.iter().filter_map(Entry::time).all(|it| it.skew_ms == 0);
        let until_ms = link.segment.until_ms;
        let stored_ms = if until_ms > 0 && is_exact { until_ms } else { i64::MAX };

        let earlier = self.stretch.links.iter().take(at).filter(|it| it.last == it.segment.last);
        let mut known =
            earlier.map(|it| it.segment.revision).fold(self.stretch.first.revision, i64::max);
        let write = |entry: &Entry| {
            let position = entry.position();
            let time = entry.time();
            known = known.max(entry.revision);
            Write {
                position,
                revision: known,
                is_revision_known: entry.revision != 0,
                time,
                latest_ms: time.map_or(stored_ms, Reading::latest_ms),
            }
        };
        let taken = entries.iter().filter(|it| indexes.contains(&it.index) && it.is_write());
        Ok(taken.map(write).collect())
    }
}
