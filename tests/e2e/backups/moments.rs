//! A restore to a revision or to a time gives what the cluster had then.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::mvccpb::KeyValue;
use metastore_tests::client::requests::{Operation, delete, everything, missing, put, txn};
use metastore_tests::client::{Client, numbered, revision};
use metastore_tests::cluster::Members;
use metastore_tests::data::count;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::{Instant, sleep};

use crate::harness::{Bucket, LIMIT, back_up, refused_restore, restore, verify};

/// Three members, each with its sidecar.
struct Pods {
    bucket: Bucket,
    members: Members,
    sidecars: Vec<Sidecar>,
}

impl Pods {
    /// Returns when the first backup is there.
    async fn start() -> Self {
        let bucket = Bucket::new();
        let members = Members::start(3, &[]).await;
        let mut sidecars = Vec::new();
        for core in &members.cores {
            sidecars.push(bucket.sidecar(core, &[]).await);
        }
        bucket.has(1).await;
        Self { bucket, members, sidecars }
    }

    async fn uploader(&self) -> usize {
        eventually("a sidecar uploads", LIMIT, async || {
            for (index, sidecar) in self.sidecars.iter().enumerate() {
                if sidecar.probe("/metrics").await.body.contains("metastore_backup_is_uploader 1") {
                    return Some(index);
                }
            }
            None
        })
        .await
    }

    fn kill(&mut self, index: usize) {
        self.sidecars[index].process().kill();
        self.members.cores[index].kill();
    }

    async fn restart(&mut self, index: usize) {
        self.members.cores[index].restart().await;
        self.sidecars[index] = self.bucket.sidecar(&self.members.cores[index], &[]).await;
    }
}

/// What a client has read at a time at which no write was under way.
struct Moment {
    time: String,
    revision: i64,
    keys: Vec<KeyValue>,
    hash: u32,
}

struct History {
    rng: StdRng,
    moments: Vec<Moment>,
}

impl History {
    /// Makes random changes, of which some change no key. Returns the newest revision.
    async fn extend(&mut self, client: &Client) -> i64 {
        for _ in 0..15 {
            let [one, other] =
                [0, 6].map(|first| numbered("k", first + self.rng.random_range(0..6)));
            let value = self.rng.random::<u64>().to_string();
            let request = match self.rng.random_range(0..6) {
                0 => txn([delete(one).op()]),
                1 => txn([put(one, value).op(), delete(other).op()]),
                2 => pb::TxnRequest { compare: vec![missing(&one)], ..txn([put(one, value).op()]) },
                _ => txn([put(other, value).op()]),
            };
            eventually("a write succeeds", LIMIT, async || client.txn(request.clone()).await.ok())
                .await;
            self.record(client).await;
        }
        self.moments.last().unwrap().revision
    }

