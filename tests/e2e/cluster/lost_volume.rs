//! A member on a host that has lost its volume creates no empty or second store.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use metastore_messages::etcdserverpb as pb;
use metastore_tests::bucket::Bucket;
use metastore_tests::client::requests::key;
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{ANY_DISK, Core, Sidecar, free_port};
use metastore_tests::operator::logged;

use crate::changes::add_next;

const CREATED: &str = "made a new cluster";

/// Empties the member's directory, and starts it again.
fn lose_volume(core: &mut Core) {
    core.kill();
    fs::remove_dir_all(core.data()).unwrap();
    fs::create_dir(core.data()).unwrap();
    core.launch_again();
}

/// Waits until core has logged `text` since it made its first store, and checks that it has none.
async fn waits_with(core: &Core, text: &str) {
    eventually(&format!("core logs {text:?}"), LIMIT, async || {
        let log = core.output();
        assert!(!core.data().join("IDENTITY").exists(), "{log}");
        log.rsplit(CREATED).next()?.contains(text).then_some(())
    })
    .await;
}

async fn cluster_id(core: &Core) -> u64 {
    core.client().status(pb::StatusRequest {}).await.unwrap().header.unwrap().cluster_id
}

/// A cluster that began with `first` members, whose settings list only these, and grew to `count`.
async fn grown(first: usize, count: usize) -> Members {
    let list = list(count);
    let cores = (0..first).map(|index| launch(&list[..first], index, &[])).collect();
    let mut members = Members { list, cores };
    members.ready().await;
    while members.cores.len() < count {
        add_next(&mut members).await;
    }
    members.all_vote().await;
    members.client(0).set("a", "1").await;
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lists_only_itself_joins_the_members_that_call_it() {
    let mut members = grown(1, 3).await;
    let id = cluster_id(&members.cores[0]).await;
    lose_volume(&mut members.cores[0]);
    members.cores[0].ready().await;
    assert_eq!(cluster_id(&members.cores[0]).await, id);
    members.all_vote().await;
    assert_eq!(members.client(0).value("a").await, "1");
    assert!(!members.cores[0].data().join("JOINING").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_listed_members_join_the_members_that_were_added_later() {
    let mut members = grown(2, 5).await;
    let id = cluster_id(&members.cores[0]).await;
    members.cores[1].kill();
    members.cores[..2].iter_mut().for_each(lose_volume);
    for core in &mut members.cores[..2] {
        core.ready().await;
        assert_eq!(cluster_id(core).await, id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_called_once_creates_no_store_after_the_caller_has_stopped() {
    let mut members = grown(1, 2).await;
    let [first, second] = &mut members.cores[..] else { panic!() };
    lose_volume(first);
    waits_with(first, "its cluster calls it").await;
    second.kill();
    first.kill();
    first.launch_again();
    waits_with(first, "JOINING to begin with an empty store").await;

    fs::remove_file(first.data().join("JOINING")).unwrap();
    first.ready().await;
    assert_eq!(first.client().range(key("a")).await.unwrap().count, 0);
}

/// After a power cut, the member without data may be the first to start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_began_while_the_others_were_down_stops_when_they_call() {
    let mut members = grown(1, 3).await;
    let id = cluster_id(&members.cores[0]).await;
    let (first, others) = members.cores.split_first_mut().unwrap();
    others.iter_mut().for_each(Core::kill);
    lose_volume(first);
    first.ready().await;
    first.client().set("b", "2").await;
    first.kill();
    first.restart().await;
    others.iter_mut().for_each(Core::launch_again);
    let ended = eventually("the second store ends", LIMIT, async || first.process().has_ended());
    assert_eq!(ended.await.code(), Some(65));

    others.iter_mut().for_each(Core::kill);
    first.launch_again();
    assert_eq!(first.settled().await.and_then(|it| it.code()), Some(65));
    assert_eq!(first.output().matches("start core again to join that cluster").count(), 2);
    fs::remove_file(first.data().join("DUPLICATE")).unwrap();
    first.restart().await;
    assert_eq!(first.client().value("b").await, "2");

    first.kill();
    others.iter_mut().for_each(Core::launch_again);
    for other in others {
        other.ready().await;
    }
    lose_volume(first);
    first.ready().await;
    assert_eq!(cluster_id(first).await, id);
    assert_eq!(first.client().value("a").await, "1");
}

/// A cluster of two whose first member has begun again by itself, while the second is down.
async fn begun_again(fresh_start: bool) -> Members {
    let mut members = grown(1, 2).await;
    let [first, second] = &mut members.cores[..] else { panic!() };
    if fresh_start {
        first.set("METASTORE_FRESH_START", &format!("{:x}", cluster_id(first).await));
    }
    second.kill();
    lose_volume(first);
    first.ready().await;
    members
}

async fn keeps_serving(core: &mut Core) {
    let runs = async || core.process().has_ended().is_none();
    throughout("the new store runs", Duration::from_secs(15), runs).await;
    core.client().set("b", "2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fresh_start_is_not_stopped_by_the_cluster_that_it_names() {
    let mut members = begun_again(true).await;
    members.cores[1].launch_again();
    keeps_serving(&mut members.cores[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_without_the_peer_port_does_not_end_the_listening() {
    let mut members = begun_again(false).await;
    let address = members.urls()[0].replace("http://", "");
    let [first, second] = &mut members.cores[..] else { panic!() };
    first.kill();
    let taken = std::net::TcpListener::bind(address).unwrap();
    first.restart().await;
    logged(first, "listens at its peer URLs for an earlier cluster").await;
    first.client().set("b", "2").await;
    first.stop().await;
    drop(taken);
    first.restart().await;
    second.launch_again();
    let ended = eventually("the second store ends", LIMIT, async || first.process().has_ended());
    assert_eq!(ended.await.code(), Some(65));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_is_not_stopped_after_its_first_day() {
    let mut members = begun_again(false).await;
    let [first, second] = &mut members.cores[..] else { panic!() };
    first.kill();
    let marker = fs::File::open(first.data().join("BEGAN-EMPTY")).unwrap();
    marker.set_modified(SystemTime::now() - Duration::from_hours(25)).unwrap();
    first.restart().await;
    second.launch_again();
    keeps_serving(first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_missed_a_removal_does_not_stop_the_store_that_replaces_it() {
    let mut members = grown(1, 4).await;
    let status = members.client(0).status(pb::StatusRequest {}).await.unwrap();
    let id = status.header.unwrap().member_id;
    members.cores[3].stop().await;
    members.client(1).member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    lose_volume(&mut members.cores[0]);
    members.cores[0].ready().await;
    members.cores[3].restart().await;
    keeps_serving(&mut members.cores[0]).await;
}

/// Writes a key, and waits until the cluster has a backup. Returns the cluster's id.
async fn backed_up(core: &mut Core, bucket: &Bucket) -> String {
    core.ready().await;
    core.client().set("a", "1").await;
    let id = format!("{:x}", cluster_id(core).await);
    let is_own = |file: &PathBuf| file.starts_with(bucket.path().join(&id));
    let has_backup = async || bucket.files_in("backups").iter().any(is_own).then_some(());
    eventually("there is a backup", LIMIT, has_backup).await;
    id
}

#[tokio::test]
async fn backups_keep_a_member_from_beginning_empty_until_their_cluster_is_named() {
    let bucket = Bucket::new();
    let settings = tempfile::NamedTempFile::new().unwrap();
    let mut core = Core::launch(&[("METASTORE_BACKUP_URL", &bucket.url)]);
    let file = ("METASTORE_ENV_FILE", settings.path().to_str().unwrap());
    let sidecar = bucket.sidecar(&core, &[file, ANY_DISK]).await;
    let first = backed_up(&mut core, &bucket).await;

    lose_volume(&mut core);
    waits_with(&core, &format!("set METASTORE_FRESH_START to {first}")).await;
    eventually("the status names the remedy", LIMIT, async || {
        let (code, status) = sidecar.status("--check").await;
        (code != 0 && status.contains("METASTORE_FRESH_START")).then_some(())
    })
    .await;

    fs::write(settings.path(), format!("METASTORE_FRESH_START={first}\n")).unwrap();
    let second = backed_up(&mut core, &bucket).await;
    assert_ne!(first, second);

    // The value is still set, and a new sidecar starts after core.
    drop(sidecar);
    lose_volume(&mut core);
    waits_with(&core, "waits for the sidecar").await;
    let _sidecar = bucket.sidecar(&core, &[file]).await;
    waits_with(&core, &format!("set METASTORE_FRESH_START to {second}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_has_lost_all_volumes_waits_whichever_member_was_the_uploader() {
    let bucket = Bucket::new();
    let list = list(2);
    let url = ("METASTORE_BACKUP_URL", &*bucket.url);
    let mut cores: Vec<_> = (0..2).map(|index| launch(&list, index, &[url])).collect();
    let listed = list.join(",");
    let mut sidecars = Vec::new();
    for (core, name) in cores.iter().zip(["m0", "m1"]) {
        let own = [("METASTORE_NAME", name), ("METASTORE_INITIAL_CLUSTER", &listed)];
        sidecars.push(bucket.sidecar(core, &own).await);
    }
    let id = backed_up(&mut cores[0], &bucket).await;
    cores[1].kill();
    cores.iter_mut().for_each(lose_volume);
    for core in &cores {
        waits_with(core, &format!("contains backups of its cluster {id}")).await;
    }
}

#[tokio::test]
async fn a_first_start_needs_no_step_beside_other_backups_or_without_the_bucket() {
    let bucket = Bucket::new();
    let url = ("METASTORE_BACKUP_URL", &*bucket.url);
    let start = async |variables: &[(&str, &str)]| {
        let variables = [&[url], variables].concat();
        let mut core = Core::launch(&variables);
        let sidecar = Sidecar::start(&core, &variables).await;
        core.ready().await;
        (core, sidecar)
    };
    let (mut core, sidecar) = start(&[]).await;
    backed_up(&mut core, &bucket).await;
    drop((core, sidecar));

    start(&[("METASTORE_NAME", "another")]).await;
    start(&[("METASTORE_FRESH_START", "always")]).await;
    let closed = format!("http://127.0.0.1:{}", free_port());
    let (_core, sidecar) = start(&[
        ("METASTORE_BACKUP_URL", "s3://bucket"),
        ("AWS_ENDPOINT", &closed),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ])
    .await;
    assert!(sidecar.output().contains("cannot look for backups of an earlier store"));
}
