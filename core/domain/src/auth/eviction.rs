//! Chooses the simple tokens to end when a user, or the cluster, has too many.
//!
//! The choice is not replicated. It is part of the response to a login, and the member that serves
//! the login proposes the end of each chosen token. All members follow the same logins, so logins
//! at different members choose different tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::row::{RENEWALS_MAX, Token};
use crate::command::TokenHash;

/// The most logins of one user that a member may have between their proposal and the end of the
/// tokens that they evict. With seven members, 448 such logins fit between the limits here and
/// those of `tokens.rs`.
pub const LOGINS_IN_FLIGHT_MAX: usize = 64;
/// The most tokens of one user.
pub(super) const OF_USER_MAX: usize = 9_500;
/// While the cluster has more tokens, each login of a user with more than 16 ends two of them. The
/// rows of up to 10,000 ended tokens count towards the limit of `tokens.rs`, too.
const ALL_MAX: usize = 88_000;
const OF_USER_WHEN_FULL: usize = 16;
/// The most tokens that one login ends. An earlier release may have left a user with 10,000.
const DUE_MAX: usize = 512;
/// A token is idle after three of the longest periods between two reports of use.
const IDLE_MS: i64 = 90_000;
/// A user's newest tokens, an eighth of all, are never chosen before those of long-lived clients.
const SPARED_FRACTION: usize = 8;

/// What a login at a limit causes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evictions {
    /// The tokens that the proposer is to end.
    pub due: Vec<TokenHash>,
    /// The login has reached a limit of `tokens.rs`, and has ended one token itself.
    pub has_forced_one: bool,
}

/// The numbers of valid tokens.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenCounts {
    pub of_user: usize,
    pub of_cluster: usize,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Candidates {
    logins: u64,
    /// The number of the login of each token of a short-lived client.
    numbers: BTreeMap<TokenHash, u64>,
    /// The same tokens by user, the oldest first.
    short_lived: BTreeMap<Arc<str>, BTreeMap<u64, TokenHash>>,
    /// By user, the tokens that were chosen and have not ended yet, each with whether the clock has
    /// advanced since.
    chosen: BTreeMap<Arc<str>, BTreeMap<TokenHash, bool>>,
}

impl Candidates {
    /// Follows the change of a token from `old` to `new`.
    pub(super) fn replace(&mut self, hash: TokenHash, old: Option<&Token>, new: Option<&Token>) {
        let new = new.filter(|token| !token.is_ended());
        if let (Some(old), None) = (old, new)
            && let Some(chosen) = self.chosen.get_mut(&old.user)
        {
            chosen.remove(&hash);
        }
        match (old, new.filter(|token| token.renewals < RENEWALS_MAX)) {
            (None, Some(new)) => {
                self.logins += 1;
                self.numbers.insert(hash, self.logins);
                let queue = self.short_lived.entry(Arc::clone(&new.user)).or_default();
                queue.insert(self.logins, hash);
            }
            (Some(old), None) => {
                if let Some(number) = self.numbers.remove(&hash)
                    && let Some(queue) = self.short_lived.get_mut(&old.user)
                {
                    queue.remove(&number);
                    if queue.is_empty() {
                        self.short_lived.remove(&old.user);
                    }
                }
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
    }

    /// Makes the tokens that were chosen before the previous call candidates again, because their
    /// proposer has failed.
    pub(super) fn forget_chosen(&mut self) {
        self.chosen.retain(|_, chosen| {
            chosen.retain(|_, is_overdue| {
                let was_overdue = *is_overdue;
                *is_overdue = true;
                !was_overdue
            });
            !chosen.is_empty()
        });
    }

    /// Chooses tokens of `user`. `long_lived` lists the tokens of its long-lived clients, the least
    /// recently used first.
    ///
    /// The order is: idle tokens of short-lived clients, idle tokens of long-lived clients, the
    /// oldest tokens of short-lived clients except the spared ones, and then those of long-lived
    /// clients.
    pub(super) fn choose(
        &mut self,
        user: &Arc<str>,
        counts: TokenCounts,
        long_lived: impl Iterator<Item = TokenHash>,
        idle_ms: impl Fn(&TokenHash) -> i64,
    ) -> Vec<TokenHash> {
        let no_tokens = BTreeMap::new();
        let no_queue = BTreeMap::new();
        let chosen = self.chosen.get(user).unwrap_or(&no_tokens);
        let kept = counts.of_user.saturating_sub(chosen.len());
        let wanted_for_user = kept.saturating_sub(OF_USER_MAX).min(DUE_MAX);
        let wanted_for_cluster = if counts.of_cluster > ALL_MAX {
            kept.saturating_sub(OF_USER_WHEN_FULL).min(2)
        } else {
            0
        };
        let wanted = wanted_for_user.max(wanted_for_cluster);
        if wanted == 0 {
            return Vec::new();
        }

        let queue = self.short_lived.get(user).unwrap_or(&no_queue);
        let chosen_short = chosen.keys().filter(|hash| self.numbers.contains_key(*hash)).count();
        let mut unspared = queue.len().saturating_sub(chosen_short + kept / SPARED_FRACTION);
        let mut short =
            queue.values().copied().filter(|hash| !chosen.contains_key(hash)).peekable();
        let mut long = long_lived.filter(|hash| !chosen.contains_key(hash)).peekable();
        let is_idle = |hash: Option<&TokenHash>| hash.is_some_and(|it| idle_ms(it) > IDLE_MS);
        let next = || {
            if is_idle(short.peek()) || (unspared > 0 && !is_idle(long.peek())) {
                unspared = unspared.saturating_sub(1);
                short.next()
            } else {
                long.next()
            }
        };
        let due: Vec<_> = std::iter::from_fn(next).take(wanted).collect();

        self.chosen
            .entry(Arc::clone(user))
            .or_default()
            .extend(due.iter().map(|hash| (*hash, false)));
        due
    }
}
