//! The state of one client connection ([`Remote`]), and the identification of each of its calls by
//! a token or by the client's certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::{HeaderMap, HeaderName, header};
use metastore_domain::Fault;
use metastore_domain::auth::{Caller, Tables};
use metastore_domain::command::TokenHash;
use parking_lot::Mutex;

use super::authenticator::{Authenticator, Verified};
use crate::api::limits::{Budget, ClientName, Connection, ConnectionMemory, Rates};
use crate::replica::Reader;

static TOKEN: HeaderName = HeaderName::from_static("token");
/// The header that a JSON gateway in front of the member sets. The certificate of such a call
/// belongs to the gateway, so it does not identify the caller.
pub(crate) static FROM_GATEWAY: HeaderName = HeaderName::from_static("grpcgateway-accept");

/// A connection with a fragile watch (see [`Remote::has_fragile_watch`]) is not reset until it has
/// stalled for this long. A frozen client keeps its connection for up to this time in any case,
/// until a ping times out.
const FRAGILE_STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// What a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serves {
    Everything,
    Grpc,
    Http,
    /// Metrics and health.
    Metrics,
}

impl Serves {
    pub fn allows_grpc(self) -> bool {
        matches!(self, Self::Everything | Self::Grpc)
    }

    /// Whether the listener serves a plain HTTP request for `path`.
    pub fn allows_http(self, path: &str) -> bool {
        match self {
            Self::Everything | Self::Http => true,
            Self::Grpc => false,
            Self::Metrics => {
                let root = path.split('/').nth(1).unwrap_or_default();
                ["metrics", "health", "livez", "readyz"].contains(&root)
            }
        }
    }
}

/// The state of one client's network connection.
///
/// A [`Connection`], in contrast, stands for the calls of one identity on that network connection,
/// and carries their rate limits. There is one for the calls without a token, and one for the user
/// of the cached token.
pub struct Remote {
    /// What the listener of this connection serves.
    pub serves: Serves,
    /// The identity of calls without a token.
    tokenless_caller: Caller,
    /// The rate limits for calls without a token. The client is identified by its certificate, or
    /// else by its address.
    pub connection: Arc<Connection>,
    pub has_tls: bool,
    /// The client is on another host, and has not presented the certificate that it needs while
    /// this member is a standby without users (`server/standby/access.rs`).
    pub lacks_certificate: bool,
    /// The connection was accepted although the limit of connections was reached. It serves only
    /// one request for metrics or health.
    pub is_beyond_limit: bool,
    /// The memory that is charged to the connection until a valid user has called on it.
    pub memory: Arc<ConnectionMemory>,
    /// The connection has created a watch, so it may be holding memory for events.
    pub has_watch: AtomicBool,
    /// The connection has a watch that would miss events if it were reset. That is the case if the
    /// header of a response may state a revision whose events are not sent yet, and the client
    /// resumes a broken watch after the revision of the last header.
    pub has_fragile_watch: AtomicBool,
    /// Caches the newest valid token. Most connections use only one token, so most calls need no
    /// verification.
    cached_token: Mutex<Option<CachedToken>>,
}

/// A valid token, with the result of its verification and the rate limits of its user.
struct CachedToken {
    token: Box<[u8]>,
    verified: Verified,
    connection: Arc<Connection>,
}

/// The identity that a call has presented.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// `None` if the call's token is invalid.
    pub caller: Option<Caller>,
    /// The hash of the call's token, if that is a simple token rather than a JWT.
    pub token_hash: Option<TokenHash>,
    /// The call has a token, which was not verified because auth is disabled.
    pub has_unverified_token: bool,
    /// When the call's JWT expires, in seconds since the epoch.
    pub expires_s: Option<i64>,
}

impl std::fmt::Debug for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Remote({})", self.connection.address)
    }
}

impl Remote {
    /// `common_name` comes from the client's verified certificate, if certificates identify users.
    pub fn new(
        rates: &Rates,
        address: SocketAddr,
        common_name: Option<Arc<str>>,
        memory: Arc<ConnectionMemory>,
    ) -> Self {
        let (caller, connection) = match common_name.filter(|name| !name.is_empty()) {
            Some(name) => (
                Caller::User { name: Arc::clone(&name), issued_at: None },
                rates.connect_as(ClientName::Certificate(name), address),
            ),
            None => (Caller::Anonymous, rates.connect(address)),
        };
        let connection = Arc::new(connection);
        Self {
            serves: Serves::Everything,
            tokenless_caller: caller,
            connection,
            has_tls: false,
            lacks_certificate: false,
            is_beyond_limit: false,
            memory,
            has_watch: AtomicBool::new(false),
            has_fragile_watch: AtomicBool::new(false),
            cached_token: Mutex::default(),
        }
    }

