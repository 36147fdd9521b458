use std::time::Duration;

use proptest::prelude::*;

use super::catalog::Catalog;
use super::links::{Link, Sorter};
use super::plan::Plan;
use super::retention::{Retention, expired};
use super::writes::Contents;
use crate::error::{Error, ErrorKind, Result};
use crate::format::documents::Manifest;
use crate::format::names::{BackupName, Heartbeat, Id, SegmentName};
use crate::format::segment::Entry;
use crate::moment::Until;

const HOUR: i64 = 3_600_000;
/// 2026-03-02, at midnight.
const MONDAY: i64 = 1_772_409_600_000;
const DEFAULT: Retention = Retention {
    hourly: 24,
    daily: 7,
    weekly: 4,
    log: Duration::from_secs(168 * 3600),
    interval: Duration::from_secs(3600),
};

/// In these histories entry `n` makes revision `n`, `n` hours after `MONDAY`.
fn at(index: u64) -> i64 {
    MONDAY + index as i64 * HOUR
}

fn backup(timeline: u64, index: u64) -> BackupName {
    let timeline = Id(timeline);
    let revision = index as i64;
    BackupName { timeline, index, unix_ms: at(index), revision, ..BackupName::default() }
}

fn segment(timeline: u64, first: u64, last: u64) -> SegmentName {
    SegmentName {
        timeline: Id(timeline),
        first,
        last,
        follows: Id(1000 + first - 1),
        checksum: Id(1000 + last),
        first_ms: at(first),
        until_ms: at(last),
        revision: last as i64,
        member: Id(1),
        number: 0,
    }
}

fn listing(backups: Vec<BackupName>, segments: Vec<SegmentName>) -> Catalog {
    let mut sorter = Sorter::default();
    segments.into_iter().for_each(|segment| sorter.add(Link::of_whole_segment(segment)));
    Catalog::new(backups, sorter.finish())
}

/// The entries of a segment follow each other by an hour, from its first time on.
struct ByNames;

impl Contents for ByNames {
    fn manifest(&self, name: &BackupName) -> Result<Manifest> {
        Ok(Manifest { name: *name, ..Manifest::default() })
    }

    fn entries(&self, Link { segment, .. }: &Link) -> Result<Vec<Entry>> {
        let entry = |index: u64| Entry {
            index,
            term: segment.timeline.0,
            unix_ms: segment.first_ms + (index - segment.first) as i64 * HOUR,
            revision: index as i64,
            data: "\x08\x01".into(),
        };
        Ok((segment.first..=segment.last).map(entry).collect())
    }

    fn now_ms(&self) -> i64 {
        at(1_000_000)
    }
}

fn plan(catalog: &Catalog, until: Until) -> Result<Plan> {
    super::plan::plan(catalog, until, &ByNames, &command)
}

fn command(timeline: Option<Id>, revision: i64) -> String {
    format!("restore {:?} {revision}", timeline.map(|it| it.0))
}

/// The timeline and the index of the best backup, and the ranges of the entries after it.
fn planned(catalog: &Catalog, until: Until) -> (u64, u64, Vec<(u64, u64)>) {
    let Plan { backups, links, last_index, .. } = plan(catalog, until).unwrap();
    let backup = backups.last().unwrap();
    let later = links.iter().filter(|link| link.last.min(last_index) > backup.index);
    let ranges = later.map(|link| (link.segment.first, link.last.min(last_index))).collect();
    (backup.timeline.0, backup.index, ranges)
}

#[test]
fn a_plan_has_the_last_backup_before_the_moment_and_the_log_up_to_it() {
    let segments = [(11, 15), (16, 25), (26, 30)].map(|(first, last)| segment(1, first, last));
    let catalog = listing(vec![backup(1, 10), backup(1, 20)], segments.into());
    assert_eq!(planned(&catalog, Until::Newest), (1, 20, vec![(16, 25), (26, 30)]));
    assert_eq!(planned(&catalog, Until::Revision(15)), (1, 10, vec![(11, 15)]));
    // No entry of this segment is applied. It shows whether the backup is of the same history.
    assert_eq!(planned(&catalog, Until::Revision(20)), (1, 20, vec![(16, 25)]));
    assert_eq!(planned(&catalog, Until::Time(at(20) - 1)), (1, 10, vec![(11, 15), (16, 19)]));
    assert_eq!(planned(&catalog, Until::Time(at(26) - 1)), (1, 20, vec![(16, 25)]));
    let spans = catalog.spans();
    assert_eq!((spans.len(), spans[0].first_revision, spans[0].last_revision), (1, 10, 30));
}

