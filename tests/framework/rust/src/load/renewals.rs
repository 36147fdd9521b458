//! A client that renews many leases on one stream, as etcd's client does. That client gives a lease
//! up after a TTL without a response, so this must not happen while the members must renew leases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::session::{Session, within};
use super::shared::{Shared, millis};
use crate::checkers::finding::require;
use crate::client::{CallResult, Client};

/// Clients that grant new leases at the same time.
const GRANTERS: usize = 10;
/// Between the beginnings of two rounds of renewals.
const INTERVAL: Duration = Duration::from_secs(2);
/// Other leases may overtake a renewal that has been blocked for this time.
const BLOCKED_MS: i64 = 1000;
const TICK: Duration = Duration::from_millis(250);

pub(super) struct Renewer {
    shared: Arc<Shared>,
    /// The members that it uses.
    site: Range<usize>,
    count: usize,
    ttl: Duration,
    /// For each lease, when the last response arrived.
    confirmed_ms: Mutex<BTreeMap<i64, i64>>,
    /// When the last complete round began.
    pub(super) round_ms: AtomicI64,
}

impl Renewer {
    pub(super) fn new(
        shared: &Arc<Shared>,
        site: Range<usize>,
        count: usize,
        ttl: Duration,
    ) -> Arc<Self> {
        let shared = Arc::clone(shared);
        Arc::new(Self {
            shared,
            site,
            count,
            ttl,
            confirmed_ms: Mutex::default(),
            round_ms: (-1).into(),
        })
    }

    /// Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        tokio::join!(join_all((0..GRANTERS).map(|_| self.grant())), self.renew(), self.check());
    }

    /// Replaces the leases that have ended.
    async fn grant(&self) {
        let mut session = Session::of_site(&self.shared, self.site.clone());
        loop {
            if self.confirmed_ms.lock().len() + GRANTERS > self.count {
                sleep(INTERVAL).await;
            } else if let Some(id) = session.grant(self.ttl.as_secs().cast_signed()).await {
                self.confirmed_ms.lock().insert(id, self.shared.now_ms());
            }
        }
    }

    async fn renew(&self) {
        let mut session = Session::of_site(&self.shared, self.site.clone());
        loop {
            if let Some(client) = session.client().await
                && let Err(status) = self.renew_on_stream(&session, &client).await
            {
                session.failed(&status).await;
            }
        }
    }

    async fn renew_on_stream(&self, session: &Session, client: &Client) -> CallResult<()> {
        // This leaves time to try another member.
        let timeout = self.ttl / 2;
        let (requests, queue) = mpsc::channel(self.count);
        let request = client.led_request(ReceiverStream::new(queue));
        let opened = within(timeout, client.lease().lease_keep_alive(request)).await?;
        let mut responses = opened.into_inner();
        let ended = || Status::unavailable("the keep-alive stream has ended");
        loop {
            let next_round = Instant::now() + INTERVAL;
            let since_ms = self.shared.now_ms();
            let mut ids: BTreeSet<_> = self.confirmed_ms.lock().keys().copied().collect();
            for &id in &ids {
                requests.send(pb::LeaseKeepAliveRequest { id }).await.map_err(|_| ended())?;
            }
            while let Some(&first) = ids.first() {
                let response = within(timeout, responses.message()).await?.ok_or_else(ended)?;
                let id = response.id;
                let is_in_order = id == first || self.shared.now_ms() - since_ms >= BLOCKED_MS;
                session.assert_ok(require(ids.remove(&id) && is_in_order, || {
                    format!("the response to the renewal of lease {first} is {response:?}")
                }));
                session.renewed(&response, since_ms);
                if response.ttl > 0 {
                    self.confirmed_ms.lock().insert(id, self.shared.now_ms());
                } else {
                    self.confirmed_ms.lock().remove(&id);
                }
            }
            self.round_ms.store(since_ms, Ordering::SeqCst);
            sleep_until(next_round).await;
        }
    }

    async fn check(&self) {
        loop {
            sleep(TICK).await;
            let now_ms = self.shared.now_ms();
            let oldest = self.confirmed_ms.lock().iter().map(|(id, at)| (*at, *id)).min();
            let Some((confirmed_ms, id)) = oldest else { continue };
            let since_ms = confirmed_ms.max(self.shared.renews_since_ms.load(Ordering::SeqCst));
            let verdict = require(now_ms - since_ms <= millis(self.ttl), || {
                format!("lease {id} is lost: no renewal has succeeded since {confirmed_ms} ms")
            });
            self.shared.assert_ok_at(&self.shared.urls[self.site.clone()].join(" or "), verdict);
        }
    }
}
