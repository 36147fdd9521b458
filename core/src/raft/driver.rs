//! Drives the raft library for one member.
//!
//! `raft/mod.rs` says in which order a caller must use a [`Driver`], and why.
//!
//! An *iteration* handles one `Ready` of the raft library. It appends everything that was proposed
//! since the last iteration, so that those entries share one sync of the log. An iteration has two
//! halves, [`Driver::begin`] and [`Driver::finish`], so that the caller can apply committed entries
//! while the disk syncs.
//!
//! This file contains the driver's state, proposals, and the first half of an iteration. Its other
//! methods are in `incoming.rs` (messages from other members), `syncs.rs` (the second half),
//! `election.rs` (ticks and transfers), `log_access.rs`, `histories.rs` and `status.rs`.
//!
//! The labels I4 and I7 in assertions name invariants in ARCHITECTURE.md: "durable before visible"
//! and "bounded".

use std::collections::BTreeMap;

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_messages::failpoints::{Failpoint, Limit};
use metastore_messages::peer::Message as WireMessage;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{Config, RawNode, Ready, StateRole};

use super::log::cached::CachedLog;
use super::log::{EntryData, LogStore};
use super::members::{self, Members};
use super::slog_bridge;
use super::unsynced::Unsynced;
use super::wire;
use crate::disk::faults::damaged;

/// Ticks between heartbeats of a leader.
const HEARTBEAT_TICKS: usize = 1;
/// Bytes of entries in one message to another member. 0 would mean one entry in each message.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Messages with entries that may be on their way to one member.
const MESSAGES_MAX: usize = 64;
/// Bytes of committed entries that one iteration returns. The next iteration returns the others.
pub(super) const READY_BYTES_MAX: u64 = 16 << 20;
/// Bytes of entries that a leader has proposed and not committed. Above this limit the leader
/// refuses proposals.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// The settings of a driver.
#[derive(Debug, Clone, Copy)]
pub struct DriverConfig {
    pub member: u64,
    /// A follower becomes a candidate after this many ticks without a message of the leader, or up
    /// to twice as many.
    pub election_ticks: usize,
}

/// The consensus state that the store keeps with its data.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stored<'s> {
    /// The newest entry whose changes are in the store.
    pub applied: u64,
    /// The list of members at that entry.
    pub configuration: &'s [u8],
    /// The encoded lineage, which identifies the leaders that wrote the log (`log/lineage.rs`). It
    /// is empty in the data of earlier releases.
    pub lineage: &'s [u8],
}

/// A committed entry. The caller applies entries in the order in which it gets them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub index: u64,
    pub term: u64,
    /// Empty in the first entry of each term, which the new leader appends by itself.
    pub payload: Bytes,
}

/// What the first half of an iteration returns.
#[derive(Debug, Default)]
pub struct Iteration {
    pub committed: Vec<Committed>,
    /// The completed [`Driver::read_index`] requests. Each pair is the request's context, and the
    /// index that must be applied before the read may run.
    pub reads: Vec<(u64, u64)>,
    /// Messages for other members, by receiver.
    pub messages: Vec<(u64, WireMessage)>,
}

/// The leader has too many entries that are not committed. The proposals are not in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotAppended;

/// Consensus of one member.
pub struct Driver {
    pub(super) node: RawNode<CachedLog>,
    pub(super) unsynced: Unsynced,
    pub(super) election_ticks: usize,
    /// Ticks since the start.
    pub(super) ticks: usize,
    /// On the leader: the tick of each member's newest response. The library's `recent_active`
    /// cannot be used, because each check of the quorum clears it.
    pub(super) responded_at: BTreeMap<u64, usize>,
    /// A deferred `MsgTimeoutNow` (the leader's request to campaign at once), and the tick at which
    /// it arrived. It is deferred until this member has applied all committed entries. A member
    /// must not campaign with an unapplied membership change, and the library's own check for that
    /// examines only the first unapplied entries.
    pub(super) deferred_campaign: Option<(Message, usize)>,
    /// How many more times a leadership transfer is restarted after a timeout ([`Self::transfer`]).
    pub(super) transfer_repeats: u32,
    /// For how many ticks this member's vote has waited for its sync.
    pub(super) vote_ticks: usize,
    /// The last tick at which a vote was waiting for a sync: either this member's own vote, or
    /// another member's vote for this member.
    pub(super) voting_at: Option<usize>,
    /// See [`Self::withhold_committed`].
    withholds_committed: bool,
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("raft_status", &self.raft_status()).finish()
    }
}

