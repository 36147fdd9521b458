//! Rows that the directories in `tests/released` do not have: damaged ones, and those of a large
//! change that a crash has interrupted.

use std::sync::Arc;

use metastore_domain::{Fault, Revision, Version};

use super::rows::OldRows;
use crate::raft::members::{self, Members};
use crate::store::codec::{encode_number, encode_position, escape_key};
use crate::store::engine::memory::MemoryEngine;
use crate::store::{Batch, Column, Engine, Store};

const KEY: &[u8] = b"a\0b";

fn at(revision: i64) -> [u8; 16] {
    encode_position(Revision::start_of(revision))
}

fn row(revision: i64, value: &[u8]) -> Vec<u8> {
    let version = Version::encode(2, Revision::start_of(revision), revision - 1, value, 0);
    [&at(revision)[..], &version.fields].concat()
}

/// One key with the value `x` at revision 2, and `y` at revision 3.
fn two_puts(compacted: i64) -> Batch {
    let mut old = Batch::default();
    let state = [5, 2, 3, compacted, 1, 60, 1, 60, 0, 0].map(encode_number).concat();
    old.put(Column::Meta, &[b"state"], &[&[1], &state]);
    old.put(Column::Meta, &[b"format"], &[&[0, 0, 0, 1]]);
    old.set_configuration(&members::encode(&Members { voters: vec![1], learners: Vec::new() }));
    old.put(Column::Latest, &[KEY], &[&row(3, b"y")]);
    old.put(Column::History, &[&escape_key(KEY), &at(3)], &[&row(2, b"x")]);
    old.put(Column::Events, &[&at(2)], &[&[2], &[0; 16], KEY]);
    old.put(Column::Events, &[&at(3)], &[&[0], &encode_number(1), &encode_number(60), KEY]);
    old
}

fn converted(rows: &Batch) -> Result<Store, Fault> {
    let old = MemoryEngine::default();
    let new = Store::new(Arc::new(MemoryEngine::default()));
    old.write(rows)?;
    OldRows::open(old.newest())?.convert(&new, &mut |_rows| Ok(()))?;
    Ok(new)
}

fn get(store: &Store, column: Column, key: &[&[u8]]) -> Option<Vec<u8>> {
    store.engine().newest().get(column, &key.concat()).unwrap().map(Vec::from)
}

#[test]
fn an_ended_row_moves_to_its_event() {
    let new = converted(&two_puts(-1)).unwrap();
    let head = [&[0][..], &encode_number(1), &encode_number(60), &[0, 0, 0, 3]].concat();
    assert_eq!(get(&new, Column::Events, &[&at(3)]), Some([&head, KEY, &row(2, b"x")].concat()));
    assert_eq!(get(&new, Column::History, &[&escape_key(KEY), &at(3)]), Some(at(2).to_vec()));
    assert_eq!(new.recover().unwrap().machine.totals.end_bytes, 224);
}

#[test]
fn a_large_value_that_has_ended_can_be_reclaimed() {
    let mut old = two_puts(-1);
    let value = [7; 5000];
    old.put(Column::History, &[&escape_key(KEY), &at(3)], &[&row(2, &value)]);
    let new = converted(&old).unwrap();
    assert_eq!(get(&new, Column::Values, &[&at(2)]), Some(value.to_vec()));
    assert_eq!(get(&new, Column::Garbage, &[&at(2)]), Some(at(3).to_vec()));
}

#[test]
fn history_that_was_written_before_its_revision_is_left_out() {
    let mut old = two_puts(-1);
    old.put(Column::History, &[&escape_key(KEY), &at(4)], &[&row(3, b"y")]);
    assert_eq!(get(&converted(&old).unwrap(), Column::History, &[&escape_key(KEY), &at(4)]), None);
}

#[test]
fn a_version_that_the_compacted_revision_has_ended_may_be_gone() {
    let mut old = two_puts(3);
    old.delete(Column::History, &[&escape_key(KEY), &at(3)]);
    let new = converted(&old).unwrap();
    assert_eq!(get(&new, Column::Events, &[&at(2)]), None);
    assert!(get(&new, Column::Events, &[&at(3)]).unwrap().ends_with(KEY));
}

#[test]
fn a_missing_row_is_damage() {
    let history = [&escape_key(KEY)[..], &at(3)].concat();
    let rows = [
        (Column::Latest, KEY, "has 0 keys, and not 1"),
        (Column::History, &history, "lacks a version that revision 3 has ended"),
        (Column::Events, &at(2), "gap after change 0 of revision 1"),
        (Column::Events, &at(3), "gap after change 0 of revision 2"),
        (Column::Meta, b"state", "the row state does not decode"),
        (Column::Meta, b"format", "IDENTITY names format 1"),
    ];
    for (column, key, expected) in rows {
        let mut old = two_puts(-1);
        old.delete(column, &[key]);
        let fault = converted(&old).unwrap_err();
        assert!(fault.kind.exit_code() == 65 && fault.detail.contains(expected), "{fault}");
    }
}

#[test]
fn a_row_that_does_not_decode_is_damage() {
    let history = [&escape_key(KEY)[..], &at(3)].concat();
    let rows = [
        (Column::Latest, KEY),
        (Column::History, &history),
        (Column::Events, &at(3)),
        (Column::Lease, &[0; 8]),
        (Column::Marks, &[0; 8]),
        (Column::Members, &[0; 8]),
        (Column::Counts, b""),
        (Column::Meta, b"alarms"),
    ];
    for (column, key) in rows {
        let mut old = two_puts(-1);
        old.put(column, &[key], &[b"noise"]);
        let fault = converted(&old).unwrap_err();
        assert!(fault.kind.exit_code() == 65 && fault.detail.contains(column.name()), "{fault}");
    }
}
