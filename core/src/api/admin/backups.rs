//! The service `Backups` of the admin API. It gives the sidecar what it uploads as backups: RocksDB
//! checkpoints, and the entries of the Raft log.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::admin as pb;
use pb::backups_server::Backups;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::checkpoints::Checkpoints;
use super::service::AdminService;
use crate::api::worker::context::Context;
use crate::clock;
use crate::replica::{DatedEntry, Input, LogBatch, LogRead, Phase};
use crate::store::Provenance;

/// How long `read_log` waits for a ReadIndex. After that, it returns the entries that are applied
/// locally, because the sidecar must be able to back them up even without a quorum.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct BackupsService {
    admin: AdminService,
    checkpoints: Arc<Checkpoints>,
    /// Allows one read at a time on the consensus thread. The permit is released when the read
    /// ends, not when its caller gives up, so reads do not pile up while the thread hangs.
    read_permit: Arc<Semaphore>,
}

impl BackupsService {
    pub fn new(admin: AdminService) -> Self {
        Self { admin, checkpoints: Arc::default(), read_permit: Arc::new(Semaphore::new(1)) }
    }

    /// Asks the consensus thread for the log entries that start at `from_index`.
    async fn fetch_entries(&self, context: &Context, from_index: u64) -> Result<LogBatch, Status> {
        let permit = Arc::clone(&self.read_permit).acquire_owned().await.map_err(stopping_error)?;
        let (sender, receiver) = oneshot::channel();
        let respond = Box::new(move |batch| {
            drop(sender.send(batch));
            drop(permit);
        });
        let input = Input::ReadLog(LogRead { from_index, respond });
        context.replica.inbox.put(input).map_err(stopping_error)?;
        let batch = receiver.await.map_err(stopping_error)?;
        batch.map_err(|fault| unreadable_error(&fault))
    }
}

fn stopping_error<E>(_gone: E) -> Status {
    Status::unavailable("metastore: core is stopping; try again later")
}

fn unreadable_error(fault: &Fault) -> Status {
    Status::internal(format!("the log cannot be read: {}", fault.cause()))
}

fn to_wire(entry: DatedEntry) -> pb::LogEntry {
    let DatedEntry { index, term, revision, unix_ms, payload } = entry;
    let revision = revision.unwrap_or_default();
    let unix_ms = unix_ms.unwrap_or_default();
    pb::LogEntry { index, term, revision, unix_ms, payload }
}

fn provenance_to_wire(provenance: Provenance) -> pb::Provenance {
    match provenance {
        Provenance::Plain => pb::Provenance::Unspecified,
        Provenance::Encrypted => pb::Provenance::Encrypted,
        Provenance::Unknown => pb::Provenance::Unknown,
    }
}

#[tonic::async_trait]
impl Backups for BackupsService {
    type HoldCheckpointStream = ReceiverStream<Result<pb::HeldCheckpoint, Status>>;

    async fn hold_checkpoint(
        &self,
        _request: Request<pb::HoldCheckpointRequest>,
    ) -> Result<Response<Self::HoldCheckpointStream>, Status> {
        let messages = self.checkpoints.hold(&self.admin.worker()?.context)?;
        Ok(Response::new(ReceiverStream::new(messages)))
    }

    async fn read_log(
        &self,
        request: Request<pb::ReadLogRequest>,
    ) -> Result<Response<pb::ReadLogResponse>, Status> {
        let worker = self.admin.worker()?;
        let pb::ReadLogRequest { from_index, linearizable } = request.into_inner();
        let context = &worker.context;
        // Data that is damaged, or differs from that of other members, must not get into a backup.
        if let Some(why) = self.admin.status.reason_to_distrust_data() {
            return Err(Status::failed_precondition(why));
        }
        let is_linearized = if linearizable && context.replica.status.leader() != 0 {
            matches!(timeout(READ_INDEX_TIMEOUT, worker.linearize()).await, Ok(Ok(())))
        } else {
            false
        };
        let LogBatch { entries, previous_term, first_index, applied_index, revision } =
            self.fetch_entries(context, from_index).await?;
        // `date` adds a revision and a time to each entry. It reads from the disk, so it must not
        // run on the admin thread.
        let reader = context.replica.reader.clone();
        let read = tokio::task::spawn_blocking(move || {
            Ok::<_, Fault>((reader.date(entries)?, reader.provenance()?))
        });
        let (entries, provenance) =
            read.await.map_err(stopping_error)?.map_err(|fault| unreadable_error(&fault))?;
        Ok(Response::new(pb::ReadLogResponse {
            entries: entries.into_iter().map(to_wire).collect(),
            is_gone: from_index < first_index,
            applied_index,
            cluster_id: context.identity.cluster_id,
            previous_term,
            first_index,
            revision,
            is_linearized: Some(is_linearized),
            provenance: provenance_to_wire(provenance).into(),
        }))
    }

    /// Records how much of the log the sidecar has uploaded, and tells the sidecar whether core is
    /// stopping and waits for the rest.
    async fn keep_log(
        &self,
        request: Request<pb::KeepLogRequest>,
    ) -> Result<Response<pb::KeepLogResponse>, Status> {
        let pb::KeepLogRequest { stored_index, store_unix_ms, is_done } = request.into_inner();
        let status = &self.admin.status;
        let now_ms = clock::monotonic_ms();
        status.stored_log.report(stored_index, now_ms);
        // This is the time by the clock of the object store, or 0 if it is unknown.
        if store_unix_ms != 0 {
            status.stored_log.object_store_clock.report(store_unix_ms, now_ms);
        }
        status.stored_log.final_upload.report(is_done.unwrap_or_default(), now_ms);
        let is_waiting = status.stored_log.final_upload.is_core_waiting();
        let is_draining = status.phase() == Phase::Draining;
        Ok(Response::new(pb::KeepLogResponse { is_draining, is_waiting }))
    }
}
