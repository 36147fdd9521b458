//! A blocking client of core's gRPC service `Backups`. Its connection runs on a dedicated thread.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metastore_backups::{Error, ErrorKind, Result};
use metastore_messages::admin::backups_client::BackupsClient;
use metastore_messages::admin::{
    HeldCheckpoint, HoldCheckpointRequest, KeepLogRequest, KeepLogResponse, ObserveResponse,
    ReadLogRequest, ReadLogResponse,
};
use metastore_messages::sequential::SequentialFile;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::member::{Checkpoint, Consistency, Log, Member};
use crate::admin::client::{CoreError, SocketCore, within};

/// The timeout of a read of the log. Core serves it between two iterations of its consensus loop.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a request to keep the log.
const KEEP_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a checkpoint. It is long, because core hashes all its data before it responds.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(4 * 3600);
/// The interval at which the caller's callback runs during the wait for a checkpoint.
const WAIT_SLICE: Duration = Duration::from_secs(2);
/// One entry may be as large as the largest request.
const RESPONSE_MAX: usize = (1 << 30) + (1 << 20);

pub struct SocketMember {
    core: SocketCore,
    client: BackupsClient<Channel>,
    runtime: Runtime,
}

/// A checkpoint. Core keeps it for as long as the streaming call that requested it stays open.
struct OpenCheckpoint {
    held: HeldCheckpoint,
    /// Set when core ends the call, and thereby withdraws the checkpoint.
    withdrawal: Arc<OnceLock<Error>>,
    /// Owns the call. Dropping it closes the call.
    _task: JoinSet<()>,
}

impl OpenCheckpoint {
    /// Keeps `stream` open in a task, which records when core ends it.
    fn new(held: HeldCheckpoint, mut stream: Streaming<HeldCheckpoint>, runtime: &Handle) -> Self {
        let withdrawal = Arc::new(OnceLock::new());
        let set_by_task = Arc::clone(&withdrawal);
        let wait_for_end = async move {
            let status = stream.message().await.err();
            let status = status.unwrap_or_else(|| Status::aborted("the checkpoint has ended"));
            set_by_task.get_or_init(|| unavailable_error(status.into()));
        };
        let mut task = JoinSet::new();
        task.spawn_on(wait_for_end, runtime);
        Self { held, withdrawal, _task: task }
    }
}

impl Checkpoint for OpenCheckpoint {
    fn held(&self) -> &HeldCheckpoint {
        &self.held
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read>> {
        let path = Path::new(&self.held.directory).join(name);
        let opened =
            SequentialFile::open(&path).map_err(|error| Error::local("read", &path, &error));
        // A withdrawn checkpoint explains a missing file, so that error takes precedence.
        self.check()?;
        Ok(Box::new(opened?))
    }

    fn check(&self) -> Result<()> {
        match self.withdrawal.get() {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }
}

impl SocketMember {
    /// Does not connect; the first call does.
    pub fn new(socket: PathBuf) -> Result<Self> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("backup-core").enable_all().build();
        let runtime = runtime.map_err(|error| {
            Error::new(ErrorKind::Local, format!("cannot start a thread: {error}"))
        })?;
        // The channel must be created inside the runtime that will drive it.
        let core = runtime.block_on(async { SocketCore::new(socket) });
        let client = BackupsClient::new(core.channel()).max_decoding_message_size(RESPONSE_MAX);
        Ok(Self { core, client, runtime })
    }

    pub fn observe(&self) -> Result<ObserveResponse> {
        self.runtime.block_on(self.core.look()).map_err(unavailable_error)
    }

    pub fn keep_log(&self, request: KeepLogRequest) -> Result<KeepLogResponse> {
        let mut client = self.client.clone();
        self.runtime
            .block_on(within(KEEP_TIMEOUT, client.keep_log(request)))
            .map_err(unavailable_error)
    }
}

impl Member for SocketMember {
    fn checkpoint(&self, meanwhile: &mut dyn FnMut() -> Result<()>) -> Result<Box<dyn Checkpoint>> {
        let mut client = self.client.clone();
        let mut call = Box::pin(async move {
            let mut stream = client.hold_checkpoint(HoldCheckpointRequest {}).await?.into_inner();
            let held = stream.message().await?.ok_or_else(|| Status::aborted("no checkpoint"))?;
            Ok::<_, Status>((held, stream))
        });
        for _ in 0..CHECKPOINT_TIMEOUT.as_secs() / WAIT_SLICE.as_secs() {
            match self.runtime.block_on(async { timeout(WAIT_SLICE, &mut call).await }) {
                Ok(response) => {
                    let (held, stream) =
                        response.map_err(|status| unavailable_error(status.into()))?;
                    return Ok(Box::new(OpenCheckpoint::new(held, stream, self.runtime.handle())));
                }
                Err(_slice_elapsed) => meanwhile()?,
            }
        }
        Err(unavailable_error(CoreError::Silent(CHECKPOINT_TIMEOUT)))
    }
}

impl Log for SocketMember {
    fn read_log(&self, from_index: u64, consistency: Consistency) -> Result<ReadLogResponse> {
        let linearizable = consistency == Consistency::Linearizable;
        let mut client = self.client.clone();
        let call = client.read_log(ReadLogRequest { from_index, linearizable });
        self.runtime.block_on(within(READ_TIMEOUT, call)).map_err(unavailable_error)
    }
}

fn unavailable_error(error: CoreError) -> Error {
    Error::new(ErrorKind::Unavailable, error.to_string())
}
