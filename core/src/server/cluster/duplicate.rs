//! Ends a second process with the id of a member (`api/peer/service.rs` finds it).
//!
//! Its directory lacks what the first process acknowledges. If it started again while the first one
//! is down, its vote could lose these writes. So the file `DUPLICATE` refuses every further start.

use std::time::Duration;

use tokio::time::sleep;

use crate::api::Context;
use crate::domain::Fault;
use crate::store::directory::{Directory, make_mark};

const DUPLICATE: &str = "DUPLICATE";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when another member has refused this process as a duplicate.
pub(crate) async fn found(context: &Context, directory: &Directory) -> Fault {
    loop {
        if let Some(why) = context.peers.duplicate() {
            if let Err(fault) = make_mark(directory.path(), DUPLICATE) {
                tracing::error!("cannot mark the data directory as a duplicate: {fault}");
            }
            return refusal(directory, why);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Refuses a directory that was found to be a duplicate. `is_forced`: it is to become a new
/// cluster, and so the only member with its id.
pub(crate) fn check(directory: &Directory, is_forced: bool) -> Result<(), Fault> {
    let mark = directory.path().join(DUPLICATE);
    if !mark.exists() || is_forced && std::fs::remove_file(&mark).is_ok() {
        return Ok(());
    }
    Err(refusal(directory, "another process has run as this member"))
}

fn refusal(directory: &Directory, why: &str) -> Fault {
    Fault::corrupt(format!(
        "{}: {why}, so this directory is a copy that lacks its writes; empty it, and add a further \
         member with etcdctl member add",
        directory.path().display()
    ))
}
