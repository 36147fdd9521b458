//! What holds during each disk call.
//!
//! The liveness probe treats a consensus loop without progress as hung, unless `MemberStatus`
//! reports a disk call. So each call has to be declared there.

use std::time::Duration;

use bytes::Bytes;
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::command::Put;
use metastore_domain::{Command, Order, View};
use metastore_messages::peer;
use parking_lot::Mutex;

use super::*;
use crate::raft::log::memory::MemoryLog;
use crate::raft::{LogEntry, LogStart, LogWrite, payload};
use crate::replica::{CallTimes, FIRST_BASE, Proposer, bootstrap};
use crate::store::engine::memory::MemoryEngine;
use crate::store::{Batch, Column, Cursor, Engine, Reads, TableFile};

const CALL: CallTimes = CallTimes::without_deadline(0);

/// Records at each call which operation `MemberStatus` reports.
#[derive(Clone)]
struct Recorder {
    status: Arc<MemberStatus>,
    calls: Arc<Mutex<Vec<(&'static str, Operation)>>>,
    leases: Arc<LeaseKeeper>,
    /// The leases at each write.
    leases_then: Arc<Mutex<Vec<Vec<i64>>>>,
}

impl Recorder {
    fn record(&self, call: &'static str) {
        self.calls.lock().push((call, self.status.disk_call().operation));
    }
}

struct Disk {
    engine: MemoryEngine,
    recorder: Recorder,
}

impl Engine for Disk {
    fn write(&self, batch: &Batch) -> Result<(), Fault> {
        self.recorder.record("write");
        self.recorder.leases_then.lock().push(self.recorder.leases.by_deadline());
        self.engine.write(batch)
    }

    fn flush(&self) -> Result<(), Fault> {
        self.engine.flush()
    }

    fn hide_writes(&self) {
        self.engine.hide_writes();
    }

    fn show_writes(&self) {
        self.engine.show_writes();
    }

    fn get_durable(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.engine.get_durable(column, key)
    }

    fn newest(&self) -> &dyn Reads {
        self
    }

    fn snapshot(&self) -> Box<dyn Reads + '_> {
        self.recorder.record("snapshot");
        self.engine.snapshot()
    }

    fn release_history(&self, revision: i64) {
        self.engine.release_history(revision);
    }

    fn drop_released_history(&self) -> Result<(), Fault> {
        self.engine.drop_released_history()
    }

    fn drop_until(&self, column: Column, last: &[u8]) -> Result<(), Fault> {
        self.engine.drop_until(column, last)
    }

    fn files(&self, column: Column) -> Result<Vec<TableFile>, Fault> {
        self.engine.files(column)
    }

    fn drop_rows(&self, column: Column, file: &TableFile, keys: Vec<Bytes>) -> Result<bool, Fault> {
        self.engine.drop_rows(column, file, keys)
    }

    fn physical_bytes(&self) -> u64 {
        self.engine.physical_bytes()
    }
}

impl Reads for Disk {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.recorder.record(if column == Column::Latest { "get" } else { "get of another row" });
        self.engine.newest().get(column, key)
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        self.recorder.record("cursor");
        self.engine.newest().cursor_in(order, column, from, to)
    }
}

struct Log {
    log: MemoryLog,
    recorder: Recorder,
}

impl LogStore for Log {
    fn load(&mut self) -> Result<LogStart, Fault> {
        self.log.load()
    }

    fn append(&mut self, write: &LogWrite) -> Result<(), Fault> {
        self.recorder.record("append");
        self.log.append(write)
    }

    fn start_sync(&mut self) -> Result<(), Fault> {
        self.recorder.record("start_sync");
        self.log.start_sync()
    }

    fn syncs_under_way(&mut self) -> Result<usize, Fault> {
        self.log.syncs_under_way()
    }

    fn sync_delay(&self) -> Option<Duration> {
        self.log.sync_delay()
    }

