//! Disks whose syncs take seconds slow a cluster down, but cost it neither its leader nor its
//! leases.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::failpoints::{self, Limit};
use metastore_tests::client::requests::put;
use metastore_tests::cluster::{LIMIT, Members, launch};
use metastore_tests::eventually::eventually;
use metastore_tests::operator::{id_of, make_leader};
use metastore_tests::relay::Network;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::harness::leases::keep_alive;
use crate::harness::preload::Preload;
use crate::harness::segments::segments;
use crate::harness::world::World;
use crate::stalled_disks::write;

const TTL: Duration = Duration::from_secs(10);
const SLOW_SPAN: Duration = Duration::from_secs(13);
/// The longest time without a write if an election is needed.
const ELECTION_LIMIT: Duration = Duration::from_secs(20);

/// Three members that are 30 ms apart, each with its own disk. The first one leads.
async fn start(settings: &[(&str, &str)]) -> ([Preload; 3], World) {
    let disks = [(); 3].map(|()| Preload::new());
    let world = World::start_by(3, settings, |list, index, more| {
        launch(list, index, &disks[index].with(more))
    })
    .await;
    make_leader(&world.members, 0).await;
    (1..3).for_each(|index| world.relays.set(index, Network::DISTANT));
    world.members.client(0).set("first", "").await;
    (disks, world)
}

/// The leader's disk comes first, so the followers may complete one more sync quickly.
async fn slow_down(disks: &[Preload; 3], syncs_ms: [u64; 3]) {
    eprintln!("syncs take {syncs_ms:?} ms");
    for (disk, sync_ms) in disks.iter().zip(syncs_ms) {
        disk.delay_syncs(sync_ms);
        sleep(Duration::from_millis(200)).await;
    }
}

/// The term stays during `scenario`, and each member renews a lease.
async fn keeps_leader_and_leases(members: &Members, scenario: impl Future<Output = ()>) {
    let term = async || {
        let written = members.client(0).put(put("term", "")).await.unwrap();
        written.header.unwrap().raft_term
    };
    let before = term().await;
    let mut clients = JoinSet::new();
    for client in (0..3).map(|index| members.client(index)) {
        let id = client.granted(TTL.as_secs().cast_signed()).await;
        clients.spawn(keep_alive(client, id, TTL));
    }
    tokio::select! {
        () = scenario => {}
        ended = clients.join_next() => panic!("a client has ended: {ended:?}"),
    }
    assert_eq!(term().await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_stays_unless_a_majority_is_far_faster() {
    for syncs_ms in [
        [2000, 1200, 1200],
        [3000, 2000, 2000],
        [1500, 1200, 1200],
        [1500, 900, 900],
        [1500; 3],
        [2000; 3],
        [2500; 3],
        [2000, 2000, 0],
    ] {
        let (disks, world) = start(&[]).await;
        let writes = async {
            let until = Instant::now() + SLOW_SPAN;
            while Instant::now() < until {
                world.members.client(0).set("k", "1").await;
            }
        };
        keeps_leader_and_leases(&world.members, async {
            tokio::join!(writes, slow_down(&disks, syncs_ms));
        })
        .await;
    }
    let (disks, world) = start(&[]).await;
    slow_down(&disks, [2000, 0, 0]).await;
    eventually("a faster member leads", LIMIT, async || {
        world.members.client(1).put(put("k", "1")).await.ok()?;
        (world.members.leader().await != 0).then_some(())
    })
    .await;
}

/// Both need syncs besides those of their entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_stays_through_a_new_segment_and_a_change_of_members() {
    let limits = tempfile::tempdir().unwrap();
    Limit::SegmentBytes.shrink(limits.path(), Limit::SegmentBytes.smallest()).unwrap();
    let (disks, world) = start(&[(failpoints::DIRECTORY, limits.path().to_str().unwrap())]).await;
    let members = &world.members;
    let client = members.client(0);
    // The number of files may stay, because a segment reuses a spare file.
    let newest_segment = || segments(&members.cores[0]).max().unwrap();
    keeps_leader_and_leases(members, async {
        slow_down(&disks, [1400, 700, 700]).await;
        let before = newest_segment();
        client.set("large", vec![b'x'; 20 * Limit::SegmentBytes.smallest()]).await;
        client.set("next", "").await;
        assert!(newest_segment() > before);
        slow_down(&disks, [2000, 1200, 1200]).await;
        let id = id_of(&members.cores[2]).await;
        let peer_ur_ls = vec![members.urls().remove(2)];
        client.member_update(pb::MemberUpdateRequest { id, peer_ur_ls }).await.unwrap();
    })
    .await;
}

/// The entries that arrive during a rollover wait in memory, at all members at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_stays_if_a_burst_of_large_writes_begins_a_new_segment() {
    let (disks, world) = start(&[]).await;
    let members = &world.members;
    let value = vec![b'x'; 1 << 20];
    keeps_leader_and_leases(members, async {
        slow_down(&disks, [1500; 3]).await;
        members.client(0).set("slow", "").await;
        // The first burst nearly fills a segment that has grown. Writes may time out.
        for _burst in 0..2 {
            let write = async |number: usize| {
                members.client(number % 3).put(put("large", &value)).await.ok()
            };
            join_all((0..60).map(write)).await;
            eventually("writes continue", LIMIT, async || write(0).await).await;
        }
        assert!(members.client(0).get("large").await.unwrap().version > 64, "no segment is full");
        // The store still flushes the bursts, which could time out the write that reads the term.
        slow_down(&disks, [0; 3]).await;
    })
    .await;
}

