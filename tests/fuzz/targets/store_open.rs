//! A member opens rows of any bytes and reads them in every way: results or faults, never a panic
//! (`core/src/store/recovery.rs`, `rows.rs`, `counts.rs`, `hash.rs`, `auth.rs`).
//!
//! Input: rows: column (1), length of key and of value (1 + 1), key, value.

#![no_main]

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use metastore_core::store::columns::{FORMAT, META_FORMAT};
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::read::hash::hash_kv;
use metastore_core::store::read::users;
use metastore_core::store::{Batch, Column, Rows, Store};
use metastore_domain::auth::{Caller, Need, Row, Tables};
use metastore_domain::command::Access;
use metastore_domain::view::Detail;
use metastore_domain::{At, Fault, KeyRange, Mutation, Order, Revision, RowRef, Timeline, View};
use metastore_fuzz::Input;

fuzz_target!(|data: &[u8]| {
    let mut batch = Batch::default();
    let mut keys = Vec::new();
    let mut input = Input::new(data);
    while let Some((column, key, value)) = input.row() {
        keys.push(Bytes::copy_from_slice(key));
        batch.put(column, &[key], &[value]);
    }
    // Without the right format number nothing else is looked at.
    batch.put(Column::Meta, &[META_FORMAT], &[&FORMAT.to_be_bytes()]);
    let store = Store::new(Arc::new(MemoryEngine::default()));
    store.engine().write(&batch).expect("memory takes it");
    let Ok(recovered) = store.recover() else { return };
    let revision = recovered.machine.revision;
    check_users(&store, &recovered.machine.auth.tables, &keys);
    keys.push(Bytes::new());
    for pair in keys.windows(2).take(8) {
        let [key, end] = pair else { return };
        let ranges = [
            KeyRange::single(key.clone()),
            KeyRange::from_wire(key.clone(), end.clone()),
            KeyRange::between(key.clone(), None),
        ];
        for at in [At::Now, At::after(revision), At::after(recovered.machine.compacted)] {
            for range in &ranges {
                // A fault is a valid result.
                drop(store.at_one_moment(|rows| read(rows, range, at)));
            }
        }
        drop(store.at_one_moment(|rows| look_up(rows, key, revision)));
    }
    drop(store.at_one_moment(|rows| whole(rows, revision, recovered.machine.compacted)));
});

/// Users and roles that were read can be asked for rights, and are the same when they are written
/// and read again.
fn check_users(store: &Store, tables: &Tables, keys: &[Bytes]) {
    if !tables.is_used() {
        return;
    }
    let first_key = |lease, from: &[u8]| Ok(store.newest().lease_keys(lease, from, 1)?.keys.pop());
    for (name, _user) in tables.users().take(4) {
        for key in keys.iter().take(4) {
            let range = KeyRange::between(key.clone(), None);
            for need in [Need::Range(Access::ReadWrite, &range), Need::Lease(Access::Write, 7)] {
                drop(tables.check(&Caller::client(name, 0), &need, &first_key));
            }
        }
    }
    let digest = || users::digest(store.engine().newest()).expect("the rows were read before");
    let before = digest();
    let mut batch = Batch::default();
    let of_users =
        tables.users().map(|(name, it)| Row::User(Arc::clone(name), Some(it.clone().into())));
    let of_roles = tables.roles().map(|(name, it)| Row::Role(Arc::clone(name), Some(it.clone())));
    for row in of_users.chain(of_roles).chain([Row::Switch(tables.switch())]) {
        batch.add(&Mutation::Auth(Box::new(row)));
    }
    store.engine().write(&batch).expect("memory takes it");
    assert_eq!(digest(), before, "users and roles");
}

fn read(rows: &Rows<'_>, range: &KeyRange, at: At) -> Result<(), Fault> {
    for (order, detail) in [(Order::Ascending, Detail::Heads), (Order::Descending, Detail::Whole)] {
        rows.scan_at(order, range, at, detail, &mut |row: RowRef<'_>| {
            let fields = row.fields();
            assert!(fields.head_len <= row.fields.len());
            assert!(detail == Detail::Heads || row.is_whole());
            ControlFlow::Continue(())
        })?;
    }
    rows.count(range, at).map(|_keys| ())
}

fn look_up(rows: &Rows<'_>, key: &[u8], revision: i64) -> Result<(), Fault> {
    let live = rows.live(key)?;
    let at = live.map_or(Revision::start_of(revision), |version| version.modified);
    rows.version_ended_by(at)?;
    rows.visit_ended(at, 3, Detail::Whole, &mut |_row| ControlFlow::Continue(()))?;
    rows.written_at(key, at)?;
    rows.version_before(key, Revision::start_of(revision))?;
    let lease = key.first_chunk().map_or(0, |bytes| i64::from_be_bytes(*bytes));
    rows.lease_keys(lease, &[], 3).map(|_keys| ())
}

fn whole(rows: &Rows<'_>, revision: i64, compacted: i64) -> Result<(), Fault> {
    rows.events(Revision::start_of(0), &mut |_event| ControlFlow::Continue(()))?;
    rows.dead_until(revision)?;
    hash_kv(rows, revision, compacted)?;
    let state = rows.state()?;
    hash_kv(rows, state.revision, state.compacted).map(|_hash| ())
}
