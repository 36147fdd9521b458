//! Compares the timelines of a cluster, so that a restore does not silently use the wrong history.
//!
//! A *timeline* is one history of the cluster, and a *stretch* is a part of it whose log has no
//! gap. An *orphan* is a timeline that has a log, but has lost its backups.

use std::cell::LazyCell;
use std::cmp::Ordering;

use super::catalog::Catalog;
use super::plan_errors::end_of;
use super::stretch::{Span, Stretch};
use super::writes::Contents;
use crate::clock::STEP_BACK_MS;
use crate::error::{Error, ErrorKind, Result};
use crate::format::names::{BackupName, Id};
use crate::moment::shown_time;

/// The time that another member needs to take over the uploads. A timeline counts as ended if it
/// has had no upload for two log intervals plus this time.
const TAKEOVER_MS: i64 = 5000;
/// The minimum time without uploads after which a timeline counts as ended. It allows for a slow
/// request even if the log interval is short, and for earlier releases, which do not record their
/// interval.
const IDLE_TIMEOUT_MIN_MS: i64 = 25_000;
/// A message lists at most this many timelines.
const NAMED_MAX: usize = 4;
/// The advice with which a message about several timelines ends.
const HOW_TO_CHOOSE: &str = "append the id of a timeline to the source: URL/CLUSTER/TIMELINE";

/// A summary of all stretches of a timeline.
pub(super) struct Timeline {
    first_backup: BackupName,
    last_backup: BackupName,
    /// The period that its last stretch can restore.
    last_span: Span,
    last_index: u64,
    /// It has a log segment or a heartbeat, and not only backups.
    has_log: bool,
    /// When a sidecar last wrote to it.
    written_ms: i64,
}

/// Summarizes each timeline, oldest first.
pub(super) fn summarize(stretches: &[Stretch<'_>]) -> Vec<Timeline> {
    let by_timeline = stretches.chunk_by(|a, b| a.first.timeline == b.first.timeline);
    by_timeline.filter_map(Timeline::from_stretches).collect()
}

impl Timeline {
    fn from_stretches(stretches: &[Stretch<'_>]) -> Option<Self> {
        let first_stretch = stretches.first()?;
        let last_stretch = stretches.last()?;
        let last_backup = *last_stretch.backups.last()?;
        let last_span = last_stretch.span();
        Some(Self {
            first_backup: first_stretch.first,
            last_backup,
            last_span,
            last_index: last_stretch.last_index(),
            written_ms: last_stretch.written_ms.max(last_span.last_ms),
            // Only a segment or a heartbeat sets `complete_ms`.
            has_log: stretches.iter().any(|it| it.complete_ms > 0),
        })
    }

    pub(super) fn id(&self) -> Id {
        self.first_backup.timeline
    }

    /// The index and the time of each of its segments, heartbeats and backups.
    fn objects<'c>(&self, catalog: &'c Catalog) -> impl Iterator<Item = (u64, i64)> + use<'c> {
        let id = self.id();
        let segments = catalog.segments.iter().filter(move |link| link.segment.timeline == id);
        let heartbeats = catalog.heartbeats().iter().filter(move |it| it.timeline == id);
        let backups = catalog.backups().iter().filter(move |it| it.timeline == id);
        segments
            .map(|link| (link.last, link.latest_ms()))
            .chain(heartbeats.map(|it| (it.index, it.until_ms)))
            .chain(backups.map(|it| (it.index, it.unix_ms)))
    }

    /// The time of its last upload. Times after `horizon_ms`, if that is given, are ignored.
    fn last_upload_ms(&self, catalog: &Catalog, horizon_ms: Option<i64>) -> i64 {
        match horizon_ms {
            Some(horizon_ms) if self.written_ms > horizon_ms => {
                let times = self.objects(catalog).map(|(_, unix_ms)| unix_ms);
                times.filter(|unix_ms| *unix_ms <= horizon_ms).max().unwrap_or(0)
            }
            _ => self.written_ms,
        }
    }

    /// The time without uploads after which this timeline counts as ended.
    fn idle_timeout_ms(&self, contents: &dyn Contents) -> i64 {
        let interval_ms = contents.manifest(&self.last_backup).map_or(0, |it| it.log_interval_ms);
        interval_ms.saturating_mul(2).saturating_add(TAKEOVER_MS).max(IDLE_TIMEOUT_MIN_MS)
    }

    /// Whether its first manifest is marked as a fork, or cannot be read.
    fn may_be_fork(&self, contents: &dyn Contents) -> bool {
        contents.manifest(&self.first_backup).map_or(true, |manifest| manifest.is_fork)
    }
}

