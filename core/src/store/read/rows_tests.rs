//! Reads at older revisions, and how much each read costs.

use std::cell::Cell;

use metastore_domain::Mutation;
use metastore_domain::command::{Compare, Operand, Range, Relation, Sort, SortTarget};
use metastore_domain::effects::LoggedEvent;
use metastore_domain::mvcc::range::{is_by_key, read_page, read_sorted};
use metastore_domain::txn::compare;

use super::*;
use crate::store::batch::Batch;
use crate::store::engine::memory::MemoryEngine;
use crate::store::engine::{Cursor, Engine};
use crate::store::read::counts::ChunkChanges;
use crate::store::state::Applied;

/// Reads that must not touch `history`.
struct WithoutHistory<'r>(&'r dyn Reads);

impl Reads for WithoutHistory<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.0.get(column, key)
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        self.0.get_many(column, keys)
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        assert_ne!(column, Column::History);
        self.0.cursor_in(order, column, from, to)
    }
}

#[test]
fn a_count_at_a_much_older_revision_reads_births_only() {
    let engine = MemoryEngine::default();
    let counts = Counts::default();
    counts.load(engine.newest()).unwrap();
    let key = Bytes::from("a");
    let version = Version::encode(2, Revision::new(90_000, 0), 9, b"x", 0);
    let mutations = [
        Mutation::SetLive { key: key.clone(), version },
        Mutation::LogBirth { at: Revision::new(2, 0), key, born: true },
    ];
    let mut batch = Batch::default();
    mutations.iter().for_each(|mutation| batch.add(mutation));
    let mut changes = ChunkChanges::default();
    for mutation in &mutations {
        counts.track(&mut changes, mutation, engine.newest(), &mut batch).unwrap();
    }
    counts.put_changes(&changes, &mut batch);
    let machine = metastore_domain::Machine { revision: 90_000, ..Default::default() };
    batch.set_state(&machine, Applied { index: 1, term: 1 });
    engine.write(&batch).unwrap();
    counts.apply_changes(&changes, machine.revision);
    let reads = WithoutHistory(engine.newest());
    let rows = Rows::counted(&reads, &counts, engine.newest());
    assert_eq!(rows.count(&KeyRange::all(), At::after(3)).unwrap(), 1);
    assert_eq!(rows.count(&KeyRange::all(), At::after(1)).unwrap(), 0);
}

/// The keys at revision 4 of a store whose newest revision is 5, and the hash of the store.
fn seen(engine: &MemoryEngine) -> (Vec<(Bytes, Revision)>, u32) {
    let rows = Rows::new(engine.newest());
    let mut seen = Vec::new();
    let visit = &mut |row: RowRef<'_>| {
        let row = row.to_owned();
        seen.push((row.key, row.version.modified));
        ControlFlow::Continue(())
    };
    let all = &KeyRange::all();
    rows.scan_at(Order::Ascending, all, At::after(4), Detail::Whole, visit).unwrap();
    let state = rows.state().unwrap();
    (seen, crate::store::read::hash::hash_kv(&rows, state.revision, state.compacted).unwrap().hash)
}

#[test]
fn rows_that_a_long_change_writes_early_are_not_seen() {
    let engine = MemoryEngine::default();
    let key = Bytes::from("a");
    let version = Version::encode(2, Revision::new(3, 0), 2, b"x", 0);
    let mut batch = Batch::default();
    batch.add(&Mutation::SetLive { key: key.clone(), version: version.clone() });
    let machine = metastore_domain::Machine { revision: 5, ..Default::default() };
    batch.set_state(&machine, Applied { index: 1, term: 1 });
    engine.write(&batch).unwrap();
    let before = seen(&engine);
    assert_eq!(before.0, [(key.clone(), Revision::new(3, 0))]);
    let mut early = Batch::default();
    let at = Revision::new(6, 0);
    let ended = Some(version);
    early.add(&Mutation::LogEvent(LoggedEvent {
        at,
        key,
        is_delete: true,
        dead_rows: 1,
        dead_bytes: 1,
        ended,
    }));
    engine.write(&early).unwrap();
    assert_eq!(seen(&engine), before);
}

/// Counts the rows that cursors pass, and the large values that are read.
struct Counting<'r> {
    reads: &'r dyn Reads,
    rows: Cell<usize>,
    values: Cell<usize>,
}

struct CountingCursor<'r> {
    cursor: Box<dyn Cursor + 'r>,
    rows: &'r Cell<usize>,
}

impl Reads for Counting<'_> {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.reads.get(column, key)
    }

    fn get_many(&self, column: Column, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, Fault> {
        let values = if column == Column::Values { keys.len() } else { 0 };
        self.values.set(self.values.get() + values);
        self.reads.get_many(column, keys)
    }

    fn cursor_in<'r>(
        &'r self,
        order: Order,
        column: Column,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + 'r>, Fault> {
        let cursor = self.reads.cursor_in(order, column, from, to)?;
        Ok(Box::new(CountingCursor { cursor, rows: &self.rows }))
    }
}

impl Cursor for CountingCursor<'_> {
    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.cursor.row()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        self.rows.set(self.rows.get() + 1);
        self.cursor.advance()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.cursor.seek(key)
    }
}

/// A hundred keys, written at the revisions 2 to 101, with values in the column `values`.
fn hundred() -> MemoryEngine {
    hundred_of(1000)
}

