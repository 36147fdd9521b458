//! Creates RocksDB checkpoints for backups, and keeps them while the sidecar uploads their files
//! from the shared volume.
//!
//! A checkpoint keeps table files on the disk even after the store has replaced them. Therefore at
//! most two checkpoints exist at a time, and each is removed when the sidecar closes its stream,
//! after twelve hours, or when the disk fills up.
//!
//! The sidecar receives a description of the checkpoint: its files, its position in the log, and a
//! hash of its keys and values.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::admin as pb;
use parking_lot::Mutex;
use rustix::process::setpriority_process;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tonic::Status;

use crate::api::worker::context::Context;
use crate::clock;
use crate::disk::faults::io_fault;
use crate::replica::{Level, MemberStatus};
use crate::store::columns::FORMAT;
use crate::store::read::hash::KvHash;
use crate::store::snapshot::{Checkpoint, Frozen, Summary, has_unfinished_change};

/// Allows for a scheduled backup and a backup that an operator requests.
const HELD_MAX: usize = 2;
const HELD_MS_MAX: i64 = 12 * 3_600_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The nice value of a thread while it hashes a checkpoint. Under load it gets a tenth of the CPU
/// time of a serving thread.
const HASHING_NICE: i32 = 10;

type Message = Result<pb::HeldCheckpoint, Status>;

/// A checkpoint that is open for reading, with its files and the time at which it was taken.
struct OpenCheckpoint {
    frozen: Frozen,
    files: Vec<pb::CheckpointFile>,
    unix_ms: i64,
}

#[derive(Debug)]
pub(super) struct Checkpoints {
    permits: Arc<Semaphore>,
    /// The hash of the last checkpoint. The lock also lets only one thread hash at a time: a hash
    /// takes up to 48 MiB.
    last_hash: Mutex<Option<KvHash>>,
}

impl Default for Checkpoints {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(HELD_MAX)), last_hash: Mutex::default() }
    }
}

