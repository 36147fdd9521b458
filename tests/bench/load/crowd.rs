//! Many clients that list everything at once, and read slowly.

use std::time::Duration;

use bytes::Bytes;
use metastore_messages::etcdserverpb::RangeRequest;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Failure;
use crate::keyspace::Keyspace;
use crate::measure::Stretch;
use crate::options::Options;
use crate::wire::{Connection, Method, encode};
use crate::work::range_method;

/// What each client reads in a second.
const BYTES_PER_SECOND: f64 = 4e6;

/// Each of `--connections` clients asks for all keys once. Reports how many got all of them.
pub(crate) async fn run(options: &Options) -> Result<Value, Failure> {
    let keyspace = Keyspace::new(options);
    let request = RangeRequest {
        key: keyspace.key(0),
        range_end: keyspace.key(options.keys),
        ..RangeRequest::default()
    };
    let method = range_method(options)?;
    let message = encode(&request);
    let all_bytes = usize::try_from(options.keys)? * options.value_bytes;
    let stretch = Stretch::begin(options.pid);
    let mut clients = JoinSet::new();
    for _ in 0..options.connections {
        let options = options.clone();
        let method = method.clone();
        let message = message.clone();
        clients.spawn_local(async move { list(&options, &method, message).await });
    }
    let mut whole = 0;
    let mut errors = 0;
    let mut first_error = None;
    while let Some(response) = clients.join_next().await {
        match response? {
            Ok(bytes) if bytes > all_bytes => whole += 1,
            Ok(bytes) => return Err(format!("a response has only {bytes} bytes").into()),
            Err(error) => {
                errors += 1;
                first_error.get_or_insert(error.to_string());
            }
        }
    }
    let mut report = stretch.report(whole);
    report.insert("errors".into(), json!(errors));
    report.insert("first_error".into(), json!(first_error));
    Ok(report.into())
}

/// The length of the response.
async fn list(options: &Options, method: &Method, message: Bytes) -> Result<usize, Failure> {
    let connection = Connection::open(options).await?;
    let mut bytes = 0;
    let slowly = async |chunk: Bytes| {
        bytes += chunk.len();
        #[expect(clippy::cast_precision_loss, reason = "a chunk is short")]
        sleep(Duration::from_secs_f64(chunk.len() as f64 / BYTES_PER_SECOND)).await;
    };
    connection.receive(method, message, slowly).await?;
    Ok(bytes)
}