impl Driver {
    /// Opens the log and starts the raft library. A sole voter campaigns as soon as it can.
    pub fn open(
        config: DriverConfig,
        log: Box<dyn LogStore>,
        stored: Stored<'_>,
    ) -> Result<Self, Fault> {
        let Stored { applied, configuration, lineage } = stored;
        let cached_log = CachedLog::open(log, members::decode(configuration)?, lineage, applied)?;
        let raft_config = Config {
            id: config.member,
            election_tick: config.election_ticks,
            // `tick` sets a deterministic timeout in this range, because the library's random
            // choice cannot be seeded.
            min_election_tick: config.election_ticks,
            max_election_tick: 2 * config.election_ticks,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: Limit::RaftMessageBytes.or(MESSAGE_BYTES_MAX) as u64,
            max_inflight_msgs: Limit::RaftMessages.or(MESSAGES_MAX),
            max_committed_size_per_ready: READY_BYTES_MAX,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let node = RawNode::new(&raft_config, cached_log, &slog_bridge::logger())
            .map_err(|error| damaged(format!("the raft library refuses the raft log: {error}")))?;
        let mut driver = Self {
            node,
            unsynced: Unsynced::default(),
            election_ticks: config.election_ticks,
            ticks: 0,
            responded_at: BTreeMap::new(),
            deferred_campaign: None,
            transfer_repeats: 0,
            vote_ticks: 0,
            voting_at: None,
            withholds_committed: false,
        };
        driver.campaign_if_alone();
        Ok(driver)
    }

    /// Proposes all of the entries, or none. An entry is returned in an [`Iteration`] when it is
    /// committed, which may never happen. Call this only on the leader.
    pub fn propose(&mut self, entries: Vec<EntryData>) -> Result<(), NotAppended> {
        let entry = |data: EntryData| {
            let mut entry = Entry::default();
            if data.changes_members {
                entry.set_entry_type(EntryType::EntryConfChangeV2);
            }
            entry.data = data.payload;
            entry
        };
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.node.raft.id;
        message.entries = entries.into_iter().map(entry).collect();
        self.node.step(message).map_err(|_dropped| NotAppended)
    }

    /// Whether a change of members is in the log and not applied. The library would replace a
    /// second change by an empty entry.
    pub fn is_changing_members(&self) -> bool {
        self.node.raft.has_pending_conf()
    }

    /// Requests the read index: the entry that must be applied before a linearizable read. The
    /// response comes in a later iteration with the same `context`, or never. Retry with a new
    /// context: otherwise the library would count late responses to the first request for the
    /// retry.
    pub fn read_index(&mut self, context: u64) {
        debug_assert!(self.raft_status().leads_with_commit, "I4: a ReadIndex may be outdated");
        self.node.read_index(context.to_be_bytes().to_vec());
    }

    /// Makes a ReadIndex request that needs no further messages after a tick, because its
    /// heartbeats replace those that are not sent yet. A response to it also counts for all earlier
    /// requests. This member must not be the sole voter, whose requests cause no heartbeats.
    pub fn read_index_with_heartbeat(&mut self, context: u64) {
        self.node.raft.msgs.retain(|it| it.get_msg_type() != MessageType::MsgHeartbeat);
        self.read_index(context);
    }

    /// Builds an unsolicited append response that names the newest entry that is committed and
    /// durable here. The leader needs it if it has truncated its log so far that it cannot find
    /// this member's position by sending appends.
    pub fn acknowledge(&self) -> WireMessage {
        let log = &self.node.raft.raft_log;
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppendResponse);
        message.term = self.node.raft.term;
        message.index = log.committed.min(log.persisted);
        message.commit = log.committed;
        wire::to_wire(message)
    }

