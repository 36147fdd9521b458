//! Members are killed, stopped and wiped while clients write.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_messages::peer::FilesRequest;
use metastore_tests::client::http;
use metastore_tests::client::requests::put;
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{FIRST_SEGMENT, LIMIT, Members, Writer};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::{lose_volume, make_leader};
use metastore_tests::relay::Network;
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use tokio::time::timeout;
use tokio_stream::StreamExt;

use crate::harness::world::World;
use crate::network::strangers::connect;
use metastore_tests::load::Load;

/// Kills of all members in CI; `METASTORE_TESTS_ROUNDS` is another number.
const KILLS: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_may_die_and_no_write_fails() {
    let mut members = Members::start(3, &[]).await;
    for name in ["first", "second"] {
        let leader = members.leader().await;
        let writer = Writer::start(members.client((leader + 1) % 3), name);
        eventually("some writes", LIMIT, async || {
            members.client((leader + 2) % 3).get(numbered(name, 20)).await
        })
        .await;
        members.cores[leader].kill();
        let beyond = members.client((leader + 2) % 3);
        let revision = beyond.status(pb::StatusRequest {}).await.unwrap().header.unwrap().revision;
        eventually("writes go on", LIMIT, async || {
            let now = beyond.status(pb::StatusRequest {}).await.ok()?.header?.revision;
            (now > revision + 20).then_some(())
        })
        .await;
        let (written, longest) = writer.stop().await;
        eprintln!("{written} writes; the longest took {longest:?}");
        members.cores[leader].restart().await;
        members.assert_have(name, written).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_may_be_killed_at_once() {
    let mut members = Members::start(3, &[]).await;
    let urls = members.cores.iter().map(Core::url).collect();
    let mut load = Load::start(urls, &mut seeded());
    for round in 1..=rounds(KILLS) {
        let written = load.written();
        eventually("clients write", LIMIT, async || (load.written() > written + 50).then_some(()))
            .await;
        members.cores.iter_mut().for_each(Core::kill);
        members.cores.iter_mut().for_each(Core::launch_again);
        members.ready().await;
        load.check().await;
        load.compact().await;
        eprintln!("kill {round}: nothing is lost of {} writes", load.written());
    }
    load.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_stops_transfers_leadership() {
    // The transfer has this long, and no follower campaigns sooner.
    let mut members = Members::start(3, &[("METASTORE_ELECTION_TIMEOUT", "4s")]).await;
    let leader = members.leader().await;
    let writer = Writer::start(members.client((leader + 1) % 3), "k");
    eventually("some writes", LIMIT, async || {
        members.client((leader + 2) % 3).get(numbered("k", 20)).await
    })
    .await;
    assert!(members.cores[leader].stop().await.success());
    let log = members.cores[leader].output();
    assert!(!log.contains("the leadership transfer failed"), "{log}");
    let others = [1, 2].map(|step| members.client((leader + step) % 3));
    eventually("another member leads without an election timeout", SECOND, async || {
        for other in &others {
            let status = other.status(pb::StatusRequest {}).await.ok()?;
            if status.leader == status.header?.member_id {
                return Some(());
            }
        }
        None
    })
    .await;
    members.cores[leader].restart().await;
    assert_ne!(members.leader().await, leader);
    let (written, longest) = writer.stop().await;
    eprintln!("{written} writes; the longest took {longest:?}");
    members.assert_have("k", written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_in_one_direction_is_replaced() {
    let world = World::start(3).await;
    for network in [Network::MUTE, Network::DEAF] {
        let leader = world.members.leader().await;
        let other = world.members.client((leader + 1) % 3);
        let former = other.status(pb::StatusRequest {}).await.unwrap().leader;
        world.relays.set(leader, network);
        eventually("another member leads", LIMIT, async || {
            let status = other.status(pb::StatusRequest {}).await.ok()?;
            (![0, former].contains(&status.leader)).then_some(())
        })
        .await;
        world.relays.set(leader, Network::WHOLE);
    }
}

/// etcd's clients say that they need a leader when they renew leases, and then turn to another
/// member in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_quorum_says_so_before_leases_end() {
    let mut members = Members::start(3, &[]).await;
    let client = members.client(0);
    let id = client.granted(60).await;
    let renewals = tokio_stream::iter([pb::LeaseKeepAliveRequest { id }]);
    let request = client.led_request(renewals.chain(tokio_stream::pending()));
    let mut leases = pb::lease_client::LeaseClient::new(client.channel());
    let mut responses = leases.lease_keep_alive(request).await.unwrap().into_inner();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 60);
    members.cores[1].kill();
    members.cores[2].kill();
    let refused = responses.message().await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: no leader");
    // Only the check that needs a quorum fails.
    let address = members.cores[0].address();
    let probe = http::get(&address, "/readyz?exclude=linearizable_read");
    assert_eq!(timeout(LIMIT, probe).await.unwrap().unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_lost_its_data_comes_back_by_itself() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("before", "1").await;
    let lost = (members.leader().await + 1) % 3;
    members.cores[lost].kill();
    std::fs::remove_dir_all(members.cores[lost].data()).unwrap();
    members.cores[lost].restart().await;
    members.all_vote().await;
    assert_eq!(members.client(lost).value("before").await, "1");
}

/// Writes 1 MiB that cannot be compressed to each of these keys.
async fn fill(client: &Client, numbers: Range<usize>) {
    for number in numbers {
        let mut value = vec![0; 1 << 20];
        rand::fill(&mut value[..]);
        client.put(put(numbered("k", number), &value)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_that_breaks_off_goes_on_where_it_stopped() {
    let World { mut members, relays, .. } = World::start(3).await;
    fill(&members.client(0), 0..16).await;
    members.client(0).set("last", "1").await;
    let leader = members.leader().await;
    let lost = (leader + 1) % 3;
    members.cores[lost].kill();
    std::fs::remove_dir_all(members.cores[lost].data()).unwrap();
    // No connection passes a third of the data. So a member that starts over each time never has
    // all of it.
    relays.set(leader, Network { file_bytes_max: 5 << 20, ..Network::WHOLE });
    members.cores[lost].restart().await;
    members.all_vote().await;
    assert_eq!(members.client(lost).value("last").await, "1");
}

/// Has the leader write its newest rows to tables. That is how it begins each transfer.
async fn flush(members: &Members, leader: usize) {
    let status = members.client(leader).status(pb::StatusRequest {}).await.unwrap();
    let header = status.header.unwrap();
    let request = FilesRequest {
        cluster_id: header.cluster_id,
        member_id: header.member_id,
        room_bytes: u64::MAX,
        wants_tables: true,
        ..Default::default()
    };
    let mut client = connect(&members.urls()[leader]).await;
    let listed = client.files(request).await.unwrap().into_inner().message().await.unwrap();
    assert!(!listed.unwrap().tables.is_empty());
}

/// The number of complete tables with values in a directory.
fn large_tables(directory: &Path) -> usize {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let is_large = |file: &std::fs::DirEntry| file.metadata().is_ok_and(|it| it.len() > 5 << 20);
    let tables = files.filter(|file| file.path().extension().is_some_and(|end| end == "sst"));
    tables.filter(is_large).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receiver_that_is_killed_does_not_get_the_same_tables_again() {
    let World { mut members, relays, .. } = World::start(3).await;
    let leader = members.leader().await;
    let lost = (leader + 1) % 3;
    // Three tables with 6 MiB of values.
    for first in [0, 6, 12] {
        fill(&members.client(leader), first..first + 6).await;
        flush(&members, leader).await;
    }
    members.client(leader).set("last", "1").await;
    members.cores[lost].kill();
    std::fs::remove_dir_all(members.cores[lost].data()).unwrap();
    let file_bytes_in_all = relays.file_bytes(leader) + (15 << 20);
    relays.set(leader, Network { file_bytes_in_all, ..Network::WHOLE });
    members.cores[lost].launch_again();
    let copy = members.cores[lost].data().join("incoming/state");
    eventually("two of the three have come", LIMIT, async || {
        (large_tables(&copy) == 2).then_some(())
    })
    .await;
    members.cores[lost].kill();
    relays.set(leader, Network::WHOLE);
    let before = relays.file_bytes(leader);
    members.cores[lost].restart().await;
    members.all_vote().await;
    assert_eq!(members.client(lost).value("last").await, "1");
    let sent = (relays.file_bytes(leader) - before) >> 20;
    assert!(sent < 10, "{sent} MiB came after the restart, and only 6 MiB were missing");
}

/// Member 2 has got two of three tables from member 0, whose network passes no more files. Member 1
/// leads by now. Returns member 2 apart from the others.
async fn leadership_moves_during_a_transfer() -> (World, Core) {
    // Of such a volume the log may take 30 MiB.
    let mut world = World::start_with(3, &[("METASTORE_DISK_CAPACITY_BYTES", "600MiB")]).await;
    let World { members, relays, .. } = &mut world;
    make_leader(members, 0).await;
    for first in [0, 6, 12] {
        fill(&members.client(0), first..first + 6).await;
        flush(members, 0).await;
    }
    let mut receiver = members.cores.pop().unwrap();
    lose_volume(&mut receiver);
    let file_bytes_in_all = relays.file_bytes(0) + (15 << 20);
    relays.set(0, Network { file_bytes_in_all, ..Network::WHOLE });
    receiver.launch_again();
    let copy = receiver.data().join("incoming/state");
    let has_two = async || (large_tables(&copy) == 2).then_some(());
    eventually("two of the three have come", LIMIT, has_two).await;
    make_leader(members, 1).await;
    (world, receiver)
}

/// Waits until member 2 votes and has the newest write. Returns the MiB of files that members 0 and
/// 1 have sent since they had sent `before`.
async fn sent_until_it_votes(world: &mut World, receiver: Core, before: [usize; 2]) -> [usize; 2] {
    let World { members, relays, .. } = world;
    members.client(1).set("last", "1").await;
    members.cores.push(receiver);
    members.cores[2].ready().await;
    members.all_vote().await;
    assert_eq!(members.client(2).value("last").await, "1");
    assert!(!members.cores[2].data().join("state/SENDER").exists());
    [0, 1].map(|member| (relays.file_bytes(member) - before[member]) >> 20)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receiver_that_restarts_gets_the_rest_from_the_former_leader() {
    let (mut world, mut receiver) = leadership_moves_during_a_transfer().await;
    receiver.kill();
    let before = [0, 1].map(|member| world.relays.file_bytes(member));
    world.relays.set(0, Network::WHOLE);
    receiver.launch_again();
    let [former, new] = sent_until_it_votes(&mut world, receiver, before).await;
    assert!(former < 10 && new == 0, "{former} and {new} MiB came, and 6 MiB were missing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receiver_asks_the_leader_if_the_former_leader_sends_nothing() {
    let (mut world, mut receiver) = leadership_moves_during_a_transfer().await;
    receiver.kill();
    let before = [0, 1].map(|member| world.relays.file_bytes(member));
    receiver.launch_again();
    let [_former, new] = sent_until_it_votes(&mut world, receiver, before).await;
    assert!(new >= 18, "{new} MiB came from the leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_keeps_the_entries_after_the_snapshot_of_the_former_leader() {
    let (mut world, receiver) = leadership_moves_during_a_transfer().await;
    let client = world.members.client(1);
    fill(&client, 18..66).await;
    // This flushes the store, and the log is truncated after a flush.
    client.defragment(pb::DefragmentRequest {}).await.unwrap();
    client.set("truncated", "1").await;
    let before = [0, 1].map(|member| world.relays.file_bytes(member));
    world.relays.set(0, Network::WHOLE);
    let [former, new] = sent_until_it_votes(&mut world, receiver, before).await;
    assert!(former < 10 && new == 0, "{former} and {new} MiB came, and 6 MiB were missing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_of_a_copy_is_removed_when_the_member_has_caught_up_without_it() {
    let mut members = Members::start(3, &[]).await;
    let away = (members.leader().await + 1) % 3;
    members.cores[away].kill();
    // As if it had been killed while it copied the leader's data.
    let copy = members.cores[away].data().join("incoming/state");
    std::fs::create_dir_all(&copy).unwrap();
    std::fs::write(copy.join("000007.sst"), "rows").unwrap();
    members.client((away + 1) % 3).set("a", "1").await;
    members.cores[away].restart().await;
    eventually("the part is removed", LIMIT, async || (!copy.exists()).then_some(())).await;
    assert_eq!(members.client(away).value("a").await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_away_for_long_gets_a_snapshot() {
    // Of such a volume the log may take 10 MiB.
    let capacity = ("METASTORE_DISK_CAPACITY_BYTES", "200MiB");
    let mut members = Members::start(3, &[capacity]).await;
    let away = (members.leader().await + 1) % 3;
    members.cores[away].kill();
    let client = members.client((away + 1) % 3);
    let value = vec![7; 1 << 20];
    for number in 0..60 {
        // The same keys, so that the store stays small.
        client.put(put(numbered("k", number % 5), &value)).await.unwrap();
    }
    client.set("last", "1").await;
    eventually("the others have removed the entries that it lacks", LIMIT, async || {
        let others = (1..3).map(|step| &members.cores[(away + step) % 3]);
        let mut first = others.map(|core| core.data().join(FIRST_SEGMENT));
        first.all(|file| !file.exists()).then_some(())
    })
    .await;
    members.cores[away].launch_again();
    eventually("it has installed the snapshot", LIMIT, async || {
        members.cores[away].output().contains("has installed a snapshot").then_some(())
    })
    .await;
    members.cores[away].ready().await;
    assert_eq!(members.client(away).value("last").await, "1");
    members.client(away).set("it writes", "1").await;
}
