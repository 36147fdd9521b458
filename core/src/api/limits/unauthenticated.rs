//! The memory budget of callers without a user, while auth is on
//! (docs/design/requests.md#callers-without-a-user).
//!
//! A connection is charged until one of its calls names a valid user. Its charge is the most that
//! it has held at any time, because the libraries for HTTP and TLS do not shrink their buffers.
//!
//! A full budget evicts connections instead of refusing new ones: every user begins as an
//! unauthenticated caller, and must still be able to log in. Here a client is an address. The
//! victim is the largest connection of the client that holds the most memory. Small connections
//! count as equally large, and the oldest of them is evicted first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::eviction::Eviction;
use super::memory::{Share, connection_bytes};
use super::names::Address;

/// The budget of all clients is 64 MiB, or a sixteenth of the memory limit if that is more.
const BYTES_MIN: usize = 64 << 20;
const MEMORY_LIMIT_DIVISOR: usize = 16;
/// A client that holds more than this loses connections even if the budget is not full.
const CLIENT_BYTES_MAX: usize = 32 << 20;
/// The most bytes that the unauthenticated calls of one connection may hold. Further calls are
/// refused, even if other calls on the connection have a user.
const CALL_BYTES_MAX: usize = 16 << 20;
/// The charge of an idle connection without TLS.
const PLAIN_BYTES: usize = 32 << 10;
/// The charge of an idle connection with TLS.
const TLS_BYTES: usize = 48 << 10;
/// A connection is small if it has held at most this much beyond its idle charge. A login stays
/// below this size.
const SMALL_BYTES: usize = 32 << 10;
const EVICTED: &str = "connections without a user exceed their budget, so this one was closed";

pub struct UnauthenticatedBudget {
    /// Whether auth is on.
    is_enforced: Box<dyn Fn() -> bool + Send + Sync>,
    /// Counts the connections, to number them in the order of their arrival.
    connected: AtomicU64,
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
        let ledger = Ledger {
            bytes_max,
            connections_max: usize::MAX,
            memory,
            bytes: 0,
            connections: 0,
            clients: HashMap::new(),
        };
        let is_enforced = Box::new(is_enforced);
        let ledger = Mutex::new(ledger);
        Arc::new(Self { is_enforced, connected: AtomicU64::new(0), ledger })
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
            number: self.connected.fetch_add(1, Ordering::Relaxed),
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
        Rank { size: self.peak.load(Ordering::Relaxed).max(SMALL_BYTES), age: Reverse(self.number) }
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
    pub fn grow(&self, bytes: usize) -> bool {
        let fits = self.connection.call_bytes.load(Ordering::Relaxed) + bytes <= CALL_BYTES_MAX;
        if fits {
            self.add(bytes);
        }
        fits && !self.connection.is_evicted()
    }

    /// Adds bytes that are in memory already.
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

/// The highest rank is evicted first: the largest connection, and among equals the oldest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    size: usize,
    /// An older connection has a lower number.
    age: Reverse<u64>,
}

/// Clients are compared by their bytes, and then by the highest rank among their connections.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ClientRank {
    bytes: usize,
    highest_connection: Option<Rank>,
}

/// The charges of all connections that count against the budget.
struct Ledger {
    memory: Share,
    bytes: usize,
    bytes_max: usize,
    connections: usize,
    connections_max: usize,
    clients: HashMap<Address, ClientAccount>,
}

#[derive(Default)]
struct ClientAccount {
    bytes: usize,
    connections: BTreeMap<Rank, Entry>,
}

struct Entry {
    bytes: usize,
    eviction: Arc<Eviction>,
}

impl Ledger {
    fn insert(&mut self, address: Address, rank: Rank, entry: Entry) {
        let client = self.clients.entry(address).or_default();
        client.bytes += entry.bytes;
        self.bytes += entry.bytes;
        self.connections += 1;
        client.connections.insert(rank, entry);
        self.charge_member_budget();
    }

    /// Charges the ledger's total to the member's budget, less the connections themselves, which
    /// the listener has already charged.
    fn charge_member_budget(&mut self) {
        let has_tls = false;
        let already_charged = self.connections * connection_bytes(has_tls);
        self.memory.resize(self.bytes.saturating_sub(already_charged));
    }

    fn remove(&mut self, address: Address, rank: Rank) -> Option<Entry> {
        let client = self.clients.get_mut(&address)?;
        let entry = client.connections.remove(&rank)?;
        client.bytes -= entry.bytes;
        self.bytes -= entry.bytes;
        self.connections -= 1;
        if client.connections.is_empty() {
            self.clients.remove(&address);
        }
        self.charge_member_budget();
        Some(entry)
    }

    /// Removes and returns the next connection to evict after the client at `grown` has grown.
    /// Returns `None` if all limits hold.
    fn take_victim(&mut self, grown: Address) -> Option<Entry> {
        let address = if self.clients.get(&grown).is_some_and(|it| it.bytes > CLIENT_BYTES_MAX) {
            grown
        } else if self.bytes > self.bytes_max || self.connections > self.connections_max {
            let (largest, _) = self.clients.iter().max_by_key(|(_, client)| client.rank())?;
            *largest
        } else {
            return None;
        };
        let (rank, _) = self.clients.get(&address)?.connections.last_key_value()?;
        self.remove(address, *rank)
    }
}

impl ClientAccount {
    /// The client with the highest rank loses a connection first. The bytes are rounded up so that
    /// all clients with one small connection tie, and the oldest connection decides. A login in
    /// progress is therefore not the first to be evicted.
    fn rank(&self) -> ClientRank {
        let highest_connection = self.connections.last_key_value().map(|(rank, _)| *rank);
        ClientRank { bytes: self.bytes.max(TLS_BYTES + SMALL_BYTES), highest_connection }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::api::limits::{Budget, Held};

    fn memory() -> Share {
        Budget::new(1 << 30).common_share(Held::Unauthenticated)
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
        assert!(login.grow(LOGIN_BYTES) && all[1].charge().grow(CALL_BYTES_MAX));
        assert!(!all[2].charge().grow(CALL_BYTES_MAX + 1) && evicted(&all).is_empty());
        assert!(all[2].charge().grow(CALL_BYTES_MAX - 1));
        assert_eq!(evicted(&all), [1]);
        assert!(!all[1].charge().grow(1));
    }

    #[test]
    fn among_small_connections_of_one_or_of_many_clients_the_oldest_are_evicted() {
        for (bytes, step) in [(CLIENT_BYTES_MAX, 0), (BYTES_MIN, 1)] {
            let budget = UnauthenticatedBudget::new(0, memory(), || true);
            let hosts = (0..=bytes / PLAIN_BYTES).map(|number| number * step);
            let all: Vec<_> = hosts.map(|host| connect(&budget, host)).collect();
            assert!(all.last().unwrap().charge().grow(LOGIN_BYTES));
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
