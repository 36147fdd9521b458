//! The gateway's readers give the same result however their input is cut, and JSON becomes valid
//! protobuf (`core/src/api/wire/json/requests.rs`, `core/src/api/http/gateway/frames.rs`).
//!
//! Input: the size of a read (1 byte), then a body. It is read as transactions in JSON, and as the
//! frames of a websocket.

#![no_main]

use libfuzzer_sys::fuzz_target;
use metastore_core::api::http::gateway::frames::{Frames, Received};
use metastore_core::api::wire::json::requests::{IfEmpty, JsonRequests};
use metastore_core::api::wire::json::schema::Method;
use metastore_messages::etcdserverpb::TxnRequest;
use prost::Message;

fuzz_target!(|data: &[u8]| {
    let Some((size, body)) = data.split_first() else { return };
    let size = usize::from(*size) + 1;
    let whole = body.len() + 1;
    assert_eq!(transactions(body, size), transactions(body, whole));
    assert_eq!(frames(body, size), frames(body, whole));
});

/// The transactions before the first error, and whether there is one.
fn transactions(body: &[u8], size: usize) -> (Vec<TxnRequest>, bool) {
    let schema = Method::find("/etcdserverpb.KV/Txn").unwrap().request;
    let mut requests = JsonRequests::new(schema, 2000, IfEmpty::Nothing);
    let mut all = Vec::new();
    for read in body.chunks(size) {
        requests.push(read);
        while let Some(message) = requests.take_message().transpose() {
            let Ok(message) = message else { return (all, true) };
            all.push(TxnRequest::decode(message).unwrap());
        }
    }
    (all, requests.finish().is_err())
}

/// The data, and all else up to the end of the conversation.
fn frames(body: &[u8], size: usize) -> (Vec<u8>, Vec<Received>) {
    let mut frames = Frames::default();
    let mut data = Vec::new();
    let mut others = Vec::new();
    for read in body.chunks(size) {
        frames.push(read);
        while let Some(received) = frames.take() {
            match received {
                Received::Data(bytes) => data.extend(bytes),
                Received::Ping(_) => others.push(received),
                Received::Close | Received::Invalid => {
                    others.push(received);
                    return (data, others);
                }
            }
        }
    }
    (data, others)
}
