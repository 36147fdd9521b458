//! Sums up the memory of the connections without a user (`unauthenticated.rs`), and chooses which
//! of them to evict.
//!
//! Here a *client* is an address. The victim is the largest connection of the client that holds the
//! most memory. Small connections count as equally large, and the oldest of them is evicted first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::eviction::Eviction;
use super::memory::{Share, connection_bytes};
use super::names::Address;

/// A client that holds more than this loses connections even if the budget is not full.
pub(super) const CLIENT_BYTES_MAX: usize = 32 << 20;
/// The charge of an idle connection without TLS.
pub(super) const PLAIN_BYTES: usize = 32 << 10;
/// The charge of an idle connection with TLS.
pub(super) const TLS_BYTES: usize = 48 << 10;
/// A connection is small if it has held at most this much beyond its idle charge. A login stays
/// below this size.
const SMALL_BYTES: usize = 32 << 10;

/// The highest rank is evicted first: the largest connection, and among equals the oldest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    size: usize,
    /// An older connection has a lower number.
    age: Reverse<u64>,
}

impl Rank {
    /// The rank of the connection `number`, which has held `peak_bytes` beyond its idle charge.
    pub(super) fn new(peak_bytes: usize, number: u64) -> Self {
        Self { size: peak_bytes.max(SMALL_BYTES), age: Reverse(number) }
    }
}

/// Clients are compared by their bytes, and then by the highest rank among their connections.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ClientRank {
    bytes: usize,
    highest_connection: Option<Rank>,
}

/// The charges of all connections that count against the budget.
pub(super) struct Ledger {
    /// The part of the member's memory budget that these connections occupy.
    memory: Share,
    pub bytes: usize,
    bytes_max: usize,
    pub connections: usize,
    pub connections_max: usize,
    pub clients: HashMap<Address, ClientAccount>,
}

#[derive(Default)]
pub(super) struct ClientAccount {
    bytes: usize,
    connections: BTreeMap<Rank, Entry>,
}

/// The charge of one connection, and the means to evict it.
pub(super) struct Entry {
    pub bytes: usize,
    pub eviction: Arc<Eviction>,
}

impl Ledger {
    /// Creates an empty ledger, which does not limit the number of connections yet.
    pub(super) fn new(memory: Share, bytes_max: usize) -> Self {
        Self {
            bytes_max,
            connections_max: usize::MAX,
            memory,
            bytes: 0,
            connections: 0,
            clients: HashMap::new(),
        }
    }

    pub(super) fn insert(&mut self, address: Address, rank: Rank, entry: Entry) {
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
        // The ledger does not record which connections use TLS, so it deducts the smaller charge.
        let has_tls = false;
        let already_charged = self.connections * connection_bytes(has_tls);
        self.memory.resize(self.bytes.saturating_sub(already_charged));
    }

    pub(super) fn remove(&mut self, address: Address, rank: Rank) -> Option<Entry> {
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

    /// Removes and returns the next connection to evict after `grown_client` has grown.
    /// Returns `None` if all limits hold.
    pub(super) fn take_victim(&mut self, grown_client: Address) -> Option<Entry> {
        let is_over_client_limit =
            self.clients.get(&grown_client).is_some_and(|it| it.bytes > CLIENT_BYTES_MAX);
        let address = if is_over_client_limit {
            grown_client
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
    /// The client with the highest rank loses a connection first. Each client counts as at least
    /// one small connection with TLS, so all clients with one small connection tie, and the oldest
    /// connection decides. A login in progress is therefore not the first to be evicted.
    fn rank(&self) -> ClientRank {
        let highest_connection = self.connections.last_key_value().map(|(rank, _)| *rank);
        ClientRank { bytes: self.bytes.max(TLS_BYTES + SMALL_BYTES), highest_connection }
    }
}
