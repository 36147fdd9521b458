//! No probe fails while core works at its limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metastore_tests::member::{Core, Sidecar};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Probes a second, and the duration; `METASTORE_TESTS_PROBE_SECONDS` sets another one.
const RATE: u32 = 1_000;
const SECONDS: u64 = 8;
const WRITERS: usize = 100;
/// Fewer than the sidecar's 512 connections. Beyond those, it closes the connection of a client
/// that is slow, as this one is on a busy machine.
const PROBES_MAX: usize = 400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_probe_is_wrong_under_full_load() {
    let core = Core::start().await;
    let sidecar = Arc::new(Sidecar::start(&core, &[]).await);
    crate::table::reached("serving", &sidecar).await;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = core.client();
        let stop = Arc::clone(&stop);
        writers.spawn(async move {
            let mut written = 0_u64;
            while !stop.load(Ordering::Relaxed) {
                client.set(&format!("key-{writer}"), "some value").await;
                written += 1;
            }
            written
        });
    }
    let given = std::env::var("METASTORE_TESTS_PROBE_SECONDS").ok();
    let seconds = given.map_or(SECONDS, |given| given.parse().unwrap());
    let mut ticks = interval(Duration::from_secs(1) / RATE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut probes = JoinSet::new();
    let mut took = Vec::new();
    let begun = Instant::now();
    for number in 0..u64::from(RATE) * seconds {
        ticks.tick().await;
        if probes.len() == PROBES_MAX {
            took.push(probes.join_next().await.unwrap().unwrap());
        }
        let sidecar = Arc::clone(&sidecar);
        let path = ["/readiness", "/liveness", "/startup", "/health"][number as usize % 4];
        probes.spawn(async move {
            let started = Instant::now();
            let response = sidecar.probe(path).await;
            assert_eq!(response.status, 200, "{path}: {}", response.body);
            started.elapsed()
        });
        while let Some(done) = probes.try_join_next() {
            took.push(done.unwrap());
        }
    }
    took.extend(probes.join_all().await);
    let elapsed = begun.elapsed();
    stop.store(true, Ordering::Relaxed);
    let written: u64 = writers.join_all().await.into_iter().sum();
    took.sort_unstable();
    // Not checked: `make bench` measures latencies.
    eprintln!(
        "{} probes in {elapsed:?} beside {written} writes: median {:?}, p99 {:?}, longest {:?}",
        took.len(),
        took[took.len() / 2],
        took[took.len() * 99 / 100],
        took[took.len() - 1]
    );
}
