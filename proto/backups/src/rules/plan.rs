//! Chooses the backups and the log segments that restore a moment, or explains why none do.
//!
//! A *timeline* is one history of the cluster. A new one starts when a member cannot continue the
//! stored log, for example after a forced recovery. A *stretch* is a part of a timeline whose log
//! has no gap. A plan uses a single stretch. If the moment could belong to several histories, the
//! restore is refused, or the plan carries a warning.

use std::cell::LazyCell;
use std::cmp::Ordering;

use super::catalog::{Catalog, Span, Stretch};
use super::cut::{Basis, Choice, Cut, Uncertainty, cut_at_end, cuts};
use super::links::{Link, Links};
use super::writes::Contents;
use crate::clock::STEP_BACK_MS;
use crate::error::{Error, ErrorKind, Result};
use crate::format::names::{BackupName, Id};
use crate::format::segment::Position;
use crate::moment::{Until, shown_time};

/// The time that another member needs to take over the uploads. A timeline counts as ended if it
/// has had no upload for two log intervals plus this time.
const TAKEOVER_MS: i64 = 5000;
/// The minimum time without uploads after which a timeline counts as ended. It allows for a slow
/// request even if the log interval is short, and for earlier releases, which do not record their
/// interval.
const SILENCE_MIN_MS: i64 = 25_000;
/// A message lists at most this many timelines.
const NAMED_MAX: usize = 4;
const CHOOSE: &str = "append the id of a timeline to the source: URL/CLUSTER/TIMELINE";

/// The objects from which one moment can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The backups from which the log leads to the moment. The last one needs the fewest entries.
    pub backups: Vec<BackupName>,
    /// The log after the first backup, up to the segment that contains the moment.
    pub links: Links,
    /// No later entry is applied. A restore to a revision stops at that revision.
    pub last_index: u64,
    /// For a restore to a time, the revision at that time.
    pub revision: Option<i64>,
    /// The whole period that the chosen stretch can restore.
    pub span: Span,
    /// Names other histories that the operator may have meant.
    pub warning: Option<String>,
}

/// Plans a restore of the moment `until`. `contents` reads manifests and segments. `command`
/// formats the commands that the error for an ambiguous time suggests.
pub(crate) fn plan(
    catalog: &Catalog,
    until: Until,
    contents: &dyn Contents,
    command: Command<'_>,
) -> Result<Plan> {
    let stretches = catalog.stretches();
    let plan = match until {
        Until::Newest => to_newest(catalog, &stretches, contents)?,
        Until::Revision(revision) => to_revision(&stretches, revision, contents)?,
        Until::Time(unix_ms) => to_time(catalog, &stretches, unix_ms, contents, command)?,
    };
    let mut plan = plan.ok_or_else(|| not_stored_error(&stretches, until))?;
    if let Until::Revision(_) = until
        && let Some((orphan, _)) = catalog.orphan_after(plan.span.timeline)
    {
        let own = plan.span.timeline;
        plan.warning.get_or_insert_with(|| {
            format!("this is timeline {own}; timeline {orphan} is newer, but has lost its backups")
        });
    }
    Ok(plan)
}

