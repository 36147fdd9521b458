//! Records what the writes that a standby forwards have changed at its source (the cluster that the
//! standby copies). `take-over --check` uses the record to warn of clients that still write
//! directly to the source.
//!
//! A write that has a response is recorded by its revision. A write whose outcome is unknown is
//! *unanswered*, and is recorded by the hashes of its keys.

use bytes::Bytes;
use metastore_domain::Command;
use metastore_domain::command::Operation;
use tonic::Code;

use crate::api::standby::Following;
use crate::source::{Incoming, SourceClient, Unanswered};

/// A write that has been sent to the source. If this is dropped before the outcome is known, for
/// example because the client cancels its call, the keys of the write are recorded as unanswered.
struct InFlight<'w> {
    following: &'w Following,
    command: &'w Command,
    is_outcome_known: bool,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if self.is_outcome_known {
            return;
        }
        visit_written_keys(self.command, |key| {
            self.following.forwarded.lock().note_unanswered(key_hash(key));
        });
    }
}

/// The hash by which the key of an unanswered write is recorded. It is part of the peer protocol
/// and must not change.
pub fn key_hash(key: &[u8]) -> u32 {
    crc32c::crc32c(key)
}

/// Sends `command` once, and records the outcome. `path` is its gRPC method, and `framed` its
/// encoded request.
pub(super) async fn relay_and_record(
    following: &Following,
    source: &SourceClient,
    command: &Command,
    path: &'static str,
    framed: Bytes,
) -> Result<Incoming, Unanswered> {
    let mut in_flight = InFlight { following, command, is_outcome_known: false };
    let outcome = source.relay(path, framed).await;
    if let Ok(response) = &outcome
        && may_have_written(command, response)
    {
        following.forwarded.lock().note_write(response.revision);
    }
    in_flight.is_outcome_known = !is_unknown(&outcome);
    outcome
}

/// Whether the call has failed without telling whether the source has executed the write.
fn is_unknown(outcome: &Result<Incoming, Unanswered>) -> bool {
    let Err(Unanswered::Failed(error)) = outcome else { return false };
    matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded)
}

/// Visits the key of each put in `command`, and the first key of each deleted range.
fn visit_written_keys(command: &Command, visit: impl Fn(&[u8])) {
    match command {
        Command::Put(put) => visit(&put.key),
        Command::DeleteRange(delete) => visit(delete.range.start()),
        Command::Txn(txn) => {
            // The closure always returns `false`, so that `any` visits every operation.
            txn.any(&|operation| {
                match operation {
                    Operation::Put(put) => visit(&put.key),
                    Operation::DeleteRange(delete) => visit(delete.range.start()),
                    Operation::Range(_) | Operation::Txn(_) => {}
                }
                false
            });
        }
        _ => {}
    }
}

/// Whether the command may have created a revision at the source. If it has not, the revision in
/// the response belongs to another write.
///
/// For a transaction, this checks only whether the chosen branch contains a put or a delete. So the
/// result is also `true` if its deletes found no key, or if its writes are in a nested branch that
/// was not chosen. The source's latest revision is then recorded as forwarded. If a client wrote
/// that revision directly to the source, `take-over --check` does not count it in its warning.
fn may_have_written(command: &Command, response: &Incoming) -> bool {
    let is_put_or_delete =
        |op: &Operation| matches!(op, Operation::Put(_) | Operation::DeleteRange(_));
    let writes = |op: &Operation| {
        is_put_or_delete(op) || matches!(op, Operation::Txn(txn) if txn.any(&is_put_or_delete))
    };
    match command {
        Command::Put(_) => true,
        Command::DeleteRange(_) => response.has_deleted_keys(),
        Command::Txn(txn) if response.has_txn_succeeded() => txn.success.iter().any(writes),
        Command::Txn(txn) => txn.failure.iter().any(writes),
        // A revocation is not recorded: the deletion of its keys is treated like the expiry of the
        // lease.
        _ => false,
    }
}
