//! A pod that cannot serve sends the clients of its Service away.

use metastore_tests::client::requests::watch;
use metastore_tests::client::watching::Watching;
use metastore_tests::cluster::LIMIT;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::stateful_set::StatefulSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_is_cut_off_ends_its_streams_and_connections() {
    let mut set = StatefulSet::install(3).await;
    let mut watching = Watching::one(&set.client(0), watch("silent")).await;
    let stream = TcpStream::connect(set.core(0).address()).await.unwrap();
    let (_requests, connection) = h2::client::handshake(stream).await.unwrap();
    [1, 2].into_iter().for_each(|ordinal| set.core(ordinal).pause());
    timeout(LIMIT, connection).await.expect("the connection gets a GOAWAY").ok();
    let ended = watching.try_next().await.unwrap_err();
    assert!(ended.message().contains("no linearizable read has completed"), "{ended}");
    [1, 2].into_iter().for_each(|ordinal| set.core(ordinal).resume());
    set.settled(3).await;
}
