//! However a long change is cut into pieces, and wherever a crash comes, it leaves the same rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use metastore_domain::KeyRange;
use metastore_domain::cluster::member::Member;
use metastore_domain::command::{self, Command, DeleteRange, Put, Txn};

use super::*;
use crate::raft::log::memory::MemoryLog;
use crate::replica::{
    CallTimes, FIRST_BASE, Input, LeaseKeeper, Outputs, Proposer, Replica, ReplicaConfig, bootstrap,
};
use crate::store::engine::memory::MemoryEngine;
use crate::store::snapshot::undo_unfinished_change;
use crate::store::{Column, Engine};

struct Fixture {
    engine: Arc<MemoryEngine>,
    log: MemoryLog,
    sizes: WriteSizes,
    replica: Replica,
    proposals: u64,
}

fn open(engine: &Arc<MemoryEngine>, log: &MemoryLog, sizes: WriteSizes) -> Replica {
    let config = ReplicaConfig { sizes, ..ReplicaConfig::TEST };
    let store = Store::new(Arc::clone(engine) as _);
    let status = Arc::new(MemberStatus::new());
    let leases = Arc::new(LeaseKeeper::default());
    let mut replica = Replica::open(config, store, Box::new(log.clone()), status, leases).unwrap();
    settle(&mut replica);
    replica
}

fn settle(replica: &mut Replica) {
    let mut outputs = Outputs::default();
    loop {
        let has_begun = replica.begin(&mut outputs).unwrap();
        let has_applied = replica.apply_committed(&mut outputs).unwrap();
        let has_synced = replica.finish(&mut outputs).unwrap();
        if !has_begun && !has_applied && !has_synced {
            return;
        }
    }
}

impl Fixture {
    /// Twelve keys; every second one has the lease 7.
    fn new(sizes: WriteSizes) -> Self {
        let engine = Arc::new(MemoryEngine::default());
        let store = Store::new(Arc::clone(&engine) as _);
        bootstrap(&store, vec![Member { id: 1, ..Member::default() }]).unwrap();
        let log = MemoryLog::starting_at(FIRST_BASE.index, FIRST_BASE.term);
        let replica = open(&engine, &log, sizes);
        let mut fixture = Self { engine, log, sizes, replica, proposals: 0 };
        fixture.propose(Command::LeaseGrant { id: 7, ttl: 60 });
        fixture.propose(Command::LeaseGrant { id: 8, ttl: 60 });
        let keys = (0..6).flat_map(|number| [("a", number), ("z", number)]);
        fixture
            .propose(txn(keys.map(|(key, number)| put(key, number, 7 * (number % 2))).collect()));
        fixture.engine.flush().unwrap();
        fixture
    }

    fn propose(&mut self, command: Command) {
        self.proposals += 1;
        let proposal = Proposer { member: 1, boot: 1 }.proposal(self.proposals << 8, command);
        let call = CallTimes::without_deadline(0);
        self.replica.step(Input::Propose(proposal, call), &mut Outputs::default()).unwrap();
        settle(&mut self.replica);
    }

    /// The process exits, and of the writes since the last flush the first `kept` are on the disk.
    fn crash(&mut self, kept: usize) {
        self.engine.crash(kept);
        self.replica = open(&self.engine, &self.log, self.sizes);
    }

    fn rows(&self) -> Rows {
        rows_of(self.engine.as_ref())
    }
}