#[test]
fn a_moment_outside_of_the_stored_ones_names_the_nearest() {
    let catalog = listing(vec![backup(1, 10)], vec![segment(1, 11, 15)]);
    for (until, part) in [
        (Until::Revision(9), "oldest stored moment is 2026-03-02T10:00:00.000Z (revision 10)"),
        (Until::Time(at(16)), "newest stored moment is 2026-03-02T15:00:00.000Z (revision 15)"),
    ] {
        let error = plan(&catalog, until).unwrap_err();
        assert!(error.kind == ErrorKind::Usage && error.message.contains(part), "{error}");
    }
    assert_eq!(plan(&Catalog::default(), Until::Newest).unwrap_err().kind, ErrorKind::Missing);
}

#[test]
fn a_gap_is_named_and_the_moments_before_it_restore() {
    let catalog = listing(vec![backup(1, 10)], vec![segment(1, 11, 15), segment(1, 21, 25)]);
    for until in [Until::Newest, Until::Revision(16), Until::Time(at(22))] {
        let error = plan(&catalog, until).unwrap_err();
        assert!(error.message.contains("a gap from entry 16 to entry 20"), "{error}");
    }
    assert_eq!(planned(&catalog, Until::Revision(15)), (1, 10, vec![(11, 15)]));
}

#[test]
fn the_time_between_two_timelines_is_a_gap() {
    let catalog = listing(vec![backup(1, 10), backup(2, 30)], vec![segment(1, 11, 15)]);
    let error = plan(&catalog, Until::Revision(20)).unwrap_err();
    assert!(error.message.contains("(revision 15) and 2026-03-03T06:00"), "{error}");
}

#[test]
fn an_idle_store_restores_between_its_backups() {
    let later = BackupName { unix_ms: at(20), index: 11, ..backup(1, 10) };
    let catalog = listing(vec![backup(1, 10), later], Vec::new());
    assert_eq!(planned(&catalog, Until::Time(at(15))), (1, 10, vec![]));
}

#[test]
fn a_cluster_that_went_back_has_two_histories_that_are_not_mixed() {
    let rewound = BackupName { unix_ms: at(40), ..backup(2, 12) };
    let after = SegmentName { first_ms: at(41), until_ms: at(42), ..segment(2, 13, 14) };
    let catalog = listing(vec![backup(1, 10), rewound], vec![segment(1, 11, 30), after]);
    assert_eq!(planned(&catalog, Until::Newest), (2, 12, vec![(13, 14)]));
    assert_eq!(planned(&catalog, Until::Revision(13)), (2, 12, vec![(13, 14)]));
    assert_eq!(planned(&catalog, Until::Time(at(13))), (1, 10, vec![(11, 13)]));
    let warning = plan(&catalog, Until::Newest).unwrap().warning.unwrap();
    assert!(warning.contains("timeline 0000000000000001 ends at"), "{warning}");
}

#[test]
fn of_two_segments_with_one_range_the_checksum_chooses() {
    let foreign = SegmentName { checksum: Id(7), ..segment(1, 11, 15) };
    let segments = vec![foreign, segment(1, 11, 15), segment(1, 16, 20)];
    let links = plan(&listing(vec![backup(1, 10)], segments), Until::Newest).unwrap().links;
    assert_eq!(links.get(0).unwrap().segment, segment(1, 11, 15));
}

