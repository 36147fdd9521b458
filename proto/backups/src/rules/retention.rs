//! Decides which backups, log segments and heartbeats have expired.
//!
//! A restore replays the stored log, which consists of *segments*, on top of a backup. Each
//! *timeline* (one history of the cluster) keeps a *base*: the backup from which its kept log
//! starts. Other backups are kept by hour, day and week. A *heartbeat* is an object which records
//! that a timeline had no further writes up to some time.
//!
//! If the time of a backup contradicts the order of the log, a wrong clock has dated it. Such
//! backups are counted separately, so they displace no others, and the base never advances to one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::catalog::Catalog;
use super::labels::contradicting_heartbeats;
use super::links::{Link, Links};
use crate::clock::milliseconds;
use crate::format::names::{BackupName, Heartbeat, Id};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Backups that are dated more than this far in the future are counted separately, so that they
/// displace no others.
const FUTURE_AFTER_MS: i64 = 600_000;
/// The epoch was a Thursday, and weeks begin on Monday.
const MONDAY_MS: i64 = 4 * DAY_MS;

/// The last backup of each of the newest hours, days and weeks (in UTC) is kept. Only periods with
/// a backup count, so a pause in the backups deletes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub hourly: usize,
    pub daily: usize,
    pub weekly: usize,
    /// Every moment within this time before the present stays restorable.
    pub log: Duration,
    /// The time between two scheduled backups.
    pub interval: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expired {
    pub backups: Vec<BackupName>,
    pub segments: Links,
    pub heartbeats: Vec<Heartbeat>,
}

/// The period whose log is kept.
#[derive(Clone, Copy)]
struct LogWindow {
    /// The log that is dated after this time is recent, and must stay restorable.
    start_ms: i64,
    /// Anything that is dated after this time is in the future, so its time is not trusted.
    future_after_ms: i64,
}

/// What is kept so that the log can be replayed.
#[derive(Default)]
struct KeptForLog {
    /// The index of the base of each timeline whose log is kept.
    base_indexes: BTreeMap<Id, u64>,
    /// The bases, and the backups that will become bases.
    backups: Vec<BackupName>,
}

/// Returns the objects that are no longer kept at the time `now_ms`.
pub(crate) fn expired(catalog: &Catalog, keep: &Retention, now_ms: i64) -> Expired {
    let backups = catalog.backups();
    let Some(newest) = backups.last() else { return Expired::default() };
    let future_after_ms = now_ms.saturating_add(FUTURE_AFTER_MS);
    let (in_order, out_of_order) = split_by_time_order(backups);
    let (plausible, future): (Vec<_>, Vec<_>) =
        in_order.iter().partition(|it| it.unix_ms <= future_after_ms);
    let window = LogWindow { start_ms: start_of_log(&plausible, keep, now_ms), future_after_ms };
    let KeptForLog { base_indexes, backups: kept_for_log } =
        choose_bases(catalog, &plausible, window, newest.timeline);

    let mut kept = BTreeSet::from([*newest]);
    for group in [&plausible, &future, &out_of_order] {
        kept.extend(last_of_periods(group, HOUR_MS, keep.hourly));
        kept.extend(last_of_periods(group, DAY_MS, keep.daily));
        kept.extend(last_of_periods(group, 7 * DAY_MS, keep.weekly));
    }
    kept.extend(kept_for_log);
    kept.extend(backups_after_gaps(catalog, &base_indexes));

    // A timeline that is newer than the newest listed backup may have started during the listing.
    let keeps_log =
        |timeline: Id| base_indexes.contains_key(&timeline) || timeline > newest.timeline;
    Expired {
        backups: backups.iter().filter(|it| !kept.contains(it)).copied().collect(),
        segments: expired_segments(catalog, &base_indexes, window.start_ms, newest.timeline),
        heartbeats: expired_heartbeats(catalog, keeps_log),
    }
}

