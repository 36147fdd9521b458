//! Any text is a valid `:authority`. The crate h2 cannot send most, so these tests write frames.

use bytes::{Buf, BufMut};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::TIMEOUT;
use metastore_tests::client::raw::framed;
use metastore_tests::client::requests::{key, put};
use metastore_tests::store::Store;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;

// Flags.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The newest two entries of HPACK's dynamic table, the older first.
const FROM_TABLE: &[u8] = b"\xbf\xbe";

struct Connection {
    socket: TcpStream,
    stream: u32,
}

impl Connection {
    /// Waits for the server's SETTINGS before any headers, as Go's client does.
    async fn open(store: &Store) -> Self {
        let mut socket = TcpStream::connect(&store.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut connection = Self { socket, stream: 0 };
        connection.send(SETTINGS, 0, b"").await;
        assert_eq!(connection.receive().await.0, SETTINGS);
        connection.send(SETTINGS, ACK, b"").await;
        connection
    }

    async fn send(&mut self, kind: u8, flags: u8, payload: &[u8]) {
        let mut frame = Vec::new();
        frame.put_uint(payload.len() as u64, 3);
        frame.put_slice(&[kind, flags]);
        frame.put_u32(self.stream);
        frame.put_slice(payload);
        self.socket.write_all(&frame).await.unwrap();
    }

    async fn receive(&mut self) -> (u8, Vec<u8>) {
        let frame = async {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; head.as_slice().get_uint(3) as usize];
            self.socket.read_exact(&mut payload).await.unwrap();
            (head[3], payload)
        };
        timeout(TIMEOUT, frame).await.expect("the server sends a frame")
    }

    /// Begins a call of the service KV. `fields` follow the method, the scheme and the path.
    async fn begin(&mut self, method: &str, fields: &[u8]) {
        self.stream = (self.stream + 1) | 1;
        let path = string(&format!("/etcdserverpb.KV/{method}"));
        self.send(HEADERS, 0, &[&b"\x83\x86\x04"[..], &path].concat()).await;
        self.send(CONTINUATION, END_HEADERS, fields).await;
    }

    async fn call<R>(&mut self, method: &str, fields: &[u8], request: impl Message) -> R
    where
        R: Message + Default,
    {
        self.begin(method, fields).await;
        self.send(DATA, END_STREAM, &framed(request.encode_to_vec())).await;
        loop {
            match self.receive().await {
                (DATA, message) => return R::decode(&message[5..]).unwrap(),
                (RST_STREAM | GOAWAY, why) => panic!("{method} is refused: {why:?}"),
                _ => {}
            }
        }
    }
}

fn string(text: &str) -> Vec<u8> {
    assert!(text.len() < 127, "its length takes one byte");
    [&[text.len() as u8], text.as_bytes()].concat()
}

/// The authority and the content type. Both enter the dynamic table.
fn fields(authority: &str) -> Vec<u8> {
    [vec![0x41], string(authority), vec![0x5f], string("application/grpc")].concat()
}

#[tokio::test]
async fn calls_are_served_whatever_their_authority() {
    let store = Store::start().await;
    for authority in [
        "#initially=[http://a:2379;http://b:2379]",
        "a:2379,b:2379",
        "a:1;b:2",
        "/run/e.sock",
        "run%2Fe.sock",
        "svc/name",
        "::1",
        "",
        "a:2379",
    ] {
        let mut connection = Connection::open(&store).await;
        let request = put("authority", authority);
        let _: pb::PutResponse = connection.call("Put", &fields(authority), request).await;
        let read: pb::RangeResponse = connection.call("Range", FROM_TABLE, key("authority")).await;
        assert_eq!(read.kvs[0].value, authority);
    }
}

#[tokio::test]
async fn headers_that_decode_to_megabytes_end_only_their_own_connection() {
    let store = Store::start().await;
    if !store.is_ours("the limit of headers") {
        return;
    }
    let mut greedy = Connection::open(&store).await;
    let mut other = Connection::open(&store).await;
    let _: pb::PutResponse = greedy.call("Put", &fields("/e"), put("a", "1")).await;
    let large = [vec![0x40], string("k"), string(&"v".repeat(126))].concat();
    greedy.begin("Range", &[large, vec![0xbe; 16_000]].concat()).await;
    while greedy.receive().await.0 != GOAWAY {}
    let read: pb::RangeResponse = other.call("Range", &fields("/e"), key("a")).await;
    assert_eq!(read.kvs[0].value, "1");
}
