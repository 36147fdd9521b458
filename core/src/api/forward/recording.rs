//! Records which revisions of the source this member's forwarded writes have caused, for
//! `take-over --check`.

use metastore_domain::Command;
use metastore_domain::command::Operation;
use tonic::Code;

use crate::api::source::{Incoming, SourceClient, Unanswered};
use crate::api::standby::Following;

/// Counts its write as unanswered when it is dropped, also by a client that cancels its call.
struct InFlight<'f>(Option<&'f Following>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.inspect(|it| it.forwarded.lock().note_unanswered());
    }
}

/// Sends the encoded `command` once, and records the outcome.
pub(super) async fn relay(
    following: &Following,
    source: &SourceClient,
    command: &Command,
    (path, framed): (&'static str, bytes::Bytes),
) -> Result<Incoming, Unanswered> {
    let mut in_flight = InFlight(Some(following));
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
