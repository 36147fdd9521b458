//! The object store, or the host that uploads, is away while clients write.

use std::time::Duration;

use metastore_tests::client::Client;
use metastore_tests::cluster::Members;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use tokio::time::{Instant, sleep};

use crate::harness::{
    Bucket, Contents, LIMIT, NO_CATCHUP, bytes_of, files_below, refused_restore, restore, verify,
};

/// The log may take a twentieth of it.
const CAPACITY: (&str, &str) = ("METASTORE_DISK_CAPACITY_BYTES", "400MiB");
/// That twentieth, a round of the load, and the two files of the log that are not wholly needed.
const LOG_BYTES_MAX: u64 = (20 + 4 + 8) << 20;

/// Writes 4 MiB to the log, and compacts: that flushes, so that only backups need these entries.
/// No write may be refused. Returns the newest revision.
async fn round(client: &Client, values: &Values) -> i64 {
    let mut revision = 0;
    for number in 0..16 {
        revision = client.set("large", values.get(number)).await;
    }
    client.compact_to(revision).await;
    revision
}

fn log_bytes(core: &Core) -> u64 {
    let files = files_below(&core.data().join("log"));
    bytes_of(files.iter().filter(|file| file.extension().is_some_and(|it| it == "log")))
}

#[tokio::test]
async fn entries_wait_in_the_log_for_the_object_store_also_through_a_restart() {
    let bucket = Bucket::new();
    let mut core = Core::start_with(&[CAPACITY, NO_CATCHUP]).await;
    let client = core.client();
    let values = Values::of(256 << 10);
    let _sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    bucket.has(client.set("before", "1").await).await;
    bucket.go_away();
    let during = client.set("during", "1").await;
    let expected = Contents::of(&client).await;
    round(&client, &values).await;
    round(&client, &values).await;
    core.kill();
    core.restart().await;
    let client = core.client();
    round(&client, &values).await;
    bucket.come_back();
    bucket.has(client.set("after", "1").await).await;

    let restored = restore(&bucket.url, &["--to-revision", &during.to_string()], &[]).await;
    assert_eq!(Contents::of(&restored.core.client()).await, expected);
    verify(&bucket.url, &[]).await.succeeded();
    let is_freed = async || (log_bytes(&core) <= 8 << 20).then_some(());
    eventually("stored entries leave the log", LIMIT, is_freed).await;
}

#[tokio::test]
async fn a_long_outage_refuses_no_write_fills_no_disk_and_ends_with_a_new_backup() {
    outlast(Duration::from_secs(3)).await;
}

#[tokio::test]
#[ignore = "takes five minutes: make test-backups"]
async fn so_does_an_outage_of_five_minutes() {
    outlast(Duration::from_secs(300)).await;
}

#[expect(clippy::cognitive_complexity, reason = "a straight story: each await counts")]
async fn outlast(outage: Duration) {
    let bucket = Bucket::new();
    let core = Core::start_with(&[CAPACITY, NO_CATCHUP]).await;
    let client = core.client();
    let values = Values::of(256 << 10);
    let mut sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    let before = client.set("before", "1").await;
    bucket.has(before).await;
    bucket.go_away();
    // The sidecar may have read one segment of 8 MiB already, and stores it after the outage.
    for _ in 0..3 {
        round(&client, &values).await;
    }
    let during = round(&client, &values).await;
    let since = Instant::now();
    let mut rounds = 0;
    let mut most = 0;
    while since.elapsed() < outage || rounds < 12 {
        round(&client, &values).await;
        let is_bounded = async || (log_bytes(&core) <= LOG_BYTES_MAX).then_some(());
        eventually("the log is within its limit", LIMIT, is_bounded).await;
        most = most.max(bytes_of(&files_below(core.data())));
        rounds += 1;
        sleep(outage / 300).await;
    }
    let peak = sidecar.process().peak_bytes();
    eprintln!("{} MiB written; the disk had {most} bytes at most, the sidecar {peak}", 4 * rounds);
    assert!(most < 200 << 20 && peak < 128 << 20);
    assert_eq!(sidecar.probe("/liveness").await.status, 200);
    bucket.come_back();
    bucket.has(client.revision().await).await;
    let later = client.set("later", "1").await;
    let expected = Contents::of(&client).await;
    bucket.has(client.set("last", "1").await).await;

    let restored = restore(&bucket.url, &["--to-revision", &later.to_string()], &[]).await;
    assert!(Contents::of(&restored.core.client()).await == expected);
    let lost = refused_restore(&bucket.url, &["--to-revision", &during.to_string()]).await;
    lost.assert_refused(65, &["gap between"]);
    verify(&bucket.url, &[]).await.succeeded();
}

/// With the default log interval. Returns how old the first write that the uploader has not stored
/// became before another member stored it.
async fn exposure_when_the_uploaders_host_dies() -> Duration {
    let bucket = Bucket::new();
    let mut members = Members::start(3, &[]).await;
    let variables = [("METASTORE_BACKUP_URL", &*bucket.url)];
    let mut sidecars = vec![Sidecar::start(&members.cores[0], &variables).await];
    bucket.has(1).await;
    for core in &members.cores[1..] {
        sidecars.push(Sidecar::start(core, &variables).await);
    }
    // The uploader's next segment is due a whole interval after this one.
    let client = members.client(1);
    bucket.has(client.set("key", "stored").await).await;
    let revision = client.set("key", "exposed").await;
    let since = Instant::now();
    members.cores[0].kill();
    sidecars[0].process().kill();
    bucket.has(revision).await;
    let exposure = since.elapsed();
    drop((sidecars, members));
    assert_eq!(restore(&bucket.url, &[], &[]).await.core.client().value("key").await, "exposed");
    exposure
}

#[tokio::test]
async fn the_stored_log_lacks_at_most_15_seconds_when_the_uploaders_host_dies() {
    let mut exposures = Vec::new();
    // The timers need 12 s. A machine that stalls can only add to that, so the best round counts.
    while exposures.last().is_none_or(|it| *it > Duration::from_secs(15)) {
        assert!(exposures.len() < 3, "{exposures:?}");
        exposures.push(exposure_when_the_uploaders_host_dies().await);
    }
    eprintln!("the write was stored after {exposures:?}");
}
