//! Chooses the backups and the log segments that restore a moment, or explains why none do.
//!
//! A *timeline* is one history of the cluster. A new one starts when a member cannot continue the
//! stored log, for example after a forced recovery. A *stretch* is a part of a timeline whose log
//! has no gap. It begins with the backup [`Stretch::first`], and its log segments are called
//! *links*. A plan uses a single stretch.
//!
//! If the moment could belong to several histories, the restore is refused, or the plan carries a
//! warning (`timelines.rs`). `plan_errors.rs` explains a moment that is not stored or is ambiguous.

use super::catalog::Catalog;
use super::cut::{Choice, Cut, cut_at_end, cuts};
use super::links::{Link, Links};
use super::plan_errors::{Candidate, ambiguous_time_error, gap_error, not_stored_error};
use super::stretch::{Span, Stretch};
use super::timelines::{check_newest, orphan_warning, other_histories_warning, summarize};
use super::writes::Contents;
use crate::error::Result;
use crate::format::names::{BackupName, Id};
use crate::format::segment::Position;
use crate::moment::Until;

/// Formats the command line that restores a revision. The timeline is given only if the cluster has
/// several.
pub(crate) type FormatCommand<'a> = &'a dyn Fn(Option<Id>, i64) -> String;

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

/// The last entry to apply for a requested time, in a stretch that leaves no doubt about it.
struct CertainCut<'s> {
    stretch: &'s Stretch<'s>,
    position: Position,
    revision: i64,
}

/// Plans a restore of the moment `until`. `contents` reads manifests and segments. `format_command`
/// formats the commands that the error for an ambiguous time suggests.
pub(crate) fn plan(
    catalog: &Catalog,
    until: Until,
    contents: &dyn Contents,
    format_command: FormatCommand<'_>,
) -> Result<Plan> {
    let stretches = catalog.stretches();
    let plan = match until {
        Until::Newest => to_newest(catalog, &stretches, contents)?,
        Until::Revision(revision) => to_revision(catalog, &stretches, revision, contents)?,
        Until::Time(unix_ms) => to_time(catalog, &stretches, unix_ms, contents, format_command)?,
    };
    plan.ok_or_else(|| not_stored_error(&stretches, until))
}

/// Plans a restore of the end of the newest timeline. Fails if another timeline may contain newer
/// data. Returns `None` if there is no backup, or the log ends in a gap.
fn to_newest(
    catalog: &Catalog,
    stretches: &[Stretch<'_>],
    contents: &dyn Contents,
) -> Result<Option<Plan>> {
    let Some(last_stretch) = stretches.last() else { return Ok(None) };
    if last_stretch.gap.is_some() {
        return Ok(None);
    }
    let timelines = summarize(stretches);
    let Some((newest, older)) = timelines.split_last() else { return Ok(None) };
    check_newest(catalog, newest, older, contents)?;

    let warning = other_histories_warning(&timelines, newest.id(), contents);
    Ok(Some(Plan { warning, ..plan_up_to(last_stretch, last_stretch.last_index()) }))
}

/// Plans a restore of `revision` from the newest timeline that contains it.
fn to_revision(
    catalog: &Catalog,
    stretches: &[Stretch<'_>],
    revision: i64,
    contents: &dyn Contents,
) -> Result<Option<Plan>> {
    let Some(stretch) = find_stretch_with(stretches, revision)? else { return Ok(None) };
    let backups: Vec<_> =
        stretch.backups.iter().filter(|it| it.revision <= revision).copied().collect();
    // The last of these backups may be at a later entry than the log needs, because not every entry
    // raises the revision. The plan must not end before that backup.
    let log_index = index_that_reaches(stretch, revision);
    let last_index = backups.last().map_or(log_index, |backup| log_index.max(backup.index));

    let timeline = stretch.first.timeline;
    let warning = other_histories_warning(&summarize(stretches), timeline, contents)
        .or_else(|| orphan_warning(catalog, timeline));
    Ok(Some(Plan { backups, warning, ..plan_up_to(stretch, last_index) }))
}

/// Finds the stretch that contains `revision`, starting with the newest timeline. Fails if the
/// search meets a timeline in which the revision is after a stretch that ends in a gap.
fn find_stretch_with<'s>(
    stretches: &'s [Stretch<'s>],
    revision: i64,
) -> Result<Option<&'s Stretch<'s>>> {
    for of_timeline in stretches.chunk_by(|a, b| a.first.timeline == b.first.timeline).rev() {
        let Some(stretch) = of_timeline.iter().rfind(|it| it.first.revision <= revision) else {
            continue;
        };
        // The name of the very last segment may have the revision 0, which means unknown. Only
        // applying the segment then shows whether the log reaches `revision`.
        let is_end_unknown = stretch.links.last().is_some_and(|link| link.segment.revision == 0);
        let is_last_stretch = stretches.last().is_some_and(|other| other.first == stretch.first);
        if revision <= stretch.span().last_revision || (is_end_unknown && is_last_stretch) {
            return Ok(Some(stretch));
        }
        if let Some(error) = gap_error(stretch, Until::Revision(revision)) {
            return Err(error);
        }
    }
    Ok(None)
}