/// Plans a restore of the end of the newest timeline. Fails if another timeline may contain newer
/// data: either a later timeline that has lost its backups, or an earlier timeline that was still
/// receiving uploads. Returns `None` if there is no backup, or the log ends in a gap.
fn to_newest(
    catalog: &Catalog,
    stretches: &[Stretch<'_>],
    contents: &dyn Contents,
) -> Result<Option<Plan>> {
    let Some(last_stretch) = stretches.last() else { return Ok(None) };
    if last_stretch.gap.is_some() {
        return Ok(None);
    }
    let timelines = timelines(stretches);
    let Some((newest, older)) = timelines.split_last() else { return Ok(None) };

    // A clock that was ahead leaves times in the future, which are ignored. However, if the newest
    // timeline ends only in the future, this host's clock may be the wrong one, and all times
    // count.
    let now_ms = contents.now_ms().saturating_add(STEP_BACK_MS);
    let is_host_clock_plausible = newest
        .times(catalog)
        .any(|(index, unix_ms)| index >= newest.last_index && unix_ms <= now_ms);
    let last_upload_ms = |timeline: &Timeline| {
        if is_host_clock_plausible && timeline.written_ms > now_ms {
            let times = timeline.times(catalog).map(|(_, unix_ms)| unix_ms);
            times.filter(|it| *it <= now_ms).max().unwrap_or(0)
        } else {
            timeline.written_ms
        }
    };

    // An orphan is a later timeline without a backup. It is ignored only if uploads to `newest`
    // have continued well after the orphan's last one.
    let has_outlived = |orphan_ms| last_upload_ms(newest) > newest.silence_ms(contents) + orphan_ms;
    if let Some((orphan, last_ms)) = catalog.orphan_after(newest.first_backup.timeline)
        && !has_outlived(last_ms)
    {
        let message = format!(
            "cannot restore the newest moment: timeline {orphan} has a log until {}, but no backup; \
            {}; to restore that one, {CHOOSE}",
            shown_time(last_ms),
            describe_timelines(std::iter::once(newest))
        );
        return Err(Error::new(ErrorKind::Damaged, message));
    }

    // An older timeline may contain the newest data if all of these are true:
    // - it has a log, or a higher revision than `newest`;
    // - it had an upload after `newest` began;
    // - it did not yet count as ended at the last upload to `newest`.
    let is_rival = |other: &&Timeline| {
        (other.has_log || other.last_span.last_revision > newest.last_span.last_revision)
            && last_upload_ms(other) > newest.first_backup.unix_ms
            && last_upload_ms(other)
                > last_upload_ms(newest).saturating_sub(other.silence_ms(contents))
    };
    let rivals: Vec<_> = older.iter().rev().filter(is_rival).collect();
    if !rivals.is_empty() {
        return Err(Error::usage(format!(
            "the newest moment is not clear, because two histories were stored under one cluster \
            id at the same time: {}; {CHOOSE}",
            describe_timelines(std::iter::once(newest).chain(rivals))
        )));
    }

    let warning = other_histories_warning(&timelines, newest.first_backup.timeline, contents);
    Ok(Some(Plan { warning, ..plan_up_to(last_stretch, last_stretch.last_index()) }))
}

/// Plans a restore of `revision` from the newest timeline that contains it.
fn to_revision(
    stretches: &[Stretch<'_>],
    revision: i64,
    contents: &dyn Contents,
) -> Result<Option<Plan>> {
    for timeline in stretches.chunk_by(|a, b| a.first.timeline == b.first.timeline).rev() {
        let Some(stretch) = timeline.iter().rfind(|it| it.first.revision <= revision) else {
            continue;
        };
        // The name of the very last segment may not state its revision. Only applying the segment
        // then shows whether the log reaches `revision`.
        let may_reach = stretch.links.last().is_some_and(|it| it.segment.revision == 0)
            && stretches.last().is_some_and(|last| last.first == stretch.first);
        if revision > stretch.span().last_revision && !may_reach {
            match gap_error(stretch, Until::Revision(revision)) {
                Some(error) => return Err(error),
                None => continue,
            }
        }

        let backups: Vec<_> =
            stretch.backups.iter().filter(|it| it.revision <= revision).copied().collect();
        let reaches =
            |link: &Link| link.last == link.segment.last && link.segment.revision >= revision;
        let in_log = stretch.links.iter().find(reaches).map_or(stretch.last_index(), |it| it.last);
        let last_index = backups.last().map_or(in_log, |last| in_log.max(last.index));
        let warning =
            other_histories_warning(&timelines(stretches), stretch.first.timeline, contents);
        return Ok(Some(Plan { backups, warning, ..plan_up_to(stretch, last_index) }));
    }
    Ok(None)
}

/// Plans a restore of the time `unix_ms`. All timelines are searched, and the time is refused
/// unless it identifies exactly one state.
fn to_time(
    catalog: &Catalog,
    stretches: &[Stretch<'_>],
    unix_ms: i64,
    contents: &dyn Contents,
    command: Command<'_>,
) -> Result<Option<Plan>> {
    let mut certain_cuts = Vec::new();
    let mut meanings = Vec::new();
    let mut uncertainty = None;
    for (stretch, cut) in all_cuts(catalog, stretches, unix_ms, contents)? {
        let timeline = stretch.first.timeline;
        match cut {
            Cut::At { position, revision } => {
                // Two stretches may contain the same state. An unknown checksum counts as equal,
                // because a member that has installed a snapshot does not know the checksum.
                let is_same = |(_, known, known_revision): &(_, Position, i64)| {
                    *known_revision == revision && known.agrees_with(position.checksum)
                };
                if !certain_cuts.iter().any(is_same) {
                    certain_cuts.push((stretch, position, revision));
                    meanings.push(Meaning { timeline, revision, basis: None });
                }
            }
            Cut::Uncertain { cause, choices } => {
                uncertainty.get_or_insert(cause);
                for Choice { revision, basis } in choices {
                    meanings.push(Meaning { timeline, revision, basis: Some(basis) });
                }
            }
        }
    }

    match (certain_cuts.as_slice(), uncertainty) {
        ([], None) => Ok(None),
        (&[(stretch, position, revision)], None) => {
            let plan = plan_up_to(stretch, position.index.max(stretch.first.index));
            Ok(Some(Plan { revision: Some(revision), ..plan }))
        }
        _ => {
            let has_several = catalog.timelines().count() > 1;
            let format_command =
                |timeline, revision| command(has_several.then_some(timeline), revision);
            Err(ambiguous_time_error(unix_ms, uncertainty, &meanings, &format_command))
        }
    }
}

/// Returns the entries to which the time may correspond in each stretch, newest stretch first.
fn all_cuts<'s>(
    catalog: &Catalog,
    stretches: &'s [Stretch<'s>],
    unix_ms: i64,
    contents: &dyn Contents,
) -> Result<Vec<(&'s Stretch<'s>, Cut)>> {
    let mut all = Vec::new();
    for stretch in stretches.iter().rev() {
        all.extend(cuts(catalog, stretch, unix_ms, contents)?.into_iter().map(|it| (stretch, it)));
    }
    if all.is_empty() {
        for stretch in stretches.iter().rev() {
            if let Some(cut) = cut_at_end(catalog, stretch, unix_ms, contents)? {
                all.push((stretch, cut));
            }
        }
    }
    Ok(all)
}

/// Builds the plan that applies the log of `stretch` up to the entry `last_index`.
fn plan_up_to(stretch: &Stretch<'_>, last_index: u64) -> Plan {
    // The plan includes the link that contains `last_index`, unless the first backup suffices.
    let last_link = stretch.links.partition_point(|link| link.last < last_index);
    let count = if last_index > stretch.first.index { last_link + 1 } else { 0 };
    Plan {
        backups: stretch.backups.iter().filter(|it| it.index <= last_index).copied().collect(),
        links: stretch.links.slice(0..count),
        last_index,
        revision: None,
        span: stretch.span(),
        warning: None,
    }
}

/// A summary of all stretches of a timeline.
struct Timeline {
    first_backup: BackupName,
    last_backup: BackupName,
    /// The span of its last stretch.
    last_span: Span,
    last_index: u64,
    has_log: bool,
    /// When a sidecar last wrote to it.
    written_ms: i64,
}

impl Timeline {
    /// The index and the time of each of its objects.
    fn times<'c>(&self, catalog: &'c Catalog) -> impl Iterator<Item = (u64, i64)> + use<'c> {
        let own = self.first_backup.timeline;
        let segments = catalog.segments.iter().filter(move |link| link.segment.timeline == own);
        let segments = segments.map(|link| (link.last, link.latest_ms()));
        let beats = catalog.heartbeats().iter().filter(move |it| it.timeline == own);
        let backups = catalog.backups().iter().filter(move |it| it.timeline == own);
        let beats = beats.map(|it| (it.index, it.until_ms));
        segments.chain(beats).chain(backups.map(|it| (it.index, it.unix_ms)))
    }

    /// The time without uploads after which this timeline counts as ended.
    fn silence_ms(&self, contents: &dyn Contents) -> i64 {
        let interval_ms = contents.manifest(&self.last_backup).map_or(0, |it| it.log_interval_ms);
        interval_ms.saturating_mul(2).saturating_add(TAKEOVER_MS).max(SILENCE_MIN_MS)
    }
}

