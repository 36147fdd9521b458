//! Time in which the cluster cannot renew a lease does not count against it.

use std::time::Duration;

use metastore_tests::client::Client;
use metastore_tests::cluster::{LIMIT, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use tokio::time::sleep;

const TTL: i64 = 2;

/// Renews a lease all the time while `meanwhile` runs, and once after that. Then the lease ends by
/// itself.
pub(crate) async fn outlives(client: &Client, meanwhile: impl Future<Output = ()>) {
    let id = client.granted(TTL).await;
    // A renewal may fail while a leader is elected.
    let renew = async || client.keep_alive(&[id]).await.ok().map(|responses| responses[0].ttl);
    let renewing = async {
        loop {
            assert_ne!(renew().await, Some(0), "the lease has ended");
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! { () = renewing => {}, () = meanwhile => {} }
    assert_eq!(eventually("a renewal", LIMIT, renew).await, TTL);
    let has_ended =
        async || client.leases(Default::default()).await.ok()?.leases.is_empty().then_some(());
    eventually("the lease ends without renewals", LIMIT, has_ended).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_lease_outlives_a_pause_of_all_members() {
    for count in [1, 3] {
        let members = Members::start(count, &[]).await;
        outlives(&members.client(0), async {
            members.cores.iter().for_each(Core::pause);
            sleep(Duration::from_secs(1 + TTL.unsigned_abs())).await;
            members.cores.iter().for_each(Core::resume);
        })
        .await;
    }
}
