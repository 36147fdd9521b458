//! Reads return the same with gaps as without, and pass few deleted keys.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::effects::LoggedEvent;
use metastore_domain::view::Detail;
use metastore_domain::{At, KeyRange, Machine, Mutation, Order, Revision, Timeline, Version, View};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use crate::store::engine::rocks::{OpenMode, RocksEngine};
use crate::store::read::counts::ChunkChanges;
use crate::store::{Applied, Batch, Reads, Rows, Store};

const ORDERS: [Order; 2] = [Order::Ascending, Order::Descending];

/// A store on RocksDB, written in the steps of `StoreWriter`.
struct Fixture {
    store: Store,
    live: BTreeMap<Bytes, Version>,
    next: Revision,
    batch: Batch,
    changes: ChunkChanges,
    _dir: tempfile::TempDir,
}

fn key(prefix: &str, number: u32) -> Bytes {
    Bytes::from(format!("{prefix}/{number:06}"))
}

fn seed() -> u64 {
    std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random)
}

fn prefix(prefix: &str) -> KeyRange {
    KeyRange::between(format!("{prefix}/").into(), Some(format!("{prefix}0").into()))
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store =
            Store::new(Arc::new(RocksEngine::open(dir.path(), OpenMode::Create, 1 << 20).unwrap()));
        store.counts().load(store.engine().newest()).unwrap();
        let (live, batch, changes) = Default::default();
        Self { store, live, next: Revision::start_of(2), batch, changes, _dir: dir }
    }

    fn add(&mut self, mutation: &Mutation) {
        let Self { store, batch, changes, .. } = self;
        store.counts().track(changes, mutation, store.engine().newest(), batch).unwrap();
        batch.add(mutation);
    }

    fn log(&mut self, key: &Bytes, is_delete: bool, ended: Option<Version>) {
        let at = self.next;
        self.next.sub += 1;
        if is_delete || ended.is_none() {
            self.add(&Mutation::LogBirth { at, key: key.clone(), born: !is_delete });
        }
        let key = key.clone();
        let dead_rows = 0;
        let dead_bytes = 0;
        let event = LoggedEvent { at, key, is_delete, dead_rows, dead_bytes, ended };
        self.add(&Mutation::LogEvent(event));
    }

    fn put(&mut self, key: Bytes) {
        let version = Version::encode(self.next.main, self.next, 1, b"v", 0);
        let ended = self.live.insert(key.clone(), version.clone());
        self.log(&key, false, ended);
        self.add(&Mutation::SetLive { key, version });
    }

    fn delete(&mut self, key: Bytes) {
        if let Some(ended) = self.live.remove(&key) {
            self.log(&key, true, Some(ended));
            self.add(&Mutation::RemoveLive { key });
        }
    }

    fn write(&mut self) {
        let store = &self.store;
        let revision = self.next.main;
        let mut batch = std::mem::take(&mut self.batch);
        let changes = std::mem::take(&mut self.changes);
        store.counts().put_changes(&changes, &mut batch);
        batch.set_state(&Machine { revision, ..Machine::default() }, Applied { index: 1, term: 1 });
        store.engine().write(&batch).unwrap();
        store.counts().apply_changes(&changes, revision);
        store.counts().settle_gaps(store.engine().newest(), revision).unwrap();
        self.next = Revision::start_of(revision + 1);
    }

    /// Asserts that the first key, the last key and the count of `range` are right at `at`, and
    /// that RocksDB passes few rows for them.
    fn assert_cheap(&self, range: &KeyRange, at: At) {
        let expected: Vec<_> = self.live.keys().filter(|key| range.contains(key)).collect();
        let read = |rows: &Rows<'_>| {
            for (order, end) in ORDERS.into_iter().zip([expected.first(), expected.last()]) {
                assert_eq!(scan(rows, order, range, at, 2).first(), end.copied());
            }
            assert_eq!(rows.count(range, at).unwrap(), expected.len() as i64);
        };
        let steps = steps_of(|| self.store.at_one_moment(read));
        assert!((1..3000).contains(&steps), "{steps} steps at {at:?}");
    }
}

/// The number of rows that RocksDB passes in its memtables during `work`.
fn steps_of(work: impl FnOnce()) -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut perf = PerfContext::default();
    perf.reset();
    work();
    let steps = [PerfMetric::NextOnMemtableCount, PerfMetric::PrevOnMemtableCount];
    steps.map(|metric| perf.metric(metric)).iter().sum()
}

fn scan(rows: &Rows<'_>, order: Order, range: &KeyRange, at: At, most: usize) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let scanned = rows.scan_at(order, range, at, Detail::Heads, &mut |row| {
        keys.push(Bytes::copy_from_slice(row.key));
        if keys.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    scanned.map(|()| keys).unwrap()
}

