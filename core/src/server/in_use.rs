//! Waits briefly for a port or a directory that is about to be released.

use std::time::Duration;

use metastore_domain::{Fault, FaultKind};
use tokio::time::{Instant, sleep};

/// How long core waits for another process to release a port or the data directory.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two attempts during that wait.
const IN_USE_RETRY: Duration = Duration::from_millis(50);

/// Calls `acquire`, and repeats it for two seconds while the port or the directory is in use. A
/// process that was killed a moment ago may still hold them.
pub(crate) async fn retry_while_in_use<T>(
    acquire: impl Fn() -> Result<T, Fault>,
) -> Result<T, Fault> {
    let until = Instant::now() + IN_USE_TIMEOUT;
    loop {
        match acquire() {
            Err(fault) if fault.kind == FaultKind::InUse && Instant::now() < until => {
                sleep(IN_USE_RETRY).await;
            }
            result => return result,
        }
    }
}
