//! Whether this member serves clients: its own linearizable reads complete (`read_probe.rs`), and
//! it accepts connections. `docs/operations/monitoring.md` describes the consequences.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The age of a read is counted in ticks, so that a pause of the whole process fails nothing.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// A shorter burst of connections is not reported.
const NOT_ACCEPTING_MIN: Duration = Duration::from_secs(2);
/// A listener that cannot accept says so more often than this.
const NOT_ACCEPTING_GAP: Duration = Duration::from_millis(500);
/// The warning about refused connections lasts for this time.
const REFUSAL_SHOWN: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Readiness {
    /// The greatest age of the last read. It allows for an election with a split vote.
    pub(super) timeout: Duration,
    /// For each serving thread, the ticks since its last read.
    ages: Mutex<Vec<Arc<AtomicU32>>>,
    /// Written with `ages` locked. Calls read it without the lock.
    is_stalled: AtomicBool,
    refuses_keep_alives: AtomicBool,
    ticked_at: Mutex<Instant>,
    overloaded_at: Mutex<Option<Instant>>,
    disks_stalled_at: Mutex<Option<Instant>>,
    renewer_seen_at: Mutex<Option<Instant>>,
    not_accepting: Mutex<Option<NotAccepting>>,
    last_refusal: Mutex<Option<(Instant, &'static str)>>,
}

#[derive(Debug)]
struct NotAccepting {
    reason: String,
    since: Instant,
    until: Instant,
}

impl Readiness {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self {
            timeout: Duration::from_secs(2) + 4 * election_timeout.max(Duration::from_secs(1)),
            ages: Mutex::default(),
            is_stalled: AtomicBool::new(false),
            refuses_keep_alives: AtomicBool::new(false),
            ticked_at: Mutex::new(Instant::now()),
            overloaded_at: Mutex::default(),
            disks_stalled_at: Mutex::default(),
            renewer_seen_at: Mutex::default(),
            not_accepting: Mutex::default(),
            last_refusal: Mutex::default(),
        }
    }

    /// Adds a serving thread, which calls the returned function after each read.
    pub(super) fn register(&self) -> impl Fn() {
        let age = Arc::<AtomicU32>::default();
        self.ages.lock().push(Arc::clone(&age));
        move || {
            let ages = self.ages.lock();
            age.store(0, Relaxed);
            self.decide(&ages);
        }
    }

    /// The main thread calls this at each [`TICK`].
    pub(super) fn tick(&self) {
        *self.ticked_at.lock() = Instant::now();
        let ages = self.ages.lock();
        ages.iter().for_each(|age| age.store(age.load(Relaxed).saturating_add(1), Relaxed));
        self.decide(&ages);
    }

    fn decide(&self, ages: &[Arc<AtomicU32>]) {
        let is_stalled = ages.iter().any(|age| TICK * age.load(Relaxed) >= self.timeout);
        self.is_stalled.store(is_stalled, Relaxed);
    }

    /// Whether a serving thread has completed no linearizable read within the timeout.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    /// Records that reads at the leader wait behind writes which it is applying.
    pub fn note_overload(&self) {
        *self.overloaded_at.lock() = Some(Instant::now());
    }

    pub fn is_leader_overloaded(&self) -> bool {
        self.overloaded_at.lock().is_some_and(|at| at.elapsed() < self.timeout)
    }

    /// Whether this member ends keep-alive streams, at least those that require a leader, unless it
    /// can pass their renewals on.
    pub fn refuses_keep_alives(&self) -> bool {
        self.refuses_keep_alives.load(Relaxed)
    }

    pub(super) fn set_refuses_keep_alives(&self, refuses: bool) {
        self.refuses_keep_alives.store(refuses, Relaxed);
    }

    /// Records that the leader or a standby's source served keep-alives `age` ago.
    pub fn note_renewer(&self, age: Duration) {
        *self.renewer_seen_at.lock() = Instant::now().checked_sub(age);
    }

    pub fn had_renewer(&self, within: Duration) -> bool {
        self.renewer_seen_at.lock().is_some_and(|at| at.elapsed() < within)
    }

    /// See `Voters::are_stalled` in `domain/src/cluster/disks.rs`.
    pub fn note_stalled_disks(&self) {
        *self.disks_stalled_at.lock() = Some(Instant::now());
    }

    /// Whether the cluster waits for its disks, or for the election after that. No other member
    /// would serve better, so this one keeps its watches and keep-alives.
    pub fn are_disks_stalled(&self) -> bool {
        self.disks_stalled_at.lock().is_some_and(|at| at.elapsed() < self.timeout)
    }

    /// A listener calls this repeatedly while it cannot accept connections.
    pub fn note_not_accepting(&self, reason: String) {
        let mut noted = self.not_accepting.lock();
        let until = Instant::now();
        let since = match noted.take() {
            Some(earlier) if earlier.until.elapsed() < NOT_ACCEPTING_GAP => earlier.since,
            _ => until,
        };
        *noted = Some(NotAccepting { reason, since, until });
    }

    /// Records that a connection was refused at the limit. That does not make the member unready.
    pub fn note_refusal(&self, reason: &'static str) {
        *self.last_refusal.lock() = Some((Instant::now(), reason));
    }

    /// A warning if a connection was recently refused.
    pub fn refusal_warning(&self) -> Option<&'static str> {
        let last_refusal = self.last_refusal.lock();
        let (refused_at, reason) = (*last_refusal)?;
        (refused_at.elapsed() < REFUSAL_SHOWN).then_some(reason)
    }

    /// Why new clients cannot connect.
    pub fn accept_failure(&self) -> Option<String> {
        if self.ticked_at.lock().elapsed() > self.timeout {
            return Some("new clients are not accepted: core's main thread is blocked".to_owned());
        }
        let noted = self.not_accepting.lock();
        let NotAccepting { reason, since, until } = noted.as_ref()?;
        let lasts = until.elapsed() < NOT_ACCEPTING_GAP && since.elapsed() >= NOT_ACCEPTING_MIN;
        lasts.then(|| format!("new clients are not accepted: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_serving_thread_without_a_read_stalls_the_member_until_its_next_read() {
        let readiness = Readiness::new(Duration::from_secs(1));
        let working = readiness.register();
        let blocked = readiness.register();
        let stalls = |_: &u32| {
            readiness.tick();
            working();
            readiness.is_stalled()
        };
        assert_eq!((1..100).find(stalls).map(|ticks| TICK * ticks), Some(Duration::from_secs(6)));
        blocked();
        assert!(!readiness.is_stalled());
    }
}
