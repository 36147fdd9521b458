//! Sends a snapshot (a checkpoint of the store's files) to a member that has no data, is too far
//! behind, or has wrong data.
//!
//! If the connection breaks, the checkpoint is kept for a minute, and a receiver that reconnects
//! gets the remaining files. The transfer is aborted if keeping the checkpoint costs this member
//! too much (`replica/space/transfer_cost.rs`). After an abort, or a restart of either member, a
//! new transfer begins with a newer checkpoint. It omits the RocksDB table files that the receiver
//! already has (`store/snapshot/tables.rs`).

use std::collections::HashMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::failpoints::{Failpoint, Limit};
use metastore_messages::peer::{FilePart, Received};
use metastore_messages::sequential::SequentialFile;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::api::telemetry::peer_metrics::SnapshotSend;
use crate::api::worker::context::Context;
use crate::clock;
use crate::disk::faults::io_fault;
use crate::replica::{MemberStatus, Reader, TransferCost};
use crate::store::snapshot::Checkpoint;

/// The number of file bytes in one message, which is called a *part*.
const PART_BYTES: usize = 1 << 20;
/// The number of parts that may be queued for a slow receiver.
const QUEUED_PARTS_MAX: usize = 4;
/// A transfer ends if the receiver accepts nothing for this long, because the transfer keeps files
/// and log entries on the disk.
pub const TRANSFER_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the files stay after the last part was sent, in case that part is lost. A receiver
/// notices a broken connection within 10 s.
const KEEP_AFTER_LAST_PART: Duration = Duration::from_secs(20);
/// How often a thread that waits for the receiver checks the cost of the transfer.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The limit of concurrent transfers. Each transfer takes a thread and some megabytes.
const TRANSFERS_MAX: usize = 8;

type Part = Result<FilePart, Status>;

/// The transfers that are under way.
///
/// ```text
///  the member's first call ──────► thread `files` ──► parts ──► the member
///  its next call, after a break ──► calls ──┘
/// ```
#[derive(Debug)]
pub(super) struct Transfers {
    permits: Arc<Semaphore>,
    /// The newest transfer to each member.
    newest: Mutex<HashMap<u64, TransferHandle>>,
}

#[derive(Debug, Clone)]
struct TransferHandle {
    /// The random id by which the receiver resumes the transfer.
    id: u64,
    /// Passes the receiver's later calls to the transfer's thread.
    call_sender: mpsc::Sender<Call>,
}

/// A `Files` call of the receiver. Dropping this value ends the call.
struct Call {
    parts: mpsc::Sender<Part>,
    /// The file name and offset up to which earlier calls have delivered the snapshot.
    received: Received,
    /// The receiver asks only for the list of table files, and will call again for the data.
    wants_tables: bool,
}

/// One transfer. It has its own thread because it may last for hours, and the runtime's blocking
/// pool is small.
struct Transfer {
    id: u64,
    /// The receiver.
    member: u64,
    /// The id of the member from which the data stems. This is the sender, unless the sender's own
    /// data comes from a snapshot that no consistency check has confirmed yet.
    origin: u64,
    cost: TransferCost,
    calls: mpsc::Receiver<Call>,
    /// A new call that arrived while the thread sent a part to the previous call.
    newer_call: Option<Call>,
    runtime: Handle,
    /// `None` once the last part was sent.
    metrics: Option<SnapshotSend>,
}

impl Default for Transfers {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(TRANSFERS_MAX)), newest: Mutex::default() }
    }
}

