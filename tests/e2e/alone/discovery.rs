//! Members that find each other in SRV records. Each runs in a mount namespace whose resolv.conf
//! names the test's own name server.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use metastore_messages::etcdserverpb::MemberListRequest;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{key, put};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Process, START_LIMIT, free_port};
use metastore_tests::skip::skip;
use tempfile::TempDir;
use tokio::net::UdpSocket;

use crate::harness::{
    READY, certificate, local_address, logged, may_mount, refused, start_mounted, text,
};

const DOMAIN: &str = "cluster.test";
const SRV: (&str, &str) = ("METASTORE_DISCOVERY_SRV", DOMAIN);
const TYPE_A: u16 = 1;
const TYPE_SRV: u16 = 33;

/// A name server with one SRV name. Its targets `m0`, `m1`, … are all 127.0.0.1.
struct Site {
    dir: TempDir,
    ports: Vec<u16>,
    srv_queries: Arc<AtomicUsize>,
}

impl Site {
    async fn new(service: &str, members: usize) -> Option<Self> {
        if !may_mount() {
            return None;
        }
        let [a, b] = rand::random::<[u8; 2]>();
        let address = Ipv4Addr::new(127, 53, a, b | 1);
        let bound = UdpSocket::bind((address, 53)).await;
        let socket = bound.inspect_err(|error| skip(&format!("it needs port 53: {error}"))).ok()?;
        let dir = tempfile::tempdir().unwrap();
        let srv_queries = Arc::<AtomicUsize>::default();
        fs::write(dir.path().join("resolv.conf"), format!("nameserver {address}\nsearch test\n"))
            .unwrap();
        let ports: Vec<_> = (0..members).map(|_| free_port()).collect();
        let service = encoded(&format!("{service}._tcp.{DOMAIN}"));
        tokio::spawn(serve(socket, service, ports.clone(), Arc::clone(&srv_queries)));
        Some(Self { dir, ports, srv_queries })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts the member `name`, and returns it with a client.
    fn start(&self, name: &str, peer_url: &str, more: &[(&str, &str)]) -> (Process, Client) {
        fs::create_dir_all(self.path(name)).unwrap();
        let url = format!("http://{}", local_address());
        let scheme = peer_url.split(':').next().unwrap();
        let port = peer_url.rsplit(':').next().unwrap();
        let own = [
            SRV,
            ("METASTORE_NAME", name),
            ("METASTORE_LISTEN_CLIENT_URLS", &url),
            ("METASTORE_LISTEN_PEER_URLS", &format!("{scheme}://127.0.0.1:{port}")),
            ("METASTORE_INITIAL_ADVERTISE_PEER_URLS", peer_url),
        ];
        let mount = "mount -n --bind ../resolv.conf /etc/resolv.conf";
        (start_mounted(mount, &self.path(name), &[&own, more].concat()), Client::new(&url))
    }

    fn url(&self, scheme: &str, index: usize) -> String {
        format!("{scheme}://m{index}.{DOMAIN}:{}", self.ports[index])
    }
}

fn encoded(name: &str) -> Vec<u8> {
    let labels = name.split('.').chain([""]);
    labels.flat_map(|it| [&[u8::try_from(it.len()).unwrap()], it.as_bytes()].concat()).collect()
}

async fn serve(
    socket: UdpSocket,
    service: Vec<u8>,
    ports: Vec<u16>,
    srv_queries: Arc<AtomicUsize>,
) {
    let mut query = [0; 1500];
    while let Ok((_len, from)) = socket.recv_from(&mut query).await {
        let end = 13 + query[12..].iter().position(|byte| *byte == 0).unwrap();
        let name = &query[12..end];
        let kind = u16::from_be_bytes([query[end], query[end + 1]]);
        let record = |(index, port): (usize, &u16)| {
            [&[0; 4][..], &port.to_be_bytes(), &encoded(&format!("m{index}.{DOMAIN}"))].concat()
        };
        let mut answers = match kind {
            TYPE_A => vec![vec![127, 0, 0, 1]],
            TYPE_SRV if name.eq_ignore_ascii_case(&service) => {
                ports.iter().enumerate().map(record).collect()
            }
            _ => Vec::new(),
        };
        // As name servers do, it gives each caller another order.
        let turn = srv_queries.fetch_add(usize::from(kind == TYPE_SRV), Ordering::Relaxed);
        let count = answers.len();
        answers.rotate_left(turn % count.max(1));
        let head = [0x85, 0x80, 0, 1, 0, u8::try_from(count).unwrap(), 0, 0, 0, 0];
        let mut response = [&query[..2], &head, &query[12..end + 4]].concat();
        for data in answers {
            // The name of the question, its type and class, a TTL of 0, and the data.
            let len = u16::try_from(data.len()).unwrap().to_be_bytes();
            response.extend([&[0xc0, 12], &query[end..end + 4], &[0; 4], &len, &data].concat());
        }
        socket.send_to(&response, from).await.unwrap();
    }
}

async fn agree(writer: &Client, reader: &Client, value: &str) {
    eventually("a put succeeds", START_LIMIT, async || writer.put(put("k", value)).await.ok())
        .await;
    let read = async || reader.range(key("k")).await.ok();
    assert_eq!(eventually("a read succeeds", START_LIMIT, read).await.kvs[0].value, value);
}

#[tokio::test]
async fn three_members_form_a_cluster_and_ask_dns_only_without_data() {
    let Some(site) = Site::new("_etcd-server-blue", 3).await else { return };
    let blue = [("METASTORE_DISCOVERY_SRV_NAME", "blue")];
    // The third finds its record by its address.
    let urls =
        [site.url("http", 0), site.url("http", 1), format!("http://127.0.0.1:{}", site.ports[2])];
    let names = ["zoe", "yan", "xia"];
    let mut members: Vec<_> = (0..3).map(|at| site.start(names[at], &urls[at], &blue)).collect();
    agree(&members[0].1, &members[2].1, "1").await;
    eventually("each member has published its name", START_LIMIT, async || {
        let listed = members[1].1.member_list(MemberListRequest::default()).await.ok()?.members;
        let has = |at: usize| {
            listed.iter().any(|it| it.name == names[at] && it.peer_ur_ls == [site.url("http", at)])
        };
        (listed.len() == 3 && (0..3).all(has)).then_some(())
    })
    .await;

    let asked = site.srv_queries.load(Ordering::Relaxed);
    members[0].0.kill();
    members[0] = site.start(names[0], &urls[0], &blue);
    agree(&members[1].1, &members[0].1, "2").await;
    assert_eq!(site.srv_queries.load(Ordering::Relaxed), asked);

    members[1].0.kill();
    fs::remove_dir_all(site.path(names[1])).unwrap();
    members[1] = site.start(names[1], &urls[1], &blue);
    agree(&members[0].1, &members[1].1, "3").await;
    assert!(members.iter().all(|(member, _)| !member.output().contains("ERROR")));
}

#[tokio::test]
async fn without_a_ca_of_their_own_members_prove_the_domain() {
    let Some(site) = Site::new("_etcd-server-ssl", 2).await else { return };
    // It names no member's host.
    certificate(site.dir.path(), DOMAIN);
    let cert = site.path("cert.pem");
    let key = site.path("key.pem");
    let tls = [
        ("METASTORE_PEER_CERT_FILE", text(&cert)),
        ("METASTORE_PEER_KEY_FILE", text(&key)),
        ("SSL_CERT_FILE", text(&cert)),
    ];
    let [a, b] =
        [("a", 0), ("b", 1)].map(|(name, at)| site.start(name, &site.url("https", at), &tls));
    agree(&a.1, &b.1, "1").await;
}

#[tokio::test]
async fn a_member_that_dns_does_not_list_makes_no_cluster() {
    let Some(site) = Site::new("_etcd-server", 1).await else { return };
    let (mut stranger, _) = site.start("a", &format!("http://{}", local_address()), &[]);
    assert_eq!(stranger.ended().await.code(), Some(64));
    assert!(stranger.output().contains(&site.url("http", 0)), "it says what DNS lists");

    let red = [("METASTORE_DISCOVERY_SRV_NAME", "red")];
    let (mut lost, _) = site.start("a", &site.url("http", 0), &red);
    assert_eq!(lost.ended().await.code(), Some(69));
    assert!(lost.output().contains("_etcd-server-red._tcp.cluster.test: no records"));

    let (mut listed, _) = site.start("a", &site.url("http", 0), &[]);
    logged(&mut listed, READY).await;
}

#[tokio::test]
async fn wrong_settings_of_discovery_are_refused() {
    let list = ("METASTORE_INITIAL_CLUSTER", "default=http://localhost:2380");
    assert!(refused(64, &[SRV, list]).await.contains("lists the members, too"));
    assert!(refused(64, &[(SRV.0, "http://a b")]).await.contains("not a DNS domain"));
}
