//! Two clusters of metastore change roles, and change back.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::source::source_client::SourceClient;
use metastore_messages::source::{DescribeRequest, HandOverRequest, Successor};
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::{self, LIMIT, Members};
use metastore_tests::etcd::site::Ended;
use metastore_tests::eventually::eventually;
use metastore_tests::load::{Impatient, Load};
use metastore_tests::member::{Core, Process};
use metastore_tests::operator::{ROOT, enable_auth, logged};
use metastore_tests::relay::Relays;
use metastore_tests::seed::seeded;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::crashes::{Stayed, lock_at};
use crate::harness::{FORWARD, assert_equal, check, cluster_id, shows};
use crate::proxy::{Proxies, When};

const DONE: &str = "This cluster has taken over from metastore";
const FOLLOW: &str = "METASTORE_FOLLOW";

fn urls(members: &Members) -> Vec<String> {
    members.cores.iter().map(Core::url).collect()
}

fn take_over(core: &Core, source_id: u64) -> Process {
    core.command(&["take-over", "--cluster-id", &format!("{source_id:x}")])
}

async fn standby_of(url: &str, more: &[(&str, &str)]) -> Core {
    Core::start_with(&[&[(FOLLOW, url)], more].concat()).await
}

async fn follow(core: &mut Core, urls: &str) {
    core.stop().await;
    core.set(FOLLOW, urls);
    core.restart().await;
}

