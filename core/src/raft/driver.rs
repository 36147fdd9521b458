//! Drives the raft library for one member.
//!
//! `raft/mod.rs` says in which order a caller must use a [`Driver`], and why.
//!
//! An *iteration* handles one `Ready` of the raft library. It appends everything that was proposed
//! since the last iteration, so that those entries share one sync of the log. An iteration has two
//! halves, [`Driver::begin`] and [`Driver::finish`], so that the caller can apply committed entries
//! while the disk syncs.
//!
//! The labels I4 and I7 in assertions name invariants in ARCHITECTURE.md: "durable before visible"
//! and "bounded".

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_messages::failpoints::{Failpoint, Limit};
use metastore_messages::peer::Message as WireMessage;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{Config, GetEntriesContext, RawNode, Ready, StateRole};

use super::log::cached::CachedLog;
use super::log::{EntryData, LogStore};
use super::members::{self, Members};
use super::slog_bridge;
use super::unsynced::Unsynced;
use super::wire::{self, Receiver, Refused};
use crate::disk::faults::damaged;

/// Ticks between heartbeats of a leader.
const HEARTBEAT_TICKS: usize = 1;
/// Bytes of entries in one message to another member. 0 would mean one entry in each message.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Messages with entries that may be on their way to one member.
const MESSAGES_MAX: usize = 64;
/// Bytes of committed entries that one iteration returns. The next iteration returns the others.
const READY_BYTES_MAX: u64 = 16 << 20;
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
    pub(super) timeout_now: Option<(Message, usize)>,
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
            timeout_now: None,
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

    /// Validates a message from another member, and passes it to the raft library unless it has to
    /// be ignored or deferred.
    pub fn step(&mut self, from: u64, message: WireMessage) -> Result<(), Refused> {
        self.check_history(from, &message)?;
        let raft = &self.node.raft;
        let receiver = Receiver {
            member: raft.id,
            leader: raft.leader_id,
            leads: raft.state == StateRole::Leader,
            term: raft.term,
            last_index: raft.raft_log.last_index(),
        };
        let Some(mut message) = wire::from_wire(from, message, receiver)? else { return Ok(()) };
        let kind = message.get_msg_type();
        self.record_response(from, &message);
        // A pre-vote is ignored while the current election may still succeed.
        let disrupts_election = kind == MessageType::MsgRequestPreVote && self.is_voting();
        if disrupts_election || !self.unsynced.has_room_for(kind) {
            return Ok(());
        }
        // If too many entries already wait for the disk, the new entries are dropped, and the
        // leader sends them again. Waiting for the disk instead would delay the heartbeat
        // responses.
        if self.node.store().store.is_congested() {
            message.entries.clear();
        }
        if kind == MessageType::MsgTimeoutNow && !self.has_applied_all() {
            self.timeout_now = Some((message, self.ticks));
        } else if !self.is_stale_rejection(from, &message) {
            // The library counts a follower's response towards the quorum here. An error means that
            // the sender is no member any more.
            drop(self.node.step(message));
        }
        Ok(())
    }

    /// Records that the member `from` is active, if `message` is its response to an append or a
    /// heartbeat of the current term.
    fn record_response(&mut self, from: u64, message: &Message) {
        let raft = &self.node.raft;
        let kind = message.get_msg_type();
        if matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse)
            && message.term == raft.term
            && raft.prs().get(from).is_some()
        {
            self.responded_at.insert(from, self.ticks);
            // A voter sends heartbeat responses to a candidate while it syncs its vote.
            if raft.state == StateRole::Candidate && kind == MessageType::MsgHeartbeatResponse {
                self.extend_election_for_vote();
            }
        }
    }

    /// Whether `message` rejects an entry that the follower `from` is known to have. Such a
    /// rejection must not move the follower's next index below its matched index.
    fn is_stale_rejection(&self, from: u64, message: &Message) -> bool {
        let follower = self.node.raft.prs().get(from);
        message.reject
            && message.get_msg_type() == MessageType::MsgAppendResponse
            && follower.is_some_and(|follower| message.index <= follower.matched)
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

    /// While this is set, iterations return no committed entries: they stay in the log.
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
        let released = self.unsynced.release();
        if !self.node.has_ready() && !self.owes_commit() {
            let iteration = Iteration { messages: released, ..Iteration::default() };
            return Ok((!iteration.messages.is_empty()).then_some(iteration));
        }
        let mut ready = self.take_ready();
        let number = ready.number();
        let mut iteration = Iteration { messages: released, ..Iteration::default() };
        for entry in ready.take_committed_entries() {
            iteration.committed.push(to_committed(entry)?);
        }
        let overflows = self.withholds_committed && !iteration.committed.is_empty();
        debug_assert!(!overflows, "I7: a full backlog receives more entries");
        for read in ready.take_read_states() {
            if let Ok(context) = read.request_ctx.as_slice().try_into() {
                iteration.reads.push((u64::from_be_bytes(context), read.index));
            }
        }
        self.node.mut_store().check_reads()?;

        let must_sync = ready.must_sync() || self.unsynced.owes_commit();
        if must_sync {
            self.append_to_log(&mut ready)?;
        } else if let Some(state) = ready.hs() {
            // The next append writes the commit index. If a crash loses it, a quorum determines it
            // again.
            let log = self.node.mut_store();
            log.assert_may_follow(state);
            log.hard_state.commit = state.commit;
        }
        // This must follow the append, which determines the messages that have to wait for a sync.
        self.send_or_hold_messages(&mut ready, &mut iteration);
        self.unsynced.withdraw_pre_votes(number);
        self.node.advance_append_async(ready);
        if self.unsynced.is_empty() {
            // Nothing of this iteration has to be durable.
            self.node.on_persist_ready(number);
            debug_assert_eq!(self.durable(), self.last_index(), "I4: an entry awaits no sync");
        } else {
            self.unsynced.count_iteration();
        }
        // While committed entries are withheld, the library always reports a `Ready`. An empty
        // iteration then returns `None`, so that the caller does not spin.
        let is_empty = !must_sync && iteration.messages.is_empty() && iteration.reads.is_empty();
        if self.withholds_committed && is_empty { Ok(None) } else { Ok(Some(iteration)) }
    }

    /// Takes the library's next `Ready`. While committed entries are withheld, it contains none.
    fn take_ready(&mut self) -> Ready {
        self.node.mut_store().reads_nothing = self.withholds_committed;
        let ready = self.node.ready();
        self.node.mut_store().reads_nothing = false;
        ready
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
        // The library returns a leader's messages from one method, and all others from the other.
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
        self.unsynced.request_commit(index)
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

    /// On the leader: returns the members that have needed truncated entries since the last call.
    /// These members need a snapshot.
    pub fn take_behind(&mut self) -> BTreeSet<u64> {
        self.node.mut_store().take_behind()
    }

    /// Removes entries up to `index` from the log; their changes must be durable in the store. Up
    /// to `keep` of the newest of these entries are retained for lagging followers, but only those
    /// that are cached in memory.
    pub fn truncate(&mut self, index: u64, keep: u64) -> Result<(), Fault> {
        debug_assert!(index <= self.raft_status().commit, "I4: an uncommitted entry is truncated");
        self.node.mut_store().truncate(index, keep)
    }

    /// Returns entries from `index` on, whether or not they are committed. The result is limited to
    /// about 16 MiB, but contains at least one entry if any exists.
    pub fn entries_from(&mut self, index: u64) -> Result<Vec<Committed>, Fault> {
        let log = &self.node.raft.raft_log;
        let entries = log.entries(index, READY_BYTES_MAX, GetEntriesContext::empty(false));
        self.node.mut_store().check_reads()?;
        let entries =
            entries.map_err(|error| damaged(format!("entry {index} of the raft log: {error}")))?;
        entries.into_iter().map(to_committed).collect()
    }

    /// Returns the term of the entry before `indexes`, and the first entries of that range: at
    /// least one entry, and otherwise at most `bytes_max` bytes. The log must contain the whole
    /// range. The driver remains usable after an error.
    pub fn read(
        &mut self,
        indexes: Range<u64>,
        bytes_max: u64,
    ) -> Result<(u64, Vec<Committed>), Fault> {
        let log = &self.node.raft.raft_log;
        let Range { start, end } = indexes;
        let entries = log.slice(start, end, bytes_max, GetEntriesContext::empty(false));
        let term_and_entries = entries.and_then(|entries| Ok((log.term(start - 1)?, entries)));
        // A failed read of the disk looks like an empty result, so its fault is collected here.
        self.node.mut_store().check_reads()?;
        let (term, entries) = term_and_entries
            .map_err(|error| damaged(format!("entry {start} of the raft log: {error}")))?;
        Ok((term, entries.into_iter().map(to_committed).collect::<Result<_, _>>()?))
    }

    /// The newest entry that was known to be committed when the log was opened. A restart applies
    /// all entries up to it before it serves clients. To be called before the first iteration.
    pub fn committed_at_open(&self) -> u64 {
        self.node.store().hard_state.commit
    }
}

fn to_committed(entry: Entry) -> Result<Committed, Fault> {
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
