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
use crate::store::{HistoryGuard, Store};

/// The results of one or more iterations of the replica.
#[derive(Debug, Default)]
pub struct Outputs {
    pub outcomes: Vec<ProposalOutcome>,
    /// Changes of keys, in order. They are already visible to readers.
    pub events: Vec<Arc<EventBatch>>,
    /// The numbers of the rounds of linearizable reads that may run now.
    pub reads: Vec<u64>,
    /// The traced commands that were applied, regardless of which member proposed them.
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
    /// The data of this member differs from the data of the majority.
    pub differs_from_majority: bool,
    /// Whether the log was synced.
    pub synced: bool,
    /// Whether the store was written.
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
    /// The command was applied. `revision` is the store's revision immediately after the command.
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
    /// The size of the log entries that these events keep in memory. The keys of the events are
    /// slices of the entries, whereas the values are copies.
    pub entry_bytes: usize,
    /// The store's revision after these events.
    pub revision: i64,
    /// Whether the change has too many events to keep in memory. Watchers then read them from the
    /// event log in the store.
    pub is_spilled: bool,
    /// The keys that the change has touched, if `is_spilled` is set. Otherwise it is empty.
    pub footprint: Footprint,
    /// Protects these events from later compactions. It is created before any later entry is
    /// applied, so it exists before a later entry can compact them.
    pub hold: Hold,
}

/// A guard that keeps events readable for watchers even after they are compacted. It protects the
/// events that were readable when it was created. It ends when the last clone is dropped, or when
/// the reclaiming of disk space stops waiting for it (`store/kept.rs`).
#[derive(Debug, Clone)]
pub struct Hold {
    kept: HistoryGuard,
    compacted: i64,
}

impl Hold {
    pub fn new(store: &Store, status: &MemberStatus) -> Self {
        // The guard is taken before the compacted revision is read. In the other order, a
        // compaction in between would be neither held back by the guard nor reflected in
        // `compacted`.
        let kept = store.keep();
        Self { kept, compacted: status.compacted() }
    }

    /// The compacted revision when the hold was created. A reader with this hold ignores later
    /// compactions.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Whether the hold has ended, so that protected rows may have been removed. Check this after a
    /// read.
    pub fn is_over(&self) -> bool {
        self.kept.is_over()
    }
}
