//! Detects when a serving member must stop or restart by itself, and transfers the leadership
//! before a member stops.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use tokio::time::{Instant, sleep};

use super::{repair, resync};
use crate::api::leader::transfers;
use crate::api::{Context, RequestError};
use crate::clock;
use crate::replica::Role;
use crate::store::directory::{Directory, Name};

/// What Linux adds to the path of a program whose file was replaced while it ran, as in an upgrade.
const REPLACED_SUFFIX: &str = " (deleted)";
/// A removed member waits this long before it stops, so that it can still respond to the client
/// that requested the removal through it.
const REMOVAL_GRACE: Duration = Duration::from_millis(100);
/// How long a leader that stops tries to transfer the leadership during a large delete.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(20);

/// What the process does after an orderly stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Stopped,
    /// The process restarts itself to replace its data with a snapshot (`resync.rs`).
    Restart,
}

/// Waits until the member must end by itself. It must restart to replace its data with a snapshot,
/// and it must stop with a fault if it was removed from the cluster.
pub(crate) async fn when_must_end(context: &Arc<Context>) -> Result<End, Fault> {
    tokio::select! {
        () = when_snapshot_fetched(context) => Ok(End::Restart),
        marked = resync::when_different(context) => marked.map(|()| End::Restart),
        fault = when_removed(context) => Err(fault),
    }
}

/// Waits until this member needs a snapshot, because it is too far behind or its files are damaged,
/// and returns when the snapshot has been fetched. One loop handles both cases, so that they never
/// write to the snapshot directory at the same time.
async fn when_snapshot_fetched(context: &Arc<Context>) {
    loop {
        tokio::select! {
            () = resync::when_behind(context) => return,
            () = context.until(repair::is_repairable) => {}
        }
        let is_fetched = repair::fetch_while_serving(context).await;
        if is_fetched {
            return;
        }
    }
}

/// Waits until another member says that this member was removed from the cluster, and returns the
/// fault with which the process ends. A member must not stop earlier, because the cluster may still
/// need its vote.
pub(crate) async fn when_removed(context: &Context) -> Fault {
    context.until(|state| state.is_removed).await;
    sleep(REMOVAL_GRACE).await;
    Fault::corrupt(format!(
        "this member was removed from the cluster; do not delete its data directory: after a forced recovery at \
         another member it may have newer writes than the cluster (docs/operations/recovery.md, \"Writes that a \
         recovery has dropped\"); to join the cluster again, move METASTORE_DATA_DIR away and run: \
         etcdctl member add {} --peer-urls={}",
        context.settings().member.name,
        context.settings().member.advertise_peer_urls.join(",")
    ))
}

/// Transfers the leadership if this member leads. Clients then wait a few milliseconds for a new
/// leader instead of an election timeout.
pub(crate) async fn transfer_leadership(context: &Context) {
    let is_alone = context.replica.status.members().len() < 2;
    if is_alone || context.replica.status.role() != Role::Leader {
        return;
    }
    if let Err(error) = transfer_after_large_delete(context).await {
        tracing::warn!(
            error = error.to_string(),
            "the leadership transfer failed, so the other members hold an election"
        );
    }
}

/// Transfers the leadership after any large delete has been applied, or after [`TRANSFER_TIMEOUT`].
///
/// A follower takes over only when it has applied all entries, and the cluster accepts no writes
/// during a transfer. So this waits until the leader has finished the delete, which the followers
/// apply at about the same time. If the transfer then fails, the follower may be slower, and the
/// transfer is retried.
async fn transfer_after_large_delete(context: &Context) -> Result<(), RequestError> {
    let status = &context.replica.status;
    let election_timeout = context.settings().raft.election_timeout;
    // Raft ignores a request while an earlier transfer is under way, so a retry pauses first.
    let retry_pause = election_timeout / 2;
    // A large delete counts as finished when it has made no progress for this long.
    let quiet_time = election_timeout / 2;
    let poll_interval = quiet_time / 5;
    let began_ms = clock::monotonic_ms();
    let deadline = Instant::now() + TRANSFER_TIMEOUT;

    let was_deleting_since = |since_ms: i64| {
        let progress_at = status.large_change_at();
        progress_at.is_some_and(|at_ms| at_ms > since_ms - quiet_time.as_millis() as i64)
    };
    let is_deleting = || was_deleting_since(clock::monotonic_ms());
    let has_time_left = || Instant::now() < deadline;
    loop {
        while is_deleting() && has_time_left() {
            sleep(poll_interval).await;
        }
        if status.role() != Role::Leader {
            return Ok(());
        }
        match transfers::transfer_to_best(context).await {
            Err(_) if was_deleting_since(began_ms) && has_time_left() => sleep(retry_pause).await,
            transferred => return transferred,
        }
    }
}

/// Replaces this process by a new one. Returns only if that fails.
pub(crate) fn restart() -> Fault {
    let program = std::env::current_exe().map(|path| {
        match path.to_string_lossy().strip_suffix(REPLACED_SUFFIX) {
            Some(original) => original.into(),
            None => path,
        }
    });
    // The new process derives the mode of its Unix sockets from the umask that it inherits.
    metastore_messages::file_modes::restore_umask();
    let error = match program {
        Ok(path) => Command::new(path).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    Fault::system(format!("core cannot start itself again: {error}; start it"))
}

/// Returns when another member has refused this process as a duplicate, which is a second process
/// with the same member id (`api/peer/callers.rs` detects that). The process then ends.
///
/// The duplicate's directory lacks the writes that the first process acknowledges. If the duplicate
/// started again while the first process is down, its vote could lose those writes. So this creates
/// the file `DUPLICATE`, which prevents every further start.
pub(crate) async fn when_duplicate(context: &Context, directory: &Directory) -> Fault {
    context.until(|_state| context.peers.duplicate().is_some()).await;
    if let Err(fault) = directory.record(Name::Duplicate).mark() {
        tracing::error!("cannot mark the data directory as a duplicate: {fault}");
    }
    duplicate_refusal(directory.path(), context.peers.duplicate().unwrap_or_default())
}

/// The fault with which a duplicate ends, or refuses to start. `why` is a clause that names the
/// other process with this member's id.
pub(crate) fn duplicate_refusal(data_dir: &Path, why: &str) -> Fault {
    Fault::corrupt(format!(
        "{}: {why}, so this directory is a copy that lacks its writes; move it away, and add a further \
         member with etcdctl member add; keep it until you have checked that the cluster has all writes",
        data_dir.display()
    ))
}
