//! The simple tokens of the cluster, by their hashes.
//!
//! Tokens expire by a replicated clock that the leader advances. So all members agree, and time in
//! which the cluster is down or has no leader does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::row::{Row, Token};
use crate::domain::command::TokenHash;

/// A user's login beyond 10,000 tokens ends another token of that user.
pub(super) const OF_USER_MAX: usize = 10_000;
/// While the cluster has 100,000 tokens (about 25 MB), the limit of each user is 16.
const ALL_MAX: usize = 100_000;
const OF_USER_WHEN_FULL: usize = 16;
/// A token with two renewals has a client that stays. etcdctl uses each token for one command.
const RENEWALS_MAX: u8 = 2;

/// The order in which a user's tokens give way: those of short-lived clients first, then the least
/// recently used.
type Rank = (bool, i64, TokenHash);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    now_ms: i64,
    all: BTreeMap<TokenHash, Token>,
    of_user: BTreeMap<Arc<str>, BTreeSet<Rank>>,
}

fn rank(hash: TokenHash, token: &Token) -> Rank {
    (token.renewals >= RENEWALS_MAX, token.used_ms, hash)
}

impl Tokens {
    /// The tokens that these stored rows describe.
    pub fn restore(rows: &[Row]) -> Self {
        let mut tokens = Self::default();
        tokens.put(rows);
        tokens
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn put(&mut self, rows: &[Row]) {
        for row in rows {
            match row {
                Row::Token(hash, token) => self.replace(*hash, token.clone()),
                Row::Clock(now_ms) => self.now_ms = *now_ms,
                Row::Switch(_) | Row::User(..) | Row::Role(..) => {}
            }
        }
    }

    fn replace(&mut self, hash: TokenHash, token: Option<Token>) {
        if let Some(old) = self.all.remove(&hash)
            && let Some(ranks) = self.of_user.get_mut(&old.user)
        {
            ranks.remove(&rank(hash, &old));
            if ranks.is_empty() {
                self.of_user.remove(&old.user);
            }
        }
        if let Some(token) = token {
            self.of_user.entry(Arc::clone(&token.user)).or_default().insert(rank(hash, &token));
            self.all.insert(hash, token);
        }
    }

    pub(super) fn issue(&self, hash: TokenHash, user: Arc<str>, issued_at: u64) -> Vec<Row> {
        let most = if self.count() < ALL_MAX { OF_USER_MAX } else { OF_USER_WHEN_FULL };
        let full = self.of_user.get(&user).filter(|ranks| ranks.len() >= most);
        let ended = full.and_then(BTreeSet::first).map(|(_, _, hash)| Row::Token(*hash, None));
        let token = Token { user, issued_at, used_ms: self.now_ms, renewals: 0 };
        ended.into_iter().chain([Row::Token(hash, Some(token))]).collect()
    }

    /// Records the use of these tokens. Those that have ended stay ended.
    pub(super) fn renew(&self, hashes: &[TokenHash]) -> Vec<Row> {
        let renewed = |hash: &TokenHash| {
            let old = self.all.get(hash)?;
            let renewals = old.renewals.saturating_add(1).min(RENEWALS_MAX);
            Some(Row::Token(*hash, Some(Token { used_ms: self.now_ms, renewals, ..old.clone() })))
        };
        hashes.iter().filter_map(renewed).collect()
    }

    /// Advances the clock, and ends the tokens that were not used for more than `keep_ms`.
    pub(super) fn tick(&self, elapsed_ms: i64, keep_ms: i64) -> Vec<Row> {
        if self.all.is_empty() {
            return Vec::new();
        }
        let now_ms = self.now_ms.saturating_add(elapsed_ms.max(0));
        let mut rows = self.end(|token| now_ms.saturating_sub(token.used_ms) > keep_ms);
        rows.push(Row::Clock(now_ms));
        rows
    }

    /// As [`Self::end`] and in the same order, but looks only at the tokens of `user`.
    pub(super) fn end_of(&self, user: &str, has_ended: impl Fn(&Token) -> bool) -> Vec<Row> {
        let hashes = self.of_user.get(user).into_iter().flatten().map(|(_, _, hash)| hash);
        let ended: BTreeSet<_> =
            hashes.filter(|hash| self.all.get(*hash).is_some_and(&has_ended)).collect();
        ended.into_iter().map(|hash| Row::Token(*hash, None)).collect()
    }

    pub fn end(&self, has_ended: impl Fn(&Token) -> bool) -> Vec<Row> {
        let ended = self.all.iter().filter(|(_, token)| has_ended(token));
        ended.map(|(hash, _)| Row::Token(*hash, None)).collect()
    }
}
