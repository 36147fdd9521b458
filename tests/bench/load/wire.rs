//! gRPC over raw HTTP/2: as little of it as a load needs.
//!
//! A response is kept as the chunks that arrived. Its bytes are read only when it is decoded.

use std::net::{Ipv4Addr, SocketAddr};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Method as HttpMethod, Request, Uri};
use prost::Message;
use tokio::net::TcpSocket;

use crate::Failure;

/// What the server may send before the load reads it.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;

/// Compressed or not, and the length.
const PREFIX_BYTES: usize = 5;

/// A remote procedure at an endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Method(Uri);

impl Method {
    pub(crate) fn new(endpoint: SocketAddr, path: &str) -> Result<Self, Failure> {
        Ok(Self(format!("http://{endpoint}{path}").parse()?))
    }

    fn request(&self) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = HttpMethod::POST;
        *request.uri_mut() = self.0.clone();
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        request
    }
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(length).expect("a request is small"));
    message.encode(&mut framed).expect("the buffer grows as needed");
    framed.freeze()
}

/// The body of a unary response whose status was OK.
pub(crate) struct Response {
    chunks: Vec<Bytes>,
    bytes: usize,
}

impl Response {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn decode<M: Message + Default>(&self) -> Result<M, Failure> {
        let mut body = Bytes::from(self.chunks.concat());
        body.advance(PREFIX_BYTES);
        Ok(M::decode(body)?)
    }

    /// The five bytes in front must announce what came.
    fn is_whole(&self) -> bool {
        let mut prefix = self.chunks.iter().flatten().take(PREFIX_BYTES);
        let compressed = prefix.next();
        let announced = prefix.fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        compressed == Some(&0) && announced + PREFIX_BYTES == self.bytes
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Connection(SendRequest<Bytes>);

impl Connection {
    pub(crate) async fn open(endpoint: SocketAddr) -> Result<Self, Failure> {
        Self::open_from(Ipv4Addr::LOCALHOST, endpoint).await
    }

    /// A connection from another address of the machine: the server takes it for another client.
    pub(crate) async fn open_from(source: Ipv4Addr, endpoint: SocketAddr) -> Result<Self, Failure> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        let socket = socket.connect(endpoint).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(socket)
            .await?;
        // If the connection fails, each call on it fails, which is reported there.
        tokio::task::spawn_local(async { connection.await.ok() });
        Ok(Self(sender))
    }

    pub(crate) async fn call(&self, method: &Method, message: Bytes) -> Result<Response, Failure> {
        let mut response = Response { chunks: Vec::new(), bytes: 0 };
        let keep = async |chunk: Bytes| {
            response.bytes += chunk.len();
            response.chunks.push(chunk);
        };
        self.receive(method, message, keep).await?;
        if response.is_whole() {
            Ok(response)
        } else {
            Err("the response's length is not what its prefix says".into())
        }
    }

    /// Passes the response to `take` as it arrives. The server may replace a chunk's bytes after
    /// `take`.
    pub(crate) async fn receive(
        &self,
        method: &Method,
        message: Bytes,
        mut take: impl AsyncFnMut(Bytes),
    ) -> Result<(), Failure> {
        let mut sender = self.0.clone().ready().await?;
        let (response, mut stream) = sender.send_request(method.request(), false)?;
        stream.send_data(message, true)?;
        let (head, mut body) = response.await?.into_parts();
        while let Some(chunk) = body.data().await {
            let chunk = chunk?;
            let bytes = chunk.len();
            take(chunk).await;
            body.flow_control().release_capacity(bytes)?;
        }
        let trailers = body.trailers().await?;
        status(trailers.as_ref().unwrap_or(&head.headers))
    }

    /// A stream in both directions, with its first message sent.
    pub(crate) async fn stream(
        &self,
        method: &Method,
        first: Bytes,
    ) -> Result<(SendStream<Bytes>, Messages), Failure> {
        let mut sender = self.0.clone().ready().await?;
        let (response, mut requests) = sender.send_request(method.request(), false)?;
        requests.send_data(first, false)?;
        let body = response.await?.into_body();
        let messages = Messages { body, rest: BytesMut::new() };
        Ok((requests, messages))
    }
}

fn status(trailers: &HeaderMap) -> Result<(), Failure> {
    let text = |name| trailers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    match text("grpc-status") {
        Some(code) if code == "0" => Ok(()),
        Some(code) => {
            Err(format!("status {code}: {}", text("grpc-message").unwrap_or_default()).into())
        }
        None => Err("no grpc-status".into()),
    }
}

/// The messages of a streamed response.
pub(crate) struct Messages {
    body: RecvStream,
    rest: BytesMut,
}

impl Messages {
    /// Gives every message that is complete after the next chunk to `take`; false at the stream's
    /// end.
    pub(crate) async fn next(
        &mut self,
        mut take: impl FnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        let Some(chunk) = self.body.data().await else {
            return Ok(false);
        };
        let chunk = chunk?;
        self.body.flow_control().release_capacity(chunk.len())?;
        // Mostly a chunk holds whole messages: then nothing is copied.
        if self.rest.is_empty() {
            let used = whole_messages(&chunk, &mut take)?;
            self.rest.extend_from_slice(chunk.get(used..).unwrap_or_default());
        } else {
            self.rest.extend_from_slice(&chunk);
            let used = whole_messages(&self.rest, &mut take)?;
            self.rest.advance(used);
        }
        Ok(true)
    }
}

/// How many bytes the whole messages at the front of `bytes` take.
fn whole_messages(
    bytes: &[u8],
    take: &mut impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<usize, Failure> {
    let mut rest = bytes;
    while let Some((&[_, a, b, c, d], after)) = rest.split_first_chunk() {
        let length = u32::from_be_bytes([a, b, c, d]);
        let Some((message, after)) = after.split_at_checked(usize::try_from(length)?) else {
            break;
        };
        take(message)?;
        rest = after;
    }
    Ok(bytes.len() - rest.len())
}
