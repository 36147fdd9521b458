//! Members are added, promoted and removed with etcd's API.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::assert_refused;
use metastore_tests::client::http;
use metastore_tests::client::requests::{key, put, watch_prefix};
use metastore_tests::client::watching::{Watching, briefs};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, free_port};
use tokio::time::timeout;
use tonic::Code;

use metastore_tests::cluster::{LIMIT, Members, Writer, launch, list};

use crate::harness::fake_member::Directory;

fn url(pair: &str) -> String {
    pair.split('=').nth(1).unwrap().to_owned()
}

/// A member with the key `a` that was told of a second one, which has not started. Also returns the
/// environments of both, and the id of the second one.
pub(crate) async fn one_that_expects_another(is_learner: bool) -> (Vec<String>, Core, u64) {
    let list = list(2);
    let mut first = launch(&list[..1], 0, &[]);
    first.ready().await;
    let client = first.client();
    client.set("a", "1").await;
    let request = pb::MemberAddRequest { peer_ur_ls: vec![url(&list[1])], is_learner };
    let id = client.member_add(request).await.unwrap().member.unwrap().id;
    (list, first, id)
}

/// Adds the next member of the list through the first one, and starts it. The second member votes
/// at once, and later ones begin as learners.
pub(crate) async fn add_next(members: &mut Members) {
    let client = members.client(0);
    let index = members.cores.len();
    let peer_ur_ls = vec![url(&members.list[index])];
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: index > 1 };
    // The leader must be connected to the member that came last.
    let added = eventually("a member may be added", LIMIT, async || {
        client.member_add(request.clone()).await.ok()
    })
    .await;
    let id = added.member.unwrap().id;
    members.cores.push(launch(&members.list[..=index], index, &[]));
    eventually("it has started", LIMIT, async || {
        let listed = client.member_list(pb::MemberListRequest { linearizable: true }).await.ok()?;
        listed.members.iter().all(|member| !member.name.is_empty()).then_some(())
    })
    .await;
    let twice = client.member_add(request).await;
    assert_refused(twice, Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
    if index > 1 {
        eventually("it can be promoted", LIMIT, async || {
            client.member_promote(pb::MemberPromoteRequest { id }).await.ok()
        })
        .await;
    }
    // As in etcd, a learner is not ready.
    members.cores[index].ready().await;
}

/// Removes the last member through the first one, and waits until its process has ended.
async fn remove_last(members: &mut Members) {
    let client = members.client(0);
    let mut last = members.cores.pop().unwrap();
    let name = format!("m{}", members.cores.len());
    let listed = client.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap();
    let id = listed.members.iter().find(|it| it.name == name).unwrap().id;
    let left = client.member_remove(pb::MemberRemoveRequest { id }).await.unwrap().members;
    assert!(left.iter().all(|member| member.id != id));
    let again = client.member_remove(pb::MemberRemoveRequest { id }).await;
    assert_refused(again, Code::NotFound, "etcdserver: member not found");
    let ended = last.process().ended().await;
    assert_eq!(ended.code(), Some(65), "{}", last.output());
    assert!(last.output().contains("this member was removed from the cluster"));
}

