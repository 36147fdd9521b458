//! Tracks the clients of a member, with their connections and usage. A client is a user, a
//! certificate or an address ([`ClientName`]), and all its connections share its limits.
//!
//! Each per-client rate limit keeps its state in an array of slots. A client has the same slot
//! index in all of these arrays.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use metastore_domain::KeyRange;
use metastore_domain::usage::names::shortened;
use metastore_settings::Exempt;
use parking_lot::Mutex;

use super::lanes::ByLane;
use super::memory::Holdings;
use super::names::{Address, ClientName};
use crate::disk::cache_misses::CacheMisses;

/// Slots in each per-client rate limit. 8,191 clients get their own slot, and all further clients
/// share the last one.
pub(super) const CLIENT_SLOTS: usize = 8 << 10;
/// The slot that all further clients share when the other 8,191 are taken.
const SHARED_SLOT: usize = CLIENT_SLOTS - 1;
/// A client is remembered for this time after its last connection has closed. A shell loop that
/// connects for each call is therefore one client, and is logged once in this time.
pub(super) const REMEMBERED_SECONDS: u64 = 60;

/// One client.
#[derive(Debug)]
pub struct Client {
    pub name: ClientName,
    /// The index of this client's slot in each per-client rate limit.
    pub slot_index: usize,
    /// Seconds without a connection.
    gone_seconds: AtomicU64,
    /// Calls that wait for admission.
    pub waiting: AtomicUsize,
    /// Calls that were refused with "too many requests".
    pub refused: AtomicU64,
    pub watchers: AtomicU64,
    /// A watcher has lagged since the last sample ([`super::Busiest`]).
    pub has_lagged: AtomicBool,
    /// The start key of the first range that the client has read since the last sample.
    pub(super) first_range_start: Mutex<Option<Box<[u8]>>>,
    /// The number of places in the proposal queue that this client holds ([`super::Permits`]).
    pub permits: AtomicUsize,
    /// The number of its calls that wait for such a place.
    pub(super) waiting_for_permit: ByLane<AtomicUsize>,
    /// The bytes that it holds of the memory budget.
    pub memory: Arc<Holdings>,
    /// The open connections, by [`OpenConnection::id`]. A user may have thousands, and a proxy may
    /// open and close one for each call.
    connections: Mutex<HashMap<u64, Arc<OpenConnection>>>,
    /// The sum of the connections that have ended.
    closed_usage: Usage,
}

/// The state of an open connection, which its [`Connection`] and its [`Client`] share.
#[derive(Debug)]
struct OpenConnection {
    id: u64,
    from: Address,
    /// No rate limit applies. This is a fact of the connection, not of the client: a user may call
    /// from an exempt network and from other addresses at once.
    is_exempt: AtomicBool,
    usage: Usage,
}

/// The calls and bytes of a connection. Only its worker changes the numbers.
#[derive(Debug, Default)]
pub(super) struct Usage {
    started: AtomicU64,
    ended: AtomicU64,
    bytes: AtomicU64,
}

/// The totals of all open and closed connections of a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UsageTotals {
    pub calls: u64,
    pub bytes: u64,
    pub under_way: u64,
}

impl Client {
    fn new(name: ClientName, slot_index: usize) -> Self {
        Self {
            name,
            slot_index,
            gone_seconds: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            watchers: AtomicU64::new(0),
            has_lagged: AtomicBool::new(false),
            first_range_start: Mutex::default(),
            permits: AtomicUsize::new(0),
            waiting_for_permit: ByLane::default(),
            memory: Arc::default(),
            connections: Mutex::default(),
            closed_usage: Usage::default(),
        }
    }

    /// Records a read of this range, unless it is a single key. Never waits for another worker.
    pub fn note_list(&self, range: &KeyRange) {
        if range.as_single().is_none()
            && let Some(mut first_range_start) = self.first_range_start.try_lock()
        {
            first_range_start.get_or_insert_with(|| shortened(range.start()).into());
        }
    }

