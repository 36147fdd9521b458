//! The files of RocksDB in a member's data directory.

use std::path::PathBuf;

use metastore_messages::admin::HoldCheckpointRequest;
use metastore_tests::bucket::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, admin};

/// Makes a checkpoint and drops it. That flushes the store, as each backup does.
pub(crate) async fn checkpoint(core: &Core) {
    let mut admin = admin(core);
    // Core refuses a checkpoint while two earlier ones exist.
    let hold = async || {
        let mut stream = admin.hold_checkpoint(HoldCheckpointRequest {}).await.ok()?;
        stream.get_mut().message().await.ok()?
    };
    eventually("core makes a checkpoint", LIMIT, hold).await;
}

pub(crate) fn manifest(core: &Core) -> PathBuf {
    let state = core.data().join("state");
    state.join(std::fs::read_to_string(state.join("CURRENT")).unwrap().trim_end())
}

/// 0 if the file has just been replaced.
pub(crate) fn manifest_bytes(core: &Core) -> u64 {
    manifest(core).metadata().map_or(0, |file| file.len())
}
