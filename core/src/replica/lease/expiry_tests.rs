//! Leases that run out while the disk has no space to delete all keys, or while the log is
//! replayed.

use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::domain::Rejection;
use crate::domain::alarm::AlarmKind;
use crate::domain::cluster::member::Member;
use crate::domain::command::Put;
use crate::raft::log::memory::MemoryLog;
use crate::replica::status::reservations::{Level, Measured, SMALL_BYTES};
use crate::replica::{
    FIRST_BASE, Input, Outcome, Outputs, PartSizes, Proposer, Replica, ReplicaConfig, bootstrap,
};
use crate::store::engine::memory::MemoryEngine;

const SECOND: i64 = 1000;
/// Keys whose deletion takes more than [`SMALL_BYTES`].
const MANY: usize = 2000;

struct Scene {
    replica: Replica,
    engine: Arc<MemoryEngine>,
    log: MemoryLog,
    now_ms: i64,
    proposals: u64,
}

fn open(engine: &Arc<MemoryEngine>, log: &MemoryLog) -> Replica {
    let config = ReplicaConfig {
        sizes: PartSizes { keys: 100, bytes: 1000, apart_bytes: 1000 },
        ..ReplicaConfig::TEST
    };
    let (status, leases) = (Arc::new(MemberStatus::new()), Arc::new(LeaseKeeper::default()));
    let store = Store::new(Arc::clone(engine) as _);
    Replica::open(config, store, Box::new(log.clone()), status, leases).unwrap()
}

impl Scene {
    fn new() -> Self {
        let engine = Arc::new(MemoryEngine::default());
        let store = Store::new(Arc::clone(&engine) as _);
        bootstrap(&store, vec![Member { id: 1, ..Member::default() }]).unwrap();
        let log = MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term);
        let replica = open(&engine, &log);
        let mut scene = Self { replica, engine, log, now_ms: 0, proposals: 0 };
        scene.turns();
        scene
    }

    fn turn(&mut self, outputs: &mut Outputs) -> bool {
        let has_begun = self.replica.begin(outputs).unwrap();
        let has_applied = self.replica.apply_committed(outputs).unwrap();
        let has_synced = self.replica.finish(outputs).unwrap();
        has_begun || has_applied || has_synced
    }

    fn turns(&mut self) -> Outputs {
        let mut outputs = Outputs::default();
        while self.turn(&mut outputs) {}
        outputs
    }

    fn ask(&mut self, command: Command) -> Result<(), Rejection> {
        self.proposals += 1;
        let proposer = Proposer { member: 1, boot: 1 };
        let proposal = proposer.proposal(proposer::counter(0, self.proposals), command);
        self.replica.step(Input::Propose(proposal), &mut Outputs::default()).unwrap();
        match self.turns().answers.pop().unwrap().outcome {
            Outcome::Decided { result, .. } => result.map(drop),
            Outcome::Unavailable(why) => panic!("{why}"),
        }
    }

    fn put(&mut self, key: String, lease: i64) -> Result<(), Rejection> {
        let (key, value) = (Bytes::from(key), Bytes::from_static(b"v"));
        let (prev_kv, ignore_value, ignore_lease) = (false, false, false);
        self.ask(Command::Put(Put { key, value, lease, prev_kv, ignore_value, ignore_lease }))
    }

    /// A lease that runs out after `ttl` seconds, with this number of keys.
    fn lease(&mut self, id: i64, ttl: i64, keys: usize) {
        self.ask(Command::LeaseGrant { id, ttl }).unwrap();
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
        self.replica.status.space.measure(|| measured);
    }

    fn pass(&mut self, ms: i64) {
        self.replica.leases.keep_running(self.now_ms, ms);
        self.now_ms += ms;
        self.replica.set_now(self.now_ms);
        self.replica.tick(&mut Outputs::default()).unwrap();
        self.turns();
    }

    /// The leases that exist, and the number of all keys.
    fn left(&self) -> (Vec<i64>, i64) {
        let machine = self.replica.machine();
        (machine.leases.iter().map(|(id, _)| id).collect(), machine.totals.live_rows)
    }
}

