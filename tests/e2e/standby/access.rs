//! A standby is never more open than its source.

use std::net::Ipv4Addr;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::put;
use metastore_tests::client::watching::Watching;
use metastore_tests::client::{Access, Client, http};
use metastore_tests::cluster::LIMIT;
use metastore_tests::etcd::observed::as_root;
use metastore_tests::etcd::site::{Ended, Site, text};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, free_port};
use metastore_tests::operator::{ROOT, enable_auth, logged};
use metastore_tests::pki::Authority;
use pb::auth_client::AuthClient;
use pb::maintenance_client::MaintenanceClient;
use tonic::transport::Endpoint;

use crate::harness::{FORWARD, check, copy, serializable, standby_of, three_on};
use crate::source::SourceCluster;

/// Core takes this address for another host's, because the proxy of a service mesh uses it.
const OTHER_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);
const NO_CERTIFICATE: &str = "serves other hosts only if they present one too";
const NO_USERS: &str = "this standby has not copied the source's users";
const PERMISSION: &str = "METASTORE_ALLOW_UNAUTHENTICATED";

fn from_other_host(core: &Core) -> Client {
    let endpoint = Endpoint::from_shared(core.url()).unwrap();
    Client::of(endpoint.local_address(Some(OTHER_HOST.into())).connect_lazy())
}

fn watch_of_secret() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: "secret".into(), ..Default::default() }
}

/// Panics unless every kind of call for data fails with `reason`.
async fn assert_refused(client: &Client, reason: &str) {
    let mut maintenance = MaintenanceClient::new(client.channel());
    let errors = [
        client.range(serializable("secret")).await.err(),
        client.put(put("secret", "changed")).await.err(),
        client.leases(pb::LeaseLeasesRequest {}).await.err(),
        Watching::led(client, watch_of_secret()).await.err(),
        maintenance.snapshot(pb::SnapshotRequest {}).await.err(),
    ];
    for error in errors {
        assert!(error.as_ref().is_some_and(|it| it.message().contains(reason)), "{error:?}");
    }
}

async fn until_refused(client: &Client, reason: &str) {
    eventually(reason, LIMIT, async || {
        client.range(serializable("secret")).await.err().filter(|it| it.message().contains(reason))
    })
    .await;
}

async fn until_served(client: &Client) {
    eventually("the standby serves the key", LIMIT, async || {
        client.range(serializable("secret")).await.ok().filter(|found| found.count == 1)
    })
    .await;
}

async fn assert_ends(mut watch: Watching, reason: &str) {
    let error = watch.try_next().await.unwrap_err();
    assert!(error.message().contains(reason), "{error:?}");
}

async fn validate(core: &Core) -> Ended {
    Ended::of(core.command(&["validate"])).await
}

/// A standby with root's certificate for the source, which listens on all addresses without TLS.
async fn standby_with_certificate(site: &Site, urls: &str, more: &[(&str, &str)]) -> Core {
    let [ca, root] = ["ca", "root"].map(|it| site.path(it));
    let port = free_port();
    let listen = format!("http://0.0.0.0:{port}");
    let variables = [
        ("METASTORE_LISTEN_CLIENT_URLS", &*listen),
        ("METASTORE_FOLLOW", urls),
        ("METASTORE_FOLLOW_TRUSTED_CA_FILE", text(&ca)),
        ("METASTORE_FOLLOW_CERT_FILE", text(&root)),
        ("METASTORE_FOLLOW_KEY_FILE", text(&root)),
        FORWARD,
    ];
    let mut standby = Core::launch_at(port, &[&variables, more].concat());
    standby.ready().await;
    standby
}

