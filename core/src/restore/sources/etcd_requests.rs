//! Whether entries of etcd's log change the data that its database has.
//!
//! The index in the database does not tell. etcd 3.4 stores it only with a change of keys or users,
//! so after a clean stop the log may go on with leases, failed transactions and reads, all of them
//! applied. So the entries are decided here, and must leave keys and leases as they are.

use bytes::Bytes;
use metastore_domain::auth::Caller;
use metastore_domain::effects::Spill;
use metastore_domain::{Command, Fault, Machine, Mutation, Overlay};
use metastore_messages::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, PutRequest};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::api::etcd::convert;
use crate::store::Store;
use crate::store::etcd::read::wal::Entry;

// Fields of etcd's InternalRaftRequest. The others read, or change what a restore drops.
/// A request of the v2 API has this field too. With those etcd 3.4 publishes its members.
const V2: u32 = 2;
const PUT: u32 = 4;
const DELETE: u32 = 5;
const TXN: u32 = 6;
const LEASE_GRANT: u32 = 8;
const LEASE_REVOKE: u32 = 9;
const AUTH_ENABLE: u32 = 1000;
const AUTH_DISABLE: u32 = 1011;
const USERS_AND_ROLES: [u32; 9] = [1100, 1102, 1103, 1104, 1105, 1200, 1201, 1203, 1204];

enum Effect {
    Nothing,
    Change,
    /// It depends on the data.
    Command(Command),
    Auth {
        is_enabled: bool,
    },
}

/// Whether the entry is a change whatever the data is.
pub(super) fn always_changes(entry: &Entry) -> bool {
    matches!(effect(entry), Effect::Change)
}

/// Whether `entries` would change keys, leases or users of `store`. Writes nothing. `compacted` is
/// etcd's compacted revision.
pub(super) fn would_change(
    entries: &[Entry],
    store: &Store,
    compacted: i64,
) -> Result<bool, Fault> {
    if entries.is_empty() {
        return Ok(false);
    }
    let before = Machine { compacted, ..store.recover()?.machine };
    let (mut machine, rows) = (before.clone(), store.newest());
    let mut has_auth = before.auth.tables.is_enabled();
    for entry in entries {
        match effect(entry) {
            Effect::Nothing => {}
            Effect::Change => return Ok(true),
            Effect::Auth { is_enabled } => has_auth = is_enabled,
            Effect::Command(command) => {
                let mut overlay = Overlay::new(&rows).with_spill(&Discard);
                machine.apply(&mut overlay, 0, &Caller::Member, command)?;
                if machine.revision != before.revision {
                    return Ok(true);
                }
            }
        }
    }
    let ids = |machine: &Machine| machine.leases.iter().map(|(id, _ttl)| id).collect::<Vec<_>>();
    Ok(ids(&machine) != ids(&before) || has_auth != before.auth.tables.is_enabled())
}

/// Keeps a delete of many keys from filling the memory.
struct Discard;

impl Spill for Discard {
    fn keys_per_part(&self) -> usize {
        1000
    }

    fn take(&self, _part: Vec<Mutation>) -> Result<(), Fault> {
        Ok(())
    }
}

/// A request that does not decode counts as a change.
fn effect(entry: &Entry) -> Effect {
    if entry.kind == 0 {
        decode(entry.data.clone()).unwrap_or(Effect::Change)
    } else {
        Effect::Nothing
    }
}

fn decode(mut request: Bytes) -> Option<Effect> {
    while !request.is_empty() {
        let (field, kind) = decode_key(&mut request).ok()?;
        let number = decode_varint(&mut request).ok()?;
        if kind == WireType::Varint {
            continue;
        }
        let body =
            request.split_to(usize::try_from(number).ok().filter(|it| *it <= request.len())?);
        return Some(Effect::Command(match field {
            V2 => break,
            PUT => match PutRequest::decode(body).ok()? {
                put if put.lease == 0 && !put.ignore_value && !put.ignore_lease => {
                    return Some(Effect::Change);
                }
                put => Command::Put(convert::put(put)),
            },
            DELETE => Command::DeleteRange(convert::delete(Message::decode(body).ok()?)),
            TXN => Command::Txn(convert::txn(Message::decode(body).ok()?)),
            LEASE_GRANT => {
                let LeaseGrantRequest { id, ttl } = Message::decode(body).ok()?;
                Command::LeaseGrant { id, ttl: ttl.max(1) }
            }
            LEASE_REVOKE => {
                Command::LeaseRevoke { id: LeaseRevokeRequest::decode(body).ok()?.id, limit: 0 }
            }
            AUTH_ENABLE | AUTH_DISABLE => {
                return Some(Effect::Auth { is_enabled: field == AUTH_ENABLE });
            }
            field if USERS_AND_ROLES.contains(&field) => return Some(Effect::Change),
            _ => continue,
        }));
    }
    Some(Effect::Nothing)
}
