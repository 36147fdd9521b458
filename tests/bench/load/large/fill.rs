//! Writes objects as fast as the server takes them.

use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use metastore_messages::etcdserverpb::PutRequest;
use metastore_messages::etcdserverpb::compare::CompareResult;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::Value;
use tokio::time::sleep;

use super::objects::{Kind, NODE_OBJECTS, Values, created};
use crate::Failure;
use crate::closed_loop::{self, Client, Done};
use crate::keyspace::Keyspace;
use crate::options::Options;
use crate::wire::{Connection, Method, encode};
use crate::work::guarded_put;

/// A fill repeats what an overloaded server refuses, for about a minute.
const ATTEMPTS: usize = 600;
const RETRY: Duration = Duration::from_millis(100);

/// Creates the objects of the nodes from `--first-node` to `--nodes`, unless they exist.
pub(crate) async fn nodes(options: &Options) -> Result<Value, Failure> {
    let values = Rc::new(Kind::ALL.map(|kind| (kind, Values::new(kind.value_bytes()))));
    let method = Method::new(options, "/etcdserverpb.KV/Txn")?;
    let options = &Options { value_bytes: Kind::Node.value_bytes(), ..options.clone() };
    let clients = Connection::for_each_in_flight(options).await?.into_iter().map(|connection| {
        let method = method.clone();
        let values = Rc::clone(&values);
        NodeClient { connection, method, values, first: options.first_node * NODE_OBJECTS }
    });
    let total = options.nodes.saturating_sub(options.first_node) * NODE_OBJECTS;
    let report = closed_loop::run(clients.collect(), Some(total), options).await?;
    match report.get("first_error").and_then(Value::as_str) {
        Some(error) => Err(error.into()),
        None => Ok(report),
    }
}

struct NodeClient {
    connection: Connection,
    method: Method,
    values: Rc<[(Kind, Values); 4]>,
    first: u64,
}

impl Client for NodeClient {
    async fn call(&mut self, number: u64, rng: &mut SmallRng) -> Result<Done, Failure> {
        let (kind, object) = created(self.first + number);
        let values = self.values.iter().find(|(own, _)| *own == kind).ok_or("an unknown kind")?;
        let value = values.1.make(0, rng);
        let message = encode(&guarded_put(kind.key(object), value, CompareResult::Equal, 0));
        for _ in 1..ATTEMPTS {
            if let Ok(done) = timed(&self.connection, &self.method, message.clone()).await {
                return Ok(done);
            }
            sleep(RETRY).await;
        }
        timed(&self.connection, &self.method, message).await
    }
}

/// The operation `put`, or `fill` if there is a `--total`, with values that compress as objects do.
pub(crate) async fn puts(options: &Options) -> Result<Value, Failure> {
    let shared = Rc::new((Keyspace::new(options), Values::new(options.value_bytes)));
    let method = Method::new(options, "/etcdserverpb.KV/Put")?;
    let clients = Connection::for_each_in_flight(options).await?.into_iter().map(|connection| {
        let method = method.clone();
        let shared = Rc::clone(&shared);
        PutClient { connection, method, shared, keys: options.keys, is_fill: options.total > 0 }
    });
    closed_loop::run(clients.collect(), (options.total > 0).then_some(options.total), options).await
}

struct PutClient {
    connection: Connection,
    method: Method,
    shared: Rc<(Keyspace, Values)>,
    keys: u64,
    is_fill: bool,
}

impl Client for PutClient {
    async fn call(&mut self, number: u64, rng: &mut SmallRng) -> Result<Done, Failure> {
        let (keyspace, values) = &*self.shared;
        let number = if self.is_fill { number % self.keys } else { rng.random_range(0..self.keys) };
        let key = keyspace.key(number);
        let value = values.make(0, rng);
        let request = PutRequest { key, value, ..PutRequest::default() };
        timed(&self.connection, &self.method, encode(&request)).await
    }
}

async fn timed(connection: &Connection, method: &Method, message: Bytes) -> Result<Done, Failure> {
    let begin = Instant::now();
    let response_bytes = connection.call(method, message).await?.bytes();
    Ok(Done { latency: begin.elapsed(), response_bytes })
}
