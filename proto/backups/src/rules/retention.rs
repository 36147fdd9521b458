//! Decides which backups, log segments and heartbeats have expired.
//!
//! Each *timeline* (one history of the cluster) keeps its log from a *base* backup onwards. Other
//! backups are kept by hour, day and week.
//!
//! If the time of a backup contradicts the order of the log, a wrong clock has dated it. Such
//! backups are counted separately, so they displace no others, and the base never advances to one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::catalog::Catalog;
use super::labels::contradictions;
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

/// Returns the objects that are no longer kept at the time `now_ms`.
pub(crate) fn expired(catalog: &Catalog, keep: &Retention, now_ms: i64) -> Expired {
    let backups = catalog.backups();
    let Some(newest) = backups.last() else { return Expired::default() };
    let mut kept = BTreeSet::from([*newest]);
    let future_after_ms = now_ms.saturating_add(FUTURE_AFTER_MS);
    let (in_order, out_of_order) = split_by_time_order(backups);
    let (past, future): (Vec<_>, Vec<_>) =
        in_order.iter().partition(|it| it.unix_ms <= future_after_ms);
    for group in [&past, &future, &out_of_order] {
        kept.extend(last_of_periods(group, HOUR_MS, keep.hourly));
        kept.extend(last_of_periods(group, DAY_MS, keep.daily));
        kept.extend(last_of_periods(group, 7 * DAY_MS, keep.weekly));
    }

    let log_start_ms = start_of_log(&past, keep, now_ms);
    // The index of the base backup of each timeline whose log is kept.
    let mut base_indexes = BTreeMap::new();
    for timeline_backups in catalog.timelines() {
        let Some(first) = timeline_backups.first() else { continue };
        let segments = catalog.segments_of(first.timeline);
        let is_newest_timeline = first.timeline == newest.timeline;
        // Only the base of the newest timeline advances; an older timeline expires as a whole. It
        // may have ended because a copy of the cluster wrote to it, and its log would not continue
        // from a backup of that copy.
        let base = if is_newest_timeline {
            last_possible_base(timeline_backups, &past, &segments, log_start_ms, future_after_ms)
                .unwrap_or(first)
        } else {
            first
        };
        let is_recent_heartbeat =
            |it: &Heartbeat| it.timeline == base.timeline && it.until_ms > log_start_ms;
        let has_recent_log = segments.iter().any(|it| it.latest_ms() > log_start_ms)
            || catalog.heartbeats().iter().any(is_recent_heartbeat);
        if has_recent_log || is_newest_timeline {
            kept.insert(*base);
            base_indexes.insert(base.timeline, base.index);
        }
        // The last backup of each day is kept as a future base. The stored log is thus at most a
        // day longer than configured, and a restore applies at most a day of it.
        if has_recent_log {
            let days = last_of_periods(timeline_backups, DAY_MS, usize::MAX);
            kept.extend(days.into_iter().filter(|it| it > base));
        }
    }

    // The log after a gap can be applied only to a backup after that gap, which is therefore kept.
    let is_after_base =
        |it: &BackupName| base_indexes.get(&it.timeline).is_some_and(|base| it.index > *base);
    let stretches = catalog.stretches();
    let with_log = stretches.iter().filter(|it| !it.links.is_empty());
    kept.extend(with_log.map(|it| it.first).filter(is_after_base));

    let keeps_log =
        |timeline: Id| base_indexes.contains_key(&timeline) || timeline > newest.timeline;
    Expired {
        backups: backups.iter().filter(|it| !kept.contains(it)).copied().collect(),
        segments: expired_segments(catalog, &base_indexes, log_start_ms, newest.timeline),
        heartbeats: expired_heartbeats(catalog, keeps_log),
    }
}

/// Returns the last of a timeline's `backups` that may become its base. Such a backup:
/// - is dated at or before `log_start_ms`;
/// - is in `past`, the sorted backups whose times are plausible;
/// - precedes the end of the first segment that is dated after `log_start_ms`, not counting
///   segments that are dated after `future_after_ms`.
fn last_possible_base<'a>(
    backups: &'a [BackupName],
    past: &[BackupName],
    segments: &Links,
    log_start_ms: i64,
    future_after_ms: i64,
) -> Option<&'a BackupName> {
    let kept_period = log_start_ms + 1..=future_after_ms;
    let first_recent = segments.iter().find(|it| kept_period.contains(&it.latest_ms()));
    backups.iter().rfind(|backup| {
        backup.unix_ms <= log_start_ms
            && past.binary_search(backup).is_ok()
            && first_recent.is_none_or(|recent| backup.index < recent.last)
    })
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
        // A timeline after the newest one is kept: it may have started during the listing.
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
        let steps = contradictions(&catalog.segments_of(last.timeline), heartbeats);
        let is_replaced =
            |it: &Heartbeat| last.until_ms - it.until_ms > HOUR_MS && !steps.contains(it);
        expired.extend(heartbeats.iter().filter(|it| !keeps_log(it.timeline) || is_replaced(it)));
    }
    expired
}

/// Returns the time from which the log is kept: `keep.log` before `now_ms`, not counting long
/// pauses between backups. Such a pause cannot be distinguished from a clock that was set forward.
fn start_of_log(backups: &[BackupName], keep: &Retention, now_ms: i64) -> i64 {
    // A pause is long if it exceeds both two backup intervals and two days.
    let pause_ms = milliseconds(keep.interval).max(DAY_MS).saturating_mul(2);
    let mut start_ms = now_ms;
    let mut left_ms = milliseconds(keep.log);
    for backup in backups.iter().rev() {
        let gap_ms = start_ms.saturating_sub(backup.unix_ms).max(0);
        let counted_ms = if gap_ms > pause_ms { 0 } else { gap_ms };
        if counted_ms >= left_ms {
            break;
        }
        start_ms -= gap_ms;
        left_ms -= counted_ms;
    }
    start_ms.saturating_sub(left_ms)
}

/// Splits the backups, which are in log order, into the longest subsequence whose times never
/// decrease, and the remaining backups.
fn split_by_time_order(backups: &[BackupName]) -> (Vec<BackupName>, Vec<BackupName>) {
    // For each length, the last backup of the subsequence that ends earliest.
    let mut ends: Vec<&BackupName> = Vec::new();
    // For each backup, the one before it in the longest subsequence that ends with it.
    let mut before = BTreeMap::new();
    for backup in backups {
        let length = ends.partition_point(|it| it.unix_ms <= backup.unix_ms);
        if let Some(&previous) = length.checked_sub(1).and_then(|at| ends.get(at)) {
            before.insert(backup, previous);
        }
        match ends.get_mut(length) {
            Some(end) => *end = backup,
            None => ends.push(backup),
        }
    }
    let chain = std::iter::successors(ends.last().copied(), |it| before.get(it).copied());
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
