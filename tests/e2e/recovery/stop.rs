//! What a stop does to responses that are being read.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::requests::{everything, put};
use metastore_tests::client::{Client, numbered};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, START_LIMIT};
use rustix::fs::{CWD, FileType, Mode, OFlags, mknodat};
use rustix::process::Signal;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{IntoRequest, Streaming};
use tonic_prost::ProstCodec;

/// All of them are far more than core can send to a client that does not read.
const KEYS: usize = 40;
const VALUE_BYTES: usize = 500_000;
/// Shorter than core's grace for requests under way, and longer than that for idle connections.
const UNREAD: Duration = Duration::from_secs(1);

/// Begins a range and returns its response as a stream, of which nothing is read yet.
async fn begun(client: &Client) -> Streaming<pb::RangeResponse> {
    let mut grpc = Grpc::new(client.channel()).max_decoding_message_size(usize::MAX);
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
    let codec = ProstCodec::<pb::RangeRequest, _>::default();
    grpc.server_streaming(everything().into_request(), path, codec).await.unwrap().into_inner()
}

/// Replaces a file by one that no read of it returns from, like one on a disk that hangs.
fn hang(file: &Path) {
    std::fs::remove_file(file).unwrap();
    mknodat(CWD, file, FileType::Fifo, Mode::RWXU, 0).unwrap();
}

#[tokio::test]
async fn a_stop_does_not_wait_until_the_data_is_open() {
    let mut core = Core::start().await;
    core.stop().await;
    let file = core.data().join("state/CURRENT");
    hang(&file);
    core.launch_again();
    // Such a file can be opened for writing only while another process reads it.
    let _writer = eventually("core opens its data", START_LIMIT, async || {
        let mut options = File::options();
        options.write(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
        options.open(&file).ok()
    })
    .await;
    assert_eq!(core.stop().await.code(), Some(0));
}

/// Closing a socket while the client still sends resets the connection, which discards what the
/// client has not read.
#[tokio::test]
async fn responses_that_are_read_slowly_arrive_whole() {
    let mut core = Core::start().await;
    for number in 0..KEYS {
        core.client().put(put(numbered("k", number), vec![7; VALUE_BYTES])).await.unwrap();
    }
    let mut whole = begun(&core.client()).await;
    let in_pieces = core.client().kv().range_stream(everything()).await;
    let mut in_pieces = in_pieces.unwrap().into_inner();

    core.process().signal(Signal::TERM);
    throughout("core waits for clients that still read", UNREAD, async || {
        core.process().has_ended().is_none()
    })
    .await;
    assert_eq!(whole.message().await.unwrap().unwrap().kvs.len(), KEYS);
    assert_eq!(whole.message().await.unwrap(), None);
    let mut read = 0;
    while let Some(piece) = in_pieces.message().await.unwrap() {
        read += piece.range_response.unwrap().kvs.len();
    }
    assert_eq!(read, KEYS);
    assert_eq!(core.process().ended().await.code(), Some(0));
}
