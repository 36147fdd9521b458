//! Clients at every member that fail at the first error. All of their calls require a leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metastore_tests::client::requests::{put, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, revision};
use metastore_tests::cluster::Members;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::harness::leases::keep_alive;

const WRITERS: usize = 8;
const TTL: Duration = Duration::from_secs(5);
const LAST_KEY: &str = "load/last";

pub(super) struct Traffic {
    client: Client,
    is_over: Arc<AtomicBool>,
    /// Each returns its number of writes, and the longest time of one.
    writers: JoinSet<(usize, Duration)>,
    /// Each returns its number of events.
    watchers: JoinSet<usize>,
    renewals: JoinSet<()>,
}

impl Traffic {
    pub(super) async fn start(members: &Members) -> Self {
        let clients: Vec<_> = (0..members.cores.len()).map(|index| members.client(index)).collect();
        let mut traffic = Self {
            client: members.client(0),
            is_over: Arc::default(),
            writers: JoinSet::new(),
            watchers: JoinSet::new(),
            renewals: JoinSet::new(),
        };
        for client in &clients {
            let lease = client.granted(TTL.as_secs() as i64).await;
            traffic.renewals.spawn(keep_alive(client.clone(), lease, TTL));
            let stream = Watching::led(client, watch_prefix("load/")).await.unwrap();
            traffic.watchers.spawn(count_events(stream));
        }
        for client in clients.iter().cycle().take(WRITERS * clients.len()) {
            traffic.writers.spawn(write(client.clone(), Arc::clone(&traffic.is_over)));
        }
        traffic
    }

    /// Panics if a write has failed, a watch has ended or missed an event, or a lease was lost.
    pub(super) async fn stop(mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        let written = self.writers.join_all().await;
        let writes: usize = written.iter().map(|(writes, _)| writes).sum();
        let longest = written.iter().map(|(_, longest)| longest).max().unwrap();
        eprintln!("{writes} writes, of which the longest took {longest:.0?}");
        self.client.set(LAST_KEY, "").await;
        for events in self.watchers.join_all().await {
            assert_eq!(events, writes + 1);
        }
        let ended = self.renewals.try_join_next();
        assert!(ended.is_none(), "{ended:?}");
    }
}

async fn write(client: Client, is_over: Arc<AtomicBool>) -> (usize, Duration) {
    let mut writes = 0;
    let mut longest = Duration::ZERO;
    let mut newest = 0;
    while !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        let request = client.led_request(put(format!("load/{}", writes % 100), "v".repeat(200)));
        let response = client.kv().put(request).await.expect("no write fails").into_inner();
        assert!(std::mem::replace(&mut newest, revision(&response.header)) < newest);
        longest = longest.max(began.elapsed());
        writes += 1;
    }
    (writes, longest)
}

async fn count_events(mut stream: Watching) -> usize {
    let mut count = 0;
    loop {
        let response = stream.next().await;
        assert!(!response.canceled, "{response:?}");
        count += response.events.len();
        if response.events.iter().any(|event| event.kv.as_ref().unwrap().key == LAST_KEY) {
            return count;
        }
    }
}
