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

pub(crate) fn expired(catalog: &Catalog, keep: &Retention, now_ms: i64) -> Expired {
    let backups = catalog.backups();
    let Some(newest) = backups.last() else { return Expired::default() };
    let mut kept = BTreeSet::from([*newest]);
    let latest_ms = now_ms.saturating_add(FUTURE_AFTER_MS);
    let (in_order, out_of_order) = split_by_time_order(backups);
    let (past, future): (Vec<_>, Vec<_>) = in_order.iter().partition(|it| it.unix_ms <= latest_ms);
    for backups in [&past, &future, &out_of_order] {
        kept.extend(last_of_periods(backups, HOUR_MS, keep.hourly));
        kept.extend(last_of_periods(backups, DAY_MS, keep.daily));
        kept.extend(last_of_periods(backups, 7 * DAY_MS, keep.weekly));
    }

    let start_ms = start_of_log(&past, keep, now_ms);
    // The index of the base backup of each timeline whose log is kept.
    let mut starts = BTreeMap::new();
    for backups in catalog.timelines() {
        let Some(first) = backups.first() else { continue };
        let segments = catalog.segments_of(first.timeline);
        let recent =
            segments.iter().find(|it| (start_ms + 1..=latest_ms).contains(&it.latest_ms()));
        // Only the base of the newest timeline advances; an older timeline expires as a whole. It
        // may have ended because a copy of the cluster wrote to it, and its log would not continue
        // from a backup of that copy.
        let is_base = |backup: &&BackupName| {
            backup.timeline == newest.timeline
                && backup.unix_ms <= start_ms
                && past.binary_search(backup).is_ok()
                && recent.is_none_or(|recent| backup.index < recent.last)
        };
        let base = backups.iter().rfind(is_base).unwrap_or(first);
        let is_recent_beat =
            |it: &Heartbeat| it.timeline == base.timeline && it.until_ms > start_ms;
        let is_recent = segments.iter().any(|it| it.latest_ms() > start_ms)
            || catalog.heartbeats().iter().any(is_recent_beat);
        if is_recent || base.timeline == newest.timeline {
            kept.insert(*base);
            starts.insert(base.timeline, base.index);
        }
        // The last backup of each day is kept as a future base. The stored log is thus at most a
        // day longer than configured, and a restore applies at most a day of it.
        if is_recent {
            let days = last_of_periods(backups, DAY_MS, usize::MAX);
            kept.extend(days.into_iter().filter(|it| it > base));
        }
    }

    // The log after a gap can be applied only to a backup after that gap, which is therefore kept.
    let is_needed =
        |it: &BackupName| starts.get(&it.timeline).is_some_and(|start| it.index > *start);
    let stretches = catalog.stretches();
    let with_log = stretches.iter().filter(|it| !it.links.is_empty());
    kept.extend(with_log.map(|it| it.first).filter(is_needed));

    // The segment with the highest number is kept, because the next upload continues from it.
    let tip = |timeline| catalog.segments_of(timeline).iter().max_by_key(|it| it.segment.number);
    let tips: BTreeSet<_> = starts.keys().filter_map(|timeline| tip(*timeline)).collect();
    let is_expired = |link @ Link { segment, .. }: &Link| match starts.get(&segment.timeline) {
        Some(start) => segment.last <= *start && !tips.contains(link),
        // A timeline after the newest one is kept: it may have started during the listing.
        None => link.latest_ms() <= start_ms && segment.timeline < newest.timeline,
    };
    let keeps_log = |timeline: Id| starts.contains_key(&timeline) || timeline > newest.timeline;
    Expired {
        backups: backups.iter().filter(|it| !kept.contains(it)).copied().collect(),
        segments: catalog.segments.filter(is_expired),
        heartbeats: expired_heartbeats(catalog, keeps_log),
    }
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
    by_time.sort_by_key(|backup| backup.unix_ms);
    by_time.reverse();
    by_time.dedup_by_key(|backup| backup.unix_ms.saturating_sub(MONDAY_MS).div_euclid(period_ms));
    by_time.truncate(count);
    by_time
}
