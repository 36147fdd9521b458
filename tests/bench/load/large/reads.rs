//! Reads of single pods, and of their past updates.

use std::time::Instant;

use metastore_messages::etcdserverpb::RangeRequest;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::Value;

use super::fields::{field, mod_revision};
use super::objects::Kind;
use super::watchers;
use crate::closed_loop::{self, Client, Done};
use crate::measure::Stretch;
use crate::options::Options;
use crate::wire::{Connection, Method, encode};
use crate::work::range_method;
use crate::{Failure, watch_stream};

/// Gets random pods in a closed loop.
pub(crate) async fn gets(options: &Options) -> Result<Value, Failure> {
    let method = range_method(options)?;
    let pods = Kind::Pod.per_node() * options.nodes;
    let connections = Connection::for_each_in_flight(options).await?.into_iter();
    let clients =
        connections.map(|connection| GetClient { connection, method: method.clone(), pods });
    closed_loop::run(clients.collect(), None, options).await
}

struct GetClient {
    connection: Connection,
    method: Method,
    pods: u64,
}

impl Client for GetClient {
    async fn call(&mut self, _: u64, rng: &mut SmallRng) -> Result<Done, Failure> {
        let key = Kind::Pod.key(rng.random_range(0..self.pods));
        let request = encode(&RangeRequest { key, ..RangeRequest::default() });
        let begin = Instant::now();
        let response_bytes = self.connection.call(&self.method, request).await?.bytes();
        if response_bytes < Kind::Pod.value_bytes() {
            return Err("a pod is missing: run large-fill first".into());
        }
        Ok(Done { latency: begin.elapsed(), response_bytes })
    }
}

/// Watches the pods from `--revision` on, until `--events` updates have come with both values.
pub(crate) async fn catch_up(options: &Options) -> Result<Value, Failure> {
    let connection = Connection::open(options).await?;
    let stretch = Stretch::begin(options.pid);
    let (_requests, mut messages) =
        watch_stream::open(&connection, options, Kind::Pod.range(), options.revision).await?;
    let mut count = 0;
    let mut last_revision = 0;
    while count < options.events {
        let check = |response: &[u8]| {
            for update in watchers::updates(response)? {
                let revision = mod_revision(update.pair);
                if revision <= last_revision {
                    return Err("an event is repeated or out of order".into());
                }
                let has_value = |pair| field(pair, 5).bytes.len() == Kind::Pod.value_bytes();
                if !(has_value(update.pair) && has_value(update.previous)) {
                    return Err("an event lacks a value".into());
                }
                last_revision = revision;
                count += 1;
            }
            Ok(())
        };
        if !messages.next(check).await? {
            return Err("the server has ended the stream".into());
        }
    }
    Ok(stretch.report(count).into())
}
