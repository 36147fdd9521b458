//! Charges the memory of a call to a budget, and refuses the call if it does not fit.
//!
//! A call is normally charged to its client's share of the member's memory budget. While auth is
//! on, a call without a valid user is charged to its connection instead, under the much smaller
//! budget for unauthenticated callers. Such a connection is called *limited* until one of its calls
//! names a valid user.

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

/// The fixed charge of an unauthenticated call: [`CALL_BYTES`] with a margin, because the caller is
/// not trusted.
const UNAUTHENTICATED_CALL_BYTES: usize = 7 << 10;
/// A message of up to this length is covered by [`CALL_BYTES`], and is not charged separately.
pub(super) const INCLUDED_BYTES: usize = 1 << 10;
/// The memory of a header's entry in the header map, besides its name and value.
const HEADER_BYTES: usize = 128;
/// A call with more metadata than this gets no preference when memory is short, and its metadata is
/// copied out of the read buffer.
const ORDINARY_METADATA_MAX: usize = 4 << 10;
/// The overhead that is charged for a queued response, in addition to its bytes.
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
    /// Charges a new call, or returns the error with which it is refused.
    pub fn of_call(call: &mut Call) -> Result<Arc<Self>, StaticStatus> {
        if call.is_unauthenticated {
            let refusal = unauthenticated_refusal(call);
            let connection = Arc::clone(&call.remote().memory);
            return Self::unauthenticated(&connection, &mut call.metadata, refusal);
        }

        let rpc = call.record.rpc.rpc;
        let open_calls = call.record.connection.open_calls();
        if open_calls > OPEN_CALLS_MAX {
            return Err(status::TOO_MANY_STREAMS);
        }
        let is_unary = rpc.kind == Kind::Unary;
        let is_long_lived = !is_unary || matches!(rpc.method, "Lock" | "Campaign");
        let metadata_len = metadata_bytes(&call.metadata);
        let has_short_metadata = metadata_len <= ORDINARY_METADATA_MAX;
        let refusal = if is_unary && has_short_metadata {
            status::TOO_MANY_REQUESTS
        } else {
            status::TOO_MANY_STREAMS
        };

        let mut share = call.memory(if is_long_lived { Held::Streams } else { Held::Calls });
        let bytes = CALL_BYTES + metadata_len;
        let is_among_first = has_short_metadata && open_calls <= FIRST_CALLS;
        // The class `Free` includes lease renewals, revocations and health checks.
        let is_urgent = has_short_metadata && rpc.class == Class::Free;
        // The first calls of a connection may exceed their client's share. If they are urgent or
        // short-lived, they may also exceed the cap on all calls or streams.
        let fits = if is_among_first && (is_urgent || !is_long_lived) {
            share.grow_essential(bytes)
        } else if is_among_first {
            share.grow_ignoring_holdings(bytes)
        } else {
            share.grow(bytes)
        };
        if !fits {
            return Err(refusal);
        }
        if is_long_lived || !has_short_metadata {
            copy_out_of_read_buffer(&mut call.metadata);
        }
        Ok(Arc::new(Self { account: Account::Client { _share: share }, refusal }))
    }

    /// Charges a request whose caller is not known yet, or that never has one. Returns `None` for
    /// HTTP/1 on a connection that is not limited: the connection carries one request at a time,
    /// and its own charge covers that request.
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
        let share = share.try_with_bytes(CALL_BYTES + metadata_bytes(head)).ok_or(refusal)?;
        Ok(Some(Arc::new(Self { account: Account::Client { _share: share }, refusal })))
    }

    fn unauthenticated(
        connection: &Arc<ConnectionMemory>,
        head: &mut Parts,
        refusal: StaticStatus,
    ) -> Result<Arc<Self>, StaticStatus> {
        let charge = connection.charge();
        if !charge.try_add(UNAUTHENTICATED_CALL_BYTES + metadata_bytes(head)) {
            return Err(refusal);
        }
        copy_out_of_read_buffer(head);
        Ok(Arc::new(Self { account: Account::Unauthenticated(charge), refusal }))
    }

    /// Returns the call's charge while its connection is limited. That can end during the call,
    /// because the call's token may turn out to be valid once this member has applied the login.
    fn limited_charge(&self) -> Option<&Charge> {
        match &self.account {
            Account::Unauthenticated(charge) if charge.connection.is_limited() => Some(charge),
            Account::Unauthenticated(_) | Account::Client { .. } => None,
        }
    }

    pub fn is_limited(&self) -> bool {
        self.limited_charge().is_some()
    }

    /// Charges received bytes until the call ends, if the connection is limited. They count twice,
    /// because the handler may keep a decoded copy.
    pub fn charge_received(&self, bytes: usize) -> Result<(), StaticStatus> {
        let fits = self.limited_charge().is_none_or(|charge| charge.try_add(2 * bytes));
        if fits { Ok(()) } else { Err(self.refusal) }
    }

    /// Charges the response to a received message in advance, because it may wait in the queue of a
    /// stream.
    pub fn charge_queued_response(&self) -> Result<(), StaticStatus> {
        // `charge_received` counts its bytes twice.
        self.charge_received(RESPONSE_BYTES / 2)
    }

    /// A limit for compressed messages that is lower than the limit for all messages.
    pub fn gzip_limit(&self) -> Option<usize> {
        self.is_limited().then_some(UNAUTHENTICATED_GZIP_MAX)
    }

    /// Keeps the call charged until the connection has sent these bytes of its response.
    pub fn charge_until_sent(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        if let Some(call_charge) = self.limited_charge() {
            let charge = call_charge.connection.charge();
            charge.add(RESPONSE_BYTES + bytes.len());
            return guarded(bytes, charge);
        }
        // Shorter frames are counted in `server/net/traffic.rs`, and longer frames carry their own
        // charge.
        let is_uncharged = (INCLUDED_BYTES..CALL_BYTES).contains(&bytes.len());
        if is_uncharged { guarded(bytes, Arc::clone(self)) } else { bytes }
    }
}

/// The error for a call without a valid user that exceeds its budget. A caller with a token gets
/// `InvalidToken` if the RPC requires a login, because that error makes a client log in again and
/// repeat the call.
fn unauthenticated_refusal(call: &Call) -> StaticStatus {
    let has_token = match call.caller() {
        Some(Caller::User { issued_at, .. }) => issued_at.is_some(),
        Some(_) => false,
        // The call's token is invalid.
        None => true,
    };
    if has_token && !matches!(call.record.rpc.rpc.right, Right::Open) {
        status::auth(AuthError::InvalidToken)
    } else {
        status::TOO_MUCH_UNAUTHENTICATED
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

/// Replaces the headers and the URI with copies. They are slices of the connection's read buffer,
/// and would keep that whole buffer in memory.
fn copy_out_of_read_buffer(head: &mut Parts) {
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
