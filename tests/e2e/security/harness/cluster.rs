//! Several members, which the harness observes without a user.

use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::free_port;
use rustls::ClientConfig;

use crate::harness::server::{Server, Settings, is_etcd, setting, urls};

pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
    pub(crate) peer_ports: Vec<u16>,
}

impl Cluster {
    /// Three members in plain text that are ready.
    pub(crate) async fn start(settings: &Settings) -> Self {
        Self::launch("http", "http", settings).ready_for(None).await
    }

    /// Three members with these schemes for clients and for each other.
    pub(crate) fn launch(clients: &str, peers: &str, settings: &Settings) -> Self {
        Self::launch_as(is_etcd(), clients, peers, settings)
    }

    pub(crate) fn launch_as(
        is_etcd: bool,
        clients: &str,
        peers: &str,
        settings: &Settings,
    ) -> Self {
        let peer_ports: Vec<_> = (0..3).map(|_| free_port()).collect();
        let launch = |index| {
            Server::launch_as(is_etcd, &[clients], &member(&peer_ports, index, peers).and(settings))
        };
        Self { servers: (0..3).map(launch).collect(), peer_ports }
    }

    pub(crate) async fn ready_for(self, client: Option<ClientConfig>) -> Self {
        let mut servers = Vec::new();
        for server in self.servers {
            servers.push(server.ready_for(client.clone()).await);
        }
        Self { servers, peer_ports: self.peer_ports }
    }

    pub(crate) async fn leader(&self) -> usize {
        eventually("a member leads", LIMIT, async || {
            for (index, server) in self.servers.iter().enumerate() {
                if server.metric("etcd_server_is_leader").await == Some(1.0) {
                    return Some(index);
                }
            }
            None
        })
        .await
    }

    pub(crate) async fn follower(&self) -> usize {
        (self.leader().await + 1) % self.servers.len()
    }
}

/// The settings of one of the members with these peer ports.
pub(crate) fn member(peer_ports: &[u16], index: usize, scheme: &str) -> Settings {
    let url = |index: usize| urls(&[scheme], peer_ports[index]);
    let list: Vec<_> = (0..peer_ports.len()).map(|it| format!("m{it}={}", url(it))).collect();
    setting("NAME", format!("m{index}"))
        .with("LISTEN_PEER_URLS", url(index))
        .with("INITIAL_ADVERTISE_PEER_URLS", url(index))
        .with("INITIAL_CLUSTER", list.join(","))
}