    pub fn used(&self) -> UsageTotals {
        let connections = self.connections.lock();
        let all = connections.values().map(|open| &open.usage).chain([&self.closed_usage]);
        all.fold(UsageTotals::default(), |sum, usage| {
            let ended = usage.ended.load(Ordering::Relaxed);
            let started = usage.started.load(Ordering::Relaxed);
            UsageTotals {
                calls: sum.calls + started,
                bytes: sum.bytes + usage.bytes.load(Ordering::Relaxed),
                under_way: sum.under_way + started.saturating_sub(ended),
            }
        })
    }
}

/// The calls that one client sends over one TCP connection. A TCP connection that carries the calls
/// of several users has several of these, so their number is not the number of TCP connections.
#[derive(Debug)]
pub struct Connection {
    pub client: Arc<Client>,
    pub address: SocketAddr,
    /// Whether its short reads have missed the page cache.
    pub misses: CacheMisses,
    open: Arc<OpenConnection>,
}

impl Connection {
    /// The client's name for a log line about one call. An address is shown with its port.
    pub fn shown_client(&self) -> String {
        match &self.client.name {
            ClientName::Address(_) => self.address.to_string(),
            name => name.to_string(),
        }
    }

    /// Whether the client is a user or a certificate, so that its name does not tell its address.
    pub fn has_identity(&self) -> bool {
        !matches!(self.client.name, ClientName::Address(_))
    }

    pub(super) fn is_exempt(&self) -> bool {
        self.open.is_exempt.load(Ordering::Relaxed)
    }

    pub fn call_started(&self) {
        self.open.usage.started.fetch_add(1, Ordering::Relaxed);
    }

    pub fn call_ended(&self) {
        self.open.usage.ended.fetch_add(1, Ordering::Relaxed);
    }

    pub fn open_calls(&self) -> u64 {
        let Usage { started, ended, .. } = &self.open.usage;
        started.load(Ordering::Relaxed).saturating_sub(ended.load(Ordering::Relaxed))
    }

    /// Counts bytes of a request or a response.
    pub fn count_bytes(&self, bytes: usize) {
        self.open.usage.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut connections = self.client.connections.lock();
        connections.remove(&self.open.id);
        let add = |sum: &AtomicU64, part: &AtomicU64| {
            sum.fetch_add(part.load(Ordering::Relaxed), Ordering::Relaxed);
        };
        let closed_usage = &self.client.closed_usage;
        add(&closed_usage.started, &self.open.usage.started);
        // All started calls count as ended, so that a call that outlives its connection does not
        // stay under way for ever.
        add(&closed_usage.ended, &self.open.usage.started);
        add(&closed_usage.bytes, &self.open.usage.bytes);
    }
}

/// All clients that are connected, or were connected recently.
#[derive(Debug, Default)]
pub struct Clients(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    by_name: HashMap<ClientName, Arc<Client>>,
    exempt: Vec<Exempt>,
    /// The id of the newest connection.
    last_id: u64,
    /// The lowest slot index that no client has had yet.
    next_slot: usize,
    /// The slot indexes of clients that were forgotten.
    free_slots: Vec<usize>,
}

impl Clients {
    /// Like [`Self::connect_as`], for a client that has only its address as its name.
    pub fn connect(&self, address: SocketAddr, reset_slot: impl FnOnce(usize)) -> Connection {
        self.connect_as(ClientName::Address(address.ip().into()), address, reset_slot)
    }

    /// Registers a new connection of the client `name`. A known client keeps the state of its rate
    /// limits, so a new connection gets no new burst. For a new client, `reset_slot` is called with
    /// its slot index.
    pub fn connect_as(
        &self,
        name: ClientName,
        address: SocketAddr,
        reset_slot: impl FnOnce(usize),
    ) -> Connection {
        // Held to the end, so that a new list of exempt clients cannot miss this connection.
        let mut table = self.0.lock();
        let client = table.find_or_add(name, reset_slot);
        client.gone_seconds.store(0, Ordering::Relaxed);
        table.last_id += 1;
        let from = Address::from(address.ip());
        let is_exempt = AtomicBool::new(client.name.is_exempt(from, &table.exempt));
        let open = Arc::new(OpenConnection {
            id: table.last_id,
            from,
            is_exempt,
            usage: Usage::default(),
        });
        client.connections.lock().insert(open.id, Arc::clone(&open));
        Connection { client, address, misses: CacheMisses::default(), open }
    }