    /// Reports that messages to `member` may be lost. A leadership transfer to that member is not
    /// restarted any more.
    pub fn unreachable(&mut self, member: u64) {
        if self.node.raft.lead_transferee == Some(member) {
            self.transfer_repeats = 0;
        }
        self.node.report_unreachable(member);
    }

    /// While this is set, iterations return no committed entries: they stay in the log. The caller
    /// sets it while its backlog of entries to apply is full, which bounds the backlog's memory.
    pub fn withhold_committed(&mut self, withholds: bool) {
        self.withholds_committed = withholds;
    }

    /// On the leader: the size of the appended entries that no iteration has returned as committed
    /// yet.
    pub fn unreturned_bytes(&self) -> usize {
        self.node.raft.uncommitted_size()
    }

    /// The first half of an iteration: appends new entries to the log, and returns what is
    /// committed. `None`: there is nothing to do.
    pub fn begin(&mut self) -> Result<Option<Iteration>, Fault> {
        self.node.mut_store().begin_iteration();
        // The messages whose sync has ended are sent even if there is no other work.
        let mut iteration = Iteration { messages: self.unsynced.release(), ..Iteration::default() };
        if !self.node.has_ready() && !self.unsynced.must_append_commit_index() {
            return Ok((!iteration.messages.is_empty()).then_some(iteration));
        }
        let mut ready = self.take_ready();
        self.collect_committed_and_reads(&mut ready, &mut iteration)?;

        let must_sync = ready.must_sync() || self.unsynced.must_append_commit_index();
        if must_sync {
            self.append_to_log(&mut ready)?;
        } else {
            self.update_commit_index_in_memory(&ready);
        }
        // This must follow the append, which determines the messages that have to wait for a sync.
        self.send_or_hold_messages(&mut ready, &mut iteration);
        self.advance(ready);

        // While committed entries are withheld, the library always reports a `Ready`. An empty
        // iteration then returns `None`, so that the caller does not spin.
        let is_empty = !must_sync && iteration.messages.is_empty() && iteration.reads.is_empty();
        if self.withholds_committed && is_empty { Ok(None) } else { Ok(Some(iteration)) }
    }

    /// Takes the library's next `Ready`. While committed entries are withheld, it contains none.
    fn take_ready(&mut self) -> Ready {
        self.node.mut_store().hides_entries = self.withholds_committed;
        let ready = self.node.ready();
        self.node.mut_store().hides_entries = false;
        ready
    }

    /// Moves the committed entries and the completed ReadIndex requests from `ready` to
    /// `iteration`. Fails if the library could not read the entries from the disk.
    fn collect_committed_and_reads(
        &mut self,
        ready: &mut Ready,
        iteration: &mut Iteration,
    ) -> Result<(), Fault> {
        for entry in ready.take_committed_entries() {
            iteration.committed.push(to_committed(entry)?);
        }
        debug_assert!(
            !self.withholds_committed || iteration.committed.is_empty(),
            "I7: a full backlog receives more entries"
        );
        for read in ready.take_read_states() {
            if let Ok(context) = read.request_ctx.as_slice().try_into() {
                iteration.reads.push((u64::from_be_bytes(context), read.index));
            }
        }
        self.node.mut_store().take_read_fault()
    }

    /// Records the commit index of `ready` for the next append to write. If a crash loses the
    /// index, a quorum determines it again.
    fn update_commit_index_in_memory(&mut self, ready: &Ready) {
        if let Some(state) = ready.hs() {
            let log = self.node.mut_store();
            log.assert_may_follow(state);
            log.hard_state.commit = state.commit;
        }
    }

    /// Appends the entries and the hard state of `ready`, and records that they need a sync.
    fn append_to_log(&mut self, ready: &mut Ready) -> Result<(), Fault> {
        let entries = ready.take_entries();
        let log = self.node.mut_store();
        let before = log.hard_state;
        log.append(entries, ready.hs())?;
        Failpoint::AfterAppend.reach();
        let after = log.hard_state;
        let is_vote_new = (after.term, after.vote) != (before.term, before.vote);
        self.unsynced.record_append(ready.number(), is_vote_new, after.commit);
        Ok(())
    }