/// The source requires certificates, and has no users. `stop_source` makes it unreachable.
async fn refuses_other_hosts(site: &Site, urls: &str, source: &Client, stop_source: impl FnOnce()) {
    source.set("secret", "1").await;
    let of_bitnami = [("ALLOW_NONE_AUTHENTICATION", "yes")];
    let mut standby = standby_with_certificate(site, urls, &of_bitnami).await;
    assert_refused(&from_other_host(&standby), NO_CERTIFICATE).await;
    let body = r#"{"key": "c2VjcmV0"}"#;
    let address = standby.address();
    let gateway = http::request_from(OTHER_HOST, &address, "POST", "/v3/kv/range", body);
    let response = gateway.await.unwrap();
    assert!(response.status == 403 && response.body.contains(NO_CERTIFICATE), "{response:?}");
    until_served(&standby.client()).await;
    let remedy = format!("set {PERMISSION}=true");
    logged(&standby, &remedy).await;
    validate(&standby).await.assert(64, &remedy);
    check(&standby).await.assert(69, &remedy);

    stop_source();
    standby.kill();
    validate(&standby).await.assert(0, &remedy);
    standby.restart().await;
    assert_refused(&from_other_host(&standby), NO_CERTIFICATE).await;

    standby.kill();
    standby.set(PERMISSION, "true");
    standby.restart().await;
    until_served(&from_other_host(&standby)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_hosts_cannot_use_the_certificate_that_etcd_requires() {
    let Some(site) = Site::new() else { return };
    let mut source = SourceCluster::with_tls(&site).await;
    let stop = || source.processes.iter_mut().for_each(|it| it.kill());
    refuses_other_hosts(&site, &source.urls.join(","), &source.clients[0], stop).await;
}

/// A source that requires a certificate, whose CommonName is the user. Writes `ca` and `root`.
struct CertifiedSource {
    core: Core,
    url: String,
    root: Access,
}

impl CertifiedSource {
    async fn start(site: &Site) -> Self {
        let authority = Authority::new("source");
        let leaf = authority.issue("root");
        let [ca, pair] = ["ca", "root"].map(|it| site.path(it));
        std::fs::write(&ca, authority.pem()).unwrap();
        std::fs::write(&pair, [&*leaf.certificate, &leaf.key].concat()).unwrap();
        let port = free_port();
        let probe_port = free_port();
        let url = format!("https://127.0.0.1:{port}");
        let probes = format!("http://127.0.0.1:{probe_port}");
        let variables =
            [("METASTORE_LISTEN_CLIENT_URLS", &*url), ("METASTORE_LISTEN_METRICS_URLS", &probes)];
        let mut core = Core::launch_at(probe_port, &[&variables[..], &tls(&ca, &pair)].concat());
        core.ready().await;
        Self { core, url, root: Access::certified(&authority, "root") }
    }
}

fn tls<'p>(ca: &'p std::path::Path, pair: &'p std::path::Path) -> [(&'static str, &'p str); 4] {
    [
        ("METASTORE_CERT_FILE", text(pair)),
        ("METASTORE_KEY_FILE", text(pair)),
        ("METASTORE_TRUSTED_CA_FILE", text(ca)),
        ("METASTORE_CLIENT_CERT_AUTH", "true"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn other_hosts_cannot_use_the_certificate_that_metastore_requires() {
    let Some(site) = Site::new() else { return };
    let mut source = CertifiedSource::start(&site).await;
    let client = source.root.client(&source.url);
    refuses_other_hosts(&site, &source.url, &client, || source.core.kill()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_hosts_need_a_password_or_a_certificate_while_the_users_come_and_go() {
    let Some(site) = Site::new() else { return };
    let source = CertifiedSource::start(&site).await;
    let at_source = source.root.client(&source.url);
    at_source.set("secret", "1").await;
    enable_auth(&at_source).await;
    let mut standby = standby_with_certificate(&site, &source.url, &[]).await;
    validate(&standby).await.assert(0, "0 errors");
    let with_password = from_other_host(&standby).logged_in(ROOT).await.unwrap();
    let watch = Watching::one(&with_password, watch_of_secret()).await;

    AuthClient::new(at_source.channel()).auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    assert_ends(watch, NO_CERTIFICATE).await;
    assert_refused(&with_password, NO_CERTIFICATE).await;

    // The plain URL stays for the harness, and only this host can reach it.
    let url = format!("https://127.0.0.1:{}", free_port());
    let [ca, pair] = ["ca", "root"].map(|it| site.path(it));
    standby.kill();
    let listen = format!("{},{}", standby.url(), url.replace("127.0.0.1", "0.0.0.0"));
    standby.set("METASTORE_LISTEN_CLIENT_URLS", &listen);
    for (name, value) in tls(&ca, &pair) {
        standby.set(name, value);
    }
    validate(&standby).await.assert(0, "0 errors");
    standby.restart().await;
    let endpoint = Endpoint::from_shared(url).unwrap().local_address(Some(OTHER_HOST.into()));
    let certified = endpoint.tls_config(source.root.tls.clone().unwrap()).unwrap();
    until_served(&Client::of(certified.connect_lazy())).await;
    check(&standby).await.assert(0, "take-over --cluster-id");
}

async fn serves_nothing_without_the_users(site: &Site, url: &str) {
    let source = Client::new(url);
    source.set("secret", "1").await;
    let mut standby = standby_of(site, url, &[FORWARD]).await;
    let watch = Watching::one(&standby.client(), watch_of_secret()).await;
    enable_auth(&source).await;
    assert_ends(watch, NO_USERS).await;
    assert_refused(&standby.client(), NO_USERS).await;
    let body = r#"{"key": "c2VjcmV0", "serializable": true}"#;
    let response = http::request(&standby.address(), "POST", "/v3/kv/range", body).await.unwrap();
    assert!(response.body.contains(NO_USERS), "{response:?}");
    assert_eq!(http::get(&standby.address(), "/readyz").await.unwrap().status, 503);
    validate(&standby).await.assert(64, "requires a user");
    check(&standby).await.assert(69, "requires a user");

    // Neither a restart without the source nor the permission opens the copy.
    standby.kill();
    standby.set("METASTORE_FOLLOW", &format!("http://127.0.0.1:{}", free_port()));
    standby.set(PERMISSION, "true");
    standby.launch_again();
    logged(&standby, "cannot connect to the source").await;
    assert_refused(&standby.client(), NO_USERS).await;

    serves_while_its_password_works(standby, url).await;
}

/// Gives root's password to a standby that lacks the users, and then changes it at the source.
async fn serves_while_its_password_works(mut standby: Core, url: &str) {
    standby.kill();
    standby.set("METASTORE_FOLLOW", url);
    standby.set("METASTORE_FOLLOW_USER", ROOT[0]);
    standby.set("METASTORE_FOLLOW_PASSWORD", ROOT[1]);
    validate(&standby).await.assert(0, "0 errors");
    standby.restart().await;
    standby.client().range(serializable("secret")).await.unwrap_err();
    let root = standby.client().logged_in(ROOT).await.unwrap();
    until_served(&root).await;

    // The standby cannot copy a password that locks it out, so it must not accept the old one.
    let change = pb::AuthUserChangePasswordRequest {
        name: ROOT[0].to_owned(),
        password: "another".into(),
        ..Default::default()
    };
    as_root(&Client::new(url)).await.user_change_password(change).await.unwrap();
    until_refused(&root, NO_USERS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_cannot_copy_the_users_of_etcd_serves_no_data() {
    let Some(site) = Site::new() else { return };
    let etcd = site.etcd().await;
    serves_nothing_without_the_users(&site, &etcd.url).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_cannot_copy_the_users_of_metastore_serves_no_data() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    serves_nothing_without_the_users(&site, &source.url()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_cannot_reach_the_source_learns_of_its_users_from_the_others() {
    let Some(site) = Site::new() else { return };
    let source = Core::start().await;
    source.client().set("secret", "1").await;
    let url = source.url();
    let mut standby = three_on(&copy(&site, &url, &[]).await, &[("METASTORE_FOLLOW", &url)]).await;
    standby.cores[2].kill();
    enable_auth(&source.client()).await;
    until_refused(&standby.client(0), NO_USERS).await;
    until_refused(&standby.client(1), NO_USERS).await;
    standby.cores[2].set("METASTORE_FOLLOW", &format!("http://127.0.0.1:{}", free_port()));
    standby.cores[2].launch_again();
    until_refused(&standby.client(2), NO_USERS).await;

    as_root(&source.client()).await.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    until_served(&standby.client(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_of_etcd_3_4_serves_no_data_although_the_source_accepts_its_login() {
    let Some(site) = Site::of("etcd-3.4") else { return };
    let source = SourceCluster::start(&site, 1, "").await;
    let login = [("METASTORE_FOLLOW_USER", ROOT[0]), ("METASTORE_FOLLOW_PASSWORD", ROOT[1])];
    let standby = standby_of(&site, &source.urls[0], &login).await;
    enable_auth(&source.clients[0]).await;
    until_refused(&standby.client(), NO_USERS).await;
}
