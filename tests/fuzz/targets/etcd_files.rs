//! A database and a log file of etcd (`core/src/store/etcd/read`): the reader refuses them, or the
//! import makes a store whose history can be read.

#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use metastore_core::store::Store;
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::etcd::read::wal::Tail;
use metastore_core::store::etcd::read::{Bolt, Contents, Description, import, members};
use metastore_core::store::read::hash::hash_kv;

fuzz_target!(|data: &[u8]| {
    log(data);
    drop(members::in_snap_file(data.to_vec().into()));
    database(&data.to_vec());
});

fn log(mut data: &[u8]) {
    let mut tail = Tail::after(1);
    if tail.read(&mut data, true).is_ok() {
        assert!(tail.entries.iter().zip(2..).all(|(entry, index)| entry.index == index));
    }
}

fn database(data: &Vec<u8>) {
    let Ok(bolt) = Bolt::open(data, data.len() as u64, "db") else { return };
    drop(Description::read(&bolt));
    let Ok(contents) = Contents::read(&bolt, &drop) else { return };
    for keeps_history in [true, false] {
        let store = Store::new(Arc::new(MemoryEngine::default()));
        if import(&bolt, &contents, keeps_history, &store, &drop).is_ok() {
            let machine = store.recover().expect("the new store opens").machine;
            assert_eq!(machine.revision, contents.revision);
            hash_kv(&store.newest(), machine.revision, machine.compacted).expect("its rows decode");
        }
    }
}