    /// Adds each message of `ready` to `iteration`, or holds it back if it must wait for a sync.
    fn send_or_hold_messages(&mut self, ready: &mut Ready, iteration: &mut Iteration) {
        let leads = self.node.raft.state == StateRole::Leader;
        // The library keeps the messages of any member but a leader in a separate list, which it
        // calls "persisted" because it expects them to be sent after the sync.
        let messages = if leads { ready.take_messages() } else { ready.take_persisted_messages() };
        for message in messages {
            let to = message.to;
            let kind = message.get_msg_type();
            let lineage = self.lineage_for(&message);
            let message = WireMessage { lineage, ..wire::to_wire(message) };
            if self.unsynced.must_hold(leads, kind) {
                self.unsynced.hold((to, message));
            } else {
                self.assert_may_send(kind, &message);
                iteration.messages.push((to, message));
            }
        }
        // After a new term or vote, a granted pre-vote would only cause a competing campaign.
        self.unsynced.withdraw_pre_votes(ready.number());
    }

    /// Returns the handled `ready` to the library. If the whole log is durable, the library is told
    /// so at once. Otherwise [`Self::finish`] tells it after the sync.
    fn advance(&mut self, ready: Ready) {
        let ready_number = ready.number();
        self.node.advance_append_async(ready);
        if self.unsynced.is_empty() {
            self.node.on_persist_ready(ready_number);
            debug_assert_eq!(self.durable(), self.last_index(), "I4: an entry awaits no sync");
        } else {
            // The library remembers each `Ready` until its sync ends, so their number is limited.
            self.unsynced.count_iteration();
        }
    }

    /// Asserts that a message which is sent without waiting for a sync acknowledges only durable
    /// entries.
    fn assert_may_send(&self, kind: MessageType, message: &WireMessage) {
        let acknowledges = kind == MessageType::MsgAppendResponse && !message.reject;
        debug_assert!(
            !acknowledges || message.index <= self.durable(),
            "I4: an entry is acknowledged before it is synced"
        );
    }

    /// Returns whether a commit index of at least `index` is durable. If it is not, requests that
    /// later iterations write and sync it. A membership change must not be applied before then,
    /// because after a crash the quorum that could commit the change again may no longer exist.
    pub fn sync_commit(&mut self, index: u64) -> bool {
        let commit = self.node.store().hard_state.commit;
        debug_assert!(index <= commit, "I4: an uncommitted entry changes members");
        self.unsynced.request_commit(index);
        self.unsynced.is_requested_commit_durable()
    }

    /// Reports that the entries up to `index` are applied.
    pub fn applied_to(&mut self, index: u64) {
        self.node.advance_apply_to(index);
        self.campaign_if_requested();
        self.campaign_if_alone();
    }

    /// Campaigns as if the entries up to `index` were applied. This is a deliberate bug, which the
    /// simulation tests must detect.
    #[cfg(debug_assertions)]
    pub fn pretend_applied_to(&mut self, index: u64) {
        let applied = self.node.raft.raft_log.applied;
        self.applied_to(index);
        self.node.raft.raft_log.applied = applied;
    }

    /// Tells the raft library of an applied membership change. To be called before
    /// [`Self::applied_to`] is called with the entry of that change.
    pub fn follow_members(&mut self, members: &Members) -> Result<(), Fault> {
        let known = &self.node.store().configuration;
        let Some(change) = members::change_between(known, members) else { return Ok(()) };
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader && !members.voters.contains(&raft.id) {
            // Step down first: the raft library panics if the leader is not a voter.
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
        }
        let changed = self
            .node
            .apply_conf_change(&change)
            .map_err(|error| damaged(format!("the raft library refuses the members: {error}")))?;
        if Members::of(&changed) != *members {
            // With a different list, this member would compute the wrong quorum.
            return Err(damaged(format!("the raft library has other members: {changed:?}")));
        }
        self.node.mut_store().configuration = changed;
        Ok(())
    }
}

pub(super) fn to_committed(entry: Entry) -> Result<Committed, Fault> {
    let payload = match entry.get_entry_type() {
        EntryType::EntryNormal => entry.data,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            members::payload(entry.index, &entry.data)?
        }
    };
    Ok(Committed { index: entry.index, term: entry.term, payload })
}

#[cfg(test)]
#[path = "driver_tests.rs"]
mod tests;
