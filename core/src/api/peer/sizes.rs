//! Limits the size of messages on the peer port, and refuses web pages.
//!
//! A frame of the `Packets` stream may contain a whole client request. Each member has its own
//! `METASTORE_MAX_REQUEST_BYTES`, which may change at run time, and a member that refused an entry
//! could never catch up. The limit for a frame is therefore the highest possible value of that
//! setting.
//!
//! The decoder allocates as much memory as a message announces, and the caller is not yet verified
//! at its first message. So that message (the `Hello`) has a small limit, as do the messages of all
//! other calls.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::ORIGIN;
use http::{Request, Response};
use http_body::Frame;
use metastore_messages::peer::peers_server::{PeersServer, SERVICE_NAME};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::NamedService;

use super::service::PeerService;

const SMALL_BYTES_MAX: usize = 4 << 20;
/// An entry of 1 GiB, and the smaller ones that share its frame.
const FRAME_BYTES_MAX: usize = (1 << 30) + (16 << 20);
/// A gRPC message begins with a compression flag of 1 byte and a length of 4 bytes.
const PREFIX_BYTES: usize = 5;

/// Wraps the peer service, and applies the size limit of each call.
#[derive(Debug, Clone)]
pub struct LimitedService(pub PeerService);

impl NamedService for LimitedService {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<Request<Body>> for LimitedService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // A web page can reach a port with TLS, and every POST of a browser names its origin.
        if request.headers().contains_key(ORIGIN) {
            let refusal = Status::permission_denied("a web page cannot call this port");
            return Box::pin(std::future::ready(Ok(refusal.into_http())));
        }
        let is_packets = request.uri().path().ends_with("/Packets");
        let limit = if is_packets { FRAME_BYTES_MAX } else { SMALL_BYTES_MAX };
        record_dialed_address(&mut request);
        let request = request.map(|body| SmallFirstMessage { body, prefix: Vec::new() });
        PeersServer::new(self.0.clone()).max_decoding_message_size(limit).call(request)
    }
}

/// Copies the address that a caller of `Meet` has dialed into the request's extensions. The handler
/// needs that address, and tonic does not pass the URI on to it.
fn record_dialed_address(request: &mut Request<Body>) {
    let is_meet = request.uri().path().ends_with("/Meet");
    if is_meet && let Some(dialed) = request.uri().authority().cloned() {
        request.extensions_mut().insert(dialed);
    }
}

/// A request body that fails if its first message announces more than [`SMALL_BYTES_MAX`].
struct SmallFirstMessage {
    body: Body,
    /// The first bytes of the body, up to [`PREFIX_BYTES`].
    prefix: Vec<u8>,
}

impl http_body::Body for SmallFirstMessage {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?;
        let missing = PREFIX_BYTES - self.prefix.len();
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            self.prefix.extend(data.iter().take(missing));
        }
        if let [_flag, a, b, c, d] = self.prefix[..]
            && u32::from_be_bytes([a, b, c, d]) as usize > SMALL_BYTES_MAX
        {
            return Poll::Ready(Some(Err(Status::out_of_range("the first message is too large"))));
        }
        Poll::Ready(frame.map(Ok))
    }
}
