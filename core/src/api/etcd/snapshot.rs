//! The RPC Maintenance.Snapshot, which streams the data that this member has applied, as a snapshot
//! file in etcd's format. It needs no quorum.
//!
//! ```text
//!  thread `snapshot`: checkpoint, sort, write ──► blobs ──► the stream checks rights ──► client
//!                                            └──► outcome ──┘
//! ```
//!
//! If the stream ends with OK, a client assumes that the file is complete. The status is therefore
//! OK only after the thread has reported success. That outcome has its own channel, so that it can
//! be sent even while the queue of blobs is full.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream::try_unfold;
use metastore_domain::Fault;
use metastore_domain::kv::version::put_varint;
use metastore_messages::etcdserverpb as pb;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};
use tokio::time::timeout;
use tonic::Status;

use crate::api::auth::audit::Actor;
use crate::api::wire::response::EncodedResponse;
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::api::{status, version};
use crate::clock;
use crate::replica::Scratch;
use crate::store::etcd::layout::HASH_LEN;
use crate::store::etcd::write::{Exported, SnapshotFile, Supervisor, WriteError};
use crate::store::snapshot::Frozen;

/// Each stream takes a thread, up to 32 MiB of memory, and disk space. Further calls wait.
static STREAMS: Semaphore = Semaphore::const_new(2);
/// The calls that wait for a stream, in the order of their arrival. Further calls are refused.
static WAITING: Semaphore = Semaphore::const_new(WAITING_MAX);
const WAITING_MAX: usize = 64;
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// How many blobs the thread produces ahead of the client.
const QUEUED_BLOBS_MAX: usize = 4;
/// A stream is aborted if its client has read nothing for this long.
const IDLE_SECONDS: u32 = 30;
const REASON_IDLE: &str = "the client has read nothing for 30 s";
const REASON_CANCELLED: &str = "the call has ended";
/// Field 3 of `SnapshotResponse`, bytes.
const BLOB_TAG: u8 = (3 << 3) | 2;

pub async fn snapshot(call: Call, _request: pb::SnapshotRequest) -> Result<ResponseStream, Status> {
    check_trust(&call)?;
    let token = call.hold_token();
    let permit = wait_for_stream(&call).await?;
    // The caller's rights and the trust in the data may have changed during the wait.
    call.authorize_rpc().await?;
    check_trust(&call)?;
    let (blobs, queue) = mpsc::channel(QUEUED_BLOBS_MAX);
    let (report, outcome) = oneshot::channel();
    let context = Arc::clone(&call.worker.context);
    let runtime = Handle::current();
    let actor = call.actor();
    let thread = std::thread::Builder::new().name("snapshot".to_owned()).spawn(move || {
        let since_ms = clock::monotonic_ms();
        let sent = write_snapshot(&context, &blobs, &runtime);
        // Release the permit before the stream ends, because the client may request another
        // snapshot at once.
        drop(permit);
        let took_ms = clock::monotonic_ms() - since_ms;
        let ended = log_and_convert_outcome(&context, &actor, sent, took_ms);
        drop(report.send(ended));
    });
    thread.map_err(|error| {
        Status::internal(format!("metastore: cannot start a thread for the snapshot: {error}"))
    })?;
    let receiver = BlobReceiver { call, _token: token, queue, outcome };
    Ok(Box::pin(try_unfold(receiver, BlobReceiver::next)))
}

/// The client's end of the stream.
struct BlobReceiver {
    call: Call,
    /// Keeps the caller's auth token from expiring while the call lasts.
    _token: Option<Arc<()>>,
    queue: mpsc::Receiver<EncodedResponse>,
    outcome: oneshot::Receiver<Result<(), Status>>,
}

impl BlobReceiver {
    /// Returns the next response and this receiver, or `None` when the file is complete.
    async fn next(mut self) -> Result<Option<(EncodedResponse, Self)>, Status> {
        let Some(response) = self.queue.recv().await else {
            return match (&mut self.outcome).await {
                Ok(Ok(())) => Ok(None),
                Ok(Err(error)) => Err(error),
                Err(_thread_is_gone) => Err(status::STOPPED.into()),
            };
        };
        self.call.authorize_rpc().await?;
        check_trust(&self.call)?;
        Ok(Some((response, self)))
    }
}

async fn wait_for_stream(call: &Call) -> Result<SemaphorePermit<'static>, Status> {
    let _place = WAITING.try_acquire().map_err(|_none| {
        Status::resource_exhausted(format!(
            "metastore: {WAITING_MAX} snapshots are waiting at this member already; try again \
             later, or ask another member"
        ))
    })?;
    let permit = tokio::select! {
        biased;
        () = call.worker.stopped() => return Err(status::STOPPED.into()),
        permit = timeout(WAIT_MAX, STREAMS.acquire()) => permit,
    };
    // The semaphore is never closed, so only the timeout can fail.
    permit.ok().and_then(Result::ok).ok_or_else(|| {
        Status::resource_exhausted(
            "metastore: the snapshot has waited for an hour for other snapshots to end; ask \
             another member",
        )
    })
}

/// Fails if this member's data is damaged or differs from that of other members. The snapshot would
/// give wrong rows a valid hash, so no restore would notice them.
fn check_trust(call: &Call) -> Result<(), Status> {
    let Some(why) = call.worker.context.replica.status.reason_to_distrust_data() else {
        return Ok(());
    };
    Err(Status::failed_precondition(format!("metastore: {why}; ask another member")))
}

