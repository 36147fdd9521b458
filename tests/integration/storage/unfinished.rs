//! A member whose files contain the early rows of a large delete, and whose log lacks the entry. A
//! snapshot that was made during the delete leaves it in that state.

use std::path::Path;
use std::sync::Arc;

use metastore_core::api::etcd::convert;
use metastore_core::store::engine::rocks::{OpenMode, RocksEngine};
use metastore_core::store::snapshot::has_unfinished_change;
use metastore_core::store::{Batch, Engine, Store};
use metastore_domain::auth::Caller;
use metastore_domain::effects::{LoggedEvent, Spill, Spilled};
use metastore_domain::{Command, Fault, Mutation, Overlay, Revision};
use metastore_messages::admin::HoldCheckpointRequest;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{
    Operation, delete_everything, delete_span, prefix, put, txn, watch_everything,
};
use metastore_tests::client::watching::{Watching, briefs};
use metastore_tests::data::{Values, count, in_the_middle};
use metastore_tests::etcd::site::Site;
use metastore_tests::member::{Core, admin, copy_directory};

const KEYS: usize = 300;

/// Writes the rows that a member writes before the last batch of a large change.
struct EarlyRows<'s>(&'s Store);

impl Spill for EarlyRows<'_> {
    fn keys_per_part(&self) -> usize {
        KEYS / 3
    }

    fn bytes_per_part(&self) -> usize {
        4 << 20
    }

    fn take(&self, part: Vec<Mutation>) -> Result<Spilled, Fault> {
        let mut batch = Batch::default();
        part.iter().filter(|it| it.is_early_row()).for_each(|it| batch.add(it));
        self.0.engine().write(&batch).map(|()| Spilled::EarlyRows)
    }
}

fn begin_to_apply(core: &Core, request: pb::TxnRequest, revision: i64) {
    let engine =
        RocksEngine::open(&core.data().join("state"), OpenMode::Existing, 1 << 20).unwrap();
    let store = Store::new(Arc::new(engine));
    let mut machine = store.recover().unwrap().machine;
    let rows = store.newest();
    assert_eq!(machine.revision, revision, "the stop has flushed everything");
    let early = EarlyRows(&store);
    let mut overlay = Overlay::new(&rows).with_spill(&early);
    machine.apply(&mut overlay, 0, &Caller::Member, Command::Txn(convert::txn(request))).unwrap();
    store.engine().flush().unwrap();
    assert!(has_unfinished_change(store.engine().newest()).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_new_cluster_shows_nothing_of_an_unfinished_delete() {
    let mut core = Core::start().await;
    let client = core.client();
    let values = Values::of(5_000);
    let lease = client.granted(600).await;
    let other_lease = client.granted(600).await;
    values.fill(&client, "k", 0..KEYS, |_| lease).await;
    let revision = client.set("plain", "1").await;
    core.stop().await;
    let leased = pb::PutRequest { lease: other_lease, ..put("plain", "2") };
    begin_to_apply(&core, txn([leased.op(), delete_span("k/", "k0").op()]), revision);
    core.set("METASTORE_FORCE_NEW_CLUSTER", "true");
    core.restart().await;

    let client = core.client();
    assert_eq!(client.set("next", "1").await, revision + 1);
    let from_then = pb::WatchCreateRequest { start_revision: revision + 1, ..watch_everything() };
    let events = Watching::one(&client, from_then).await.next().await.events;
    assert_eq!((events.len(), briefs(&events[..1])), (1, vec!["PUT next=1".to_owned()]));
    let before = client.range(pb::RangeRequest { revision, limit: 1, ..prefix("k/") }).await;
    assert_eq!(before.unwrap().count, KEYS as i64);

    client.compact_to(client.revision().await).await;
    client.defragment(pb::DefragmentRequest {}).await.unwrap();
    let kvs = client.range(prefix("k/")).await.unwrap().kvs;
    assert_eq!(kvs.len(), KEYS);
    kvs.iter().enumerate().for_each(|(number, kv)| values.assert_is(kv, "k", number));
    for id in [lease, other_lease] {
        client.revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
    }
    assert_eq!(count(&client, "k/").await, 0, "the keys still belong to their lease");
    assert_eq!(client.value("plain").await, "1", "this key never had a lease");
}

#[tokio::test]
async fn the_early_rows_of_a_large_delete_without_its_entry_are_refused() {
    let Some(site) = Site::new() else { return };
    let mut core = Core::start().await;
    let at = Revision::start_of(core.client().set("a", "1").await + 1);
    core.stop().await;
    let mut batch = Batch::default();
    let key = "a".into();
    let ended = None;
    let event = LoggedEvent { at, key, is_delete: true, dead_rows: 0, dead_bytes: 0, ended };
    batch.add(&Mutation::LogEvent(event));
    let engine =
        RocksEngine::open(&core.data().join("state"), OpenMode::Existing, 1 << 20).unwrap();
    engine.write(&batch).and_then(|()| engine.flush()).unwrap();
    drop(engine);
    site.assert_refused(core.data(), &[], 65, "in the middle of a large delete").await;
}

#[tokio::test]
async fn no_checkpoint_has_a_part_of_a_large_delete() {
    let core = Core::start().await;
    let copy = tempfile::tempdir().unwrap();
    let client = core.client();
    Values::of(10).fill(&client, "many", 0..60_000, |_| 0).await;
    let deleting = tokio::spawn(async move { client.delete(delete_everything()).await });
    in_the_middle(&core).await;
    // Some events are written by now.
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    let mut stream = admin(&core).hold_checkpoint(HoldCheckpointRequest {}).await.unwrap();
    let held = stream.get_mut().message().await.unwrap().unwrap();
    let state = copy.path().join("state");
    copy_directory(Path::new(&held.directory), &state);
    let engine = RocksEngine::open(&state, OpenMode::Existing, 1 << 20).unwrap();
    assert!(!has_unfinished_change(engine.newest()).unwrap(), "{} keys", held.keys);
    deleting.abort();
}
