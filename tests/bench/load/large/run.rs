//! A run: writes in an open loop, with watchers, compactions and lists beside them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use metastore_messages::etcdserverpb::CompactionRequest;
use serde_json::{Map, Value, json};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, sleep_until, timeout_at};

use super::lists::List;
use super::objects::Kind;
use super::tally::Tally;
use super::watchers::Watcher;
use super::writes::Resource;
use crate::Failure;
use crate::measure::{Stretch, cpu_seconds, rss_mib};
use crate::options::Options;
use crate::wire::{Method, encode};
use crate::work::range_method;

/// While this many writes wait for their responses, a further write fails without being sent.
const BACKLOG: usize = 20_000;
/// After the last write is due, responses and events have this long to arrive.
const DRAIN: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);
const WATCHERS: u64 = 2;

/// What all tasks see; they share one thread.
struct Run {
    options: Options,
    begin: Instant,
    tally: RefCell<Tally>,
    backlog: Cell<usize>,
    /// Of the latest write.
    revision: Cell<i64>,
}

pub(crate) async fn run(options: &Options) -> Result<Value, Failure> {
    let mut resources = Vec::new();
    for kind in Kind::ALL {
        resources.push(Rc::new(Resource::open(kind, options).await?));
    }
    let pods = resources.iter().find(|resource| resource.kind == Kind::Pod).ok_or("no pods")?;
    let stretch = Stretch::begin(options.pid);
    let run = Rc::new(Run {
        options: options.clone(),
        begin: Instant::now(),
        tally: Tally::new(options).into(),
        backlog: Cell::new(0),
        revision: pods.start_revision.into(),
    });
    // The tasks end with this function.
    let mut tasks = JoinSet::new();
    let mut watchers = Vec::new();
    for resource in resources.iter().filter(|resource| resource.kind != Kind::Event) {
        for server in 0..WATCHERS {
            let watcher = Rc::new(Watcher::new(resource.revisions.borrow().clone()));
            watchers.push((Rc::clone(&watcher), resource));
            tasks.spawn_local(Rc::clone(&run).watch(watcher, Rc::clone(resource), server));
        }
    }
    tasks.spawn_local(Rc::clone(&run).compact(Rc::clone(pods)));
    tasks.spawn_local(Rc::clone(&run).list(Rc::clone(pods)));
    tasks.spawn_local(Rc::clone(&run).sample());

    let cpu_before = run.server_cpu();
    let is_complete = run.send(&resources).await;
    let seconds = stretch.elapsed().as_secs_f64();
    let mut report = stretch.report(run.tally.borrow().written);
    report.insert("server_cores".into(), json!((run.server_cpu() - cpu_before) / seconds));
    report.insert("gave_up".into(), json!(!is_complete));
    if is_complete {
        run.drain(&watchers).await;
    }
    run.tally.take().report(&mut report);
    Ok(report.into())
}

impl Run {
    /// Sends each write when it is due; false if the run was given up.
    async fn send(self: &Rc<Self>, resources: &[Rc<Resource>]) -> bool {
        let measured = self.options.measured;
        let planned = resources.iter().map(|each| each.schedule.due_before(measured)).sum();
        let mut sent = vec![0; resources.len()];
        loop {
            let now = self.begin.elapsed().min(measured);
            let mut next = measured;
            for (resource, sent) in resources.iter().zip(&mut sent) {
                let due = resource.schedule.due_before(now);
                for index in *sent..due {
                    if self.backlog.get() < BACKLOG {
                        self.backlog.update(|backlog| backlog + 1);
                        spawn_local(Rc::clone(self).write(Rc::clone(resource), index));
                    } else {
                        self.fail("write", &"not sent, because the backlog is full".into());
                    }
                }
                *sent = due;
                next = next.min(resource.schedule.due(due));
            }
            if now == measured || self.tally.borrow().is_hopeless(planned) {
                return now == measured;
            }
            sleep_until((self.begin + next).into()).await;
        }
    }

    async fn write(self: Rc<Self>, resource: Rc<Resource>, index: u64) {
        let due = resource.schedule.due(index);
        let stamp = u64::try_from(due.as_nanos()).unwrap_or(u64::MAX);
        let outcome = resource.write(index, stamp).await;
        self.backlog.update(|backlog| backlog - 1);
        self.tally.borrow_mut().add(resource.kind, due, self.begin.elapsed().saturating_sub(due));
        match outcome {
            Ok(written) => {
                self.revision.update(|revision| revision.max(written.revision));
                let mut tally = self.tally.borrow_mut();
                tally.written += 1;
                tally.bytes_put += written.bytes;
                tally.conflicts += written.conflicts;
            }
            Err(failure) => self.fail(resource.kind.name(), &failure),
        }
    }

