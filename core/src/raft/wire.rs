//! Converts the raft library's messages to the protobuf messages that members exchange, and back.
//!
//! The library trusts its input: wrong numbers make it panic, or count an entry as replicated when
//! it is not. So [`from_wire`] validates every field that a peer can set. If a message is invalid,
//! the connection to that peer is closed.

use metastore_messages::peer as wire;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::log::terms::NUMBER_MAX;

/// A term that is further ahead than this is refused: no member misses that many elections.
/// Otherwise a false term could spread to all members, and after the highest possible term no
/// member can lead.
const TERMS_AHEAD: u64 = 1 << 24;
/// The context of a vote request in a leadership transfer: voters grant it despite a live leader.
const TRANSFER_CONTEXT: &[u8] = b"CampaignTransfer";
// The two kinds of entries that members send.
const NORMAL_ENTRY: u32 = EntryType::EntryNormal as u32;
const CONF_CHANGE_ENTRY: u32 = EntryType::EntryConfChangeV2 as u32;

/// The state of the receiving member, against which a message is validated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receiver {
    pub member: u64,
    /// 0: unknown.
    pub leader: u64,
    pub leads: bool,
    pub term: u64,
    pub last_index: u64,
}

/// Why a message of a peer is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("a raft message of kind {0} is not for other members")]
    Kind(u32),
    #[error("the field {0} of a raft message has an impossible value")]
    Field(&'static str),
    /// The leader's commit index for this member is beyond the end of this member's log. The member
    /// has therefore lost entries that it had acknowledged.
    #[error(
        "the leader knows of entry {commit} in this member's log, which ends at {last_index}: \
         the disk has lost entries that were synced"
    )]
    Lost { commit: u64, last_index: u64 },
    /// The log of the sender belongs to another history (`log/lineage.rs`). `has_majority`: the
    /// sender leads, and a majority has accepted its history.
    #[error("the log of the sender belongs to another history")]
    OtherHistory { has_majority: bool },
}

/// Whether the message is one with which a leader sends entries.
pub fn is_append(message: &wire::Message) -> bool {
    message.kind == MessageType::MsgAppend as u32
}

/// Whether the entry is of a kind that changes the members. Otherwise it is a proposal.
pub fn changes_members(entry: &wire::Entry) -> bool {
    entry.kind != NORMAL_ENTRY
}

pub(super) fn to_wire(message: Message) -> wire::Message {
    let Message { term, index, log_term, commit, commit_term, reject, reject_hint, .. } = message;
    let entries = message.entries.into_iter().map(|entry| wire::Entry {
        term: entry.term,
        kind: entry.get_entry_type() as u32,
        data: entry.data,
    });
    wire::Message {
        kind: message.msg_type as u32,
        term,
        index,
        log_term,
        commit,
        commit_term,
        entries: entries.collect(),
        reject,
        reject_hint,
        context: message.context,
        // The driver adds the lineage of the log, and the replica adds the leader's clock.
        lineage: None,
        leader_clock: None,
    }
}

/// Validates a message from the member `from`, and converts it for the library. Returns `None` for
/// an obsolete message that should be ignored.
pub(super) fn from_wire(
    from: u64,
    message: wire::Message,
    receiver: Receiver,
) -> Result<Option<Message>, Refused> {
    let kind = checked_kind(&message)?;
    check_numbers(&message)?;
    require(message.term <= receiver.term.saturating_add(TERMS_AHEAD), "term")?;
    match kind {
        MessageType::MsgAppend => check_append(&message)?,
        MessageType::MsgHeartbeat => check_heartbeat(&message, receiver)?,
        MessageType::MsgAppendResponse if receiver.leads => {
            check_append_response(&message, receiver)?;
        }
        // Only the current leader may ask this member to campaign.
        MessageType::MsgTimeoutNow if from != receiver.leader => return Ok(None),
        _ => {}
    }
    let mut checked = Message::default();
    checked.set_msg_type(kind);
    checked.from = from;
    checked.to = receiver.member;
    checked.term = message.term;
    checked.index = message.index;
    checked.log_term = message.log_term;
    checked.commit = message.commit;
    checked.commit_term = message.commit_term;
    checked.reject = message.reject;
    checked.reject_hint = message.reject_hint;
    checked.context = message.context;
    // The entries are sent without indexes. They follow the entry `message.index`.
    let entries = (message.index + 1..).zip(message.entries);
    checked.entries = entries.map(|(index, entry)| entry_from_wire(index, entry)).collect();
    Ok(Some(checked))
}

fn entry_from_wire(index: u64, entry: wire::Entry) -> Entry {
    let mut converted = Entry::default();
    converted.set_entry_type(match entry.kind {
        CONF_CHANGE_ENTRY => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    });
    converted.index = index;
    converted.term = entry.term;
    converted.data = entry.data;
    converted
}

/// A leader limits the commit index of a heartbeat to the entries that the receiver has
/// acknowledged. So the receiver's log must contain that entry, unless the term is outdated.
fn check_heartbeat(message: &wire::Message, receiver: Receiver) -> Result<(), Refused> {
    if message.commit > receiver.last_index && message.term >= receiver.term {
        return Err(Refused::Lost { commit: message.commit, last_index: receiver.last_index });
    }
    Ok(())
}

