//! Calls to the peer port from processes that are not members of the cluster.

use std::time::Duration;

use metastore_messages::etcdserverpb::ResponseHeader;
use metastore_messages::peer as pb;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, free_port, raise_file_limit};
use pb::peers_client::PeersClient;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::IntervalStream;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use metastore_tests::cluster::{LIMIT, Members};

use crate::harness::fake_member::{Directory, join};

/// Connections that one stranger opens.
const CONNECTIONS: usize = 1000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_are_refused_and_harm_nothing() {
    raise_file_limit();
    let members = Members::start(3, &[]).await;
    let [url, ..] = &members.urls()[..] else { panic!("a member") };
    let address = url.strip_prefix("http://").unwrap().to_owned();
    let mut silent = Vec::new();
    for number in (0..=u8::MAX).cycle().take(CONNECTIONS) {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        if number % 2 == 0 {
            stream.write_all(&[number; 100]).await.ok();
        }
        silent.push(stream);
    }
    let channel = Endpoint::from_shared(url.clone()).unwrap().connect().await.unwrap();
    let hello = |protocol, cluster_id, from| pb::Frame {
        hello: Some(pb::Hello { protocol, cluster_id, from, to: 1, ..Default::default() }),
        packet: None,
    };
    let refused = async |frames: Vec<pb::Frame>| {
        let mut client = PeersClient::new(channel.clone());
        client.packets(tokio_stream::iter(frames)).await.unwrap_err().message().to_owned()
    };
    assert_eq!(refused(vec![pb::Frame::default()]).await, "no handshake");
    assert!(refused(vec![hello(99, 7, 1)]).await.contains("of the protocol, not 99"));
    assert!(refused(vec![hello(1, 7, 1)]).await.contains("belongs to the cluster"));
    let id = members.client(0).status(Default::default()).await.unwrap().header.unwrap().cluster_id;
    assert!(refused(vec![hello(1, id, 1)]).await.starts_with("this is the member"));
    let mut of_page = tonic::Request::new(pb::Introduction::default());
    of_page.metadata_mut().insert("origin", "https://page.example".parse().unwrap());
    let refusal = connect(url).await.meet(of_page).await.unwrap_err();
    assert_eq!(refusal.message(), "a web page cannot call this port");
    let files = PeersClient::new(channel)
        .files(pb::FilesRequest { cluster_id: id, member_id: 1, ..Default::default() })
        .await;
    assert!(files.unwrap_err().message().starts_with("only a member"));
    eventually("the cluster takes writes", LIMIT, async || {
        members.client(0).put(metastore_tests::client::requests::put("a", "1")).await.ok()
    })
    .await;
}

pub(crate) async fn connect(url: &str) -> PeersClient<Channel> {
    PeersClient::new(Endpoint::from_shared(url.to_owned()).unwrap().connect().await.unwrap())
}

