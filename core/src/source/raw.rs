//! Makes a gRPC call without tonic's codec, and returns the response as raw bytes, part by part.
//! This is for responses that may be too large to decode in memory.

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

/// Encodes a message with gRPC's prefix: a compression flag of 0, and the length.
pub fn framed(message: &impl Message) -> Bytes {
    let len = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_LEN + len);
    framed.put_u8(0);
    framed.put_u32(len as u32);
    // Encoding fails only if the buffer is full, and a vector grows.
    let _encoded = message.encode(&mut framed);
    framed.into()
}

/// Sends a call with one request message. Returns the response body as soon as the headers have
/// arrived.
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
    // A status in the headers means that the call has ended without a response message.
    match Status::from_header_map(&head.headers) {
        Some(status) => Err(status),
        None => Ok(body),
    }
}

/// Returns the next bytes of the response, or `None` at its end. An error status in the trailers is
/// returned as an error.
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
