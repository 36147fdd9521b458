//! Which backups and log segments are no longer kept.
//!
//! A time that contradicts the order of the log was made by a wrong clock. Such a backup replaces
//! no other one, and the log never starts from it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::catalog::Catalog;
use super::labels::contradictions;
use super::links::{Link, Links};
use crate::clock::milliseconds;
use crate::format::names::{BackupName, Heartbeat, Id};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Backups that are further ahead are counted apart, so that they displace no others.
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
    /// Each moment that is younger stays restorable.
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
    let (in_order, out_of_order) = by_order(backups);
    let (past, future): (Vec<_>, Vec<_>) = in_order.iter().partition(|it| it.unix_ms <= latest_ms);
    for backups in [&past, &future, &out_of_order] {
        kept.extend(last_of_periods(backups, HOUR_MS, keep.hourly));
        kept.extend(last_of_periods(backups, DAY_MS, keep.daily));
        kept.extend(last_of_periods(backups, 7 * DAY_MS, keep.weekly));
    }

    let start_ms = start_of_log(&past, keep, now_ms);
    // For each timeline whose log is kept: the index of the backup from which the log starts.
    let mut starts = BTreeMap::new();
    for backups in catalog.timelines() {
        let Some(first) = backups.first() else { continue };
        let segments = catalog.segments_of(first.timeline);
        let recent =
            segments.iter().find(|it| (start_ms + 1..=latest_ms).contains(&it.latest_ms()));
        // An older timeline expires as a whole. It may have ended because a copy of the cluster
        // wrote to it, and the log does not continue a backup of that copy.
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
        // The last backup of each day is a later start of the log. So the log is at most a day
        // longer than asked for, and a restore applies at most a day of it.
        if is_recent {
            let days = last_of_periods(backups, DAY_MS, usize::MAX);
            kept.extend(days.into_iter().filter(|it| it > base));
        }
    }

    // The log does not lead across a gap, so the backup after it is needed.
    let is_needed =
        |it: &BackupName| starts.get(&it.timeline).is_some_and(|start| it.index > *start);
    let stretches = catalog.stretches();
    let with_log = stretches.iter().filter(|it| !it.links.is_empty());
    kept.extend(with_log.map(|it| it.first).filter(is_needed));

    // The next segment of a timeline is chained to its tip.
    let tip = |timeline| catalog.segments_of(timeline).iter().max_by_key(|it| it.segment.number);
    let tips: BTreeSet<_> = starts.keys().filter_map(|timeline| tip(*timeline)).collect();
    let is_expired = |link @ Link { segment, .. }: &Link| match starts.get(&segment.timeline) {
        Some(start) => segment.last <= *start && !tips.contains(link),
        // A timeline may have started since the backups were listed.
        None => link.latest_ms() <= start_ms && segment.timeline < newest.timeline,
    };
    let keeps_log = |timeline: Id| starts.contains_key(&timeline) || timeline > newest.timeline;
    Expired {
        backups: backups.iter().filter(|it| !kept.contains(it)).copied().collect(),
        segments: catalog.segments.filter(is_expired),
        heartbeats: expired_heartbeats(catalog, keeps_log),
    }
}

/// All heartbeats of the timelines whose log is not kept. Of the others, those that are more than
/// an hour older than the last one, unless they show that a clock went back.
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

/// The time from which the log is kept. A pause of the backups does not count: it cannot be told
/// from a clock that was set forward.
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

/// The longest subsequence whose times do not fall, and the other backups.
fn by_order(backups: &[BackupName]) -> (Vec<BackupName>, Vec<BackupName>) {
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

fn last_of_periods(backups: &[BackupName], period_ms: i64, count: usize) -> Vec<BackupName> {
    let mut by_time = backups.to_vec();
    by_time.sort_by_key(|backup| backup.unix_ms);
    by_time.reverse();
    by_time.dedup_by_key(|backup| backup.unix_ms.saturating_sub(MONDAY_MS).div_euclid(period_ms));
    by_time.truncate(count);
    by_time
}
