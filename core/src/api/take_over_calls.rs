//! Connects the operator's `take-over` command with the standby's task that carries it out.
//!
//! A standby is a live copy of another cluster, its *source*. A *take-over* fences the source and
//! makes the standby writable in its place. It may need several *attempts*, which are numbered.

use metastore_domain::role::{Cause, Phase, SourceKind};
use metastore_messages::admin as pb;
use parking_lot::Mutex;
use pb::take_over_state::Phase as WirePhase;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use crate::replica::MemberStatus;

/// The number of notes that one attempt keeps. Later ones are only logged.
const NOTES_MAX: usize = 100;
/// The number of requests that may wait for an earlier one. Further ones are refused.
const WAITING_REQUESTS_MAX: usize = 8;
const BUSY: &str = "this member is carrying out another take-over or check; run the command again";

/// What the operator's `take-over` command asks of the standby's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Check {
        is_thorough: bool,
    },
    /// Begins a take-over. The request has no effect if the attempt with this number has already
    /// begun.
    Begin {
        attempt: u64,
    },
}

/// Receives the result of a [`Request`]. The error is a sentence for the operator.
pub type Reply = oneshot::Sender<Result<pb::TakeOverPlan, String>>;

/// The queue of the operator's requests, and the progress messages of the newest attempt.
#[derive(Debug)]
pub struct TakeOverCalls {
    sender: mpsc::Sender<(Request, Reply)>,
    pub requests: tokio::sync::Mutex<mpsc::Receiver<(Request, Reply)>>,
    /// Held from the command that begins an attempt until the end of that attempt.
    pub beginning: tokio::sync::Mutex<()>,
    notes: Mutex<Notes>,
}

/// The progress messages of one attempt, which the `take-over` command prints.
#[derive(Debug, Default)]
struct Notes {
    attempt: u64,
    sentences: Vec<String>,
}

impl Default for TakeOverCalls {
    fn default() -> Self {
        let (sender, requests) = mpsc::channel(WAITING_REQUESTS_MAX);
        Self {
            sender,
            requests: tokio::sync::Mutex::new(requests),
            beginning: tokio::sync::Mutex::default(),
            notes: Mutex::default(),
        }
    }
}

impl TakeOverCalls {
    /// Sends a request to the standby's task, and waits for the reply. Dropping the future cancels
    /// the request, unless its attempt has begun.
    pub(crate) async fn ask(&self, request: Request) -> Result<pb::TakeOverPlan, Status> {
        let (reply, replied) = oneshot::channel();
        self.sender.try_send((request, reply)).map_err(|_full| Status::unavailable(BUSY))?;
        let replied = replied.await.map_err(|_dropped| Status::unavailable("core is stopping"))?;
        replied.map_err(Status::failed_precondition)
    }

    /// Records a progress message of `attempt`. Returns `false` if it repeats the previous message.
    pub fn note(&self, attempt: u64, sentence: &str) -> bool {
        let mut notes = self.notes.lock();
        if notes.attempt != attempt {
            *notes = Notes { attempt, sentences: Vec::new() };
        }
        let is_new = notes.sentences.last().is_none_or(|last| last != sentence);
        if is_new && notes.sentences.len() < NOTES_MAX {
            notes.sentences.push(sentence.to_owned());
        }
        is_new
    }

    /// Returns the state of the newest take-over, with its progress messages.
    pub(crate) fn state(&self, status: &MemberStatus) -> pb::TakeOverState {
        // A successful take-over is not reported if this cluster has since become a standby again.
        let newest = status
            .state()
            .take_over
            .filter(|newest| !newest.has_succeeded() || !status.is_standby());
        let Some(take_over) = newest else { return pb::TakeOverState::default() };
        let (phase, cause) = match take_over.phase {
            Phase::Fencing => (WirePhase::Fencing, ""),
            Phase::Undone(cause) => (WirePhase::Undone, explain_undone(cause)),
            Phase::Settling => (WirePhase::Settling, ""),
            Phase::Finished => (WirePhase::Finished, ""),
        };
        let notes = self.notes.lock();
        pb::TakeOverState {
            phase: phase.into(),
            attempt: take_over.attempt,
            source_cluster_id: take_over.source_cluster_id,
            revision: take_over.revision,
            is_metastore: take_over.source_kind == SourceKind::Metastore,
            cause: cause.to_owned(),
            notes: if notes.attempt == take_over.attempt {
                notes.sentences.clone()
            } else {
                Vec::new()
            },
        }
    }
}

/// Why an attempt was undone, and what to do.
pub const fn explain_undone(cause: Cause) -> &'static str {
    match cause {
        Cause::NoAlarm => {
            "the source's alarm CORRUPT was cleared, or the attempt was interrupted before it was \
             raised; run the command again"
        }
        Cause::OtherAlarm => {
            "the source has another alarm CORRUPT, so it is damaged, or another standby is taking \
             over; run the command again on only one standby"
        }
        Cause::OtherTakeOver => {
            "another standby has taken over from the source; point the clients at that cluster"
        }
        Cause::Stopped => {
            "the source has compacted revisions that the standby lacks; make a new copy, after \
             starting etcd with --force-new-cluster if it has no quorum"
        }
        Cause::Refused => {
            "the source has refused the first change, as it does without the role root, or within 5 \
             seconds after a member has reconnected; run the command again"
        }
        Cause::NotHandedOver => {
            "the source has not handed over, as happens if its users have just changed, or if a \
             leader has failed; run the command again"
        }
        Cause::Stranded => {
            "the source has handed over, but its history differs from this standby's; promote the \
             source, and make a new copy"
        }
        Cause::TimedOut => {
            "the source was not fenced within 10 seconds; see the log of the standby's leader, and \
             run the command again"
        }
    }
}
