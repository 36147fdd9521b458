//! A proposal, which is the content of a log entry, and its conversion to bytes and back.
//!
//! The bytes are those of `proto/metastore/raft/v1/command.proto`. Old logs are replayed, so the
//! meaning of a field never changes.
//!
//! These bytes are the *payload*. An *entry* ([`EntryData`]) is usually just the payload. If its
//! command changes the voters or the learners, the payload is wrapped for the raft library.

use bytes::Bytes;
use metastore_backups::Reading;
use metastore_domain::auth::Caller;
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::membership::MemberChange;
use metastore_domain::{Command, Fault};
use metastore_messages::replicated as wire;
use prost::Message;

use super::commands;
use super::log::EntryData;
use super::members::{self, Change};
use crate::disk::faults::{damaged, newer};

/// The version of the encoding. An entry with another version is refused.
const FORMAT: u32 = 1;
/// The largest size of an appended protobuf field: a tag of 1 byte, and a varint of up to 10 bytes.
const NUMBER_FIELD_BYTES_MAX: usize = 11;

/// Identifies a proposal. When the entry is committed, the proposing member uses this id to find
/// the waiting client. Other members, and the same member after a restart, have no client to
/// answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ProposalId {
    pub member: u64,
    /// A random number for each start of the member.
    pub boot: u64,
    pub counter: u64,
}

/// Identifies the trace of a request, so that every member can add its spans. It contains the trace
/// id, the span id and the flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext(pub [u8; 25]);

/// A command, together with every input that is decided only once, so that all members apply it
/// identically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    pub id: ProposalId,
    /// The time at which the leader appended the proposal, in milliseconds since the epoch. It
    /// comes from the store's own clock ("steady time"), which is independent of the wall clock.
    pub proposed_at: i64,
    /// Set only if the request is traced. It never affects the result of the command.
    pub trace: Option<TraceContext>,
    /// The identity whose permissions are checked when the command is applied.
    pub caller: Caller,
    pub command: Command,
}

/// Encodes a proposal as the payload of a log entry.
pub fn encode(proposal: &Proposal) -> Vec<u8> {
    let client = proposal.caller.as_client();
    let (user, auth_revision) = client.unwrap_or_default();
    let envelope = wire::Envelope {
        format: FORMAT,
        member: proposal.id.member,
        boot: proposal.id.boot,
        counter: proposal.id.counter,
        proposed_at: proposal.proposed_at,
        user: user.to_owned(),
        auth_revision,
        is_internal: client.is_none(),
        // `with_time_of_day` adds these two fields later.
        unix_ms: 0,
        skew_ms: 0,
        trace: proposal.trace.map_or_else(Bytes::new, |trace| Bytes::copy_from_slice(&trace.0)),
        command: Some(commands::to_wire(&proposal.command)),
    };
    envelope.encode_to_vec()
}

/// Builds the log entry for a proposal. A command that changes the voters or the learners is
/// wrapped so that the raft library recognizes the change.
pub fn entry(proposal: &Proposal) -> EntryData {
    let payload = encode(proposal).into();
    let change = match &proposal.command {
        Command::ChangeMember(MemberChange::Add(member)) if member.is_learner => {
            Change::Learner(member.id)
        }
        Command::ChangeMember(
            MemberChange::Add(Member { id, .. }) | MemberChange::Promote { id },
        ) => Change::Voter(*id),
        Command::ChangeMember(MemberChange::Remove { id }) => Change::Remove(*id),
        _ => return EntryData { changes_members: false, payload },
    };
    EntryData { changes_members: true, payload: change.encode_entry(payload) }
}

/// Sets `proposed_at` in an encoded proposal, without decoding it. The leader does this when it
/// accepts the proposal, because only the leader's clock is used.
pub fn with_proposed_at(payload: &Bytes, proposed_at: i64) -> Bytes {
    // The field number in `Envelope`.
    const PROPOSED_AT: u32 = 5;
    let mut stamped = Vec::with_capacity(payload.len() + NUMBER_FIELD_BYTES_MAX);
    stamped.extend_from_slice(payload);
    // If a field occurs twice, protobuf uses the last value.
    prost::encoding::int64::encode(PROPOSED_AT, &proposed_at, &mut stamped);
    stamped.into()
}

/// Builds the entry for a proposal of this member, and adds the time of day if there is one.
pub fn entry_with_time(proposal: &Proposal, time: Option<Reading>) -> EntryData {
    // This includes an update of a member's URLs, for which `changes_members` is false. The entry
    // may be forwarded to a new leader, and `validate` refuses such a command with added fields.
    if matches!(proposal.command, Command::ChangeMember(_)) {
        return entry(proposal);
    }
    with_time_of_day(entry(proposal), time)
}