/// A follower cannot acknowledge more than the leader has in the same term: a leader that loses the
/// end of its log in a crash never leads in that term again.
fn check_append_response(message: &wire::Message, leader: Receiver) -> Result<(), Refused> {
    let is_index_possible = message.index <= leader.last_index || message.term != leader.term;
    // A follower that rejects an append suggests an index for the retry, which is not a later one.
    let is_hint_possible = message.reject_hint <= message.index;
    require(is_index_possible && is_hint_possible, "index")
}

fn require(holds: bool, field: &'static str) -> Result<(), Refused> {
    if holds { Ok(()) } else { Err(Refused::Field(field)) }
}

/// Returns the kind of the message, and checks that its context and its entries fit that kind.
/// Members send only nine kinds. The others are internal to the library, or concern snapshots,
/// which are not sent as raft messages.
fn checked_kind(message: &wire::Message) -> Result<MessageType, Refused> {
    use MessageType::{
        MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse, MsgRequestPreVote,
        MsgRequestPreVoteResponse, MsgRequestVote, MsgRequestVoteResponse, MsgTimeoutNow,
    };
    let kinds = [
        MsgAppend,
        MsgAppendResponse,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
        MsgTimeoutNow,
    ];
    let kind = kinds.into_iter().find(|kind| *kind as u32 == message.kind);
    let kind = kind.ok_or(Refused::Kind(message.kind))?;
    let context = message.context.as_ref();
    let fits = match kind {
        MsgRequestVote | MsgRequestPreVote => context.is_empty() || context == TRANSFER_CONTEXT,
        // The context of a heartbeat is the 8-byte number of a ReadIndex request, if any.
        MsgHeartbeat | MsgHeartbeatResponse => matches!(context.len(), 0 | 8),
        _ => context.is_empty(),
    };
    require(fits, "context")?;
    require(kind == MsgAppend || message.entries.is_empty(), "entries")?;
    Ok(kind)
}

fn check_numbers(message: &wire::Message) -> Result<(), Refused> {
    // The library treats a message with term 0 as a local message.
    require((1..NUMBER_MAX).contains(&message.term), "term")?;
    for (number, field) in [
        (message.index, "index"),
        (message.log_term, "log_term"),
        (message.commit, "commit"),
        (message.commit_term, "commit_term"),
        (message.reject_hint, "reject_hint"),
    ] {
        require(number < NUMBER_MAX, field)?;
    }
    Ok(())
}

/// Checks the terms of an append. `log_term` must not be 0: the library uses term 0 for entries
/// past the end of its log, so it would match and leave a gap. Entry terms must not decrease.
fn check_append(message: &wire::Message) -> Result<(), Refused> {
    require(message.log_term >= 1, "log_term")?;
    let mut newest = message.log_term;
    for entry in &message.entries {
        require((newest..=message.term).contains(&entry.term), "entries")?;
        require(matches!(entry.kind, NORMAL_ENTRY | CONF_CHANGE_ENTRY), "entries")?;
        newest = entry.term;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECEIVER: Receiver =
        Receiver { member: 1, leader: 2, leads: true, term: 5, last_index: 10 };

    fn message(kind: MessageType) -> wire::Message {
        wire::Message { kind: kind as u32, term: 5, log_term: 4, index: 10, ..Default::default() }
    }

    #[test]
    fn a_message_survives_the_way_to_another_member() {
        let entry = |term| wire::Entry { term, kind: 0, data: b"x"[..].into() };
        let sent = wire::Message {
            entries: vec![entry(4), entry(5)],
            commit: 9,
            ..message(MessageType::MsgAppend)
        };
        let taken = from_wire(2, sent.clone(), RECEIVER).unwrap().unwrap();
        assert_eq!((taken.from, taken.to, taken.entries[1].index), (2, 1, 12));
        assert_eq!(to_wire(taken), sent);
    }

    #[test]
    fn what_would_cause_a_panic_or_break_the_log_is_refused() {
        use MessageType::{
            MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgPropose, MsgReadIndex, MsgSnapshot,
        };
        let entry = |term, kind| wire::Entry { term, kind, data: bytes::Bytes::new() };
        let refused = |message| from_wire(2, message, RECEIVER).unwrap_err();
        for kind in [MsgPropose, MsgReadIndex, MsgSnapshot] {
            assert_eq!(refused(message(kind)), Refused::Kind(kind as u32));
        }
        for (field, bad) in [
            ("term", wire::Message { term: 0, ..message(MsgAppend) }),
            ("term", wire::Message { term: u64::MAX, ..message(MsgAppend) }),
            ("term", wire::Message { term: NUMBER_MAX - 1, ..message(MsgHeartbeat) }),
            ("index", wire::Message { index: u64::MAX, ..message(MsgAppend) }),
            ("log_term", wire::Message { log_term: 0, ..message(MsgAppend) }),
            ("entries", wire::Message { entries: vec![entry(3, 0)], ..message(MsgAppend) }),
            ("entries", wire::Message { entries: vec![entry(6, 0)], ..message(MsgAppend) }),
            ("entries", wire::Message { entries: vec![entry(5, 1)], ..message(MsgAppend) }),
            ("entries", wire::Message { entries: vec![entry(5, 0)], ..message(MsgHeartbeat) }),
            ("index", wire::Message { index: 11, ..message(MsgAppendResponse) }),
            ("context", wire::Message { context: b"x"[..].into(), ..message(MsgHeartbeat) }),
        ] {
            assert_eq!(refused(bad.clone()), Refused::Field(field), "{bad:?}");
        }
        let lost = wire::Message { commit: 11, ..message(MsgHeartbeat) };
        assert_eq!(refused(lost), Refused::Lost { commit: 11, last_index: 10 });
    }
}