/// Chooses a base for the newest timeline, and for each older one that has a recent log.
/// `plausible` contains the sorted backups whose times are neither out of order nor in the future.
fn choose_bases(
    catalog: &Catalog,
    plausible: &[BackupName],
    window: LogWindow,
    newest_timeline: Id,
) -> KeptForLog {
    let mut kept = KeptForLog::default();
    for backups in catalog.timelines() {
        let Some(first) = backups.first() else { continue };
        let segments = catalog.segments_of(first.timeline);
        let is_newest_timeline = first.timeline == newest_timeline;
        // An older timeline keeps its first backup as its base, and expires as a whole. It may have
        // ended because a copy of the cluster wrote to it. A later backup may then come from that
        // copy, and the timeline's log would not continue from such a backup.
        let base = if is_newest_timeline {
            last_possible_base(backups, plausible, &segments, window).unwrap_or(first)
        } else {
            first
        };
        let is_recent_heartbeat =
            |it: &Heartbeat| it.timeline == base.timeline && it.until_ms > window.start_ms;
        let has_recent_log = segments.iter().any(|it| it.latest_ms() > window.start_ms)
            || catalog.heartbeats().iter().any(is_recent_heartbeat);
        if has_recent_log || is_newest_timeline {
            kept.backups.push(*base);
            kept.base_indexes.insert(base.timeline, base.index);
        }
        // The last backup of each day is kept as a future base. The stored log is thus at most a
        // day longer than configured, and a restore applies at most a day of it.
        if has_recent_log {
            let daily_backups = last_of_periods(backups, DAY_MS, usize::MAX);
            kept.backups.extend(daily_backups.into_iter().filter(|it| it > base));
        }
    }
    kept
}

/// Returns the last of a timeline's `backups` that may become its base. The log up to the base is
/// deleted, so such a backup:
/// - is dated at or before the start of `window`;
/// - has a plausible time;
/// - precedes the end of the first segment that is dated within `window`, so that this segment is
///   kept even if its time contradicts that of the backup.
fn last_possible_base<'a>(
    backups: &'a [BackupName],
    plausible: &[BackupName],
    segments: &Links,
    window: LogWindow,
) -> Option<&'a BackupName> {
    let kept_period = window.start_ms + 1..=window.future_after_ms;
    let first_recent = segments.iter().find(|it| kept_period.contains(&it.latest_ms()));
    backups.iter().rfind(|backup| {
        backup.unix_ms <= window.start_ms
            && plausible.binary_search(backup).is_ok()
            && first_recent.is_none_or(|recent| backup.index < recent.last)
    })
}

/// Returns the backups from which a kept log resumes after a gap. That part of the log cannot be
/// replayed on any earlier backup.
fn backups_after_gaps(catalog: &Catalog, base_indexes: &BTreeMap<Id, u64>) -> Vec<BackupName> {
    let is_after_base =
        |it: &BackupName| base_indexes.get(&it.timeline).is_some_and(|base| it.index > *base);
    // A stretch is a backup, and the segments (`links`) that follow it without a gap.
    let stretches = catalog.stretches();
    let with_log = stretches.iter().filter(|it| !it.links.is_empty());
    with_log.map(|it| it.first).filter(is_after_base).collect()
}

/// Returns the expired segments. In a timeline with a base, they are those that end at or before
/// the base. In any other timeline, they expire by their time.
fn expired_segments(
    catalog: &Catalog,
    base_indexes: &BTreeMap<Id, u64>,
    log_start_ms: i64,
    newest_timeline: Id,
) -> Links {
    // The segment with the highest number is kept, because the next upload continues from it.
    let tip = |timeline| catalog.segments_of(timeline).iter().max_by_key(|it| it.segment.number);
    let tips: BTreeSet<_> = base_indexes.keys().filter_map(|timeline| tip(*timeline)).collect();
    let is_expired = |link: &Link| match base_indexes.get(&link.segment.timeline) {
        Some(base_index) => link.segment.last <= *base_index && !tips.contains(link),
        // A timeline that is newer than the newest listed backup is kept, because it may have
        // started during the listing.
        None => link.latest_ms() <= log_start_ms && link.segment.timeline < newest_timeline,
    };
    catalog.segments.filter(is_expired)
}

