//! Simple tokens, which are random text whose hash is replicated (`domain/src/auth/tokens.rs`).
//! This file generates them, and tracks which of them are in use on this member. Each member
//! reports those tokens periodically, which keeps them from expiring.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::command::TokenHash;
use parking_lot::Mutex;
use rand::distr::{Alphanumeric, SampleString};
use sha2::{Digest, Sha256};

/// The length of a token. It has 190 random bits, so a fast hash is enough to hide it from anyone
/// who reads the disk.
const TOKEN_LEN: usize = 32;
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(30);

/// A new token.
pub fn generate() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), TOKEN_LEN)
}

/// `None` if `token` cannot be a simple token.
pub fn hash(token: &[u8]) -> Option<TokenHash> {
    (token.len() == TOKEN_LEN).then(|| Sha256::digest(token).into())
}

/// How often members report the tokens that are in use, and how long the cluster keeps a token
/// after its last report.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub period: Duration,
    pub keep: Duration,
}

impl Timing {
    /// A token is kept for three periods longer than `ttl`, so that it never expires early. Its
    /// report may be late by one period, the cluster's clock by another, and a new leader may
    /// advance that clock early by a third.
    pub fn of(ttl: Duration) -> Self {
        let period = (ttl / 10).clamp(PERIOD_MIN, PERIOD_MAX);
        Self { period, keep: ttl.saturating_add(3 * period) }
    }
}

/// The valid tokens that were used on this member since the last report. Each `Arc` counts the
/// streams that still use its token. The cluster's limit on tokens bounds the size of the map.
#[derive(Debug, Default)]
pub struct InUse(Mutex<HashMap<TokenHash, Arc<()>>>);

impl InUse {
    /// Records a use of the token. The token counts as in use until the returned value is dropped.
    pub fn note(&self, hash: TokenHash) -> Arc<()> {
        Arc::clone(self.0.lock().entry(hash).or_default())
    }

    /// Makes the next [`Self::take`] return these tokens again, as if each had been used once more.
    pub fn requeue(&self, hashes: &[TokenHash]) {
        for hash in hashes {
            drop(self.note(*hash));
        }
    }

    /// Returns the tokens to report, and forgets those that no stream holds any longer.
    pub fn take(&self) -> Vec<TokenHash> {
        let mut all = self.0.lock();
        let hashes = all.keys().copied().collect();
        all.retain(|_, holders| Arc::strong_count(holders) > 1);
        hashes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_use_is_reported_once_and_an_open_stream_until_it_ends() {
        let in_use = InUse::default();
        in_use.note([1; 32]);
        let stream = in_use.note([2; 32]);
        assert_eq!(in_use.take().len(), 2);
        assert_eq!(in_use.take(), [[2; 32]]);
        drop(stream);
        assert_eq!((in_use.take().len(), in_use.take().len()), (1, 0));
    }
}