#[tokio::test]
async fn only_a_standby_runs_the_thread_standby() {
    async fn assert_thread(core: &mut Core, runs: bool) {
        let process = core.process();
        let holds = async || (process.has_thread("standby") == runs).then_some(());
        eventually("the thread starts or ends", Duration::from_secs(120), holds).await;
    }
    let mut first = Core::start().await;
    let mut second = standby_of(&first.url(), &[]).await;
    assert_thread(&mut second, true).await;
    assert!(!first.process().has_thread("standby"));
    Ended::of(take_over(&second, cluster_id(&first.client()).await)).await.assert(0, DONE);
    assert_thread(&mut first, true).await;
    assert_thread(&mut second, false).await;

    follow(&mut first, &second.url()).await;
    Ended::of(take_over(&first, cluster_id(&second.client()).await)).await.assert(0, DONE);
    assert_thread(&mut second, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_at_both_sites_are_linearizable_through_changes_of_the_roles() {
    let mut first = Members::start(3, &[FORWARD]).await;
    let to_first = Relays::distant(&urls(&first));
    let list = cluster::list(3);
    let source = to_first.urls.join(",");
    let cores =
        (0..3).map(|at| cluster::launch(&list, at, &[(FOLLOW, &source), FORWARD])).collect();
    let mut second = Members { list, cores };
    second.ready().await;
    second.all_vote().await;
    let to_second = Relays::distant(&urls(&second));
    for core in &mut first.cores {
        follow(core, &to_second.urls.join(",")).await;
    }
    let sites = [&first, &second];
    let mut load = Load::start([urls(&first), urls(&second)].concat(), &mut seeded());
    let impatient = Impatient::start(&sites.map(|it| it.cores[0].url()), Duration::from_secs(2));
    for round in 0..4 {
        let enough = load.written() + 150;
        eventually("clients write", LIMIT, async || (load.written() > enough).then_some(())).await;
        load.check().await;
        if round < 3 {
            let id = cluster_id(&sites[round % 2].cores[0].client()).await;
            Ended::of(take_over(&sites[1 - round % 2].cores[round], id)).await.assert(0, DONE);
        }
    }
    drop(impatient);
    load.stop().await;
    for core in &first.cores {
        assert_equal(core, &second.client(0)).await;
        assert!(!core.output().contains("follows nothing"), "{}", core.output());
    }
    first.all_vote().await;
}

#[tokio::test]
async fn a_source_that_has_handed_over_serves_nothing_stale_and_follows_later() {
    let mut first = Core::start().await;
    let id = cluster_id(&first.client()).await;
    let old = first.client();
    let second = standby_of(&first.url(), &[]).await;
    let third = standby_of(&first.url(), &[]).await;
    let lease = old.granted(600).await;
    old.put(pb::PutRequest { lease, ..put("leased", "") }).await.unwrap();
    let checked = check(&second).await;
    checked.assert(0, "It keeps its members");
    checked.assert(0, "would get errors: METASTORE_FOLLOW is not set");
    Ended::of(take_over(&second, id ^ 1)).await.assert(64, "nothing was changed");
    let last = old.set("last", "").await;

    Ended::of(take_over(&second, id)).await.assert(0, DONE);
    assert_eq!(second.client().set("new", "").await, last + 1);
    assert_eq!(second.client().keep_alive(&[lease]).await.unwrap()[0].ttl, 600);
    assert_eq!(old.put(put("late", "")).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(old.range(key("new")).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(old.keep_alive(&[lease]).await.unwrap_err().code(), Code::FailedPrecondition);
    logged(&first, "METASTORE_FOLLOW is not set").await;
    check(&first).await.assert(69, "METASTORE_FOLLOW is not set");
    Ended::of(take_over(&third, id)).await.assert(69, "has taken over from the source");
    logged(&Core::launch(&[(FOLLOW, &first.url())]), "is a standby itself").await;

    follow(&mut first, &second.url()).await;
    assert_equal(&first, &second.client()).await;
    let back = Ended::of(take_over(&first, cluster_id(&second.client()).await)).await;
    back.assert(0, DONE);
    back.assert(0, "It would refuse its clients' writes");
    first.kill();
    first.restart().await;
    assert_eq!(first.client().set("back", "").await, last + 2);
    assert_equal(&second, &first.client()).await;
}

/// A writer and the holder of a lock stay at a source that forwards nothing.
async fn crash(when: When, kills_source: bool) {
    let mut source = Core::start().await;
    let proxies = Proxies::start(&[source.url()]).await;
    let id = cluster_id(&source.client()).await;
    let mut standby = standby_of(&proxies.urls, &[FORWARD]).await;
    let stayed = Stayed::start(&[source.client()], 3).await;
    let waiter = tokio::spawn(lock_at(standby.client()));
    let held = proxies.hold(when, "HandOver", 0);
    let command = take_over(&standby, id);
    let held = held.await;
    let victim = if kills_source { &mut source } else { &mut standby };
    victim.kill();
    drop(held);
    victim.restart().await;
    let mut ends = vec![Ended::of(command).await];
    // A killed standby ends the first run. The next may find the attempt undone.
    while ends.len() < 3 && ends.last().is_some_and(|it| it.code == Some(69)) {
        ends.push(Ended::of(take_over(&standby, id)).await);
    }
    assert_eq!(ends.last().unwrap().code, Some(0), "{when:?}, {kills_source}: {ends:#?}");
    let was_undone = ends.iter().any(|it| it.output.contains("has not handed over"));
    assert_eq!(was_undone, when == When::Before, "{kills_source}: {ends:#?}");
    let granted = timeout(LIMIT, waiter).await.unwrap().unwrap();
    stayed.assert_fenced(&[source.client()], &standby.client(), granted).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_stay_are_fenced_although_a_site_is_killed_during_the_call() {
    let cases = [When::Before, When::After].map(|when| [crash(when, false), crash(when, true)]);
    join_all(cases.into_iter().flatten()).await;
}

#[tokio::test]
async fn after_a_late_call_only_the_successor_can_take_over() {
    let mut first = Core::start().await;
    let second = standby_of(&first.url(), &[]).await;
    follow(&mut first, &second.url()).await;
    let revision = first.client().set("old", "").await;
    let first_id = cluster_id(&first.client()).await;
    let second_id = cluster_id(&second.client()).await;
    let late = async |first: &Core, cluster_id| {
        let successor = Some(Successor { cluster_id, hand_overs: 0 });
        let request = HandOverRequest { successor, revision, auth_revision: 1, ..<_>::default() };
        SourceClient::new(first.client().channel()).hand_over(request).await
    };
    assert_eq!(late(&first, first_id).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(late(&first, second_id).await.unwrap().get_ref().revision, revision);
    Ended::of(take_over(&first, second_id)).await.assert(69, "run the command there again");
    check(&second).await.assert(0, "It has handed over in an earlier attempt");
    Ended::of(take_over(&second, first_id)).await.assert(0, DONE);
    Ended::of(take_over(&first, second_id)).await.assert(0, DONE);
    late(&first, second_id).await.unwrap();
    assert_eq!(first.client().set("new", "").await, revision + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_root_may_ask_and_a_change_of_users_undoes_the_attempt() {
    let source = Core::start_with(&[("METASTORE_BCRYPT_COST", "4")]).await;
    let proxies = Proxies::start(&[source.url()]).await;
    let id = cluster_id(&source.client()).await;
    let credentials = [("METASTORE_FOLLOW_USER", ROOT[0]), ("METASTORE_FOLLOW_PASSWORD", ROOT[1])];
    let standby = standby_of(&proxies.urls, &credentials).await;
    let held = proxies.hold(When::Before, "HandOver", 0);
    let command = take_over(&standby, id);
    let held = held.await;
    enable_auth(&source.client()).await;
    held.release();
    Ended::of(command).await.assert(69, "has not handed over");

    let mut anonymous = SourceClient::new(source.client().channel());
    let successor = Some(Successor { cluster_id: 1, hand_overs: 0 });
    let asked = anonymous.hand_over(HandOverRequest { successor, ..<_>::default() }).await;
    let described = anonymous.describe(DescribeRequest::default()).await;
    for refusal in [asked.unwrap_err(), described.unwrap_err()] {
        assert_eq!(refusal.message(), "etcdserver: user name is empty");
    }
    Ended::of(take_over(&standby, id)).await.assert(0, DONE);
    logged(&source, "HandOver").await;
    assert!(standby.client().put(put("a", "")).await.is_err(), "auth is off at the new primary");
}

#[tokio::test]
async fn the_first_take_over_needs_only_a_quorum_at_each_site() {
    let mut source = Members::start(3, &[]).await;
    let list = cluster::list(3);
    let follow = urls(&source).join(",");
    let cores = (0..3).map(|at| cluster::launch(&list, at, &[(FOLLOW, &follow)])).collect();
    let mut standby = Members { list, cores };
    standby.ready().await;
    standby.all_vote().await;
    let id = cluster_id(&source.client(0)).await;
    source.client(0).set("before", "1").await;
    let mut absent = Vec::new();
    for site in [&mut source, &mut standby] {
        let follower = (site.leader().await + 1) % 3;
        site.cores[follower].kill();
        absent.push(follower);
    }
    let present = (absent[1] + 1) % 3;
    Ended::of(take_over(&standby.cores[present], id)).await.assert(0, DONE);
    standby.client(present).set("after", "1").await;

    standby.cores[absent[1]].restart().await;
    standby.assert_same_history().await;
    assert_eq!(standby.client(absent[1]).value("before").await, "1");
    let returned = &mut source.cores[absent[0]];
    returned.launch_again();
    eventually("the member of the source refuses writes", LIMIT, async || {
        let refusal = returned.client().put(put("split", "")).await.unwrap_err();
        refusal.message().contains("read-only standby").then_some(())
    })
    .await;
}

/// Such a source lacks only the method, whereas etcd lacks the service.
#[tokio::test]
async fn a_source_of_an_unsupported_release_is_not_taken_for_etcd() {
    let source = Core::start().await;
    let proxies = Proxies::start(&[source.url()]).await;
    let standby = standby_of(&proxies.urls, &[]).await;
    let revision = source.client().set("a", "").await;
    shows(&standby, "etcd_debugging_mvcc_current_revision", revision).await;
    let held = proxies.hold(When::Before, "Describe", 0);
    let command = take_over(&standby, cluster_id(&source.client()).await);
    held.await.fail(Status::unimplemented("unknown method /metastore.source.v1.Source/Describe"));
    Ended::of(command).await.assert(69, "a release of metastore before 0.4.0; upgrade it first");
    source.client().set("b", "").await;
    assert_equal(&standby, &source.client()).await;
}
