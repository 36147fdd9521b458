//! Rows and log entries of storage format 1 (`core/src/format1`): a migration refuses them, or
//! makes a store whose history can be read.

#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use metastore_core::format1::entries::decode_entry;
use metastore_core::format1::rows::OldRows;
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::read::hash::hash_kv;
use metastore_core::store::{Batch, Engine, Store};
use metastore_fuzz::Input;

fuzz_target!(|data: &[u8]| {
    entry(data);
    rows(data);
});

fn entry(data: &[u8]) {
    let (key, row) = data.split_at(data.len().min(9));
    let Some(entry) = decode_entry(key, row) else { return };
    let index = entry.index.to_be_bytes();
    let term = entry.term.to_be_bytes();
    assert_eq!([&b"e"[..], &index, &term, &[entry.kind], &entry.data].concat(), data);
}

fn rows(data: &[u8]) {
    let mut input = Input::new(data);
    let mut batch = Batch::default();
    while let Some((column, key, value)) = input.row() {
        batch.put(column, &[key], &[value]);
    }
    let old = MemoryEngine::default();
    let new = Store::new(Arc::new(MemoryEngine::default()));
    old.write(&batch).expect("memory takes it");
    let Ok(old) = OldRows::open(old.newest()) else { return };
    old.count().expect("memory can be read");
    if old.convert(&new, &mut |_rows| Ok(())).is_ok() {
        let machine = new.recover().expect("the new store opens").machine;
        hash_kv(&new.newest(), machine.revision, machine.compacted).expect("its rows decode");
    }
}