#[test]
fn a_lease_without_space_waits_and_smaller_ones_go_on() {
    let mut scene = Scene::new();
    scene.lease(1, 1, MANY);
    scene.lease(2, 2, 1);
    scene.has_space(4 * SMALL_BYTES, u64::MAX);
    scene.pass(5 * SECOND);
    assert_eq!(scene.left(), (vec![1], MANY as i64));
    assert!(scene.replica.status.space.has_refused_lately(scene.now_ms), "a compaction is due");
    let revision = scene.replica.machine().revision;
    scene.has_space(1 << 30, 0);
    scene.pass(SECOND);
    assert_eq!(scene.left(), (vec![], 0));
    assert_eq!(scene.replica.machine().revision, revision + 1, "in one revision");
}

#[test]
fn a_lease_that_needs_more_than_all_space_ends_in_several_revisions() {
    let mut scene = Scene::new();
    scene.lease(1, 1, MANY);
    let before = scene.replica.machine().revision;
    scene.has_space(2 * SMALL_BYTES, SMALL_BYTES);
    scene.pass(2 * SECOND);
    scene.pass(TIMEOUT_MS);
    assert_eq!(scene.left().1, MANY as i64, "a compaction may make space for all of it");
    scene.pass(SECOND);
    let (leases, keys) = scene.left();
    assert_eq!(leases, [1]);
    assert!(0 < keys && keys < MANY as i64, "{keys} keys are left");
    assert_eq!(scene.put("late".to_owned(), 1), Err(Rejection::LeaseNotFound(1)));
    assert_eq!(scene.replica.leases.renew(1, scene.now_ms), Ok(None));
    while !scene.left().0.is_empty() {
        scene.has_space(2 * SMALL_BYTES, SMALL_BYTES);
        scene.pass(SECOND);
    }
    let revisions = scene.replica.machine().revision - before;
    assert!((2..10).contains(&revisions), "{revisions} revisions");
    assert_eq!(scene.left().1, 0);
}

#[test]
fn a_lease_ends_by_itself_where_a_client_could_revoke_it() {
    for (key_bytes, free) in [(1, 0), (100_000, 30 << 20)] {
        let mut scene = Scene::new();
        scene.lease(1, 1, 0);
        scene.put("k".repeat(key_bytes), 1).unwrap();
        scene.has_space(free, 64 << 20);
        scene.pass(2 * SECOND);
        scene.pass(TIMEOUT_MS + SECOND);
        assert_eq!(scene.left(), (vec![], 0), "a key of {key_bytes} bytes");
    }
}

#[test]
fn no_lease_runs_out_while_the_log_is_replayed() {
    let mut scene = Scene::new();
    scene.lease(1, 5, 1);
    scene.engine.crash(0);
    scene.replica = open(&scene.engine, &scene.log);
    // The replay takes a minute.
    scene.replica.set_now(0);
    scene.turn(&mut Outputs::default());
    scene.pass(60 * SECOND);
    scene.pass(SECOND);
    assert_eq!(scene.left(), (vec![1], 1));
    scene.pass(10 * SECOND);
    assert_eq!(scene.left(), (vec![], 0));
}

#[test]
fn the_alarm_of_the_disk_comes_and_goes() {
    let mut scene = Scene::new();
    for (level, is_raised) in [
        (Level::Between, false),
        (Level::Low, true),
        (Level::Between, true),
        (Level::Ample, false),
        (Level::Between, false),
    ] {
        let measured =
            Measured { level, for_growth: 0, for_following: 0, for_deletes: 0, for_rewriting: 0 };
        scene.replica.status.space.measure(|| measured);
        scene.pass(SECOND);
        let alarms = &scene.replica.machine().alarms;
        assert_eq!(alarms.is_raised(AlarmKind::NoSpace), is_raised, "{level:?}");
    }
}
