//! What all workers share to tell who calls.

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
    /// `None`: tokens are simple.
    pub jwt: Option<Jwt>,
    pub in_use: InUse,
    /// Counts the reports of tokens in use. A connection verifies its token once between two.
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

    /// `None`: the token is invalid, or this member has not applied it yet.
    pub(super) fn verify(&self, token: &[u8], reader: &Reader) -> Result<Option<Verified>, Fault> {
        let period = self.period.load(Ordering::Acquire);
        if let Some(jwt) = &self.jwt {
            // The revision 0 would pass for a certificate, which no new password ends.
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

    /// Whether the token need not be verified again. A new password ends it regardless: that is
    /// checked with the rights.
    pub(super) fn is_fresh(&self, verified: &Verified) -> bool {
        verified.period == self.period.load(Ordering::Acquire)
            && verified.expires_s.is_none_or(|at| clock::unix_ms() / 1000 < at)
    }

    /// Begins the next period. Returns the simple tokens that were used in the last one.
    pub fn next_period(&self) -> Vec<TokenHash> {
        self.period.fetch_add(1, Ordering::AcqRel);
        self.in_use.take()
    }

    /// The error as etcd has it: there an outdated simple token does not exist any more.
    pub fn explain(&self, error: AuthError) -> AuthError {
        match error {
            AuthError::OldRevision if self.jwt.is_none() => AuthError::InvalidToken,
            error => error,
        }
    }
}
