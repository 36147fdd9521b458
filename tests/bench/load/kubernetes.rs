//! What Kubernetes asks of its store, all at once: guarded updates, a watch on each resource, paged
//! lists and lease renewals.
//!
//! The updates run in a closed loop. Lists and renewals have a fixed pace, so that a faster server
//! does not get more of them.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use metastore_messages::etcdserverpb::compare::CompareResult;
use metastore_messages::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    RangeRequest, RangeResponse, TxnResponse, WatchResponse,
};
use prost::Message;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::closed_loop::{self, Client, Done};
use crate::keyspace::Keyspace;
use crate::measure::Latencies;
use crate::options::Options;
use crate::wire::{Connection, Method, encode};
use crate::work::{guarded_put, range_method};
use crate::{Failure, watch_stream};

/// This many neighbouring keys share a prefix, and stand for the objects of one resource.
const RESOURCE_KEYS: u64 = 1000;
/// The page size of Kubernetes' clients.
const PAGE_KEYS: i64 = 500;
const LIST_EVERY: Duration = Duration::from_millis(250);
/// An update has from this many bytes to `--value-bytes`.
const VALUE_BYTES_MIN: usize = 2000;
const LEASES: usize = 50;
const RENEW_EVERY: Duration = Duration::from_millis(100);
/// Between two checks whether the last events have come.
const POLL: Duration = Duration::from_millis(5);

/// What all tasks see; they share one thread.
struct Shared {
    options: Options,
    keyspace: Keyspace,
    begin: Instant,
    /// Updates whose events have not come. An event may come before its update's response.
    events_due: Cell<i64>,
    event_delays: RefCell<Latencies>,
    renewals: RefCell<Latencies>,
    lists: RefCell<Latencies>,
}

impl Shared {
    /// Records the time since `sent`, unless that was during the warm-up.
    fn record(&self, latencies: &RefCell<Latencies>, sent: Instant) {
        if sent >= self.begin + self.options.warmup {
            latencies.borrow_mut().add(sent.elapsed());
        }
    }

    fn range_of(&self, resource: u64) -> (Bytes, Bytes) {
        let first = resource * RESOURCE_KEYS;
        (self.keyspace.key(first), self.keyspace.key(first + RESOURCE_KEYS))
    }
}

/// The report is that of the updates, with the latencies of `events`, `renewals` and `lists`.
pub(crate) async fn run(options: &Options) -> Result<Value, Failure> {
    if !options.keys.is_multiple_of(RESOURCE_KEYS) || options.value_bytes < VALUE_BYTES_MIN {
        let wanted =
            format!("a multiple of {RESOURCE_KEYS}; value-bytes: at least {VALUE_BYTES_MIN}");
        return Err(format!("keys: {wanted}").into());
    }
    let (revision, objects) = list_objects(options).await?;
    let leases = grant_leases(options).await?;
    let shared = Rc::new(Shared {
        options: options.clone(),
        keyspace: Keyspace::new(options),
        begin: Instant::now(),
        events_due: Cell::new(0),
        event_delays: RefCell::default(),
        renewals: RefCell::default(),
        lists: RefCell::default(),
    });
    let mut others = JoinSet::new();
    let watching = Connection::open(options).await?;
    for resource in 0..options.keys / RESOURCE_KEYS {
        others.spawn_local(watch(Rc::clone(&shared), watching.clone(), resource, revision + 1));
    }
    others.spawn_local(list(Rc::clone(&shared)));
    others.spawn_local(renew(Rc::clone(&shared), leases));
    let mut report = tokio::select! {
        report = update(&shared, &objects) => report?,
        Some(ended) = others.join_next() => {
            let Err(failure) = ended?;
            return Err(failure);
        }
    };
    let figures = report.as_object_mut().ok_or("a report is an object")?;
    for (name, latencies) in
        [("events", &shared.event_delays), ("renewals", &shared.renewals), ("lists", &shared.lists)]
    {
        let mut own = Map::new();
        latencies.take().report(&mut own);
        figures.insert(name.into(), json!(own));
    }
    Ok(report)
}

/// A key and its mod revision.
type Object = (Bytes, i64);

/// The store's revision, and all objects.
async fn list_objects(options: &Options) -> Result<(i64, Vec<Object>), Failure> {
    let keyspace = Keyspace::new(options);
    let request = RangeRequest {
        key: keyspace.key(0),
        range_end: keyspace.key(options.keys),
        keys_only: true,
        ..RangeRequest::default()
    };
    let connection = Connection::open(options).await?;
    let listed: RangeResponse =
        connection.call(&range_method(options)?, encode(&request)).await?.decode()?;
    if u64::try_from(listed.kvs.len())? != options.keys || listed.kvs.len() < options.in_flight {
        return Err("keys: fill them first, and at least as many as in-flight".into());
    }
    let objects = listed.kvs.into_iter().map(|kv| (kv.key, kv.mod_revision)).collect();
    Ok((listed.header.unwrap_or_default().revision, objects))
}

async fn grant_leases(options: &Options) -> Result<Vec<i64>, Failure> {
    let connection = Connection::open(options).await?;
    let method = Method::new(options, "/etcdserverpb.Lease/LeaseGrant")?;
    let request = LeaseGrantRequest { ttl: i64::try_from(options.deadline.as_secs())? + 1, id: 0 };
    let mut leases = Vec::new();
    for _ in 0..LEASES {
        let granted = connection.call(&method, encode(&request)).await?;
        leases.push(granted.decode::<LeaseGrantResponse>()?.id);
    }
    Ok(leases)
}

