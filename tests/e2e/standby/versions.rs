//! Sources that a standby does not support are refused by name, and get no forwarded write.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::programs::build;
use metastore_tests::etcd::site::{Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, free_port};
use metastore_tests::operator::{enable_auth, logged};
use pb::auth_client::AuthClient;

use crate::harness::{FORWARD, assert_equal, check, copy, shows, standby_of};

const NOT_FORWARDING: &str = "metastore_standby_task_failing{task=\"forwarding\"}";

async fn assert_not_copied(site: &Site, url: &str, reason: &str) {
    let data = site.path("refused");
    site.core(&["restore", "--follow", url, "--data-dir", text(&data)]).await.assert(64, reason);
    let empty = Core::launch(&[("METASTORE_FOLLOW", url), FORWARD]);
    logged(&empty, reason).await;
    assert!(!data.exists() && !empty.data().join("IDENTITY").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_proxy_is_neither_copied_nor_sent_a_write() {
    const REASON: &str = "is etcd's gRPC proxy, which a standby does not support";
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    let address = format!("127.0.0.1:{}", free_port());
    let flags = [
        format!("--endpoints={}", etcd.url),
        format!("--listen-addr={address}"),
        format!("--data-dir={}", text(&site.path("proxy"))),
    ];
    let arguments = ["grpc-proxy", "start", &flags[0], &flags[1], &flags[2]];
    let program = build("etcd").unwrap().join("etcd");
    let _proxy = Process::start_with(&program, &arguments, &site.path("proxy.output"), &[]);
    let url = format!("http://{address}");
    let through = Client::new(&url);
    eventually("the proxy serves", LIMIT, async || through.range(key("none")).await.ok()).await;
    assert_not_copied(&site, &url, REASON).await;

    let data = copy(&site, &etcd.url, &[]).await;
    let mut standby = Core::launch_on(&data, &[("METASTORE_FOLLOW", &url), FORWARD]);
    standby.ready().await;
    standby.client().put(put("never", "")).await.unwrap_err();
    assert_eq!(etcd.client().get("never").await, None);
    check(&standby).await.assert(69, REASON);
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_4_is_supported_only_while_it_has_no_users() {
    const REASON: &str = "is etcd 3.4.16 with users or roles, which a standby does not support";
    let Some(site) = Site::of("etcd-3.4") else { return };
    let etcd = site.etcd().await;
    let source = etcd.client();
    let standby = standby_of(&site, &etcd.url, &[FORWARD]).await;
    standby.client().set("key", "").await;
    check(&standby).await.assert(0, "take-over --cluster-id");

    let mut auth = AuthClient::new(source.channel());
    auth.role_add(pb::AuthRoleAddRequest { name: "app".to_owned() }).await.unwrap();
    check(&standby).await.assert(69, REASON);
    assert_not_copied(&site, &etcd.url, REASON).await;
    shows(&standby, NOT_FORWARDING, 1).await;
    standby.client().put(put("never", "")).await.unwrap_err();

    auth.role_delete(pb::AuthRoleDeleteRequest { role: "app".to_owned() }).await.unwrap();
    shows(&standby, NOT_FORWARDING, 0).await;
    assert_eq!(standby.client().set("key", "").await, 3);
    assert_equal(&standby, &source).await;
    enable_auth(&source).await;
    assert_not_copied(&site, &etcd.url, REASON).await;
}
