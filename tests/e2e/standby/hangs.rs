//! A member of the source that hangs costs a few seconds, whichever call or connection meets it.

use std::time::Duration;

use metastore_tests::client::assert_refused;
use metastore_tests::client::requests::put;
use metastore_tests::etcd::site::Site;
use metastore_tests::member::Core;
use metastore_tests::relay::Relays;
use rustix::process::Signal;
use tokio::time::timeout;
use tonic::Code;

use crate::harness::{FORWARD, reaches, standby_of};
use crate::source::SourceCluster;

/// Twice the time after which the connection is closed, and less than the timeout of any call.
const SOON: Duration = Duration::from_secs(9);

/// The URLs with that of a follower first, and the index of that follower.
async fn follower_first(source: &SourceCluster<'_>, urls: &[String]) -> (String, usize) {
    let follower = (source.leader().await + 1) % 3;
    let urls = [0, 1, 2].map(|offset| urls[(follower + offset) % 3].clone());
    (urls.join(","), follower)
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_following_move_on_from_a_frozen_member() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 3, "").await;
    let relays = Relays::distant(&source.urls);
    let (urls, frozen) = follower_first(&source, &relays.urls).await;
    let forwarding = standby_of(&site, &urls, &[FORWARD]).await;
    let read_only = standby_of(&site, &urls, &[]).await;
    let client = forwarding.client();
    let lease = [client.granted(600).await];
    reaches(&read_only, client.set("before", "").await).await;

    source.processes[frozen].signal(Signal::STOP);
    let revision = source.clients[(frozen + 1) % 3].set("at the source", "").await;
    let all = async {
        tokio::join!(
            client.put(put("unknown", "")),
            client.keep_alive(&lease),
            client.revision(),
            reaches(&read_only, revision)
        )
    };
    let (written, renewed, read, ()) = timeout(SOON, all).await.unwrap();
    let unknown = "etcdserver: request timed out, possibly due to connection lost";
    assert_refused(written, Code::Unavailable, unknown);
    assert_eq!(renewed.unwrap()[0].ttl, 600);
    assert_eq!(read, revision);
    assert_eq!(client.set("after", "").await, revision + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_connections_move_on_from_a_frozen_member() {
    let Some(site) = Site::new() else { return };
    let source = SourceCluster::start(&site, 3, "").await;
    let (urls, frozen) = follower_first(&source, &source.urls).await;
    source.processes[frozen].signal(Signal::STOP);
    let mut standby = Core::launch(&[("METASTORE_FOLLOW", &urls), FORWARD]);
    standby.ready().await;
    // The write waits for a connection, and for at most the request timeout of 7 seconds.
    assert_eq!(standby.client().set("first", "").await, 2);
}