/// Claims to be the member of the handshake, and sends a packet, and then empty ones until it is
/// refused.
async fn pretend(url: &str, hello: pb::Hello, packet: pb::Packet) -> Status {
    let frames = [(Some(hello), None), (None, Some(packet))];
    let frames = tokio_stream::iter(frames.map(|(hello, packet)| pb::Frame { hello, packet }));
    let empty = |_| pb::Frame { hello: None, packet: Some(pb::Packet::default()) };
    let more = IntervalStream::new(interval(Duration::from_millis(10))).map(empty);
    connect(url).await.packets(frames.chain(more)).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_without_a_handshake_gets_little() {
    let members = Members::start(3, &[]).await;
    let peaks: Vec<_> = members.cores.iter().map(Core::peak_bytes).collect();
    for url in members.urls() {
        // Requests that take much memory when they are decoded, and that never end.
        for _ in 0..5 {
            let large = pb::Introduction { agreed: vec![1; 4 << 20], ..Default::default() };
            let sent = timeout(Duration::from_millis(50), connect(&url).await.meet(large)).await;
            assert!(!matches!(sent, Ok(Ok(_))));
        }
        let kind = pb::members_request::Kind::Add.into();
        let add = pb::MembersRequest { kind, ..Default::default() };
        connect(&url).await.members(add).await.unwrap_err();
        connect(&url)
            .await
            .hash(pb::HashRequest { revision: i64::MAX, ..Default::default() })
            .await
            .unwrap_err();
        connect(&url)
            .await
            .lease(pb::LeaseRequest { id: 7, renew: true, client: None })
            .await
            .unwrap_err();
    }
    for (core, before) in members.cores.iter().zip(peaks) {
        let grown = core.peak_bytes().saturating_sub(before) >> 20;
        assert!(grown < 64, "{grown} MiB more memory");
    }
}

/// The handshake of a member that does not exist, for the one that has sent this header.
fn stranger(header: &ResponseHeader) -> pb::Hello {
    pb::Hello {
        protocol: 1,
        cluster_id: header.cluster_id,
        from: 99,
        boot: 99,
        to: header.member_id,
        peer_urls: vec!["http://127.0.0.1:1".to_owned()],
        version: "\u{1b}[2J".repeat(1000),
        ..Default::default()
    }
}

/// What the process at `url` tells every caller.
async fn introduction_at(url: &str) -> pb::Introduction {
    connect(url).await.meet(pb::Introduction::default()).await.unwrap().into_inner()
}

/// A message with a term after which no election is possible.
fn of_last_term() -> pb::Message {
    pb::Message { kind: 8, term: u64::MAX / 2 - 2, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_false_member_changes_nothing() {
    let mut members = Members::start(3, &[]).await;
    members.client(0).set("before", "1").await;
    let urls = members.urls();
    let term = members.client(0).status(Default::default()).await.unwrap().raft_term;
    for (index, url) in urls.iter().enumerate() {
        let other = (index + 1) % 3;
        let status = members.client(index).status(Default::default()).await.unwrap();
        let header = status.header.unwrap();
        let stranger = stranger(&header);
        let messages = vec![of_last_term()];
        let different_at = u64::MAX;
        let commit = u64::MAX;
        let packet = pb::Packet { messages, different_at, commit, ..Default::default() };
        pretend(url, stranger.clone(), packet).await;

        // With the id of a member: an entry that no member can apply.
        let from = members.client(other).status(Default::default()).await.unwrap();
        let append = pb::Message {
            kind: 3,
            term,
            log_term: term,
            index: status.raft_index,
            commit: status.raft_index + 1,
            entries: vec![pb::Entry { term, kind: 0, data: b"x"[..].into() }],
            ..Default::default()
        };
        let boot = introduction_at(&urls[other]).await.boot;
        let hello = pb::Hello { from: from.header.unwrap().member_id, boot, ..stranger };
        pretend(url, hello, pb::Packet { messages: vec![append], ..Default::default() }).await;
        // No data directory with this number is there.
        join(url, &urls[other], 7).await.unwrap_err();
    }
    members.leader().await;
    assert_eq!(members.client(1).value("before").await, "1");
    let after = members.client(0).status(Default::default()).await.unwrap().raft_term;
    assert_eq!(term, after, "no election");
    for output in members.cores.iter().map(Core::output) {
        assert!(output.contains("does not decode") && !output.contains("restore from a backup"));
    }
    // What is stored must let them start again.
    members.cores.iter_mut().for_each(Core::kill);
    members.cores.iter_mut().for_each(Core::launch_again);
    members.ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_leader_sends_a_false_member_away() {
    let mut members = Members::start(3, &[]).await;
    let [url, ..] = &members.urls()[..] else { panic!("a member") };
    let header = members.client(0).status(Default::default()).await.unwrap().header.unwrap();
    // The member verifies a caller by dialing it, so the false member responds like a new one.
    let own_url = format!("http://127.0.0.1:{}", free_port());
    let hello = pb::Hello { peer_urls: vec![own_url.clone()], ..stranger(&header) };
    let mut response = introduction_at(url).await;
    response.member_id = hello.from;
    response.boot = hello.boot;
    response.peer_urls = hello.peer_urls.clone();
    let listed_urls = hello.peer_urls.clone();
    response.members.push(pb::KnownMember { id: hello.from, listed_urls, ..Default::default() });
    let _process = Directory::responding(&own_url, response);
    members.cores[1..].iter_mut().for_each(Core::kill);
    let packet = || pb::Packet { messages: vec![of_last_term()], ..Default::default() };
    // While it still knows a leader, it refuses the handshake.
    eventually("the packet is refused", LIMIT, async || {
        let refused = pretend(url, hello.clone(), packet()).await;
        refused.message().contains("a packet was refused").then_some(())
    })
    .await;
}
