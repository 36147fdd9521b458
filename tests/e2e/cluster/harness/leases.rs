//! A keep-alive stream as etcd's client has it: it requires a leader, and the client gives a lease
//! up after a TTL without a response.

use std::time::Duration;

use metastore_tests::client::Client;
use metastore_tests::client::keep_alive::KeepAlive;
use tokio::time::{sleep, timeout};

/// Renews a lease. Returns only by panicking.
pub(crate) async fn keep_alive(client: Client, id: i64, ttl: Duration) {
    let mut stream = KeepAlive::led(&client).await;
    loop {
        let renewed = timeout(ttl * 2 / 3, stream.renew(id)).await.expect("a renewal in time");
        assert!(renewed > 0, "the lease has ended");
        sleep(ttl / 3).await;
    }
}