proptest! {
    #[test]
    fn each_index_counts_once_however_segments_overlap(
        ranges in prop::collection::vec((1..40_u64, 0..12_u64), 1..30),
    ) {
        let segments: Vec<_> = ranges.iter().map(|(first, more)| segment(1, *first, first + more)).collect();
        let end = segments.iter().map(|it| it.last).max().unwrap();
        let is_stored = |index| segments.iter().any(|it| it.first <= index && index <= it.last);
        let has_all = (1..=end).all(is_stored);
        let planned = plan(&listing(vec![backup(1, 0)], segments.clone()), Until::Newest);
        prop_assert_eq!(planned.is_ok(), has_all);
        let mut index = 0;
        for link in planned.iter().flat_map(|plan| plan.links.iter()) {
            prop_assert!(link.segment.first <= index + 1 && index < link.last);
            index = link.last;
        }
        prop_assert!(!has_all || index == end);
    }
}

fn pruned(catalog: &Catalog, keep: &Retention, now_ms: i64) -> Catalog {
    let expired = expired(catalog, keep, now_ms);
    let backups = catalog.backups().iter().filter(|it| !expired.backups.contains(it));
    let deleted: Vec<_> = expired.segments.iter().collect();
    let segments = catalog.segments.filter(|link| !deleted.contains(link));
    Catalog::new(backups.copied().collect(), segments)
}

fn indexes(catalog: &Catalog) -> Vec<u64> {
    catalog.backups().iter().map(|it| it.index).collect()
}

#[test]
fn six_weeks_of_backups_leave_hours_days_weeks_and_each_moment_of_the_last_week() {
    let mut catalog = listing(vec![backup(1, 0)], Vec::new());
    for hour in 1..=1000 {
        let backups = [catalog.backups(), &[backup(1, hour)]].concat();
        let segments = catalog.segments().chain([segment(1, hour, hour)]).collect();
        catalog = pruned(&listing(backups, segments), &DEFAULT, at(hour));
        let oldest = Until::Time(at(hour.saturating_sub(168)));
        assert!(plan(&catalog, oldest).is_ok(), "hour {hour}");
    }
    // Three Sundays, the base of the log, and the ends of six days, of which 839 is a Sunday.
    let older = [503, 671, 815, 839, 863, 887, 911, 935, 959];
    assert_eq!(indexes(&catalog), older.into_iter().chain(977..=1000).collect::<Vec<_>>());
    assert_eq!((catalog.segments().next().unwrap().first, catalog.segments().count()), (816, 185));
}

#[test]
fn the_newest_backup_and_the_log_after_it_are_always_kept() {
    let nothing = Retention { hourly: 0, daily: 0, weekly: 0, log: Duration::ZERO, ..DEFAULT };
    let segments = vec![segment(1, 2, 3), segment(2, 6, 7), segment(2, 8, 9), segment(2, 10, 10)];
    let catalog = listing(vec![backup(1, 1), backup(2, 5), backup(2, 8)], segments.clone());
    let left = pruned(&catalog, &nothing, at(100_000));
    assert_eq!((indexes(&left), left.segments().collect()), (vec![8], segments[2..].to_vec()));
}

#[test]
fn a_pause_deletes_no_backup_and_keeps_the_end_of_the_chain() {
    let catalog = listing((1..=5).map(|it| backup(1, it)).collect(), vec![segment(1, 2, 5)]);
    assert_eq!(pruned(&catalog, &DEFAULT, at(100_000)), catalog);
}

#[test]
fn an_earlier_timeline_keeps_its_log_for_the_same_time() {
    let keep = Retention { hourly: 1, daily: 0, weekly: 0, ..DEFAULT };
    let later = (1..=7).map(|day| backup(2, 24 * day + 6));
    let catalog = listing(later.chain([backup(1, 1)]).collect(), vec![segment(1, 2, 20)]);
    let has_it = |hour| plan(&pruned(&catalog, &keep, at(hour)), Until::Revision(20)).is_ok();
    assert_eq!([187, 188].map(has_it), [true, false]);
}

#[test]
fn backups_of_a_clock_that_was_ahead_take_no_other_backups_place() {
    let keep = Retention { hourly: 2, daily: 0, weekly: 0, log: Duration::ZERO, ..DEFAULT };
    let ahead = |index| BackupName { unix_ms: at(1000 + index), ..backup(1, index) };
    let backups = vec![ahead(1), ahead(2), ahead(3), backup(1, 4), backup(1, 5), backup(1, 6)];
    assert_eq!(indexes(&pruned(&listing(backups, Vec::new()), &keep, at(6))), [2, 3, 5, 6]);
}

