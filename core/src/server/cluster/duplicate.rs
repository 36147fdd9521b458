//! Ends a second process with the id of a member (`api/peer/service.rs` finds it).
//!
//! Its directory lacks what the first process acknowledges. If it started again while the first one
//! is down, its vote could lose these writes. So the file `DUPLICATE` refuses every further start.

use std::path::Path;

use metastore_domain::Fault;

use crate::api::Context;
use crate::store::directory::{Directory, Name};

/// Returns when another member has refused this process as a duplicate.
pub(crate) async fn found(context: &Context, directory: &Directory) -> Fault {
    context.until(|_state| context.peers.duplicate().is_some()).await;
    if let Err(fault) = directory.record(Name::Duplicate).mark() {
        tracing::error!("cannot mark the data directory as a duplicate: {fault}");
    }
    refusal(directory.path(), context.peers.duplicate().unwrap_or_default())
}

pub(crate) fn refusal(data_dir: &Path, why: &str) -> Fault {
    Fault::corrupt(format!(
        "{}: {why}, so this directory is a copy that lacks its writes; move it away, and add a further \
         member with etcdctl member add; keep it until you have checked that the cluster has all writes",
        data_dir.display()
    ))
}
