//! The members that a crowd uses, and the memory of their processes and sockets.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use metastore_messages::failpoints::Limit;
use metastore_tests::client::gateway::Gateway;
use metastore_tests::client::{TIMEOUT, http};
use metastore_tests::cluster::{self, Members};
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use metastore_tests::pki::{Authority, connector};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;

const QUOTA: (&str, &str) = ("METASTORE_QUOTA_BACKEND_BYTES", "16GiB");

pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Io for S {}

pub(super) type Socket = Box<dyn Io>;

#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Clone, Copy)]
pub(super) struct Peak {
    pub all: u64,
    pub sockets: u64,
}

pub(super) struct Target {
    /// The member to which the crowd connects.
    pub core: Core,
    pub others: Vec<Core>,
    tls: Option<(TlsConnector, TempDir)>,
}

impl Target {
    pub(super) async fn single_member() -> Self {
        Self::alone(Core::launch_with_memory(512, &[QUOTA])).await
    }

    /// The member behaves as if its reads missed the page cache, so they wait for pool threads.
    pub(super) async fn member_with_cache_misses() -> Self {
        let limits = [(Limit::MemoryBytes, 512 << 20), (Limit::MissIntervalSeconds, 1)];
        Self::alone(Core::launch_with_limits(&limits, &[QUOTA])).await
    }

    async fn alone(mut core: Core) -> Self {
        core.ready().await;
        Self { core, others: Vec::new(), tls: None }
    }

    /// The port also serves plain text, which the bystander uses.
    pub(super) async fn follower_with_tls() -> Self {
        let authority = Authority::new("crowds");
        let leaf = authority.issue("member");
        let files = TempDir::new().unwrap();
        let write = |name: &str, pem: &str| {
            let path = files.path().join(name);
            std::fs::write(&path, pem).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let list = cluster::list(3);
        let launch = |variables: &[(&str, &str)]| Core::launch_with_memory(512, variables);
        let cores =
            (0..3).map(|index| cluster::launch_by(launch, &list, index, &[QUOTA])).collect();
        let mut members = Members { list, cores };
        members.ready().await;
        let follower = (members.leader().await + 1) % 3;
        let mut core = members.cores.remove(follower);
        core.set(
            "METASTORE_LISTEN_CLIENT_URLS",
            &format!("http://{0},https://{0}", core.address()),
        );
        core.set("METASTORE_CERT_FILE", &write("member.crt", &leaf.certificate));
        core.set("METASTORE_KEY_FILE", &write("member.key", &leaf.key));
        core.stop().await;
        core.restart().await;
        Self { core, others: members.cores, tls: Some((connector(authority.der()), files)) }
    }

    pub(super) async fn connect(&self, from: Ipv4Addr) -> Socket {
        let socket = Gateway::connect_from(from, &self.core.address()).await.stream.into_inner();
        let Some((tls, _files)) = &self.tls else { return Box::new(socket) };
        Box::new(tls.connect("localhost".try_into().unwrap(), socket).await.unwrap())
    }

    /// Samples the memory until it is dropped.
    pub(super) async fn measure(&self, peak: &mut Peak) {
        let port = self.core.port();
        loop {
            let sockets = spawn_blocking(move || socket_bytes(port)).await.unwrap();
            *peak = Peak { all: self.core.rss_bytes() + sockets, sockets }.max(*peak);
            sleep(Duration::from_millis(200)).await;
        }
    }

    pub(super) async fn until_budget_is_free(&self) {
        eventually("the crowd's memory is free again", TIMEOUT, async || {
            let metrics = http::get(&self.core.address(), "/metrics").await.unwrap().body;
            let kinds =
                metrics.lines().filter(|line| line.starts_with("metastore_client_memory_bytes"));
            let used: Vec<u64> =
                kinds.map(|line| line.split(' ').nth(1).unwrap().parse().unwrap()).collect();
            (!used.is_empty() && used.iter().sum::<u64>() < 100_000).then_some(())
        })
        .await;
    }
}

/// Core counts each address as another client.
pub(super) fn own_address(client: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(0x7f01_0001 + client)
}

/// What `ss` prints with `option` about the connections that a port has accepted.
pub(super) fn list_sockets(port: u16, option: &str) -> String {
    let listed = Command::new("ss").args(["-tnH", option, &format!("sport = :{port}")]).output();
    String::from_utf8(listed.expect("iproute2 is installed").stdout).unwrap()
}

/// The memory of the receive and send queues, which cgroup v2 charges to the container.
pub(super) fn socket_bytes(port: u16) -> u64 {
    let listed = list_sockets(port, "--memory");
    let fields = listed.split('(').flat_map(|socket| socket.split(',').step_by(5).take(2));
    fields.filter_map(|field| field.strip_prefix(['r', 'w'])?.parse::<u64>().ok()).sum()
}
