//! A volume is filled to the last byte, or inode: from the alarm to its end.

use metastore_messages::etcdserverpb::DeleteRangeRequest;
use metastore_tests::client::numbered;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Sidecar;
use tokio::time::Instant;

use crate::filler;
use crate::pod::{LIMIT, Pod, assert_alarm_is_visible, until, until_metric};
use crate::writer::{Writer, assert_all_there};

const RATE: u64 = 50_000_000;
/// How many keys are deleted while the disk is full.
const DELETED: usize = 10;

/// Waits for the alarm, and checks what works on the full disk.
async fn assert_works_while_full(pod: &mut Pod, sidecar: &Sidecar) {
    pod.until_alarms(1).await;
    pod.assert_refuses_writes().await;
    assert_alarm_is_visible(sidecar).await;
    until_metric(sidecar, "metastore_sidecar_disk_level{level=\"low\"} 1").await;
    let delete = DeleteRangeRequest {
        key: numbered("k", 0),
        range_end: numbered("k", DELETED),
        prev_kv: false,
    };
    let deleted = pod.client.delete(delete).await.expect("deletes work on a full disk");
    assert_eq!(deleted.deleted, i64::try_from(DELETED).unwrap());
    // Answered also if another program has taken all the space that core needs to free more.
    pod.client.compact_to(deleted.header.unwrap().revision).await;
    assert_all_there(&pod.client, DELETED, DELETED + 10).await;
    assert_eq!(pod.core.process().has_ended(), None, "core goes on");
}

/// Frees the space: core clears the alarm by itself, and no acknowledged write is lost.
async fn assert_ends_well(mut pod: Pod, sidecar: Sidecar, writer: Writer) {
    let freed = Instant::now();
    filler::free(&pod.volume());
    pod.until_alarms(0).await;
    let took = freed.elapsed();
    pod.assert_takes_writes().await;
    until(&sidecar, "/health", 200).await;
    until_metric(&sidecar, "metastore_sidecar_disk_level{level=\"ok\"} 1").await;

    assert!(writer.refused() > 0, "no write was refused");
    let count = writer.stop().await;
    assert_all_there(&pod.client, DELETED, count).await;
    pod.core.kill();
    pod.core.restart().await;
    assert_all_there(&pod.core.client(), DELETED, count).await;
    eprintln!("{count} writes acknowledged, all there; cleared {took:?} after the space was freed");
    pod.core.kill();
}

/// Waits until there are enough keys to delete.
async fn enough_is_written(pod: &Pod) {
    eventually("enough is written", LIMIT, async || {
        pod.client.get(numbered("k", 2 * DELETED)).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn by_another_process_at_50_mb_a_second() {
    let Some(mut pod) = Pod::start("a disk that fills at 50 MB/s").await else { return };
    let sidecar = pod.sidecar().await;
    let writer = Writer::start(pod.client.clone());
    enough_is_written(&pod).await;
    let filling = filler::fill_slowly(&pod.volume(), RATE);
    pod.until_alarms(1).await;
    let left = filler::free_bytes(&pod.volume());
    assert!(left > 32 << 20, "{left} bytes were left when the alarm was raised");
    filling.join().unwrap();
    assert_works_while_full(&mut pod, &sidecar).await;
    eprintln!("50 MB/s: {} MB were left at the alarm", left / 1_000_000);
    assert_ends_well(pod, sidecar, writer).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn by_another_process_in_a_single_step() {
    let Some(mut pod) = Pod::start("a disk that fills at once").await else { return };
    let sidecar = pod.sidecar().await;
    let writer = Writer::start(pod.client.clone());
    enough_is_written(&pod).await;
    let filled = Instant::now();
    filler::fill_at_once(&pod.volume(), 0);
    pod.until_alarms(1).await;
    eprintln!("in a single step: alarm after {:?}", filled.elapsed());
    assert_works_while_full(&mut pod, &sidecar).await;
    assert_ends_well(pod, sidecar, writer).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_files_until_no_inode_is_left() {
    let Some(mut pod) = Pod::start("a volume without inodes").await else { return };
    let sidecar = pod.sidecar().await;
    let writer = Writer::start(pod.client.clone());
    enough_is_written(&pod).await;
    filler::use_up_inodes(&pod.volume());
    assert_works_while_full(&mut pod, &sidecar).await;
    assert_ends_well(pod, sidecar, writer).await;
}