    async fn watch(self: Rc<Self>, watcher: Rc<Watcher>, resource: Rc<Resource>, server: u64) {
        let note_lag = |stamp| {
            let lag = self.begin.elapsed().saturating_sub(Duration::from_nanos(stamp));
            self.tally.borrow_mut().watch_lag.add(lag);
        };
        if let Err(failure) = watcher.watch(&resource, server, note_lag).await {
            self.fail("watch", &failure);
        }
    }

    /// Compactions and lists begin after a quarter of `--interval`, so that short runs have them.
    fn rounds(&self) -> impl Iterator<Item = Duration> {
        let Options { interval, measured, .. } = self.options;
        (0..).map(move |round| interval / 4 + interval * round).take_while(move |at| *at < measured)
    }

    /// Compacts to the revision of the round before, as Kubernetes does.
    async fn compact(self: Rc<Self>, pods: Rc<Resource>) {
        let link = pods.link(WATCHERS);
        let mut revision = pods.start_revision;
        for at in self.rounds() {
            sleep_until((self.begin + at).into()).await;
            let request = encode(&CompactionRequest { revision, physical: false });
            revision = self.revision.get();
            let begin = Instant::now();
            let outcome = async {
                let method = Method::new(&link.options, "/etcdserverpb.KV/Compact")?;
                link.connection.call(&method, request).await
            };
            if let Err(failure) = outcome.await {
                self.fail("compaction", &failure);
            }
            let seconds = begin.elapsed().as_secs_f64();
            let compaction = json!({ "at_s": at.as_secs_f64(), "seconds": seconds });
            self.tally.borrow_mut().compactions.push(compaction);
        }
    }

    /// Lists the pods on a connection that also has writes and a watch. A list is cut off when the
    /// writes end, because its rest would not be under load.
    async fn list(self: Rc<Self>, pods: Rc<Resource>) {
        let link = pods.link(0);
        let end = self.begin + self.options.measured;
        for at in self.rounds().take_while(|_| Instant::now() < end) {
            sleep_until((self.begin + at).into()).await;
            let at = self.begin.elapsed();
            let mut list = List::new(Kind::Pod, false);
            let reading =
                async { list.read(&link.connection, &range_method(&link.options)?, |_| ()).await };
            self.tally.borrow_mut().is_listing = true;
            let outcome = timeout_at(end.into(), reading).await;
            self.tally.borrow_mut().is_listing = false;
            let mut report = list.report();
            report.insert("at_s".into(), json!(at.as_secs_f64()));
            report.insert("cut_off".into(), json!(outcome.is_err()));
            if let Ok(Err(failure)) = outcome {
                self.fail("list", &failure);
                report.insert("error".into(), json!(failure.to_string()));
            }
            self.tally.borrow_mut().lists.push(report.into());
        }
    }

    /// Notes the cores of all members, and the memory of the largest, for each window.
    async fn sample(self: Rc<Self>) {
        let window = self.options.window;
        let mut before = self.server_cpu();
        for ordinal in 1..=u32::MAX {
            sleep_until((self.begin + window * ordinal).into()).await;
            let cpu = self.server_cpu();
            let mut usage = Map::new();
            let rss = self.pids().filter_map(rss_mib).reduce(f64::max);
            usage.insert("server_cores".into(), json!((cpu - before) / window.as_secs_f64()));
            usage.insert("rss_mb".into(), json!(rss));
            self.tally.borrow_mut().usage.push(usage);
            before = cpu;
        }
    }

    /// Waits for the last responses and events.
    async fn drain(&self, watchers: &[(Rc<Watcher>, &Rc<Resource>)]) {
        let is_behind = |(watcher, resource): &(Rc<Watcher>, &Rc<Resource>)| {
            !watcher.has_seen(&resource.revisions.borrow())
        };
        let end = Instant::now() + DRAIN;
        sleep(POLL).await;
        while Instant::now() < end && (self.backlog.get() > 0 || watchers.iter().any(is_behind)) {
            sleep(POLL).await;
        }
        for _ in 0..self.backlog.get() {
            self.fail("write", &"no response".into());
        }
        for _ in watchers.iter().filter(|watcher| is_behind(watcher)) {
            self.fail("watch", &"the last events are missing".into());
        }
    }

    fn fail(&self, what: &str, failure: &Failure) {
        self.tally.borrow_mut().fail(format!("{what}: {failure}"));
    }

    fn pids(&self) -> impl Iterator<Item = u32> {
        self.options.pid.into_iter().chain(self.options.other_pids.iter().copied())
    }

    fn server_cpu(&self) -> f64 {
        self.pids().map(cpu_seconds).sum()
    }
}
