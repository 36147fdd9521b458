//! Leases that expire while the disk has no space to delete all keys, or while the log is
//! replayed.

use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::Rejection;
use metastore_domain::alarm::AlarmKind;
use metastore_domain::cluster::member::Member;
use metastore_domain::command::Put;

use super::*;
use crate::raft::log::memory::MemoryLog;
use crate::replica::status::reservations::{Level, Measured, SMALL_BYTES};
use crate::replica::{
    CallTimes, FIRST_BASE, Input, Outcome, Outputs, Proposer, Replica, ReplicaConfig, WriteSizes,
    bootstrap,
};
use crate::store::engine::memory::MemoryEngine;

const SECOND: i64 = 1000;
/// Keys whose deletion takes more than [`SMALL_BYTES`].
const MANY: usize = 2000;

struct Fixture {
    replica: Replica,
    status: Arc<MemberStatus>,
    leases: Arc<LeaseKeeper>,
    engine: Arc<MemoryEngine>,
    log: MemoryLog,
    now_ms: i64,
    proposals: u64,
}

fn open(
    engine: &Arc<MemoryEngine>,
    log: &MemoryLog,
) -> (Replica, Arc<MemberStatus>, Arc<LeaseKeeper>) {
    let config = ReplicaConfig {
        sizes: WriteSizes { part_keys: 100, part_bytes: 1000, apart_bytes: 1000 },
        ..ReplicaConfig::TEST
    };
    let status = Arc::new(MemberStatus::new());
    let leases = Arc::new(LeaseKeeper::default());
    let store = Store::new(Arc::clone(engine) as _);
    let log = Box::new(log.clone());
    let replica = Replica::open(config, store, log, Arc::clone(&status), Arc::clone(&leases));
    (replica.unwrap(), status, leases)
}

impl Fixture {
    fn new() -> Self {
        let engine = Arc::new(MemoryEngine::default());
        let store = Store::new(Arc::clone(&engine) as _);
        bootstrap(&store, vec![Member { id: 1, ..Member::default() }]).unwrap();
        let log = MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term);
        let (replica, status, leases) = open(&engine, &log);
        let mut fixture = Self { replica, status, leases, engine, log, now_ms: 0, proposals: 0 };
        fixture.settle();
        fixture
    }

    fn iterate(&mut self, outputs: &mut Outputs) -> bool {
        let has_begun = self.replica.begin(outputs).unwrap();
        let has_applied = self.replica.apply_committed(outputs).unwrap();
        let has_synced = self.replica.finish(outputs).unwrap();
        has_begun || has_applied || has_synced
    }

    fn settle(&mut self) -> Outputs {
        let mut outputs = Outputs::default();
        while self.iterate(&mut outputs) {}
        outputs
    }

    fn propose(&mut self, command: Command) -> Result<(), Rejection> {
        self.proposals += 1;
        let proposer = Proposer { member: 1, boot: 1 };
        let proposal = proposer.proposal(proposer::counter(0, self.proposals), command);
        let call = CallTimes::without_deadline(self.now_ms);
        self.replica.step(Input::Propose(proposal, call), &mut Outputs::default()).unwrap();
        match self.settle().outcomes.pop().unwrap().outcome {
            Outcome::Decided { result, .. } => result.map(drop),
            Outcome::Unavailable(why) => panic!("{why}"),
        }
    }

    fn put(&mut self, key: String, lease: i64) -> Result<(), Rejection> {
        let key = Bytes::from(key);
        let value = Bytes::from_static(b"v");
        let prev_kv = false;
        let ignore_value = false;
        let ignore_lease = false;
        self.propose(Command::Put(Put { key, value, lease, prev_kv, ignore_value, ignore_lease }))
    }

    /// A lease that expires after `ttl` seconds, with this number of keys.
    fn lease(&mut self, id: i64, ttl: i64, keys: usize) {
        self.propose(Command::LeaseGrant { id, ttl }).unwrap();
        for number in 0..keys {
            self.put(format!("{id}/{number:04}"), id).unwrap();
        }
    }

    fn has_space(&self, for_deletes: u64, for_rewriting: u64) {
        let measured = Measured {
            level: Level::Between,
            for_growth: 0,
            for_following: 0,
            for_deletes,
            for_rewriting,
        };
        self.status.space.measure(|| measured);
    }

    fn pass(&mut self, ms: i64) {
        self.leases.keep_running(self.now_ms, ms);
        self.now_ms += ms;
        self.replica.set_now(self.now_ms);
        self.replica.tick(&mut Outputs::default());
        self.settle();
    }

    /// The leases that exist, and the number of all keys.
    fn left(&self) -> (Vec<i64>, i64) {
        let machine = self.replica.machine().unwrap();
        (machine.leases.iter().map(|(id, _)| id).collect(), machine.totals.live_rows)
    }
}

