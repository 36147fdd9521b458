//! Fetches the files of a snapshot from another member, the *sender*, which is normally the leader.
//! When the connection breaks, the transfer resumes where it stopped.
//!
//! A file gets its final name when it is complete and durable. If a crash or the sender ends a
//! transfer, the next transfer keeps the complete RocksDB tables that the sender still has
//! (`store/snapshot/tables.rs`), and fetches only the other files. The file `SENDER` records which
//! member the tables came from.

use std::collections::HashSet;
use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::Failpoint;
use metastore_messages::peer::{FilePart, FilesRequest, Reason, Received, Table};
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, Streaming};

use crate::api::peer::TRANSFER_IDLE_TIMEOUT;
use crate::api::transport::{call_with_timeout, dial, peer_errors};
use crate::disk::faults::io_fault;
use crate::store::directory::{Name, Record};
use crate::store::snapshot::tables;

/// The pause before the sender is asked again after a broken connection.
const RETRY: Duration = Duration::from_millis(200);
/// The longest wait for a part of at most 1 MiB. The first one comes after a flush of the sender's
/// store.
const PART_TIMEOUT: Duration = Duration::from_secs(20);

/// The member that has sent the files.
pub(crate) struct Sender {
    pub url: String,
    /// Identifies the sender's data, so that the receiver can record whose copy it has
    /// (`store/snapshot/origin.rs`).
    pub origin: u64,
}

/// Why a snapshot has not arrived.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct FetchError {
    cause: Cause,
    /// A sender has refused, because the snapshot would not fit on this member's volume.
    pub lacks_space: bool,
    /// A sender has refused to resume, so a retry is pointless. Other errors may come from a broken
    /// connection.
    refuses_resumption: bool,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    /// This member cannot store, verify or open the snapshot.
    #[error(transparent)]
    Local(Fault),
    /// The transfer has failed or has not begun. The text is only displayed, and never parsed.
    #[error("{0}")]
    Transfer(String),
}

impl FetchError {
    /// The transfer has failed or has not begun, for this reason.
    pub(super) fn transfer(why: impl Into<String>) -> Self {
        Self { cause: Cause::Transfer(why.into()), lacks_space: false, refuses_resumption: false }
    }
}

impl From<Fault> for FetchError {
    fn from(fault: Fault) -> Self {
        Self { cause: Cause::Local(fault), lacks_space: false, refuses_resumption: false }
    }
}

/// A thread of the pool has panicked, or the runtime is shutting down.
impl From<JoinError> for FetchError {
    fn from(error: JoinError) -> Self {
        Fault::system(error.to_string()).into()
    }
}

/// Why a stream of parts has ended.
#[derive(PartialEq, Eq)]
enum StreamEnd {
    Complete,
    /// The sender must be asked for the rest.
    Interrupted,
}

/// The files that have arrived so far.
struct IncomingFiles<'d> {
    directory: &'d Path,
    /// The position from which the transfer resumes: its id, the current file, and the bytes
    /// received of that file. The id is 0 until the first part has arrived.
    received: Received,
    origin: u64,
    /// The file that is being received.
    file: Option<Arc<File>>,
    /// The name of the previous file, and its sync, which runs while the next file is received.
    syncing: Option<(String, JoinHandle<std::io::Result<()>>)>,
}

/// The name of a file until it is complete and durable.
fn unfinished_name(name: &str) -> String {
    format!("{name}.part")
}

/// Fetches the files into `directory`, which may contain some of them already. They are durable on
/// return. Calls `on_begin` when the sender has agreed to send them.
pub(super) async fn fetch(
    urls: &[String],
    request: FilesRequest,
    directory: &Path,
    on_begin: impl FnOnce(),
) -> Result<Sender, FetchError> {
    // An existing directory may contain tables of an earlier transfer. The sender is then asked to
    // list its tables first, so that matching ones are not fetched again.
    let request = FilesRequest { wants_tables: directory.exists(), ..request };
    let (mut url, mut parts) = open_stream(urls, &request).await?;
    on_begin();
    let received = Received::default();
    let mut files = IncomingFiles { directory, received, origin: 0, file: None, syncing: None };
    std::fs::create_dir_all(directory).map_err(|error| files.fault("create", &error))?;

    files.receive_all(urls, &request, &mut url, &mut parts).await?;
    let synced = File::open(directory).and_then(|it| it.sync_all());
    synced.map_err(|error| files.fault("sync", &error))?;
    Ok(Sender { url, origin: files.origin })
}

