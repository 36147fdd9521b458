//! Translates the time of a point-in-time recovery into the last log entry to apply: the *cut*.
//!
//! The log is ordered by index, and its times may be wrong. Each write has a time by the leader's
//! clock and by the object store's clock. The log can be cut between two writes if the first is
//! certainly not later than the target time, and the second certainly is later. Otherwise the cut
//! is uncertain, and the operator must choose a revision.
//!
//! The search covers one *stretch*: a backup and the log segments that follow it without a gap. A
//! segment of a stretch is called a *link*. The search has two phases:
//!
//! 1. The *labels*, which are the times in the names of the objects, show roughly where to look. A
//!    *crossing* is a link at which the labels pass the target time. There are several crossings if
//!    a clock was set back, which is called a *step*.
//! 2. The writes around each crossing are read (`writes.rs`), and their times decide.

use super::catalog::Catalog;
use super::labels::{AFTER_STRETCH, Label, Labels};
use super::links::{Link, Links};
use super::stretch::Stretch;
use super::writes::{Contents, NextWrite, Write, WriteReader};
use crate::clock::{CLOCK_TOLERANCE_MS, Reading, STEP_BACK_MS, is_step_back};
use crate::error::Result;
use crate::format::documents::Manifest;
use crate::format::names::BackupName;
use crate::format::segment::Position;

/// With more crossings than this in a stretch, none is examined, and the cut is uncertain.
const CROSSINGS_MAX: usize = 16;
/// At most this many segments are read in each direction from a crossing.
const SEGMENTS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// The entry at `position` is the last one to apply.
    At { position: Position, revision: i64 },
    /// The operator chooses. There is at least one choice, and the first one is the likeliest.
    Uncertain { cause: Uncertainty, choices: Vec<Choice> },
}

