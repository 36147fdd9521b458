//! The disk becomes full to the last byte while many rows are only in memory and clients go on
//! writing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metastore_tests::client::requests::{delete, put};
use metastore_tests::client::{Client, numbered};
use metastore_tests::eventually::eventually;
use tokio::task::JoinSet;

use crate::filler;
use crate::pod::{LIMIT, Pod};

const WRITERS: usize = 8;
/// Below 4 KiB, from which on values are stored apart: so all of it waits in memory for a flush.
const VALUE_BYTES: usize = 4_000;
/// Puts of a writer before the disk is full, and how long they may take.
const BEFORE: usize = 1_000;
const BEFORE_LIMIT: Duration = Duration::from_secs(120);
/// Longer than core takes to find out that a write of its store is stuck.
const FULL: Duration = Duration::from_secs(20);

/// Puts, and deletes every second key, until the test `is_over`. Returns the keys that must be
/// there.
async fn write(client: Client, writer: usize, is_over: Arc<AtomicBool>) -> Vec<bytes::Bytes> {
    let name = format!("w{writer}");
    let mut kept = Vec::new();
    for number in 0.. {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let key = numbered(&name, number);
        if client.put(put(&key, vec![writer as u8; VALUE_BYTES])).await.is_err() {
            // A put without a response may have been applied, so the key is deleted.
            client.delete(delete(&key)).await.ok();
        } else if number % 2 == 0 {
            kept.push(key);
        } else {
            client.delete(delete(&key)).await.ok();
        }
    }
    kept
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_survives_a_disk_that_is_full_under_its_writes() {
    let Some(mut pod) = Pod::start("a disk that is full under writes").await else { return };
    let mut writers = JoinSet::new();
    let is_over = Arc::new(AtomicBool::new(false));
    for writer in 0..WRITERS {
        writers.spawn(write(pod.core.client(), writer, Arc::clone(&is_over)));
    }
    let written = numbered("w0", BEFORE);
    eventually("enough is written", BEFORE_LIMIT, async || pod.client.get(&written).await).await;
    filler::fill_at_once(&pod.volume(), 0);
    tokio::time::sleep(FULL).await;
    is_over.store(true, Ordering::Relaxed);
    let kept = writers.join_all().await.concat();
    let ended = pod.core.process().has_ended();
    eprintln!("{} keys must be there; core's end: {ended:?}", kept.len());
    assert!(ended.is_none_or(|status| status.code() == Some(74)), "{ended:?}");
    filler::free(&pod.volume());
    if ended.is_some() {
        pod.core.restart().await;
    }
    let client = pod.core.client();
    eventually("it takes writes", LIMIT, async || client.put(put("again", "1")).await.ok()).await;
    for key in &kept {
        assert!(client.get(key).await.is_some(), "{key:?} is lost");
    }
    pod.core.kill();
}
