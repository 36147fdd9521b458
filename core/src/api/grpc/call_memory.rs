//! Charges the memory of a call: to its client, or to its connection if it has no user.

use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Version};
use metastore_domain::auth::Caller;
use metastore_domain::rejection::AuthError;
use metastore_messages::rpcs::{Class, Kind, Right};

use crate::api::auth::Remote;
use crate::api::limits::{CALL_BYTES, Charge, ConnectionMemory, Held, Share, guarded};
use crate::api::status::{self, StaticStatus};
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;

/// The same as [`CALL_BYTES`], with a margin for callers that cannot be trusted.
const UNAUTHENTICATED_CALL_BYTES: usize = 7 << 10;
/// A message of up to this length is part of [`CALL_BYTES`].
pub(super) const INCLUDED_BYTES: usize = 1 << 10;
/// The entry of a header in its map.
const HEADER_BYTES: usize = 128;
/// A unary call with more metadata than this gets a copy of it.
const ORDINARY_METADATA_MAX: usize = 4 << 10;
/// A response that waits in a queue, besides its bytes.
const RESPONSE_BYTES: usize = 512;
/// The longest compressed message of an unauthenticated caller, before and after its expansion.
/// Expansion takes processor time, and a login needs far less.
const UNAUTHENTICATED_GZIP_MAX: usize = 64 << 10;
/// Calls of one client that may be open on one connection.
const OPEN_CALLS_MAX: u64 = 1 << 16;
/// This many calls of each connection are exempt from their client's share, because thousands of
/// programs can count as one client.
const FIRST_CALLS: u64 = 4;

/// The memory of a call. It is free again when the request and the response have both ended.
#[derive(Debug)]
pub struct CallMemory {
    account: Account,
    /// The error for a call that exceeds its budget.
    pub refusal: StaticStatus,
}

#[derive(Debug)]
enum Account {
    Unauthenticated(Charge),
    Client { _share: Share },
}

impl CallMemory {
    pub fn of_call(call: &mut Call) -> Result<Arc<Self>, StaticStatus> {
        let rpc = call.record.rpc.rpc;
        if call.is_unauthenticated {
            // With this error a client logs in again, and repeats the call.
            let has_token = match call.caller() {
                Some(Caller::User { issued_at, .. }) => issued_at.is_some(),
                Some(_) => false,
                // The call's token is invalid.
                None => true,
            };
            let refusal = if has_token && !matches!(rpc.right, Right::Open) {
                status::auth(AuthError::InvalidToken)
            } else {
                status::TOO_MUCH_UNAUTHENTICATED
            };
            let connection = Arc::clone(&call.remote().memory);
            return Self::unauthenticated(&connection, &mut call.metadata, refusal);
        }

        let open_calls = call.record.connection.open_calls();
        if open_calls > OPEN_CALLS_MAX {
            return Err(status::TOO_MANY_STREAMS);
        }
        let is_unary = rpc.kind == Kind::Unary;
        let is_long_lived = !is_unary || matches!(rpc.method, "Lock" | "Campaign");
        let metadata_len = metadata_bytes(&call.metadata);
        let is_ordinary = metadata_len <= ORDINARY_METADATA_MAX;
        let refusal = if is_unary && is_ordinary {
            status::TOO_MANY_REQUESTS
        } else {
            status::TOO_MANY_STREAMS
        };

        let mut share = call.memory(if is_long_lived { Held::Streams } else { Held::Calls });
        let bytes = CALL_BYTES + metadata_len;
        let is_first = is_ordinary && open_calls <= FIRST_CALLS;
        // The class `Free` contains renewals, revocations and health checks.
        let is_urgent = is_ordinary && rpc.class == Class::Free;
        let fits = if is_first && (is_urgent || !is_long_lived) {
            share.grow_essential(bytes)
        } else if is_first {
            share.grow_beyond_share(bytes)
        } else {
            share.grow(bytes)
        };
        if !fits {
            return Err(refusal);
        }
        if is_long_lived || !is_ordinary {
            detach(&mut call.metadata);
        }
        Ok(Arc::new(Self { account: Account::Client { _share: share }, refusal }))
    }

