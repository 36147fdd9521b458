//! Puts at a fixed rate, and when a watch at a standby receives them.
//!
//! A put's latency counts from the time at which it was due. Its lag counts from its response.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use metastore_messages::etcdserverpb::{PutRequest, PutResponse, WatchResponse};
use prost::Message;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Failure;
use crate::keyspace::Keyspace;
use crate::measure::Latencies;
use crate::options::Options;
use crate::watching::create;
use crate::wire::{Connection, Method, encode};

const POLL: Duration = Duration::from_millis(10);
/// A standby has caught up when its lag stays within this for a `--window`.
const LAG_MAX: Duration = Duration::from_millis(200);
/// How long the events of the last puts may take. One that is later counts as arriving then.
const LAST_EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// All times count from the start of the run.
struct Put {
    due: Duration,
    acknowledged: Duration,
}

/// What all tasks see; they share one thread.
struct Run {
    options: Options,
    keyspace: Keyspace,
    method: Method,
    start: Instant,
    issued: Cell<u32>,
    is_over: Cell<bool>,
    /// By revision.
    puts: RefCell<BTreeMap<i64, Put>>,
    /// When the watch reached a revision, and with it all earlier ones.
    arrivals: RefCell<BTreeMap<i64, Duration>>,
    errors: Cell<u64>,
    first_error: RefCell<Option<String>>,
}

/// Puts for `--seconds`, with their lag if there is a `--standby`.
pub(crate) async fn run(options: &Options) -> Result<Value, Failure> {
    let (run, writers) = Run::start(options).await?;
    let measured = options.warmup..options.warmup + options.measured;
    let writing = async {
        sleep_until(run.start + measured.end).await;
        run.stop(writers).await;
    };
    let Some(standby) = options.standby else {
        writing.await;
        return Ok(run.report(&measured).into());
    };
    let receiving = async {
        writing.await;
        timeout(LAST_EVENT_TIMEOUT, run.wait_for_last_event()).await.is_ok()
    };
    let has_all_events = run.while_watching(standby, receiving).await?;
    let mut report = run.report(&measured);
    report.insert("lag".into(), run.lag_report(&measured).into());
    report.insert("has_all_events".into(), json!(has_all_events));
    Ok(report.into())
}

/// Puts until the `--standby`, which the caller starts at the end of `--warmup`, has caught up, or
/// for `--seconds`.
pub(crate) async fn catch_up(options: &Options) -> Result<Value, Failure> {
    let standby = options.standby.ok_or("catch-up needs --standby")?;
    let (run, writers) = Run::start(options).await?;
    sleep_until(run.start + options.warmup).await;
    let limit = options.warmup + options.measured;
    let caught_up = run.while_watching(standby, run.wait_until_caught_up(limit)).await?;
    run.stop(writers).await;
    let mut report = run.report(&(options.warmup..caught_up.unwrap_or(limit)));
    report.insert("has_caught_up".into(), json!(caught_up.is_some()));
    Ok(report.into())
}

impl Run {
    async fn start(options: &Options) -> Result<(Rc<Self>, JoinSet<()>), Failure> {
        let connections = Connection::for_each_in_flight(options).await?;
        let run = Rc::new(Self {
            options: options.clone(),
            keyspace: Keyspace::new(options),
            method: Method::new(options, "/etcdserverpb.KV/Put")?,
            start: Instant::now(),
            issued: Cell::new(0),
            is_over: Cell::new(false),
            puts: RefCell::default(),
            arrivals: RefCell::default(),
            errors: Cell::new(0),
            first_error: RefCell::default(),
        });
        let mut writers = JoinSet::new();
        for (seed, connection) in (options.seed << 32..).zip(connections) {
            writers.spawn_local(Rc::clone(&run).write(connection, seed));
        }
        Ok((run, writers))
    }

    async fn stop(&self, mut writers: JoinSet<()>) {
        self.is_over.set(true);
        while writers.join_next().await.is_some() {}
    }

    async fn write(self: Rc<Self>, connection: Connection, seed: u64) {
        let mut rng = SmallRng::seed_from_u64(seed);
        loop {
            let number = self.issued.replace(self.issued.get() + 1);
            let rate = self.options.rate.map_or(1, NonZeroU32::get);
            let due = Duration::from_secs(number.into()) / rate;
            sleep_until(self.start + due).await;
            if self.is_over.get() {
                return;
            }
            match self.put(&connection, &mut rng).await {
                Ok(revision) => {
                    let put = Put { due, acknowledged: self.start.elapsed() };
                    self.puts.borrow_mut().insert(revision, put);
                }
                Err(error) => {
                    self.errors.set(self.errors.get() + 1);
                    self.first_error.borrow_mut().get_or_insert_with(|| error.to_string());
                }
            }
        }
    }