    async fn record(&mut self, client: &Client) {
        let all = eventually("a read", LIMIT, async || client.range(everything()).await.ok()).await;
        let revision = revision(&all.header);
        let hash = client.hash_kv(pb::HashKvRequest { revision }).await.unwrap().hash;
        let time = OffsetDateTime::now_utc().format(&Rfc3339).unwrap();
        self.moments.push(Moment { time, revision, keys: all.kvs, hash });
        // Entries have whole milliseconds.
        sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn random_revisions_and_times_restore_through_changes_of_leader_and_of_uploader() {
    let mut pods = Pods::start().await;
    let mut history = History { rng: seeded(), moments: vec![] };
    let first = history.extend(&pods.members.client(0)).await;
    pods.bucket.has(first).await;
    for is_leader in [false, true] {
        let lost = if is_leader { pods.members.leader().await } else { pods.uploader().await };
        let survivor = pods.members.client((lost + 1) % 3);
        history.extend(&survivor).await;
        pods.kill(lost);
        let newest = history.extend(&survivor).await;
        pods.bucket.has(newest).await;
        pods.restart(lost).await;
        history.extend(&pods.members.client(lost)).await;
        let uploader = pods.uploader().await;
        back_up(&pods.bucket, &pods.members.cores[uploader], &pods.sidecars[uploader], &[]).await;
    }
    history.extend(&pods.members.client(0)).await;
    let last = pods.members.client(0).set("last", "1").await;
    pods.bucket.has(last).await;
    (0..3).for_each(|index| pods.kill(index));

    let url = &pods.bucket.url;
    for round in 0..rounds(8) {
        let moment = &history.moments[history.rng.random_range(0..history.moments.len())];
        let number = moment.revision.to_string();
        let target = [["--to-revision", &number], ["--to-time", &moment.time]][round % 2];
        let restored = restore(url, &target, &[]).await;
        let client = restored.core.client();
        let all = client.range(everything()).await.unwrap();
        let hash = client.hash_kv(pb::HashKvRequest { revision: 0 }).await.unwrap().hash;
        let expected = (moment.revision, &moment.keys, moment.hash);
        assert_eq!((revision(&all.header), &all.kvs, hash), expected, "{target:?}");
    }
    verify(url, &[]).await.succeeded();
    let future = refused_restore(url, &["--to-revision", &(last + 1).to_string()]).await;
    future.assert_refused(64, &[&format!("revision {last}")]);
    refused_restore(url, &["--to-time", "2001-01-01T00:00:00Z"])
        .await
        .assert_refused(64, &["oldest"]);
}

#[tokio::test]
async fn a_cluster_that_is_killed_under_load_loses_only_the_last_interval() {
    /// The interval of one second, and time for an upload on a busy machine.
    const LOSS_MAX: Duration = Duration::from_secs(5);
    let mut pods = Pods::start().await;
    let client = pods.members.client(0);
    let since = Instant::now();
    let mut acknowledged = Vec::new();
    while since.elapsed() < LOSS_MAX + Duration::from_secs(3) {
        let request = put(numbered("k", acknowledged.len()), "value");
        eventually("a write succeeds", LIMIT, async || client.put(request.clone()).await.ok())
            .await;
        acknowledged.push(Instant::now());
    }
    let killed = Instant::now();
    (0..3).for_each(|index| pods.kill(index));

    let restored = restore(&pods.bucket.url, &[], &[]).await;
    let again = restored.core.client();
    let kept = usize::try_from(count(&again, "k/").await).unwrap();
    let lost = acknowledged.get(kept).map_or(Duration::ZERO, |oldest| killed - *oldest);
    eprintln!("{kept} of {} writes are restored; those of {lost:?} are lost", acknowledged.len());
    assert!(lost <= LOSS_MAX, "{}", restored.output);
    assert!(again.get(numbered("k", kept - 1)).await.is_some(), "a write in between is missing");
}

#[tokio::test]
async fn a_quiet_store_restores_the_present_time() {
    let bucket = Bucket::new();
    let core = Core::start().await;
    let _sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(core.client().set("key", "last").await).await;
    sleep(Duration::from_secs(2)).await;
    let now = OffsetDateTime::now_utc().format(&Rfc3339).unwrap();
    let restored = restore(&bucket.url, &["--to-time", &now], &[]).await;
    assert_eq!(restored.core.client().value("key").await, "last");
    refused_restore(&bucket.url, &["--to-time", "2999-01-01T00:00:00Z"])
        .await
        .assert_refused(64, &["newest"]);
}

#[tokio::test]
async fn a_clean_stop_stores_the_last_writes_in_any_order() {
    for (stops_core, stops_sidecar) in [(true, true), (true, false), (false, true)] {
        let bucket = Bucket::new();
        let mut core = Core::start().await;
        let mut sidecar = bucket.sidecar(&core, &[("METASTORE_BACKUP_LOG_INTERVAL", "1h")]).await;
        bucket.has(1).await;
        let client = core.client();
        for number in 0..20 {
            client.set("key", number.to_string()).await;
        }
        drop(client);
        let now = OffsetDateTime::now_utc().format(&Rfc3339).unwrap();
        let mut stopped = Vec::from_iter(stops_core.then(|| core.process()));
        stopped.extend(stops_sidecar.then(|| sidecar.process()));
        stopped.iter().for_each(|process| process.signal(Signal::TERM));
        for process in stopped {
            assert!(process.ended().await.success());
        }
        drop((core, sidecar));
        let restored = restore(&bucket.url, &["--to-time", &now], &[]).await;
        assert_eq!(restored.core.client().value("key").await, "19");
    }
}