impl Checkpoints {
    /// Starts a thread that takes a checkpoint. The returned stream carries one message that
    /// describes the checkpoint, and an error if core gives it up. Closing the stream removes the
    /// checkpoint.
    pub(super) fn hold(
        self: &Arc<Self>,
        context: &Arc<Context>,
    ) -> Result<mpsc::Receiver<Message>, Status> {
        let status = &context.replica.status;
        if let Some(why) = status.reason_to_distrust_data() {
            return Err(Status::failed_precondition(why));
        }
        // Taking a checkpoint flushes the store, and a flush that fails stops the member.
        if status.space.free() == 0 || is_nearly_full(status) {
            return Err(Status::resource_exhausted(
                "the disk of this member is full; see docs/operations/space.md, \"Full disk\"",
            ));
        }
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_none| {
            Status::resource_exhausted("two backups are under way already; try again later")
        })?;
        // The channel holds the message, and the error that may follow it.
        let (stream, messages) = mpsc::channel(2);
        let checkpoints = Arc::clone(self);
        let context = Arc::clone(context);
        let runtime = Handle::current();
        let thread = std::thread::Builder::new().name("checkpoint".to_owned()).spawn(move || {
            let ended = checkpoints.serve_and_keep_log(&context, &stream, &runtime);
            drop(permit);
            if let Err(error) = ended {
                tracing::warn!(reason = error.message(), "core gives up a backup's checkpoint");
                drop(stream.try_send(Err(error)));
            }
        });
        thread.map_err(|error| Status::internal(format!("cannot start a thread: {error}")))?;
        Ok(messages)
    }

    /// Calls [`Self::serve`], and keeps the log entries after the checkpoint meanwhile. The sidecar
    /// can upload them only after the backup, so they then stay for a further time, which is
    /// proportional to the backup's duration.
    fn serve_and_keep_log(
        &self,
        context: &Context,
        stream: &mpsc::Sender<Message>,
        runtime: &Handle,
    ) -> Result<(), Status> {
        let log = &context.replica.status.stored_log;
        let began_ms = clock::monotonic_ms();
        log.begin_backup();
        let ended = self.serve(context, stream, runtime);
        let now_ms = clock::monotonic_ms();
        // After a failed backup no entries need to be uploaded, so they get no further time.
        let took_ms = if ended.is_ok() { now_ms - began_ms } else { 0 };
        log.end_backup(took_ms, now_ms);
        ended
    }

    /// Takes a checkpoint, sends its description, and keeps it until the sidecar closes the stream.
    /// The checkpoint has been removed when this function returns.
    fn serve(
        &self,
        context: &Context,
        stream: &mpsc::Sender<Message>,
        runtime: &Handle,
    ) -> Result<(), Status> {
        let status = &*context.replica.status;
        let began_ms = clock::monotonic_ms();
        let was_low = status.space.level() == Level::Low;
        let holding = Holding { status, stream, runtime, began_ms, was_low };
        let failed = |fault: Fault| {
            if fault.is_damaged_rows() {
                status.update(|state| state.is_check_requested = true);
            }
            Status::internal(format!("the checkpoint cannot be read: {}", fault.cause()))
        };
        let taken = loop {
            if let Some(taken) = take_checkpoint(context).map_err(failed)? {
                break taken;
            }
            // A large delete is in progress, so try again after a wait.
            if holding.wait()? == StreamState::Closed {
                return Ok(());
            }
        };
        let description = self.describe(context, &taken).map_err(failed)?;
        drop(stream.try_send(Ok(description)));
        while holding.wait()? == StreamState::Open {}
        Ok(())
    }

    /// Hashes the checkpoint at a low priority, and builds the message for the sidecar.
    fn describe(
        &self,
        context: &Context,
        taken: &OpenCheckpoint,
    ) -> Result<pb::HeldCheckpoint, Fault> {
        let OpenCheckpoint { frozen, files, unix_ms } = taken;
        // The priority is lowered only now, because the flush for the checkpoint took locks that
        // the consensus thread needs. A failure leaves the priority unchanged.
        let _ignored_failure = setpriority_process(None, HASHING_NICE);
        let mut last_hash = self.last_hash.lock();
        let Summary { state, keys: kv_hash, users } = Summary::of(frozen.reads(), *last_hash)?;
        *last_hash = Some(kv_hash);
        Ok(pb::HeldCheckpoint {
            directory: frozen.path().to_string_lossy().into_owned(),
            files: files.clone(),
            cluster_id: context.identity.cluster_id,
            member_id: context.identity.member_id,
            applied_index: state.applied_index,
            applied_term: state.applied_term,
            revision: state.revision,
            compacted_revision: state.compacted,
            unix_ms: *unix_ms,
            hash_kv: kv_hash.hash,
            auth_changes: users.changes,
            auth_checksum: users.sum,
            keys: state.totals.live_rows,
            storage_format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }
}

/// What decides how long a checkpoint is kept.
struct Holding<'h> {
    status: &'h MemberStatus,
    stream: &'h mpsc::Sender<Message>,
    runtime: &'h Handle,
    began_ms: i64,
    /// Whether disk space was already low at `began_ms`.
    was_low: bool,
}

#[derive(PartialEq, Eq)]
enum StreamState {
    Open,
    Closed,
}

impl Holding<'_> {
    /// Waits for up to [`POLL_INTERVAL`] for the sidecar to close its stream. Fails if the
    /// checkpoint must be given up.
    fn wait(&self) -> Result<StreamState, Status> {
        let held_ms = clock::monotonic_ms() - self.began_ms;
        let reason = reason_to_give_up(self.status, self.was_low, held_ms);
        if let Some(why) = reason.or_else(|| self.status.reason_to_distrust_data()) {
            return Err(Status::aborted(why));
        }
        let closing = async { timeout(POLL_INTERVAL, self.stream.closed()).await };
        match self.runtime.block_on(closing) {
            Ok(()) => Ok(StreamState::Closed),
            Err(_elapsed) => Ok(StreamState::Open),
        }
    }
}