#[test]
fn two_queues_that_take_turns_are_read_without_their_deleted_keys() {
    let mut fixture = Fixture::new();
    for number in 0..4000 {
        fixture.put(key("up", number + 3));
        fixture.put(key("down", 5000 - number - 3));
        fixture.delete(key("up", number));
        fixture.delete(key("down", 5000 - number));
        fixture.write();
    }
    let in_transaction = At::Before(Revision::new(fixture.next.main, 1));
    fixture.put(key("up", 9999));
    fixture.write();
    for at in [At::Now, in_transaction] {
        fixture.assert_cheap(&prefix("up"), at);
        fixture.assert_cheap(&prefix("down"), at);
    }
}

#[test]
fn a_lock_with_scattered_keys_is_read_without_its_deleted_keys() {
    let mut fixture = Fixture::new();
    let scattered = |number: u32| key("lock", number * 7919 % 100_003);
    for number in 0..8000 {
        fixture.put(scattered(number + 1));
        fixture.delete(scattered(number));
        fixture.write();
    }
    fixture.assert_cheap(&prefix("lock"), At::Now);
}

#[test]
fn a_range_that_was_deleted_at_once_is_not_read() {
    let mut fixture = Fixture::new();
    (0..8001).for_each(|number| fixture.put(key("a", number)));
    fixture.write();
    for number in 0..8000 {
        let ended = fixture.live.remove(&key("a", number));
        fixture.log(&key("a", number), true, ended);
    }
    fixture.add(&Mutation::RemoveLiveRange { first: key("a", 0), last: key("a", 7999) });
    fixture.write();
    fixture.assert_cheap(&prefix("a"), At::Now);
    // Only the result is checked: beside this key RocksDB may pass rows under the range tombstone.
    fixture.put(key("a", 4000));
    fixture.write();
    let read = |order| {
        fixture.store.at_one_moment(|rows| scan(rows, order, &prefix("a"), At::Now, usize::MAX))
    };
    assert_eq!(read(Order::Ascending), [key("a", 4000), key("a", 8000)]);
    assert_eq!(read(Order::Descending), [key("a", 8000), key("a", 4000)]);
}

#[test]
fn a_range_delete_passes_its_keys_once_and_hides_none_that_the_same_write_adds() {
    const KEYS: u32 = 8000;
    for added in [0..0, 3000..3001, 3000..3500] {
        let mut fixture = Fixture::new();
        (0..=KEYS).for_each(|number| fixture.put(key("a", number)));
        fixture.write();
        for number in 0..KEYS {
            let ended = fixture.live.remove(&key("a", number));
            fixture.log(&key("a", number), true, ended);
        }
        fixture.add(&Mutation::RemoveLiveRange { first: key("a", 0), last: key("a", KEYS - 1) });
        added.clone().for_each(|number| fixture.put(key("a", number)));
        let steps = steps_of(|| fixture.write());
        assert!(steps < 2 * u64::from(KEYS), "{steps} steps with {added:?}");
        let read =
            |rows: &Rows<'_>| scan(rows, Order::Ascending, &prefix("a"), At::Now, usize::MAX);
        assert!(fixture.store.at_one_moment(read).iter().eq(fixture.live.keys()), "{added:?}");
    }
}

#[test]
fn every_snapshot_has_its_keys_whatever_is_tracked_or_written_later() {
    const KEYS: u32 = 1500;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut fixture = Fixture::new();
    let store = fixture.store.clone();
    let mut moments: Vec<(Box<dyn Reads>, i64, BTreeSet<Bytes>)> = Vec::new();
    let gaps_met = Cell::new(0);
    for _round in 0..120 {
        let first = random.random_range(0..KEYS);
        let most = [3, 600][random.random_range(0..2)];
        let run = first..first + random.random_range(1..most);
        run.clone().for_each(|number| fixture.put(key("k", number)));
        if random.random_bool(0.8) {
            run.for_each(|number| fixture.delete(key("k", number)));
        }
        // The changes are tracked and not written: also the newest snapshot must not see them.
        for (index, (reads, revision, _)) in moments.iter().enumerate().rev().take(4) {
            let rows = Rows::counted(reads.as_ref(), store.counts(), store.engine().newest());
            let (_, then, keys) = &moments[index.saturating_sub(random.random_range(0..3))];
            let at = if then == revision { At::Now } else { At::after(*then) };
            let [from, to] = [0, KEYS / 2].map(|low| key("k", random.random_range(low..KEYS)));
            let range = KeyRange::between(from, random.random_bool(0.7).then_some(to));
            let mut expected: Vec<_> =
                keys.iter().filter(|key| range.contains(key)).cloned().collect();
            assert_eq!(rows.count(&range, at).unwrap(), expected.len() as i64, "seed {seed}");
            for order in ORDERS {
                assert_eq!(scan(&rows, order, &range, at, usize::MAX), expected, "seed {seed}");
                expected.reverse();
            }
            let gap = store.counts().gaps().first_gap(Order::Ascending, &range, *revision);
            gaps_met.set(gaps_met.get() + usize::from(gap.is_some()));
        }
        fixture.write();
        let keys = fixture.live.keys().cloned().collect();
        moments.push((store.engine().snapshot(), fixture.next.main - 1, keys));
    }
    assert!(gaps_met.get() > 0, "seed {seed}");
}

