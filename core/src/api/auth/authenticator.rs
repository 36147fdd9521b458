//! The state that all worker threads share to verify passwords and tokens.
//!
//! Tokens are either JWTs, or *simple tokens*: random text whose hash is replicated. A simple token
//! expires when it is not used, so once in each *period* this member reports the tokens that it has
//! seen.

use std::sync::atomic::{AtomicU64, Ordering};

use metastore_domain::Fault;
use metastore_domain::auth::Caller;
use metastore_domain::command::TokenHash;
use metastore_domain::rejection::AuthError;
use metastore_settings::{AuthSettings, ConfigError};

use super::jwt::Jwt;
use super::passwords::Passwords;
use super::simple::{self, InUse};
use crate::clock;
use crate::replica::Reader;

#[derive(Debug)]
pub struct Authenticator {
    pub passwords: Passwords,
    /// `None` if the cluster issues simple tokens instead of JWTs.
    pub jwt: Option<Jwt>,
    pub in_use: InUse,
    /// The number of the current period. A connection verifies its token once in each period.
    period: AtomicU64,
}

/// A token that was valid when it was verified.
#[derive(Debug, Clone)]
pub(super) struct Verified {
    pub caller: Caller,
    /// Only a simple token has a hash.
    pub hash: Option<TokenHash>,
    /// When a JWT expires, in seconds since the epoch.
    pub expires_s: Option<i64>,
    /// The period in which the token was verified.
    period: u64,
}

impl Authenticator {
    pub fn new(settings: &AuthSettings) -> Result<Self, ConfigError> {
        Ok(Self {
            passwords: Passwords::new(settings.bcrypt_cost),
            jwt: settings.jwt.as_ref().map(Jwt::load).transpose()?,
            in_use: InUse::default(),
            period: AtomicU64::new(0),
        })
    }

    /// Verifies a token, and notes the use of a simple token. Returns `None` if the token is
    /// invalid, or if this member has not yet applied the entry that issued it.
    pub(super) fn verify(&self, token: &[u8], reader: &Reader) -> Result<Option<Verified>, Fault> {
        let period = self.period.load(Ordering::Acquire);
        if let Some(jwt) = &self.jwt {
            // A JWT with the auth revision 0 is refused. A caller with that revision counts as
            // identified by a client certificate, so a change of password would not invalidate the
            // token.
            let claims = jwt.verify(token, clock::unix_ms() / 1000).filter(|it| it.revision > 0);
            return Ok(claims.map(|claims| {
                let caller = Caller::client(&claims.user, claims.revision);
                Verified { caller, hash: None, expires_s: claims.expires_s, period }
            }));
        }
        let Some(hash) = simple::hash(token) else { return Ok(None) };
        let Some(stored) = reader.token(&hash)? else { return Ok(None) };
        if stored.is_ended() {
            return Ok(None);
        }
        self.in_use.note(hash);
        Ok(Some(Verified { caller: stored.caller(), hash: Some(hash), expires_s: None, period }))
    }

    /// Whether an earlier verification still holds: it is from this period, and the token has not
    /// expired. A change of password is detected separately, when the caller's rights are checked.
    pub(super) fn is_fresh(&self, verified: &Verified) -> bool {
        verified.period == self.period.load(Ordering::Acquire)
            && verified.expires_s.is_none_or(|at| clock::unix_ms() / 1000 < at)
    }

    /// Begins the next period. Returns the simple tokens that were used in the last one.
    pub fn begin_next_period(&self) -> Vec<TokenHash> {
        self.period.fetch_add(1, Ordering::AcqRel);
        self.in_use.take()
    }

    /// Translates an error to the one that etcd returns. etcd deletes outdated simple tokens, so it
    /// reports them as invalid.
    pub fn explain(&self, error: AuthError) -> AuthError {
        match error {
            AuthError::OldRevision if self.jwt.is_none() => AuthError::InvalidToken,
            error => error,
        }
    }
}
