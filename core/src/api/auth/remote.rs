//! The other end of a client connection, and the identity of each of its calls.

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
/// A JSON gateway in front of the member sets it. The certificate is then the gateway's.
pub(crate) static FROM_GATEWAY: HeaderName = HeaderName::from_static("grpcgateway-accept");

/// A frozen client keeps its connection for up to this time in any case, until a ping times out.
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
    pub fn allows(self, is_grpc: bool, path: &str) -> bool {
        match self {
            Self::Everything => true,
            Self::Grpc => is_grpc,
            Self::Http => !is_grpc,
            Self::Metrics => {
                let root = path.split('/').nth(1).unwrap_or_default();
                !is_grpc && ["metrics", "health", "livez", "readyz"].contains(&root)
            }
        }
    }
}

pub struct Remote {
    /// What the listener of this connection serves.
    pub serves: Serves,
    /// The identity of calls without a token.
    caller: Caller,
    /// The limits of such calls: by the certificate, else by the address.
    pub connection: Arc<Connection>,
    pub has_tls: bool,
    /// It is beyond the limit of connections, and serves one request for metrics or health.
    pub is_beyond_limit: bool,
    /// What the connection holds without a user.
    pub memory: Arc<ConnectionMemory>,
    /// It has created a watch, so it may hold events.
    pub has_watch: AtomicBool,
    /// It has a watch whose client resumes after the last header, and whose headers may be ahead of
    /// its events. That client would miss events after a reset.
    pub has_fragile_watch: AtomicBool,
    /// The newest valid token. Most connections have only one, so most calls verify none.
    session: Mutex<Option<Session>>,
}

struct Session {
    token: Box<[u8]>,
    verified: Verified,
    connection: Arc<Connection>,
}

/// What a call has shown.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// `None`: its token is invalid.
    pub caller: Option<Caller>,
    /// The hash of its simple token.
    pub token: Option<TokenHash>,
    /// It has a token, which was not looked at because auth is off.
    pub has_unread_token: bool,
    /// When its JWT expires, in seconds since the epoch.
    pub expires_s: Option<i64>,
}

impl std::fmt::Debug for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Remote({})", self.connection.address)
    }
}

impl Remote {
    /// `common_name` is that of a verified certificate, if certificates name users.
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
            caller,
            connection,
            has_tls: false,
            is_beyond_limit: false,
            memory,
            has_watch: AtomicBool::new(false),
            has_fragile_watch: AtomicBool::new(false),
            session: Mutex::default(),
        }
    }

    /// Whether the connection, or one of its streams, is reset after a stall of this length.
    pub fn must_yield(&self, budget: &Budget, stalled: Duration) -> bool {
        let session = self.session.lock();
        let connection = session.as_ref().map_or(&self.connection, |session| &session.connection);
        if stalled < FRAGILE_STALL_TIMEOUT && self.has_fragile_watch.load(Ordering::Relaxed) {
            return false;
        }
        budget.needs_memory_of(&connection.client.memory, self.has_watch.load(Ordering::Relaxed))
    }

    pub fn served_only(self, serves: Serves) -> Self {
        Self { serves, ..self }
    }

    /// Returns whether `caller` is an existing user whose token has not ended. Its connection then
    /// leaves the budget of unauthenticated callers.
    pub fn note_caller(&self, caller: Option<&Caller>, tables: &Tables) -> bool {
        let is_user = caller.is_some_and(|caller| {
            matches!(caller, Caller::User { name, .. } if tables.user(name).is_some())
                && !tables.is_outdated(caller)
        });
        if is_user {
            self.memory.note_user();
        }
        is_user
    }

    /// A certificate names its user before the first call.
    pub fn note_certificate(&self, tables: &Tables) {
        self.note_caller(Some(&self.caller), tables);
    }

    /// The credentials of a call, and the connection under which its limits count. A token wins
    /// over the certificate.
    pub fn identify(
        &self,
        metadata: &HeaderMap,
        authenticator: &Authenticator,
        reader: &Reader,
        rates: &Rates,
    ) -> Result<(Credentials, Arc<Connection>), Fault> {
        let token = match token(metadata) {
            Some(token) if reader.status.auth().is_enabled() => token,
            unread => {
                let uses_certificate =
                    self.caller != Caller::Anonymous && !metadata.contains_key(&FROM_GATEWAY);
                let caller = if uses_certificate { self.caller.clone() } else { Caller::Anonymous };
                let credentials = Credentials {
                    caller: Some(caller),
                    token: None,
                    has_unread_token: unread.is_some(),
                    expires_s: None,
                };
                return Ok((credentials, Arc::clone(&self.connection)));
            }
        };

        let mut session = self.session.lock();
        // The comparison takes constant time, because a proxy sends the tokens of several clients
        // on one connection.
        if let Some(known) = &*session
            && verify_slices_are_equal(&known.token, token).is_ok()
            && authenticator.is_fresh(&known.verified)
        {
            return Ok(known.identity());
        }

        let Some(verified) = authenticator.verify(token, reader)? else {
            let invalid =
                Credentials { caller: None, token: None, has_unread_token: false, expires_s: None };
            return Ok((invalid, Arc::clone(&self.connection)));
        };
        let connection = match &verified.caller {
            Caller::User { name, .. } => Arc::new(
                rates.connect_as(ClientName::User(Arc::clone(name)), self.connection.address),
            ),
            Caller::Anonymous | Caller::Member => Arc::clone(&self.connection),
        };
        Ok(session.insert(Session { token: token.into(), verified, connection }).identity())
    }
}

impl Session {
    fn identity(&self) -> (Credentials, Arc<Connection>) {
        let caller = Some(self.verified.caller.clone());
        let token = self.verified.hash;
        let expires_s = self.verified.expires_s;
        let credentials = Credentials { caller, token, has_unread_token: false, expires_s };
        (credentials, Arc::clone(&self.connection))
    }
}

fn token(metadata: &HeaderMap) -> Option<&[u8]> {
    let value = metadata.get(&TOKEN).or_else(|| metadata.get(header::AUTHORIZATION))?.as_bytes();
    Some(value.strip_prefix(b"Bearer ").unwrap_or(value))
}
