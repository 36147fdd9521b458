//! gRPC over raw HTTP/2: as little of it as a load needs.
//!
//! A response is kept as the chunks that arrived. Its bytes are read only when it is decoded.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderName, HeaderValue, Method as HttpMethod, Request, Uri};
use prost::Message;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tonic::Code;

use crate::Failure;
use crate::options::Options;

/// What the server may send before the load reads it.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;

/// A request with a value up to this size is below 1 KiB, so h2 buffers it for `Unvectored`.
const BUFFERED_VALUE_BYTES: usize = 768;

/// Compressed or not, and the length.
const PREFIX_BYTES: usize = 5;

/// The metadata that etcd's clients send their token in.
static TOKEN: HeaderName = HeaderName::from_static("token");

/// A remote procedure at an endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Method(Uri);

impl Method {
    pub(crate) fn new(options: &Options, path: &str) -> Result<Self, Failure> {
        let scheme = if options.tls.is_some() { "https" } else { "http" };
        Ok(Self(format!("{scheme}://{}{path}", options.endpoint).parse()?))
    }

    fn request(&self, token: Option<&HeaderValue>) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = HttpMethod::POST;
        *request.uri_mut() = self.0.clone();
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        if let Some(token) = token {
            headers.insert(&TOKEN, token.clone());
        }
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
pub(crate) struct Connection {
    sender: SendRequest<Bytes>,
    token: Option<HeaderValue>,
}

impl Connection {
    /// Opens `--connections`, and spreads the calls in flight over them.
    pub(crate) async fn for_each_in_flight(options: &Options) -> Result<Vec<Self>, Failure> {
        let mut connections = Vec::new();
        for _ in 0..options.connections {
            connections.push(Self::open(options).await?);
        }
        Ok(connections.into_iter().cycle().take(options.in_flight).collect())
    }

    pub(crate) async fn open(options: &Options) -> Result<Self, Failure> {
        let socket = connect(options).await?;
        let sender = match &options.tls {
            Some(config) => {
                let name = ServerName::from(options.endpoint.ip());
                let socket = TlsConnector::from(Arc::clone(config)).connect(name, socket).await?;
                http2(socket, options).await?
            }
            None => http2(socket, options).await?,
        };
        Ok(Self { sender, token: options.token.clone() })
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
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut stream) =
            sender.send_request(method.request(self.token.as_ref()), false)?;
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
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut requests) =
            sender.send_request(method.request(self.token.as_ref()), false)?;
        requests.send_data(first, false)?;
        let body = response.await?.into_body();
        let messages = Messages { body, rest: BytesMut::new() };
        Ok((requests, messages))
    }
}

/// A connection from `--source`: the server takes each address for another client.
pub(crate) async fn connect(options: &Options) -> Result<TcpStream, Failure> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((options.source, 0).into())?;
    let socket = socket.connect(options.endpoint).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// A socket without vectored writes. With them, h2 makes a system call for each DATA frame of 256 B
/// or more. Without, it writes all waiting small frames at once, as Go's client does.
struct Unvectored<S>(S);

impl<S: AsyncRead + Unpin> AsyncRead for Unvectored<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Unvectored<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

async fn http2(
    socket: impl AsyncRead + AsyncWrite + Unpin + 'static,
    options: &Options,
) -> Result<SendRequest<Bytes>, Failure> {
    if options.value_bytes <= BUFFERED_VALUE_BYTES {
        handshake(Unvectored(socket)).await
    } else {
        handshake(socket).await
    }
}

async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Unpin + 'static,
) -> Result<SendRequest<Bytes>, Failure> {
    let (sender, connection) = h2::client::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake(socket)
        .await?;
    // If the connection fails, each call on it fails, which is reported there.
    tokio::task::spawn_local(async { connection.await.ok() });
    Ok(sender)
}

/// A status other than OK that the server sent.
#[derive(Debug)]
pub(crate) struct Status {
    pub(crate) code: Code,
    message: String,
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "status {}: {}", i32::from(self.code), self.message)
    }
}

impl Error for Status {}

fn status(trailers: &HeaderMap) -> Result<(), Failure> {
    let code = Code::from_bytes(trailers.get("grpc-status").ok_or("no grpc-status")?.as_bytes());
    if code == Code::Ok {
        return Ok(());
    }
    let message = trailers.get("grpc-message").map(HeaderValue::as_bytes).unwrap_or_default();
    Err(Status { code, message: String::from_utf8_lossy(message).into_owned() }.into())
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
