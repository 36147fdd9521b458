//! Adds the keys of a lease to the response of LeaseTimeToLive. A lease may have more keys than fit
//! in memory.
//!
//! gRPC sends the length of a message first. If the memory budget has no room for the keys, they
//! are therefore read twice: once to measure them, and again while the client receives them. The
//! store keeps no history of a lease's keys, so the call fails if the second read finds different
//! keys.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use metastore_domain::Fault;
use metastore_domain::auth::{Caller, Need};
use metastore_domain::command::Access;
use metastore_domain::kv::key::successor;
use prost::encoding::bytes as field;
use tonic::Status;

use crate::api::limits::Share;
use crate::api::status;
use crate::api::wire::response::{DeferredParts, EncodedResponse, UNCOUNTED_BYTES};
use crate::replica::Reader;

/// The field `keys` of `LeaseTimeToLiveResponse`.
const KEYS_FIELD: u32 = 5;
/// Keys up to this total length, about 1,000 typical keys, count as few.
const FEW_BYTES: usize = 64 << 10;
/// The first read keeps the encoded keys in parts of about this length.
const PART_BYTES: usize = 64 << 10;

/// The encoded length and the checksum of a list of keys.
#[derive(Debug, Default, PartialEq, Eq)]
struct Digest {
    len: usize,
    crc: u32,
}

impl Digest {
    fn add(&mut self, key: &Bytes) {
        self.len += field::encoded_len(KEYS_FIELD, key);
        self.crc = crc32c::crc32c_append(self.crc, key);
    }
}

/// Whether a lease has so few keys that the worker thread can read them itself. Most leases do.
pub(super) fn are_few(reader: &Reader, lease: i64) -> Result<bool, Fault> {
    let mut len = 0;
    reader.lease_keys(lease, Bytes::new(), |key| {
        len += field::encoded_len(KEYS_FIELD, key);
        if len <= FEW_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(len <= FEW_BYTES)
}

/// Adds the keys of a lease to `response`. May wait for the disk.
pub(super) fn append(
    response: EncodedResponse,
    reader: Reader,
    lease: i64,
    caller: Caller,
    mut memory: Share,
) -> Result<EncodedResponse, Fault> {
    let mut all_keys = Digest::default();
    let mut longest = 0;
    let mut fits = true;
    let mut finished_parts = Vec::new();
    let mut part = BytesMut::new();
    reader.lease_keys(lease, Bytes::new(), |key| {
        all_keys.add(key);
        longest = longest.max(key.len());
        // Once the memory is exhausted, the remaining keys are only measured.
        if fits {
            fits = memory.grow_to(all_keys.len.saturating_sub(UNCOUNTED_BYTES));
        }
        if fits {
            field::encode(KEYS_FIELD, key, &mut part);
        }
        // Each part is copied to a buffer of its exact length, because a growing buffer takes up to
        // twice the memory.
        if part.len() >= PART_BYTES {
            finished_parts.push(Bytes::copy_from_slice(&part));
            part.clear();
        }
        ControlFlow::Continue(())
    })?;
    if fits {
        finished_parts.push(part.freeze());
        let first_part = finished_parts.remove(0);
        return Ok(EncodedResponse {
            body: first_part,
            rest: finished_parts,
            memory: Some(memory),
            ..response
        });
    }
    // The keys that were collected are discarded, and all keys are read again.
    let len = all_keys.len;
    let mut second_read =
        SecondRead { reader, lease, caller, from: Bytes::new(), sent: Digest::default(), all_keys };
    let later = DeferredParts {
        len,
        longest,
        next: Box::new(move |wanted_len| second_read.read(wanted_len)),
    };
    let empty_share = memory.empty_like();
    Ok(EncodedResponse { later: Some(later), memory: Some(empty_share), ..response })
}

/// The second read of the keys.
struct SecondRead {
    reader: Reader,
    lease: i64,
    caller: Caller,
    /// The key at which the next part begins.
    from: Bytes,
    /// What this read has returned so far.
    sent: Digest,
    /// What the first read has found.
    all_keys: Digest,
}

impl SecondRead {
    /// Returns about `wanted_len` bytes of the next keys, encoded, or `None` at the end.
    fn read(&mut self, wanted_len: usize) -> Result<Option<Bytes>, Status> {
        if self.sent == self.all_keys {
            return Ok(None);
        }
        let mut part = BytesMut::new();
        let mut last = Bytes::new();
        let read = self.reader.lease_keys(self.lease, self.from.clone(), |key| {
            self.sent.add(key);
            field::encode(KEYS_FIELD, key, &mut part);
            last = key.clone();
            let has_space = part.len() < wanted_len && self.sent.len < self.all_keys.len;
            if has_space { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        read.map_err(|fault| status::fault(&fault))?;
        // Check the rights again: this part may contain keys that were attached after the call was
        // authorized.
        let checked =
            self.reader.check_rights(&self.caller, &Need::Lease(Access::Read, self.lease));
        checked.map_err(|error| status::unreadable(&error))?;
        let is_complete = self.sent.len >= self.all_keys.len;
        if part.is_empty() || (is_complete && self.sent != self.all_keys) {
            return Err(status::LEASE_KEYS_CHANGED.into());
        }
        self.from = successor(&last);
        Ok(Some(Bytes::copy_from_slice(&part)))
    }
}
