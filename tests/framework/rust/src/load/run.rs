//! Starts the clients, and stops them when all that they have seen is checked.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::checkers::reads::Seen;
use crate::client::Access;
use crate::client::requests::{delete, everything, key, put};
use crate::cluster::LIMIT;
use crate::eventually::eventually;
use crate::model::convert;
use metastore_messages::etcdserverpb as pb;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::impatient::Impatient;
use super::leases::lease;
use super::locks::contend;
use super::mix::{Mix, Request, Write};
use super::renewals::Renewer;
use super::session::{Session, TIMEOUT, in_time};
use super::shared::{NEVER, Shared};
use super::watches::{Watcher, watch};

/// Clients that read and write.
const CLIENTS: usize = 6;
/// The same under overlapping faults, where clients pause between calls and are often distant.
const CHAOTIC_CLIENTS: usize = 16;
/// Two, so that events still arrive while one watch is at a paused member.
const WATCHES: usize = 2;
/// Requests at one member, then a client takes the next one.
const REQUESTS: usize = 200;
/// Revisions that a compaction leaves before the first one that a watch lacks.
const KEPT: i64 = 1000;
/// Clients that contend for the lock.
const CONTENDERS: usize = 3;
/// Between two bursts of an impatient client.
const BURST_INTERVAL: Duration = Duration::from_secs(2);

pub struct Load {
    shared: Arc<Shared>,
    /// They return when the load is over.
    clients: Vec<JoinHandle<()>>,
    /// They never return.
    streams: Vec<JoinHandle<()>>,
    watches: usize,
    renewers: Vec<Arc<Renewer>>,
    impatient: Option<Impatient>,
    /// The numbers of ended leases and of held locks after the last [`Self::settle`].
    settled: [u64; 2],
}

/// The clients for faults that overlap.
pub struct Chaos {
    pub access: Access,
    /// The longest silence of a watch, and the TTL of the renewed leases.
    pub limit: Duration,
    /// The leases that one stream renews at each site; at least 10.
    pub leases: usize,
    pub has_impatient_clients: bool,
}

/// What the clients have seen.
pub struct Totals {
    pub written: u64,
    pub read: u64,
    pub events: u64,
    /// The longest time between two acknowledged commands of one client.
    pub longest_pause: Duration,
}

impl Load {
    /// Starts clients of a store that has no keys yet, and that no other client writes to.
    pub fn start(urls: Vec<String>, rng: &mut StdRng) -> Self {
        Self::start_with_source(&urls, &[], rng)
    }

    /// The same for a standby that forwards. The clients also use the members of its source.
    pub fn start_with_source(members: &[String], source: &[String], rng: &mut StdRng) -> Self {
        Self::start_on(Shared::new(members, source), rng)
    }

    /// All kinds of clients, for faults that overlap. `sites` has the URLs of a cluster, and
    /// perhaps those of its standby.
    pub fn start_chaotic(sites: &[Vec<String>], chaos: Chaos, rng: &mut StdRng) -> Self {
        let Chaos { access, limit, leases, has_impatient_clients } = chaos;
        let mut load = Self::start_on(Shared::new(&sites.concat(), &[]).chaotic(access), rng);
        let shared = Arc::clone(&load.shared);
        load.watch(Watcher::Stopping, 0);
        (0..shared.members).for_each(|index| load.watch(Watcher::Staying(limit), index));
        for index in 0..CONTENDERS {
            let rng = StdRng::seed_from_u64(rng.random());
            load.clients.push(tokio::spawn(contend(Arc::clone(&shared), 2 * index, rng)));
        }
        let mut first = 0;
        for site in sites {
            let renewer = Renewer::new(&shared, first..first + site.len(), leases, limit);
            load.streams.push(tokio::spawn(Arc::clone(&renewer).run()));
            load.renewers.push(renewer);
            first += site.len();
        }
        let firsts: Vec<_> = sites.iter().map(|site| site[0].clone()).collect();
        load.impatient = has_impatient_clients
            .then(|| Impatient::start_as(&shared.access, &firsts, BURST_INTERVAL));
        load
    }