    /// Sets the clients to which no rate limit applies, also for the connections that are open.
    pub fn set_exempt(&self, exempt: &[Exempt]) {
        let mut table = self.0.lock();
        table.exempt = exempt.to_vec();
        for client in table.by_name.values() {
            let connections = client.connections.lock();
            for open in connections.values() {
                open.is_exempt.store(client.name.is_exempt(open.from, exempt), Ordering::Relaxed);
            }
        }
    }

    pub fn all(&self) -> Vec<Arc<Client>> {
        self.0.lock().by_name.values().cloned().collect()
    }

    /// Forgets clients that disconnected a minute ago, if they have their full burst again under
    /// every rate limit. To be called each second.
    pub fn tidy(&self, has_recovered: impl Fn(usize) -> bool) {
        self.0.lock().forget_disconnected(|client| {
            let gone_seconds = client.gone_seconds.fetch_add(1, Ordering::Relaxed);
            gone_seconds >= REMEMBERED_SECONDS && has_recovered(client.slot_index)
        });
    }
}

impl Table {
    /// Returns the client `name`. A new client gets a slot, which `reset_slot` resets unless other
    /// clients share it.
    fn find_or_add(&mut self, name: ClientName, reset_slot: impl FnOnce(usize)) -> Arc<Client> {
        if let Some(known) = self.by_name.get(&name) {
            return Arc::clone(known);
        }
        let slot_index = self.take_slot_index();
        if slot_index != SHARED_SLOT {
            reset_slot(slot_index);
        }
        let client = Arc::new(Client::new(name.clone(), slot_index));
        self.by_name.insert(name, Arc::clone(&client));
        client
    }

    fn take_slot_index(&mut self) -> usize {
        if self.free_slots.is_empty() && self.next_slot == SHARED_SLOT {
            // No slot is free, so all disconnected clients are forgotten. That opens no loophole: a
            // caller with thousands of addresses has a separate rate for each of them anyway.
            self.forget_disconnected(|_client| true);
        }
        if let Some(slot_index) = self.free_slots.pop() {
            return slot_index;
        }
        let slot_index = self.next_slot;
        self.next_slot = (slot_index + 1).min(SHARED_SLOT);
        slot_index
    }