    fn is_slow(&self) -> bool {
        self.log.is_slow()
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.recorder.record("sync");
        self.log.sync()
    }

    fn read(&self, low: u64, high: u64, bytes_max: u64) -> Result<Vec<LogEntry>, Fault> {
        self.recorder.record("read");
        self.log.read(low, high, bytes_max)
    }

    fn truncate(&mut self, index: u64) -> Result<u64, Fault> {
        self.recorder.record("truncate");
        self.log.truncate(index)
    }
}

/// A sole voter on such disks. It leads.
fn member() -> (Replica, Recorder) {
    let recorder = Recorder {
        status: Arc::new(MemberStatus::new()),
        calls: Arc::default(),
        leases: Arc::default(),
        leases_then: Arc::default(),
    };
    let disk = Disk { engine: MemoryEngine::default(), recorder: recorder.clone() };
    let store = Store::new(Arc::new(disk));
    bootstrap(&store, vec![Member { id: 1, ..Member::default() }]).unwrap();
    let log = MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term);
    let config = ReplicaConfig::TEST;
    let log = Box::new(Log { log, recorder: recorder.clone() });
    let status = Arc::clone(&recorder.status);
    let leases = Arc::clone(&recorder.leases);
    let mut replica = Replica::open(config, store, log, status, leases).unwrap();
    settle(&mut replica);
    recorder.calls.lock().clear();
    recorder.leases_then.lock().clear();
    (replica, recorder)
}

/// Whether there was anything to do.
fn iterate(replica: &mut Replica) -> bool {
    let mut outputs = Outputs::default();
    let has_begun = replica.begin(&mut outputs).unwrap();
    let has_applied = replica.apply_committed(&mut outputs).unwrap();
    let has_synced = replica.finish(&mut outputs).unwrap();
    has_begun || has_applied || has_synced
}

fn settle(replica: &mut Replica) {
    while iterate(replica) {}
}

fn propose(replica: &mut Replica, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        let proposal = Proposer { member: 1, boot: 1 }.proposal(0, command);
        let call = CallTimes::without_deadline(replica.now_ms);
        replica.step(Input::Propose(proposal, call), &mut Outputs::default()).unwrap();
    }
}

/// Applies nothing.
fn commit(replica: &mut Replica, commands: impl IntoIterator<Item = Command>) {
    propose(replica, commands);
    let outputs = &mut Outputs::default();
    while replica.begin(outputs).unwrap() | replica.finish(outputs).unwrap() {}
}