    fn start_on(shared: Shared, rng: &mut StdRng) -> Self {
        let shared = Arc::new(shared);
        let mut chance = || StdRng::seed_from_u64(rng.random());
        let working = |index| tokio::spawn(work(Arc::clone(&shared), index, chance()));
        let count = if shared.is_chaotic { CHAOTIC_CLIENTS } else { CLIENTS };
        let mut clients: Vec<_> = (0..count).map(working).collect();
        clients.push(tokio::spawn(lease(Arc::clone(&shared), chance())));
        let mut load = Self {
            shared,
            clients,
            streams: Vec::new(),
            watches: 0,
            renewers: Vec::new(),
            impatient: None,
            settled: [0; 2],
        };
        (0..WATCHES).for_each(|index| load.watch(Watcher::Moving, index));
        load
    }

    fn watch(&mut self, watcher: Watcher, index: usize) {
        let number = self.shared.history().watches();
        self.streams.push(tokio::spawn(watch(Arc::clone(&self.shared), number, watcher, index)));
        self.watches += 1;
    }

    /// The clock of the findings.
    pub fn now_ms(&self) -> i64 {
        self.shared.now_ms()
    }

    /// Whether a failed write at the member at `index` can be applied after its usual bound.
    pub fn allow_late_writes(&self, index: usize, is_allowed: bool) {
        self.shared.delays_writes[index].set(is_allowed, self.now_ms());
    }

    /// Whether a watch at the member at `index` can stay open without advancing.
    pub fn allow_silent_watches(&self, index: usize, is_allowed: bool) {
        self.shared.holds_watches[index].set(is_allowed, self.now_ms());
    }

    /// Whether the member at `index` serves a write and a read of a new client, each within
    /// `timeout`. If a disk is full, the write is a delete.
    pub async fn serves(&self, index: usize, timeout: Duration, is_full: bool) -> bool {
        let mut session = Session::new(&self.shared, index);
        session.timeout = timeout;
        let value = rand::random::<u64>().to_string();
        let write =
            if is_full { Write::Delete(delete("new")) } else { Write::Put(put("new", value)) };
        session.write(write).await && session.read(key("new")).await.is_some()
    }

    /// All faults have ended. Waits until all leases are renewed, and until a lease has ended and
    /// the lock was held since the last call. From now on, no renewed lease may be lost.
    pub async fn settle(&mut self) {
        let since_ms = self.now_ms();
        self.shared.renews_since_ms.store(since_ms, Ordering::SeqCst);
        let what = "a lease ends, the lock is granted, and all leases are renewed";
        self.settled = eventually(what, 2 * LIMIT, async || {
            self.assert_no_finding().await;
            let counters = [&self.shared.ended_leases, &self.shared.held_locks];
            let counts = counters.map(|it| it.load(Ordering::SeqCst));
            let has_renewed = |it: &Arc<Renewer>| it.round_ms.load(Ordering::SeqCst) >= since_ms;
            let has_advanced = counts.iter().zip(self.settled).all(|(now, before)| *now > before);
            (has_advanced && self.renewers.iter().all(has_renewed)).then_some(counts)
        })
        .await;
    }

    /// A fault begins that can keep a member from renewing leases.
    pub fn disturb(&self) {
        self.shared.renews_since_ms.store(NEVER, Ordering::SeqCst);
    }

    /// The revisions whose keys the history knows.
    pub fn known_revisions(&self) -> RangeInclusive<i64> {
        let history = self.shared.history();
        history.oldest().max(1)..=history.newest()
    }

    /// Panics unless `response` contains all keys that the store had at `revision`.
    pub fn assert_restored(&self, revision: i64, response: pb::RangeResponse) {
        let seen = Seen { revision, query: convert::range(everything()), found: response.into() };
        let verdict = self.shared.history().reads(0, seen);
        self.shared.assert_ok_at("a restored backup", verdict);
    }