fn timelines(stretches: &[Stretch<'_>]) -> Vec<Timeline> {
    let timeline = |stretches: &[Stretch<'_>]| {
        let first_stretch = stretches.first()?;
        let last_stretch = stretches.last()?;
        let last_backup = *last_stretch.backups.last()?;
        let last_span = last_stretch.span();
        Some(Timeline {
            first_backup: first_stretch.first,
            last_backup,
            last_span,
            last_index: last_stretch.last_index(),
            written_ms: last_stretch.written_ms.max(last_span.last_ms),
            has_log: stretches.iter().any(|it| it.complete_ms > 0),
        })
    };
    stretches.chunk_by(|a, b| a.first.timeline == b.first.timeline).filter_map(timeline).collect()
}

/// Returns a warning that lists the timelines whose history may differ from the `chosen` one.
///
/// A newer timeline is taken not to continue an older one in each of these cases:
/// - It starts at a lower revision than the older one ends with.
/// - The older one has a log, and the newer one starts at or before its last index.
/// - The older one has a log, and the first manifest of the newer one is marked as a fork or cannot
///   be read.
fn other_histories_warning(
    timelines: &[Timeline],
    chosen: Id,
    contents: &dyn Contents,
) -> Option<String> {
    let own = timelines.iter().find(|it| it.first_backup.timeline == chosen)?;
    let is_fork =
        |it: &Timeline| contents.manifest(&it.first_backup).map_or(true, |read| read.is_fork);
    // A manifest is fetched only if the names do not decide, and that of `own` at most once.
    let is_own_fork = LazyCell::new(|| is_fork(own));
    let diverges = |older: &Timeline, newer: &Timeline, is_newer_fork: &dyn Fn() -> bool| {
        newer.first_backup.revision < older.last_span.last_revision
            || (older.has_log && (newer.first_backup.index <= older.last_index || is_newer_fork()))
    };
    let is_other = |other: &&Timeline| match other.first_backup.timeline.cmp(&chosen) {
        Ordering::Less => diverges(other, own, &|| *is_own_fork),
        Ordering::Equal => false,
        Ordering::Greater => diverges(own, other, &|| is_fork(other)),
    };
    let others = describe_timelines(timelines.iter().rev().filter(is_other));
    if others.is_empty() {
        return None;
    }
    Some(format!(
        "this is timeline {chosen}, and the cluster id may have another history: {others}; to \
        restore that one, {CHOOSE}"
    ))
}

fn describe_timelines<'a>(timelines: impl Iterator<Item = &'a Timeline>) -> String {
    let line = |timeline: &Timeline| {
        let span = &timeline.last_span;
        format!("timeline {} ends at {}", span.timeline, end_of(span))
    };
    timelines.take(NAMED_MAX).map(line).collect::<Vec<_>>().join(", ")
}