/// All events of a watch, up to this one.
async fn events_until(mut watching: Watching, last: &'static str) -> Vec<String> {
    let mut events: Vec<String> = Vec::new();
    while events.last().is_none_or(|event| event != last) {
        events.extend(briefs(&watching.next().await.events));
    }
    events
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_becomes_five_and_one_again() {
    const LAST: &str = "PUT k/last=1";
    let list = list(5);
    let mut first = launch(&list[..1], 0, &[]);
    first.ready().await;
    let mut members = Members { list, cores: vec![first] };
    let client = members.client(0);
    client.set("before", "1").await;
    let watching = Watching::one(&client, watch_prefix("k")).await;
    let watched = tokio::spawn(events_until(watching, LAST));
    let writer = Writer::start(members.client(0), "k");

    for index in 1..5 {
        add_next(&mut members).await;
        members.leader().await;
        assert_eq!(members.client(index).value("before").await, "1");
    }
    for _ in 1..5 {
        remove_last(&mut members).await;
        members.leader().await;
    }
    let (written, _) = writer.stop().await;
    members.assert_have("k", written).await;
    client.set("k/last", "1").await;
    let events = watched.await.unwrap();
    let expected = (0..written).map(|number| format!("PUT k/{number:08}=value"));
    let expected: Vec<_> = expected.chain([LAST.to_owned()]).collect();
    let wrong = events.iter().zip(&expected).find(|(event, expected)| event != expected);
    assert!(events == expected, "the first wrong event, and what was written: {wrong:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_transfers_leadership_to_the_member_that_is_named() {
    let members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let next = (leader + 1) % 3;
    let status = members.client(next).status(pb::StatusRequest {}).await.unwrap();
    let request = pb::MoveLeaderRequest { target_id: status.header.unwrap().member_id };
    let refused = members.client(next).move_leader(request).await;
    assert_refused(refused, Code::FailedPrecondition, "etcdserver: not leader");
    let unknown = members.client(leader).move_leader(pb::MoveLeaderRequest { target_id: 7 }).await;
    assert_refused(unknown, Code::FailedPrecondition, "etcdserver: bad leader transferee");
    members.client(leader).move_leader(request).await.unwrap();
    assert_eq!(members.leader().await, next);
}

/// A learner asks no other member for anything by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_is_removed_ends() {
    let (list, first, id) = one_that_expects_another(true).await;
    let mut learner = launch(&list, 1, &[]);
    eventually("the learner has all data", LIMIT, async || {
        let status = learner.client().status(pb::StatusRequest {}).await.ok()?;
        (status.header?.revision > 1).then_some(())
    })
    .await;
    first.client().member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    let ended = learner.process().ended().await;
    assert_eq!(ended.code(), Some(65), "{}", learner.output());
}

/// With two voters neither leads alone, and the second one comes late.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_voter_may_start_when_there_is_no_leader_any_more() {
    let (list, first, _) = one_that_expects_another(false).await;
    eventually("the first voter steps down", LIMIT, async || {
        let status = first.client().status(pb::StatusRequest {}).await.unwrap();
        (status.leader == 0).then_some(())
    })
    .await;
    let mut members = Members { cores: vec![first, launch(&list, 1, &[])], list };
    members.ready().await;
    assert_eq!(members.client(1).value("a").await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_may_be_promoted_as_soon_as_it_serves() {
    let (list, first, id) = one_that_expects_another(true).await;
    let learner = launch(&list, 1, &[]);
    eventually("the learner serves", LIMIT, async || {
        learner.output().contains("ready to serve client requests").then_some(())
    })
    .await;
    first.client().member_promote(pb::MemberPromoteRequest { id }).await.unwrap();
}

/// Waits until a member that was killed has no connection to the leader.
async fn noticed(members: &Members, leader: usize) {
    eventually("the leader notices", LIMIT, async || {
        let metrics = http::get(&members.cores[leader].address(), "/metrics").await.ok()?.body;
        let mut connections =
            metrics.lines().filter(|line| line.starts_with("etcd_network_active_peers{"));
        connections.any(|line| line.ends_with(" 0")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_may_be_added_while_one_of_four_is_down() {
    let mut members = Members::start(4, &[]).await;
    let leader = members.leader().await;
    members.cores[(leader + 1) % 4].kill();
    noticed(&members, leader).await;
    let peer_ur_ls = vec!["http://127.0.0.1:1".to_owned()];
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
    members.client(leader).member_add(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_would_lose_the_quorum_is_refused() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let [dead, alive] = [1, 2].map(|step| (leader + step) % 3);
    let status = members.client(alive).status(pb::StatusRequest {}).await.unwrap();
    let id = status.header.unwrap().member_id;
    members.cores[dead].kill();
    let client = members.client(leader);
    let unhealthy = "etcdserver: unhealthy cluster";
    noticed(&members, leader).await;
    let removed = client.member_remove(pb::MemberRemoveRequest { id }).await;
    assert_refused(removed, Code::Unavailable, unhealthy);
    let peer_ur_ls = vec!["http://127.0.0.1:1".to_owned()];
    let added = client.member_add(pb::MemberAddRequest { peer_ur_ls, is_learner: false }).await;
    assert_refused(added, Code::Unavailable, unhealthy);
    client.set("it takes", "writes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_answers_only_serializable_reads() {
    let (list, _first, _) = one_that_expects_another(true).await;
    let core = launch(&list, 1, &[]);
    let learner = core.client();
    let read = |serializable| pb::RangeRequest { serializable, ..key("a") };
    eventually("the learner has the key", LIMIT, async || {
        (learner.range(read(true)).await.ok()?.count == 1).then_some(())
    })
    .await;
    let text = "etcdserver: rpc not supported for learner";
    assert_refused(learner.range(read(false)).await, Code::FailedPrecondition, text);
    assert_refused(learner.put(put("b", "1")).await, Code::FailedPrecondition, text);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_makes_a_new_cluster_once() {
    const FORCE: &str = "METASTORE_FORCE_NEW_CLUSTER";
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("kept", "1").await;
    members.client(1).revision().await;
    members.cores.iter_mut().for_each(Core::kill);
    members.cores.truncate(1);
    let last = &mut members.cores[0];
    last.set(FORCE, "true");
    last.restart().await;
    let client = members.client(0);
    assert_eq!(client.value("kept").await, "1");
    let all = || client.member_list(pb::MemberListRequest { linearizable: true });
    assert_eq!(all().await.unwrap().members.len(), 1);

    // The others may join again, and a restart does not remove them.
    let list = list(4);
    members.list.push(list[3].clone());
    let request = pb::MemberAddRequest { peer_ur_ls: vec![url(&list[3])], is_learner: true };
    client.member_add(request).await.unwrap();
    let mut learner = launch(&[members.list[0].clone(), list[3].clone()], 1, &[]);
    eventually("the learner has started", LIMIT, async || {
        let listed = all().await.ok()?.members;
        (listed.len() == 2 && listed.iter().all(|it| !it.name.is_empty())).then_some(())
    })
    .await;
    members.cores[0].kill();
    members.cores[0].restart().await;
    assert_eq!(members.client(0).revision().await, client.revision().await);
    let listed = members.client(0).member_list(pb::MemberListRequest { linearizable: true }).await;
    assert_eq!(listed.unwrap().members.len(), 2);
    learner.kill();
}

/// A member that has acknowledged writes must not come back without them under the same id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_announced_member_has_one_data_directory() {
    let (list, _first, id) = one_that_expects_another(true).await;
    let [to, at] = [0, 1].map(|index| url(&list[index]));
    let join = async |volume| {
        let directory = Directory::at(&at, volume);
        eventually("it may join", LIMIT, async || directory.join(&to).await.ok()).await
    };
    assert_eq!(join(7).await, id);
    assert_eq!(join(7).await, id, "it asks again");
    assert_ne!(join(9).await, id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_may_be_lost_again_before_it_has_all_data() {
    let mut members = Members::start(3, &[]).await;
    let leader = members.leader().await;
    let [lost, other] = [1, 2].map(|step| (leader + step) % 3);
    let [to, at] = [leader, lost].map(|index| url(&members.list[index]));
    members.cores[lost].kill();
    std::fs::remove_dir_all(members.cores[lost].data()).unwrap();
    let first = Directory::at(&at, 7);
    eventually("one may join", LIMIT, async || first.join(&to).await.ok()).await;
    drop(first);
    eventually("the lost member is removed", LIMIT, async || {
        let listed = members.client(leader).member_list(Default::default()).await.ok()?.members;
        listed.iter().all(|member| member.name != format!("m{lost}")).then_some(())
    })
    .await;
    // The next one is lost while it asks, at a moment when nothing is committed.
    members.cores[other].pause();
    let second = Directory::at(&at, 9);
    let asking = timeout(Duration::from_millis(300), second.join(&to)).await;
    assert!(!matches!(asking, Ok(Ok(_))), "{asking:?}");
    drop(second);
    members.cores[other].resume();
    members.cores[lost].restart().await;
    members.all_vote().await;
}

/// The system of the old host still accepts connections, and nothing answers there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_moved_is_reached_although_its_old_host_hangs() {
    let mut members = Members::start(3, &[]).await;
    let moved = (members.leader().await + 1) % 3;
    members.cores[moved].kill();
    let old = members.urls()[moved].strip_prefix("http://").unwrap().to_owned();
    let _hangs = std::net::TcpListener::bind(old).unwrap();
    members.list[moved] = format!("m{moved}=http://127.0.0.1:{}", free_port());
    let cluster = members.list.join(",");
    members.cores[moved].set("METASTORE_INITIAL_CLUSTER", &cluster);
    members.cores[moved].restart().await;
    members.client(moved).set("by the moved member", "1").await;
    // A new data directory at this URL finds its predecessor in the list.
    let url = members.urls()[moved].clone();
    eventually("the list has the new URL", LIMIT, async || {
        let listed = members.client(moved).member_list(Default::default()).await.ok()?.members;
        listed.iter().any(|member| member.peer_ur_ls == [url.clone()]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_keeps_the_url_that_an_operator_has_given() {
    let mut members = Members::start(3, &[]).await;
    let index = (members.leader().await + 1) % 3;
    let listed = async |members: &Members| {
        let all = members.client(index).member_list(Default::default()).await.unwrap().members;
        all.into_iter().find(|member| member.name == format!("m{index}")).unwrap()
    };
    let id = listed(&members).await.id;
    let urls = vec!["http://store.example:2380".to_owned()];
    let update = pb::MemberUpdateRequest { id, peer_ur_ls: urls.clone() };
    members.client(index).member_update(update).await.unwrap();
    members.cores[index].restart().await;
    members.client(index).set("by the member", "1").await;
    assert_eq!(listed(&members).await.peer_ur_ls, urls);
}
