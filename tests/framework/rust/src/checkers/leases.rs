//! No lease ends by itself before its time is over.

use std::collections::BTreeMap;

use super::finding::{Verdict, require};

#[derive(Debug, Default)]
pub struct Leases(BTreeMap<i64, Lease>);

#[derive(Debug)]
struct Lease {
    ttl_ms: i64,
    lives_until: i64,
}

impl Leases {
    /// `ttl` is in seconds.
    pub fn granted(&mut self, id: i64, ttl: i64, now_ms: i64) {
        let ttl_ms = 1000 * ttl;
        self.0.insert(id, Lease { ttl_ms, lives_until: now_ms + ttl_ms });
    }

    /// A client was told that the lease has its full time again.
    pub fn renewed(&mut self, id: i64, now_ms: i64) {
        if let Some(lease) = self.0.get_mut(&id) {
            lease.lives_until = now_ms + lease.ttl_ms;
        }
    }

    /// A client ends the lease.
    pub fn revoked(&mut self, id: i64) {
        self.0.remove(&id);
    }

    /// The lease has ended, and no client asked for that.
    pub fn expired(&mut self, id: i64, now_ms: i64) -> Verdict {
        let Some(Lease { lives_until, .. }) = self.0.remove(&id) else { return Ok(()) };
        require(lives_until <= now_ms, || {
            format!("lease {id} ended at {now_ms}, and had time until {lives_until}")
        })
    }
}
