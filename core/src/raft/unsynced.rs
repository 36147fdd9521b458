//! Tracks the writes to the raft log that are not known to be durable, and holds back the messages
//! that must wait for them. Writes are identified by their *iteration*, which is the driver's
//! handling of one `Ready` of the raft library.
//!
//! The commit index usually need not be durable. But a membership change must not be applied until
//! a commit index that includes it is durable, because after a crash the quorum that could commit
//! the change again may no longer exist. This file therefore also tracks such a requested index.

use std::collections::VecDeque;

use metastore_messages::peer::Message;
use raft::eraftpb::MessageType;

/// While this many messages wait for a sync, the member ignores appends. The leader repeats them.
pub(super) const HELD_MAX: usize = 4096;
/// The raft library keeps a record of each iteration until a sync ends. To bound that memory, the
/// member ignores all messages after this many iterations, so that only its ticks and its own
/// clients cause further ones. The limit is reached only if a sync hangs for about a minute or
/// more.
const ITERATIONS_MAX: u32 = 250_000;

/// A message with its receiver.
type Addressed = (u64, Message);

/// Tracks which iterations are durable. An iteration has the number of the raft library's `Ready`.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    /// The newest iteration that has appended something.
    appended_iteration: u64,
    /// The newest iteration with a new term or vote.
    vote_iteration: u64,
    /// For each sync under way, the oldest first: the newest iteration that it makes durable.
    syncs_under_way: VecDeque<u64>,
    /// The newest iteration that is durable.
    synced_iteration: u64,
    /// The commit index that has to become durable.
    wanted_commit: u64,
    appended_commit: AppendedCommit,
    /// The messages that wait for a sync, the oldest first.
    held: VecDeque<Held>,
    /// The iterations that have waited for a sync since the last one ended.
    waiting_iterations: u32,
}

/// The commit index that was last appended to satisfy [`Unsynced::request_commit`].
#[derive(Debug, Default)]
struct AppendedCommit {
    /// The iteration that has appended it.
    iteration: u64,
    index: u64,
}

/// A message that waits for a sync.
#[derive(Debug)]
struct Held {
    /// The iteration that must be durable before the message leaves.
    iteration: u64,
    to: u64,
    message: Message,
}

impl Unsynced {
    /// Whether everything that was appended is durable.
    pub(super) fn is_empty(&self) -> bool {
        self.appended_iteration <= self.synced_iteration
    }

    /// Records that `iteration` has written to the log, with the commit index `commit`.
    pub(super) fn record_append(&mut self, iteration: u64, is_vote_new: bool, commit: u64) {
        self.appended_iteration = iteration;
        if self.must_append_commit_index() {
            self.appended_commit = AppendedCommit { iteration, index: commit };
        }
        if is_vote_new {
            self.vote_iteration = iteration;
        }
    }

    /// Whether the newest term or vote is not durable yet.
    pub(super) fn has_unsynced_vote(&self) -> bool {
        self.vote_iteration > self.synced_iteration
    }

    /// Requests that a commit index of at least `index` becomes durable.
    pub(super) fn request_commit(&mut self, index: u64) {
        self.wanted_commit = index;
    }

    /// Whether the requested commit index has been appended and synced.
    pub(super) fn is_requested_commit_durable(&self) -> bool {
        let is_appended = !self.must_append_commit_index();
        is_appended && self.appended_commit.iteration <= self.synced_iteration
    }

    /// Whether the next iteration has to append the commit index.
    pub(super) fn must_append_commit_index(&self) -> bool {
        self.wanted_commit > self.appended_commit.index
    }

    /// Whether a message must wait. A message reports this member's vote or log, and the report
    /// must still be true after a power cut. There are two exceptions:
    ///
    /// * A leader sends its entries while it syncs them, because it counts itself towards the
    ///   quorum only after the sync. But its term and vote must be durable, or the same term could
    ///   have two leaders.
    /// * A heartbeat response says only that this member follows, or is syncing its vote. If it
    ///   waited, a slow disk would look like a lost member.
    pub(super) fn must_hold(&self, leads: bool, kind: MessageType) -> bool {
        if leads {
            self.has_unsynced_vote()
        } else {
            !self.is_empty() && kind != MessageType::MsgHeartbeatResponse
        }
    }

    pub(super) fn hold(&mut self, (to, message): Addressed) {
        self.held.push_back(Held { iteration: self.appended_iteration, to, message });
    }

    /// If `iteration` has changed the term or the vote, drops the granted pre-votes that are still
    /// held. Their receivers would otherwise campaign too, and a split vote costs several syncs.
    pub(super) fn withdraw_pre_votes(&mut self, iteration: u64) {
        if self.vote_iteration == iteration {
            let pre_vote = MessageType::MsgRequestPreVoteResponse as u32;
            self.held.retain(|it| it.message.kind != pre_vote || it.message.reject);
        }
    }

    /// Counts an iteration that the raft library must remember until a sync ends.
    pub(super) fn count_iteration(&mut self) {
        self.waiting_iterations = self.waiting_iterations.saturating_add(1);
    }

    /// Whether an incoming message of this kind may be processed. It must be ignored if too many
    /// iterations or held messages already wait for a sync.
    pub(super) fn has_room_for(&self, kind: MessageType) -> bool {
        self.waiting_iterations < ITERATIONS_MAX
            && (self.held.len() < HELD_MAX || kind != MessageType::MsgAppend)
    }

    /// Takes the messages that need not wait any more.
    pub(super) fn release(&mut self) -> Vec<Addressed> {
        let released =
            self.held.iter().take_while(|it| it.iteration <= self.synced_iteration).count();
        self.held.drain(..released).map(|it| (it.to, it.message)).collect()
    }

    /// Whether something was appended that no sync covers.
    pub(super) fn needs_sync(&self) -> bool {
        self.appended_iteration
            > self.syncs_under_way.back().copied().unwrap_or(self.synced_iteration)
    }

    /// Records that a sync begins, which covers everything that was appended.
    pub(super) fn record_started_sync(&mut self) {
        self.syncs_under_way.push_back(self.appended_iteration);
    }

    pub(super) fn running_sync_count(&self) -> usize {
        self.syncs_under_way.len()
    }

    /// Records that all syncs except the newest `under_way` have ended. Returns the newest
    /// iteration that has become durable, or `None` if no sync has ended since the last call.
    pub(super) fn record_ended_syncs(&mut self, under_way: usize) -> Option<u64> {
        let ended = self.syncs_under_way.len().saturating_sub(under_way);
        let newest_durable = self.syncs_under_way.drain(..ended).next_back()?;
        self.synced_iteration = newest_durable;
        self.waiting_iterations = 0;
        Some(newest_durable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_ignores_heartbeats_at_the_limit_of_iterations_until_a_sync_ends() {
        let mut unsynced = Unsynced::default();
        unsynced.record_append(1, false, 0);
        unsynced.record_started_sync();
        for _ in 0..ITERATIONS_MAX {
            assert!(unsynced.has_room_for(MessageType::MsgHeartbeat));
            unsynced.count_iteration();
        }
        assert_eq!(unsynced.record_ended_syncs(1), None);
        assert!(!unsynced.has_room_for(MessageType::MsgHeartbeat));
        assert_eq!(unsynced.record_ended_syncs(0), Some(1));
        assert!(unsynced.has_room_for(MessageType::MsgHeartbeat));
    }
}