/// Tells the sender that the files of `request` were damaged. An error is ignored, because the next
/// transfer then finds the same damage and reports it again.
pub(super) async fn report_damage(url: &str, request: FilesRequest) {
    drop(call(url, FilesRequest { reports_damage: true, ..request }).await);
}

async fn call(url: &str, request: FilesRequest) -> Result<Streaming<FilePart>, Status> {
    let mut client = dial(url).await?;
    call_with_timeout(PART_TIMEOUT, client.files(request)).await
}

/// Requests the files at each URL in turn, because a URL may lead to a different member by now.
/// Returns the first URL that accepts, with its stream. The error lists the reason for each URL.
async fn open_stream(
    urls: &[String],
    request: &FilesRequest,
) -> Result<(String, Streaming<FilePart>), FetchError> {
    let mut refuses_resumption = false;
    let mut lacks_space = false;
    let mut reasons = Vec::new();
    let mut tried = HashSet::new();
    for url in urls {
        let is_first_try = tried.insert(url);
        if !is_first_try {
            continue;
        }
        match call(url, request.clone()).await {
            Ok(parts) => return Ok((url.clone(), parts)),
            Err(status) => {
                refuses_resumption |=
                    matches!(status.code(), Code::NotFound | Code::PermissionDenied);
                lacks_space |= peer_errors::reason(&status) == Reason::VolumeTooSmall;
                reasons.push(format!("{} (at {url})", status.message()));
            }
        }
    }
    Err(FetchError { cause: Cause::Transfer(reasons.join("; ")), lacks_space, refuses_resumption })
}

/// Repeats [`open_stream`] until it succeeds, the sender refuses to resume, or the time `until` has
/// passed.
async fn reopen_stream(
    urls: &[String],
    request: &FilesRequest,
    until: Instant,
) -> Result<(String, Streaming<FilePart>), FetchError> {
    loop {
        match open_stream(urls, request).await {
            Err(error) if !error.refuses_resumption && Instant::now() < until => sleep(RETRY).await,
            result => return result,
        }
    }
}

