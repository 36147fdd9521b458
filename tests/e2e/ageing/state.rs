//! Flushes a member's store.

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
