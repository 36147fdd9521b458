//! The memory budget of callers without a user, while auth is on
//! (docs/design/requests.md#callers-without-a-user).
//!
//! A connection is charged until one of its calls names a valid user. Its charge is the most that
//! it has held at any time, because the libraries for HTTP and TLS do not shrink their buffers.
//!
//! A full budget evicts connections instead of refusing new ones: every user begins as an
//! unauthenticated caller, and must still be able to log in. `ledger.rs` sums up the charges, and
//! chooses the connections to evict.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::eviction::Eviction;
use super::ledger::{Entry, Ledger, PLAIN_BYTES, Rank, TLS_BYTES};
use super::memory::Share;
use super::names::Address;

/// The budget of all clients is 64 MiB, or a sixteenth of the memory limit if that is more.
const BYTES_MIN: usize = 64 << 20;
const MEMORY_LIMIT_DIVISOR: usize = 16;
/// The most bytes that the unauthenticated calls of one connection may hold. Further calls are
/// refused, even if other calls on the connection have a user.
const CALL_BYTES_MAX: usize = 16 << 20;
const EVICTED: &str = "connections without a user exceed their budget, so this one was closed";

pub struct UnauthenticatedBudget {
    /// Whether auth is on.
    is_enforced: Box<dyn Fn() -> bool + Send + Sync>,
    /// Connections are numbered in the order of their arrival.
    next_number: AtomicU64,
    ledger: Mutex<Ledger>,
}

impl fmt::Debug for UnauthenticatedBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnauthenticatedBudget").finish_non_exhaustive()
    }
}

impl UnauthenticatedBudget {
    /// `memory_limit` is the memory limit of the process in bytes, or 0 if it has none. `memory`
    /// must be an empty share of the kind `Unauthenticated`.
    pub fn new(
        memory_limit: usize,
        memory: Share,
        is_enforced: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        let bytes_max = BYTES_MIN.max(memory_limit / MEMORY_LIMIT_DIVISOR);
        let is_enforced = Box::new(is_enforced);
        let ledger = Mutex::new(Ledger::new(memory, bytes_max));
        Arc::new(Self { is_enforced, next_number: AtomicU64::new(0), ledger })
    }

    /// Limits unauthenticated connections to three quarters of `accepted_max`, the number of
    /// connections that the member accepts. The rest is reserved for users.
    pub fn limit_connections(&self, accepted_max: usize) {
        self.ledger.lock().connections_max = accepted_max / 4 * 3;
    }

    /// Charges a new connection, and evicts others if the budget is full.
    pub fn connect(self: &Arc<Self>, address: Address, has_tls: bool) -> Arc<ConnectionMemory> {
        let connection = ConnectionMemory {
            budget: Arc::clone(self),
            address,
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
            idle_bytes: if has_tls { TLS_BYTES } else { PLAIN_BYTES },
            call_bytes: AtomicUsize::new(0),
            buffer_bytes: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
            has_user: AtomicBool::new(false),
            eviction: Arc::default(),
        };
        if connection.is_limited() {
            // It holds nothing yet beyond its idle charge.
            connection.update_ledger(0);
        }
        Arc::new(connection)
    }
}

/// The memory that one connection holds without a user.
#[derive(Debug)]
pub struct ConnectionMemory {
    budget: Arc<UnauthenticatedBudget>,
    address: Address,
    number: u64,
    idle_bytes: usize,
    /// The sum of its [`Charge`]s.
    call_bytes: AtomicUsize,
    /// The most that the HTTP library has buffered.
    buffer_bytes: AtomicUsize,
    /// The highest sum of the two fields above. It changes only while the ledger is locked.
    peak: AtomicUsize,
    has_user: AtomicBool,
    eviction: Arc<Eviction>,
}

impl ConnectionMemory {
    /// Whether the connection counts against the budget.
    pub fn is_limited(&self) -> bool {
        !self.has_user.load(Ordering::Relaxed) && (self.budget.is_enforced)()
    }

    /// Records that a valid user has called, which removes the connection from this budget
    /// permanently.
    pub fn note_user(&self) {
        if !self.has_user.load(Ordering::Relaxed) {
            let mut ledger = self.budget.ledger.lock();
            self.has_user.store(true, Ordering::Relaxed);
            ledger.remove(self.address, self.rank());
        }
    }

    /// Records that the HTTP library may hold this many bytes for the connection.
    pub fn note_buffers(&self, bytes: usize) {
        if bytes > self.buffer_bytes.load(Ordering::Relaxed) && self.is_limited() {
            self.buffer_bytes.store(bytes, Ordering::Relaxed);
            self.raise_peak();
        }
    }

    /// Creates an empty charge for a call on this connection.
    pub fn charge(self: &Arc<Self>) -> Charge {
        Charge { connection: Arc::clone(self), bytes: AtomicUsize::new(0) }
    }

    pub fn is_evicted(&self) -> bool {
        self.eviction.has_begun()
    }

    /// Closes the connection because of another limit.
    pub fn evict(&self, reason: &'static str) {
        self.eviction.begin(reason);
    }

