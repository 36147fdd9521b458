//! A gRPC client that sends raw frames: a test chooses the bytes of each frame, and may leave a
//! message unfinished.

use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderName, Request};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::Status;

use crate::client::etcd::CallResult;

/// A flag for compression, and the length of the message.
const PREFIX_LEN: usize = 5;

/// A message behind its prefix.
pub fn framed(message: impl AsRef<[u8]>) -> Bytes {
    begun(message.as_ref().len(), message)
}

/// The beginning of a message: the prefix announces `len` bytes, and only `message` follows.
pub fn begun(len: usize, message: impl AsRef<[u8]>) -> Bytes {
    let mut framed = BytesMut::new();
    framed.put_u8(0);
    framed.put_u32(u32::try_from(len).expect("a length that a prefix can hold"));
    framed.put_slice(message.as_ref());
    framed.freeze()
}

/// A connection.
#[derive(Clone, Debug)]
pub struct Raw {
    sender: SendRequest<Bytes>,
    address: String,
}

impl Raw {
    pub async fn connect(address: &str) -> CallResult<Self> {
        Self::connect_with(address, 65_535).await
    }

    /// The server may send `window` bytes of each response before they are read.
    pub async fn connect_with(address: &str, window: u32) -> CallResult<Self> {
        Self::over(TcpStream::connect(address).await?, address, window).await
    }

    /// The same over a socket that is connected.
    pub async fn over(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        address: &str,
        window: u32,
    ) -> CallResult<Self> {
        // A large window: h2 closes a connection that has too many small unread responses.
        let connecting = h2::client::Builder::new()
            .initial_connection_window_size(1 << 30)
            .initial_window_size(window)
            .handshake(socket);
        let (sender, connection) = connecting.await.map_err(broken)?;
        // Ignore the connection's error: every call on the connection fails with it.
        tokio::spawn(async { connection.await.ok() });
        Ok(Self { sender, address: address.to_owned() })
    }

    /// Begins a call of `/service/Method`.
    pub async fn call(&self, path: &str) -> CallResult<RawCall> {
        self.call_with(path, &[]).await
    }

    /// The same with metadata, which replaces the usual headers of the same names.
    pub async fn call_with(&self, path: &str, metadata: &[(&str, &str)]) -> CallResult<RawCall> {
        let mut sender = self.sender.clone().ready().await.map_err(broken)?;
        let mut request = Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .expect("a request");
        for (name, value) in metadata {
            let name: HeaderName = name.parse().expect("a name");
            request.headers_mut().insert(name, value.parse().expect("a value"));
        }
        let (response, body) = sender.send_request(request, false).map_err(broken)?;
        Ok(RawCall { response, body })
    }
}

/// A call on which the client may still send.
#[derive(Debug)]
pub struct RawCall {
    response: ResponseFuture,
    body: SendStream<Bytes>,
}

impl RawCall {
    /// Sends a frame of its own as soon as the server takes it; several if it is long.
    pub fn send(&mut self, bytes: Bytes) -> CallResult<()> {
        self.body.send_data(bytes, false).map_err(broken)
    }

    /// Sends the bytes and ends the request stream. Some servers answer only after that end.
    pub fn send_last(&mut self, bytes: Bytes) -> CallResult<()> {
        self.body.send_data(bytes, true).map_err(broken)
    }

    /// The status with which the call ends. Responses are dropped.
    pub async fn status(self) -> Status {
        let mut responses = match self.responses().await {
            Ok(responses) => responses,
            Err(status) => return status,
        };
        loop {
            if let Err(status) = responses.next().await {
                return status;
            }
        }
    }

    /// The stream of responses, or the status if the call ended without a message (trailers-only).
    pub async fn responses(self) -> CallResult<Responses> {
        let (head, body) = self.response.await.map_err(broken)?.into_parts();
        match Status::from_header_map(&head.headers) {
            Some(status) => Err(status),
            None => Ok(Responses { body, unread: BytesMut::new(), requests: self.body }),
        }
    }
}

/// The responses to a call.
#[derive(Debug)]
pub struct Responses {
    body: RecvStream,
    unread: BytesMut,
    requests: SendStream<Bytes>,
}

impl Responses {
    /// Sends more on the same call.
    pub fn send(&mut self, bytes: Bytes) -> CallResult<()> {
        self.requests.send_data(bytes, false).map_err(broken)
    }

    /// The next message, or how the call ended.
    pub async fn next(&mut self) -> CallResult<Bytes> {
        loop {
            if let Some(message) = self.take_message() {
                return Ok(message);
            }
            let bytes = self.bytes().await?;
            self.unread.extend_from_slice(&bytes);
        }
    }

    /// The first message, if all of it has arrived.
    fn take_message(&mut self) -> Option<Bytes> {
        let [compressed, len @ ..] = *self.unread.first_chunk::<PREFIX_LEN>()?;
        assert_eq!(compressed, 0, "this client accepts no compressed response");
        let end = PREFIX_LEN + u32::from_be_bytes(len) as usize;
        (end <= self.unread.len()).then(|| self.unread.split_to(end).freeze().slice(PREFIX_LEN..))
    }

    /// Some bytes of a message, or how the call ended.
    pub async fn bytes(&mut self) -> CallResult<Bytes> {
        let Some(bytes) = self.body.data().await else {
            let trailers = self.body.trailers().await.map_err(broken)?.unwrap_or_default();
            return Err(Status::from_header_map(&trailers).expect("trailers have a status"));
        };
        let bytes = bytes.map_err(broken)?;
        self.body.flow_control().release_capacity(bytes.len()).map_err(broken)?;
        Ok(bytes)
    }
}

fn broken(error: h2::Error) -> Status {
    Status::unavailable(error.to_string())
}