/// Runs the updates, and waits for the event of each. The deadline of the run bounds that wait.
async fn update(shared: &Rc<Shared>, objects: &[Object]) -> Result<Value, Failure> {
    let options = &shared.options;
    let method = Method::new(options, "/etcdserverpb.KV/Txn")?;
    let updater = |(number, connection)| Updater {
        shared: Rc::clone(shared),
        connection,
        method: method.clone(),
        objects: objects.iter().skip(number).step_by(options.in_flight).cloned().collect(),
    };
    let connections = Connection::for_each_in_flight(options).await?;
    let updaters = connections.into_iter().enumerate().map(updater).collect();
    let report = closed_loop::run(updaters, None, options).await?;
    while shared.events_due.get() > 0 {
        sleep(POLL).await;
    }
    Ok(report)
}

/// Updates objects that no other client writes, so each guard must hold.
struct Updater {
    shared: Rc<Shared>,
    connection: Connection,
    method: Method,
    objects: Vec<Object>,
}

impl Client for Updater {
    async fn call(&mut self, _: u64, rng: &mut SmallRng) -> Result<Done, Failure> {
        let shared = &self.shared;
        let chosen = rng.random_range(0..self.objects.len());
        let (key, revision) = self.objects.get_mut(chosen).ok_or("no such object")?;
        let bytes = rng.random_range(VALUE_BYTES_MIN..=shared.options.value_bytes);
        let begin = Instant::now();
        // A value begins with the time of its update, from which the watch computes its delay.
        let stamp = u64::try_from((begin - shared.begin).as_micros())?.to_be_bytes();
        let value = [&stamp[..], &shared.keyspace.value(rng).slice(stamp.len()..bytes)].concat();
        let request = guarded_put(key.clone(), value.into(), CompareResult::Equal, *revision);
        let response = self.connection.call(&self.method, encode(&request)).await?;
        let latency = begin.elapsed();
        let outcome = response.decode::<TxnResponse>()?;
        if !outcome.succeeded {
            return Err("the guard of an update has failed".into());
        }
        *revision = outcome.header.unwrap_or_default().revision;
        shared.events_due.set(shared.events_due.get() + 1);
        Ok(Done { latency, response_bytes: response.bytes() })
    }
}

/// Watches a resource with previous values, as the API server's cache does.
async fn watch(
    shared: Rc<Shared>,
    connection: Connection,
    resource: u64,
    start_revision: i64,
) -> Result<Infallible, Failure> {
    let range = shared.range_of(resource);
    let (_requests, mut messages) =
        watch_stream::open(&connection, &shared.options, range, start_revision).await?;
    let take = |message: &[u8]| -> Result<(), Failure> {
        let response = WatchResponse::decode(message)?;
        if response.canceled {
            return Err(format!("a watch was cancelled: {}", response.cancel_reason).into());
        }
        for event in response.events {
            let (kv, _) = event.kv.zip(event.prev_kv).ok_or("an event lacks a value")?;
            let stamp = u64::from_be_bytes(*kv.value.first_chunk().ok_or("a value is cut short")?);
            shared.record(&shared.event_delays, shared.begin + Duration::from_micros(stamp));
            shared.events_due.set(shared.events_due.get() - 1);
        }
        Ok(())
    };
    while messages.next(take).await? {}
    Err("a watch stream ended".into())
}

/// Lists one resource after the other, each in pages at the revision of its first page.
async fn list(shared: Rc<Shared>) -> Result<Infallible, Failure> {
    let connection = Connection::open(&shared.options).await?;
    let method = range_method(&shared.options)?;
    let mut ticks = interval(LIST_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut resource = 0;
    loop {
        ticks.tick().await;
        resource = (resource + 1) % (shared.options.keys / RESOURCE_KEYS);
        let (key, range_end) = shared.range_of(resource);
        let mut request =
            RangeRequest { key, range_end, limit: PAGE_KEYS, ..RangeRequest::default() };
        let begin = Instant::now();
        let mut listed = 0;
        loop {
            let page: RangeResponse = connection.call(&method, encode(&request)).await?.decode()?;
            listed += u64::try_from(page.kvs.len())?;
            let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
            request.key = [&last.key[..], b"\0"].concat().into();
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
        }
        if listed != RESOURCE_KEYS {
            return Err(format!("a list has {listed} keys instead of {RESOURCE_KEYS}").into());
        }
        shared.record(&shared.lists, begin);
    }
}

/// Renews all leases on one stream, again and again.
async fn renew(shared: Rc<Shared>, leases: Vec<i64>) -> Result<Infallible, Failure> {
    let connection = Connection::open(&shared.options).await?;
    let method = Method::new(&shared.options, "/etcdserverpb.Lease/LeaseKeepAlive")?;
    let renewal = |id: &i64| encode(&LeaseKeepAliveRequest { id: *id });
    let first = renewal(leases.first().ok_or("no leases")?);
    let mut sent = Instant::now();
    let mut due = 1_usize;
    let (mut requests, mut messages) = connection.stream(&method, first).await?;
    let mut ticks = interval(RENEW_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        while due > 0 {
            let take = |message: &[u8]| -> Result<(), Failure> {
                if LeaseKeepAliveResponse::decode(message)?.ttl <= 0 {
                    return Err("a lease has expired".into());
                }
                due = due.checked_sub(1).ok_or("a response without a renewal")?;
                shared.record(&shared.renewals, sent);
                Ok(())
            };
            if !messages.next(take).await? {
                return Err("the stream of renewals ended".into());
            }
        }
        ticks.tick().await;
        sent = Instant::now();
        due = leases.len();
        for lease in &leases {
            requests.send_data(renewal(lease), false)?;
        }
    }
}
