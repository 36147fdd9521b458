//! The admin service behind the command `metastore-core undo`, which restores the keys under a
//! prefix to their state at an earlier revision. The command reads pages of keys, compares them,
//! and sends conditional writes. It can also list past deletions, to help the operator find the
//! revision.

use std::sync::OnceLock;

use bytes::Bytes;
use futures_util::{StreamExt, future, stream};
use metastore_domain::machine::marks::{self, Mark};
use metastore_domain::undo::{BATCH_KEYS, Deletion, DeletionKind, Key, Scope, Write};
use metastore_domain::usage::names::shown;
use metastore_domain::{Command, Rejection, Response as Applied, Revision};
use metastore_messages::admin as pb;
use tonic::{Request, Response, Status};

use super::service::AdminService;
use crate::api::auth::audit::Actor;
use crate::api::error::RequestError;
use crate::api::read_pool::on_pool;
use crate::api::worker::proposals::{AS_MEMBER, ProposeOptions};
use crate::api::worker::state::Worker;
use crate::replica::Unreadable;

/// The most proposals that one call has in flight. They bypass the limit of the proposal queue, so
/// this number must leave most of the queue to clients.
const IN_FLIGHT: usize = 250;

#[tonic::async_trait]
impl pb::undo_server::Undo for AdminService {
    /// Returns one page of keys at a revision. If the store rejects the read, for example because
    /// the revision is compacted, the response has `is_unreadable` set.
    async fn read(
        &self,
        request: Request<pb::UndoReadRequest>,
    ) -> Result<Response<pb::UndoReadResponse>, Status> {
        let pb::UndoReadRequest { prefix, from, revision, segment } = request.into_inner();
        let worker = self.worker()?;
        worker.linearize().await?;
        let scope = Scope { prefix, segment };
        let reader = worker.context.replica.reader.clone();
        let reading = on_pool(move || match reader.undo_page(&scope, from, revision) {
            Err(Unreadable::Rejected(_)) => Ok(None),
            read => read.map(Some),
        });
        let found = reading.await?;
        let is_unreadable = found.is_none();
        let page = found.unwrap_or_default();
        Ok(Response::new(pb::UndoReadResponse {
            keys: page.keys.into_iter().map(key_message).collect(),
            next: page.next,
            is_unreadable,
            revision: self.status.visible_revision(),
            compacted_revision: self.status.compacted(),
            cluster_id: worker.context.identity.cluster_id,
            is_standby: self.status.is_standby(),
            has_alarm: self.status.has_alarms(),
        }))
    }

    /// Applies a batch of conditional writes. A failure is reported inside the response, so that
    /// the caller also learns which writes were applied.
    async fn write(
        &self,
        request: Request<pb::UndoWriteRequest>,
    ) -> Result<Response<pb::UndoWriteResponse>, Status> {
        let worker = self.worker()?;
        let request = request.into_inner();
        check_writes(&request, worker.context.settings().limits.max_request_bytes)?;
        let pb::UndoWriteRequest { writes, prefix, to_revision, is_from_copy } = request;
        let source = if is_from_copy { "a copy" } else { "the history" };
        let prefix = shown(&prefix);
        let keys = writes.len();
        let subject =
            format!("prefix '{prefix}', revision {to_revision} of {source}, keys: {keys}");
        let mut audit_line = Actor::local("Undo").begin_change(subject);
        let (mut response, result) = propose_writes(worker, writes).await;
        audit_line.add_to_subject(&format!(", written: {}", response.written));
        response.has_no_space = matches!(result, Err(RequestError::Rejected(Rejection::NoSpace)));
        response.failure = audit_line.finish(result).err().map(|error| error.to_string());
        Ok(Response::new(response))
    }

    /// Returns the keys that were deleted, or marked for deletion, again after the undo had put
    /// them.
    async fn check(
        &self,
        request: Request<pb::UndoCheckRequest>,
    ) -> Result<Response<pb::UndoCheckResponse>, Status> {
        let puts = request.into_inner().puts;
        if puts.len() > BATCH_KEYS {
            return Err(Status::invalid_argument(format!("send at most {BATCH_KEYS} keys")));
        }
        let worker = self.worker()?;
        worker.linearize().await?;
        let reader = worker.context.replica.reader.clone();
        let deleted = on_pool(move || {
            let mut deleted = Vec::new();
            for pb::UndoPut { key, revision } in puts {
                if reader.is_deleted_after(&key, revision)? {
                    deleted.push(key);
                }
            }
            Ok(deleted)
        });
        Ok(Response::new(pb::UndoCheckResponse { deleted: deleted.await? }))
    }

