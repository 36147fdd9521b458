//! Tracks whether this member can serve clients: whether its own linearizable reads complete
//! (`read_probe.rs`), and whether it accepts connections. `docs/operations/probes.md` describes
//! the consequences.
//!
//! It also records what is known about the cluster during a stall: whether the leader is
//! overloaded, whether disks hang, and whether leases can still be renewed. `dismissal.rs` decides
//! whether this member then ends the streams of its clients.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The age of a read is counted in ticks of this length instead of by the clock, so that a pause of
/// the whole process does not make the member unready.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// A listener's failure to accept connections is reported only after it has lasted this long, so
/// that a short burst of connections is ignored.
const NOT_ACCEPTING_MIN: Duration = Duration::from_secs(2);
/// A listener repeats its report while it cannot accept connections. If no report has arrived for
/// this long, the failure counts as ended.
const NOT_ACCEPTING_GAP: Duration = Duration::from_millis(500);
/// The warning about refused connections lasts for this time.
const REFUSAL_SHOWN: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Readiness {
    /// The member is stalled if a serving thread has completed no read for this long. The time is
    /// enough for an election with a split vote.
    pub(super) timeout: Duration,
    /// For each serving thread, the ticks since its last read.
    read_ages: Mutex<Vec<Arc<AtomicU32>>>,
    /// Written only while `read_ages` is locked. Calls read it without the lock.
    is_stalled: AtomicBool,
    refuses_keep_alives: AtomicBool,
    /// When the main thread last called [`Self::tick`].
    ticked_at: Mutex<Instant>,
    /// When reads at the leader last waited behind writes.
    leader_overloaded_at: Mutex<Option<Instant>>,
    /// When the cluster was last found to be stalled by its disks.
    disks_stalled_at: Mutex<Option<Instant>>,
    /// When the leader or a standby's source last served keep-alives.
    keep_alives_served_at: Mutex<Option<Instant>>,
    not_accepting: Mutex<Option<NotAccepting>>,
    last_refusal: Mutex<Option<Refusal>>,
}

/// A listener's uninterrupted failure to accept connections.
#[derive(Debug)]
struct NotAccepting {
    reason: String,
    first_report_at: Instant,
    last_report_at: Instant,
}

/// A connection that was refused because of the connection limit.
#[derive(Debug, Clone, Copy)]
struct Refusal {
    at: Instant,
    reason: &'static str,
}

impl Readiness {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self {
            timeout: Duration::from_secs(2) + 4 * election_timeout.max(Duration::from_secs(1)),
            read_ages: Mutex::default(),
            is_stalled: AtomicBool::new(false),
            refuses_keep_alives: AtomicBool::new(false),
            ticked_at: Mutex::new(Instant::now()),
            leader_overloaded_at: Mutex::default(),
            disks_stalled_at: Mutex::default(),
            keep_alives_served_at: Mutex::default(),
            not_accepting: Mutex::default(),
            last_refusal: Mutex::default(),
        }
    }

    /// Adds a serving thread, which calls the returned function after each read.
    pub(super) fn register(&self) -> impl Fn() {
        let age = Arc::<AtomicU32>::default();
        self.read_ages.lock().push(Arc::clone(&age));
        move || {
            let read_ages = self.read_ages.lock();
            age.store(0, Relaxed);
            self.update_is_stalled(&read_ages);
        }
    }

    /// The main thread calls this at each [`TICK`].
    pub(super) fn tick(&self) {
        *self.ticked_at.lock() = Instant::now();
        let read_ages = self.read_ages.lock();
        // The load and the store need not be one atomic step, because every writer holds the lock.
        for age in read_ages.iter() {
            age.store(age.load(Relaxed).saturating_add(1), Relaxed);
        }
        self.update_is_stalled(&read_ages);
    }

    fn update_is_stalled(&self, read_ages: &[Arc<AtomicU32>]) {
        let is_stalled = read_ages.iter().any(|age| TICK * age.load(Relaxed) >= self.timeout);
        self.is_stalled.store(is_stalled, Relaxed);
    }

    /// Whether a serving thread has completed no linearizable read within the timeout.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    /// Records that reads at the leader wait behind writes which it is applying.
    pub fn note_overload(&self) {
        *self.leader_overloaded_at.lock() = Some(Instant::now());
    }

    pub fn is_leader_overloaded(&self) -> bool {
        self.leader_overloaded_at.lock().is_some_and(|at| at.elapsed() < self.timeout)
    }

    /// Whether this member currently ends the keep-alive streams that require a leader, so that
    /// their clients renew their leases at another member. This is reported to the other members.
    pub fn refuses_keep_alives(&self) -> bool {
        self.refuses_keep_alives.load(Relaxed)
    }

    pub(super) fn set_refuses_keep_alives(&self, refuses: bool) {
        self.refuses_keep_alives.store(refuses, Relaxed);
    }

    /// Records that the leader or a standby's source served keep-alives `age` ago.
    pub fn note_keep_alives_served(&self, age: Duration) {
        *self.keep_alives_served_at.lock() = Instant::now().checked_sub(age);
    }

    /// Whether the leader or a standby's source has served keep-alives within this time.
    pub fn were_keep_alives_served(&self, within: Duration) -> bool {
        self.keep_alives_served_at.lock().is_some_and(|at| at.elapsed() < within)
    }

    /// Records that the whole cluster is stalled: a majority of the voters responds, but cannot
    /// serve because disks hang.
    pub fn note_stalled_disks(&self) {
        *self.disks_stalled_at.lock() = Some(Instant::now());
    }

    /// Whether the cluster is waiting for its disks, or for the election that follows such a stall.
    /// No other member would serve better, so this member keeps its watch and keep-alive streams.
    pub fn is_cluster_waiting_for_disks(&self) -> bool {
        self.disks_stalled_at.lock().is_some_and(|at| at.elapsed() < self.timeout)
    }

    /// A listener calls this repeatedly while it cannot accept connections.
    pub fn note_not_accepting(&self, reason: String) {
        let mut noted = self.not_accepting.lock();
        let now = Instant::now();
        let first_report_at = match noted.take() {
            Some(earlier) if earlier.last_report_at.elapsed() < NOT_ACCEPTING_GAP => {
                earlier.first_report_at
            }
            _ => now,
        };
        *noted = Some(NotAccepting { reason, first_report_at, last_report_at: now });
    }

    /// Records that a connection was refused because of the connection limit. That does not make
    /// the member unready.
    pub fn note_refusal(&self, reason: &'static str) {
        *self.last_refusal.lock() = Some(Refusal { at: Instant::now(), reason });
    }

    /// A warning if a connection was recently refused.
    pub fn refusal_warning(&self) -> Option<&'static str> {
        let last_refusal = self.last_refusal.lock();
        let Refusal { at, reason } = (*last_refusal)?;
        (at.elapsed() < REFUSAL_SHOWN).then_some(reason)
    }

    /// The reason why new clients cannot connect, or `None` if they can.
    pub fn accept_failure(&self) -> Option<String> {
        if self.ticked_at.lock().elapsed() > self.timeout {
            return Some("new clients are not accepted: core's main thread is blocked".to_owned());
        }
        let noted = self.not_accepting.lock();
        let NotAccepting { reason, first_report_at, last_report_at } = noted.as_ref()?;
        let lasts = last_report_at.elapsed() < NOT_ACCEPTING_GAP
            && first_report_at.elapsed() >= NOT_ACCEPTING_MIN;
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
