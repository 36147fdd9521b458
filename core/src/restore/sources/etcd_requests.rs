//! Checks whether the database of a stopped etcd lacks the changes of the last entries in its log.
//!
//! The applied index in the database does not answer that question. etcd 3.4 stores that index only
//! with a change of keys or users. After a clean stop, the log may therefore continue with lease
//! requests, failed transactions and reads, all of which were applied. So the entries are run
//! against the imported data, to see whether they would change it.
//!
//! Leases expire while etcd is being stopped, even without a quorum, and no operator can prevent
//! that. Missing revocations are therefore applied. Any other missing change is reported.

use std::collections::BTreeSet;

use bytes::Bytes;
use metastore_domain::auth::Caller;
use metastore_domain::effects::{Spill, Spilled};
use metastore_domain::{Command, Fault, Machine, Mutation, Overlay};
use metastore_messages::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::api::etcd::convert;
use crate::raft::{Committed, Proposal, ProposalId, payload};
use crate::replica::{Replay, WriteSizes};
use crate::store::Store;
use crate::store::etcd::read::wal::Entry;

// Field numbers of etcd's InternalRaftRequest. The other fields are reads, or change state that a
// restore drops.

/// Marks a request of the v2 API, with which etcd 3.4 publishes its members. It is ignored.
const V2: u32 = 2;
const PUT: u32 = 4;
const DELETE: u32 = 5;
const TXN: u32 = 6;
const LEASE_GRANT: u32 = 8;
const LEASE_REVOKE: u32 = 9;
const AUTH_ENABLE: u32 = 1000;
const AUTH_DISABLE: u32 = 1011;
const USERS_AND_ROLES: [u32; 9] = [1100, 1102, 1103, 1104, 1105, 1200, 1201, 1203, 1204];

/// The kind of a log entry that contains a request. The other kinds are membership changes.
const NORMAL_ENTRY: i32 = 0;

/// What an entry of etcd's log would do to the data.
enum Effect {
    Nothing,
    /// The entry counts as a change, whatever the data is.
    Change,
    /// Whether the command changes anything depends on the data.
    Command(Command),
    Revocation {
        id: i64,
        /// etcd revokes expired leases as the user root. With auth enabled, etcd may have refused a
        /// revocation by any other user, so such a revocation is not applied here.
        is_by_root: bool,
    },
    Auth {
        is_enabled: bool,
    },
}

/// Whether the entry is a change whatever the data is.
pub(super) fn always_changes(entry: &Entry) -> bool {
    matches!(effect(entry), Effect::Change)
}

/// What happens to a revocation that the database lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Revocations {
    Apply,
    /// The revocation is reported like any other missing change, and nothing is written.
    Report,
}

/// Whether the store contains all changes of the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Completeness {
    Complete,
    LacksChanges,
}

/// Compares `store` with the changes of keys, leases and users that `entries` make. With
/// [`Revocations::Apply`], missing revocations are written to `store`, and so do not count as
/// lacking. `compacted` is etcd's compacted revision.
pub(super) fn reconcile(
    entries: &[Entry],
    store: &Store,
    compacted: i64,
    revocations: Revocations,
) -> Result<Completeness, Fault> {
    if entries.is_empty() {
        return Ok(Completeness::Complete);
    }
    // `writer` changes the store. `dry_run` is a copy of its state, whose rows are discarded.
    let mut writer = Replay::open(store)?;
    let mut dry_run = Machine { compacted, ..writer.machine().clone() };
    let had_auth = dry_run.auth.tables.is_enabled();
    let mut has_auth = had_auth;
    let mut revocable_leases = BTreeSet::new();
    for entry in entries {
        match effect(entry) {
            Effect::Nothing => {}
            Effect::Change => return Ok(Completeness::LacksChanges),
            Effect::Auth { is_enabled } => has_auth = is_enabled,
            Effect::Command(command) => {
                apply_without_writing(&mut dry_run, store, command)?;
                let changes_keys = dry_run.revision != writer.machine().revision;
                if changes_keys {
                    return Ok(Completeness::LacksChanges);
                }
            }
            Effect::Revocation { id, is_by_root } => {
                let may_revoke = revocations == Revocations::Apply && (is_by_root || !has_auth);
                if may_revoke {
                    revocable_leases.insert(id);
                }
                let command = Command::LeaseRevoke { id, limit: Command::ALL_KEYS };
                apply_without_writing(&mut dry_run, store, command)?;
                let deletes_keys = dry_run.revision != writer.machine().revision;
                if deletes_keys {
                    if !may_revoke {
                        return Ok(Completeness::LacksChanges);
                    }
                    // This cannot wait, because later entries must not find the deleted keys.
                    revoke(&mut writer, id)?;
                }
            }
        }
    }
    // Leases without keys are revoked only now, because a later entry may have granted the same id
    // again.
    let expected_leases = lease_ids(&dry_run);
    for id in lease_ids(writer.machine()).intersection(&revocable_leases) {
        if !expected_leases.contains(id) {
            revoke(&mut writer, *id)?;
        }
    }
    let is_complete = expected_leases == lease_ids(writer.machine()) && has_auth == had_auth;
    Ok(if is_complete { Completeness::Complete } else { Completeness::LacksChanges })
}

