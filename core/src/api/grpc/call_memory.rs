//! Charges the memory of a call to a budget, and refuses the call if it does not fit.
//!
//! A call is normally charged to its client's share of the member's memory budget. A *client* is a
//! user, a certificate or an address, together with all its connections.
//!
//! While auth is on, a call without a valid user is charged to its connection instead, under the
//! much smaller budget for unauthenticated callers. Such a connection is called *limited* until one
//! of its calls names a valid user.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Version};
use metastore_domain::auth::Caller;
use metastore_domain::rejection::AuthError;
use metastore_messages::rpcs::{Class, Kind, Right};

use crate::api::auth::Remote;
use crate::api::limits::{CALL_BYTES, Charge, ConnectionMemory, MemoryKind, Share, guarded};
use crate::api::status::{self, StaticStatus};
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;

/// The fixed charge of an unauthenticated call: [`CALL_BYTES`] with a margin, because the caller is
/// not trusted.
const UNAUTHENTICATED_CALL_BYTES: usize = CALL_BYTES + (2 << 10);
/// A message of up to this length is covered by [`CALL_BYTES`], and is not charged separately.
pub(super) const INCLUDED_BYTES: usize = 1 << 10;
/// The memory of a header's entry in the header map, besides its name and value.
const HEADER_BYTES: usize = 128;
/// A call's metadata, which consists of its URI and its headers, counts as short up to this size.
const SHORT_METADATA_MAX: usize = 4 << 10;
/// The overhead that is charged for a queued response, in addition to its bytes.
const RESPONSE_BYTES: usize = 512;
/// The longest compressed message of an unauthenticated caller, before and after its expansion.
/// Expansion takes processor time, and a login needs far less.
const UNAUTHENTICATED_GZIP_MAX: usize = 64 << 10;
/// The most calls of one client that may be open on one connection.
const OPEN_CALLS_MAX: u64 = 1 << 16;
/// This many open calls of each connection may exceed their client's share. Thousands of programs
/// can count as one client, for example if they log in as the same user.
const FIRST_CALLS: u64 = 4;
/// The lengths of the response frames that keep their call charged until they are sent. Shorter
/// frames are counted in `server/net/traffic.rs`, and longer frames carry their own charge.
const FRAME_LENS_CHARGED_TO_CALL: Range<usize> = INCLUDED_BYTES..CALL_BYTES;

/// The memory of a call. It is free again when the request and the response have both ended.
#[derive(Debug)]
pub struct CallMemory {
    account: Account,
    /// The error to return if a later charge of this call does not fit.
    pub refusal: StaticStatus,
}

#[derive(Debug)]
enum Account {
    Unauthenticated(Charge),
    Client { _share: Share },
}

/// The properties of a call that determine how it is charged to its client.
struct CallProfile {
    is_unary: bool,
    /// The call is a stream, or waits for a lock or an election.
    is_long_lived: bool,
    /// The RPC is in the class `Free`, which includes lease renewals, revocations and health
    /// checks.
    is_urgent: bool,
    metadata_bytes: usize,
}

impl CallProfile {
    fn of(call: &Call) -> Self {
        let rpc = call.record.rpc.definition;
        let is_unary = rpc.kind == Kind::Unary;
        Self {
            is_unary,
            is_long_lived: !is_unary || matches!(rpc.method, "Lock" | "Campaign"),
            is_urgent: rpc.class == Class::Free,
            metadata_bytes: metadata_bytes(&call.metadata),
        }
    }

    fn has_short_metadata(&self) -> bool {
        self.metadata_bytes <= SHORT_METADATA_MAX
    }

    /// The error for a charge that does not fit. The text of `TOO_MANY_STREAMS` tells the client to
    /// close some streams or to send less metadata.
    fn refusal(&self) -> StaticStatus {
        if self.is_unary && self.has_short_metadata() {
            status::TOO_MANY_REQUESTS
        } else {
            status::TOO_MANY_STREAMS
        }
    }

