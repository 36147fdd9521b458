//! One client of a crowd, with a connection of its own.

use std::future::pending;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::CallResult;
use metastore_tests::client::gateway::Gateway;
use metastore_tests::client::raw::{Raw, framed};
use prost::Message;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;
use tonic::{Code, Status};

use super::table::{Call, EVENT_BYTES, Goal, LIVE_EVENTS};
use crate::gzip::GZIP;

/// A slow client takes this long for [`EVENT_BYTES`].
const SLOW_READ: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    Fast,
    Slow,
    /// The program does not read. Over gRPC, its library still reads the socket.
    Never,
    /// Nothing reads the socket, although the windows of HTTP/2 are wide.
    Frozen,
}

pub(super) enum Connection {
    Grpc(Raw),
    Frozen(TcpStream),
    Gateway(Gateway),
}

impl Connection {
    pub(super) async fn open(from: Ipv4Addr, to: &str, is_json: bool, reading: Reading) -> Self {
        let gateway = Gateway::connect_from(from, to).await;
        if is_json {
            return Self::Gateway(gateway);
        }
        let socket = gateway.stream.into_inner();
        if reading == Reading::Frozen {
            return Self::Frozen(socket);
        }
        // Like grpc-go, the client knows the server's settings before it sends a long request.
        let raw = Raw::over(socket, 65_535).await.unwrap();
        let mut check = raw.call("/grpc.health.v1.Health/Check").await.unwrap();
        check.send_last(framed([])).unwrap();
        assert_eq!(check.status().await.code(), Code::Ok);
        Self::Grpc(raw)
    }
}

pub(super) struct Caller {
    pub call: Call,
    pub reading: Reading,
    /// Counts the clients that read a live watch, and have its first response.
    pub watching: Arc<AtomicUsize>,
    pub bytes: usize,
    pub revisions: Vec<i64>,
}

impl Caller {
    pub(super) fn reads(&self) -> bool {
        matches!(self.reading, Reading::Fast | Reading::Slow)
            && !matches!(self.call.goal, Goal::Nothing)
    }

    /// Returns when the client has everything. One that does not read never returns.
    pub(super) async fn run(mut self, connection: &mut Connection) -> CallResult<()> {
        let path = format!("/{}/{}", self.call.rpc.service, self.call.rpc.method);
        match connection {
            Connection::Grpc(raw) => self.grpc(raw, &path).await?,
            Connection::Gateway(gateway) => self.json(gateway).await?,
            Connection::Frozen(socket) => {
                socket.write_all(&frames(&path, &self.call.message)).await?;
                pending::<()>().await;
            }
        }
        let is_whole = match &self.call.goal {
            Goal::Response(bytes) | Goal::Bytes(bytes) => self.bytes >= *bytes,
            Goal::Revisions(all) => all.clone().eq(self.revisions.iter().copied()),
            Goal::Live => {
                self.revisions.len() == LIVE_EVENTS
                    && self.revisions.is_sorted_by(|one, next| one < next)
            }
            Goal::Nothing => true,
        };
        assert!(is_whole, "{path}: {} bytes, revisions {:?}", self.bytes, self.revisions);
        Ok(())
    }

    fn wants_more(&self) -> bool {
        match &self.call.goal {
            Goal::Response(_) | Goal::Nothing => true,
            Goal::Bytes(bytes) => self.bytes < *bytes,
            Goal::Revisions(all) => self.revisions.last() < Some(all.end()),
            Goal::Live => self.revisions.len() < LIVE_EVENTS,
        }
    }

    async fn took(&mut self, bytes: usize) {
        if self.bytes == 0 && matches!(self.call.goal, Goal::Live) {
            self.watching.fetch_add(1, Ordering::Relaxed);
        }
        self.bytes += bytes;
        if self.reading == Reading::Slow {
            sleep(SLOW_READ.mul_f64(bytes as f64 / EVENT_BYTES as f64)).await;
        }
    }

    fn is_watch(&self) -> bool {
        matches!(self.call.goal, Goal::Live | Goal::Revisions(_))
    }

    async fn grpc(&mut self, raw: &Raw, path: &str) -> CallResult<()> {
        let is_compressed = self.call.message[0] == 1;
        let mut call = raw.call_with(path, if is_compressed { GZIP } else { &[] }).await?;
        call.send_last(self.call.message.clone())?;
        if !self.reads() {
            return pending().await;
        }
        let mut responses = call.responses().await?;
        while self.wants_more() {
            let next =
                if self.is_watch() { responses.next().await } else { responses.bytes().await };
            let bytes = match next {
                Err(end) if end.code() == Code::Ok => break,
                next => next?,
            };
            self.took(bytes.len()).await;
            if self.is_watch() {
                let events = pb::WatchResponse::decode(bytes).unwrap().events;
                self.revisions
                    .extend(events.into_iter().map(|event| event.kv.unwrap().mod_revision));
            }
        }
        Ok(())
    }

    async fn json(&mut self, gateway: &mut Gateway) -> CallResult<()> {
        let (path, body) = self.call.json.clone().unwrap();
        let head = format!(
            "POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        gateway.stream.write_all_buf(&mut bytes::Buf::chain(head.as_bytes(), body)).await?;
        if !self.reads() {
            return pending().await;
        }
        // This waits for longer than `head` would.
        gateway.stream.fill_buf().await?;
        let head = gateway.head().await;
        if let Some(len) = head.header("content-length") {
            let mut body = vec![0; len.parse().unwrap()];
            self.bytes = gateway.stream.read_exact(&mut body).await?;
            let is_ok = head.status == 200;
            return if is_ok {
                Ok(())
            } else {
                Err(Status::unknown(String::from_utf8_lossy(&body)))
            };
        }
        let mut message = String::new();
        while self.wants_more() {
            if gateway.stream.fill_buf().await?.is_empty() {
                return Err(Status::unavailable("the connection was closed"));
            }
            let Some(chunk) = gateway.chunk().await else { break };
            self.took(chunk.len()).await;
            if self.is_watch() {
                message += &chunk;
            }
            // An unoptimised parser of JSON would be the bottleneck.
            if message.ends_with('\n') {
                let fields =
                    message.split(',').filter_map(|field| field.strip_prefix(r#""mod_revision":"#));
                self.revisions
                    .extend(fields.map(|text| text.trim_matches('"').parse::<i64>().unwrap()));
                message = String::new();
            }
        }
        Ok(())
    }
}

/// A connection of HTTP/2 with wide windows and one call. Of a long request, it contains what the
/// server's narrowest window admits.
fn frames(path: &str, message: &Bytes) -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload]
            .concat()
    };
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "localhost"),
        (":path", path),
        ("content-type", "application/grpc"),
    ];
    let fields = fields.map(|(name, value)| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    });
    let initial_window = frame(4, 0, 0, &[0, 4, 0x10, 0, 0, 0]);
    let window_update = frame(8, 0, 0, &[0x10, 0, 0, 0]);
    let headers = frame(1, 4, 1, &fields.concat());
    let data = frame(0, 0, 1, &message[..message.len().min(16 << 10)]);
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), initial_window, window_update, headers, data]
        .concat()
}
