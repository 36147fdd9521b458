//! Chooses the simple (non-JWT) tokens to evict when a user, or the cluster, has too many.
//!
//! The limits in this file are soft limits, below the hard limits in `tokens.rs`. Applying a login
//! only chooses the tokens, and does not end them. The member that serves the login then proposes
//! to end each chosen token. Every member applies every login and remembers the chosen tokens in
//! memory, so concurrent logins at different members choose different tokens.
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
pub(super) const USER_SOFT_LIMIT: usize = 9_500;
/// The cluster is *full* while it has more tokens than this. The value leaves room for the rows of
/// up to 10,000 ended tokens, which also count towards the hard limit.
const CLUSTER_SOFT_LIMIT: usize = 88_000;
/// While the cluster is full, a login evicts tokens if its user has more than this.
const USER_SOFT_LIMIT_WHEN_FULL: usize = 16;
/// The most tokens that a login evicts because the cluster is full. The login adds one token, so
/// evicting two makes the total fall.
const EVICTIONS_WHEN_FULL: usize = 2;
/// The maximum number of tokens that one login evicts. The excess can be large, because an earlier
/// release may have left a user with 10,000 tokens.
const EVICTIONS_PER_LOGIN_MAX: usize = 512;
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
    login_count: u64,
    /// For each token of a short-lived client, the sequence number of its login.
    login_numbers: BTreeMap<TokenHash, u64>,
    /// For each user, the tokens of its short-lived clients by login number, so the oldest is
    /// first.
    short_lived: BTreeMap<Arc<str>, BTreeMap<u64, TokenHash>>,
    /// For each user, the tokens that were chosen for eviction and have not ended yet.
    evicting: BTreeMap<Arc<str>, BTreeMap<TokenHash, ChosenAt>>,
}

/// When a token was chosen, relative to the last tick of the clock by which tokens expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChosenAt {
    AfterLastTick,
    BeforeLastTick,
}

impl Candidates {
    /// Updates the candidates when the row of a token changes from `old` to `new`.
    pub(super) fn replace(&mut self, hash: TokenHash, old: Option<&Token>, new: Option<&Token>) {
        // A row that only records the end of a token counts as a removal.
        let new = new.filter(|token| !token.is_ended());
        if let (Some(old), None) = (old, new)
            && let Some(evicting) = self.evicting.get_mut(&old.user)
        {
            evicting.remove(&hash);
        }
        let new_if_short_lived = new.filter(|token| token.renewals < RENEWALS_MAX);
        match (old, new_if_short_lived) {
            (None, Some(new)) => {
                self.login_count += 1;
                self.login_numbers.insert(hash, self.login_count);
                let queue = self.short_lived.entry(Arc::clone(&new.user)).or_default();
                queue.insert(self.login_count, hash);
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
    pub(super) fn forget_overdue_evictions(&mut self) {
        for tokens in self.evicting.values_mut() {
            tokens.retain(|_, chosen_at| *chosen_at == ChosenAt::AfterLastTick);
            for chosen_at in tokens.values_mut() {
                *chosen_at = ChosenAt::BeforeLastTick;
            }
        }
        self.evicting.retain(|_, tokens| !tokens.is_empty());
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
        let none_evicting = BTreeMap::new();
        let evicting = self.evicting.get(user).unwrap_or(&none_evicting);
        // A token is *kept* unless an earlier login has already chosen it.
        let kept_count = counts.of_user.saturating_sub(evicting.len());
        let wanted_count = count_to_evict(kept_count, counts.of_cluster);
        if wanted_count == 0 {
            return Vec::new();
        }

        let empty_queue = BTreeMap::new();
        let queue = self.short_lived.get(user).unwrap_or(&empty_queue);
        let is_short_lived = |hash: &&TokenHash| self.login_numbers.contains_key(*hash);
        let evicting_short_lived_count = evicting.keys().filter(is_short_lived).count();
        let spared_count = kept_count / SPARED_FRACTION;
        // The number of short-lived tokens that may be chosen even though they are not idle.
        let mut unspared_count =
            queue.len().saturating_sub(evicting_short_lived_count + spared_count);

        let is_kept = |hash: &TokenHash| !evicting.contains_key(hash);
        let is_idle = |hash: &TokenHash| idle_ms(hash) > IDLE_MS;
        let mut short_lived = queue.values().copied().filter(is_kept).peekable();
        let mut long_lived = long_lived.filter(is_kept).peekable();
        let mut due = Vec::new();
        while due.len() < wanted_count {
            let takes_short_lived = if short_lived.peek().is_some_and(is_idle) {
                true
            } else if long_lived.peek().is_some_and(is_idle) {
                false
            } else {
                // No idle token is left, so the oldest short-lived ones go, down to the spared.
                unspared_count > 0
            };
            let next = if takes_short_lived {
                unspared_count = unspared_count.saturating_sub(1);
                short_lived.next()
            } else {
                long_lived.next()
            };
            let Some(hash) = next else { break };
            due.push(hash);
        }

        let evicting = self.evicting.entry(Arc::clone(user)).or_default();
        evicting.extend(due.iter().map(|hash| (*hash, ChosenAt::AfterLastTick)));
        due
    }
}

/// How many tokens a login evicts. `user_tokens` excludes those that are already being evicted.
fn count_to_evict(user_tokens: usize, cluster_tokens: usize) -> usize {
    let for_user = user_tokens.saturating_sub(USER_SOFT_LIMIT).min(EVICTIONS_PER_LOGIN_MAX);
    let for_cluster = if cluster_tokens > CLUSTER_SOFT_LIMIT {
        user_tokens.saturating_sub(USER_SOFT_LIMIT_WHEN_FULL).min(EVICTIONS_WHEN_FULL)
    } else {
        0
    };
    for_user.max(for_cluster)
}