    /// Adds the call's memory to `share`, and returns whether it fits. `open_calls` is the number
    /// of open calls on its connection.
    fn try_charge(&self, share: &mut Share, open_calls: u64) -> bool {
        let bytes = CALL_BYTES + self.metadata_bytes;
        let may_exceed_client_share = open_calls <= FIRST_CALLS && self.has_short_metadata();
        if !may_exceed_client_share {
            share.grow(bytes)
        } else if self.is_long_lived && !self.is_urgent {
            // The limit on the streams of all clients still applies.
            share.grow_ignoring_holdings(bytes)
        } else {
            // Only the member's whole budget limits such a call.
            share.grow_essential(bytes)
        }
    }
}

impl CallMemory {
    /// Charges a new gRPC call, or returns the error with which it is refused.
    pub fn of_call(call: &mut Call) -> Result<Arc<Self>, StaticStatus> {
        if call.is_unauthenticated {
            let refusal = unauthenticated_refusal(call);
            let connection = Arc::clone(&call.remote().memory);
            return Self::unauthenticated(&connection, &mut call.metadata, refusal);
        }

        let open_calls = call.record.connection.open_calls();
        if open_calls > OPEN_CALLS_MAX {
            return Err(status::TOO_MANY_STREAMS);
        }
        let profile = CallProfile::of(call);
        let refusal = profile.refusal();
        let mut share = call.memory(if profile.is_long_lived {
            MemoryKind::Streams
        } else {
            MemoryKind::Calls
        });
        if !profile.try_charge(&mut share, open_calls) {
            return Err(refusal);
        }
        if profile.is_long_lived || !profile.has_short_metadata() {
            copy_out_of_read_buffer(&mut call.metadata);
        }
        Ok(Arc::new(Self { account: Account::Client { _share: share }, refusal }))
    }

    /// Charges a request that is not a [`Call`]: a plain HTTP request, or a gRPC request for an
    /// unknown method. Returns `None` for HTTP/1 on a connection that is not limited: the
    /// connection carries one request at a time, and its own charge covers that request.
    pub fn of_http_request(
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
        let share =
            context.admission.memory.share(MemoryKind::Calls, &remote.connection.client.memory);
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
        self.charge_if_limited(2 * bytes)
    }

    /// Charges the response to a received message in advance, because it may wait in the queue of a
    /// stream.
    pub fn charge_queued_response(&self) -> Result<(), StaticStatus> {
        self.charge_if_limited(RESPONSE_BYTES)
    }

    fn charge_if_limited(&self, bytes: usize) -> Result<(), StaticStatus> {
        let fits = self.limited_charge().is_none_or(|charge| charge.try_add(bytes));
        if fits { Ok(()) } else { Err(self.refusal) }
    }

    /// The lower limit that applies to compressed messages while the connection is limited.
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
        if FRAME_LENS_CHARGED_TO_CALL.contains(&bytes.len()) {
            guarded(bytes, Arc::clone(self))
        } else {
            bytes
        }
    }
}

/// The error for a call without a valid user that exceeds its budget. A caller with a token gets
/// `InvalidToken` if the RPC requires a login, because that error makes a client log in again and
/// repeat the call.
fn unauthenticated_refusal(call: &Call) -> StaticStatus {
    let requires_login = !matches!(call.record.rpc.definition.right, Right::Open);
    if has_sent_token(call) && requires_login {
        status::auth(AuthError::InvalidToken)
    } else {
        status::TOO_MUCH_UNAUTHENTICATED
    }
}

/// Whether the call carries a token, be it valid or not.
fn has_sent_token(call: &Call) -> bool {
    // Only an invalid token leaves a call without a caller.
    let Some(caller) = call.caller() else { return true };
    // A user whom a certificate identifies has no `issued_at`.
    matches!(caller, Caller::User { issued_at: Some(_), .. })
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