/// Runs `command` against the rows of `store`. Only `dry_run` changes.
fn apply_without_writing(
    dry_run: &mut Machine,
    store: &Store,
    command: Command,
) -> Result<(), Fault> {
    let rows = store.newest();
    let mut overlay = Overlay::new(&rows).with_spill(&Discard);
    let proposed_at = 0;
    dry_run.apply(&mut overlay, proposed_at, &Caller::Member, command)?;
    Ok(())
}

fn lease_ids(machine: &Machine) -> BTreeSet<i64> {
    machine.leases.iter().map(|(id, _ttl)| id).collect()
}

/// Revokes a lease in the store, as if by the next log entry.
fn revoke(writer: &mut Replay, id: i64) -> Result<(), Fault> {
    let proposal = Proposal {
        id: ProposalId::default(),
        proposed_at: 0,
        trace: None,
        caller: Caller::Member,
        command: Command::LeaseRevoke { id, limit: Command::ALL_KEYS },
    };
    let applied = writer.applied();
    let payload = payload::encode(&proposal).into();
    writer.apply(vec![Committed { index: applied.index + 1, term: applied.term, payload }])
}

/// Discards the parts of a large change during the dry run, so that they do not fill the memory.
struct Discard;

impl Spill for Discard {
    fn keys_per_part(&self) -> usize {
        WriteSizes::USUAL.part_keys
    }

    fn bytes_per_part(&self) -> usize {
        WriteSizes::USUAL.part_bytes
    }

    /// The dry run needs only the leases and the users, so no key has to be remembered.
    fn take(&self, _part: Vec<Mutation>) -> Result<Spilled, Fault> {
        Ok(Spilled::AllRows)
    }
}

/// Classifies an entry. A request that cannot be decoded counts as a change.
fn effect(entry: &Entry) -> Effect {
    if entry.kind == NORMAL_ENTRY {
        decode(entry.data.clone()).unwrap_or(Effect::Change)
    } else {
        Effect::Nothing
    }
}

/// The part of etcd's RequestHeader that names the user.
#[derive(Message)]
struct Header {
    #[prost(string, tag = "2")]
    user: String,
}

/// An InternalRaftRequest of which only the header is decoded.
#[derive(Message)]
struct RequestWithHeader {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
}

/// Scans the protobuf fields of an InternalRaftRequest, and classifies the first field that
/// matters. Returns `None` if the request is malformed.
fn decode(mut request: Bytes) -> Option<Effect> {
    let whole = request.clone();
    while !request.is_empty() {
        let (field, kind) = decode_key(&mut request).ok()?;
        // This is the value of a varint field, or the length of any other field.
        let number = decode_varint(&mut request).ok()?;
        if kind == WireType::Varint {
            continue;
        }
        let len = usize::try_from(number).ok().filter(|len| *len <= request.len())?;
        let body = request.split_to(len);
        let effect = match field {
            V2 => Effect::Nothing,
            PUT => put_effect(PutRequest::decode(body).ok()?),
            DELETE => {
                let delete = Message::decode(body).ok()?;
                Effect::Command(Command::DeleteRange(convert::delete(delete)))
            }
            TXN => {
                let txn = Message::decode(body).ok()?;
                Effect::Command(Command::Txn(convert::txn(txn)))
            }
            LEASE_GRANT => {
                let LeaseGrantRequest { id, ttl } = Message::decode(body).ok()?;
                // Only the ids of leases are compared, so any positive TTL will do.
                Effect::Command(Command::LeaseGrant { id, ttl: ttl.max(1) })
            }
            LEASE_REVOKE => {
                let id = LeaseRevokeRequest::decode(body).ok()?.id;
                let header = RequestWithHeader::decode(whole).ok()?.header;
                let is_by_root = header.is_some_and(|header| header.user == "root");
                Effect::Revocation { id, is_by_root }
            }
            AUTH_ENABLE => Effect::Auth { is_enabled: true },
            AUTH_DISABLE => Effect::Auth { is_enabled: false },
            field if USERS_AND_ROLES.contains(&field) => Effect::Change,
            _ => continue,
        };
        return Some(effect);
    }
    Some(Effect::Nothing)
}

fn put_effect(put: PutRequest) -> Effect {
    // A plain put cannot fail. Other puts depend on a lease or on an existing key.
    let is_plain = put.lease == 0 && !put.ignore_value && !put.ignore_lease;
    if is_plain { Effect::Change } else { Effect::Command(Command::Put(convert::put(put))) }
}
