//! Clients that put and get keys of their own beside the abuse. They notice what is lost or wrong,
//! what is refused without a reason, and how long each response took.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use metastore_tests::client::requests::{key, put};
use metastore_tests::client::{CallResult, Client, TIMEOUT, numbered};
use metastore_tests::eventually::pause;
use metastore_tests::member::{Core, START_LIMIT};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tonic::Status;

const CLIENTS: usize = 4;
const KEYS: usize = 50;
const VALUE_BYTES_MAX: usize = 2_000;
/// Refusals that have a reason: the disk is full, or (which counts as a long wait) it is very slow.
const EXCUSED: [&str; 2] = [NO_SPACE, "etcdserver: request timed out"];
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// All quiet clients.
pub(crate) struct Quiet {
    notes: Arc<Notes>,
    /// Each returns how many of its puts were acknowledged.
    clients: JoinSet<usize>,
}

#[derive(Default)]
struct Notes {
    /// Odd while core is not expected to answer, and another number whenever it serves again.
    life: AtomicUsize,
    is_over: AtomicBool,
    /// How long each response took.
    waits: Mutex<Vec<Duration>>,
    /// The first call to this core process that failed without a reason.
    failure: Mutex<Option<Status>>,
}

impl Quiet {
    pub(crate) fn start(core: &Core) -> Self {
        let notes = Arc::<Notes>::default();
        let client = |number| {
            let client = core.client();
            let notes = Arc::clone(&notes);
            let name = format!("quiet/{number}");
            QuietClient { client, notes, name, held: [Held::default(); KEYS], acknowledged: 0 }
        };
        let clients = (0..CLIENTS).map(|number| client(number).live()).collect();
        Self { notes, clients }
    }

    /// Core is about to be killed, or has ended: until [`Self::expect_responses`] a failure is
    /// none.
    pub(crate) fn expect_silence(&self) {
        self.notes.life.fetch_or(1, Ordering::SeqCst);
    }

    /// Core serves: what failed while it did not is forgotten.
    pub(crate) fn expect_responses(&self) {
        if self.notes.life.load(Ordering::SeqCst) % 2 == 1 {
            self.notes.failure.lock().take();
            self.notes.life.fetch_add(1, Ordering::SeqCst);
        }
    }

    pub(crate) fn failure(&self) -> Option<Status> {
        self.notes.failure.lock().clone()
    }

    /// The latencies since the previous call.
    pub(crate) fn take_waits(&self) -> Vec<Duration> {
        std::mem::take(&mut self.notes.waits.lock())
    }

    /// Panics if a client found something lost or wrong: then it has ended.
    pub(crate) fn assert_content(&mut self) {
        if let Some(ended) = self.clients.try_join_next() {
            ended.expect("a quiet client lost something");
        }
    }

    /// Lets each client look at all its keys once more. The number of acknowledged puts.
    pub(crate) async fn stop(self) -> usize {
        self.notes.is_over.store(true, Ordering::SeqCst);
        let acknowledged = tokio::time::timeout(START_LIMIT, self.clients.join_all()).await;
        acknowledged.expect("core answers").into_iter().sum()
    }
}

/// The numbers of a key's values; 0 is no value.
#[derive(Clone, Copy, Default)]
struct Held {
    acknowledged: usize,
    /// Of the last put that got no response, if that came later: it may have happened.
    tried: usize,
}

struct QuietClient {
    client: Client,
    notes: Arc<Notes>,
    name: String,
    held: [Held; KEYS],
    acknowledged: usize,
}

impl QuietClient {
    async fn live(mut self) -> usize {
        let mut is_sure = true;
        for number in 1.. {
            let is_over = self.notes.is_over.load(Ordering::SeqCst);
            if is_over || !is_sure {
                self.look_at_all().await;
            }
            if is_over {
                break;
            }
            is_sure = self.put(number).await && self.get(number * 7 % KEYS).await;
            pause().await;
        }
        self.acknowledged
    }

    /// Looks at every key, and again at all if core ends meanwhile.
    async fn look_at_all(&mut self) {
        let mut at = 0;
        while at < KEYS {
            at = if self.get(at).await { at + 1 } else { 0 };
            if at == 0 {
                pause().await;
            }
        }
    }

    /// Whether it is known if that happened.
    async fn put(&mut self, number: usize) -> bool {
        let at = number % KEYS;
        let request = put(numbered(&self.name, at), value(number));
        match self.ask(self.client.put(request)).await {
            Ok(_) => {
                self.held[at] = Held { acknowledged: number, tried: number };
                self.acknowledged += 1;
                true
            }
            Err(status) if status.message() == NO_SPACE => true,
            Err(_) => {
                self.held[at].tried = number;
                false
            }
        }
    }

    /// Whether there was a response. Panics if it is not what the key must hold.
    async fn get(&mut self, at: usize) -> bool {
        let Ok(range) = self.ask(self.client.range(key(numbered(&self.name, at)))).await else {
            return false;
        };
        let found = range.kvs.first().map_or(0, |kv| number(&kv.value));
        let Held { acknowledged, tried } = self.held[at];
        assert!(
            (acknowledged..=tried).contains(&found),
            "{}/{at} has value {found}: {acknowledged} was acknowledged, {tried} was tried last",
            self.name
        );
        self.held[at].acknowledged = found;
        true
    }

    /// Waits for a response, and notes how that went if core served all the time.
    async fn ask<T>(&self, call: impl Future<Output = CallResult<T>>) -> CallResult<T> {
        let life = || self.notes.life.load(Ordering::SeqCst);
        let life_before = life();
        let began = Instant::now();
        let result = tokio::time::timeout(TIMEOUT, call).await;
        let result = result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        if life_before % 2 == 0 && life_before == life() {
            self.notes.waits.lock().push(began.elapsed());
            if let Err(status) = &result
                && !EXCUSED.contains(&status.message())
            {
                self.notes.failure.lock().get_or_insert_with(|| status.clone());
            }
        }
        result
    }
}

/// The value of a number: its digits, behind as many zeros as make it longer or shorter than the
/// one before.
fn value(number: usize) -> Bytes {
    let width = 10 + number * 997 % VALUE_BYTES_MAX;
    format!("{number:0width$}").into()
}

/// The number whose value this is.
fn number(found: &Bytes) -> usize {
    let number = std::str::from_utf8(found).ok().and_then(|text| text.parse().ok());
    let number = number.expect("a quiet client's value is a number");
    assert_eq!(*found, value(number), "the value is damaged");
    number
}