type Rows = BTreeMap<(&'static str, Bytes), Bytes>;

/// All rows but the applied index, which moves at each start.
fn rows_of(engine: &dyn Engine) -> Rows {
    let mut rows = BTreeMap::new();
    for column in Column::ALL.into_iter().filter(|column| *column != Column::Meta) {
        let mut cursor = engine.newest().cursor(column, &[], None).unwrap();
        while let Some((key, row)) = cursor.row() {
            let key_in_column = (column.name(), Bytes::copy_from_slice(key));
            rows.insert(key_in_column, Bytes::copy_from_slice(row));
            cursor.advance().unwrap();
        }
    }
    rows
}

fn txn(success: Vec<command::Operation>) -> Command {
    Command::Txn(Txn { compare: vec![], success, failure: vec![] })
}

fn put(key: &str, number: i64, lease: i64) -> command::Operation {
    let key = Bytes::from(format!("{key}{number}"));
    let value = Bytes::from_static(b"v");
    let prev_kv = false;
    let ignore_value = false;
    let ignore_lease = false;
    command::Operation::Put(Put { key, value, lease, prev_kv, ignore_value, ignore_lease })
}

/// Moves a key to the lease 8.
fn keep(key: &str, number: i64) -> command::Operation {
    let command::Operation::Put(put) = put(key, number, 8) else { unreachable!() };
    command::Operation::Put(Put { value: Bytes::new(), ignore_value: true, ..put })
}

fn delete(from: &'static str, to: Option<&'static str>) -> command::Operation {
    let range = KeyRange::between(Bytes::from(from), to.map(Bytes::from));
    command::Operation::DeleteRange(DeleteRange { range, prev_kv: false })
}

#[test]
fn a_long_change_leaves_the_same_rows_however_it_is_cut() {
    let transactions = [
        // A key is deleted, and comes again with the lease that it had.
        vec![delete("m", None), put("z", 1, 7), delete("a", Some("m"))],
        // A key gets another lease, and is deleted.
        vec![delete("a", Some("m")), put("z", 1, 8), delete("m", None)],
        // A new key is deleted again, by a range that was deleted before.
        vec![delete("m", None), put("n", 1, 8), put("z", 2, 0), delete("m", None)],
        // Keys keep their values, one of which the transaction then deletes.
        vec![keep("a", 1), keep("z", 0), keep("a", 2), delete("z", None)],
    ];
    // The keys of this lease alternate with other keys.
    let revocation = Command::LeaseRevoke { id: 7, limit: Command::ALL_KEYS };
    for command in transactions.map(txn).into_iter().chain([revocation]) {
        for apart_bytes in [1, 100] {
            let mut expected =
                Fixture::new(WriteSizes { part_keys: 1000, part_bytes: 1 << 20, apart_bytes });
            expected.propose(command.clone());
            for part_bytes in [0, 50, 100, 161, 250, 600] {
                let sizes = WriteSizes { part_keys: 5, part_bytes, apart_bytes };
                assert_each_crash_leaves(&expected, &command, sizes);
            }
        }
    }
}

fn assert_each_crash_leaves(expected: &Fixture, command: &Command, sizes: WriteSizes) {
    for kept in 0.. {
        let mut fixture = Fixture::new(sizes);
        let before = fixture.rows();
        fixture.propose(command.clone());
        let writes = fixture.engine.unflushed();
        let case = format!("{sizes:?}, a crash after {kept} of {writes} writes of {command:?}");
        assert_eq!(fixture.rows(), expected.rows(), "{case}");

        // Without its entry, the change can be undone until its last write.
        fixture.engine.crash(kept);
        let copy = Store::new(Arc::new(fixture.engine.copy()));
        copy.recover().unwrap();
        undo_unfinished_change(&copy).unwrap();
        assert_eq!(rows_of(copy.engine()), if kept < writes { before } else { expected.rows() });

        // A second crash interrupts the recovery, which must then be repeated.
        Store::new(Arc::clone(&fixture.engine) as _).recover().unwrap();
        fixture.crash(fixture.engine.unflushed() / 2);
        assert_eq!(fixture.rows(), expected.rows(), "{case}");
        if kept == writes {
            break;
        }
    }
}

#[test]
fn a_large_delete_reports_its_progress_and_leaves_a_gap() {
    use metastore_domain::{Order, Revision};

    let store = Store::new(Arc::new(MemoryEngine::default()));
    store.counts().load(store.engine().newest()).unwrap();
    let status = Arc::new(MemberStatus::new());
    let checksums = Checksums::new(1000, 0);
    let mut writer = StoreWriter::new(store.clone(), status.clone(), WriteSizes::USUAL, checksums);
    let death = |sub| {
        let at = Revision::new(2, sub);
        let key = Bytes::from(format!("{sub:03}"));
        Mutation::LogBirth { at, key, born: false }
    };
    assert_eq!(status.large_change_at(), None);
    writer.add_part(&(0..500).map(death).collect::<Vec<_>>()).unwrap();
    assert!(status.large_change_at().is_some());
    writer.write(&Machine { revision: 2, ..Machine::default() }, Applied::default()).unwrap();
    let gap_at =
        |revision| store.counts().gaps().first_gap(Order::Ascending, &KeyRange::all(), revision);
    assert_eq!((gap_at(1).is_some(), gap_at(2).is_some()), (false, true));
}
