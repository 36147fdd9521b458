//! What the replica gives to the other threads of the member: outcomes, events, and reads that may
//! run.

use std::collections::BTreeMap;
use std::sync::Arc;

use metastore_domain::Rejection;
use metastore_domain::effects::{Event, Response};
use metastore_domain::kv::footprint::Footprint;
use metastore_messages::peer::Packet;

use super::status::MemberStatus;
use super::timing::stages::{Replicated, WriteTimes};
use crate::raft::TraceContext;
use crate::store::{Kept, Store};

/// What came out of one or more iterations.
#[derive(Debug, Default)]
pub struct Outputs {
    pub outcomes: Vec<ProposalOutcome>,
    /// Changes of keys, in order. Readers can see them already.
    pub events: Vec<Arc<EventBatch>>,
    /// The numbers of the rounds of linearizable reads that may run now.
    pub reads: Vec<u64>,
    /// Traced commands that were applied, of any member.
    pub traced: Vec<(TraceContext, WriteTimes)>,
    /// On the leader: how long each follower took to sync a traced command.
    pub replicated: Vec<Replicated>,
    /// The highest revision that was compacted.
    pub compacted: Option<i64>,
    /// Users or roles have changed, so watchers may have lost their rights.
    pub changed_rights: bool,
    /// Packets to send, by the id of the receiving member.
    pub packets: BTreeMap<u64, Packet>,
    /// Members whose packets are not accepted: their connections are to be closed.
    pub refused: Vec<u64>,
    /// A majority of the members has other data than this one.
    pub is_different: bool,
    /// Whether the log was synced, and whether the store was written.
    pub synced: bool,
    pub wrote: bool,
}

impl Outputs {
    pub(super) fn packet_to(&mut self, member: u64) -> &mut Packet {
        self.packets.entry(member).or_default()
    }
}

/// The outcome of a proposal of this member.
#[derive(Debug)]
pub struct ProposalOutcome {
    /// The number of the proposal ([`Proposer::proposal`](super::Proposer::proposal)).
    pub counter: u64,
    pub outcome: Outcome,
}

#[derive(Debug)]
pub enum Outcome {
    /// The command is applied. `revision` is the newest one right after it.
    Decided { result: Result<Response, Rejection>, revision: i64, times: WriteTimes },
    /// The command has no outcome here. The reason tells whether it may still be applied.
    Unavailable(Unavailable),
}

/// Why a member cannot serve a request. The same request may succeed on another member, or later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("no leader")]
    NoLeader,
    #[error("too many requests")]
    Overloaded,
    #[error("the member is stopping")]
    Stopping,
    /// The command may still be applied later.
    #[error("no response in time")]
    TimedOut,
    /// The command may still be applied later, and another member leads now.
    #[error("no response in time: the leader has failed")]
    LeaderFailed,
    /// The command may still be applied later.
    #[error("no response in time: there is no connection to the leader")]
    ConnectionLost,
}

/// Changes that became visible together.
#[derive(Debug)]
pub struct EventBatch {
    pub events: Vec<Event>,
    /// The memory of the log entries. The events' keys are slices of them, and the values copies.
    pub entry_bytes: usize,
    /// The store's revision after these events.
    pub revision: i64,
    /// The events are too many for memory: watchers read them from the event log.
    pub is_spilled: bool,
    /// The keys of a spilled change. Otherwise it is empty.
    pub footprint: Footprint,
    /// Made before any later entry is applied, so no later compaction is ahead of it.
    pub hold: Hold,
}

/// Keeps events readable for watchers although a compaction has passed them. It protects those that
/// were readable when it was made. It ends when the last clone is dropped, or when reclaiming space
/// stops waiting for it (`store/kept.rs`).
#[derive(Debug, Clone)]
pub struct Hold {
    kept: Kept,
    compacted: i64,
}

impl Hold {
    pub fn new(store: &Store, status: &MemberStatus) -> Self {
        // In this order: the guard does not stop the work for a compaction that came before it.
        let kept = store.keep();
        Self { kept, compacted: status.compacted() }
    }

    /// The compacted revision, as it is for a reader with this hold.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Whether rows may have been removed. To be checked after a read.
    pub fn is_over(&self) -> bool {
        self.kept.is_over()
    }
}