fn put(key: &str) -> Command {
    Command::Put(Put {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::from_static(b"v"),
        lease: 0,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

#[test]
fn every_disk_call_is_declared() {
    let (mut replica, recorder) = member();
    let proposer = Proposer { member: 1, boot: 1 };
    // One command, a group, one that reads history, and then a truncation.
    let commands = [
        vec![put("a")],
        vec![put("a"), put("b"), put("c")],
        vec![Command::Compact { revision: 3 }],
    ];
    let mut counter = 0;
    for group in commands {
        for command in group {
            counter += 1;
            let proposal = proposer.proposal(counter, command);
            replica.step(Input::Propose(proposal, CALL), &mut Outputs::default()).unwrap();
        }
        // The next group is appended while this one is not applied yet: their iterations overlap.
        iterate(&mut replica);
    }
    settle(&mut replica);
    let index = replica.applied().index;
    replica.step(Input::Durable { index }, &mut Outputs::default()).unwrap();

    let calls = recorder.calls.lock();
    let silent: Vec<_> = calls.iter().filter(|(_, inside)| *inside == Operation::None).collect();
    assert!(silent.is_empty(), "not declared: {silent:?}");
    for call in ["append", "start_sync", "sync", "get", "write", "truncate"] {
        assert!(calls.iter().any(|(name, _)| *name == call), "{call} was not tried");
    }
    assert_eq!(recorder.status.disk_call().operation, Operation::None, "and each ends");
}

#[test]
fn a_lease_is_gone_before_its_keys_are() {
    let (mut replica, recorder) = member();
    let proposer = Proposer { member: 1, boot: 1 };
    let grant = Command::LeaseGrant { id: 7, ttl: 60 };
    for (counter, command) in
        [grant, Command::LeaseRevoke { id: 7, limit: 0 }].into_iter().enumerate()
    {
        let proposal = proposer.proposal(counter as u64, command);
        replica.step(Input::Propose(proposal, CALL), &mut Outputs::default()).unwrap();
        settle(&mut replica);
    }
    assert_eq!(*recorder.leases_then.lock(), [vec![7], vec![]]);
}

#[test]
fn entries_are_appended_while_a_job_is_out_until_the_backlog_is_full() {
    let (mut replica, recorder) = member();
    let mut outputs = Outputs::default();
    let Command::Put(put) = put("k") else { unreachable!() };
    let large = Command::Put(Put { value: vec![0; 1 << 20].into(), ..put });
    commit(&mut replica, [large.clone()]);
    let mut job = replica.next_job().unwrap().unwrap();
    let first = recorder.status.commit_index();
    (1..=20).for_each(|_| commit(&mut replica, [large.clone()]));
    assert_eq!(recorder.status.commit_index(), first + 16);
    assert!(replica.next_job().unwrap().is_none(), "one job at a time");

    job.run().unwrap();
    replica.finish_job(job, &mut outputs).unwrap();
    assert_eq!(outputs.outcomes.len(), 1);
    settle(&mut replica);
    assert_eq!(replica.applied().index, first + 20);
}

#[test]
fn a_revocation_that_waits_behind_a_job_is_known_to_renewals() {
    let (mut replica, recorder) = member();
    let outputs = &mut Outputs::default();
    commit(&mut replica, [put("k")]);
    let mut job = replica.next_job().unwrap().unwrap();
    commit(&mut replica, [Command::LeaseRevoke { id: 7, limit: 0 }]);
    assert!(recorder.leases.is_being_revoked(7) && !recorder.leases.is_being_revoked(8));

    job.run().unwrap();
    replica.finish_job(job, outputs).unwrap();
    settle(&mut replica);
    replica.tick(outputs);
    assert!(!recorder.leases.is_being_revoked(7));
}

#[test]
fn an_expiry_spares_a_lease_that_is_revoked_and_granted_again_ahead_of_it() {
    for is_appended in [false, true] {
        let (mut replica, recorder) = member();
        let outputs = &mut Outputs::default();
        propose(&mut replica, [Command::LeaseGrant { id: 7, ttl: 1 }]);
        for now_ms in (0..5000).step_by(100) {
            replica.set_now(now_ms);
            settle(&mut replica);
        }
        assert_eq!(recorder.leases.renew(7, 5000).ok(), Some(None), "it has expired");
        let again = Command::LeaseGrant { id: 7, ttl: 60 };
        propose(&mut replica, [Command::LeaseRevoke { id: 7, limit: 0 }, again]);
        if is_appended {
            replica.begin(outputs).unwrap();
        }
        replica.tick(outputs);
        settle(&mut replica);
        assert_eq!(recorder.leases.by_deadline(), [7], "appended: {is_appended}");
    }
}

/// The learner may apply the entry first, and respond to its client.
#[test]
fn a_sole_voter_with_a_learner_reads_at_once_only_when_it_has_applied_all() {
    let (mut replica, recorder) = member();
    commit(&mut replica, [put("k")]);
    assert!(recorder.status.has_all_acknowledged_writes(), "alone");

    let peer_urls = vec!["http://learner".to_owned()];
    let learner = Member { id: 2, is_learner: true, peer_urls, ..Member::default() };
    propose(&mut replica, [Command::ChangeMember(MemberChange::Add(learner))]);
    settle(&mut replica);
    assert!(!replica.is_alone() && recorder.status.has_all_acknowledged_writes());
    commit(&mut replica, [put("k")]);
    assert!(!recorder.status.has_all_acknowledged_writes());

    settle(&mut replica);
    let outputs = &mut Outputs::default();
    let removal = MemberChange::Remove { id: 2 };
    commit(&mut replica, [Command::ChangeMember(removal)]);
    assert!(replica.next_job().unwrap().is_none(), "the commit index is not durable");
    commit(&mut replica, []);
    let mut job = replica.next_job().unwrap().unwrap();
    commit(&mut replica, [put("k")]);
    job.run().unwrap();
    replica.finish_job(job, outputs).unwrap();
    commit(&mut replica, []);
    assert!(
        replica.is_alone() && !recorder.status.has_all_acknowledged_writes(),
        "the learner has the put"
    );
    settle(&mut replica);
    assert!(recorder.status.has_all_acknowledged_writes());
}

#[test]
fn a_lease_begins_when_its_job_runs() {
    let (mut replica, recorder) = member();
    commit(&mut replica, [Command::LeaseGrant { id: 7, ttl: 10 }]);
    let mut job = replica.next_job().unwrap().unwrap();
    pass(&mut replica, 0..=5000);
    job.run().unwrap();
    let time = recorder.leases.time_to_live(7, 5000).unwrap();
    assert_eq!((time.granted, time.remaining), (10, 9), "rounded down");
}

#[test]
fn a_job_reads_only_the_prefetched_rows_again_that_the_job_before_has_changed() {
    let (mut replica, recorder) = member();
    let outputs = &mut Outputs::default();
    commit(&mut replica, [put("a")]);
    let mut first = replica.next_job().unwrap().unwrap();
    commit(&mut replica, [put("a"), put("b"), put("c")]);
    replica.next_prefetch(2).unwrap().unwrap().run();
    assert!(replica.next_prefetch(2).unwrap().is_none(), "one for each job");
    first.run().unwrap();
    replica.finish_job(first, outputs).unwrap();

    recorder.calls.lock().clear();
    let mut second = replica.next_job().unwrap().unwrap();
    second.run().unwrap();
    assert_eq!(recorder.calls.lock().iter().filter(|(call, _)| *call == "get").count(), 1);
    replica.finish_job(second, outputs).unwrap();
    settle(&mut replica);
    let version = |key| replica.store.newest().live(key).unwrap().unwrap().fields().version;
    assert_eq!([version(b"a"), version(b"b")], [2, 1]);
}

#[test]
fn a_follower_with_a_full_backlog_leaves_entries_in_its_log_and_goes_on() {
    const APPEND: u32 = 3;
    const HEARTBEAT: u32 = 8;
    let store = Store::new(Arc::new(MemoryEngine::default()));
    bootstrap(&store, (1..=3).map(|id| Member { id, ..Member::default() }).collect()).unwrap();
    let log = Box::new(MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term));
    let status = Arc::new(MemberStatus::new());
    let outputs = &mut Outputs::default();
    let mut replica =
        Replica::open(ReplicaConfig::TEST, store, log, status, Arc::default()).unwrap();

    let Command::Put(put) = put("k") else { unreachable!() };
    let command = Command::Put(Put { value: vec![0; 1 << 20].into(), ..put });
    let data = payload::entry(&Proposer { member: 2, boot: 1 }.proposal(0, command)).payload;
    let index = FIRST_BASE.index;
    let term = FIRST_BASE.term;
    let entries = vec![peer::Entry { term, data, ..Default::default() }; 40];
    let kind = APPEND;
    let log_term = term;
    let commit = index + 40;
    let append =
        peer::Message { kind, term, index, log_term, commit, entries, ..Default::default() };
    let packet = peer::Packet { messages: vec![append], ..Default::default() };
    replica.step(Input::Packet { from: 2, packet }, outputs).unwrap();
    while replica.begin(outputs).unwrap() | replica.finish(outputs).unwrap() {}

    assert_eq!((replica.driver.durable(), replica.backlog.len()), (commit, 30), "two iterations");
    let job = replica.next_job().unwrap().unwrap();
    assert!(!replica.may_run_inline(&job));

    outputs.packets.clear();
    let heartbeat = peer::Message { kind: HEARTBEAT, term, commit, ..Default::default() };
    let packet = peer::Packet { messages: vec![heartbeat], ..Default::default() };
    replica.step(Input::Packet { from: 2, packet }, outputs).unwrap();
    while replica.begin(outputs).unwrap() | replica.finish(outputs).unwrap() {}
    assert_eq!(outputs.packets[&2].messages[0].kind, HEARTBEAT + 1, "the response");

    replica.finish_job(job, outputs).unwrap();
    settle(&mut replica);
    assert_eq!(replica.applied().index, commit);
}

#[test]
fn a_proposal_that_is_withdrawn_or_past_its_deadline_is_not_appended() {
    let (mut replica, _recorder) = member();
    let outputs = &mut Outputs::default();
    let before = replica.driver.last_index();
    for (counter, deadline_ms) in [(1, i64::MAX), (2, 50)] {
        let proposal = Proposer { member: 1, boot: 1 }.proposal(counter, put("k"));
        replica.step(Input::Propose(proposal, CallTimes { deadline_ms, ..CALL }), outputs).unwrap();
    }
    replica.step(Input::Withdraw { counter: 1 }, outputs).unwrap();
    replica.set_now(50);
    replica.begin(outputs).unwrap();
    assert_eq!((outputs.outcomes.len(), replica.driver.last_index()), (2, before));
}

/// Runs the loop at these times, and applies nothing.
fn pass(replica: &mut Replica, times_ms: std::ops::RangeInclusive<i64>) {
    for now_ms in times_ms.step_by(100) {
        replica.set_now(now_ms);
        commit(replica, []);
    }
}

#[test]
fn a_leader_that_applies_its_marks_late_does_not_jump_forward() {
    let (mut replica, recorder) = member();
    commit(&mut replica, [put("a")]);
    let mut job = replica.next_job().unwrap().unwrap();
    pass(&mut replica, 0..=12_000);
    commit(&mut replica, [put("b")]);
    job.run().unwrap();
    replica.finish_job(job, &mut Outputs::default()).unwrap();
    assert_eq!(recorder.status.steady_ms(), 0, "the first mark sets the time back");

    // The compaction removes both marks, so the last put makes one with the time 0.
    commit(&mut replica, [put("c"), Command::Compact { revision: 4 }, put("d")]);
    let mut stamps = Vec::new();
    while let Some(mut job) = replica.next_job().unwrap() {
        job.run().unwrap();
        replica.finish_job(job, &mut Outputs::default()).unwrap();
        stamps.push(recorder.status.steady_ms());
    }
    assert_eq!(recorder.status.marks()[..], [(0, 5)]);
    assert!(stamps.iter().all(|at| *at == 0), "no time has passed: {stamps:?}");
}

#[test]
fn a_checkpoint_spares_a_lease_that_is_revoked_and_granted_again_ahead_of_it() {
    for is_appended in [false, true] {
        let (mut replica, _recorder) = member();
        let outputs = &mut Outputs::default();
        let grant = Command::LeaseGrant { id: 7, ttl: 600 };
        propose(&mut replica, [grant.clone()]);
        settle(&mut replica);
        pass(&mut replica, 0..=ReplicaConfig::TEST.lease_checkpoint_ms);
        propose(&mut replica, [Command::LeaseRevoke { id: 7, limit: 0 }, grant]);
        if is_appended {
            replica.begin(outputs).unwrap();
        }
        replica.tick(outputs);
        settle(&mut replica);
        assert_eq!(replica.machine().unwrap().leases.left(7), 0, "appended: {is_appended}");
    }
}