#[test]
fn a_lease_without_space_waits_and_smaller_ones_go_on() {
    let mut fixture = Fixture::new();
    fixture.lease(1, 1, MANY);
    fixture.lease(2, 2, 1);
    fixture.has_space(4 * SMALL_BYTES, u64::MAX);
    fixture.pass(5 * SECOND);
    assert_eq!(fixture.left(), (vec![1], MANY as i64));
    assert!(fixture.status.space.has_refused_lately(fixture.now_ms), "a compaction is due");
    let revision = fixture.replica.machine().unwrap().revision;
    fixture.has_space(1 << 30, 0);
    fixture.pass(SECOND);
    assert_eq!(fixture.left(), (vec![], 0));
    assert_eq!(fixture.replica.machine().unwrap().revision, revision + 1, "in one revision");
}

#[test]
fn a_lease_that_needs_more_than_all_space_ends_in_several_revisions() {
    let mut fixture = Fixture::new();
    fixture.lease(1, 1, MANY);
    let before = fixture.replica.machine().unwrap().revision;
    fixture.has_space(2 * SMALL_BYTES, SMALL_BYTES);
    fixture.pass(2 * SECOND);
    fixture.pass(COMPACTION_WAIT_MS);
    assert_eq!(fixture.left().1, MANY as i64, "a compaction may make space for all of it");
    fixture.pass(SECOND);
    let (leases, keys) = fixture.left();
    assert_eq!(leases, [1]);
    assert!(0 < keys && keys < MANY as i64, "{keys} keys are left");
    assert_eq!(fixture.put("late".to_owned(), 1), Err(Rejection::LeaseNotFound(1)));
    assert_eq!(fixture.leases.renew(1, fixture.now_ms), Ok(None));
    while !fixture.left().0.is_empty() {
        fixture.has_space(2 * SMALL_BYTES, SMALL_BYTES);
        fixture.pass(SECOND);
    }
    let revisions = fixture.replica.machine().unwrap().revision - before;
    assert!((2..10).contains(&revisions), "{revisions} revisions");
    assert_eq!(fixture.left().1, 0);
}

#[test]
fn a_lease_ends_by_itself_where_a_client_could_revoke_it() {
    for (key_bytes, free) in [(1, 0), (100_000, 30 << 20)] {
        let mut fixture = Fixture::new();
        fixture.lease(1, 1, 0);
        fixture.put("k".repeat(key_bytes), 1).unwrap();
        fixture.has_space(free, 64 << 20);
        fixture.pass(2 * SECOND);
        fixture.pass(COMPACTION_WAIT_MS + SECOND);
        assert_eq!(fixture.left(), (vec![], 0), "a key of {key_bytes} bytes");
    }
}

#[test]
fn no_lease_expires_while_the_log_is_replayed() {
    let mut fixture = Fixture::new();
    fixture.lease(1, 5, 1);
    fixture.engine.crash(0);
    (fixture.replica, fixture.status, fixture.leases) = open(&fixture.engine, &fixture.log);
    // The replay takes a minute.
    fixture.replica.set_now(0);
    fixture.iterate(&mut Outputs::default());
    fixture.pass(60 * SECOND);
    fixture.pass(SECOND);
    assert_eq!(fixture.left(), (vec![1], 1));
    fixture.pass(10 * SECOND);
    assert_eq!(fixture.left(), (vec![], 0));
}

#[test]
fn the_disk_alarm_is_raised_and_cleared() {
    let mut fixture = Fixture::new();
    for (level, is_raised) in [
        (Level::Between, false),
        (Level::Low, true),
        (Level::Between, true),
        (Level::Ample, false),
        (Level::Between, false),
    ] {
        let measured =
            Measured { level, for_growth: 0, for_following: 0, for_deletes: 0, for_rewriting: 0 };
        fixture.status.space.measure(|| measured);
        fixture.pass(SECOND);
        let alarms = &fixture.replica.machine().unwrap().alarms;
        assert_eq!(alarms.is_raised(AlarmKind::NoSpace), is_raised, "{level:?}");
    }
}