impl Cut {
    /// The revision of a certain cut, or the likeliest one of an uncertain cut.
    fn revision(&self) -> i64 {
        match self {
            Self::At { revision, .. } => *revision,
            Self::Uncertain { choices, .. } => choices.first().map_or(0, |it| it.revision),
        }
    }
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

/// Returns the cuts for the time `target_ms` in a stretch. There is no cut if the time is outside
/// the stretch, and there may be several if a clock went back.
pub(super) fn cuts(
    catalog: &Catalog,
    stretch: &Stretch<'_>,
    target_ms: i64,
    contents: &dyn Contents,
) -> Result<Vec<Cut>> {
    let crossings = crossings(&stretch.links, target_ms);
    let search = Search::new(catalog, stretch, target_ms, contents);
    if crossings.len() > CROSSINGS_MAX {
        return Ok(vec![search.cut_anywhere(Uncertainty::WentBack)]);
    }
    let mut found = Vec::new();
    let is_only_crossing = crossings.len() == 1;
    for crossing in crossings {
        if let Some(cut) = search.cut_around(crossing, is_only_crossing)? {
            found.push(cut);
        }
    }

    // If the cluster was idle after a step, only heartbeats show that the time occurred again.
    if let Some(Label { revision, .. }) = search.labels.find_step_back_across(target_ms)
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
    let cut = search.search_before_link(stretch.links.len(), None)?;
    // Writes without a time do not show that the target is in this stretch.
    Ok(cut.filter(|it| !matches!(it, Cut::Uncertain { cause: Uncertainty::NoTime, .. })))
}

fn went_back(choices: Vec<Choice>) -> Cut {
    Cut::Uncertain { cause: Uncertainty::WentBack, choices }
}

/// Returns the numbers of the links at which the labels pass `target_ms`. The number `links.len()`
/// means that the labels end before that time.
fn crossings(links: &Links, target_ms: i64) -> Vec<usize> {
    let mut crossings = Vec::new();
    let mut is_before_target = true;
    for (link_at, Link { segment, .. }) in links.iter().enumerate() {
        if is_before_target && segment.until_ms > target_ms {
            crossings.push(link_at);
            is_before_target = false;
        }
        // A label that is clearly before the target lets the labels pass the target again.
        if is_step_back(target_ms, segment.until_ms) {
            is_before_target = true;
        }
    }
    if is_before_target {
        crossings.push(links.len());
    }
    crossings
}

/// The search for one target time, `target_ms`, in one stretch.
struct Search<'a> {
    stretch: &'a Stretch<'a>,
    target_ms: i64,
    contents: &'a dyn Contents,
    reader: WriteReader<'a>,
    labels: Labels,
    /// The earliest time of the first backup.
    start_ms: i64,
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
        // A label that is later than the current time reveals a wrong clock. But if the target
        // itself is in the future, our clock disagrees with the operator's. No label then counts as
        // being in the future.
        let clock_ms = contents.now_ms();
        let is_target_in_future = target_ms - clock_ms > STEP_BACK_MS;
        let now_ms = if is_target_in_future { i64::MAX } else { clock_ms };
        let labels = Labels::of(catalog, stretch, start_ms, now_ms, &fetch_latest_ms);
        let reader = WriteReader { stretch, contents };
        Self { stretch, target_ms, contents, reader, labels, start_ms }
    }

    /// Finds the cut near a crossing. It reads forwards to the first write that is certainly after
    /// the target, and then searches backwards from that write.
    fn cut_around(&self, crossing: usize, is_only_crossing: bool) -> Result<Option<Cut>> {
        let Self { stretch, target_ms, .. } = *self;
        if crossing == 0 && self.is_too_early() {
            return Ok(None);
        }

        for (link_at, link) in
            (crossing..).zip(stretch.links.slice(crossing..crossing + SEGMENTS_MAX).iter())
        {
            // The name shows that the whole segment is after the target. It is not read, so it may
            // be damaged.
            if link.segment.first_ms > target_ms {
                let next = NextWrite {
                    index: self.reader.first_index(link_at),
                    earliest_ms: link.segment.first_ms,
                };
                return self.search_before_link(link_at, Some(next));
            }
            let mut writes = self.reader.writes_of(link_at)?;
            if let Some(first_after) = writes.iter().position(|it| it.is_after(target_ms)) {
                let rest = writes.split_off(first_after);
                let next = rest.first().map(Write::as_next);
                let cut = self.search_backwards(link_at, writes, next)?;
                return Ok(self.cut_for_step_in(&rest, cut.as_ref()).or(cut));
            }
        }

        let end = stretch.links.len();
        if end - crossing > SEGMENTS_MAX {
            return Ok(Some(self.cut_anywhere(Uncertainty::NoTime)));
        }
        let is_covered_by_earlier_crossing = crossing == end && !is_only_crossing;
        self.cut_near_end(is_covered_by_earlier_crossing)
    }

    /// Returns an uncertain cut if one of the writes in `rest` is dated well before the target,
    /// although it follows `cut` in the log. Such a write shows that a clock went back.
    fn cut_for_step_in(&self, rest: &[Write], cut: Option<&Cut>) -> Option<Cut> {
        let is_early = |it: &&Write| is_step_back(self.target_ms, it.latest_ms);
        let after_step = rest.iter().rfind(is_early)?;
        let mut choices = vec![Choice::new(after_step.revision, Basis::AfterStep)];
        if let Some(cut) = cut {
            choices.push(Choice::new(cut.revision(), Basis::BeforeStep));
        }
        Some(went_back(choices))
    }

    /// Finds the cut if no write between a crossing and the end of the stretch is certainly after
    /// the target.
    fn cut_near_end(&self, is_covered_by_earlier_crossing: bool) -> Result<Option<Cut>> {
        let end = self.stretch.links.len();
        if let Some(earliest_ms) = self.complete_ms()? {
            return self
                .search_before_link(end, Some(NextWrite { index: AFTER_STRETCH, earliest_ms }));
        }
        // While a clock is behind, the last segments contain later writes than their labels say.
        // That is possible if the last segment was stored after the target. The search from an
        // earlier crossing finds those writes too.
        let may_hide_later_write = self.stretch.written_ms > self.target_ms && !self.is_too_early();
        if may_hide_later_write && !is_covered_by_earlier_crossing {
            self.search_before_link(end, None)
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
        let Self { stretch, target_ms, .. } = *self;
        if target_ms <= stretch.complete_ms {
            let labels =
                self.labels.earliest_times_from(stretch.last_index()).filter(|it| *it >= target_ms);
            return Ok(labels.min().or(Some(stretch.complete_ms)));
        }
        match stretch.witness {
            Some(witness) if target_ms <= witness.unix_ms => self.complete_ms_by_witness(&witness),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns the time of `witness` if that proves the stretch complete up to the target. The
    /// witness is a backup with the same keys as the end of the stretch, so no key has changed
    /// between the two.
    fn complete_ms_by_witness(&self, witness: &BackupName) -> Result<Option<i64>> {
        let Self { stretch, target_ms, contents, .. } = *self;
        let manifest = contents.manifest(witness)?;
        let witness_ms = manifest.time().earliest_ms();
        let is_witness_in_stretch = witness.index == stretch.last_index();
        if is_witness_in_stretch {
            return Ok((target_ms <= witness_ms).then_some(witness_ms));
        }

        // Without a log, the users and roles must also be equal in both backups.
        let auth = |it: &Manifest| (it.auth_changes, it.auth_checksum);
        if stretch.links.is_empty() && auth(&contents.manifest(&stretch.first)?) != auth(&manifest)
        {
            return Ok(None);
        }
        // The witness begins the next stretch, so its own time belongs to that stretch.
        Ok((target_ms < witness_ms).then_some(witness_ms))
    }

    /// Like [`Self::search_backwards`], but begins with the last write before link `link_at`.
    fn search_before_link(&self, link_at: usize, next: Option<NextWrite>) -> Result<Option<Cut>> {
        self.search_backwards(link_at, Vec::new(), next)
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
            let Some(searched_link) = searched_links.next() else { break };
            writes = self.reader.writes_preceding(searched_link)?;
        }

        // No write is certainly before the target, so only an uncertain cut is possible.
        let Some(last) = uncertain else { return Ok(None) };
        // An undated write before a later one does not show that the target is in this stretch.
        if last.time.is_none() && has_found_later_write {
            return Ok(None);
        }
        self.uncertain_cut(None, last).map(Some)
    }

    /// Returns the cut between `write` and `next`. It is uncertain if a clock went back before
    /// `write` or after `next`. `preceding` are the writes before `write` in its segment.
    fn cut_between(&self, preceding: &[Write], write: Write, next: NextWrite) -> Cut {
        let Write { position, revision, .. } = write;
        if let Some(revision_after_step) =
            self.labels.find_step_back_after(next.index, revision, next.earliest_ms)
        {
            return went_back(vec![
                Choice::new(revision, Basis::BeforeStep),
                Choice::new(revision_after_step, Basis::AtMost),
            ]);
        }
        if let Some(before_step) = self.find_step_back_before(preceding, write)
            && !self.has_clock_caught_up(before_step, position.index)
        {
            return went_back(vec![
                Choice::new(revision, Basis::AfterStep),
                Choice::new(before_step.revision, Basis::AtLeast),
            ]);
        }
        Cut::At { position, revision }
    }

    /// Returns the label with the latest time before `write` in the log, if that time is clearly
    /// later than the time of `write`. The `preceding` writes count as labels.
    fn find_step_back_before(&self, preceding: &[Write], write: Write) -> Option<Label> {
        let stored = self.labels.highest_label_before(write.position.index);
        let latest =
            preceding.iter().map(Write::label).chain(stored).max_by_key(|it| it.earliest_ms);
        latest.filter(|it| is_step_back(it.earliest_ms, write.latest_ms))
    }

    /// Whether a label or a backup from the entry `index` on shows that, by the target time, the
    /// clock had again reached the time of `before_step`.
    fn has_clock_caught_up(&self, before_step: Label, index: u64) -> bool {
        let backups = self.stretch.backups.iter().filter(|it| it.index >= index);
        let mut times = self.labels.earliest_times_from(index).chain(backups.map(|it| it.unix_ms));
        times.any(|it| (before_step.earliest_ms..=self.target_ms).contains(&it))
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

        let from_index = certain.map_or(0, |it| it.position.index);
        let by_leader = self.revision_by_clock(from_index, last.position.index, |it| it.unix_ms)?;
        // The other clock of a write's time is the object store's.
        let by_store =
            self.revision_by_clock(from_index, last.position.index, Reading::other_ms)?;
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
    /// stated in the name of its segment or of a later segment. A name with 0 states none.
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
            // A link without writes gives no direction, so the nearest one before it decides.
            let mut link_at = middle;
            let mut writes = self.reader.writes_of(link_at)?;
            while writes.is_empty() && link_at > low {
                link_at -= 1;
                writes = self.reader.writes_of(link_at)?;
            }
            let is_past = |write: &&Write| {
                write.position.index <= last
                    && write.time.map_or(write.latest_ms, clock) <= self.target_ms
            };
            match writes.iter().rfind(is_past) {
                Some(write) => {
                    revision = write.revision;
                    low = middle + 1;
                }
                None if writes.is_empty() => low = middle + 1,
                None => high = link_at,
            }
        }
        Ok(revision)
    }
}