#[test]
fn more_deletes_than_borders_can_mark_leave_a_gap_and_hide_no_key() {
    let fixture = Fixture::new();
    let gaps = fixture.store.counts().gaps();
    let reads = fixture.store.engine().newest();
    let mut batch = Batch::default();
    let version = Version::encode(2, Revision::start_of(2), 1, b"v", 0);
    batch.add(&Mutation::SetLive { key: Bytes::from("b/live"), version });
    fixture.store.engine().write(&batch).unwrap();
    for (revision, name) in (3..).zip(["a", "b", "c", "d"]) {
        (0..140_000).for_each(|number| gaps.track_deleted(&key(name, number), revision));
        gaps.settle(reads, revision).unwrap();
    }
    let [low, high] = ORDERS.map(|order| gaps.first_gap(order, &KeyRange::all(), 6).unwrap());
    assert!(low.contains(&key("a", 0)) && low.contains(&key("b", 130_000)), "{low:?}");
    assert!(high.contains(&key("c", 1000)) && high.end().is_none(), "{high:?}");
    assert!(!low.contains(b"b/live") && !high.contains(b"b/live"));
}

fn lease_keys(store: &Store, lease: i64) -> Vec<Bytes> {
    store.at_one_moment(|rows| rows.lease_keys(lease, &[], usize::MAX)).unwrap().keys
}

#[test]
fn a_lease_is_read_without_the_keys_that_have_left_it() {
    let mut fixture = Fixture::new();
    let scattered = |number: u32| key("lock", number * 7919 % 100_003);
    for number in 0..8000 {
        fixture.add(&Mutation::Attach { lease: 1, key: scattered(number + 1) });
        fixture.add(&Mutation::Detach { lease: 1, key: scattered(number) });
        fixture.add(&Mutation::Attach { lease: 2, key: key("a", number) });
        fixture.write();
    }
    fixture.add(&Mutation::DetachUntil { lease: 2, last: key("a", 7998) });
    fixture.write();
    for (lease, left) in [(1, scattered(8000)), (2, key("a", 7999))] {
        let steps = steps_of(|| assert_eq!(lease_keys(&fixture.store, lease), [left]));
        assert!(steps < 2000, "{steps} steps for lease {lease}");
    }
}

#[test]
fn a_write_passes_no_tombstones_of_a_lease_whose_keys_are_too_long_for_borders() {
    let mut fixture = Fixture::new();
    let mut attach_and_detach = |number| {
        let key = key(&"long".repeat(130), number);
        fixture.add(&Mutation::Attach { lease: 1, key: key.clone() });
        fixture.add(&Mutation::Detach { lease: 1, key });
        fixture.write();
    };
    (0..1000).for_each(&mut attach_and_detach);
    assert_eq!(steps_of(|| attach_and_detach(1000)), 0);
}

/// A replay may attach a key that is attached, and detach one that is not.
#[test]
fn gaps_hide_no_key_of_a_lease_whatever_is_attached_or_detached() {
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut fixture = Fixture::new();
    for _round in 0..300 {
        let lease = [1, 2, -1][random.random_range(0..3)];
        let first = random.random_range(0..1000);
        let most = [3, 400][random.random_range(0..2)];
        let keys = (first..first + random.random_range(1..most)).map(|number| key("k", number));
        match random.random_range(0..10) {
            0 => fixture.add(&Mutation::DetachUntil { lease, last: key("k", first) }),
            1..5 => keys.for_each(|key| fixture.add(&Mutation::Attach { lease, key })),
            _ => keys.for_each(|key| fixture.add(&Mutation::Detach { lease, key })),
        }
        if random.random_bool(0.5) {
            fixture.write();
        }
        let without_gaps = fixture.store.newest().lease_keys(lease, &[], usize::MAX).unwrap().keys;
        assert_eq!(lease_keys(&fixture.store, lease), without_gaps, "seed {seed}");
    }
}