#[test]
fn a_newer_timeline_with_older_data_is_not_restored_in_silence() {
    let catalog = listing(vec![backup(1, 10), backup(2, 12)], vec![segment(1, 11, 30)]);
    let error = plan(&catalog, Until::Newest).unwrap_err();
    assert!(error.message.contains("0001 ends at 2026-03-03T06:00:00.000Z"), "{error}");
    assert_eq!(planned(&catalog, Until::Time(at(30))), (1, 10, vec![(11, 30)]));
}

/// A backup and a segment each hour.
fn hourly(hours: u64) -> (Vec<BackupName>, Vec<SegmentName>) {
    (
        (1..=hours).map(|it| backup(1, it)).collect(),
        (2..=hours).map(|it| segment(1, it, it)).collect(),
    )
}

#[test]
fn the_time_of_a_backup_does_not_choose_it() {
    for shift in [-720, -3, 3, 720] {
        let (mut backups, segments) = hourly(10);
        backups[7].unix_ms += shift * HOUR;
        let catalog = listing(backups, segments);
        for hour in 1..=10 {
            match plan(&catalog, Until::Time(at(hour))) {
                Ok(plan) => assert_eq!(plan.backups.last().unwrap().index, hour, "{shift}"),
                // The backup may have the right time, and the writes before it a wrong one.
                Err(Error { message, .. }) => {
                    let is_offered = message.contains(&format!("`restore None {hour}`"));
                    assert!(is_offered && shift < 0 && hour < 8, "{shift}: {message}");
                }
            }
        }
    }
}

#[test]
fn backups_with_a_wrong_time_expire_no_log() {
    for (shift, wrong) in
        [-720, -200, 200, 720].into_iter().flat_map(|it| [(it, 1), (it, 3), (it, 80)])
    {
        let (mut backups, segments) = hourly(100);
        backups[100 - wrong..].iter_mut().for_each(|it| it.unix_ms += shift * HOUR);
        let catalog = listing(backups, segments);
        for now_ms in [at(100), at(100) + shift * HOUR] {
            let left = pruned(&catalog, &DEFAULT, now_ms);
            let has_all = (1..=100).all(|it| plan(&left, Until::Revision(it)).is_ok());
            assert!(has_all, "{wrong} shifted by {shift}, at {now_ms}");
        }
    }
}

#[test]
fn a_time_that_a_clock_has_shown_twice_is_refused() {
    let again = SegmentName { first_ms: at(3), until_ms: at(12), ..segment(1, 11, 20) };
    let early = SegmentName { first_ms: at(2), until_ms: at(2), ..segment(1, 10, 10) };
    let catalog = listing(vec![backup(1, 1)], vec![segment(1, 2, 9), early, again]);
    let error = plan(&catalog, Until::Time(at(5))).unwrap_err();
    assert!(
        error.message.contains("`restore None 5`") && error.message.contains("`restore None 13`"),
        "{error}"
    );
    assert!(catalog.spans()[0].has_uncertain_times);
}

/// Entries 6 to 9 were written just after entry 5, by a clock that was 100 hours ahead.
fn ahead_and_corrected() -> Catalog {
    let ahead = SegmentName { first_ms: at(106), until_ms: at(109), ..segment(1, 6, 9) };
    let beat = |until_ms| Heartbeat {
        timeline: Id(1),
        index: 9,
        checksum: Id(1009),
        until_ms,
        member: Id(1),
    };
    let catalog = listing(vec![backup(1, 1)], vec![segment(1, 2, 5), ahead]);
    catalog.with_heartbeats(vec![beat(at(10)), beat(at(150)), beat(at(200))])
}

#[test]
fn a_heartbeat_shows_that_the_writes_before_it_had_a_clock_that_was_ahead() {
    let catalog = ahead_and_corrected();
    for hour in [6, 20] {
        let Error { kind, message } = plan(&catalog, Until::Time(at(hour))).unwrap_err();
        let has_both = message.contains("`restore None 5`") && message.contains("`restore None 9`");
        assert!(kind == ErrorKind::Ambiguous && has_both, "{message}");
    }
    assert_eq!(planned(&catalog, Until::Time(at(4))), (1, 1, vec![(2, 4)]));
    assert_eq!(planned(&catalog, Until::Time(at(160))), (1, 1, vec![(2, 5), (6, 9)]));
}