    /// Returns one page of the deletions that the history contains under a prefix.
    async fn list_deletions(
        &self,
        request: Request<pb::ListDeletionsRequest>,
    ) -> Result<Response<pb::ListDeletionsResponse>, Status> {
        let pb::ListDeletionsRequest { prefix, segment, from } = request.into_inner();
        let from = from.map(|from| Revision::new(from.revision.max(0), from.change.max(0)));
        let worker = self.worker()?;
        worker.linearize().await?;
        let revision = self.status.visible_revision();
        let reader = worker.context.replica.reader.clone();
        let read = move || reader.deletions(&Scope { prefix, segment }, from.unwrap_or_default());
        let (page, compacted_revision) = on_pool(read).await?;
        let time_marks = self.status.marks();
        let deletions = page.deletions.into_iter().map(|it| deletion_message(it, &time_marks));
        Ok(Response::new(pb::ListDeletionsResponse {
            deletions: deletions.collect(),
            next: page
                .next
                .map(|next| pb::HistoryPosition { revision: next.main, change: next.sub }),
            revision,
            compacted_revision,
            read_bytes: page.read_bytes as u64,
            now_ms: self.status.steady_ms(),
        }))
    }
}

fn key_message(Key { key, value, create, modified, has_lease }: Key) -> pb::UndoKey {
    pb::UndoKey { key, value, create_revision: create, mod_revision: modified, has_lease }
}

/// Converts a deletion, and estimates its time from `time_marks`, which record the newest revision
/// at intervals.
fn deletion_message(deletion: Deletion, time_marks: &[Mark]) -> pb::Deletion {
    let Deletion { key, revision, kind, has_lease } = deletion;
    let kind = match kind {
        DeletionKind::Deleted => pb::deletion::Kind::Deleted,
        DeletionKind::Marked => pb::deletion::Kind::Marked,
        DeletionKind::Finalized => pb::deletion::Kind::Finalized,
    };
    let mark_ms = marks::time_before(time_marks, revision);
    pb::Deletion { key, revision, kind: kind.into(), has_lease, mark_ms }
}

fn check_writes(request: &pb::UndoWriteRequest, bytes_max: usize) -> Result<(), Status> {
    let is_outside = |it: &pb::UndoWrite| !it.key.starts_with(&request.prefix);
    let writes = &request.writes;
    let is_within_prefix = !request.prefix.is_empty() && !writes.iter().any(is_outside);
    if !is_within_prefix || writes.len() > BATCH_KEYS {
        let text = format!("send a prefix, and at most {BATCH_KEYS} writes of keys that have it");
        return Err(Status::invalid_argument(text));
    }
    let bytes = |write: &pb::UndoWrite| {
        write.key.len() + write.value.as_ref().map_or(0, |value| value.len())
    };
    match writes.iter().find(|it| bytes(it) > bytes_max) {
        Some(large) => Err(Status::failed_precondition(format!(
            "{} has {} bytes; raise METASTORE_MAX_REQUEST_BYTES",
            shown(&large.key),
            bytes(large)
        ))),
        None => Ok(()),
    }
}

/// The key of a write, and whether the write puts or deletes it.
struct Target {
    key: Bytes,
    is_put: bool,
}

/// Adds the outcome of one write to `response`. `revision` is the revision of its transaction.
fn record_outcome(
    response: &mut pb::UndoWriteResponse,
    target: Target,
    applied: &Applied,
    revision: i64,
) {
    let Target { key, is_put } = target;
    if matches!(applied, Applied::Txn(txn) if txn.succeeded) {
        response.written += 1;
        if is_put {
            response.puts.push(pb::UndoPut { key, revision });
        }
    } else {
        response.conflicts.push(key);
    }
    response.revision = response.revision.max(revision);
}

/// Proposes the writes in order, up to [`IN_FLIGHT`] at a time. A write whose key has changed since
/// it was read is reported as a conflict. After the first error, no further write begins, but the
/// writes in flight are awaited and counted. Returns the counts and that error.
async fn propose_writes(
    worker: &Worker,
    writes: Vec<pb::UndoWrite>,
) -> (pb::UndoWriteResponse, Result<(), RequestError>) {
    // `admit` and `propose` store an error here, and return `None` for that write. Only the first
    // error is kept.
    let first_error = &OnceLock::new();
    let note_error = |error: RequestError| drop(first_error.set(error));
    // Each write first reserves space in the quotas of its prefixes. This is done for one write at
    // a time, because a reservation may wait, and later writes must not overtake it.
    let admit = |pb::UndoWrite { key, value, mod_revision }| async move {
        let is_put = value.is_some();
        let command = Command::from(Write { key: key.clone(), value, modified: mod_revision });
        match worker.reserve_in_prefixes(None, &command).await {
            Ok(reservation) => Some((Target { key, is_put }, command, reservation)),
            Err(error) => {
                note_error(error);
                None
            }
        }
    };
    let propose = |(target, command, reservation)| async move {
        let options = ProposeOptions { prefix_reservation: Some(reservation), ..AS_MEMBER };
        match worker.propose(command, options).await {
            Ok(executed) => Some((target, executed.response, executed.revision)),
            Err(error) => {
                note_error(error);
                None
            }
        }
    };
    let writes = stream::iter(writes).take_while(|_| future::ready(first_error.get().is_none()));
    let mut outcomes = writes.filter_map(admit).map(propose).buffered(IN_FLIGHT).boxed();
    let mut response = pb::UndoWriteResponse::default();
    while let Some(outcome) = outcomes.next().await {
        if let Some((target, applied, revision)) = outcome {
            record_outcome(&mut response, target, &applied, revision);
        }
    }
    let result = match first_error.get() {
        Some(error) => Err(error.clone()),
        None => Ok(()),
    };
    (response, result)
}
