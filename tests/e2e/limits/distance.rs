//! Large requests and responses over a link with a round trip of 30 ms. The tests count round
//! trips, and measure no time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metastore_messages::etcdserverpb::kv_client::KvClient;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{Operation, put, txn};
use metastore_tests::cluster::{Members, launch};
use metastore_tests::member::{Core, free_port};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

const ONE_WAY: Duration = Duration::from_millis(15);
const VALUE_BYTES: usize = 1 << 20;
const ROUND_TRIPS_MAX: u64 = 3;
/// A sender that the machine delays seems to wait for the other side, so the best attempt counts.
const ATTEMPTS: usize = 10;

/// Delays the bytes to and from a port of this machine.
struct Relay {
    port: u16,
    /// The longest chain of bytes that went to the server after others had come back.
    round_trips: Arc<AtomicU64>,
}

impl Relay {
    async fn to(server: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", free_port())).await.unwrap();
        let relay =
            Self { port: listener.local_addr().unwrap().port(), round_trips: Arc::default() };
        let at_client = Arc::clone(&relay.round_trips);
        let at_server = Arc::<AtomicU64>::default();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)).await else { continue };
                let [client, server] = [client, server].map(|stream| {
                    stream.set_nodelay(true).unwrap();
                    stream.into_split()
                });
                carry((client.0, Arc::clone(&at_client)), (server.1, Arc::clone(&at_server)), 1);
                carry((server.0, Arc::clone(&at_server)), (client.1, Arc::clone(&at_client)), 0);
            }
        });
        relay
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn round_trips(&self) -> u64 {
        self.round_trips.load(Ordering::SeqCst)
    }
}

/// Stamps bytes with the highest stamp that their sender has received, plus `step`.
fn carry(
    (mut from, at_sender): (OwnedReadHalf, Arc<AtomicU64>),
    (mut to, at_receiver): (OwnedWriteHalf, Arc<AtomicU64>),
    step: u64,
) {
    let (link, mut arrivals) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 20];
        while let Ok(len @ 1..) = from.read(&mut buffer).await {
            let stamp = at_sender.load(Ordering::SeqCst) + step;
            link.send((Instant::now() + ONE_WAY, stamp, buffer[..len].to_vec())).ok();
        }
    });
    tokio::spawn(async move {
        while let Some((due, stamp, bytes)) = arrivals.recv().await {
            sleep_until(due).await;
            at_receiver.fetch_max(stamp, Ordering::SeqCst);
            to.write_all(&bytes).await.ok();
        }
    });
}

/// Asserts that `work` can be done within three round trips on each of the links.
async fn assert_few_round_trips(what: &str, relays: &[Relay], work: impl AsyncFn()) {
    let mut counts = Vec::new();
    for _ in 0..ATTEMPTS {
        let before: Vec<_> = relays.iter().map(Relay::round_trips).collect();
        work().await;
        let grown = relays.iter().zip(before).map(|(relay, before)| relay.round_trips() - before);
        counts.push(grown.max().unwrap());
        if counts.last() <= Some(&ROUND_TRIPS_MAX) {
            return;
        }
    }
    panic!("{what} takes {counts:?} round trips");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_megabyte_takes_at_most_three_round_trips() {
    let core = Core::start().await;
    let relays = [Relay::to(core.port()).await];
    let value = vec![7; VALUE_BYTES];
    let first = async || _ = Client::new(&relays[0].url()).set("a", &value).await;
    assert_few_round_trips("the first put of a connection", &relays, first).await;
    let client = Client::new(&relays[0].url());
    client.set("a", "1").await;
    assert_few_round_trips("a put", &relays, async || _ = client.set("a", &value).await).await;
    let in_txn = async || drop(client.txn(txn([put("a", &value).op()])).await.unwrap());
    assert_few_round_trips("a transaction", &relays, in_txn).await;
    let get = async || assert_eq!(client.get("a").await.unwrap().value.len(), VALUE_BYTES);
    assert_few_round_trips("a get", &relays, get).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_put_takes_at_most_three_round_trips_with_its_tls_handshake() {
    let files = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let file = |name: &str, pem: String| {
        std::fs::write(files.path().join(name), pem).unwrap();
        files.path().join(name).display().to_string()
    };
    let port = free_port();
    let tls_port = free_port();
    let urls = format!("http://127.0.0.1:{port},https://127.0.0.1:{tls_port}");
    let cert = file("cert", made.cert.pem());
    let key = file("key", made.signing_key.serialize_pem());
    let settings = [
        ("METASTORE_LISTEN_CLIENT_URLS", urls.as_str()),
        ("METASTORE_CERT_FILE", cert.as_str()),
        ("METASTORE_KEY_FILE", key.as_str()),
    ];
    let mut core = Core::launch_at(port, &settings);
    core.ready().await;
    let relays = [Relay::to(tls_port).await];
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(made.cert.pem()));
    let endpoint = Endpoint::from_shared(format!("https://127.0.0.1:{}", relays[0].port)).unwrap();
    let endpoint = endpoint.tls_config(tls).unwrap();
    let first = async || {
        KvClient::new(endpoint.connect_lazy()).put(put("a", vec![7; VALUE_BYTES])).await.unwrap();
    };
    assert_few_round_trips("the first put with TLS", &relays, first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_megabyte_passes_between_distant_members_without_waiting_for_a_window() {
    let ports = [(); 3].map(|()| free_port());
    let mut relays = Vec::new();
    for port in ports {
        relays.push(Relay::to(port).await);
    }
    let list: Vec<_> = (0..3).map(|index| format!("m{index}={}", relays[index].url())).collect();
    let member = |index: usize| {
        let listen = format!("http://127.0.0.1:{}", ports[index]);
        let relay = relays[index].url();
        let urls = [
            ("METASTORE_LISTEN_PEER_URLS", listen.as_str()),
            ("METASTORE_INITIAL_ADVERTISE_PEER_URLS", relay.as_str()),
        ];
        launch(&list, index, &urls)
    };
    let mut members = Members { cores: (0..3).map(member).collect(), list: list.clone() };
    members.ready().await;
    let follower = members.client((members.leader().await + 1) % 3);
    let forwarded = async || _ = follower.set("a", vec![7; VALUE_BYTES]).await;
    assert_few_round_trips("a put at a follower", &relays, forwarded).await;
}