    /// Waits until the connection has to be closed, and returns the reason.
    pub async fn evicted(&self) -> &'static str {
        self.eviction.wait().await
    }

    fn raise_peak(&self) {
        let held =
            self.call_bytes.load(Ordering::Relaxed) + self.buffer_bytes.load(Ordering::Relaxed);
        if held > self.peak.load(Ordering::Relaxed) && self.is_limited() {
            self.update_ledger(held);
        }
    }

    /// Raises the charge of this connection to `held`, and evicts until all limits hold again.
    fn update_ledger(&self, held: usize) {
        let mut ledger = self.budget.ledger.lock();
        if self.is_evicted() || self.has_user.load(Ordering::Relaxed) {
            return;
        }
        // The rank is the key of the entry and depends on the peak. The entry is therefore removed
        // under its old rank, and inserted under its new one.
        ledger.remove(self.address, self.rank());
        let peak = self.peak.fetch_max(held, Ordering::Relaxed).max(held);
        let entry = Entry { bytes: self.idle_bytes + peak, eviction: Arc::clone(&self.eviction) };
        ledger.insert(self.address, self.rank(), entry);
        while let Some(Entry { eviction, .. }) = ledger.take_victim(self.address) {
            eviction.begin(EVICTED);
        }
    }

    fn rank(&self) -> Rank {
        Rank::new(self.peak.load(Ordering::Relaxed), self.number)
    }
}

impl Drop for ConnectionMemory {
    fn drop(&mut self) {
        self.budget.ledger.lock().remove(self.address, self.rank());
    }
}

/// The bytes that an unauthenticated call holds until this is dropped.
#[derive(Debug)]
pub struct Charge {
    pub connection: Arc<ConnectionMemory>,
    bytes: AtomicUsize,
}

impl Charge {
    /// Adds bytes if they fit into [`CALL_BYTES_MAX`]. Returns `false` if the call has to be
    /// refused, because they do not fit or the connection has been evicted.
    pub fn try_add(&self, bytes: usize) -> bool {
        let fits = self.connection.call_bytes.load(Ordering::Relaxed) + bytes <= CALL_BYTES_MAX;
        if fits {
            self.add(bytes);
        }
        fits && !self.connection.is_evicted()
    }

    /// Adds bytes regardless of [`CALL_BYTES_MAX`], because they are in memory already.
    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.connection.call_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.connection.raise_peak();
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.connection.call_bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::api::limits::ledger::CLIENT_BYTES_MAX;
    use crate::api::limits::{Budget, MemoryKind};

    fn memory() -> Share {
        Budget::new(1 << 30).common_share(MemoryKind::Unauthenticated)
    }

    const LOGIN_BYTES: usize = 10 << 10;

    fn connect(budget: &Arc<UnauthenticatedBudget>, host: usize) -> Arc<ConnectionMemory> {
        budget.connect(IpAddr::V4(Ipv4Addr::from_bits(host as u32)).into(), false)
    }

    fn evicted(connections: &[Arc<ConnectionMemory>]) -> Vec<usize> {
        (0..connections.len()).filter(|at| connections[*at].is_evicted()).collect()
    }

    #[test]
    fn a_large_connection_is_evicted_before_an_older_login_of_its_client() {
        let budget = UnauthenticatedBudget::new(0, memory(), || true);
        let all = [(); 3].map(|()| connect(&budget, 1));
        let login = all[0].charge();
        assert!(login.try_add(LOGIN_BYTES) && all[1].charge().try_add(CALL_BYTES_MAX));
        assert!(!all[2].charge().try_add(CALL_BYTES_MAX + 1) && evicted(&all).is_empty());
        assert!(all[2].charge().try_add(CALL_BYTES_MAX - 1));
        assert_eq!(evicted(&all), [1]);
        assert!(!all[1].charge().try_add(1));
    }

    #[test]
    fn among_small_connections_of_one_or_of_many_clients_the_oldest_are_evicted() {
        for (bytes, step) in [(CLIENT_BYTES_MAX, 0), (BYTES_MIN, 1)] {
            let budget = UnauthenticatedBudget::new(0, memory(), || true);
            let hosts = (0..=bytes / PLAIN_BYTES).map(|number| number * step);
            let all: Vec<_> = hosts.map(|host| connect(&budget, host)).collect();
            assert!(all.last().unwrap().charge().try_add(LOGIN_BYTES));
            assert_eq!(evicted(&all), [0, 1]);
        }
    }

    #[test]
    fn the_client_with_most_connections_loses_one_and_a_user_loses_none() {
        let budget = UnauthenticatedBudget::new(0, memory(), || true);
        budget.limit_connections(8);
        let mut all = vec![connect(&budget, 1), connect(&budget, 2)];
        all[1].note_user();
        all.extend((0..6).map(|_| connect(&budget, 2)));
        assert_eq!(evicted(&all), [2]);
        drop(all);
        let ledger = budget.ledger.lock();
        assert_eq!((ledger.bytes, ledger.connections, ledger.clients.len()), (0, 0, 0));
    }

    #[test]
    fn nothing_is_charged_while_auth_is_off() {
        let budget = UnauthenticatedBudget::new(0, memory(), || false);
        let connection = connect(&budget, 1);
        connection.note_buffers(BYTES_MIN);
        assert!(!connection.is_evicted() && budget.ledger.lock().clients.is_empty());
    }
}
