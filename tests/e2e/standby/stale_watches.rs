//! A standby that does not learn of new revisions ends the watches that require a leader.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::bytes;
use metastore_tests::client::watching::{Watching, briefs};
use metastore_tests::client::{Client, assert_refused};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::site::Site;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::operator::logged;
use metastore_tests::relay::{Network, Relays};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::harness::{FORWARD, reaches, standby_of};
use crate::proxy::{Proxies, When};

const NO_LEADER: &str = "etcdserver: no leader";

fn key_a() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: bytes("/a"), ..<_>::default() }
}

async fn assert_ends_and_is_refused(mut watching: Watching, client: &Client) {
    assert_refused(timeout(LIMIT, watching.wait()).await.unwrap(), Code::Unavailable, NO_LEADER);
    assert_refused(Watching::led(client, key_a()).await.map(drop), Code::Unavailable, NO_LEADER);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_ends_them_only_with_forwarding_and_a_stop_also_without() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let relays = Relays::distant(std::slice::from_ref(&etcd.url));
    let forwarding = standby_of(&site, &relays.urls[0], &[FORWARD]).await;
    let read_only = standby_of(&site, &relays.urls[0], &[]).await;
    let source = etcd.client();
    let client = forwarding.client();
    let reader = read_only.client();
    let led = Watching::led(&client, key_a()).await.unwrap();
    let mut plain = Watching::one(&client, key_a()).await;
    let mut read_only_led = Watching::led(&reader, key_a()).await.unwrap();

    relays.set(0, Network::DEAF);
    assert_ends_and_is_refused(led, &client).await;
    relays.set(0, Network::DISTANT);
    let opens = async || Watching::led(&client, key_a()).await.ok();
    let mut led = eventually("the standby accepts the watch again", LIMIT, opens).await;
    source.set("/a", "1").await;
    for watching in [&mut led, &mut plain, &mut read_only_led] {
        assert_eq!(briefs(&watching.events(1).await), ["PUT /a=1"]);
    }

    relays.set(0, Network::CUT);
    source.set("missed", "").await;
    source.set("missed", "").await;
    source.compact_to(source.set("missed", "").await).await;
    relays.set(0, Network::DISTANT);
    logged(&read_only, "following has stopped").await;
    assert_ends_and_is_refused(read_only_led, &reader).await;
    assert_ends_and_is_refused(led, &client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn they_end_and_leases_are_still_renewed_if_only_the_revisions_are_missing() {
    let source = Core::start().await;
    let proxies = Proxies::start(&[source.url()]).await;
    let held = proxies.hold(When::Before, "Watch", 0);
    let standby = Core::start_with(&[("METASTORE_FOLLOW", &proxies.urls), FORWARD]).await;
    let held = held.await;
    let client = standby.client();
    let led = Watching::led(&client, key_a()).await.unwrap();
    let (renewals, queue) = mpsc::channel(1);
    let request = client.led_request(ReceiverStream::new(queue));
    let mut leases = pb::lease_client::LeaseClient::new(client.channel());
    let mut renewed = leases.lease_keep_alive(request).await.unwrap().into_inner();

    let id = source.client().granted(600).await;
    let revision = source.client().set("/a", "").await;
    // The leader gives up its first watch after 10 seconds.
    let second = proxies.hold(When::Before, "Watch", 0);
    assert_ends_and_is_refused(led, &client).await;
    renewals.try_send(pb::LeaseKeepAliveRequest { id }).unwrap();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 600);
    drop((held, second));
    reaches(&standby, revision).await;
}
