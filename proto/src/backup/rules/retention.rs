//! Which backups and log segments are no longer kept.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::catalog::Catalog;
use crate::backup::format::names::{BackupName, SegmentName};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const CLOCK_SKEW_MS: i64 = 600_000;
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
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    pub backups: Vec<BackupName>,
    pub segments: Vec<SegmentName>,
}

pub fn expired(catalog: &Catalog, keep: &Retention, now_ms: i64) -> Expired {
    let backups = catalog.backups();
    let Some(newest) = backups.last() else { return Expired::default() };
    let mut kept = BTreeSet::from([*newest]);
    // Backups of a clock that was ahead must not take the places of the others.
    let (past, future): (Vec<_>, Vec<_>) =
        backups.iter().partition(|it| it.unix_ms <= now_ms.saturating_add(CLOCK_SKEW_MS));
    for backups in [past, future] {
        kept.extend(last_of_periods(&backups, HOUR_MS, keep.hourly));
        kept.extend(last_of_periods(&backups, DAY_MS, keep.daily));
        kept.extend(last_of_periods(&backups, 7 * DAY_MS, keep.weekly));
    }

    let start_ms = now_ms.saturating_sub(i64::try_from(keep.log.as_millis()).unwrap_or(i64::MAX));
    // For each timeline whose log is kept: the index of the backup from which the log starts.
    let mut starts = BTreeMap::new();
    for backups in catalog.timelines() {
        let base = backups.iter().rfind(|it| it.unix_ms <= start_ms).or(backups.first());
        let Some(base) = base else { continue };
        let is_recent = catalog.segments_of(base.timeline).iter().any(|it| it.until_ms > start_ms);
        if is_recent || base.timeline == newest.timeline {
            kept.insert(*base);
            starts.insert(base.timeline, base.index);
        }
        // The later starts of the log. So it is at most a day longer than asked for, and a restore
        // applies at most a day of it.
        if is_recent {
            let days = last_of_periods(backups, DAY_MS, usize::MAX);
            kept.extend(days.into_iter().filter(|it| it.unix_ms > start_ms));
        }
    }
    // The next segment is chained to this one.
    let tip = catalog.segments_of(newest.timeline).iter().max_by_key(|it| it.number);
    let is_expired = |segment: &&SegmentName| match starts.get(&segment.timeline) {
        Some(start) => segment.last <= *start && Some(*segment) != tip,
        // A timeline may have started since the backups were listed.
        None => segment.until_ms <= start_ms && segment.timeline < newest.timeline,
    };
    Expired {
        backups: backups.iter().filter(|it| !kept.contains(it)).copied().collect(),
        segments: catalog.segments().iter().filter(is_expired).copied().collect(),
    }
}

fn last_of_periods(backups: &[BackupName], period_ms: i64, count: usize) -> Vec<BackupName> {
    let mut by_time = backups.to_vec();
    by_time.sort_by_key(|backup| backup.unix_ms);
    by_time.reverse();
    by_time.dedup_by_key(|backup| backup.unix_ms.saturating_sub(MONDAY_MS).div_euclid(period_ms));
    by_time.truncate(count);
    by_time
}