    /// Whether the connection, or one of its streams, must be reset because other calls need the
    /// memory that it holds. The caller has found that the client has not read for the time
    /// `stalled`.
    pub fn must_be_reset(&self, budget: &Budget, stalled: Duration) -> bool {
        let cached_token = self.cached_token.lock();
        let connection = cached_token.as_ref().map_or(&self.connection, |it| &it.connection);
        if stalled < FRAGILE_STALL_TIMEOUT && self.has_fragile_watch.load(Ordering::Relaxed) {
            return false;
        }
        let has_watch = self.has_watch.load(Ordering::Relaxed);
        budget.needs_memory_of(&connection.client.memory, has_watch)
    }

    /// Restricts the connection to what its listener serves.
    pub fn restricted_to(self, serves: Serves) -> Self {
        Self { serves, ..self }
    }

    /// Returns whether `caller` is an existing user whose token is still valid. If so, this
    /// connection stops counting against the memory budget for unauthenticated callers.
    pub fn recognize_user(&self, caller: Option<&Caller>, tables: &Tables) -> bool {
        let is_user = caller.is_some_and(|caller| {
            matches!(caller, Caller::User { name, .. } if tables.user(name).is_some())
                && !tables.is_outdated(caller)
        });
        if is_user {
            self.memory.note_user();
        }
        is_user
    }

    /// Applies [`Self::recognize_user`] to the user of the certificate, who is known before the
    /// first call.
    pub fn note_certificate(&self, tables: &Tables) {
        self.recognize_user(Some(&self.tokenless_caller), tables);
    }

    /// Returns the credentials of a call, and the connection whose rate limits apply to it. A token
    /// takes precedence over the certificate.
    pub fn identify(
        &self,
        metadata: &HeaderMap,
        authenticator: &Authenticator,
        reader: &Reader,
        rates: &Rates,
    ) -> Result<(Credentials, Arc<Connection>), Fault> {
        let Some(token) = presented_token(metadata) else {
            return Ok((self.credentials_without_token(metadata), Arc::clone(&self.connection)));
        };
        if !reader.status.auth().is_enabled() {
            let credentials = Credentials {
                has_unverified_token: true,
                ..self.credentials_without_token(metadata)
            };
            return Ok((credentials, Arc::clone(&self.connection)));
        }

        let mut cached_token = self.cached_token.lock();
        // The comparison takes constant time, because a proxy sends the tokens of several clients
        // on one connection.
        if let Some(known) = &*cached_token
            && verify_slices_are_equal(&known.token, token).is_ok()
            && authenticator.is_fresh(&known.verified)
        {
            return Ok(known.identity());
        }

        let Some(verified) = authenticator.verify(token, reader)? else {
            let invalid = Credentials {
                caller: None,
                token_hash: None,
                has_unverified_token: false,
                expires_s: None,
            };
            return Ok((invalid, Arc::clone(&self.connection)));
        };
        let connection = match &verified.caller {
            Caller::User { name, .. } => Arc::new(
                rates.connect_as(ClientName::User(Arc::clone(name)), self.connection.address),
            ),
            Caller::Anonymous | Caller::Member => Arc::clone(&self.connection),
        };
        let cached = cached_token.insert(CachedToken { token: token.into(), verified, connection });
        Ok(cached.identity())
    }

    /// Returns the credentials of the certificate's user, or else those of an anonymous caller.
    fn credentials_without_token(&self, metadata: &HeaderMap) -> Credentials {
        let uses_certificate =
            self.tokenless_caller != Caller::Anonymous && !metadata.contains_key(&FROM_GATEWAY);
        let caller =
            if uses_certificate { self.tokenless_caller.clone() } else { Caller::Anonymous };
        Credentials {
            caller: Some(caller),
            token_hash: None,
            has_unverified_token: false,
            expires_s: None,
        }
    }
}

impl CachedToken {
    fn identity(&self) -> (Credentials, Arc<Connection>) {
        let caller = Some(self.verified.caller.clone());
        let token_hash = self.verified.hash;
        let expires_s = self.verified.expires_s;
        let credentials =
            Credentials { caller, token_hash, has_unverified_token: false, expires_s };
        (credentials, Arc::clone(&self.connection))
    }
}

fn presented_token(metadata: &HeaderMap) -> Option<&[u8]> {
    let value = metadata.get(&TOKEN).or_else(|| metadata.get(header::AUTHORIZATION))?.as_bytes();
    Some(value.strip_prefix(b"Bearer ").unwrap_or(value))
}
