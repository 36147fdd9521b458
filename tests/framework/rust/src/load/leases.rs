//! A client that has a key with a lease. It renews the lease for a while, and then the key must end
//! with it, and not before.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::client::requests::{key, put};
use crate::cluster::LIMIT;
use metastore_messages::etcdserverpb as pb;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::mix::Write;
use super::session::{Session, in_time};
use super::shared::Shared;

/// In seconds; the shortest that core grants.
const TTL: i64 = 2;
/// Between two renewals.
const INTERVAL: Duration = Duration::from_millis(300);
const KEY: &str = "leased";

pub(super) async fn lease(shared: Arc<Shared>, mut rng: StdRng) {
    let mut session = Session::new(&shared, 0);
    while !shared.is_over() {
        let Some(id) = session.grant(TTL).await else { continue };
        session.write(Write::Put(pb::PutRequest { lease: id, ..put(KEY, id.to_string()) })).await;
        for _ in 0..rng.random_range(0..15) {
            if shared.is_over() {
                break;
            }
            sleep(INTERVAL).await;
            session.renew(id).await;
        }
        let is_revoked = rng.random_bool(0.3) && session.revoke(id).await;
        session.await_end(id, is_revoked).await;
        shared.ended_leases.fetch_add(1, Ordering::SeqCst);
    }
}

impl Session {
    pub(super) async fn grant(&mut self, ttl: i64) -> Option<i64> {
        let client = self.client().await?;
        let since_ms = self.shared.history().now_ms();
        match in_time(client.grant(pb::LeaseGrantRequest { ttl, id: 0 })).await {
            Ok(pb::LeaseGrantResponse { id, ttl, .. }) => {
                self.shared.history().leases.granted(id, ttl, since_ms);
                Some(id)
            }
            Err(status) => {
                self.failed(&status).await;
                None
            }
        }
    }

    async fn renew(&mut self, id: i64) {
        let Some(client) = self.client().await else { return };
        let since_ms = self.shared.history().now_ms();
        let ids = [id];
        match in_time(client.keep_alive(&ids)).await {
            Ok(responses) => responses.iter().for_each(|it| self.renewed(it, since_ms)),
            Err(status) => self.failed(&status).await,
        }
    }

    /// Reports the response to a renewal that was sent at `since_ms`.
    pub(super) fn renewed(&self, response: &pb::LeaseKeepAliveResponse, since_ms: i64) {
        if response.ttl > 0 {
            self.shared.history().leases.renewed(response.id, since_ms);
        } else {
            self.expired(response.id);
        }
    }

    /// Reports that a lease has ended, although the client has not revoked it.
    pub(super) fn expired(&self, id: i64) {
        let verdict = self.shared.history().expired(id);
        self.assert_ok(verdict);
    }

    /// Returns whether the revocation was acknowledged.
    pub(super) async fn revoke(&mut self, id: i64) -> bool {
        let Some(client) = self.client().await else { return false };
        self.shared.history().leases.revoked(id);
        let revoked = in_time(client.revoke(pb::LeaseRevokeRequest { id })).await;
        if let Err(status) = &revoked
            && status.code() != Code::NotFound
        {
            self.failed(status).await;
        }
        revoked.is_ok()
    }

    /// Waits until the key does not have the lease any more. After an acknowledged revocation no
    /// read shows it. While faults overlap, `Load::settle` has the deadline instead.
    async fn await_end(&mut self, id: i64, is_revoked: bool) {
        let mut until = Instant::now() + LIMIT;
        let mut term = 0;
        loop {
            // The last read begins after the deadline: an earlier one may have waited for a paused
            // member.
            let is_last = Instant::now() >= until && !self.shared.is_chaotic;
            if let Some(found) = self.read(key(KEY)).await {
                if found.kvs.iter().all(|kv| kv.lease != id) {
                    return;
                }
                assert!(!is_revoked, "lease {id} was revoked, and its key is still there");
                // A new leader gives each lease its whole time again.
                if self.header.raft_term > term {
                    until = Instant::now() + LIMIT;
                    term = self.header.raft_term;
                    continue;
                }
            }
            assert!(!is_last, "lease {id} does not end within {LIMIT:?}");
            self.shared.back_off().await;
        }
    }
}
