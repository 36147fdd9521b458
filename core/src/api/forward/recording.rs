//! Records which revisions of the source this member's forwarded writes have caused, for
//! `take-over --check`.

use metastore_domain::Command;
use metastore_domain::command::Operation;
use tonic::Code;

use crate::api::standby::Following;
use crate::source::{Incoming, SourceClient, Unanswered};

/// Records its write as unanswered when it is dropped, also by a client that cancels its call.
struct InFlight<'w>(Option<(&'w Following, &'w Command)>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let Some((following, command)) = self.0 else { return };
        let note = |key: &[u8]| following.forwarded.lock().note_unanswered(key_hash(key));
        match command {
            Command::Put(put) => note(&put.key),
            Command::DeleteRange(delete) => note(delete.range.start()),
            Command::Txn(txn) => {
                txn.any(&|operation| {
                    match operation {
                        Operation::Put(put) => note(&put.key),
                        Operation::DeleteRange(delete) => note(delete.range.start()),
                        Operation::Range(_) | Operation::Txn(_) => {}
                    }
                    false
                });
            }
            _ => {}
        }
    }
}

/// It is part of the peer protocol.
pub fn key_hash(key: &[u8]) -> u32 {
    crc32c::crc32c(key)
}

/// Sends the encoded `command` once, and records the outcome.
pub(super) async fn relay(
    following: &Following,
    source: &SourceClient,
    command: &Command,
    (path, framed): (&'static str, bytes::Bytes),
) -> Result<Incoming, Unanswered> {
    let mut in_flight = InFlight(Some((following, command)));
    let outcome = source.relay(path, framed).await;
    let is_unknown = |code| matches!(code, Code::Unavailable | Code::DeadlineExceeded);
    match &outcome {
        Err(Unanswered::Failed(error)) if is_unknown(error.code()) => return outcome,
        Ok(incoming) if has_written(command, incoming) => {
            following.forwarded.lock().note_write(incoming.revision);
        }
        Ok(_) | Err(_) => {}
    }
    in_flight.0 = None;
    outcome
}

/// Otherwise the revision in the response is that of another write.
fn has_written(command: &Command, response: &Incoming) -> bool {
    let changes = |it: &Operation| matches!(it, Operation::Put(_) | Operation::DeleteRange(_));
    let writes =
        |it: &Operation| changes(it) || matches!(it, Operation::Txn(txn) if txn.any(&changes));
    match command {
        Command::Put(_) => true,
        Command::DeleteRange(_) => response.has_second_field(),
        Command::Txn(txn) if response.has_second_field() => txn.success.iter().any(writes),
        Command::Txn(txn) => txn.failure.iter().any(writes),
        // The keys of a revoked lease count as expired.
        _ => false,
    }
}
