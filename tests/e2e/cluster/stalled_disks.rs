//! Disks that hang while no other member could serve: clients stay, and the operator is told.

use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::etcdserverpb::lease_client::LeaseClient;
use metastore_tests::client::keep_alive::{KeepAlive, assert_renewal_is_refused_after_a_pause};
use metastore_tests::client::requests::{put, watch};
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Client, http};
use metastore_tests::cluster::{LIMIT, Members, launch, launch_on, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::{enable_auth, is_serving, logged, make_leader};
use metastore_tests::rounds::rounds;
use metastore_tests::volume::Volume;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::leases::keep_alive;
use crate::harness::preload::Preload;

const TTL: Duration = Duration::from_secs(6);
const STALL: Duration = Duration::from_secs(30);
const HANGS: &str = "the disk of this member hangs";

/// Keeps a write under way, so that the member's disk has something to hang in.
pub(crate) async fn write(client: Client) {
    loop {
        client.put(put("load", "1")).await.ok();
        sleep(Duration::from_millis(5)).await;
    }
}

/// Each member has a watch and a lease through a stall of `span`, which ends when the result of
/// `stall` is dropped.
async fn outlive<T>(members: &Members, span: Duration, stall: impl AsyncFnOnce() -> T) {
    let mut clients = JoinSet::new();
    let mut watches = Vec::new();
    for client in members.cores.iter().map(Core::client) {
        let id = client.granted(TTL.as_secs().cast_signed()).await;
        watches.push(Watching::led(&client, watch("after")).await.unwrap());
        clients.spawn(keep_alive(client.clone(), id, TTL));
        clients.spawn(write(client));
    }
    let scenario = async {
        sleep(Duration::from_secs(1)).await;
        let stalled = stall().await;
        sleep(span).await;
        for core in &members.cores {
            assert!(is_serving(core).await);
        }
        drop(stalled);
        let written = async || members.client(0).put(put("after", "1")).await.ok();
        eventually("writes go on", LIMIT, written).await;
        for watching in &mut watches {
            watching.events(1).await;
        }
        sleep(TTL).await;
    };
    tokio::select! {
        () = scenario => {}
        ended = clients.join_next() => panic!("a client has ended: {ended:?}"),
    }
}

/// The stall of a [`Preload`]'s syncs.
struct Stalled<'p>(&'p Preload);

impl<'p> Stalled<'p> {
    fn begin(disk: &'p Preload) -> Self {
        fs::write(disk.file("stall"), "").unwrap();
        Self(disk)
    }
}

impl Drop for Stalled<'_> {
    fn drop(&mut self) {
        fs::remove_file(self.0.file("stall")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_and_watches_outlive_a_stall_of_all_syncs() {
    let disk = Preload::new();
    let members = Members::start(3, &disk.with(&[])).await;
    for _ in 0..rounds(1) {
        outlive(&members, STALL, async || Stalled::begin(&disk)).await;
    }
}

/// The first member has committed entries that it cannot apply, so its reads do not complete.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_and_watches_outlive_followers_that_stall_one_after_the_other() {
    let disks = [(); 3].map(|()| Preload::new());
    let list = list(3);
    let start = |index: usize| launch(&list, index, &disks[index].with(&[]));
    let mut members = Members { cores: (0..3).map(start).collect(), list };
    members.ready().await;
    make_leader(&members, 2).await;
    outlive(&members, STALL / 3, async || {
        let first = Stalled::begin(&disks[0]);
        sleep(Duration::from_millis(500)).await;
        (first, Stalled::begin(&disks[1]))
    })
    .await;
}

/// Three members, of which the first `count` have their data on `volume`.
pub(crate) async fn start_on(volume: &Volume, count: usize) -> Members {
    let list = list(3);
    let start = |index: usize| match index < count {
        true => launch_on(&volume.path().join(index.to_string()), &list, index, &[]),
        false => launch(&list, index, &[]),
    };
    let mut members = Members { cores: (0..3).map(start).collect(), list };
    members.ready().await;
    members
}

/// Here the consensus threads wait too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_and_watches_outlive_a_stall_of_all_writes() {
    let Some(volume) = Volume::new(2048, "a volume of three members") else { return };
    let members = start_on(&volume, 3).await;
    for _ in 0..rounds(1) {
        outlive(&members, STALL, async || volume.freeze()).await;
    }
}

