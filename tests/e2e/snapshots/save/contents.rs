//! The file is of one revision, every member makes it, and its size does not show in memory.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{delete_everything, key};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{self, LIMIT, Members};
use metastore_tests::data::{Values, count};
use metastore_tests::etcd::programs::Programs;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;

use super::stream::{Saving, fill};

async fn hash(client: &Client) -> u32 {
    client.hash_kv(pb::HashKvRequest { revision: 0 }).await.unwrap().hash
}

#[tokio::test]
async fn etcd_restores_the_snapshot_of_an_empty_store() {
    let Some(programs) = Programs::newest() else { return };
    let core = Core::start().await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("saved.db");
    programs.save(&core.url(), "", &file).await;
    let etcd = programs.serve(&file).await;
    assert_eq!(hash(&etcd.client()).await, hash(&core.client()).await);
    assert_eq!(etcd.client().set("first", "key").await, 2);
}

#[tokio::test]
async fn the_file_has_its_revision_although_all_is_deleted_and_reclaimed_meanwhile() {
    let Some(programs) = Programs::newest() else { return };
    let core = Core::start().await;
    let dir = tempfile::tempdir().unwrap();
    let client = core.client();
    let large = Values::of(50_000);
    fill(&core).await;
    // These come last in the file, so core reads them after the compaction.
    large.fill(&client, "large", 0..100, |_| 0).await;
    Values::of(6000).fill(&client, "large", 0..50, |_| 0).await;
    let revision = client.revision().await;
    let expected = hash(&client).await;
    let saving = Saving::begin(&core).await.unwrap();
    assert_eq!(saving.revision(), revision);
    client.delete(delete_everything()).await.unwrap();
    client.compact_to(client.set("later", "key").await).await;

    let file = saving.finish_in(dir.path()).await;
    assert_eq!(programs.status(&file).await["revision"], revision);
    let etcd = programs.serve(&file).await;
    let restored = etcd.client();
    assert_eq!((restored.revision().await, hash(&restored).await), (revision, expected));
    large.assert_is(&restored.get(numbered("large", 99)).await.unwrap(), "large", 99);
    // bbolt rebalances every page of a tree with three levels.
    restored.wipe().await;
    assert_eq!(count(&restored, "small").await, 0);
}

#[tokio::test]
async fn a_voter_and_a_learner_send_their_data_without_a_quorum() {
    let Some(programs) = Programs::newest() else { return };
    let mut members = Members::start(2, &[]).await;
    members.all_vote().await;
    let list = [members.list.clone(), vec![cluster::list(3).remove(2)]].concat();
    let peer_ur_ls = vec![list[2].split_once('=').unwrap().1.to_owned()];
    let add = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
    let client = members.client(0);
    eventually("a learner is added", LIMIT, async || client.member_add(add.clone()).await.ok())
        .await;
    let learner = cluster::launch(&list, 2, &[("METASTORE_INITIAL_CLUSTER_STATE", "existing")]);
    let revision = client.set("key", "value").await;
    eventually("the learner has the key", LIMIT, async || {
        let local = pb::RangeRequest { serializable: true, ..key("key") };
        learner.client().range(local).await.ok()?.kvs.pop()
    })
    .await;
    assert!(learner.client().status(pb::StatusRequest {}).await.unwrap().is_learner);
    members.cores[1].kill();
    eventually("there is no leader", LIMIT, async || {
        (client.status(pb::StatusRequest {}).await.ok()?.leader == 0).then_some(())
    })
    .await;

    let dir = tempfile::tempdir().unwrap();
    for (core, name) in [(&members.cores[0], "voter.db"), (&learner, "learner.db")] {
        let file = dir.path().join(name);
        programs.save(&core.url(), "", &file).await;
        assert_eq!(programs.status(&file).await["revision"], revision, "{name}");
    }
}

#[tokio::test]
async fn a_snapshot_of_twice_its_memory_bound_takes_less_than_64_mib() {
    let Some(programs) = Programs::newest() else { return };
    let mut core = Core::start_with(&[("METASTORE_MAX_REQUEST_BYTES", "10MiB")]).await;
    let client = core.client();
    Values::of(2000).fill(&client, "small", 0..40_000, |_| 0).await;
    for number in 0..7 {
        // It compresses, so RocksDB needs a second buffer to read it.
        let value = [Values::of(7_000_000).get(number).to_vec(), vec![0; 3_000_000]].concat();
        client.set(numbered("huge", number), value).await;
    }
    // A new process has neither a high peak nor free memory to use again.
    core.stop().await;
    core.restart().await;
    let before = core.rss_bytes();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("saved.db");
    programs.save(&core.url(), "", &file).await;
    let grown = core.peak_bytes() - before;
    let bytes = file.metadata().unwrap().len();
    eprintln!("core has grown by {} MiB for a file of {} MiB", grown >> 20, bytes >> 20);
    assert!(bytes > 128 << 20 && grown < 64 << 20);
    programs.check(&file).await;
}
