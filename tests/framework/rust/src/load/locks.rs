//! A client that contends with others for one lock. While it holds the lock, its key must exist and
//! be the oldest, unless its lease has had its time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_messages::v3lockpb::{LockRequest, UnlockRequest};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::errors::LEASE_NOT_FOUND;
use super::session::{Session, in_time, within};
use super::shared::Shared;
use crate::checkers::clients::LOCK_PREFIX;
use crate::checkers::finding::require;
use crate::client::requests::{bytes, prefix};

/// In seconds. The lease is never renewed.
const TTL: i64 = 4;

pub(super) async fn contend(shared: Arc<Shared>, index: usize, mut rng: StdRng) {
    let mut session = Session::new(&shared, index);
    while !shared.is_over() {
        let Some(lease) = session.grant(TTL).await else { continue };
        // Some calls are cancelled while they wait.
        let timeout = Duration::from_millis(rng.random_range(50..3000));
        if let Some(key) = session.lock(lease, timeout).await {
            session.check_holds(&key, lease).await;
            sleep(Duration::from_millis(rng.random_range(0..400))).await;
            session.check_holds(&key, lease).await;
            shared.held_locks.fetch_add(1, Ordering::SeqCst);
            session.unlock(key).await;
        }
        session.revoke(lease).await;
    }
}

impl Session {
    /// Returns the key of the lock.
    async fn lock(&mut self, lease: i64, timeout: Duration) -> Option<Bytes> {
        let client = self.client().await?;
        let name = bytes(LOCK_PREFIX.trim_end_matches('/'));
        let request = client.request(LockRequest { name, lease });
        match within(timeout, LockClient::new(client.channel()).lock(request)).await {
            Ok(response) => return Some(response.into_inner().key),
            Err(status) if status.message() == LEASE_NOT_FOUND => self.expired(lease),
            Err(status) => self.failed(&status).await,
        }
        None
    }

    async fn check_holds(&mut self, key: &Bytes, lease: i64) {
        let Some(found) = self.read(prefix(LOCK_PREFIX)).await else { return };
        if found.kvs.iter().all(|kv| kv.key != key) {
            return self.expired(lease);
        }
        let oldest = found.kvs.iter().min_by_key(|kv| kv.create_revision);
        self.assert_ok(require(oldest.is_some_and(|kv| kv.key == key), || {
            format!("the lock was granted to {key:?}, but {oldest:?} holds it")
        }));
    }

    async fn unlock(&mut self, key: Bytes) {
        let Some(client) = self.client().await else { return };
        let request = client.request(UnlockRequest { key });
        if let Err(status) = in_time(LockClient::new(client.channel()).unlock(request)).await {
            self.failed(&status).await;
        }
    }
}
