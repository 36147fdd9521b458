//! Serves one request of the JSON gateway over HTTP, or upgrades it to a websocket.
//!
//! A response consists of one message, or of many if the call is a stream. A long message is
//! produced in several pieces, and `is_last` marks the last piece of each message.

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, Version};
use http_body::Frame;
use http_body_util::StreamBody;
use tonic::Status;
use tonic::body::Body;

use super::answers::{Answers, Piece};
use super::call::{Exchange, not_found};
use super::errors::{self, ErrorForm};
use super::routes::Route;
use super::websocket;
use crate::api::grpc::request_body::BodySource;
use crate::api::http::response::{json_body, json_bytes};

static GRPC_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

pub(in crate::api) async fn serve(exchange: Exchange, body: BodySource) -> Response<Body> {
    let head = &exchange.head;
    if websocket::is_requested(head) {
        return websocket::accept(exchange);
    }
    let Some(route) = Route::find(head.uri.path()) else {
        return errors::response(&not_found(), ErrorForm::Body);
    };
    if head.method != Method::POST {
        return errors::response(&Status::unimplemented("Method Not Allowed"), ErrorForm::Body);
    }
    // Some clients parse each chunk of an HTTP/1.1 stream by itself, so each message should be one
    // chunk.
    let joins_messages = route.is_stream() && head.version == Version::HTTP_11;
    // The HTTP status is sent only with the first message, so that an earlier error can still set
    // it.
    let responding = async {
        let mut answers = exchange.call(route, body, joins_messages).await?;
        Ok(match answers.next().await? {
            None => json_bytes(StatusCode::OK, Bytes::new()),
            Some(Piece { json, is_last: true }) if !answers.is_stream => {
                json_bytes(StatusCode::OK, json)
            }
            Some(first) => {
                let chunks = stream::iter([Ok(first.json)]).chain(chunks(answers));
                let frames = chunks.map(|chunk| chunk.map(Frame::data));
                json_body(StatusCode::OK, Body::new(StreamBody::new(frames)))
            }
        })
    };
    match responding.await {
        Ok(mut response) => {
            let kind = HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(&GRPC_CONTENT_TYPE, kind);
            response
        }
        Err(status) => errors::response(&status, route.error_form(&status)),
    }
}

/// The remaining chunks of a response. An error between two messages is sent as the last line. An
/// error inside a message aborts the response instead, so that the client does not mistake a part
/// for the whole.
fn chunks(answers: Answers) -> impl Stream<Item = Result<Bytes, Status>> + Send {
    stream::unfold(Some(answers), |answers| async {
        // The state is `None` after the last chunk, which ends the stream.
        let mut answers = answers?;
        match answers.next().await {
            Ok(None) => None,
            Ok(Some(Piece { json, is_last })) => {
                let has_more = answers.is_stream || !is_last;
                Some((Ok(json), has_more.then_some(answers)))
            }
            Err(status) if answers.is_inside_message => Some((Err(status), None)),
            Err(status) => Some((Ok(errors::json(&status, ErrorForm::LastLine).into()), None)),
        }
    })
}