/// A renewal of the revoked lease needs a linearizable read, which waits for the disks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_renewal_neither_holds_back_other_leases_nor_ends_the_stream() {
    let Some(volume) = Volume::new(2048, "a volume of three members") else { return };
    let members = start_on(&volume, 3).await;
    let urls = members.cores.iter().map(Core::url).collect::<Vec<_>>().join(",");
    let settings = [("METASTORE_FOLLOW", urls.as_str()), ("METASTORE_FOLLOW_FORWARD", "true")];
    let standby = Core::start_with(&settings).await;
    standby.client().set("forwarded", "").await;
    let client = members.client(0);
    let live = client.granted(10).await;
    let revoked = client.granted(10).await;
    client.revoke(pb::LeaseRevokeRequest { id: revoked }).await.unwrap();
    let frozen = volume.freeze();
    let _writes: JoinSet<_> = [write(client)].into_iter().collect();
    sleep(Duration::from_secs(1)).await;
    let until = Instant::now() + STALL * 2 / 3;
    let renew = async |core: &Core| {
        let mut stream = KeepAlive::led(&core.client()).await;
        let mut unanswered = 0;
        while Instant::now() < until {
            stream.send(revoked);
            unanswered += 1;
            assert_eq!(timeout(TTL, stream.renew(live)).await, Ok(10));
            sleep(Duration::from_millis(500)).await;
        }
        (stream, unanswered)
    };
    let streams = join_all(members.cores.iter().chain([&standby]).map(renew)).await;
    drop(frozen);
    for (mut stream, unanswered) in streams {
        for _ in 0..unanswered {
            assert_eq!(stream.response().await, (revoked, 0));
        }
        assert_eq!(stream.renew(live).await, 10);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_passes_renewals_to_its_successor() {
    let Some(volume) = Volume::new(1024, "the volume of a leader") else { return };
    let members = start_on(&volume, 1).await;
    make_leader(&members, 0).await;
    let id = members.client(0).granted(600).await;
    let mut stream = KeepAlive::led(&members.client(0)).await;
    let _frozen = volume.freeze();
    // Only a successor can grant this lease.
    let later = members.client(1).granted(700).await;
    assert_eq!(stream.renew(id).await, 600);
    assert_eq!(stream.renew(later).await, 700);
}

/// Only the first of the members uses `disk`.
async fn start_with_first_on(disk: &Preload, count: usize, more: &[(&str, &str)]) -> Members {
    let list = list(count);
    let variables = |index| if index == 0 { disk.with(more) } else { more.to_vec() };
    let start = |index| launch(&list, index, &variables(index));
    let mut members = Members { cores: (0..count).map(start).collect(), list };
    members.ready().await;
    members
}

/// A slow disk under load looks the same, and a client may know no other member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_refuses_other_calls_renews_leases_while_it_reaches_the_leader() {
    let disk = Preload::new();
    let mut members = start_with_first_on(&disk, 3, &[]).await;
    make_leader(&members, 1).await;
    let client = members.client(0);
    let id = client.granted(600).await;
    let mut earlier = KeepAlive::led(&client).await;
    let _stalled = Stalled::begin(&disk);
    let _writes: JoinSet<_> = [write(members.client(1))].into_iter().collect();
    logged(&members.cores[0], "this member is not ready").await;
    assert!(!is_serving(&members.cores[0]).await);
    let mut later = KeepAlive::led(&client).await;
    // The member decides once a second whether to end its streams.
    for _ in 0..3 {
        assert_eq!((earlier.renew(id).await, later.renew(id).await), (600, 600));
        sleep(Duration::from_secs(1)).await;
    }
    // The member knows nothing of these users, so a client must ask another one.
    enable_auth(&members.client(1)).await;
    assert_renewal_is_refused_after_a_pause(&client, id).await;
    members.cores[1].kill();
    members.cores[2].kill();
    eventually("keep-alives are refused", LIMIT, async || {
        let request = client.led_request(tokio_stream::pending::<pb::LeaseKeepAliveRequest>());
        LeaseClient::new(client.channel()).lease_keep_alive(request).await.err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_passes_renewals_on_keeps_its_streams_through_an_election() {
    let disk = Preload::new();
    // With this timeout, the follower notices the loss of the leader before there is a successor.
    let mut members = start_with_first_on(&disk, 5, &[("METASTORE_ELECTION_TIMEOUT", "4s")]).await;
    make_leader(&members, 1).await;
    let id = members.client(0).granted(600).await;
    let mut stream = KeepAlive::led(&members.client(0)).await;
    let _stalled = Stalled::begin(&disk);
    let _writes: JoinSet<_> = [write(members.client(1))].into_iter().collect();
    logged(&members.cores[0], "this member is not ready").await;
    members.cores[1].pause();
    let written = async || members.client(2).put(put("after", "1")).await.ok();
    eventually("there is a new leader", LIMIT, written).await;
    assert_eq!(stream.renew(id).await, 600);
    for core in &mut members.cores[2..] {
        core.kill();
    }
    assert_eq!(stream.error().await.message(), "etcdserver: no leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_sends_clients_away_while_the_others_can_serve_them() {
    let disk = Preload::new();
    let members = start_with_first_on(&disk, 3, &[]).await;
    let _stalled = Stalled::begin(&disk);
    let _writes: JoinSet<_> = members.cores.iter().map(|it| write(it.client())).collect();
    let serves = async |expected| (is_serving(&members.cores[0]).await == expected).then_some(());
    eventually("the member refuses clients", LIMIT, async || serves(false).await).await;
    members.cores[1].pause();
    eventually("the member takes them again", LIMIT, async || serves(true).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_reports_its_hung_disk_and_still_serves_reads() {
    let disk = Preload::new();
    let core = Core::start_with(&disk.with(&[])).await;
    let sidecar = Sidecar::start(&core, &[]).await;
    core.client().set("kept", "1").await;
    let stalled = Stalled::begin(&disk);
    let _writes: JoinSet<_> = [write(core.client())].into_iter().collect();
    let addresses = [core.address(), sidecar.address()];
    for address in &addresses {
        eventually("/health names the disk", LIMIT, async || {
            let health = http::get(address, "/health").await.ok()?;
            (health.status == 503 && health.body.contains(HANGS)).then_some(())
        })
        .await;
        for path in ["/livez", "/readyz", "/health?serializable=true"] {
            assert_eq!(http::get(address, path).await.unwrap().status, 200, "{address}{path}");
        }
    }
    let on_page = async || sidecar.probe("/").await.body.contains(HANGS).then_some(());
    eventually("the page names the disk", LIMIT, on_page).await;
    logged(&core, HANGS).await;
    assert!(is_serving(&core).await);
    assert_eq!(core.client().value("kept").await, "1");
    drop(stalled);
    for address in &addresses {
        let is_healthy =
            async || http::get(address, "/health").await.ok().filter(|it| it.status == 200);
        eventually("/health passes again", LIMIT, is_healthy).await;
    }
}
