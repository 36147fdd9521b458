//! A cluster of etcd whose members can be killed and started again.

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::key;
use metastore_tests::client::{Access, Client};
use metastore_tests::cluster::{self, LIMIT};
use metastore_tests::etcd::site::Site;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Process, free_port};
use metastore_tests::pki::Authority;

use crate::harness::cluster_id;

pub(crate) struct SourceCluster<'s> {
    site: &'s Site,
    pub(crate) urls: Vec<String>,
    peers: Vec<String>,
    /// Separated by spaces.
    flags: String,
    pub(crate) processes: Vec<Process>,
    /// With TLS, they have root's certificate.
    pub(crate) clients: Vec<Client>,
}

impl<'s> SourceCluster<'s> {
    pub(crate) async fn start(site: &'s Site, members: usize, flags: &str) -> Self {
        let urls = urls("http", members);
        let clients = urls.iter().map(|url| Client::new(url)).collect();
        Self::of(site, urls, clients, flags.to_owned()).await
    }

    /// Three members that require a certificate, whose CommonName is the user. Writes `ca`, and the
    /// certificates and keys `root` and `nobody`.
    pub(crate) async fn with_tls(site: &'s Site) -> Self {
        let authority = Authority::new("source");
        std::fs::write(site.path("ca"), authority.pem()).unwrap();
        for name in ["root", "nobody"] {
            let leaf = authority.issue(name);
            std::fs::write(site.path(name), [&*leaf.certificate, &leaf.key].concat()).unwrap();
        }
        let root = Access::certified(&authority, "root");
        let [ca, pair] = ["ca", "nobody"].map(|it| site.path(it).display().to_string());
        let flags = format!(
            "--client-cert-auth --trusted-ca-file={ca} --cert-file={pair} --key-file={pair}"
        );
        let urls = urls("https", 3);
        let clients = urls.iter().map(|url| root.client(url)).collect();
        Self::of(site, urls, clients, flags).await
    }

    async fn of(site: &'s Site, urls: Vec<String>, clients: Vec<Client>, flags: String) -> Self {
        let peers = cluster::list(urls.len());
        let mut source = Self { site, urls, peers, flags, processes: Vec::new(), clients };
        source.processes = (0..source.urls.len()).map(|index| source.launch(index, "")).collect();
        source.serves().await;
        source
    }

    fn launch(&self, index: usize, more: &str) -> Process {
        let flags = format!("{} {more}", self.flags);
        self.site.launch_member(&self.peers, index, &self.urls[index], &flags)
    }

    pub(crate) fn launch_again(&mut self, index: usize) {
        self.processes[index] = self.launch(index, "");
    }

    /// Gives the last member of a fenced cluster its quorum back.
    pub(crate) fn force_new_cluster(&mut self, index: usize) {
        self.processes[index].kill();
        self.processes[index] = self.launch(index, "--force-new-cluster");
    }

    pub(crate) async fn serves(&self) {
        for client in &self.clients {
            eventually("etcd serves", LIMIT, async || client.range(key("none")).await.ok()).await;
        }
    }

    pub(crate) async fn id(&self) -> u64 {
        cluster_id(&self.clients[0]).await
    }

    pub(crate) async fn leader(&self) -> usize {
        eventually("etcd has a leader", LIMIT, async || {
            for (index, client) in self.clients.iter().enumerate() {
                let status = client.status(pb::StatusRequest {}).await.unwrap_or_default();
                if status.header.is_some_and(|it| it.member_id == status.leader) {
                    return Some(index);
                }
            }
            None
        })
        .await
    }
}

fn urls(scheme: &str, count: usize) -> Vec<String> {
    (0..count).map(|_| format!("{scheme}://127.0.0.1:{}", free_port())).collect()
}

/// What `etcdctl alarm disarm` does.
pub(crate) async fn disarm(client: &Client) {
    use pb::alarm_request::AlarmAction::{Deactivate, Get};
    for pb::AlarmMember { member_id, alarm } in client.alarms(Get, pb::AlarmType::None).await {
        client
            .alarm(pb::AlarmRequest { action: Deactivate.into(), member_id, alarm })
            .await
            .unwrap();
    }
}
