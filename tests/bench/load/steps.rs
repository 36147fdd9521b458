//! Single calls: those that prepare a measurement, and those that take long.

use std::cell::Cell;
use std::time::{Duration, Instant};

use metastore_messages::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, DeleteRangeResponse, HashKvRequest,
    HashKvResponse, PutRequest, RangeRequest, RangeResponse,
};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::Failure;
use crate::keyspace::Keyspace;
use crate::measure::{Latencies, Stretch};
use crate::options::Options;
use crate::wire::{Connection, Method, encode};
use crate::work::range_method;

/// Between two attempts to reach a server that starts.
const RETRY: Duration = Duration::from_millis(2);

/// The store's revision.
pub(crate) async fn revision(options: &Options) -> Result<Value, Failure> {
    let header = read(options).await?.header.unwrap_or_default();
    Ok(json!({ "revision": header.revision }))
}

/// HashKV at `--revision`, and how long it took.
pub(crate) async fn checksum(options: &Options) -> Result<Value, Failure> {
    let connection = Connection::open(options).await?;
    let method = Method::new(options, "/etcdserverpb.Maintenance/HashKV")?;
    let request = HashKvRequest { revision: options.revision };
    let stretch = Stretch::begin(options.pid);
    let response: HashKvResponse = connection.call(&method, encode(&request)).await?.decode()?;
    let mut report = stretch.report(1);
    report.insert("hash".into(), json!(response.hash));
    report.insert("revision".into(), json!(response.hash_revision));
    Ok(report.into())
}

/// Compacts up to `--revision`, and how long the server took to say yes.
pub(crate) async fn compact(options: &Options) -> Result<Value, Failure> {
    let connection = Connection::open(options).await?;
    let method = Method::new(options, "/etcdserverpb.KV/Compact")?;
    let request = CompactionRequest { revision: options.revision, physical: options.physical };
    let stretch = Stretch::begin(options.pid);
    connection.call(&method, encode(&request)).await?;
    Ok(stretch.report(1).into())
}

pub(crate) async fn defragment(options: &Options) -> Result<Value, Failure> {
    let connection = Connection::open(options).await?;
    let method = Method::new(options, "/etcdserverpb.Maintenance/Defragment")?;
    let stretch = Stretch::begin(options.pid);
    connection.call(&method, encode(&DefragmentRequest::default())).await?;
    Ok(stretch.report(1).into())
}

/// Deletes the first `--keys` keys at once, and how long that took.
pub(crate) async fn delete(options: &Options) -> Result<Value, Failure> {
    let connection = Connection::open(options).await?;
    let method = Method::new(options, "/etcdserverpb.KV/DeleteRange")?;
    let keyspace = Keyspace::new(options);
    let request = DeleteRangeRequest {
        key: keyspace.key(0),
        range_end: keyspace.key(options.keys),
        ..DeleteRangeRequest::default()
    };
    let stretch = Stretch::begin(options.pid);
    let response = connection.call(&method, encode(&request)).await?;
    let report = stretch.report(1);
    let deleted = response.decode::<DeleteRangeResponse>()?.deleted;
    if u64::try_from(deleted)? != options.keys {
        return Err(format!("deleted {deleted} keys instead of {}", options.keys).into());
    }
    Ok(report.into())
}

/// `delete`, while another client puts one key again and again. A delete that fails may still be
/// applied, so the puts end with one that is sent after the delete's response and succeeds.
pub(crate) async fn delete_beside_puts(options: &Options) -> Result<Value, Failure> {
    let connection = Connection::open(options).await?;
    let method = Method::new(options, "/etcdserverpb.KV/Put")?;
    let put = encode(&PutRequest { key: Keyspace::new(options).end(), ..PutRequest::default() });
    let has_response = Cell::new(false);
    let stretch = Stretch::begin(options.pid);
    let deleting = async {
        let outcome = delete(options).await;
        has_response.set(true);
        (outcome.err().map(|failure| failure.to_string()), stretch.elapsed())
    };
    let putting = async {
        let mut waits = Latencies::default();
        loop {
            let begin = Instant::now();
            let is_last = has_response.get();
            while connection.call(&method, put.clone()).await.is_err() {
                sleep(RETRY).await;
            }
            waits.add(begin.elapsed());
            if is_last {
                return waits;
            }
        }
    };
    let ((error, took), waits) = tokio::join!(deleting, putting);
    let mut report = stretch.report(1);
    waits.report(&mut report);
    report.insert("delete_s".into(), json!(took.as_secs_f64()));
    report.insert("errors".into(), json!(u8::from(error.is_some())));
    report.insert("first_error".into(), json!(error));
    Ok(report.into())
}

/// Waits until the server answers a linearizable read.
pub(crate) async fn first_read(options: &Options) -> Result<Value, Failure> {
    let stretch = Stretch::begin(options.pid);
    while read(options).await.is_err() {
        sleep(RETRY).await;
    }
    Ok(stretch.report(1).into())
}

async fn read(options: &Options) -> Result<RangeResponse, Failure> {
    let connection = Connection::open(options).await?;
    let request = RangeRequest { key: Keyspace::new(options).key(0), ..RangeRequest::default() };
    let method = range_method(options)?;
    connection.call(&method, encode(&request)).await?.decode()
}