    /// For a request that has no caller yet, or never gets one. `None`: it is the only request of
    /// its connection, and part of that connection's memory.
    pub fn of_request(
        context: &Context,
        remote: &Remote,
        head: &mut Parts,
    ) -> Result<Option<Arc<Self>>, StaticStatus> {
        if remote.memory.is_limited() {
            return Self::unauthenticated(&remote.memory, head, status::TOO_MUCH_UNAUTHENTICATED)
                .map(Some);
        }
        if head.version != Version::HTTP_2 {
            return Ok(None);
        }
        let refusal = status::TOO_MANY_REQUESTS;
        let share = context.admission.memory.share(Held::Calls, &remote.connection.client.memory);
        let share = share.take(CALL_BYTES + metadata_bytes(head)).ok_or(refusal)?;
        Ok(Some(Arc::new(Self { account: Account::Client { _share: share }, refusal })))
    }

    fn unauthenticated(
        connection: &Arc<ConnectionMemory>,
        head: &mut Parts,
        refusal: StaticStatus,
    ) -> Result<Arc<Self>, StaticStatus> {
        let charge = connection.charge();
        if !charge.grow(UNAUTHENTICATED_CALL_BYTES + metadata_bytes(head)) {
            return Err(refusal);
        }
        detach(head);
        Ok(Arc::new(Self { account: Account::Unauthenticated(charge), refusal }))
    }

    /// The charge, until the connection has a user. The call's own token may turn out to be valid
    /// once this member has applied the login.
    fn limited(&self) -> Option<&Charge> {
        match &self.account {
            Account::Unauthenticated(charge) if charge.connection.is_limited() => Some(charge),
            Account::Unauthenticated(_) | Account::Client { .. } => None,
        }
    }

    pub fn is_limited(&self) -> bool {
        self.limited().is_some()
    }

    /// Charges bytes of the request until the call ends. They count twice, because the handler may
    /// keep a decoded copy.
    pub fn received(&self, bytes: usize) -> Result<(), StaticStatus> {
        let fits = self.limited().is_none_or(|charge| charge.grow(2 * bytes));
        if fits { Ok(()) } else { Err(self.refusal) }
    }

    /// Charges the response to a message in advance: it may wait in the queue of a stream.
    pub fn received_message(&self) -> Result<(), StaticStatus> {
        // `received` counts its bytes twice.
        self.received(RESPONSE_BYTES / 2)
    }

    /// A limit for compressed messages that is lower than the limit for all messages.
    pub fn gzip_limit(&self) -> Option<usize> {
        self.is_limited().then_some(UNAUTHENTICATED_GZIP_MAX)
    }

    /// Keeps the call charged until the connection has sent these bytes of its response.
    pub fn sending(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        if let Some(call) = self.limited() {
            let charge = call.connection.charge();
            charge.add(RESPONSE_BYTES + bytes.len());
            return guarded(bytes, charge);
        }
        // Shorter frames count in `server/net/traffic.rs`, and longer ones have their own share.
        let is_uncharged = (INCLUDED_BYTES..CALL_BYTES).contains(&bytes.len());
        if is_uncharged { guarded(bytes, Arc::clone(self)) } else { bytes }
    }
}

fn metadata_bytes(head: &Parts) -> usize {
    let authority = head.uri.authority().map_or(0, |it| it.as_str().len());
    let path = head.uri.path_and_query().map_or(0, |it| it.as_str().len());
    let scheme = head.uri.scheme_str().map_or(0, str::len);
    let headers = head.headers.iter();
    let headers = headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    head.method.as_str().len() + scheme + authority + path + headers.sum::<usize>()
}

/// Copies the metadata. A slice of the connection's read buffer would keep all of that in memory.
fn detach(head: &mut Parts) {
    for value in head.headers.values_mut() {
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = copy;
        }
    }
    let mut uri = head.uri.clone().into_parts();
    uri.authority = uri.authority.map(|it| it.as_str().parse().unwrap_or(it));
    uri.path_and_query = uri.path_and_query.map(|it| it.as_str().parse().unwrap_or(it));
    if let Ok(copy) = uri.try_into() {
        head.uri = copy;
    }
}