#[test]
fn so_does_a_backup_also_after_a_gap_or_of_a_later_timeline() {
    let ahead = SegmentName { first_ms: at(106), until_ms: at(109), ..segment(1, 6, 9) };
    for later in [backup(1, 9), backup(1, 12), backup(2, 12)] {
        let catalog = listing(vec![backup(1, 1), later], vec![segment(1, 2, 5), ahead]);
        assert_eq!(plan(&catalog, Until::Time(at(8))).unwrap_err().kind, ErrorKind::Ambiguous);
    }
}

#[test]
fn a_newer_timeline_that_has_lost_its_backups_is_not_passed_over() {
    let catalog = |end| listing(vec![backup(1, 10)], vec![segment(1, 11, end), segment(2, 14, 20)]);
    let error = plan(&catalog(15), Until::Newest).unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.contains("but no backup"), "{error}");
    assert!(plan(&catalog(15), Until::Revision(14)).unwrap().warning.is_some());
    assert_eq!(planned(&catalog(30), Until::Newest), (1, 10, vec![(11, 30)]));
}

#[test]
fn a_backup_with_the_same_revision_does_not_bridge_a_gap_in_the_log() {
    let users = SegmentName { revision: 15, ..segment(1, 18, 18) };
    let idle = BackupName { revision: 15, ..backup(1, 18) };
    let catalog = listing(vec![backup(1, 10), idle], vec![segment(1, 11, 15), users]);
    assert!(plan(&catalog, Until::Time(at(17))).unwrap_err().message.contains("a gap"));
}

#[test]
fn retention_keeps_the_heartbeat_that_shows_a_step_back() {
    let keep = Retention { log: Duration::from_secs(1000 * 3600), ..DEFAULT };
    let expired = expired(&ahead_and_corrected(), &keep, at(200)).heartbeats;
    assert_eq!(expired.iter().map(|it| it.until_ms).collect::<Vec<_>>(), [at(150)]);
}

#[test]
fn a_write_of_a_clock_that_was_behind_is_not_taken_for_an_earlier_one() {
    let behind = SegmentName {
        first_ms: at(6) - 50 * HOUR,
        until_ms: at(6) - 50 * HOUR,
        ..segment(1, 6, 6)
    };
    let later = SegmentName { first_ms: at(9), until_ms: at(9), ..segment(1, 7, 7) };
    let catalog = listing(vec![backup(1, 1)], vec![segment(1, 2, 5), behind, later]);
    let message = plan(&catalog, Until::Time(at(7))).unwrap_err().message;
    assert!(
        message.contains("`restore None 5`") && message.contains("`restore None 6`"),
        "{message}"
    );
    assert_eq!(plan(&catalog, Until::Time(at(9))).unwrap().last_index, 7);
}

#[test]
fn a_heartbeat_of_the_last_entry_makes_later_times_restorable() {
    let beat = |index, checksum| Heartbeat {
        timeline: Id(1),
        index,
        checksum,
        until_ms: at(20),
        member: Id(1),
    };
    for (heartbeat, counts) in
        [(beat(15, Id(1015)), true), (beat(15, Id(7)), false), (beat(14, Id(1014)), false)]
    {
        let catalog = listing(vec![backup(1, 10)], vec![segment(1, 11, 15)]);
        let catalog = catalog.with_heartbeats(vec![heartbeat]);
        assert_eq!(plan(&catalog, Until::Time(at(20))).is_ok(), counts);
        assert!(plan(&catalog, Until::Time(at(20) + 1)).is_err());
    }
}