/// The slow follower receives entries faster than it can begin new segments for them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_stays_while_the_only_other_voter_catches_up_on_a_slow_disk() {
    let (disks, mut world) = start(&[]).await;
    (1..3).for_each(|index| world.relays.set(index, Network::WHOLE));
    let client = world.members.client(0);
    let term = async || Some(client.put(put("term", "")).await.ok()?.header?.raft_term);
    let before = term().await.unwrap();
    slow_down(&disks, [0, 0, 2000]).await;
    let value = vec![b'x'; 1 << 20];
    for _burst in 0..25 {
        join_all((0..8).map(|_| client.set("large", &value))).await;
    }
    world.members.cores[1].kill();
    assert_eq!(eventually("writes continue", 2 * LIMIT, term).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_completes() {
    for syncs_ms in [[2000; 3], [0, 2000, 0], [2000, 1200, 1200]] {
        let (disks, mut world) = start(&[]).await;
        slow_down(&disks, syncs_ms).await;
        world.members.cores[0].kill();
        let killed = Instant::now();
        let written = async || world.members.client(1).put(put("k", "1")).await.ok();
        eventually("a write succeeds", ELECTION_LIMIT, written).await;
        eprintln!("a write has succeeded after {:.1?}", killed.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_moves_on_request_while_clients_write() {
    let (disks, world) = start(&[]).await;
    let client = world.members.client(0);
    slow_down(&disks, [2000; 3]).await;
    client.set("k", "1").await;
    let _writes: JoinSet<_> = [write(client.clone())].into_iter().collect();
    let target_id = id_of(&world.members.cores[1]).await;
    client.move_leader(pb::MoveLeaderRequest { target_id }).await.unwrap();
    assert_eq!(world.members.leader().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_to_a_dead_member_that_was_slow_times_out_no_write() {
    let (disks, mut world) = start(&[]).await;
    let members = &mut world.members;
    let target_id = id_of(&members.cores[2]).await;
    disks[2].delay_syncs(2000);
    // The leader learns the time of these syncs.
    for _ in 0..3 {
        members.client(2).set("k", "1").await;
    }
    members.cores[2].kill();
    let client = members.client(0);
    let (moved, _) = tokio::join!(client.move_leader(pb::MoveLeaderRequest { target_id }), async {
        sleep(Duration::from_millis(200)).await;
        client.set("k", "2").await
    });
    moved.unwrap_err();
}
