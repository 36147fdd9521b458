//! Verifies the checksum of every block in this member's files, once per
//! `METASTORE_CORRUPT_CHECK_TIME`, even if the cluster has only one member. A check is also
//! requested when another member reports that a snapshot from this member was damaged.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::api::Context;
use crate::replica::Level;
use crate::server::threads::spawn;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a check that could not read the files.
const RETRY: Duration = Duration::from_secs(60);
/// The pause after a check is at least this many times as long as the check.
const PAUSE_FACTOR: u32 = 9;
/// The first check comes after the interval divided by this, which is an hour for a daily check,
/// so that a member that restarts every night is checked too.
const FIRST_CHECK_DIVISOR: u32 = 24;

/// Never returns. If `every` is 0, only requested checks run.
pub(crate) async fn run(context: Arc<Context>, every: Duration) {
    let status = &context.replica.status;
    let mut due_after = every / FIRST_CHECK_DIVISOR;
    let mut pause_min = Duration::ZERO;
    let mut last_ended = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        // A running check keeps RocksDB from deleting the tables that a compaction has replaced, so
        // periodic checks are skipped while disk space is low.
        let has_space = status.space.level() != Level::Low;
        let is_due = !every.is_zero() && last_ended.elapsed() >= due_after && has_space;
        let is_due_or_requested = is_due || status.state().is_check_requested;
        if last_ended.elapsed() < pause_min || !is_due_or_requested {
            continue;
        }
        let began = Instant::now();
        let has_finished = check(&context).await;
        due_after = if has_finished { every } else { RETRY.min(every) };
        status.update(|state| state.is_check_requested = false);
        pause_min = PAUSE_FACTOR * began.elapsed();
        last_ended = Instant::now();
    }
}

/// Verifies the files, and records any damage in the member's status. Returns `false` if the check
/// could not be carried out, and `true` whether or not it has found damage.
async fn check(context: &Context) -> bool {
    let reader = context.replica.reader.clone();
    let began = Instant::now();
    let damage = match on_thread(move || reader.verify()).await {
        Ok(()) => {
            let bytes = context.replica.quota.physical_bytes();
            let took_ms = began.elapsed().as_millis();
            tracing::info!(bytes, took_ms, "this member has verified every block of its files");
            None
        }
        Err(fault) if fault.is_damaged_rows() => {
            let remedy = match context.replica.status.members().len() {
                0 | 1 => "it has no other member to copy from; restore a backup",
                _ => "it replaces them with those of a healthy member; check the disk",
            };
            tracing::error!(
                damage = fault.cause(),
                "the files of this member are damaged, and {remedy}: docs/operations/recovery.md, \"Damaged data\""
            );
            Some(fault.cause())
        }
        Err(fault) => {
            tracing::error!("cannot verify the files of this member, core tries again: {fault}");
            return false;
        }
    };
    context.replica.status.update(|state| state.damage = damage);
    true
}

/// Runs `verify` on a new thread. A verification may take minutes, so it must not occupy a thread
/// of the blocking pool, which a shutdown needs.
pub(super) async fn on_thread(
    verify: impl FnOnce() -> Result<(), Fault> + Send + 'static,
) -> Result<(), Fault> {
    let (result, verified) = oneshot::channel();
    spawn("verify".to_owned(), move || drop(result.send(verify())))?;
    verified.await.unwrap_or_else(|_gone| Err(Fault::system("the thread verify has ended")))
}