/// Fails if another timeline may contain newer data than `newest`: either a later orphan, or one of
/// the `older` timelines that was still receiving uploads.
pub(super) fn check_newest(
    catalog: &Catalog,
    newest: &Timeline,
    older: &[Timeline],
    contents: &dyn Contents,
) -> Result<()> {
    let horizon_ms = horizon_ms(catalog, newest, contents);
    let newest_upload_ms = newest.last_upload_ms(catalog, horizon_ms);

    // An orphan is ignored only if uploads to `newest` have continued well after its last one.
    if let Some((orphan, orphan_upload_ms)) = catalog.orphan_after(newest.id())
        && newest_upload_ms <= orphan_upload_ms + newest.idle_timeout_ms(contents)
    {
        let message = format!(
            "cannot restore the newest moment: timeline {orphan} has a log until {}, but no backup; \
            {}; to restore that one, {HOW_TO_CHOOSE}",
            shown_time(orphan_upload_ms),
            describe_timelines(std::iter::once(newest))
        );
        return Err(Error::new(ErrorKind::Damaged, message));
    }

    // A rival is an older timeline that may contain the newest data. All of these are true:
    // - it has a log, or a higher revision than `newest`;
    // - it had an upload after `newest` began;
    // - it did not yet count as ended at the last upload to `newest`.
    let is_rival = |other: &&Timeline| {
        let upload_ms = other.last_upload_ms(catalog, horizon_ms);
        (other.has_log || other.last_span.last_revision > newest.last_span.last_revision)
            && upload_ms > newest.first_backup.unix_ms
            && upload_ms > newest_upload_ms.saturating_sub(other.idle_timeout_ms(contents))
    };
    let rivals: Vec<_> = older.iter().rev().filter(is_rival).collect();
    if !rivals.is_empty() {
        return Err(Error::usage(format!(
            "the newest moment is not clear, because two histories were stored under one cluster \
            id at the same time: {}; {HOW_TO_CHOOSE}",
            describe_timelines(std::iter::once(newest).chain(rivals))
        )));
    }
    Ok(())
}

/// Returns the latest believable time of an upload: the present, plus a tolerance. Later times come
/// from a clock that was ahead.
///
/// Returns `None` if every object at the end of `newest` has such a later time. This host's clock
/// may then be the wrong one, so all times count.
fn horizon_ms(catalog: &Catalog, newest: &Timeline, contents: &dyn Contents) -> Option<i64> {
    let horizon_ms = contents.now_ms().saturating_add(STEP_BACK_MS);
    let is_host_clock_plausible = newest
        .objects(catalog)
        .any(|(index, unix_ms)| index >= newest.last_index && unix_ms <= horizon_ms);
    is_host_clock_plausible.then_some(horizon_ms)
}

/// Returns a warning if an orphan is newer than the `chosen` timeline.
pub(super) fn orphan_warning(catalog: &Catalog, chosen: Id) -> Option<String> {
    let (orphan, _) = catalog.orphan_after(chosen)?;
    Some(format!("this is timeline {chosen}; timeline {orphan} is newer, but has lost its backups"))
}

/// Returns a warning that lists the timelines whose history may differ from the `chosen` one.
pub(super) fn other_histories_warning(
    timelines: &[Timeline],
    chosen: Id,
    contents: &dyn Contents,
) -> Option<String> {
    let own = timelines.iter().find(|it| it.id() == chosen)?;
    // The manifest of the chosen timeline is fetched at most once.
    let may_own_be_fork = LazyCell::new(|| own.may_be_fork(contents));
    let may_differ = |other: &&Timeline| match other.id().cmp(&chosen) {
        Ordering::Less => diverges(other, own, || *may_own_be_fork),
        Ordering::Equal => false,
        Ordering::Greater => diverges(own, other, || other.may_be_fork(contents)),
    };
    let others = describe_timelines(timelines.iter().rev().filter(may_differ));
    if others.is_empty() {
        return None;
    }
    Some(format!(
        "this is timeline {chosen}, and the cluster id may have another history: {others}; to \
        restore that one, {HOW_TO_CHOOSE}"
    ))
}

/// Whether `newer` is taken not to continue `older`. `may_newer_be_fork` fetches a manifest, so it
/// is called only if the names of the objects do not decide.
fn diverges(older: &Timeline, newer: &Timeline, may_newer_be_fork: impl Fn() -> bool) -> bool {
    let repeats_revisions = newer.first_backup.revision < older.last_span.last_revision;
    let repeats_indexes = newer.first_backup.index <= older.last_index;
    repeats_revisions || (older.has_log && (repeats_indexes || may_newer_be_fork()))
}

fn describe_timelines<'a>(timelines: impl Iterator<Item = &'a Timeline>) -> String {
    let line = |timeline: &Timeline| {
        let span = &timeline.last_span;
        format!("timeline {} ends at {}", span.timeline, end_of(span))
    };
    timelines.take(NAMED_MAX).map(line).collect::<Vec<_>>().join(", ")
}
