use bytes::Bytes;
use metastore_domain::alarm::Alarms;
use metastore_domain::command::{DeleteRange, Put};
use metastore_domain::mvcc::Totals;
use metastore_domain::{KeyRange, Machine};

use super::*;
use crate::replica::space::disk_share::Inodes;
use crate::replica::status::reservations::Level;
use crate::store::engine::memory::MemoryEngine;

const MIB: u64 = 1 << 20;

struct Fixture {
    quota: Quota,
    ballast: Arc<Ballast>,
    _directory: tempfile::TempDir,
}

/// A quota over a directory of this machine, with a ballast of 1 MiB.
fn fixture(change: impl FnOnce(&mut DiskShare)) -> Fixture {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = DiskShare {
        directory: directory.path().to_owned(),
        quota_backend_bytes: -1,
        capacity_bytes: 0,
    };
    change(&mut disk);
    let ballast = Arc::new(Ballast::new(directory.path(), MIB));
    let store = Store::new(Arc::new(MemoryEngine::default()));
    let quota = Quota::new(7, Arc::new(MemberStatus::new()), Arc::clone(&ballast), store, disk);
    Fixture { quota, ballast, _directory: directory }
}

/// Sets the bytes that must stay free.
fn keep_free(quota: &Quota, keep_free_bytes: u64) {
    let DiskLimits { disk, quota_bytes, .. } = &**quota.limits.load();
    let DiskShare { quota_backend_bytes, capacity_bytes, .. } = *disk;
    let disk = DiskShare { directory: disk.directory.clone(), quota_backend_bytes, capacity_bytes };
    quota.limits.store(Arc::new(DiskLimits { disk, quota_bytes: *quota_bytes, keep_free_bytes }));
}

fn put(bytes: usize) -> Command {
    Command::Put(Put {
        key: Bytes::from_static(b"k"),
        value: vec![0; bytes].into(),
        lease: 0,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

#[test]
fn a_refused_write_has_the_cause_of_its_alarm() {
    for (capacity, limit, expected) in [
        (0, -1, Ok(())),
        (0, 2000, Ok(())),
        (0, 1000, Err(AlarmCause::Quota)),
        // Nothing is left beside what is kept free.
        (1, -1, Err(AlarmCause::Disk)),
        (1, 1000, Err(AlarmCause::Disk)),
    ] {
        let Fixture { quota, _directory, .. } = fixture(|disk| {
            disk.capacity_bytes = capacity;
            disk.quota_backend_bytes = limit;
        });
        quota.check_disk();
        assert_eq!(quota.reserve_growth(&put(1000)), expected, "{capacity} bytes, quota {limit}");
        let delete = DeleteRange { range: KeyRange::all(), prev_kv: false };
        assert_eq!(quota.reserve_growth(&Command::DeleteRange(delete)), Ok(()), "no growth");
    }
}

#[test]
fn the_level_follows_what_is_free_with_a_step_in_between() {
    let Fixture { quota, _directory, .. } = fixture(|_| ());
    keep_free(&quota, 100 * MIB);
    for (free, inodes, growth, level) in [
        (100, Inodes::Enough, 0, Level::Low),
        (101, Inodes::Enough, 1, Level::Between),
        (150, Inodes::Enough, 50, Level::Between),
        (151, Inodes::Enough, 51, Level::Ample),
        (900, Inodes::Few, 0, Level::Low),
    ] {
        let measured = quota.budgets(free * MIB, inodes);
        assert_eq!(
            (measured.for_growth, measured.level),
            (growth * MIB, level),
            "{free} {inodes:?}"
        );
        assert_eq!(measured.for_deletes, free * MIB, "the rest is for deletes");
    }
}

#[test]
fn an_alarm_is_proposed_by_one_with_its_cause() {
    let Fixture { quota, .. } = fixture(|_| ());
    let (command, proposing) = quota.alarm_to_raise(AlarmCause::Disk).unwrap();
    let member = 7;
    let kind = AlarmKind::NoSpace;
    let cause = AlarmCause::Disk;
    assert_eq!(command, Command::RaiseAlarm { member, kind, cause });
    assert!(quota.alarm_to_raise(AlarmCause::Quota).is_none(), "one is under way");
    drop(proposing);
    assert!(quota.alarm_to_raise(AlarmCause::Quota).is_some());
}

#[test]
fn ballast_is_taken_only_where_it_makes_nothing_low() {
    for (why, kept, capacity, used, is_taken) in [
        ("there is space", 0, 0, 0, true),
        ("it would make the disk low", u64::MAX / 2, 0, 0, false),
        ("the member has space", 0, 10 * MIB, 7 * MIB, true),
        ("the member's share is used up", MIB, 10 * MIB, 8 * MIB, false),
    ] {
        let Fixture { quota, _directory, .. } = fixture(|disk| disk.capacity_bytes = capacity);
        keep_free(&quota, kept);
        assert_eq!(quota.has_space_for_ballast(u64::MAX, used), is_taken, "{why}");
    }
}

#[test]
fn near_the_end_a_write_frees_the_ballast() {
    let Fixture { quota, ballast, _directory } = fixture(|_| ());
    quota.check_disk();
    ballast.before_write();
    assert_eq!(ballast.bytes(), MIB);
    ballast.set_release_due(true);
    ballast.before_write();
    assert_eq!(ballast.bytes(), 0);
    keep_free(&quota, u64::MAX / 2);
    quota.check_disk();
    assert_eq!(ballast.bytes(), 0, "not while little is free");
}

#[test]
fn a_delete_is_counted_only_where_not_all_could_be_deleted() {
    let Fixture { quota, _directory, .. } = fixture(|_| ());
    quota.check_disk();
    let fits = |end_bytes: i64| {
        let totals = Totals { end_bytes, ..Totals::default() };
        quota.status.set_machine(&Machine { totals, ..Machine::default() });
        quota.status.has_space_to_delete_all()
    };
    assert!(fits(100_000) && !fits(1 << 60));
}

#[test]
fn a_larger_quota_ends_its_alarm() {
    let Fixture { quota, _directory, .. } = fixture(|disk| disk.quota_backend_bytes = 1000);
    let totals = Totals { live_bytes: 2000, ..Totals::default() };
    let member = 7;
    let kind = AlarmKind::NoSpace;
    let cause = AlarmCause::Quota;
    let alarms = Alarms::new(vec![Alarm { member, kind, cause }]);
    quota.status.set_machine(&Machine { totals, alarms, ..Machine::default() });
    quota.change(1500, 0);
    assert_eq!(quota.alarm_to_clear(), None);
    quota.change(5000, 0);
    assert_eq!(quota.alarm_to_clear(), Some(Command::ClearAlarm { member, kind, cause }));
    assert_eq!(quota.reserve_growth(&put(1000)), Ok(()));
}
