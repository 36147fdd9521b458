//! Three members follow three of etcd, with TLS and users, while both sides are killed.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{key, put};
use metastore_tests::client::{Client, numbered};
use metastore_tests::cluster::{self, LIMIT, Members};
use metastore_tests::etcd::observed::{Users, as_root};
use metastore_tests::etcd::site::{Site, text};
use metastore_tests::etcd::workload::Workload;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Process, free_port};
use metastore_tests::operator::{ROOT, enable_auth};
use metastore_tests::pki::Authority;
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use rand::Rng;
use tokio::task::JoinSet;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::harness::{OFTEN, assert_equal, copy, revision_of, shows};

/// etcd requires a certificate, whose CommonName is the user.
struct Source<'s> {
    site: &'s Site,
    urls: Vec<String>,
    peers: Vec<String>,
    processes: Vec<Process>,
    /// With root's certificate.
    clients: Vec<Client>,
}

impl<'s> Source<'s> {
    /// Writes `ca`, and the certificates and keys `root` and `nobody`.
    async fn start(site: &'s Site) -> Self {
        let authority = Authority::new("source");
        std::fs::write(site.path("ca"), authority.pem()).unwrap();
        let [root, _] = ["root", "nobody"].map(|name| {
            let leaf = authority.issue(name);
            std::fs::write(site.path(name), [&*leaf.certificate, &leaf.key].concat()).unwrap();
            leaf
        });
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.pem()));
        let tls = tls.identity(Identity::from_pem(root.certificate, root.key));
        let urls: Vec<_> = (0..3).map(|_| format!("https://127.0.0.1:{}", free_port())).collect();
        let client = |url: &String| {
            let endpoint = Endpoint::from_shared(url.clone()).unwrap().timeout(LIMIT);
            Client::of(endpoint.tls_config(tls.clone()).unwrap().connect_lazy())
        };
        let clients = urls.iter().map(client).collect();
        let mut source =
            Self { site, urls, peers: cluster::list(3), processes: Vec::new(), clients };
        source.processes = (0..3).map(|index| source.launch(index)).collect();
        source.serves().await;
        source
    }

    fn launch(&self, index: usize) -> Process {
        let ((name, peer), url) = (self.peers[index].split_once('=').unwrap(), &self.urls[index]);
        let [ca, pair] = ["ca", "nobody"].map(|it| self.site.path(it).display().to_string());
        let flags = format!(
            "--name={name} --initial-cluster={} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --listen-client-urls={url} \
             --advertise-client-urls={url} --client-cert-auth --trusted-ca-file={ca} \
             --cert-file={pair} --key-file={pair}",
            self.peers.join(",")
        );
        self.site.programs.launch_with(&self.site.path(name), flags.split(' ').map(str::to_owned))
    }

    async fn serves(&self) {
        for client in &self.clients {
            eventually("etcd serves", LIMIT, async || client.range(key("none")).await.ok()).await;
        }
    }
}

/// Writes through every member until it is dropped. Calls fail while members are down.
fn background_writers(clients: &[Client]) -> JoinSet<()> {
    let mut writers = JoinSet::new();
    for client in clients {
        let client = client.clone();
        writers.spawn(async move {
            for number in 0.. {
                let request = put(numbered("background", number % 50), number.to_string());
                drop(client.put(request).await);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
    }
    writers
}

async fn standby(site: &Site, urls: &str) -> Members {
    let [ca, root, nobody] = ["ca", "root", "nobody"].map(|it| site.path(it));
    let data =
        copy(site, urls, &["--cacert", text(&ca), "--cert", text(&root), "--key", text(&root)])
            .await;
    let variables = [
        ("METASTORE_FOLLOW", urls),
        ("METASTORE_FOLLOW_TRUSTED_CA_FILE", text(&ca)),
        ("METASTORE_FOLLOW_CERT_FILE", text(&nobody)),
        ("METASTORE_FOLLOW_KEY_FILE", text(&nobody)),
        ("METASTORE_FOLLOW_USER", ROOT[0]),
        ("METASTORE_FOLLOW_PASSWORD", ROOT[1]),
        OFTEN,
    ];
    let list = cluster::list(3);
    let mut cores = vec![cluster::launch_on(&data, &list, 0, &variables)];
    cores.extend((1..3).map(|index| cluster::launch(&list, index, &variables)));
    for core in &mut cores {
        core.ready().await;
        shows(core, "etcd_server_is_learner", 0).await;
    }
    Members { list, cores }
}

async fn leader(standby: &Members) -> usize {
    eventually("the standby has a leader", LIMIT, async || {
        for (index, core) in standby.cores.iter().enumerate() {
            if core.metric("etcd_server_is_leader").await == Some(1) {
                return Some(index);
            }
        }
        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_follow_etcd_with_tls_and_users_through_kills_at_both_sides() {
    let Some(site) = Site::new() else { return };
    let (mut source, mut random, mut choices) = (Source::start(&site).await, seeded(), seeded());
    let client = source.clients[0].clone();
    enable_auth(&client).await;
    let mut workload = Workload::new(&client, &mut random);
    workload.change_keys(50).await;
    let writers = background_writers(&source.clients);
    let mut standby = standby(&site, &source.urls.join(",")).await;
    for round in 0..rounds(3) {
        workload.change_keys(60).await;
        for _ in 0..15 {
            workload.change_users().await;
        }
        let (at_source, at_standby) = (round % 3, leader(&standby).await);
        let passed = revision_of(&standby.cores[at_standby]).await.unwrap();
        source.processes[at_source].kill();
        tokio::time::sleep(Duration::from_millis(choices.random_range(0..500))).await;
        standby.cores[at_standby].kill();
        source.processes[at_source] = source.launch(at_source);
        source.serves().await;
        // It fails if the standby has made no progress since the last round.
        drop(client.compact(pb::CompactionRequest { revision: passed, physical: false }).await);
        standby.cores[at_standby].restart().await;
    }
    drop(writers);
    let last = client.set("last", "").await;
    let users = Users::of(&client).await;
    for core in &standby.cores {
        let has_users = async || (Users::of(&core.client()).await == users).then_some(());
        eventually("the standby has the source's users", LIMIT, has_users).await;
        eventually("the hashes were compared", LIMIT, async || {
            core.metric::<i64>("metastore_standby_compared_revision").await.filter(|it| *it >= last)
        })
        .await;
        shows(core, "metastore_standby_hashes_agree", 1).await;
    }
    as_root(&client).await.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
    for core in &standby.cores {
        assert_equal(core, &client).await;
    }
}
