//! A call whose response is not decoded as a whole, because it may not fit into memory.

use std::future::poll_fn;

use bytes::{BufMut, Bytes};
use http::header::{CONTENT_TYPE, HeaderValue, TE};
use http_body::Frame;
use http_body_util::{BodyExt, Full};
use prost::Message;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::rpc::PREFIX_LEN;

/// A message with gRPC's prefix.
pub fn framed(message: &impl Message) -> Bytes {
    let len = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_LEN + len);
    framed.put_u8(0);
    framed.put_u32(len as u32);
    // A vector always has space.
    let _encoded = message.encode(&mut framed);
    framed.into()
}

/// Sends the only message of a call. Returns when the head of the response has arrived.
pub(super) async fn send(
    mut channel: Channel,
    path: &'static str,
    metadata: MetadataMap,
    framed: Bytes,
) -> Result<Body, Status> {
    let mut request = http::Request::new(Body::new(Full::new(framed)));
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = http::Uri::from_static(path);
    *request.headers_mut() = metadata.into_headers();
    let headers = [(CONTENT_TYPE, "application/grpc"), (TE, "trailers")];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    request.headers_mut().extend(headers);
    let failed = |error| Status::from_error(Box::new(error));
    poll_fn(|context| channel.poll_ready(context)).await.map_err(failed)?;
    let (head, body) = channel.call(request).await.map_err(failed)?.into_parts();
    match Status::from_header_map(&head.headers) {
        Some(status) => Err(status),
        None => Ok(body),
    }
}

/// The next bytes of the response; `None` at its end.
pub(super) async fn next(body: &mut Body) -> Result<Option<Bytes>, Status> {
    match body.frame().await.transpose()?.map(Frame::into_data) {
        None => Ok(None),
        Some(Ok(data)) => Ok(Some(data)),
        Some(Err(trailers)) => match trailers.trailers_ref().and_then(Status::from_header_map) {
            Some(status) if status.code() != Code::Ok => Err(status),
            _ => Ok(None),
        },
    }
}
