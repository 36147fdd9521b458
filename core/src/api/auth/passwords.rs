//! Hashes new passwords, and verifies the passwords of logins.
//!
//! The logins of one user from one address are handled one at a time (`turns.rs`). Each first waits
//! for the throttle, which delays logins after repeated failures. Only then is it looked up in a
//! cache of recent successful logins. If it is not cached, it counts as a failure until bcrypt
//! proves the password right. As a result, neither parallel nor cancelled guesses avoid the
//! throttle, and identical successful logins cost only one hash.
//!
//! If an address repeats a wrong password, that is not a new guess. The login is refused without
//! being counted, so that a client with an outdated password does not lock out other clients. It
//! still waits for the throttle, or an attacker could test at full speed which passwords other
//! clients have tried.

use std::collections::HashSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use bcrypt::{HashParts, Version};
use bytes::Bytes;
use metastore_settings::PASSWORD_BYTES_MAX;
use parking_lot::Mutex;

use super::hashers::{BUSY, HashPurpose, Hashers, WAIT_MAX};
use super::throttle::{Caller, Origin, Throttle};
use super::turns::Turns;
use crate::api::limits::TooMany;

/// The range of costs that bcrypt supports.
const COST_MIN: u32 = 4;
const COST_MAX: u32 = 31;
/// A stored hash above this cost, and above the configured one, matches no password. A client may
/// store any hash, and one of cost 31 would hold a thread for days.
const STORED_COST_MAX: u32 = 16;
/// A login that the throttle would delay for longer is refused.
const DELAY_MAX: Duration = Duration::from_secs(3);
/// At least this many of the latest right logins are remembered, and at most twice as many. The
/// same applies to wrong ones.
const REMEMBERED: usize = 8192;

/// An attempt to log in. It does not implement `Debug`, so that the password cannot be logged.
pub struct Login {
    pub user: String,
    pub address: IpAddr,
    pub password: String,
    /// The user's stored hash, which is not necessarily well-formed. `None` if there is no such
    /// user.
    pub hash: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasswordError {
    /// A new password has more than the 72 bytes that bcrypt takes.
    TooLong,
    TooMany(TooMany),
}

/// Whether the bytes have the form of a bcrypt hash.
pub fn is_hash(bytes: &[u8]) -> bool {
    parsed(bytes).is_some()
}

/// The text of a hash, and its cost.
fn parsed(bytes: &[u8]) -> Option<(&str, u32)> {
    let text = str::from_utf8(bytes).ok()?;
    let cost = text.parse::<HashParts>().ok()?.get_cost();
    (COST_MIN..=COST_MAX).contains(&cost).then_some((text, cost))
}

pub struct Passwords {
    cost: u32,
    /// The key for the digests of logins. It is random, and never leaves the process.
    key: hmac::Key,
    hashers: Hashers,
    turns: Turns,
    throttle: Mutex<Throttle>,
    right_logins: Arc<Mutex<RecentLogins>>,
    /// These digests include the client's address. Otherwise a quick refusal would tell an attacker
    /// that another client has tried this password.
    wrong_logins: Arc<Mutex<RecentLogins>>,
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").field("cost", &self.cost).finish_non_exhaustive()
    }
}

/// What the throttle and the recent logins say about a login.
enum LoginStep {
    Wait(Duration),
    Accept,
    Refuse,
    /// The password must be hashed. A failure was counted for this host or network in advance.
    Hash(Origin),
}

impl Passwords {
    /// `cost` is the bcrypt cost of new hashes. No thread is started until the first hash is
    /// needed.
    pub fn new(cost: u32) -> Self {
        Self {
            cost: cost.clamp(COST_MIN, COST_MAX),
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            hashers: Hashers::default(),
            turns: Turns::default(),
            throttle: Mutex::default(),
            right_logins: Arc::default(),
            wrong_logins: Arc::default(),
        }
    }

