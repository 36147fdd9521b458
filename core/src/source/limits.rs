//! Finds out the source's limits, alarms and v2 keys with ordinary client requests, before a
//! standby takes over from it. Nothing here changes the source. If a request fails, the thing that
//! it looks for counts as absent.

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use metastore_messages::etcdserverpb as pb;
use pb::kv_client::KvClient;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::Service;

use super::client::{ANY_KEY, SourceClient, TIMEOUT};
use super::raw;
use crate::rpc::connect;

/// A limit is found by sending a request with more than a given number of bytes or operations.
/// Numbers above these two bounds are not tried.
const PROBE_BYTES_MAX: usize = 32 << 20;
const PROBE_OPERATIONS_MAX: usize = 1 << 16;
/// An HTTP response is read up to this size. etcd's metrics take a quarter of a MiB.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// A serializable Range of any chosen size. The source ignores the unknown field `padding`.
#[derive(Clone, prost::Message)]
struct PaddedRange {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bool, tag = "7")]
    serializable: bool,
    #[prost(bytes = "vec", tag = "1000")]
    padding: Vec<u8>,
}

/// What the source reports of its space.
#[derive(Debug)]
pub struct Space {
    /// The source has the alarm NOSPACE.
    pub is_full: bool,
    /// This is negative if the source has no quota, and `None` if the quota cannot be seen.
    pub quota_bytes: Option<i64>,
}

impl SourceClient {
    pub async fn space(&self) -> Space {
        let status = self.status().await.unwrap_or_default();
        let is_full = status.errors.iter().any(|error| error.contains("NOSPACE"));
        if status.db_size_quota != 0 {
            return Space { is_full, quota_bytes: Some(status.db_size_quota) };
        }
        // Before etcd 3.6, the quota is reported only as a metric.
        let page = self.fetch_page("/metrics").await.map(Response::into_body).unwrap_or_default();
        let quota =
            page.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "));
        let quota_bytes = quota.and_then(|text| text.parse::<f64>().ok()).map(|bytes| bytes as i64);
        Space { is_full, quota_bytes }
    }

    /// Whether the source accepts a message that is longer than `bytes`.
    pub async fn accepts_more_bytes(&self, bytes: usize) -> bool {
        if bytes > PROBE_BYTES_MAX {
            return false;
        }
        let padded = PaddedRange { key: ANY_KEY, serializable: true, padding: vec![0; bytes] };
        // The generated client cannot send an unknown field, so the request is sent as raw bytes.
        let send = async |channel, request: tonic::Request<Bytes>| {
            let (metadata, _extensions, framed) = request.into_parts();
            let mut body = raw::send(channel, "/etcdserverpb.KV/Range", metadata, framed).await?;
            raw::next(&mut body).await.map(tonic::Response::new)
        };
        matches!(self.call(TIMEOUT, raw::framed(&padded), send).await, Ok(Some(_response)))
    }

    /// Whether the source accepts a transaction with more than this number of operations.
    pub async fn accepts_more_operations(&self, operations: usize) -> bool {
        if operations > PROBE_OPERATIONS_MAX {
            return false;
        }
        let compare = vec![pb::Compare { key: ANY_KEY, ..Default::default() }; operations + 1];
        let send = async |channel, request| KvClient::new(channel).txn(request).await;
        self.call(TIMEOUT, pb::TxnRequest { compare, ..Default::default() }, send).await.is_ok()
    }

    /// Whether the source serves the v2 API, and either lists keys there or refuses the list
    /// without a login.
    pub async fn may_have_v2_keys(&self) -> bool {
        self.fetch_page("/v2/keys/").await.is_some_and(|page| match page.status() {
            StatusCode::OK => page.body().contains("\"nodes\":"),
            other => other == StatusCode::UNAUTHORIZED && page.body().contains("\"errorCode\":"),
        })
    }

    /// Fetches `path` with an HTTP GET. Returns `None` after any failure or a timeout.
    async fn fetch_page(&self, path: &'static str) -> Option<Response<String>> {
        let reading = async {
            // Dropping this set ends the task that drives an HTTP/1 connection.
            let mut tasks = JoinSet::new();
            let (head, mut body) = self.send_get(path, &mut tasks).await?.into_parts();
            let mut text = Vec::new();
            while text.len() < PAGE_BYTES_MAX
                && let Some(frame) = body.frame().await
            {
                text.extend(frame.ok()?.into_data().unwrap_or_default());
            }
            Some(Response::from_parts(head, String::from_utf8_lossy(&text).into_owned()))
        };
        timeout(TIMEOUT, reading).await.ok()?
    }

    /// Sends the GET request. Without TLS, etcd treats all HTTP/2 as gRPC, so the request then uses
    /// a separate HTTP/1 connection, whose task is added to `tasks`.
    async fn send_get(
        &self,
        path: &'static str,
        tasks: &mut JoinSet<()>,
    ) -> Option<Response<Body>> {
        if self.url.starts_with("https://") {
            let mut channel = self.channel.clone();
            std::future::poll_fn(|context| channel.poll_ready(context)).await.ok()?;
            return channel.call(Request::get(path).body(Body::empty()).ok()?).await.ok();
        }
        let socket = connect::open(&self.url.parse::<Uri>().ok()?, None).await.ok()?;
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(socket));
        let (mut sender, connection) = handshake.await.ok()?;
        tasks.spawn(async move { drop(connection.await) });
        let request = Request::get(path).header(HOST, connect::authority(&self.url));
        let response = sender.send_request(request.body(Empty::<Bytes>::new()).ok()?).await;
        Some(response.ok()?.map(Body::new))
    }
}