fn hundred_of(value_bytes: usize) -> MemoryEngine {
    let engine = MemoryEngine::default();
    let mut batch = Batch::default();
    for number in 0..100 {
        let at = Revision::new(2 + number, 0);
        let whole = Version::encode(at.main, at, 1, &vec![7; value_bytes], 0);
        let (version, value) = whole.stored(1000);
        let key = Bytes::from(format!("{number:02}"));
        batch.add(&Mutation::SetLive { key, version });
        batch.add(&Mutation::SetValue { at, value: value.unwrap() });
    }
    let machine = metastore_domain::Machine { revision: 101, ..Default::default() };
    batch.set_state(&machine, Applied { index: 1, term: 1 });
    engine.write(&batch).unwrap();
    engine
}

/// The keys that the query finds, the number of rows that it passes, and the number of values that
/// it reads.
fn read(engine: &MemoryEngine, query: &Range, at: At) -> (Vec<String>, usize, usize) {
    let reads = Counting { reads: engine.newest(), rows: Cell::new(0), values: Cell::new(0) };
    let mut keys = Vec::new();
    let take = &mut |row: RowRef<'_>| {
        assert!(row.is_whole());
        keys.push(String::from_utf8(row.key.to_vec()).unwrap());
        ControlFlow::Continue(())
    };
    let rows = Rows::new(&reads);
    if is_by_key(query) {
        read_page(&rows, query, at, Detail::Whole, take).unwrap();
    } else {
        let (kvs, _) = read_sorted(&rows, query, at, usize::MAX).unwrap().unwrap();
        rows.visit_versions(&kvs, Detail::Whole, take).unwrap();
    }
    (keys, reads.rows.get(), reads.values.get())
}

fn sorted(target: SortTarget, limit: i64) -> Range {
    Range { sort: Some(Sort { target, descending: true }), limit, ..Range::of(KeyRange::all()) }
}

#[test]
fn the_last_keys_are_read_from_the_end() {
    let engine = hundred();
    for (at, last) in [(At::Now, ["99", "98"]), (At::after(90), ["88", "87"])] {
        let (keys, rows, _) = read(&engine, &sorted(SortTarget::Key, 2), at);
        assert_eq!(keys, last);
        assert!(rows < 20, "{rows} rows were read");
    }
}

/// Keys that were each written at every revision from 2 to `newest`.
fn overwritten(keys: i64, newest: i64) -> MemoryEngine {
    let engine = MemoryEngine::default();
    let mut batch = Batch::default();
    for number in 0..keys {
        let key = Bytes::from(format!("{number:03}"));
        let version = |main| Version::encode(2, Revision::new(main, number), main - 1, b"x", 0);
        for main in 3..=newest {
            batch.add(&Mutation::LogEvent(LoggedEvent {
                at: Revision::new(main, number),
                key: key.clone(),
                is_delete: false,
                dead_rows: 0,
                dead_bytes: 0,
                ended: Some(version(main - 1)),
            }));
        }
        batch.add(&Mutation::SetLive { key, version: version(newest) });
    }
    let machine = metastore_domain::Machine { revision: newest + 1, ..Default::default() };
    batch.set_state(&machine, Applied { index: 1, term: 1 });
    engine.write(&batch).unwrap();
    engine
}

#[test]
fn a_page_at_an_older_revision_does_not_read_the_rest_of_the_range() {
    let engine = overwritten(500, 3);
    let ascending = Range { limit: 2, ..Range::of(KeyRange::all()) };
    // Every key has changed since revision 2, and none since revision 3.
    for at in [At::after(2), At::after(3)] {
        for (query, expected) in
            [(&ascending, ["000", "001"]), (&sorted(SortTarget::Key, 2), ["499", "498"])]
        {
            let (keys, rows, _) = read(&engine, query, at);
            assert_eq!(keys, expected);
            assert!(rows < 20, "{rows} rows were read");
        }
    }
}

#[test]
fn a_read_at_an_older_revision_does_not_pass_each_version_of_a_key() {
    let engine = overwritten(2, 300);
    for order in [Order::Ascending, Order::Descending] {
        for revision in [2, 150, 283, 284, 285, 299, 300] {
            let reads =
                Counting { reads: engine.newest(), rows: Cell::new(0), values: Cell::new(0) };
            let all = KeyRange::all();
            let at = At::after(revision);
            let mut seen = Vec::new();
            let visit = &mut |row: RowRef<'_>| {
                seen.push(row.modified.main);
                ControlFlow::Continue(())
            };
            Rows::new(&reads).scan_at(order, &all, at, Detail::Whole, visit).unwrap();
            assert_eq!(seen, [revision; 2]);
            assert!(reads.rows.get() < 120, "{} rows were read", reads.rows.get());
        }
    }
}

#[test]
fn only_rows_of_the_response_get_their_values() {
    let engine = hundred();
    for target in [SortTarget::Version, SortTarget::Create, SortTarget::Modified] {
        let (keys, rows, values) = read(&engine, &sorted(target, 3), At::Now);
        let first =
            if target == SortTarget::Version { ["00", "01", "02"] } else { ["99", "98", "97"] };
        assert_eq!((keys, rows, values), (first.map(String::from).to_vec(), 100, 3));
    }
}

#[test]
fn a_page_reads_few_values_beyond_its_end() {
    let page = Range { limit: 30, ..Range::of(KeyRange::all()) };
    let (keys, _, values) = read(&hundred_of(50_000), &page, At::Now);
    assert!(keys.len() == 30 && values <= 33, "{values} values were read");
}

#[test]
fn a_compare_costs_what_it_may_look_at() {
    let engine = hundred();
    let rows = |operand: Operand, relation| {
        let compare = Compare { range: KeyRange::all(), relation, operand };
        let rows =
            compare::estimate_rows(&Rows::new(engine.newest()), &[compare], i64::MAX).unwrap();
        rows - 64
    };
    assert_eq!(rows(Operand::Modified(50), Relation::Less), 100);
    assert_eq!(rows(Operand::Value(Bytes::new()), Relation::NotEqual), 100 + 100 * (1000 / 256));
}