/// Takes a checkpoint, converts it, and sends it in blobs. Runs on the thread `snapshot`. The
/// temporary files have been removed when it returns.
fn write_snapshot(
    context: &Context,
    blobs: &mpsc::Sender<EncodedResponse>,
    runtime: &Handle,
) -> Result<Exported, WriteError> {
    let replica = &context.replica;
    let scratch = Scratch::new(Arc::clone(&replica.quota), Arc::clone(&replica.status));
    let mut sender = BlobSender { blobs, runtime, scratch };
    let header_for_revision = header::before_read(context);
    let rows = freeze(context)?;
    let file = SnapshotFile::prepare(rows.reads(), rows.path(), &mut sender)?;
    let contents = file.summary();
    // Only the first response has a header.
    let mut header = Some(header_for_revision(contents.revision));
    // As in etcd, `remaining_bytes` does not include the hash at the end of the file.
    let mut remaining_bytes = contents.bytes - HASH_LEN as u64;
    file.write(&mut |blob| {
        remaining_bytes = remaining_bytes.saturating_sub(blob.len() as u64);
        sender.send(encode_response(header.take(), remaining_bytes, blob))
    })?;
    Ok(contents)
}

/// Takes a RocksDB checkpoint, and opens it for reading.
fn freeze(context: &Context) -> Result<Frozen, Fault> {
    let replica = &context.replica;
    // A checkpoint flushes the store, and a flush that finds no space stops the member.
    replica.quota.make_space();
    if replica.status.space.free() == 0 {
        return Err(Fault::full("the rows in memory cannot be flushed; free space on the volume"));
    }
    Frozen::open(replica.reader.checkpoint(&context.settings().member.data_dir, rand::random())?)
}

/// Encodes one `SnapshotResponse`. The blob is appended as the last field, so that it need not be
/// copied.
fn encode_response(
    header: Option<pb::ResponseHeader>,
    remaining_bytes: u64,
    blob: Bytes,
) -> EncodedResponse {
    let version = version::STORAGE.to_owned();
    let fields = pb::SnapshotResponse { header, remaining_bytes, blob: Bytes::new(), version };
    let mut head = BytesMut::from(fields.encode_to_vec().as_slice());
    head.put_u8(BLOB_TAG);
    put_varint(&mut head, blob.len() as u64);
    EncodedResponse::new(head.freeze(), blob)
}

/// Logs how the stream has ended, and returns its status. A snapshot is a copy of all data, so the
/// line is written at every log level.
fn log_and_convert_outcome(
    context: &Context,
    actor: &Actor,
    sent: Result<Exported, WriteError>,
    took_ms: i64,
) -> Result<(), Status> {
    let user = actor.user();
    let address = actor.address();
    let error = match sent {
        Ok(Exported { revision, bytes, .. }) => {
            context.telemetry.metrics.store.client_snapshots.observe(took_ms as f64 / 1e3);
            tracing::info!(
                target: "audit", user, address, revision, bytes, took_ms,
                "a snapshot is sent to a client"
            );
            return Ok(());
        }
        Err(error) => error,
    };
    tracing::warn!(
        target: "audit", user, address, took_ms, "a snapshot for a client has failed: {error}"
    );
    Err(match &error {
        WriteError::NoSpace { .. } => Status::resource_exhausted(format!(
            "metastore: {error}; compact, enlarge the volume, or ask another member"
        )),
        WriteError::Aborted(_) => Status::aborted(format!("metastore: the snapshot ends: {error}")),
        WriteError::Fault(fault) if fault.is_disk_full() => {
            Status::resource_exhausted(format!("metastore: {error}"))
        }
        WriteError::Fault(fault) => {
            if fault.is_damaged_rows() {
                context.replica.status.update(|state| state.is_check_requested = true);
            }
            Status::internal(format!("metastore: {error}"))
        }
    })
}

/// The thread's end of the stream.
struct BlobSender<'c> {
    blobs: &'c mpsc::Sender<EncodedResponse>,
    runtime: &'c Handle,
    scratch: Scratch,
}

impl BlobSender<'_> {
    /// Waits until the queue has space, and checks the disk each second meanwhile.
    fn send(&mut self, response: EncodedResponse) -> Result<(), WriteError> {
        for _ in 0..IDLE_SECONDS {
            self.check()?;
            let waiting = async { timeout(Duration::from_secs(1), self.blobs.reserve()).await };
            if let Ok(slot) = self.runtime.block_on(waiting) {
                self.scratch.record_received(response.len());
                slot.map_err(|_closed| WriteError::Aborted(REASON_CANCELLED))?.send(response);
                return Ok(());
            }
        }
        Err(WriteError::Aborted(REASON_IDLE))
    }
}

impl Supervisor for BlobSender<'_> {
    fn reserve(&mut self, bytes: u64) -> Result<(), u64> {
        self.scratch.reserve(bytes)
    }

    fn check(&mut self) -> Result<(), WriteError> {
        if self.blobs.is_closed() {
            return Err(WriteError::Aborted(REASON_CANCELLED));
        }
        match self.scratch.abort_reason() {
            Some(reason) => Err(WriteError::Aborted(reason)),
            None => Ok(()),
        }
    }
}