#[test]
fn a_heartbeat_shows_lost_entries_although_no_key_has_changed_until_the_next_backup() {
    let heartbeat = Heartbeat { timeline: Id(1), index: 18, ..Heartbeat::default() };
    for index in [18, 19] {
        let idle = BackupName { index, unix_ms: at(20), ..backup(1, 15) };
        let quiet = listing(vec![backup(1, 10), idle], vec![segment(1, 11, 15)]);
        assert!(plan(&quiet, Until::Time(at(19))).is_ok() && quiet.spans().len() == 1);
        // The lost entries may have changed users or leases.
        let catalog = quiet.with_heartbeats(vec![heartbeat]);
        let error = plan(&catalog, Until::Time(at(19))).unwrap_err();
        assert!(error.message.contains("a gap from entry 16 to entry 18"), "{error}");
        assert_eq!(catalog.spans().len(), 2);
        assert_eq!(planned(&catalog, Until::Newest), (1, index, vec![]));
    }
}

#[test]
fn a_heartbeat_after_an_idle_backup_shows_that_the_end_of_the_log_is_lost() {
    let heartbeat = Heartbeat { timeline: Id(1), index: 18, ..Heartbeat::default() };
    let idle = BackupName { index: 16, unix_ms: at(16), ..backup(1, 15) };
    let catalog = listing(vec![backup(1, 10), idle], vec![segment(1, 11, 15)]);
    let error = plan(&catalog.with_heartbeats(vec![heartbeat]), Until::Newest).unwrap_err();
    assert!(error.message.contains("a gap from entry 17 to entry 18"), "{error}");
}

#[test]
fn a_timeline_has_ended_when_it_is_silent_for_two_of_its_log_intervals() {
    struct Interval(i64);
    impl Contents for Interval {
        fn manifest(&self, name: &BackupName) -> Result<Manifest> {
            Ok(Manifest { name: *name, log_interval_ms: self.0, ..Manifest::default() })
        }

        fn entries(&self, link: &Link) -> Result<Vec<Entry>> {
            ByNames.entries(link)
        }

        fn now_ms(&self) -> i64 {
            ByNames.now_ms()
        }
    }
    let is_clear = |interval_s: i64, silent_s: i64| {
        let rival = SegmentName { until_ms: at(15) + 1000 * silent_s, ..segment(2, 13, 15) };
        let catalog = listing(vec![backup(1, 10), backup(2, 12)], vec![segment(1, 11, 15), rival]);
        super::plan::plan(&catalog, Until::Newest, &Interval(1000 * interval_s), &command).is_ok()
    };
    // Earlier releases do not record the interval.
    for (interval_s, silent_s) in [(0, 25), (1, 25), (10, 25), (300, 605)] {
        assert!(!is_clear(interval_s, silent_s - 1) && is_clear(interval_s, silent_s));
    }
}

#[test]
fn segments_without_writes_do_not_lower_the_revisions_that_an_uncertain_time_offers() {
    /// Only these entries are writes. The object store's clock is 6 hours ahead of the leader's.
    struct Skewed(Vec<u64>);
    impl Contents for Skewed {
        fn manifest(&self, name: &BackupName) -> Result<Manifest> {
            ByNames.manifest(name)
        }

        fn entries(&self, link: &Link) -> Result<Vec<Entry>> {
            let mut entries = ByNames.entries(link)?;
            for entry in &mut entries {
                let mut data = Vec::new();
                if self.0.contains(&entry.index) {
                    prost::encoding::sint64::encode(11, &(6 * HOUR), &mut data);
                }
                entry.data = data.into();
            }
            Ok(entries)
        }

        fn now_ms(&self) -> i64 {
            ByNames.now_ms()
        }
    }
    let segments = (11..=20).map(|index| segment(1, index, index)).collect();
    let catalog = listing(vec![backup(1, 10)], segments);
    for pattern in 0..1 << 7 {
        let mut writes: Vec<u64> = (11..18).filter(|it| pattern >> (it - 11) & 1 == 1).collect();
        writes.extend([18, 20]);
        let by_store = writes.iter().copied().rfind(|it| it + 6 <= 18).unwrap_or(10);
        let until = Until::Time(at(18) + HOUR / 2);
        let error = super::plan::plan(&catalog, until, &Skewed(writes), &command).unwrap_err();
        let by_leader = "by the leader's clock it is revision 18:";
        let by_store = format!("by the object store's clock it is revision {by_store}:");
        let offers_both = error.message.contains(by_leader) && error.message.contains(&by_store);
        assert!(offers_both, "{pattern:07b}: {error}");
    }
}
