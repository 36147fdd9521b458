//! The cluster's simple (non-JWT) tokens, indexed by their hashes.
//!
//! Tokens expire by a replicated clock that the leader advances. All members therefore agree on
//! expiry, and the clock stands still while the cluster is down or has no leader.
//!
//! A token becomes invalid in one of two ways:
//! * It is *removed*: its row is deleted, for example because it has expired.
//! * It is *ended*: it is issued again to the reserved user [`ENDED_USER`], who has no rights. Its
//!   row stays until it expires.
//!
//! The number of tokens has soft and hard limits. Above a soft limit, `eviction.rs` chooses tokens
//! to *evict*, and the member that serves the login proposes to end them. At a hard limit, the
//! login itself removes a token. That affects the result of a log entry, so the hard limits must
//! never change. Every user may keep a few tokens at any of these limits, so a member also refuses
//! a login before its proposal if [`Tokens::bytes`] has reached a configurable size.
//!
//! Methods that return rows do not change the tokens. The caller passes the rows to `apply_rows`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::eviction::{Candidates, Evictions, TokenCounts};
use super::row::{RENEWALS_MAX, Row, Token};
use super::size::ENTRY_BYTES;
use crate::command::{ENDED_USER, TokenHash};

/// If a user already has this many tokens, a login removes one of them.
pub(super) const USER_HARD_LIMIT: usize = 10_000;
/// While the cluster has this many tokens (about 25 MB), the limit per user drops to
/// [`USER_HARD_LIMIT_WHEN_FULL`].
const CLUSTER_HARD_LIMIT: usize = 100_000;
const USER_HARD_LIMIT_WHEN_FULL: usize = 16;

/// A token's position among the tokens of its user. The fields are compared in the order of their
/// declaration, so tokens of short-lived clients come first, and within each group the least
/// recently used. A login at a hard limit removes the first token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether the token's count of renewals has reached its cap, [`RENEWALS_MAX`]. A client that
    /// runs a single command, such as etcdctl, does not reach it.
    is_long_lived: bool,
    used_ms: i64,
    hash: TokenHash,
}

#[derive(Debug, Clone, Default)]
pub struct Tokens {
    /// The replicated clock.
    now_ms: i64,
    by_hash: BTreeMap<TokenHash, Token>,
    ranks_by_user: BTreeMap<Arc<str>, BTreeSet<Rank>>,
    /// The size of the valid tokens.
    bytes: usize,
    /// Chooses the tokens to evict. It is not replicated, so it must never affect a row.
    eviction_candidates: Candidates,
}

/// Compares only the replicated state. `ranks_by_user` and `bytes` are derived from `by_hash`.
impl PartialEq for Tokens {
    fn eq(&self, other: &Self) -> bool {
        self.now_ms == other.now_ms && self.by_hash == other.by_hash
    }
}

impl Eq for Tokens {}

fn rank(hash: TokenHash, token: &Token) -> Rank {
    Rank { is_long_lived: token.renewals >= RENEWALS_MAX, used_ms: token.used_ms, hash }
}

impl Tokens {
    /// The tokens that these stored rows describe.
    pub fn restore(rows: &[Row]) -> Self {
        let mut tokens = Self::default();
        // Eviction takes the tokens of short-lived clients in the order of their logins. That order
        // is not stored, so the time of the last use approximates it.
        let mut rows = rows.to_vec();
        rows.sort_by_key(|row| match row {
            Row::Token(_, Some(token)) => token.used_ms,
            _ => 0,
        });
        tokens.apply_rows(&rows);
        tokens
    }

    /// The number of valid tokens, which excludes the ended ones.
    pub fn count(&self) -> usize {
        self.by_hash.len() - self.ranks_by_user.get(ENDED_USER).map_or(0, BTreeSet::len)
    }

    /// The size of the valid tokens.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size that is counted for one token of `user`.
    pub fn bytes_of_one(user: &str) -> usize {
        if user == ENDED_USER { 0 } else { ENTRY_BYTES + user.len() }
    }

    /// Chooses the tokens to evict after the login that wrote `rows`, and remembers the choice.
    /// Returns `None` if no limit is reached.
    pub fn choose_evictions(&mut self, rows: &[Row]) -> Option<Evictions> {
        // `issue` puts the row of the new token last.
        let Some(Row::Token(_, Some(token))) = rows.last() else { return None };
        // Ending a token also goes through `issue`, but it is not a login and evicts nothing.
        if token.is_ended() {
            return None;
        }
        let ranks = self.ranks_by_user.get(&token.user)?;
        let counts = TokenCounts { of_user: ranks.len(), of_cluster: self.count() };
        // `eviction_candidates` has its own list of the short-lived clients' tokens, so it is given
        // only the others.
        let lowest_long_lived = Rank { is_long_lived: true, used_ms: i64::MIN, hash: [0; 32] };
        let long_lived = ranks.range(lowest_long_lived..).map(|rank| rank.hash);
        let by_hash = &self.by_hash;
        let now_ms = self.now_ms;
        let idle_ms =
            |hash: &TokenHash| by_hash.get(hash).map_or(0, |it| now_ms.saturating_sub(it.used_ms));
        let to_end = self.eviction_candidates.choose(&token.user, counts, long_lived, idle_ms);
        // `issue` returns a second row only if it removes a token at a hard limit.
        let has_reached_hard_limit = rows.len() > 1;
        if to_end.is_empty() && !has_reached_hard_limit {
            return None;
        }
        Some(Evictions { due: to_end, has_forced_one: has_reached_hard_limit })
    }

