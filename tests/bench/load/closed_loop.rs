//! Calls in a closed loop: each of `in-flight` workers sends its next request when it has its
//! response. With `--rate`, it also waits until that request is due.

use std::cell::{Cell, RefCell};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::Failure;
use crate::measure::{Latencies, Stretch};
use crate::options::Options;

/// The pause after an error, so that a dead server does not get millions of requests.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(5);

/// The calls of one worker.
pub(crate) trait Client {
    /// Makes the `number`-th call of the load.
    async fn call(&mut self, number: u64, rng: &mut SmallRng) -> Result<Done, Failure>;
}

/// A call that has succeeded.
pub(crate) struct Done {
    pub(crate) latency: Duration,
    pub(crate) response_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Warmup,
    Measured,
    Over,
}

/// What all workers see; they share one thread.
struct Shared {
    /// The number of requests after which the load ends; `None`: it ends by time.
    total: Option<u64>,
    rate: Option<NonZeroU32>,
    begin: Instant,
    phase: Cell<Phase>,
    issued: Cell<u64>,
    done: Cell<u64>,
    response_bytes: Cell<usize>,
    errors: Cell<u64>,
    first_error: RefCell<Option<String>>,
    latencies: RefCell<Latencies>,
}

/// Runs a worker for each client: for `total` calls, or else for the time that the options name.
pub(crate) async fn run(
    clients: Vec<impl Client + 'static>,
    total: Option<u64>,
    options: &Options,
) -> Result<Value, Failure> {
    let shared = Rc::new(Shared {
        total,
        rate: options.rate,
        begin: Instant::now(),
        phase: Cell::new(Phase::Warmup),
        issued: Cell::new(0),
        done: Cell::new(0),
        response_bytes: Cell::new(0),
        errors: Cell::new(0),
        first_error: RefCell::default(),
        latencies: RefCell::default(),
    });
    let mut workers = JoinSet::new();
    for (seed, client) in (options.seed << 32..).zip(clients) {
        workers.spawn_local(work(seed, client, Rc::clone(&shared)));
    }

    if total.is_none() {
        sleep(options.warmup).await;
    }
    let stretch = Stretch::begin(options.pid);
    shared.phase.set(Phase::Measured);
    if total.is_none() {
        sleep(options.measured).await;
    } else {
        while workers.join_next().await.is_some() {}
    }
    shared.phase.set(Phase::Over);
    let done = shared.done.get();
    let mut report = stretch.report(done);
    // Their last responses do not count; the deadline of the whole run bounds the wait.
    while workers.join_next().await.is_some() {}
    shared.latencies.take().report(&mut report);
    let mean = shared.response_bytes.get() / usize::try_from(done.max(1))?;
    report.insert("answer_bytes".into(), json!(mean));
    report.insert("errors".into(), json!(shared.errors.get()));
    report.insert("first_error".into(), json!(shared.first_error.take()));
    Ok(report.into())
}

async fn work(seed: u64, mut client: impl Client, shared: Rc<Shared>) {
    let mut rng = SmallRng::seed_from_u64(seed);
    while shared.phase.get() != Phase::Over {
        let number = shared.issued.get();
        if shared.total.is_some_and(|total| number >= total) {
            return;
        }
        shared.issued.set(number + 1);
        if let Some(rate) = shared.rate {
            let due = shared.begin + Duration::from_secs(number) / rate.get();
            if due > Instant::now() {
                sleep_until(due).await;
            }
        }
        match client.call(number, &mut rng).await {
            Ok(Done { latency, response_bytes }) if shared.phase.get() == Phase::Measured => {
                shared.done.set(shared.done.get() + 1);
                shared.response_bytes.set(shared.response_bytes.get() + response_bytes);
                shared.latencies.borrow_mut().add(latency);
            }
            Ok(_) => {}
            Err(error) => {
                shared.errors.set(shared.errors.get() + 1);
                shared.first_error.borrow_mut().get_or_insert_with(|| error.to_string());
                sleep(PAUSE_AFTER_ERROR).await;
            }
        }
    }
}
