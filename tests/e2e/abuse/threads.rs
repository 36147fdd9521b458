//! Which of core's threads a load uses: a list starts none, a write wakes only those that wait for
//! it, and a start warms the page cache.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use metastore_tests::client::requests::{prefix, watch, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{numbered, revision};
use metastore_tests::data::{Values, tables};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::skip::skip;
use rustix::fs::{Advice, fadvise};
use tokio::time::timeout;

/// A tick wakes all workers that have events, so these tests need rare ticks.
const RARE_TICKS: [(&str, &str); 3] = [
    ("METASTORE_SERVING_THREADS", "8"),
    ("METASTORE_HEARTBEAT_INTERVAL", "10s"),
    ("METASTORE_ELECTION_TIMEOUT", "50s"),
];

fn drop_from_page_cache(path: &Path) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            drop_from_page_cache(&entry.unwrap().path());
        }
    } else if path.is_file() {
        fadvise(File::open(path).unwrap(), 0, None, Advice::DontNeed).unwrap();
    }
}

/// Restarts core with an empty page cache. Returns the bytes that it has read from the disk when
/// the thread `warm` has ended.
async fn restart_cold(core: &mut Core) -> u64 {
    core.stop().await;
    drop_from_page_cache(core.data());
    core.restart().await;
    let has_ended = async || (!core.process().has_thread("warm")).then_some(());
    eventually("the page cache is warm", Duration::from_secs(60), has_ended).await;
    bytes_from_disk(core)
}

fn bytes_from_disk(core: &mut Core) -> u64 {
    core.process().figure("io", "read_bytes:").unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_warms_the_page_cache_as_far_as_the_memory_allows() {
    /// What a container of 320 MiB leaves for clients and the page cache.
    const WARMED_BYTES_MAX: u64 = 128 << 20;
    let mut core = Core::launch_with_memory(320, &[("METASTORE_LOG_FORMAT", "json")]);
    core.ready().await;
    let values = Values::of(100_000);
    values.fill(&core.client(), "first", 0..200, |_| 0).await;
    let before_list = restart_cold(&mut core).await;
    if before_list < 1 << 20 {
        return skip("the temporary directory is not on a disk");
    }
    let listed = core.client().range(prefix("first")).await.unwrap().kvs;
    assert_eq!(listed.len(), 200);
    let for_list = bytes_from_disk(&mut core) - before_list;
    assert!(for_list < 10 << 20, "the list of 20 MB has read {for_list} bytes from the disk");

    values.fill(&core.client(), "more", 0..3000, |_| 0).await;
    restart_cold(&mut core).await;
    assert!(tables(&core).values().sum::<u64>() > 2 * WARMED_BYTES_MAX);
    let last_warmed = async || {
        let output = core.output();
        let line = output.lines().filter(|line| line.contains("into the page cache")).nth(1)?;
        serde_json::from_str::<serde_json::Value>(line).ok()?["bytes"].as_u64()
    };
    let warmed = eventually("the log has the bytes", Duration::from_secs(60), last_warmed).await;
    assert!((WARMED_BYTES_MAX / 3..WARMED_BYTES_MAX + (1 << 20)).contains(&warmed), "{warmed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fixed_pool_reads_ahead_of_a_list_that_is_not_cached() {
    const KEYS: usize = 2000;
    let mut core = Core::start().await;
    let values = Values::of(10_000);
    values.fill(&core.client(), "k", 0..KEYS, |_| 0).await;
    restart_cold(&mut core).await;
    drop_from_page_cache(core.data());
    let before = core.process().thread_figures("read-ahead", "io", "rchar:");
    let listed = core.client().range(prefix("k")).await.unwrap().kvs;
    assert_eq!(listed.len(), KEYS);
    for (number, kv) in listed.iter().enumerate() {
        values.assert_is(kv, "k", number);
    }
    if core.process().thread_figures("", "io", "read_bytes:").values().all(|bytes| *bytes < 1 << 20)
    {
        return skip("the temporary directory is not on a disk");
    }
    let after = core.process().thread_figures("read-ahead", "io", "rchar:");
    assert!(before.keys().eq(after.keys()), "{before:?} {after:?}");
    assert!(after.values().sum::<u64>() > before.values().sum(), "{before:?} {after:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_do_not_wake_the_workers_that_watch_other_keys() {
    const PUTS: u64 = 400;
    let mut core = Core::start_with(&RARE_TICKS).await;
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(Watching::one(&core.client(), watch_prefix("other/")).await);
    }
    let writer = core.client();
    let wake_ups = |core: &mut Core| {
        core.process().thread_figures("serve-", "status", "voluntary_ctxt_switches:")
    };
    let before = wake_ups(&mut core);
    for _ in 0..PUTS {
        writer.set("key", "value").await;
    }
    let after = wake_ups(&mut core);
    assert_eq!(after.len(), 8);
    let busy = after.iter().filter(|(thread, count)| **count - before[*thread] > PUTS / 4);
    // The first worker gets all events, and another one serves the writer.
    assert!(busy.count() <= 2, "{before:?} {after:?}");
}

/// Without a wake-up of its own, each response would wait for the next tick or for a timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_was_not_woken_for_writes_responds_with_their_revision() {
    const ROUNDS: usize = 50;
    let core = Core::start_with(&RARE_TICKS).await;
    let writer = core.client();
    writer.set("first", "").await;
    let mut stream = Watching::one(&core.client(), watch("watched")).await;
    let rounds = async {
        for round in 0..ROUNDS {
            let key = numbered("key", round);
            let newest = writer.set(&key, "1").await;
            stream.ask_progress().await;
            assert_eq!(revision(&stream.next().await.header), newest, "progress");

            let newest = writer.set(&key, "2").await;
            stream.create(watch(&key)).await;
            let created = stream.next().await;
            assert_eq!(revision(&created.header), newest, "creation");

            writer.set("other", "").await;
            let newest = writer.set(&key, "3").await;
            assert_eq!(stream.events(1).await[0].kv.as_ref().unwrap().mod_revision, newest);

            let newest = writer.set("other", "").await;
            stream.cancel(created.watch_id).await;
            assert_eq!(revision(&stream.next().await.header), newest, "cancellation");
        }
    };
    // The timeout for a creation is one second.
    let one_timeout_in_each_round = Duration::from_secs(ROUNDS as u64);
    timeout(one_timeout_in_each_round, rounds).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_progress_notification_has_the_revision_of_events_that_no_watcher_wanted() {
    let interval = ("METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL", "100ms");
    let core = Core::start_with(&[&RARE_TICKS[..], &[interval]].concat()).await;
    let writer = core.client();
    writer.set("first", "").await;
    let mut create = watch("watched");
    create.progress_notify = true;
    let mut stream = Watching::one(&core.client(), create).await;
    let rounds = async {
        for _ in 0..10 {
            let newest = writer.set("other", "").await;
            while revision(&stream.next().await.header) < newest {}
        }
    };
    let five_ticks = Duration::from_secs(50);
    timeout(five_ticks, rounds).await.unwrap();
}