/// Returns the last index of the first link whose name shows that it reaches `revision`. If there
/// is no such link, it returns the last index of the stretch.
fn index_that_reaches(stretch: &Stretch<'_>, revision: i64) -> u64 {
    let reaches = |link: &Link| {
        // The revision in a segment's name applies only if the segment is used to its end.
        link.is_whole() && link.segment.revision >= revision
    };
    stretch.links.iter().find(reaches).map_or(stretch.last_index(), |link| link.last)
}

/// Plans a restore of the time `unix_ms`. All timelines are searched, and the time is refused
/// unless it identifies exactly one state.
fn to_time(
    catalog: &Catalog,
    stretches: &[Stretch<'_>],
    unix_ms: i64,
    contents: &dyn Contents,
    format_command: FormatCommand<'_>,
) -> Result<Option<Plan>> {
    let mut certain_cuts = Vec::new();
    // These two are needed for the error, if the time turns out to be ambiguous.
    let mut candidates = Vec::new();
    let mut uncertainty = None;
    for (stretch, cut) in all_cuts(catalog, stretches, unix_ms, contents)? {
        let timeline = stretch.first.timeline;
        match cut {
            Cut::At { position, revision } => {
                // Two stretches may contain the same state. An unknown checksum counts as equal,
                // because a member that has installed a snapshot does not know the checksum.
                let is_same_state = |known: &CertainCut<'_>| {
                    known.revision == revision && known.position.agrees_with(position.checksum)
                };
                if !certain_cuts.iter().any(is_same_state) {
                    certain_cuts.push(CertainCut { stretch, position, revision });
                    candidates.push(Candidate { timeline, revision, basis: None });
                }
            }
            Cut::Uncertain { cause, choices } => {
                uncertainty.get_or_insert(cause);
                for Choice { revision, basis } in choices {
                    candidates.push(Candidate { timeline, revision, basis: Some(basis) });
                }
            }
        }
    }

    match (certain_cuts.as_slice(), uncertainty) {
        ([], None) => Ok(None),
        (&[CertainCut { stretch, position, revision }], None) => {
            // A plan cannot end before the backup with which it begins.
            let plan = plan_up_to(stretch, position.index.max(stretch.first.index));
            Ok(Some(Plan { revision: Some(revision), ..plan }))
        }
        _ => {
            let has_several_timelines = catalog.timelines().count() > 1;
            let command = |timeline, revision| {
                format_command(has_several_timelines.then_some(timeline), revision)
            };
            Err(ambiguous_time_error(unix_ms, uncertainty, &candidates, &command))
        }
    }
}

/// Translates the time into *cuts*, which name the last entry to apply (`cut.rs`). Each cut is
/// returned with its stretch, newest stretch first.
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
        // The time seems to be in no stretch, but the last segment of a stretch may contain later
        // writes than its name says.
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
    let link_count = if last_index > stretch.first.index { last_link + 1 } else { 0 };
    Plan {
        backups: stretch.backups.iter().filter(|it| it.index <= last_index).copied().collect(),
        links: stretch.links.slice(0..link_count),
        last_index,
        revision: None,
        span: stretch.span(),
        warning: None,
    }
}