    /// A client that moves to another member no longer chooses one of the source.
    pub fn leave_source(&self) {
        self.shared.used.store(self.shared.members, Ordering::SeqCst);
    }

    /// All commands that are acknowledged by now.
    pub fn written(&self) -> u64 {
        self.shared.written.load(Ordering::SeqCst)
    }

    /// Waits until the watches have delivered all that clients have seen by now. Panics if a client
    /// has seen something wrong.
    pub async fn check(&mut self) {
        let newest = self.shared.history().newest();
        eventually("the watches have all events", LIMIT, async || {
            self.assert_no_finding().await;
            self.shared.history().check_watched(newest).ok()
        })
        .await;
    }

    /// Panics if a client has seen something wrong.
    pub async fn assert_no_finding(&mut self) {
        for task in self.clients.iter_mut().chain(&mut self.streams) {
            if task.is_finished() {
                task.await.expect("no client has a complaint");
            }
        }
    }

    /// The revision up to which no watch needs the history any more.
    pub fn compactable(&self) -> Option<i64> {
        let next = (0..self.watches).map(|watch| self.shared.history().next_of(watch)).min()?;
        Some(next - KEPT).filter(|revision| *revision > 0)
    }

    /// Compacts that history: a member that has lost its data must copy all the history in time.
    pub async fn compact(&self) {
        let Some(revision) = self.compactable() else { return };
        let mut session = Session::new(&self.shared, 0);
        let Some(client) = session.client().await else { return };
        let request = pb::CompactionRequest { revision, physical: false };
        if let Err(status) = in_time(client.compact(request)).await {
            session.failed(&status).await;
        }
    }

    /// Stops the clients, compares the keys of every member, and waits until all is checked.
    pub async fn stop(mut self) -> Totals {
        self.shared.is_over.store(true, Ordering::SeqCst);
        self.impatient = None;
        for client in std::mem::take(&mut self.clients) {
            client.await.expect("no client has a complaint");
        }
        for index in 0..self.shared.members {
            eventually("the member answers", LIMIT, async || {
                Session::new(&self.shared, index).read(everything()).await
            })
            .await;
        }
        self.check().await;
        for stream in self.streams {
            stream.abort();
            // It may have found something in its last events.
            assert!(stream.await.is_err_and(|end| end.is_cancelled()), "no stream has a complaint");
        }
        let Shared { written, read, events, longest_pause_ms, .. } = &*self.shared;
        let [written, read, events, longest_pause_ms] =
            [written, read, events, longest_pause_ms].map(|number| number.load(Ordering::SeqCst));
        Totals { written, read, events, longest_pause: Duration::from_millis(longest_pause_ms) }
    }
}

async fn work(shared: Arc<Shared>, index: usize, mut rng: StdRng) {
    let large_share = if shared.is_chaotic { 0.005 } else { 0.0 };
    let mut mix = Mix::new(index, large_share, StdRng::seed_from_u64(rng.random()));
    let mut session = Session::new(&shared, index);
    let mut since = Instant::now();
    for number in 1.. {
        if shared.is_over() {
            return;
        }
        if shared.is_chaotic {
            // The members of two sites need the CPU time, and some calls are cancelled.
            sleep(Duration::from_millis(rng.random_range(0..40))).await;
            let short = Duration::from_millis(rng.random_range(0..40));
            session.timeout = if rng.random_bool(0.02) { short } else { TIMEOUT };
        }
        match mix.request() {
            Request::Read(request) => {
                if let Some(found) = session.read(request.clone()).await {
                    mix.learn(request, &found, session.header.revision);
                }
            }
            Request::Write(request) => {
                if session.write(request).await {
                    let pause_ms = u64::try_from(since.elapsed().as_millis()).unwrap();
                    shared.longest_pause_ms.fetch_max(pause_ms, Ordering::SeqCst);
                    since = Instant::now();
                }
            }
        }
        if number % REQUESTS == 0 {
            session.move_on();
        }
    }
}