    pub(super) fn apply_rows(&mut self, rows: &[Row]) {
        for row in rows {
            match row {
                Row::Token(hash, token) => self.replace(*hash, token.clone()),
                Row::Clock(now_ms) => {
                    self.now_ms = *now_ms;
                    self.eviction_candidates.forget_overdue_evictions();
                }
                Row::Switch(_) | Row::User(..) | Row::Role(..) => {}
            }
        }
    }

    fn replace(&mut self, hash: TokenHash, token: Option<Token>) {
        self.eviction_candidates.replace(hash, self.by_hash.get(&hash), token.as_ref());
        if let Some(old) = self.by_hash.remove(&hash)
            && let Some(ranks) = self.ranks_by_user.get_mut(&old.user)
        {
            self.bytes -= Self::bytes_of_one(&old.user);
            ranks.remove(&rank(hash, &old));
            if ranks.is_empty() {
                self.ranks_by_user.remove(&old.user);
            }
        }
        if let Some(token) = token {
            self.bytes += Self::bytes_of_one(&token.user);
            self.ranks_by_user
                .entry(Arc::clone(&token.user))
                .or_default()
                .insert(rank(hash, &token));
            self.by_hash.insert(hash, token);
        }
    }

    /// Returns the row of a new token. If the user is at its limit, a row that removes the user's
    /// lowest-ranked token comes first. `issued_at` is the auth revision at which the password was
    /// checked.
    pub(super) fn issue(&self, hash: TokenHash, user: Arc<str>, issued_at: u64) -> Vec<Row> {
        let limit = if self.by_hash.len() < CLUSTER_HARD_LIMIT {
            USER_HARD_LIMIT
        } else {
            USER_HARD_LIMIT_WHEN_FULL
        };
        let removal = match self.ranks_by_user.get(&user) {
            Some(ranks) if ranks.len() >= limit => {
                ranks.first().map(|rank| Row::Token(rank.hash, None))
            }
            Some(_) | None => None,
        };
        let token = Token { user, issued_at, used_ms: self.now_ms, renewals: 0 };
        removal.into_iter().chain([Row::Token(hash, Some(token))]).collect()
    }

    /// Returns the rows that record the use of these tokens. A removed token is not revived.
    pub(super) fn renew(&self, hashes: &[TokenHash]) -> Vec<Row> {
        let renewed = |hash: &TokenHash| {
            let old = self.by_hash.get(hash)?;
            let renewals = old.renewals.saturating_add(1).min(RENEWALS_MAX);
            Some(Row::Token(*hash, Some(Token { used_ms: self.now_ms, renewals, ..old.clone() })))
        };
        hashes.iter().filter_map(renewed).collect()
    }

    /// Returns the rows that advance the clock and remove the tokens that were not used for more
    /// than `keep_ms`.
    pub(super) fn tick(&self, elapsed_ms: i64, keep_ms: i64) -> Vec<Row> {
        if self.by_hash.is_empty() {
            return Vec::new();
        }
        let now_ms = self.now_ms.saturating_add(elapsed_ms.max(0));
        let mut rows = self.removals(|token| now_ms.saturating_sub(token.used_ms) > keep_ms);
        rows.push(Row::Clock(now_ms));
        rows
    }

    /// Like [`Self::removals`], with the same order of rows, but examines only the tokens of
    /// `user`.
    pub(super) fn removals_of_user(
        &self,
        user: &str,
        should_remove: impl Fn(&Token) -> bool,
    ) -> Vec<Row> {
        let Some(ranks) = self.ranks_by_user.get(user) else { return Vec::new() };
        let hashes = ranks.iter().map(|rank| &rank.hash);
        let to_remove: BTreeSet<_> =
            hashes.filter(|hash| self.by_hash.get(*hash).is_some_and(&should_remove)).collect();
        to_remove.into_iter().map(|hash| Row::Token(*hash, None)).collect()
    }

    /// Returns a row that removes each token for which `should_remove` is true, ordered by hash.
    pub fn removals(&self, should_remove: impl Fn(&Token) -> bool) -> Vec<Row> {
        let to_remove = self.by_hash.iter().filter(|(_, token)| should_remove(token));
        to_remove.map(|(hash, _)| Row::Token(*hash, None)).collect()
    }
}