/// Takes a checkpoint. Returns `None` while a large delete is being written in several parts,
/// because a backup must not contain only some of them.
fn take_checkpoint(context: &Context) -> Result<Option<OpenCheckpoint>, Fault> {
    let reader = &context.replica.reader;
    let status = &context.replica.status;
    if reader.has_unfinished_change()? {
        return Ok(None);
    }
    // The checkpoint will include at least this entry, so the backup needs only the later log.
    status.stored_log.set_checkpoint(status.applied_index());
    let data_dir = context.settings().member.absolute_data_dir();
    let checkpoint = reader.checkpoint(&data_dir, rand::random())?;
    let unix_ms = clock::unix_ms();
    let files = files_to_upload(&checkpoint)
        .map_err(|error| io_fault(checkpoint.path(), "read", &error))?;
    let frozen = Frozen::open(checkpoint)?;
    // A large delete may have begun before the flush.
    if has_unfinished_change(frozen.reads())? {
        return Ok(None);
    }
    Ok(Some(OpenCheckpoint { frozen, files, unix_ms }))
}

fn files_to_upload(checkpoint: &Checkpoint) -> io::Result<Vec<pb::CheckpointFile>> {
    // `names()` begins with the table files, in the same order as `tables()`. The other files get
    // the default `end_hash`.
    let mut tables = checkpoint.tables()?.into_iter();
    let mut files = Vec::new();
    for name in checkpoint.names()? {
        // The OPTIONS file is left out. RocksDB never reads it, and it would make up most of an
        // idle store's backup.
        if name.starts_with("OPTIONS-") {
            continue;
        }
        let bytes = checkpoint.path().join(&name).metadata()?.len();
        let end_hash = tables.next().map(|table| table.end_hash).unwrap_or_default();
        files.push(pb::CheckpointFile { name, bytes, end_hash });
    }
    Ok(files)
}

/// Whether the disk lacks even the margin of space that large deletes need.
fn is_nearly_full(status: &MemberStatus) -> bool {
    !status.space.left_for_deletes().is_enough
}

/// Returns why a checkpoint must be given up now, or `None` if it may stay.
///
/// It is given up when disk space becomes low. If space was already low at the start (`was_low`),
/// it stays until the disk is full, because such a member needs backups too.
fn reason_to_give_up(status: &MemberStatus, was_low: bool, held_ms: i64) -> Option<&'static str> {
    let has_become_low = status.space.level() == Level::Low && !was_low;
    if has_become_low || is_nearly_full(status) {
        return Some("the disk of this member fills, and the backup keeps old files on it");
    }
    (held_ms > HELD_MS_MAX).then_some("the backup has taken more than twelve hours")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Measured;

    fn status(level: Level, for_deletes: u64) -> MemberStatus {
        let status = MemberStatus::new();
        let for_rewriting = 20 << 20;
        let space = Measured { level, for_growth: 0, for_following: 0, for_deletes, for_rewriting };
        status.space.measure(|| space);
        status
    }

    #[test]
    fn a_checkpoint_ends_when_the_disk_fills_or_its_time_is_over() {
        assert_eq!(reason_to_give_up(&status(Level::Ample, 100 << 20), false, HELD_MS_MAX), None);
        assert!(
            reason_to_give_up(&status(Level::Ample, 100 << 20), false, HELD_MS_MAX + 1).is_some()
        );
        assert!(reason_to_give_up(&status(Level::Low, 100 << 20), false, 0).is_some());
        assert_eq!(reason_to_give_up(&status(Level::Low, 100 << 20), true, 0), None);
        assert!(reason_to_give_up(&status(Level::Low, 1 << 20), true, 0).is_some());
    }

    #[test]
    fn data_that_is_damaged_or_differs_gets_into_no_backup() {
        let [healthy, damaged, different] = [(); 3].map(|()| MemberStatus::new());
        damaged.update(|state| state.damage = Some("a block".to_owned()));
        different.update(|state| state.is_different = true);
        assert_eq!(healthy.reason_to_distrust_data(), None);
        assert!(
            damaged.reason_to_distrust_data().is_some()
                && different.reason_to_distrust_data().is_some()
        );
    }
}
