//! The import of a database of etcd that is damaged, or has large pages.

use std::cell::Cell;
use std::sync::Arc;

use metastore_core::store::Store;
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::etcd::layout::meta_checksum;
use metastore_core::store::etcd::read::{Bolt, Contents, import};
use metastore_core::store::read::hash::hash_kv;
use metastore_tests::etcd::files::{PAGE, with_branch};
use metastore_tests::etcd::site::Site;
use metastore_tests::seed::seeded;
use rand::RngExt;

/// A member's database has no hash, so a flipped bit may pass. It must then leave a store that
/// opens.
#[tokio::test]
async fn random_damage_is_refused_or_leaves_a_sound_store() {
    let Some(site) = Site::new() else { return };
    let (whole, _) = with_branch(&site, &site.snapshot(150, 10).await).await;
    let used: Vec<_> = (0..whole.len()).filter(|at| whole[*at] != 0 || at % PAGE < 64).collect();
    let mut random = seeded();
    let mut refused = 0;
    for _ in 0..500 {
        let mut bytes = whole.clone();
        bytes[used[random.random_range(0..used.len())]] ^= 1 << random.random_range(0..8);
        let store = Store::new(Arc::new(MemoryEngine::default()));
        let imported = Bolt::open(&bytes, bytes.len() as u64, "db")
            .and_then(|bolt| import(&bolt, &Contents::read(&bolt, &drop)?, true, &store, &drop));
        if let Err(fault) = imported {
            assert_eq!(fault.kind.exit_code(), 65, "{fault}");
            refused += 1;
            continue;
        }
        let machine = store.recover().unwrap().machine;
        hash_kv(&store.newest(), machine.revision, machine.compacted).unwrap();
    }
    assert!(refused > 100, "only {refused} were refused");
}

/// Progress is reported once for each group.
#[tokio::test]
async fn a_group_of_the_import_holds_few_large_pages() {
    let Some(site) = Site::new() else { return };
    let (mut bytes, branch) = with_branch(&site, &site.snapshot(300, 100).await).await;
    let pages = bytes.len() / PAGE + 20_000;
    let leaves = usize::from(bytes[branch + 10]);
    for meta in [16, PAGE + 16] {
        bytes[meta + 40..][..8].copy_from_slice(&pages.to_le_bytes());
        let sum = meta_checksum(&bytes[meta..][..56]);
        bytes[meta + 56..][..8].copy_from_slice(&sum.to_le_bytes());
    }
    // Three leaves get an overflow of 5 MiB.
    for element in 0..3 {
        let child = &bytes[branch + 24 + 16 * element..][..8];
        let leaf = usize::from_le_bytes(child.try_into().unwrap()) * PAGE;
        bytes[leaf + 12..][..4].copy_from_slice(&1280_u32.to_le_bytes());
    }
    bytes.resize(pages * PAGE, 0);
    let bolt = Bolt::open(&bytes, bytes.len() as u64, "db").unwrap();
    let store = Store::new(Arc::new(MemoryEngine::default()));
    let groups = Cell::new(0);
    let contents = Contents::read(&bolt, &drop).unwrap();
    import(&bolt, &contents, true, &store, &|_done| groups.set(groups.get() + 1)).unwrap();
    assert!(leaves > 3 && groups.get() >= 3, "{groups:?}");
}
