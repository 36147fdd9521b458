//! One client of a crowd, with a connection of its own.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::CallResult;
use metastore_tests::client::gateway::Gateway;
use metastore_tests::client::raw::{Raw, framed};
use prost::Message;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;
use tokio_tungstenite::{client_async, tungstenite};
use tonic::{Code, Status};

use super::table::{Call, EVENT_BYTES, Goal, LIVE_EVENTS};
use super::target::Socket;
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Gateway,
    Websocket,
}

pub(super) enum Connection {
    Grpc(Raw),
    Frozen(Socket),
    Gateway(Gateway<Socket>),
    Websocket(Socket),
}

impl Connection {
    pub(super) async fn open(mut socket: Socket, protocol: Protocol, reading: Reading) -> Self {
        match protocol {
            Protocol::Gateway => Self::Gateway(used_once(socket).await),
            Protocol::Websocket => Self::Websocket(used_once(socket).await.stream.into_inner()),
            Protocol::Grpc if reading == Reading::Frozen => {
                socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
                Self::Frozen(socket)
            }
            Protocol::Grpc => Self::Grpc(with_settings(socket).await),
        }
    }
}

/// Core keeps only a limited number of TLS connections that have sent no request.
async fn used_once(socket: Socket) -> Gateway<Socket> {
    let mut gateway = Gateway::over(socket);
    gateway.call("/v3/kv/range", r#"{"key":"YQ=="}"#).await;
    gateway
}

/// Like grpc-go, the client knows the server's settings before it sends a long request.
async fn with_settings(socket: Socket) -> Raw {
    let raw = Raw::over(socket, "localhost", 65_535).await.unwrap();
    let mut check = raw.call("/grpc.health.v1.Health/Check").await.unwrap();
    check.send_last(framed([])).unwrap();
    assert_eq!(check.status().await.code(), Code::Ok);
    raw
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
            Connection::Websocket(socket) => self.websocket(socket).await?,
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

    async fn json(&mut self, gateway: &mut Gateway<Socket>) -> CallResult<()> {
        let (path, body) = self.call.json.clone().unwrap();
        let head = format!(
            "POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        gateway.stream.write_all_buf(&mut bytes::Buf::chain(head.as_bytes(), body)).await?;
        gateway.stream.flush().await?;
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
            let Some(chunk) = self.chunk(gateway).await? else { break };
            if self.is_watch() {
                message += &chunk;
            }
            if message.ends_with('\n') {
                self.note_revisions(&std::mem::take(&mut message));
            }
        }
        Ok(())
    }

    /// A slow client reads a long chunk steadily. One pause for all of it would be a stall.
    async fn chunk(&mut self, gateway: &mut Gateway<Socket>) -> CallResult<Option<String>> {
        let mut line = String::new();
        gateway.stream.read_line(&mut line).await?;
        let len = usize::from_str_radix(line.trim(), 16);
        let mut chunk = vec![0; len.map_err(|_| Status::unavailable("the connection was closed"))?];
        for part in chunk.chunks_mut(64 << 10) {
            gateway.stream.read_exact(part).await?;
            self.took(part.len()).await;
        }
        assert_eq!(&gateway.stream.read_u16().await?.to_be_bytes(), b"\r\n");
        Ok((!chunk.is_empty()).then(|| String::from_utf8(chunk).unwrap()))
    }

    async fn websocket(&mut self, socket: &mut Socket) -> CallResult<()> {
        let (path, body) = self.call.json.clone().unwrap();
        let broken = |error: tungstenite::Error| Status::unavailable(error.to_string());
        let opened = client_async(format!("ws://localhost/v3/{path}"), socket).await;
        let mut socket = opened.map_err(broken)?.0;
        socket.send(tungstenite::Message::Binary(body)).await.map_err(broken)?;
        if !self.reads() {
            return pending().await;
        }
        while self.wants_more()
            && let Some(message) = socket.next().await
            && let tungstenite::Message::Text(text) = message.map_err(broken)?
        {
            if !text.starts_with(r#"{"result""#) && !text.starts_with(r#"{"header""#) {
                return Err(Status::unknown(text.as_str()));
            }
            self.took(text.len()).await;
            if self.is_watch() {
                self.note_revisions(&text);
            }
        }
        Ok(())
    }

    /// An unoptimised parser of JSON would be the bottleneck.
    fn note_revisions(&mut self, json: &str) {
        let fields = json.split(',').filter_map(|field| field.strip_prefix(r#""mod_revision":"#));
        self.revisions.extend(fields.map(|text| text.trim_matches('"').parse::<i64>().unwrap()));
    }
}

/// The frames of HTTP/2 for wide windows and one call. Of a long request, it contains what the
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
    [initial_window, window_update, headers, data].concat()
}