/// Adds the leader's time of day to an entry, for point-in-time recovery. An entry that changes
/// the voters or the learners is returned unchanged, because its payload is wrapped.
pub fn with_time_of_day(entry: EntryData, time: Option<Reading>) -> EntryData {
    // The field numbers in `Envelope`.
    const UNIX_MS: u32 = 10;
    const SKEW_MS: u32 = 11;
    let Some(time) = time else { return entry };
    if entry.changes_members {
        return entry;
    }
    let mut payload = Vec::from(entry.payload);
    payload.reserve_exact(NUMBER_FIELD_BYTES_MAX);
    prost::encoding::int64::encode(UNIX_MS, &time.unix_ms, &mut payload);
    if time.skew_ms != 0 {
        prost::encoding::sint64::encode(SKEW_MS, &time.skew_ms, &mut payload);
    }
    EntryData { payload: payload.into(), ..entry }
}

/// Returns the time that [`with_time_of_day`] has added, if any, without decoding the command.
pub fn time_of_day(payload: &[u8]) -> Option<i64> {
    // This is `Envelope`, reduced to one field.
    #[derive(Message)]
    struct Dated {
        #[prost(int64, tag = "10")]
        unix_ms: i64,
    }
    Dated::decode(payload).ok().map(|it| it.unix_ms).filter(|unix_ms| *unix_ms != 0)
}

/// Builds a no-op entry with the id of the proposal in `data`. It replaces a proposal whose call
/// has expired.
pub fn no_op_for(data: &EntryData) -> EntryData {
    // Decoding does not fail, because the proposal was validated when it arrived.
    let id = decode_entry(data).map(|proposal| proposal.id).unwrap_or_default();
    let caller = Caller::Member;
    let command = Command::NO_OP;
    entry(&Proposal { id, proposed_at: 0, trace: None, caller, command })
}

/// Returns the id of the lease that an entry revokes, or `None` for any other command. Other
/// commands are not decoded.
pub fn revoked_lease(entry: &EntryData) -> Option<i64> {
    // This is `Envelope`, reduced to one of its commands.
    #[derive(Message)]
    struct Revoking {
        #[prost(message, optional, tag = "21")]
        revocation: Option<wire::LeaseRevoke>,
    }
    if entry.changes_members {
        return None;
    }
    Some(Revoking::decode(&entry.payload[..]).ok()?.revocation?.id)
}

/// Decodes a payload. A log entry that does not decode stops the member: if it skipped the entry,
/// its data would differ from that of the other members. An unknown format or command is reported
/// as the work of a newer release.
pub fn decode(payload: Bytes) -> Result<Proposal, Fault> {
    let envelope = wire::Envelope::decode(payload)
        .map_err(|error| damaged(format!("an entry of the raft log does not decode: {error}")))?;
    let found = envelope.format;
    if found != FORMAT {
        return Err(newer(format!(
            "an entry of the raft log has format {found}, and this version reads {FORMAT}"
        )));
    }
    let command = envelope.command.and_then(commands::from_wire);
    Ok(Proposal {
        id: ProposalId { member: envelope.member, boot: envelope.boot, counter: envelope.counter },
        proposed_at: envelope.proposed_at,
        trace: envelope.trace.as_ref().try_into().ok().map(TraceContext),
        caller: match envelope.is_internal {
            true => Caller::Member,
            false => Caller::client(&envelope.user, envelope.auth_revision),
        },
        command: command.ok_or_else(|| newer("an entry of the raft log has an unknown command"))?,
    })
}

/// Decodes the proposal in an entry that is not in the log yet, such as one from another member. An
/// entry that does not decode must never enter the log, because applying it would stop the member,
/// again after each restart.
pub fn decode_entry(data: &EntryData) -> Result<Proposal, Fault> {
    if !data.changes_members {
        return decode(data.payload.clone());
    }
    // The entry has no index yet, so an error message names entry 0.
    decode(members::payload(0, &data.payload)?)
}

/// Refuses a proposal that no member could apply: one that does not decode, or a membership change
/// whose entry differs from the entry that its command produces.
pub fn validate(data: &EntryData) -> Result<(), Fault> {
    let proposal = decode_entry(data)?;
    let is_change = data.changes_members || matches!(proposal.command, Command::ChangeMember(_));
    if is_change && entry(&proposal) != *data {
        return Err(damaged("a change of the members contradicts itself"));
    }
    Ok(())
}

#[cfg(test)]
#[path = "payload_tests.rs"]
mod tests;
