//! What core gives the sidecar: checkpoints, and entries of the log.

use std::path::Path;

use metastore_messages::admin as pb;
use metastore_messages::etcdserverpb::{DefragmentRequest, HashKvRequest};
use metastore_tests::client::requests::{delete, put};
use metastore_tests::cluster::Members;
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::filler;
use metastore_tests::member::{Core, admin};
use metastore_tests::volume::Volume;
use time::OffsetDateTime;
use tonic::Code;

use crate::harness::{LIMIT, NO_CATCHUP, files_below};

async fn keep_log(core: &Core, stored_index: u64) {
    admin(core).keep_log(pb::KeepLogRequest { stored_index, ..Default::default() }).await.unwrap();
}

async fn read_log(core: &Core, from_index: u64) -> pb::ReadLogResponse {
    admin(core)
        .read_log(pb::ReadLogRequest { from_index, linearizable: false })
        .await
        .unwrap()
        .into_inner()
}

fn unix_ms() -> i64 {
    (OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000).try_into().unwrap()
}

#[tokio::test]
async fn a_checkpoint_lives_as_long_as_its_stream_and_there_are_at_most_two() {
    let core = Core::start().await;
    let client = core.client();
    let mut admin = admin(&core);
    let revision = client.set("key", "value").await;
    let hash = client.hash_kv(HashKvRequest { revision }).await.unwrap().hash;
    let mut hold = async || admin.hold_checkpoint(pb::HoldCheckpointRequest {}).await;
    let mut streams = [hold().await.unwrap().into_inner(), hold().await.unwrap().into_inner()];
    assert_eq!(hold().await.unwrap_err().code(), Code::ResourceExhausted);
    let held = streams[0].message().await.unwrap().unwrap();
    assert_eq!((held.revision, held.hash_kv, held.keys), (revision, hash, 1));

    client.compact_to(client.set("key", "other").await).await;
    let directory = Path::new(&held.directory);
    assert!(held.files.iter().any(|file| file.name == "CURRENT"));
    for file in &held.files {
        assert_eq!(directory.join(&file.name).metadata().unwrap().len(), file.bytes);
        assert_eq!(file.end_hash.is_empty(), !file.name.contains(".sst"), "{}", file.name);
    }
    drop(streams);
    let is_empty = async || files_below(directory.parent().unwrap()).is_empty().then_some(());
    eventually("both checkpoints are removed", LIMIT, is_empty).await;
    let mut next = eventually("another one is held", LIMIT, async || hold().await.ok()).await;
    assert_ne!(next.get_mut().message().await.unwrap().unwrap().hash_kv, hash);
}

#[tokio::test]
async fn entries_after_a_checkpoint_stay_although_they_exceed_the_limit_of_the_log() {
    // Of such a volume the log may take 30 MiB.
    let core = Core::start_with(&[NO_CATCHUP, ("METASTORE_DISK_CAPACITY_BYTES", "600MiB")]).await;
    let client = core.client();
    keep_log(&core, 0).await;
    let mut stream = admin(&core).hold_checkpoint(pb::HoldCheckpointRequest {}).await.unwrap();
    let held = stream.get_mut().message().await.unwrap().unwrap();
    for _ in 0..48 {
        let mut value = vec![0; 1 << 20];
        rand::fill(&mut value[..]);
        client.put(put("large", &value)).await.unwrap();
    }
    // This flushes the store, and the log is truncated after a flush.
    client.defragment(DefragmentRequest {}).await.unwrap();
    client.set("truncated", "1").await;
    assert!(!read_log(&core, held.applied_index + 1).await.is_gone);
}

#[tokio::test]
async fn a_checkpoint_is_given_up_when_the_disk_fills() {
    let Some(volume) = Volume::new(400, "a backup on a disk that fills") else { return };
    let mut core = Core::launch_on(&volume.path().join("data"), &[]);
    core.ready().await;
    let mut admin = admin(&core);
    let mut stream = admin.hold_checkpoint(pb::HoldCheckpointRequest {}).await.unwrap();
    let held = stream.get_mut().message().await.unwrap().unwrap();
    filler::fill_at_once(&volume.path(), 0);
    let ended = tokio::time::timeout(LIMIT, stream.get_mut().message()).await.unwrap();
    assert_eq!(ended.unwrap_err().code(), Code::Aborted);
    assert!(!Path::new(&held.directory).exists());
    let is_refused = async || admin.hold_checkpoint(pb::HoldCheckpointRequest {}).await.err();
    let refused = eventually("a full disk gets no checkpoint", LIMIT, is_refused).await;
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(core.process().has_ended().is_none());
}

#[tokio::test]
async fn every_member_has_the_same_revision_and_time_for_an_entry_also_after_a_restart() {
    let mut members = Members::start(3, &[]).await;
    for core in &members.cores {
        keep_log(core, 0).await;
    }
    members.client(0).set("first", "1").await;
    let from = read_log(&members.cores[0], 2).await.applied_index + 1;
    let mut made = Vec::new();
    for index in 0..3 {
        let client = members.client(index);
        let before = unix_ms();
        let revision = client.set("key", "value").await;
        made.push((revision, before..=unix_ms()));
        client.delete(delete("missing")).await.unwrap();
    }
    members.assert_same_history().await;
    members.client(0).revision().await;
    let entries = read_log(&members.cores[0], from).await.entries;
    assert!(entries.len() >= 6, "{entries:?}");
    for (revision, call) in made {
        let entry = entries.iter().find(|entry| entry.revision == revision).unwrap();
        assert!(call.contains(&entry.unix_ms), "{entry:?} is not within {call:?}");
    }
    assert!(members.cores[1].stop().await.success());
    members.cores[1].restart().await;
    members.cores[2].kill();
    members.cores[2].restart().await;
    let changes = |entries: &[pb::LogEntry]| {
        let changes = entries.chunk_by(|one, next| one.revision == next.revision);
        changes.map(|same| same[0].clone()).collect::<Vec<_>>()
    };
    for core in &members.cores[1..] {
        eventually("it has all", LIMIT, async || core.client().delete(delete("-")).await.ok())
            .await;
        let again = read_log(core, from).await.entries;
        // After a crash before the first flush, the revisions of replayed entries are not known.
        let is_known = again[0].revision != 0;
        assert!(is_known || core.port() == members.cores[2].port());
        assert!(!is_known || changes(&again) == changes(&entries), "{again:?}");
    }
}

#[tokio::test]
async fn entries_come_in_small_batches_and_are_gone_when_they_are_stored() {
    let core = Core::start_with(&[NO_CATCHUP]).await;
    let client = core.client();
    keep_log(&core, 0).await;
    Values::of(300_000).fill(&client, "large", 0..40, |_| 0).await;
    client.compact_to(client.set("last", "1").await).await;
    let mut next = 2;
    loop {
        let read = read_log(&core, next).await;
        assert!(!read.is_gone);
        assert!(read.entries.iter().map(|it| it.payload.len()).sum::<usize>() <= 1 << 20);
        assert!(read.entries.iter().zip(next..).all(|(entry, index)| entry.index == index));
        let Some(last) = read.entries.last() else {
            break assert_eq!(next, read.applied_index + 1);
        };
        next = last.index + 1;
    }
    assert!(read_log(&core, u64::MAX).await.entries.is_empty());
    keep_log(&core, next - 1).await;
    let is_gone = async || Some(read_log(&core, 2).await).filter(|it| it.is_gone);
    let gone = eventually("the first entry is gone", LIMIT, is_gone).await;
    assert!(gone.entries.is_empty() && gone.first_index > 2);
}