    async fn put(&self, connection: &Connection, rng: &mut SmallRng) -> Result<i64, Failure> {
        let key = self.keyspace.key(rng.random_range(0..self.options.keys));
        let request = PutRequest { key, value: self.keyspace.value(rng), ..PutRequest::default() };
        let response: PutResponse =
            connection.call(&self.method, encode(&request)).await?.decode()?;
        Ok(response.header.ok_or("a put has no revision")?.revision)
    }

    /// Waits for a standby that starts. A watch that ends after it was created is a failure.
    async fn while_watching<T>(
        &self,
        standby: SocketAddr,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let options = Options { endpoint: standby, ..self.options.clone() };
        let watching = async {
            loop {
                let ended = self.watch(&options).await.err();
                if !self.arrivals.borrow().is_empty() {
                    return ended.unwrap_or_else(|| "the watch's stream ended".into());
                }
                sleep(POLL).await;
            }
        };
        tokio::select! {
            outcome = work => Ok(outcome),
            failure = watching => Err(failure),
        }
    }

    async fn watch(&self, options: &Options) -> Result<(), Failure> {
        let method = Method::new(options, "/etcdserverpb.Watch/Watch")?;
        let everything = create(self.keyspace.key(0), self.keyspace.end(), 0);
        let connection = Connection::open(options).await?;
        let (_requests, mut messages) = connection.stream(&method, everything).await?;
        while messages.next(|message| self.receive(message)).await? {}
        Ok(())
    }

    fn receive(&self, message: &[u8]) -> Result<(), Failure> {
        let response = WatchResponse::decode(message)?;
        if response.canceled {
            return Err(format!("the watch was cancelled: {}", response.cancel_reason).into());
        }
        let created = response.header.filter(|_| response.created).map(|header| header.revision);
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        if let Some(revision) = last.map(|kv| kv.mod_revision).or(created) {
            self.arrivals.borrow_mut().insert(revision, self.start.elapsed());
        }
        Ok(())
    }

    /// When the oldest put that the watch lacks was acknowledged.
    fn behind_since(&self) -> Option<Duration> {
        let reached = self.arrivals.borrow().last_key_value().map_or(0, |(revision, _)| *revision);
        self.puts.borrow().range(reached + 1..).next().map(|(_, put)| put.acknowledged)
    }

    async fn wait_for_last_event(&self) {
        while self.behind_since().is_some() {
            sleep(POLL).await;
        }
    }

    /// The beginning of the first window with a small lag, unless that is after `limit`.
    async fn wait_until_caught_up(&self, limit: Duration) -> Option<Duration> {
        let mut last_late = self.start.elapsed();
        while last_late < limit {
            sleep(POLL).await;
            let now = self.start.elapsed();
            if self.behind_since().is_some_and(|since| now > since + LAG_MAX) {
                last_late = now;
            } else if now >= last_late + self.options.window {
                return Some(last_late);
            }
        }
        None
    }

    /// The latencies of the puts that were acknowledged in `measured`, and their rate.
    fn report(&self, measured: &Range<Duration>) -> Map<String, Value> {
        let mut latencies = Latencies::default();
        let mut count = 0_u32;
        for put in self.puts.borrow().values().filter(|put| measured.contains(&put.acknowledged)) {
            latencies.add(put.acknowledged.saturating_sub(put.due));
            count += 1;
        }
        let seconds = measured.end.saturating_sub(measured.start).as_secs_f64();
        let mut report = Map::new();
        latencies.report(&mut report);
        report.insert("ops".into(), json!(count));
        report.insert("seconds".into(), json!(seconds));
        report.insert("ops_per_s".into(), json!(f64::from(count) / seconds));
        report.insert("errors".into(), json!(self.errors.get()));
        report.insert("first_error".into(), json!(self.first_error.take()));
        report
    }

    /// An event that comes before its put's response has no lag.
    fn lag_report(&self, measured: &Range<Duration>) -> Map<String, Value> {
        let arrivals = self.arrivals.borrow();
        let now = self.start.elapsed();
        let mut lags = Latencies::default();
        for (revision, put) in self.puts.borrow().iter() {
            if measured.contains(&put.acknowledged) {
                let arrival = arrivals.range(revision..).next().map_or(now, |(_, time)| *time);
                lags.add(arrival.saturating_sub(put.acknowledged));
            }
        }
        let mut report = Map::new();
        lags.report(&mut report);
        report
    }
}
