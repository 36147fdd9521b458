//! A gRPC client whose calls carry metadata, such as a token. It names RPCs as the table does.

use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes};
use metastore_messages::etcdserverpb as pb;
use metastore_messages::rpcs::RPCS;
use metastore_tests::client::requests::{key, put, watch_create};
use metastore_tests::client::{CallResult, TIMEOUT, revision};
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// Requests that may wait in a stream.
const QUEUE: usize = 128;
/// The text of a stream that has ended without an error.
pub(crate) const ENDED: &str = "the stream has ended";

/// One connection; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    channel: Channel,
    metadata: MetadataMap,
}

impl Caller {
    pub(crate) fn new(channel: Channel) -> Self {
        Self { channel, metadata: MetadataMap::new() }
    }

    pub(crate) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut caller = self.clone();
        caller.metadata.insert(name, value.parse().unwrap());
        caller
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        self.with("token", token)
    }

    pub(crate) fn token(&self) -> &str {
        self.metadata.get("token").expect("a login").to_str().unwrap()
    }

    /// Begins a call with its first request. `is_last`: no other request follows.
    pub(crate) async fn begin<T>(
        &self,
        path: &str,
        first: Vec<u8>,
        is_last: bool,
    ) -> CallResult<Stream<T>> {
        let (requests, queue) = mpsc::channel(QUEUE);
        requests.try_send(first.into()).unwrap();
        let requests = (!is_last).then_some(requests);
        let mut request = Request::new(ReceiverStream::new(queue));
        *request.metadata_mut() = self.metadata.clone();
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let call = grpc.streaming(request, path.parse().unwrap(), Encoded);
        let response = timeout(TIMEOUT, call).await.map_err(|_| silence())??;
        Ok(Stream { requests, responses: response.into_inner(), response: PhantomData })
    }

    pub(crate) async fn call<T: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> CallResult<T> {
        self.begin(&path(method), request.encode_to_vec(), true).await?.next().await
    }

    /// A call whose response is of no interest.
    pub(crate) async fn ask(&self, method: &str, request: impl Message) -> CallResult<()> {
        self.call(method, request).await
    }

    /// The same with an encoded request.
    pub(crate) async fn ask_encoded(&self, method: &str, request: Vec<u8>) -> CallResult<()> {
        self.begin(&path(method), request, true).await?.next().await
    }

    /// Puts a key, and returns the revision.
    pub(crate) async fn set(&self, name: &str, value: impl AsRef<[u8]>) -> CallResult<i64> {
        let response: pb::PutResponse = self.call("Put", put(name, value)).await?;
        Ok(revision(&response.header))
    }

    /// The value of a key; empty for a missing key.
    pub(crate) async fn get(&self, name: &str) -> CallResult<String> {
        let mut range: pb::RangeResponse = self.call("Range", key(name)).await?;
        Ok(String::from_utf8_lossy(&range.kvs.pop().unwrap_or_default().value).into_owned())
    }

    /// Grants a lease, puts the key with it, and returns its id.
    pub(crate) async fn lease_with(&self, name: &str, ttl: i64) -> i64 {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let lease: pb::LeaseGrantResponse = self.call("LeaseGrant", request).await.unwrap();
        self.ask("Put", pb::PutRequest { lease: lease.id, ..put(name, "leased") }).await.unwrap();
        lease.id
    }

    /// A stream on which the lease has been renewed once.
    pub(crate) async fn keep_alive(&self, id: i64) -> CallResult<KeepAlives> {
        let first = pb::LeaseKeepAliveRequest { id }.encode_to_vec();
        let mut stream: KeepAlives = self.begin(&path("LeaseKeepAlive"), first, false).await?;
        assert!(stream.next().await?.ttl > 0, "the lease exists");
        Ok(stream)
    }

    /// A stream with one watch, or the `cancel_reason` with which the watch was refused.
    pub(crate) async fn watch(&self, create: pb::WatchCreateRequest) -> Result<Watches, String> {
        let first = watch_create(create).encode_to_vec();
        let mut stream: Watches = self.begin(&path("Watch"), first, false).await.expect("a stream");
        stream.created().await?;
        Ok(stream)
    }

    pub(crate) async fn members(&self) -> CallResult<Vec<pb::Member>> {
        let request = pb::MemberListRequest { linearizable: true };
        Ok(self.call::<pb::MemberListResponse>("MemberList", request).await?.members)
    }
}

fn path(method: &str) -> String {
    let rpc = RPCS.iter().find(|rpc| rpc.method == method).expect("an RPC of the table");
    format!("/{}/{method}", rpc.service)
}

fn silence() -> Status {
    Status::deadline_exceeded("the server is silent")
}

pub(crate) type Watches = Stream<pb::WatchResponse>;
pub(crate) type KeepAlives = Stream<pb::LeaseKeepAliveResponse>;

#[derive(Debug)]
pub(crate) struct Stream<T> {
    requests: Option<mpsc::Sender<Bytes>>,
    responses: Streaming<Bytes>,
    response: PhantomData<T>,
}

impl<T: Message + Default> Stream<T> {
    /// If the stream has ended, [`Self::next`] says how.
    fn send(&self, request: impl Message) {
        let requests = self.requests.as_ref().expect("a stream of requests");
        requests.try_send(request.encode_to_vec().into()).ok();
    }

    /// The next response, or how the stream ended.
    pub(crate) async fn next(&mut self) -> CallResult<T> {
        let message = timeout(TIMEOUT, self.responses.message()).await.map_err(|_| silence())??;
        Ok(T::decode(message.ok_or_else(|| Status::ok(ENDED))?).unwrap())
    }
}

impl KeepAlives {
    pub(crate) async fn renew(&mut self, id: i64) -> CallResult<i64> {
        self.send(pb::LeaseKeepAliveRequest { id });
        Ok(self.next().await?.ttl)
    }
}

impl Watches {
    /// Adds a watch to a stream without events. Returns its id, or why it was refused.
    pub(crate) async fn add(&mut self, create: pb::WatchCreateRequest) -> Result<i64, String> {
        self.send(watch_create(create));
        self.created().await
    }

    async fn created(&mut self) -> Result<i64, String> {
        let response = self.next().await.expect("a response to the creation");
        assert!(response.created && response.canceled == (response.watch_id == -1), "{response:?}");
        if response.canceled { Err(response.cancel_reason) } else { Ok(response.watch_id) }
    }

    /// The key of the next event, which comes alone.
    pub(crate) async fn event(&mut self) -> String {
        let response = self.next().await.expect("an event");
        let [event] = &response.events[..] else { panic!("not one event: {response:?}") };
        String::from_utf8_lossy(&event.kv.as_ref().unwrap().key).into_owned()
    }
}

/// Passes encoded messages on, so that one client serves every RPC.
struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> CallResult<()> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> CallResult<Option<Bytes>> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
