//! A standby forwards renewals whenever its source accepts them, and those of one stream overlap.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::keep_alive::{KeepAlive, assert_renewal_is_refused_after_a_pause};
use metastore_tests::client::{Client, assert_refused, http};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::site::{Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::filler;
use metastore_tests::operator::{ROOT, enable_auth, logged};
use metastore_tests::relay::{Network, Relays};
use metastore_tests::volume::Volume;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::harness::{FORWARD, copy, standby_of, three_on};
use crate::proxy::{Proxies, When};
use crate::source::SourceCluster;

const TTL: i64 = 10;

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_stalls_at_the_source_blocks_no_renewal_and_responses_keep_their_order() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let proxies = Proxies::start(std::slice::from_ref(&etcd.url)).await;
    let standby = standby_of(&site, &proxies.urls, &[FORWARD]).await;
    let client = standby.client();
    let ids = [client.granted(600).await, 404, client.granted(700).await];
    let (requests, queue) = mpsc::channel(ids.len());
    let renew = |id| requests.try_send(pb::LeaseKeepAliveRequest { id }).unwrap();
    let mut leases = pb::lease_client::LeaseClient::new(client.channel());
    let responses = leases.lease_keep_alive(ReceiverStream::new(queue)).await;
    let mut responses = responses.unwrap().into_inner();

    let stalled = proxies.hold(When::Before, "LeaseKeepAlive", 0);
    ids.into_iter().for_each(renew);
    let _stalled = stalled.await;
    drop(requests);
    for (id, ttl) in ids.into_iter().zip([600, 0, 700]) {
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!((response.id, response.ttl), (id, ttl));
    }
    assert_eq!(responses.message().await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_renews_with_an_alarm_and_after_following_has_stopped() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let source = etcd.client();
    let id = source.granted(600).await;
    let relays = Relays::distant(std::slice::from_ref(&etcd.url));
    let quota = ("METASTORE_QUOTA_BACKEND_BYTES", "4MiB");
    let full = standby_of(&site, &etcd.url, &[FORWARD, quota]).await;
    let stopped = standby_of(&site, &relays.urls[0], &[FORWARD]).await;
    let mut stream = KeepAlive::led(&full.client()).await;
    relays.set(0, Network::CUT);
    for number in 0..6 {
        source.set(format!("large{number}"), vec![b'x'; 1_000_000]).await;
    }
    logged(&full, "NOSPACE").await;
    assert_eq!(stream.renew(id).await, 600);

    source.compact_to(source.set("missed", "").await).await;
    relays.set(0, Network::DISTANT);
    logged(&stopped, "following has stopped").await;
    let renewed = async || stopped.client().keep_alive(&[id]).await.ok();
    assert_eq!(eventually("the standby has reconnected", LIMIT, renewed).await[0].ttl, 600);
    let short = source.granted(TTL).await;
    keep_alive(&stopped.client(), &[short], Duration::from_secs(12)).await;
    // A source whose history cannot be verified may have lost its leases.
    assert_eq!(stopped.client().keep_alive(&[404]).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(stream.renew(id).await, 600);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_renews_without_a_leader() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let data = copy(&site, &etcd.url, &[]).await;
    let mut standby = three_on(&data, &[("METASTORE_FOLLOW", &etcd.url), FORWARD]).await;
    let client = standby.client(0);
    let id = client.granted(600).await;
    let mut stream = KeepAlive::led(&client).await;
    standby.cores[1..].iter_mut().for_each(|core| core.kill());
    logged(&standby.cores[0], "this member is not ready").await;
    assert_eq!(stream.renew(id).await, 600);
    assert_eq!(KeepAlive::led(&client).await.renew(id).await, 600);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_without_a_leader_keeps_its_streams_while_it_reconnects() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let relays = Relays::distant(std::slice::from_ref(&etcd.url));
    // Streams then outlast six seconds without the source.
    let election_timeout = ("METASTORE_ELECTION_TIMEOUT", "2s");
    let variables = [("METASTORE_FOLLOW", &*relays.urls[0]), FORWARD, election_timeout];
    let mut standby = three_on(&copy(&site, &etcd.url, &[]).await, &variables).await;
    let client = standby.client(0);
    let id = client.granted(600).await;
    let mut earlier = KeepAlive::led(&client).await;
    standby.cores[1..].iter_mut().for_each(|core| core.kill());
    logged(&standby.cores[0], "this member is not ready").await;

    relays.set(0, Network::CUT);
    let refused = async || client.keep_alive(&[id]).await.err();
    eventually("the source is unreachable", LIMIT, refused).await;
    assert_renewal_is_refused_after_a_pause(&client, id).await;
    // A Go client opens a new stream after that error.
    let mut later = KeepAlive::led(&client).await;
    // The member decides once a second whether to end its streams.
    sleep(Duration::from_secs(1)).await;
    relays.set(0, Network::DISTANT);
    let renewed = async || client.keep_alive(&[id]).await.ok();
    eventually("the standby has reconnected", LIMIT, renewed).await;
    assert_eq!((earlier.renew(id).await, later.renew(id).await), (600, 600));

    relays.set(0, Network::CUT);
    assert_eq!(earlier.error().await.message(), "etcdserver: no leader");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_waits_for_a_leader_replaces_its_connection_for_renewals() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let relays = Relays::distant(&[etcd.url.clone(), etcd.url.clone()]);
    // The member then waits 15 s for a leader after each reconnection.
    let election_timeout = ("METASTORE_ELECTION_TIMEOUT", "5s");
    let variables = [("METASTORE_FOLLOW", &*relays.urls.join(",")), FORWARD, election_timeout];
    let mut standby = three_on(&copy(&site, &etcd.url, &[]).await, &variables).await;
    let id = standby.client(0).granted(600).await;
    standby.cores[1..].iter_mut().for_each(|core| core.kill());
    for url in [1, 0, 1] {
        renews_through(&relays, url, &standby.client(0), id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_with_a_full_disk_replaces_its_connection_for_renewals() {
    let Some(site) = Site::new() else { return };
    let Some(volume) = Volume::new(512, "a standby with a full disk") else { return };
    let etcd = site.etcd().await;
    let relays = Relays::distant(&[etcd.url.clone(), etcd.url.clone()]);
    let data = volume.path().join("data");
    let restore = ["restore", "--follow", &etcd.url, "--data-dir", text(&data)];
    site.core(&restore).await.assert(0, "read-only standby");
    let standby = three_on(&data, &[("METASTORE_FOLLOW", &relays.urls.join(",")), FORWARD]).await;
    let client = standby.client(0);
    let id = client.granted(600).await;
    filler::fill_at_once(&volume.path(), 8 << 20);
    logged(&standby.cores[0], "the disk of this member is full").await;
    renews_through(&relays, 1, &client, id).await;
    // The member cannot verify that connection, and now pauses for more than ten seconds.
    sleep(Duration::from_secs(15)).await;
    renews_through(&relays, 0, &client, id).await;
}

/// Leaves only one of two URLs reachable. A lease of [`TTL`] would survive that.
async fn renews_through(relays: &Relays, url: usize, client: &Client, id: i64) {
    relays.set(url, Network::DISTANT);
    relays.set(1 - url, Network::CUT);
    let limit = Duration::from_secs(TTL.unsigned_abs()) * 2 / 3;
    let renewed = eventually("a renewal", LIMIT, async || client.keep_alive(&[id]).await.ok());
    assert_eq!(timeout(limit, renewed).await.expect("a renewal in time")[0].ttl, 600);
}

/// The caller may have logged in at a member that this one cannot reach.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_without_a_leader_gives_no_final_refusal_of_a_renewal() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let variables = [
        ("METASTORE_FOLLOW", &*etcd.url),
        ("METASTORE_FOLLOW_USER", ROOT[0]),
        ("METASTORE_FOLLOW_PASSWORD", ROOT[1]),
        FORWARD,
    ];
    let mut standby = three_on(&copy(&site, &etcd.url, &[]).await, &variables).await;
    let id = etcd.client().granted(600).await;
    enable_auth(&etcd.client()).await;
    let client = standby.client(0).with_token("unknown.1");
    eventually("the standby has enabled auth", LIMIT, async || {
        client.keep_alive(&[id]).await.err().filter(|error| error.code() == Code::Unauthenticated)
    })
    .await;
    standby.cores[1..].iter_mut().for_each(|core| core.kill());
    logged(&standby.cores[0], "this member is not ready").await;
    let text = "metastore: there is no leader; ask another member";
    assert_refused(client.keep_alive(&[id]).await, Code::Unavailable, text);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leases_of_one_stream_survive_at_a_distant_standby() {
    survive(1000, Duration::from_secs(15)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute, and requires an optimised core: make test-standby"]
async fn ten_thousand_leases_of_one_stream_survive_a_minute_at_a_distant_standby() {
    survive(10_000, Duration::from_secs(60)).await;
}

async fn survive(count: usize, length: Duration) {
    let Some(site) = Site::new() else { return };
    let etcd = SourceCluster::start(&site, 3, "").await;
    // A follower passes each renewal on to its leader.
    let leader = etcd.leader().await;
    let relays = Relays::distant(&etcd.urls);
    let standby = standby_of(&site, &relays.urls[(leader + 1) % 3], &[FORWARD]).await;
    let source = &etcd.clients[leader];
    let grants = stream::iter(0..count).map(|_| source.granted(TTL));
    let ids: Vec<_> = grants.buffered(200).collect().await;
    let renewals = keep_alive(&standby.client(), &ids, length).await;
    let left = source.leases(pb::LeaseLeasesRequest {}).await.unwrap().leases;
    assert_eq!(left.len(), count);
    let follower = etcd.urls[(leader + 1) % 3].trim_start_matches("http://");
    let metrics = http::get(follower, "/metrics").await.unwrap().body;
    let started = "grpc_server_started_total{grpc_method=\"LeaseKeepAlive\"";
    let line = metrics.lines().find(|it| it.starts_with(started)).unwrap();
    let streams: f64 = line.rsplit(' ').next().unwrap().parse().unwrap();
    assert!(streams < renewals as f64 / 2.0, "{streams} streams for {renewals} renewals");
}

/// Renews all leases on one stream after each third of their time to live, as etcd's client does.
/// Returns the number of renewals.
async fn keep_alive(client: &Client, ids: &[i64], length: Duration) -> usize {
    let (requests, queue) = mpsc::channel(ids.len());
    let mut leases = pb::lease_client::LeaseClient::new(client.channel());
    let responses = leases.lease_keep_alive(ReceiverStream::new(queue)).await;
    let mut responses = responses.unwrap().into_inner();
    let end = Instant::now() + length;
    let mut renewals = 0;
    while Instant::now() < end {
        renewals += ids.len();
        let next_round = Instant::now() + Duration::from_secs(TTL as u64) / 3;
        ids.iter().for_each(|&id| requests.try_send(pb::LeaseKeepAliveRequest { id }).unwrap());
        for id in ids {
            let response = responses.message().await.unwrap().unwrap();
            assert_eq!((response.id, response.ttl), (*id, TTL));
        }
        sleep_until(next_round).await;
    }
    renewals
}