/// Returns the expired heartbeats. If the log of a timeline is not kept, all its heartbeats expire.
/// Otherwise a heartbeat expires when it is more than an hour older than the last one, unless it
/// shows that a clock went back.
fn expired_heartbeats(catalog: &Catalog, keeps_log: impl Fn(Id) -> bool) -> Vec<Heartbeat> {
    let mut expired = Vec::new();
    for heartbeats in catalog.heartbeats().chunk_by(|a, b| a.timeline == b.timeline) {
        let Some(last) = heartbeats.last() else { continue };
        let clock_evidence =
            contradicting_heartbeats(&catalog.segments_of(last.timeline), heartbeats);
        let is_obsolete =
            |it: &Heartbeat| last.until_ms - it.until_ms > HOUR_MS && !clock_evidence.contains(it);
        expired.extend(heartbeats.iter().filter(|it| !keeps_log(it.timeline) || is_obsolete(it)));
    }
    expired
}

/// Returns the time from which the log is kept: `keep.log` before `now_ms`, not counting long
/// pauses between backups. Such a pause cannot be distinguished from a clock that was set forward.
fn start_of_log(backups: &[BackupName], keep: &Retention, now_ms: i64) -> i64 {
    // A pause is long if it exceeds both two backup intervals and two days.
    let long_pause_ms = milliseconds(keep.interval).max(DAY_MS).saturating_mul(2);
    // Go back from backup to backup, until the time between them has used up `keep.log`.
    let mut start_ms = now_ms;
    let mut remaining_ms = milliseconds(keep.log);
    for backup in backups.iter().rev() {
        let pause_ms = start_ms.saturating_sub(backup.unix_ms).max(0);
        let counted_ms = if pause_ms > long_pause_ms { 0 } else { pause_ms };
        if counted_ms >= remaining_ms {
            break;
        }
        start_ms -= pause_ms;
        remaining_ms -= counted_ms;
    }
    start_ms.saturating_sub(remaining_ms)
}

/// Splits the backups, which are in log order, into the longest subsequence whose times never
/// decrease, and the remaining backups. This is the usual algorithm for the longest increasing
/// subsequence (patience sorting).
fn split_by_time_order(backups: &[BackupName]) -> (Vec<BackupName>, Vec<BackupName>) {
    // For each length, the last backup of the subsequence that ends earliest.
    let mut tails: Vec<&BackupName> = Vec::new();
    // For each backup, the one before it in the longest subsequence that ends with it.
    let mut predecessors = BTreeMap::new();
    for backup in backups {
        let length = tails.partition_point(|it| it.unix_ms <= backup.unix_ms);
        if let Some(&previous) = length.checked_sub(1).and_then(|at| tails.get(at)) {
            predecessors.insert(backup, previous);
        }
        match tails.get_mut(length) {
            Some(tail) => *tail = backup,
            None => tails.push(backup),
        }
    }
    let chain = std::iter::successors(tails.last().copied(), |it| predecessors.get(it).copied());
    let in_order: BTreeSet<_> = chain.collect();
    backups.iter().partition(|it| in_order.contains(it))
}

/// Returns the last backup of each of the newest `count` periods that contain a backup.
fn last_of_periods(backups: &[BackupName], period_ms: i64, count: usize) -> Vec<BackupName> {
    let mut by_time = backups.to_vec();
    // The sort is stable, so of two backups with one time, the later in the log comes first below.
    by_time.sort_by_key(|backup| backup.unix_ms);
    by_time.reverse();
    by_time.dedup_by_key(|backup| backup.unix_ms.saturating_sub(MONDAY_MS).div_euclid(period_ms));
    by_time.truncate(count);
    by_time
}
