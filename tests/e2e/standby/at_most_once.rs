//! A standby sends a write to its source at most once, however the call or the connection ends.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_tests::client::requests::put;
use metastore_tests::client::{assert_refused, numbered};
use metastore_tests::cluster::{LIMIT, Writer};
use metastore_tests::etcd::site::Site;
use metastore_tests::eventually::eventually;
use metastore_tests::load::Impatient;
use metastore_tests::member::Core;
use metastore_tests::relay::{Network, Relays};
use tonic::{Code, Status};

use crate::harness::{FORWARD, standby_of};
use crate::proxy::{Proxies, When};

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_cancel_and_die_do_not_disturb_the_writes_of_another_one_at_etcd() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    write_beside_impatient_clients(&site, etcd.url.clone()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_cancel_and_die_do_not_disturb_the_writes_of_another_one_at_metastore() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    write_beside_impatient_clients(&site, source.url()).await;
}

async fn write_beside_impatient_clients(site: &Site, source: String) {
    let relays = Relays::distant(&[source]);
    let standby = standby_of(site, &relays.urls[0], &[FORWARD]).await;
    let client = standby.client();
    let writer = Writer::start(client.clone(), "once");
    let impatient = Impatient::start(&[standby.url()], Duration::from_millis(100));
    eventually("thousands of writes are forwarded", 3 * LIMIT, async || {
        let forwarded = standby.metric::<u64>("metastore_standby_forwarded_writes_total").await?;
        (forwarded > 6000).then_some(())
    })
    .await;
    drop(impatient);
    let (written, _longest) = writer.stop().await;
    let keys = join_all((0..written).map(|number| client.get(numbered("once", number)))).await;
    let repeated = keys.into_iter().filter(|it| it.as_ref().unwrap().version != 1).count();
    assert_eq!(repeated, 0, "of {written} keys");
    assert!(!standby.output().contains("reached limit"), "{}", standby.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_that_only_resembles_a_refusal_does_not_repeat_a_write() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let proxies = Proxies::start(std::slice::from_ref(&etcd.url)).await;
    let standby = standby_of(&site, &proxies.urls, &[FORWARD]).await;
    let client = standby.client();
    for error in [
        Status::unimplemented("no route"),
        Status::permission_denied("RBAC: access denied"),
        Status::unknown("open /var/log/audit: permission denied"),
        Status::internal("etcdserver: user name is empty"),
        Status::internal("etcdserver: corrupt cluster"),
    ] {
        let code = error.code();
        let name = error.message().to_owned();
        let held = proxies.hold(When::After, "Put", 0);
        let (written, ()) =
            tokio::join!(client.put(put(&name, "")), async { held.await.fail(error) });
        assert_refused(written, code, &name);
        assert_eq!(client.get(&name).await.unwrap().version, 1, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_the_standby_closes_for_invalid_frames_leaves_the_outcome_unknown() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let proxies = Proxies::start(std::slice::from_ref(&etcd.url)).await;
    let relays = Relays::distant(std::slice::from_ref(&proxies.urls));
    let standby = standby_of(&site, &relays.urls[0], &[FORWARD]).await;
    let client = standby.client();
    let held = proxies.hold(When::After, "Put", 0);
    let (written, ()) = tokio::join!(client.put(put("once", "")), async {
        let held = held.await;
        relays.set(0, Network { is_garbled: true, ..Network::DISTANT });
        held.release();
    });
    let unknown = "etcdserver: request timed out, possibly due to connection lost";
    assert_refused(written, Code::Unavailable, unknown);
    assert_eq!(etcd.client().get("once").await.unwrap().version, 1);
}