impl Transfers {
    /// Starts a transfer to `member`, and returns the stream of its parts. The stream contains all
    /// files, or only the list of table files if `wants_tables` is set. An earlier transfer to the
    /// same member ends when its current call ends.
    pub(super) fn begin(
        self: &Arc<Self>,
        context: &Context,
        member: u64,
        wants_tables: bool,
    ) -> Result<mpsc::Receiver<Part>, Status> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_none| {
            Status::unavailable("the leader is sending snapshots to several members already")
        })?;
        let id = rand::random();
        let runtime = Handle::current();
        let (call_sender, calls) = mpsc::channel(1);
        let (parts, part_receiver) = mpsc::channel(QUEUED_PARTS_MAX);
        let call = Call { parts, received: Received::default(), wants_tables };
        let status = Arc::clone(&context.replica.status);
        let cost = TransferCost::new(Arc::clone(&status), clock::monotonic_ms());
        // An origin of 0 stands for this member.
        let origin = match status.state().origin {
            0 => context.identity.member_id,
            origin => origin,
        };
        let metrics = Some(context.telemetry.metrics.peers.snapshot_send(member));
        let mut transfer =
            Transfer { id, member, origin, cost, calls, newer_call: None, runtime, metrics };
        let transfers = Arc::clone(self);
        let reader = context.replica.reader.clone();
        let data_dir = context.settings().member.data_dir.clone();
        self.newest.lock().insert(member, TransferHandle { id, call_sender });
        let thread = std::thread::Builder::new().name("files".to_owned()).spawn(move || {
            let _permit = permit;
            transfer.run(call, &reader, &status, &data_dir);
            transfers.newest.lock().retain(|_, newest| newest.id != id);
        });
        thread.map_err(|error| {
            Status::internal(format!("the sender cannot start a thread: {error}"))
        })?;
        Ok(part_receiver)
    }

    /// Resumes an interrupted transfer.
    pub(super) fn resume(
        &self,
        member: u64,
        received: Received,
    ) -> Result<mpsc::Receiver<Part>, Status> {
        let over = || {
            Status::not_found(
                "the transfer is over, so a new one begins; if this repeats, the leader's log says why",
            )
        };
        let newest = self.newest.lock().get(&member).cloned();
        let transfer = newest.filter(|it| it.id == received.transfer).ok_or_else(over)?;
        let (parts, part_receiver) = mpsc::channel(QUEUED_PARTS_MAX);
        let call = Call { parts, received, wants_tables: false };
        transfer.call_sender.try_send(call).map_err(|error| match error {
            TrySendError::Closed(_) => over(),
            // The thread has not yet noticed that the previous call is broken.
            TrySendError::Full(_) => Status::unavailable("another call of this member waits"),
        })?;
        Ok(part_receiver)
    }
}

impl Transfer {
    fn run(&mut self, call: Call, reader: &Reader, status: &MemberStatus, data_dir: &Path) {
        // The applied index is read first, so the checkpoint contains at least the entries up to
        // that index.
        let registration =
            status.sent_snapshots.begin(status.applied_index(), clock::monotonic_ms());
        let checkpoint = reader.checkpoint(data_dir, self.id);
        Failpoint::SnapshotCreated.reach();
        let is_complete = match &checkpoint {
            Ok(checkpoint) => self.serve_calls(call, checkpoint),
            Err(fault) => {
                if fault.is_damaged_rows() {
                    status.update(|state| state.is_check_requested = true);
                }
                self.report_fault(&call, fault);
                false
            }
        };
        status.sent_snapshots.end(registration, is_complete, clock::monotonic_ms());
    }

    /// Serves the first call, and those that come after a broken connection. Returns whether the
    /// member has all files.
    fn serve_calls(&mut self, mut call: Call, checkpoint: &Checkpoint) -> bool {
        loop {
            let is_complete = match self.send_missing(&call, checkpoint) {
                Ok(is_complete) => is_complete,
                Err(error) => {
                    self.report_fault(&call, &io_fault(checkpoint.path(), "read", &error));
                    return false;
                }
            };
            // This ends the receiver's stream before the wait for its next call.
            drop(call);
            if is_complete && let Some(metrics) = self.metrics.take() {
                metrics.succeeded();
            }
            // The last parts of a complete transfer may still be lost with the connection.
            let kept_for = if is_complete { KEEP_AFTER_LAST_PART } else { TRANSFER_IDLE_TIMEOUT };
            let Some(next) = self.next_call(kept_for) else { return is_complete };
            call = next;
        }
    }

    /// Waits up to `kept_for` for the receiver to call again. Returns `None` if the transfer is
    /// over.
    fn next_call(&mut self, kept_for: Duration) -> Option<Call> {
        if let Some(call) = self.newer_call.take() {
            return Some(call);
        }
        let next = async {
            tokio::select! {
                biased;
                reason = until_too_costly(&self.cost) => {
                    let member = format!("{:x}", self.member);
                    tracing::warn!(member, reason, "core aborts the snapshot transfer to another member");
                    None
                }
                called = timeout(kept_for, self.calls.recv()) => called.ok().flatten(),
            }
        };
        self.runtime.block_on(next)
    }