/// Builds the error for a gap after `stretch`, if there is one.
fn gap_error(stretch: &Stretch<'_>, until: Until) -> Option<Error> {
    let gap = match stretch.gap? {
        (first, last) if first == last => format!("at entry {first}"),
        (first, last) => format!("from entry {first} to entry {last}"),
    };
    let message = format!(
        "cannot restore {until}: the stored log has a gap {gap}; the last moment before it is {}",
        end_of(&stretch.span())
    );
    Some(Error::new(ErrorKind::Damaged, message))
}

/// The error for a moment that is before, between or after the stretches.
fn not_stored_error(stretches: &[Stretch<'_>], until: Until) -> Error {
    let is_earlier = |stretch: &&Stretch<'_>| match until {
        Until::Newest => true,
        Until::Time(unix_ms) => stretch.first.unix_ms <= unix_ms,
        Until::Revision(revision) => stretch.span().last_revision < revision,
    };
    let before = stretches.iter().rfind(is_earlier);
    if let Some(error) = before.and_then(|stretch| gap_error(stretch, until)) {
        return error;
    }
    let after = stretches.iter().find(|it| !is_earlier(it)).map(|it| start_of(&it.span()));
    let (kind, reason) = match (before.map(|it| end_of(&it.span())), after) {
        (None, None) => (ErrorKind::Missing, "there is no backup".to_owned()),
        (None, Some(after)) => (ErrorKind::Usage, format!("the oldest stored moment is {after}")),
        (Some(before), None) => (
            ErrorKind::Usage,
            format!(
                "the newest stored moment is {before}; if the cluster runs, try again after its log \
                interval; to restore that moment instead, name no moment"
            ),
        ),
        (Some(before), Some(after)) => {
            (ErrorKind::Damaged, format!("the stored log has a gap between {before} and {after}"))
        }
    };
    Error::new(kind, format!("cannot restore {until}: {reason}"))
}