impl IncomingFiles<'_> {
    /// Receives `parts` from `url` until all files have arrived. After an interruption, it requests
    /// the rest from `urls`, and replaces `url` and `parts` with the new connection.
    async fn receive_all(
        &mut self,
        urls: &[String],
        request: &FilesRequest,
        url: &mut String,
        parts: &mut Streaming<FilePart>,
    ) -> Result<(), FetchError> {
        // The sender keeps its files for `TRANSFER_IDLE_TIMEOUT`, so the transfer is given up after
        // that long without progress.
        let mut give_up_at = Instant::now() + TRANSFER_IDLE_TIMEOUT;
        let mut received_before = Received::default();
        loop {
            let failed = |why: &dyn Display| FetchError::transfer(format!("{url}: {why}"));
            let end = self.receive(url, parts).await.map_err(|error| failed(&error))?;
            if end == StreamEnd::Complete {
                return Ok(());
            }
            let has_progressed = self.received != received_before;
            if has_progressed {
                received_before = self.received.clone();
                give_up_at = Instant::now() + TRANSFER_IDLE_TIMEOUT;
            } else if Instant::now() > give_up_at {
                return Err(failed(&"each connection ends before any data has come"));
            } else {
                sleep(RETRY).await;
            }
            let rest = FilesRequest { has: Some(self.received.clone()), ..request.clone() };
            (*url, *parts) = reopen_stream(urls, &rest, give_up_at).await?;
        }
    }

    /// Writes the parts that arrive, until the stream ends.
    async fn receive(
        &mut self,
        url: &str,
        parts: &mut Streaming<FilePart>,
    ) -> Result<StreamEnd, FetchError> {
        loop {
            let next = timeout(PART_TIMEOUT, parts.message()).await.map_err(|_late| {
                FetchError::transfer(format!(
                    "the member sends no data: timeout after {PART_TIMEOUT:?}; check its disk and \
                     the network"
                ))
            })?;
            let mut part = match next {
                Ok(Some(part)) => part,
                Ok(None) => return Ok(StreamEnd::Interrupted),
                Err(status) => {
                    tracing::info!(
                        error = status.message(),
                        "the connection to the leader broke while its data came, and is made again"
                    );
                    return Ok(StreamEnd::Interrupted);
                }
            };
            if part.is_end {
                self.origin = part.origin;
                self.end_file().await?;
                self.complete_previous_file().await?;
                return Ok(StreamEnd::Complete);
            }
            if self.received.transfer == 0 {
                self.begin(url, part.transfer, std::mem::take(&mut part.tables)).await?;
            }
            // The list of tables comes in a part without a file name, and ends the response. The
            // next request tells the sender which files are missing.
            if part.name.is_empty() {
                return Ok(StreamEnd::Interrupted);
            }
            self.write(part).await?;
        }
    }

    /// Starts a transfer. `listed` are the sender's tables, in the order in which it sends them.
    /// The leading tables that are already here are kept, and all other files are removed.
    async fn begin(
        &mut self,
        url: &str,
        transfer: u64,
        listed: Vec<Table>,
    ) -> Result<(), FetchError> {
        let directory = self.directory.to_owned();
        let url = url.to_owned();
        let kept = spawn_blocking(move || {
            let kept = tables::retain_reusable(&directory, listed);
            // An error is ignored: without the record, a later transfer asks the leader instead of
            // this sender.
            drop(Record::of(&directory, Name::Sender).write(url));
            kept
        });
        let kept = kept.await?.map_err(|error| self.fault("compare", &error))?;
        self.received.transfer = transfer;
        if let Some(newest) = kept.last() {
            self.received.name = newest.name.clone();
            self.received.bytes = newest.bytes;
            tracing::info!(
                files = kept.len(),
                bytes = kept.iter().map(|table| table.bytes).sum::<u64>(),
                "a part of the leader's data is here already, and only the rest is copied"
            );
        }
        Ok(())
    }

    async fn write(&mut self, part: FilePart) -> Result<(), FetchError> {
        if part.name != self.received.name {
            self.end_file().await?;
            self.begin_file(part.name)?;
        }
        self.received.bytes += part.data.len() as u64;
        // If tables were kept, the sender resumes at the end of the last one, with an empty part.
        // No file is open for that table.
        let Some(file) = self.file.clone() else { return Ok(()) };
        // The write runs on another thread, so that the connection answers pings even if the disk
        // hangs.
        let written = spawn_blocking(move || (&*file).write_all(&part.data)).await?;
        written.map_err(|error| self.fault("write", &error))
    }

    fn begin_file(&mut self, name: String) -> Result<(), FetchError> {
        if name.contains('/') || name.starts_with('.') {
            let why = format!("the leader has sent a file with the name {name:?}");
            return Err(FetchError::transfer(why));
        }
        let file = File::create(self.directory.join(unfinished_name(&name)));
        self.file = Some(Arc::new(file.map_err(|error| self.fault("write", &error))?));
        self.received.name = name;
        self.received.bytes = 0;
        Ok(())
    }

    /// Completes the previous file, and starts to sync the current file in the background.
    async fn end_file(&mut self) -> Result<(), FetchError> {
        self.complete_previous_file().await?;
        if let Some(file) = self.file.take() {
            let syncing = spawn_blocking(move || file.sync_all());
            self.syncing = Some((self.received.name.clone(), syncing));
        }
        Ok(())
    }

    /// Waits until the previous file is synced, and gives it its final name.
    async fn complete_previous_file(&mut self) -> Result<(), FetchError> {
        let Some((name, syncing)) = self.syncing.take() else { return Ok(()) };
        syncing.await?.map_err(|error| self.fault("sync", &error))?;
        Failpoint::SnapshotFileReceived.reach();
        let from = self.directory.join(unfinished_name(&name));
        let to = self.directory.join(&name);
        std::fs::rename(from, to).map_err(|error| self.fault("rename", &error))
    }

    fn fault(&self, verb: &'static str, error: &std::io::Error) -> FetchError {
        io_fault(self.directory, verb, error).into()
    }
}
