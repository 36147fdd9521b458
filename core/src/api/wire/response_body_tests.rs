//! The frames and trailers that a client receives.

use std::time::Duration;

use futures_util::FutureExt;
use http_body_util::BodyExt;
use tokio::time::timeout;

use super::*;
use crate::api::wire::later_parts::{READERS, READERS_MAX};
use crate::api::wire::response::DeferredParts;

/// Lengths of the frames, all their bytes, and the trailers.
fn sent(body: impl Body<Data = Bytes, Error = Status>) -> (Vec<usize>, Vec<u8>, HeaderMap) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut body = std::pin::pin!(body);
        let mut lens = Vec::new();
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            match frame.unwrap().into_data() {
                Ok(data) => {
                    lens.push(data.len());
                    bytes.extend_from_slice(&data);
                }
                Err(last) => {
                    assert!(body.is_end_stream());
                    return (lens, bytes, last.into_trailers().unwrap());
                }
            }
        }
        panic!("no trailers");
    })
}

fn stream(responses: Vec<Result<EncodedResponse, Status>>) -> StreamBody {
    StreamBody::new(Box::pin(tokio_stream::iter(responses)), Box::new(|_messages, _bytes| ()))
}

fn response(text: &'static str) -> EncodedResponse {
    EncodedResponse::new(text.into(), Bytes::new())
}

/// A message that ends with `parts` and announces `len` bytes for them.
fn with_later(len: usize, parts: &[&'static str]) -> EncodedResponse {
    let mut parts = Vec::from(parts).into_iter();
    let next = Box::new(move |_bytes| Ok(parts.next().map(Bytes::from)));
    EncodedResponse { later: Some(DeferredParts { len, longest: 0, next }), ..response("a") }
}

#[test]
fn a_short_message_is_one_frame() {
    let response = EncodedResponse { body: "cd".into(), ..response("ab") };
    let (lens, bytes, trailers) = sent(ResponseBody::of(response).unwrap());
    assert_eq!((lens, bytes), (vec![9], b"\0\0\0\0\x04abcd".to_vec()));
    assert_eq!(trailers["grpc-status"], "0");
}

#[test]
fn a_long_message_goes_out_in_its_parts() {
    let long = Bytes::from(vec![7; COPIED_MAX + 1]);
    let response =
        || EncodedResponse { body: long.clone(), rest: vec![long.clone()], ..response("ab") };
    let whole = response().len();
    let alone = sent(ResponseBody::of(response()).unwrap());
    assert_eq!(alone.0, [PREFIX_LEN + 2, long.len(), long.len()]);
    assert_eq!(alone.1.get(1..5), Some(&u32::try_from(whole).unwrap().to_be_bytes()[..]));
    assert_eq!(alone.1.len(), PREFIX_LEN + whole);
    assert_eq!(sent(stream(vec![Ok(response())])), alone);
}

#[test]
fn a_long_part_is_handed_to_the_connection_in_frames() {
    let long = EncodedResponse { body: vec![7; FRAME_BYTES + 1].into(), ..response("a") };
    assert_eq!(sent(ResponseBody::of(long).unwrap()).0, [PREFIX_LEN + 1, FRAME_BYTES, 1]);
}

#[test]
fn short_messages_of_a_stream_go_out_together_and_in_order() {
    let long = EncodedResponse { body: vec![7; COPIED_MAX + 1].into(), ..response("c") };
    let (lens, bytes, trailers) =
        sent(stream(vec![Ok(response("a")), Ok(response("b")), Ok(long), Ok(response("d"))]));
    assert_eq!(lens, [12, 6, COPIED_MAX + 1, 6]);
    assert!(bytes.starts_with(b"\0\0\0\0\x01a\0\0\0\0\x01b\0"));
    assert!(bytes.ends_with(b"\0\0\0\0\x01d"));
    assert_eq!(trailers["grpc-status"], "0");
}

#[test]
fn parts_that_are_made_later_belong_to_the_message() {
    let (_, bytes, trailers) = sent(ResponseBody::of(with_later(4, &["bc", "de"])).unwrap());
    assert_eq!(bytes, b"\0\0\0\0\x05abcde");
    assert_eq!(trailers["grpc-status"], "0");
}

#[test]
fn a_message_of_another_length_than_announced_ends_the_call_with_an_error() {
    for parts in [&["bc"][..], &["bc", "def"]] {
        let (.., trailers) = sent(stream(vec![Ok(with_later(4, parts)), Ok(response("z"))]));
        assert_eq!(trailers["grpc-status"], "13", "{parts:?}");
    }
}

#[tokio::test]
async fn a_client_that_reads_nothing_keeps_no_permit_from_the_others() {
    let body = || ResponseBody::of(with_later(1, &["b"])).unwrap();
    let all = READERS.occupy(READERS_MAX).await;
    let mut stopped: Vec<_> = (0..READERS_MAX).map(|_| body()).collect();
    for body in &mut stopped {
        assert!(body.frame().await.unwrap().unwrap().is_data());
        assert!(body.frame().now_or_never().is_none(), "it waits for a permit");
    }
    drop(all);
    let other = timeout(Duration::from_secs(10), body().collect()).await;
    assert_eq!(other.expect("there is a permit").unwrap().to_bytes(), "\0\0\0\0\x02ab");
}

#[test]
fn an_error_follows_the_messages_before_it() {
    let (_, bytes, trailers) = sent(stream(vec![Ok(response("a")), Err(Status::aborted("why"))]));
    assert_eq!(bytes, b"\0\0\0\0\x01a");
    assert_eq!(
        (&trailers["grpc-status"], &trailers["grpc-message"]),
        (&"10".parse().unwrap(), &"why".parse().unwrap())
    );
}