fn start_of(span: &Span) -> String {
    format!("{} (revision {})", shown_time(span.first_ms), span.first_revision)
}

fn end_of(span: &Span) -> String {
    format!("{} (revision {})", shown_time(span.last_ms), span.last_revision)
}

/// The error for an ambiguous time lists at most this many revisions.
const CHOICES_MAX: usize = 6;

/// Formats the command line that restores a revision. The timeline is given only if the cluster has
/// several.
pub(crate) type Command<'a> = &'a dyn Fn(Option<Id>, i64) -> String;

/// A revision to which the requested time may correspond.
#[derive(Clone, Copy, Debug)]
pub(super) struct Meaning {
    pub timeline: Id,
    pub revision: i64,
    /// `None`: the time is certain within its timeline.
    pub basis: Option<Basis>,
}

/// Builds the error for a time that does not identify one revision. It lists each candidate with
/// the command that restores it. If `cause` is `None`, each candidate is certain within its own
/// stretch, but there are several.
fn ambiguous_time_error(
    unix_ms: i64,
    cause: Option<Uncertainty>,
    meanings: &[Meaning],
    command: &dyn Fn(Id, i64) -> String,
) -> Error {
    let why = match cause {
        None => "a clock went back, or two histories were stored at the same time".to_owned(),
        Some(Uncertainty::NoTime) => {
            "the writes around it have no time, because the leader's sidecar did not run".to_owned()
        }
        Some(Uncertainty::WentBack) => {
            "the writes around it have an uncertain time, because a clock went back, or a copy of \
            the cluster wrote here too"
                .to_owned()
        }
        Some(Uncertainty::Skew(skew_ms)) => format!(
            "the writes around it have an uncertain time, because the clocks of a member and of the \
            object store differed by about {} s",
            skew_ms.unsigned_abs().div_ceil(1000)
        ),
    };
    let line = |&Meaning { timeline, revision, basis }: &Meaning| {
        let meaning = match basis {
            None => format!("it may mean revision {revision} of timeline {timeline}"),
            Some(Basis::AtLeast) => format!("it means revision {revision} at least"),
            Some(Basis::AtMost) => format!("it means revision {revision} at most"),
            Some(Basis::LeadersClock) => format!("by the leader's clock it is revision {revision}"),
            Some(Basis::StoresClock) => {
                format!("by the object store's clock it is revision {revision}")
            }
            Some(Basis::BeforeStep) => {
                format!("by the clock before it went back it is revision {revision}")
            }
            Some(Basis::AfterStep) => {
                format!("by the clock after it went back it is revision {revision}")
            }
        };
        format!("{meaning}: `{}`", command(timeline, revision))
    };
    let lines: Vec<_> = meanings.iter().take(CHOICES_MAX).map(line).collect();
    let message = format!("cannot restore {}: {why}; {}", shown_time(unix_ms), lines.join("; "));
    Error::new(ErrorKind::Ambiguous, message)
}
