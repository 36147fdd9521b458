//! A writer and the holder of a lock stay at etcd during a take-over, and either side is killed
//! between two of its steps.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::v3lockpb::LockRequest;
use metastore_messages::v3lockpb::lock_client::LockClient;
use metastore_tests::client::requests::{bytes, prefix, put};
use metastore_tests::client::{Client, numbered, revision};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::site::{Ended, Site};
use metastore_tests::eventually::eventually;
use metastore_tests::seed::seeded;
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{FORWARD, standby_of, take_over};
use crate::proxy::{Proxies, When};
use crate::source::SourceCluster;

/// A call to etcd, and how many of its kind precede it.
type Moment = (When, &'static str, usize);

const MOMENTS: [Moment; 7] = [
    (When::Before, "Alarm", 0),
    (When::After, "Alarm", 0),
    (When::Before, "MemberRemove", 0),
    (When::After, "MemberRemove", 0),
    (When::After, "MemberRemove", 1),
    (When::After, "MemberAdd", 0),
    // The standby accepts writes. The command has saved the first snapshot.
    (When::Before, "Snapshot", 1),
];
const PAUSE: Duration = Duration::from_millis(50);
/// A fenced etcd does not respond to a write.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
enum Victim {
    Standby,
    Etcd,
}

/// The clients that stay at the source.
pub(crate) struct Stayed {
    /// The acknowledged writes, each with its revision.
    written: Arc<Mutex<Vec<(bytes::Bytes, i64)>>>,
    /// The holder may use its lock until then.
    held_until: Arc<Mutex<Instant>>,
    _tasks: JoinSet<()>,
}

impl Stayed {
    pub(crate) async fn start(clients: &[Client], ttl: i64) -> Self {
        let lease = clients[0].granted(ttl).await;
        let mut tasks = JoinSet::new();
        let request = LockRequest { name: bytes("lock"), lease };
        LockClient::new(clients[0].channel()).lock(request).await.unwrap();
        let written = Arc::<Mutex<Vec<_>>>::default();
        let held_until = Arc::new(Mutex::new(Instant::now()));
        for (index, client) in clients.iter().enumerate() {
            let writer = client.clone();
            let written = Arc::clone(&written);
            tasks.spawn(async move {
                for key in (0..).map(|number| numbered(&format!("stayed/{index}"), number)) {
                    if let Ok(Ok(response)) = timeout(CALL_TIMEOUT, writer.put(put(&key, ""))).await
                    {
                        written.lock().push((key, revision(&response.header)));
                    }
                    sleep(PAUSE).await;
                }
            });
            let holder = client.clone();
            let held_until = Arc::clone(&held_until);
            tasks.spawn(async move {
                loop {
                    let sent = Instant::now();
                    let renewed = timeout(CALL_TIMEOUT, holder.keep_alive(&[lease])).await;
                    for it in renewed.into_iter().flatten().flatten().filter(|it| it.ttl > 0) {
                        let mut until = held_until.lock();
                        *until = until.max(sent + Duration::from_secs(it.ttl.unsigned_abs()));
                    }
                    sleep(PAUSE).await;
                }
            });
        }
        Self { written, held_until, _tasks: tasks }
    }

    /// `client` is one of the cluster that has taken over, and has got the lock at `granted`.
    pub(crate) async fn assert_fenced(&self, source: &[Client], client: &Client, granted: Instant) {
        let late = |etcd: &Client| {
            let etcd = etcd.clone();
            async move { timeout(CALL_TIMEOUT, etcd.put(put("late", ""))).await }
        };
        let outcomes = join_all(source.iter().map(late)).await;
        assert!(!outcomes.iter().any(|it| matches!(it, Ok(Ok(_)))), "{outcomes:?}");
        assert!(*self.held_until.lock() < granted, "the lock has had two holders");
        let kvs = client.range(prefix("stayed/")).await.unwrap().kvs;
        let written = self.written.lock();
        assert!(!written.is_empty());
        for (key, revision) in &*written {
            assert!(
                kvs.iter().any(|it| it.key == key && it.mod_revision == *revision),
                "{key:?} is lost"
            );
        }
    }
}

/// Returns when a client of the standby has the lock. It asks again after a restart.
pub(crate) async fn lock_at(client: Client) -> Instant {
    let request = LockRequest { name: bytes("lock"), lease: client.granted(600).await };
    while LockClient::new(client.channel()).lock(request.clone()).await.is_err() {
        sleep(PAUSE).await;
    }
    Instant::now()
}

async fn crash((moment @ (when, method, passing), victim): (Moment, Victim)) {
    let Some(site) = Site::new() else { return };
    eprintln!("{victim:?} is killed at {moment:?}");
    let mut source = SourceCluster::start(&site, 3, "").await;
    let proxies = Proxies::start(&source.urls).await;
    let id = source.id().await;
    let mut standby = standby_of(&site, &proxies.urls, &[FORWARD]).await;
    let stayed = Stayed::start(&source.clients, 3).await;
    let waiter = tokio::spawn(lock_at(standby.client()));
    let held = proxies.hold(when, method, passing);
    let kept = source.leader().await;
    let command = take_over(&standby, &site, id);
    let held = held.await;
    match victim {
        Victim::Standby => {
            standby.kill();
            drop(held);
            standby.restart().await;
        }
        Victim::Etcd => {
            source.processes[kept].kill();
            drop(held);
            // A restarted etcd without a quorum serves no client, so the command asks for this.
            if method == "MemberAdd" {
                let asks = async || command.output().contains("--force-new-cluster").then_some(());
                eventually("the command names the remedy", LIMIT, asks).await;
                source.force_new_cluster(kept);
            } else {
                source.launch_again(kept);
            }
        }
    }
    let mut ends = vec![Ended::of(command).await];
    // A killed standby ends the first run. The next may find the attempt undone.
    while ends.len() < 3 && ends.last().is_some_and(|it| it.code == Some(69)) {
        eventually("etcd responds", LIMIT, async || {
            source.clients[kept].status(<_>::default()).await.ok()
        })
        .await;
        ends.push(Ended::of(take_over(&standby, &site, id)).await);
    }
    assert_eq!(ends.last().unwrap().code, Some(0), "{victim:?} at {moment:?}: {ends:#?}");
    let granted = timeout(LIMIT, waiter).await.unwrap().unwrap();
    stayed.assert_fenced(&source.clients, &standby.client(), granted).await;
    standby.client().set("after", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_stay_are_fenced_although_one_side_is_killed() {
    let mut random = seeded();
    let cases =
        [Victim::Standby, Victim::Etcd].map(|it| (*MOMENTS.choose(&mut random).unwrap(), it));
    join_all(cases.map(crash)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes: make test-standby"]
async fn clients_that_stay_are_fenced_after_a_kill_between_any_two_steps() {
    for moment in MOMENTS {
        join_all([Victim::Standby, Victim::Etcd].map(|victim| crash((moment, victim)))).await;
    }
}

/// etcd renews leases for 3 to 6 seconds after it has lost its quorum.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_kept_as_long_as_an_etcd_with_a_long_election_timeout_renews_it() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 1, "--election-timeout=3000").await;
    let standby = standby_of(&site, &source.urls[0], &[FORWARD]).await;
    let stayed = Stayed::start(&source.clients, 5).await;
    let waiter = tokio::spawn(lock_at(standby.client()));
    Ended::of(take_over(&standby, &site, source.id().await)).await.assert(0, "has taken over");
    let granted = timeout(LIMIT, waiter).await.unwrap().unwrap();
    stayed.assert_fenced(&source.clients, &standby.client(), granted).await;
}
