//! Chooses the simple (non-JWT) tokens to evict when a user, or the cluster, has too many.
//!
//! The limits in this file are soft limits, below the hard limits in `tokens.rs`. The choice is not
//! replicated: it is part of the outcome of a login, and the member that serves the login then
//! proposes to end each chosen token. Every member applies every login and remembers what was
//! chosen, so concurrent logins at different members choose different tokens.
//!
//! A client counts as *long-lived* once members have reported the use of its token [`RENEWALS_MAX`]
//! times. Any other client, such as a single etcdctl command, is *short-lived*.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::row::{RENEWALS_MAX, Token};
use crate::command::TokenHash;

/// The maximum number of logins of one user that a member may have in flight. A login is in flight
/// from its proposal until the tokens that it evicts have ended. Seven members can have 448 such
/// logins, which is less than the distance between the soft and the hard limits.
pub const LOGINS_IN_FLIGHT_MAX: usize = 64;
/// If a user has more tokens than this, a login evicts the excess.
pub(super) const OF_USER_MAX: usize = 9_500;
/// While the cluster has more tokens than this, each login of a user with more than
/// [`OF_USER_WHEN_FULL`] tokens evicts up to two of them. The value leaves room for the rows of up
/// to 10,000 ended tokens, which also count towards the hard limit.
const ALL_MAX: usize = 88_000;
const OF_USER_WHEN_FULL: usize = 16;
/// The maximum number of tokens that one login evicts. The excess can be large, because an earlier
/// release may have left a user with 10,000 tokens.
const DUE_MAX: usize = 512;
/// A token that was not used for this time is idle. This is three times the longest interval at
/// which members report the use of a token.
const IDLE_MS: i64 = 90_000;
/// The newest tokens of short-lived clients, up to an eighth of all the user's tokens, are
/// *spared*: they are not chosen unless they are idle.
const SPARED_FRACTION: usize = 8;

/// The tokens that must end because a login has exceeded a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evictions {
    /// The tokens that the proposer is to end.
    pub due: Vec<TokenHash>,
    /// Whether the login reached a hard limit, so that its own log entry has already ended one
    /// token.
    pub has_forced_one: bool,
}

/// The numbers of valid tokens.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenCounts {
    pub of_user: usize,
    pub of_cluster: usize,
}

/// The order in which tokens are evicted, and the evictions that are in flight.
#[derive(Debug, Clone, Default)]
pub(super) struct Candidates {
    /// The number of logins so far. It gives each login a sequence number.
    logins: u64,
    /// For each token of a short-lived client, the sequence number of its login.
    login_numbers: BTreeMap<TokenHash, u64>,
    /// For each user, the tokens of its short-lived clients by login number, so the oldest is
    /// first.
    short_lived: BTreeMap<Arc<str>, BTreeMap<u64, TokenHash>>,
    /// For each user, the tokens that were chosen and have not ended yet. The flag says whether the
    /// token clock has ticked since the token was chosen.
    chosen: BTreeMap<Arc<str>, BTreeMap<TokenHash, bool>>,
}

impl Candidates {
    /// Updates the candidates when the row of a token changes from `old` to `new`.
    pub(super) fn replace(&mut self, hash: TokenHash, old: Option<&Token>, new: Option<&Token>) {
        let new = new.filter(|token| !token.is_ended());
        if let (Some(old), None) = (old, new)
            && let Some(chosen) = self.chosen.get_mut(&old.user)
        {
            chosen.remove(&hash);
        }
        let new_if_short_lived = new.filter(|token| token.renewals < RENEWALS_MAX);
        match (old, new_if_short_lived) {
            (None, Some(new)) => {
                self.logins += 1;
                self.login_numbers.insert(hash, self.logins);
                let queue = self.short_lived.entry(Arc::clone(&new.user)).or_default();
                queue.insert(self.logins, hash);
            }
            // The token has ended, or its client has become long-lived.
            (Some(old), None) => {
                if let Some(number) = self.login_numbers.remove(&hash)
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

    /// Called at each tick of the token clock. If a token was chosen before the previous tick and
    /// has still not ended, its proposal is assumed to have failed, and the token can be chosen
    /// again.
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

    /// Chooses the tokens of `user` to evict, and records them as chosen. `long_lived` lists the
    /// tokens of the user's long-lived clients, the least recently used first.
    ///
    /// Tokens are taken in this order: idle tokens of short-lived clients, idle tokens of
    /// long-lived clients, the oldest tokens of short-lived clients except the spared ones, and
    /// then the remaining tokens of long-lived clients.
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
        let chosen_short =
            chosen.keys().filter(|hash| self.login_numbers.contains_key(*hash)).count();
        let mut unspared = queue.len().saturating_sub(chosen_short + kept / SPARED_FRACTION);
        let mut short =
            queue.values().copied().filter(|hash| !chosen.contains_key(hash)).peekable();
        let mut long = long_lived.filter(|hash| !chosen.contains_key(hash)).peekable();
        let is_idle = |hash: Option<&TokenHash>| hash.is_some_and(|it| idle_ms(it) > IDLE_MS);
        let next = || {
            let prefers_short = is_idle(short.peek()) || (unspared > 0 && !is_idle(long.peek()));
            if prefers_short {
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