    /// Forgets each disconnected client for which `may_forget` returns `true`, and frees its slot.
    fn forget_disconnected(&mut self, may_forget: impl Fn(&Client) -> bool) {
        let Self { by_name, free_slots, .. } = self;
        by_name.retain(|_, client| {
            // Any reference besides the table's belongs to a call or a connection.
            let is_kept = Arc::strong_count(client) > 1 || !may_forget(client);
            if !is_kept && client.slot_index != SHARED_SLOT {
                free_slots.push(client.slot_index);
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn at(address: &str) -> SocketAddr {
        SocketAddr::new(address.parse().unwrap(), 1)
    }

    fn network(text: &str) -> Exempt {
        Exempt::Network(text.parse().unwrap())
    }

    fn as_user(clients: &Clients, name: &str, address: &str) -> Connection {
        clients.connect_as(ClientName::User(name.into()), at(address), drop)
    }

    #[test]
    fn a_user_is_one_client_at_all_addresses_and_apart_from_them() {
        let clients = Clients::default();
        let all = [
            as_user(&clients, "a", "10.0.0.1"),
            as_user(&clients, "a", "10.0.0.2"),
            as_user(&clients, "b", "10.0.0.1"),
            clients.connect_as(ClientName::Certificate("a".into()), at("10.0.0.1"), drop),
            clients.connect(at("10.0.0.1"), drop),
        ];
        assert_eq!(all.each_ref().map(|it| it.client.slot_index), [0, 0, 1, 2, 3]);
        let shown = all.each_ref().map(Connection::shown_client);
        assert_eq!(shown, ["user:a", "user:a", "user:b", "cn:a", "10.0.0.1:1"]);
    }

    #[test]
    fn a_connection_for_each_call_leaves_only_its_counts() {
        let clients = Clients::default();
        let stays = as_user(&clients, "a", "10.0.0.1");
        for _ in 0..100 {
            as_user(&clients, "a", "10.0.0.1").call_started();
        }
        assert_eq!(stays.client.connections.lock().len(), 1);
        assert_eq!(stays.client.used(), UsageTotals { calls: 100, bytes: 0, under_way: 0 });
    }

    #[test]
    fn connections_of_an_address_are_one_client() {
        let clients = Clients::default();
        let [one, other] = [1, 2].map(|_| clients.connect(at("10.0.0.1"), drop));
        one.call_started();
        other.call_started();
        other.count_bytes(7);
        drop(other);
        let used = UsageTotals { calls: 2, bytes: 7, under_way: 1 };
        assert_eq!(one.client.used(), used);
        drop(one);
        let again = clients.connect(at("10.0.0.1"), |_| panic!("it is known"));
        assert_eq!(again.client.used(), UsageTotals { under_way: 0, ..used });
    }

    #[test]
    fn the_table_is_bounded_and_each_connected_client_keeps_its_number() {
        let clients = Clients::default();
        let connect = |host: u32| {
            let address = IpAddr::V4(host.into());
            clients.connect(SocketAddr::new(address, 1), drop)
        };
        let first = connect(0);
        for host in 1..100_000 {
            drop(connect(host));
        }
        assert!(clients.all().len() <= CLIENT_SLOTS);
        let connected: Vec<_> = (1..20_000).map(connect).collect();
        let same = connected.iter().filter(|it| it.client.slot_index == first.client.slot_index);
        assert_eq!(same.count(), 0);
        assert_eq!(connected.last().unwrap().client.slot_index, SHARED_SLOT);
    }

    #[test]
    fn a_client_that_has_gone_is_forgotten_after_a_minute_when_its_rates_have_recovered() {
        let clients = Clients::default();
        let stays = clients.connect(at("10.0.0.1"), drop);
        drop(clients.connect(at("10.0.0.2"), drop));
        (0..REMEMBERED_SECONDS).for_each(|_| clients.tidy(|_| true));
        assert_eq!(clients.all().len(), 2);
        clients.tidy(|_| false);
        assert_eq!(clients.all().len(), 2);
        clients.tidy(|_| true);
        assert_eq!(clients.all().len(), 1);
        assert_eq!(clients.connect(at("10.0.0.3"), drop).client.slot_index, 1);
        drop(stays);
    }

    #[test]
    fn exempt_clients_are_found_by_their_network() {
        let clients = Clients::default();
        let connect = |address: &str| clients.connect(at(address), drop);
        let old = connect("10.1.0.1");
        clients.set_exempt(&[network("10.0.0.0/8")]);
        let new = connect("10.2.0.1");
        let other = connect("11.0.0.1");
        assert_eq!([old, new, other].map(|it| it.is_exempt()), [true, true, false]);
        clients.set_exempt(&[network("::1/128"), network("2001:db8::/32")]);
        let is_exempt =
            ["::1", "2001:db8:1::1", "2001:db9::1"].map(|address| connect(address).is_exempt());
        assert_eq!(is_exempt, [true, true, false]);
    }

    #[test]
    fn a_network_exempts_a_user_only_at_its_addresses_also_after_a_reload() {
        let clients = Clients::default();
        clients.set_exempt(&[network("10.0.0.0/8")]);
        let both = ["10.0.0.1", "11.0.0.1"].map(|address| as_user(&clients, "a", address));
        let is_exempt = || both.each_ref().map(Connection::is_exempt);
        assert_eq!(is_exempt(), [true, false]);
        clients.set_exempt(&[network("11.0.0.0/8")]);
        assert_eq!(is_exempt(), [false, true]);
        clients.set_exempt(&[Exempt::User("a".to_owned())]);
        assert_eq!(is_exempt(), [true, true]);
        clients.set_exempt(&[]);
        assert_eq!(is_exempt(), [false, false]);
    }
}