    /// The hash of a new password, with a new salt. It begins with `$2a$`, as etcd's do.
    pub async fn hash(&self, password: String) -> Result<Bytes, PasswordError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(PasswordError::TooLong);
        }
        let cost = self.cost;
        let hash =
            self.hashers.run(HashPurpose::NewPassword, move || new_hash(&password, cost)).await;
        // A failure of bcrypt is reported like a lack of threads.
        hash.and_then(|hash| hash.ok_or(BUSY)).map_err(PasswordError::TooMany)
    }

    /// Whether the password is right. An unknown user takes as long as a wrong password. As in
    /// etcd, only the first 72 bytes count, so a longer password that etcd once accepted works.
    pub async fn verify(&self, login: Login) -> Result<bool, PasswordError> {
        self.verify_in_turn(login).await.map_err(PasswordError::TooMany)
    }

    /// Takes a login through the steps that the module comment describes.
    async fn verify_in_turn(&self, login: Login) -> Result<bool, TooMany> {
        let throttle_deadline = Instant::now() + DELAY_MAX;
        let Login { user, address, password, hash } = login;
        let caller = Caller { user: self.digest(&[user.as_bytes()]), address };
        // An empty hash matches nothing.
        let hash = hash.unwrap_or_default();
        let login_digest = self.digest(&[user.as_bytes(), hash.as_ref(), password.as_bytes()]);
        let digest_with_address = self.add_address(login_digest, address);

        let ticket = self.turns.enter(caller)?;
        let _turn = tokio::time::timeout(WAIT_MAX, ticket.turn.lock()).await.map_err(|_| BUSY)?;
        let origin = loop {
            let now = Instant::now();
            match self.decide_and_charge(caller, login_digest, digest_with_address, now) {
                LoginStep::Wait(delay) if now + delay > throttle_deadline => {
                    return Err(TooMany { again_after: delay });
                }
                LoginStep::Wait(delay) => tokio::time::sleep(delay).await,
                LoginStep::Accept => return Ok(true),
                LoginStep::Refuse => return Ok(false),
                LoginStep::Hash(origin) => break origin,
            }
        };

        let cost = self.cost;
        let right_logins = Arc::clone(&self.right_logins);
        let wrong_logins = Arc::clone(&self.wrong_logins);
        // The hashing thread caches the result itself, so a client that gives up waiting finds the
        // result at its next attempt. A job of the hashers returns an optional hash, so this one
        // returns the stored hash if the password matches it.
        let work = move || {
            if is_match(&password, &hash, cost) {
                right_logins.lock().insert(login_digest);
                Some(hash)
            } else {
                wrong_logins.lock().insert(digest_with_address);
                None
            }
        };
        let matching_hash = self.hashers.run(HashPurpose::Login(origin), work).await?;
        let is_right = matching_hash.is_some();
        if is_right {
            self.throttle.lock().refund(origin, caller.user, Instant::now());
        }
        Ok(is_right)
    }

    /// Decides what a login does next. `login_digest` identifies the user, the stored hash and
    /// the password, and `digest_with_address` also the address.
    ///
    /// A login that needs a hash is counted as a failure now, before the hash is computed. An
    /// attacker need not wait for the hash: not being accepted at once can already reveal that a
    /// guess is wrong.
    fn decide_and_charge(
        &self,
        caller: Caller,
        login_digest: u128,
        digest_with_address: u128,
        now: Instant,
    ) -> LoginStep {
        let mut throttle = self.throttle.lock();
        let delay = throttle.delay(caller, now);
        if !delay.is_zero() {
            return LoginStep::Wait(delay);
        }
        if self.right_logins.lock().touch(login_digest) {
            return LoginStep::Accept;
        }
        if self.wrong_logins.lock().touch(digest_with_address) {
            return LoginStep::Refuse;
        }
        LoginStep::Hash(throttle.charge(caller, now))
    }

    /// Combines the digest of a login with the client's address.
    fn add_address(&self, digest: u128, address: IpAddr) -> u128 {
        self.digest(&[&digest.to_le_bytes(), address.to_string().as_bytes()])
    }

    /// Returns 128 bits of the HMAC of the parts. Each part is preceded by its length, so that
    /// different lists of parts cannot produce the same input.
    fn digest(&self, parts: &[&[u8]]) -> u128 {
        let mut mac = hmac::Context::with_key(&self.key);
        for part in parts {
            mac.update(&part.len().to_le_bytes());
            mac.update(part);
        }
        mac.sign().as_ref().iter().take(16).fold(0, |sum, byte| (sum << 8) | u128::from(*byte))
    }
}

/// Hashes `password` with a random salt. Returns `None` if bcrypt fails.
pub fn new_hash(password: &str, cost: u32) -> Option<Bytes> {
    let parts = bcrypt::hash_with_salt(password, cost, rand::random()).ok()?;
    Some(parts.format_for_version(Version::TwoA).into())
}

/// Whether `password` matches the `stored` hash. A mismatch takes at least as long as one hash of
/// `cost`, so that the response time reveals nothing about what is stored.
fn is_match(password: &str, stored: &[u8], cost: u32) -> bool {
    let hash_in_vain = |cost| drop(std::hint::black_box(new_hash(password, cost)));
    let usable =
        parsed(stored).filter(|(_, stored_cost)| *stored_cost <= cost.max(STORED_COST_MAX));
    let Some((hash, stored_cost)) = usable else {
        hash_in_vain(cost);
        return false;
    };
    let is_right = bcrypt::verify(password, hash).unwrap_or(false);
    if !is_right {
        // Each cost takes twice as long as the previous one. Together with the hash above, these
        // hashes therefore take as long as one hash of `cost`.
        for padding_cost in stored_cost..cost {
            hash_in_vain(padding_cost);
        }
    }
    is_right
}

/// A cache of the digests of recent logins, in two generations. When `newer` is full, it replaces
/// `older`. Each digest covers the stored hash, so a change of password invalidates it.
#[derive(Default)]
struct RecentLogins {
    newer: HashSet<u128>,
    older: HashSet<u128>,
}

impl RecentLogins {
    fn insert(&mut self, digest: u128) {
        if self.newer.len() >= REMEMBERED {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(digest);
    }

    /// Returns whether the digest is cached, and if so moves it to the newer generation.
    fn touch(&mut self, digest: u128) -> bool {
        if self.older.remove(&digest) {
            self.insert(digest);
        }
        self.newer.contains(&digest)
    }
}

#[cfg(test)]
#[path = "passwords_tests.rs"]
mod tests;
