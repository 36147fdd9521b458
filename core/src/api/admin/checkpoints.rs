//! Holds checkpoints for the sidecar, which uploads their files from the shared volume.
//!
//! A checkpoint keeps tables on the disk that the store has replaced. So there are at most two,
//! and each ends with its stream, after twelve hours, or when the disk fills.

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

/// A scheduled backup and one that an operator asks for.
const HELD_MAX: usize = 2;
const HELD_MS_MAX: i64 = 12 * 3_600_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The nice value of the thread that hashes: under load it gets a tenth of a serving thread's time.
const NICE: i32 = 10;

type Message = Result<pb::HeldCheckpoint, Status>;

struct Taken {
    frozen: Frozen,
    files: Vec<pb::CheckpointFile>,
    unix_ms: i64,
}

#[derive(Debug)]
pub(super) struct Checkpoints {
    permits: Arc<Semaphore>,
    /// The hash of the last checkpoint. The lock also lets only one thread hash at a time: a hash
    /// takes up to 48 MiB.
    hash: Mutex<Option<KvHash>>,
}

impl Default for Checkpoints {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(HELD_MAX)), hash: Mutex::default() }
    }
}

impl Checkpoints {
    /// Returns the stream of a new checkpoint.
    pub(super) fn hold(
        self: &Arc<Self>,
        context: &Arc<Context>,
    ) -> Result<mpsc::Receiver<Message>, Status> {
        let status = &context.replica.status;
        if let Some(why) = status.distrust() {
            return Err(Status::failed_precondition(why));
        }
        // A checkpoint flushes, and a flush that fails ends the member.
        if status.space.free() == 0 || !status.space.left_for_deletes().is_enough {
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
            let log = &context.replica.status.stored_log;
            let began_ms = clock::monotonic_ms();
            log.begin_backup();
            let ended = checkpoints.serve(&context, &stream, &runtime);
            let now_ms = clock::monotonic_ms();
            log.end_backup(if ended.is_ok() { now_ms - began_ms } else { 0 }, now_ms);
            drop(permit);
            if let Err(error) = ended {
                tracing::warn!(reason = error.message(), "core gives up a backup's checkpoint");
                drop(stream.try_send(Err(error)));
            }
        });
        thread.map_err(|error| Status::internal(format!("cannot start a thread: {error}")))?;
        Ok(messages)
    }

    /// Returns when the checkpoint is removed.
    fn serve(
        &self,
        context: &Context,
        stream: &mpsc::Sender<Message>,
        runtime: &Handle,
    ) -> Result<(), Status> {
        let status = &*context.replica.status;
        let since_ms = clock::monotonic_ms();
        let was_low = status.space.level() == Level::Low;
        // Waits for a moment. Returns whether the sidecar still wants the checkpoint.
        let is_still_wanted = || {
            let held_ms = clock::monotonic_ms() - since_ms;
            if let Some(why) = excess(status, was_low, held_ms).or_else(|| status.distrust()) {
                return Err(Status::aborted(why));
            }
            Ok(runtime.block_on(async { timeout(POLL_INTERVAL, stream.closed()).await }).is_err())
        };
        let failed = |fault: Fault| {
            if fault.is_damaged_store() {
                status.update(|state| state.is_check_requested = true);
            }
            Status::internal(format!("the checkpoint cannot be read: {}", fault.cause()))
        };
        let taken = loop {
            match take(context).map_err(failed)? {
                Some(taken) => break taken,
                None if is_still_wanted()? => {}
                None => return Ok(()),
            }
        };
        drop(stream.try_send(Ok(self.describe(context, &taken).map_err(failed)?)));
        while is_still_wanted()? {}
        Ok(())
    }

    fn describe(&self, context: &Context, taken: &Taken) -> Result<pb::HeldCheckpoint, Fault> {
        let Taken { frozen, files, unix_ms } = taken;
        // The priority is lowered only now: the flush took locks that the consensus thread needs.
        let _same_priority = setpriority_process(None, NICE);
        let mut known = self.hash.lock();
        let Summary { state, keys, users } = Summary::of(frozen.reads(), *known)?;
        *known = Some(keys);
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
            hash_kv: keys.hash,
            auth_changes: users.changes,
            auth_checksum: users.sum,
            keys: state.totals.live_rows,
            storage_format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }
}

/// `None`: a large delete is being written, and a backup must not have a part of it.
fn take(context: &Context) -> Result<Option<Taken>, Fault> {
    let reader = &context.replica.reader;
    let status = &context.replica.status;
    if reader.has_unfinished_change()? {
        return Ok(None);
    }
    status.stored_log.set_checkpoint(status.applied_index());
    let data_dir = context.settings().member.absolute_data_dir();
    let checkpoint = reader.checkpoint(&data_dir, rand::random())?;
    let unix_ms = clock::unix_ms();
    let files = files(&checkpoint).map_err(|error| io_fault(checkpoint.path(), "read", &error))?;
    let frozen = Frozen::open(checkpoint)?;
    // A large delete may have begun before the flush.
    if has_unfinished_change(frozen.reads())? {
        return Ok(None);
    }
    Ok(Some(Taken { frozen, files, unix_ms }))
}

fn files(checkpoint: &Checkpoint) -> io::Result<Vec<pb::CheckpointFile>> {
    // Both lists begin with the tables, in the same order.
    let mut tables = checkpoint.tables()?.into_iter();
    let file = |name: String| {
        let bytes = checkpoint.path().join(&name).metadata()?.len();
        let end_hash = tables.next().map(|table| table.end_hash).unwrap_or_default();
        Ok(pb::CheckpointFile { name, bytes, end_hash })
    };
    // RocksDB never reads its file of options, which would be most of an idle store's backup.
    checkpoint.names()?.into_iter().filter(|name| !name.starts_with("OPTIONS-")).map(file).collect()
}

/// Why a checkpoint has to end. One that began on a low disk stays until the disk is full: such a
/// member needs backups, too.
fn excess(status: &MemberStatus, was_low: bool, held_ms: i64) -> Option<&'static str> {
    let is_enough = status.space.left_for_deletes().is_enough;
    if status.space.level() == Level::Low && !was_low || !is_enough {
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
        assert_eq!(excess(&status(Level::Ample, 100 << 20), false, HELD_MS_MAX), None);
        assert!(excess(&status(Level::Ample, 100 << 20), false, HELD_MS_MAX + 1).is_some());
        assert!(excess(&status(Level::Low, 100 << 20), false, 0).is_some());
        assert_eq!(excess(&status(Level::Low, 100 << 20), true, 0), None);
        assert!(excess(&status(Level::Low, 1 << 20), true, 0).is_some());
    }

    #[test]
    fn data_that_is_damaged_or_differs_gets_into_no_backup() {
        let [healthy, damaged, different] = [(); 3].map(|()| MemberStatus::new());
        damaged.update(|state| state.damage = Some("a block".to_owned()));
        different.update(|state| state.is_different = true);
        assert_eq!(healthy.distrust(), None);
        assert!(damaged.distrust().is_some() && different.distrust().is_some());
    }
}