    /// Sends what the member lacks. Returns `false` if a part was not sent, or if the member asked
    /// only for the list of tables.
    fn send_missing(&mut self, call: &Call, checkpoint: &Checkpoint) -> std::io::Result<bool> {
        if call.wants_tables {
            let transfer = self.id;
            let tables = checkpoint.tables()?;
            self.send(call, Ok(FilePart { transfer, tables, ..FilePart::default() }));
            return Ok(false);
        }
        let names = checkpoint.names()?;
        let resumes_at = names.iter().position(|name| *name == call.received.name).unwrap_or(0);
        let mut buffer = vec![0; Limit::SnapshotPartBytes.or(PART_BYTES)];
        for name in names.iter().skip(resumes_at) {
            let mut file = File::open(checkpoint.path().join(name))?;
            if *name == call.received.name {
                file.seek(SeekFrom::Start(call.received.bytes))?;
            }
            let mut file = SequentialFile::new(file);
            // The last part of each file is empty, so even an empty file has a part.
            loop {
                let read_bytes = file.read(&mut buffer)?;
                let part = FilePart {
                    name: name.clone(),
                    data: buffer.get(..read_bytes).unwrap_or_default().to_vec().into(),
                    transfer: self.id,
                    ..FilePart::default()
                };
                if !self.send(call, Ok(part)) {
                    return Ok(false);
                }
                if read_bytes == 0 {
                    break;
                }
            }
            Failpoint::SnapshotFileSent.reach();
        }
        let end = FilePart { is_end: true, origin: self.origin, ..FilePart::default() };
        Ok(self.send(call, Ok(end)))
    }

    /// Sends one part. Returns `false` if the receiver does not take it, if the transfer costs too
    /// much, or if the receiver calls again, which means that this connection is broken.
    fn send(&mut self, call: &Call, part: Part) -> bool {
        let bytes = part.as_ref().map_or(0, |part| part.data.len());
        let sending = async {
            tokio::select! {
                biased;
                // `next_call` checks the cost again, and logs the reason.
                _why = until_too_costly(&self.cost) => false,
                Some(newer) = self.calls.recv() => {
                    self.newer_call = Some(newer);
                    false
                }
                sent = call.parts.send_timeout(part, TRANSFER_IDLE_TIMEOUT) => sent.is_ok(),
            }
        };
        let is_taken = self.runtime.block_on(sending);
        if is_taken {
            self.cost.record_received(bytes);
        }
        is_taken
    }

    /// Logs the fault and sends it to the member.
    fn report_fault(&mut self, call: &Call, fault: &Fault) {
        tracing::error!("the snapshot for another member cannot be read: {fault}");
        self.send(call, Err(Status::internal(fault.to_string())));
    }
}

/// Waits until the transfer costs this member too much, and returns the reason.
async fn until_too_costly(cost: &TransferCost) -> &'static str {
    loop {
        if let Some(why) = cost.abort_reason(clock::monotonic_ms()) {
            return why;
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::{Level, Measured};

    #[tokio::test]
    async fn a_transfer_that_waits_for_the_receiver_ends_when_the_disk_fills() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("data"), vec![0; (QUEUED_PARTS_MAX + 1) * PART_BYTES])
            .unwrap();
        let status = Arc::new(MemberStatus::new());
        let (_call_sender, calls) = mpsc::channel(1);
        let (parts, _not_taken) = mpsc::channel(QUEUED_PARTS_MAX);
        let mut transfer = Transfer {
            id: 1,
            member: 2,
            origin: 1,
            cost: TransferCost::new(Arc::clone(&status), clock::monotonic_ms()),
            calls,
            newer_call: None,
            runtime: Handle::current(),
            metrics: None,
        };
        let call = Call { parts, received: Received::default(), wants_tables: false };
        let checkpoint = Checkpoint::fake(dir.path());
        let sending = tokio::task::spawn_blocking(move || transfer.serve_calls(call, &checkpoint));
        let low = Measured {
            level: Level::Low,
            for_growth: 0,
            for_following: 0,
            for_deletes: 0,
            for_rewriting: 0,
        };
        status.space.measure(|| low);
        let is_complete =
            timeout(TRANSFER_IDLE_TIMEOUT / 2, sending).await.expect("it ends").unwrap();
        assert!(!is_complete);
    }
}
