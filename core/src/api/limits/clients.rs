//! The clients of a member. A client is an address: all connections from it share what it may use.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use ipnet::IpNet;
use parking_lot::Mutex;

/// Slots in each per-client rate limit. 8,191 clients get their own slot, and all further clients
/// share the last one.
pub(super) const NUMBERS: usize = 8 << 10;
/// The slot number that all further clients share when the other 8,191 are taken.
const SHARED: usize = NUMBERS - 1;
/// Core remembers a client for this time after its last connection. So a shell loop that connects
/// for each call is one client, and the log names it once in this time.
pub(super) const REMEMBERED_SECONDS: u64 = 60;

/// An IPv4 address, or the /64 prefix of an IPv6 address: one machine usually owns a whole /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Address(IpAddr);

impl From<IpAddr> for Address {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            IpAddr::V4(address) => address.fmt(f),
            IpAddr::V6(network) => write!(f, "{network}/64"),
        }
    }
}

/// The kinds of shared memory budget ([`super::Budget`]) of which a client can hold bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    /// Responses that are not sent yet.
    Responses,
    /// Requests that wait for admission.
    Requests,
    /// Urgent requests that wait for a permit.
    Urgent,
}

/// One client.
#[derive(Debug)]
pub struct Client {
    pub address: Address,
    /// The index of this client's slot in each per-client rule.
    pub number: usize,
    /// No rate limit applies to this client.
    pub is_exempt: AtomicBool,
    /// Seconds without a connection.
    gone_seconds: AtomicU64,
    /// Calls that wait for admission.
    pub waiting: AtomicUsize,
    /// Calls that were refused with "too many requests".
    pub refused: AtomicU64,
    /// The permits that this client holds, and how many of its calls wait for one
    /// ([`super::Permits`]).
    pub permits: AtomicUsize,
    pub waiting_for_permit: AtomicUsize,
    held: [AtomicUsize; 3],
    /// Held by the one response of this client that may ask for memory. Other responses queue for
    /// it.
    pub(super) memory_queue: tokio::sync::Mutex<()>,
    connections: Mutex<Vec<Arc<Usage>>>,
    /// The sum of the connections that have ended.
    past: Usage,
}

/// The calls and bytes of a connection. Only its worker changes the numbers.
#[derive(Debug, Default)]
pub(super) struct Usage {
    started: AtomicU64,
    ended: AtomicU64,
    bytes: AtomicU64,
}

/// The sum of the connections of a client since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Used {
    pub calls: u64,
    pub bytes: u64,
    pub under_way: u64,
}

impl Client {
    fn new(address: Address, number: usize, exempt: &[IpNet]) -> Self {
        Self {
            address,
            number,
            is_exempt: is_exempt(address, exempt).into(),
            gone_seconds: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            permits: AtomicUsize::new(0),
            waiting_for_permit: AtomicUsize::new(0),
            held: Default::default(),
            memory_queue: tokio::sync::Mutex::default(),
            connections: Mutex::default(),
            past: Usage::default(),
        }
    }

    /// The bytes that this client holds of a budget.
    pub fn held(&self, of: Held) -> &AtomicUsize {
        let [responses, requests, urgent] = &self.held;
        match of {
            Held::Responses => responses,
            Held::Requests => requests,
            Held::Urgent => urgent,
        }
    }

    pub fn used(&self) -> Used {
        let connections = self.connections.lock();
        let all = connections.iter().map(Arc::as_ref).chain([&self.past]);
        all.fold(Used::default(), |sum, usage| {
            let ended = usage.ended.load(Ordering::Relaxed);
            let started = usage.started.load(Ordering::Relaxed);
            Used {
                calls: sum.calls + started,
                bytes: sum.bytes + usage.bytes.load(Ordering::Relaxed),
                under_way: sum.under_way + started.saturating_sub(ended),
            }
        })
    }
}

/// Whether a network in `exempt` covers the client. A single IPv6 address exempts its whole /64,
/// because that is one client.
fn is_exempt(address: Address, exempt: &[IpNet]) -> bool {
    let is_of =
        |network: &IpNet| network.contains(&address.0) || Address::from(network.addr()) == address;
    exempt.iter().any(is_of)
}

/// One connection of a client.
#[derive(Debug)]
pub struct Connection {
    pub client: Arc<Client>,
    pub address: SocketAddr,
    usage: Arc<Usage>,
}

impl Connection {
    pub fn call_started(&self) {
        self.usage.started.fetch_add(1, Ordering::Relaxed);
    }

    pub fn call_ended(&self) {
        self.usage.ended.fetch_add(1, Ordering::Relaxed);
    }

    /// Bytes of a request or a response.
    pub fn carried(&self, bytes: usize) {
        self.usage.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut connections = self.client.connections.lock();
        connections.retain(|usage| !Arc::ptr_eq(usage, &self.usage));
        let add = |sum: &AtomicU64, of: &AtomicU64| {
            sum.fetch_add(of.load(Ordering::Relaxed), Ordering::Relaxed);
        };
        let past = &self.client.past;
        add(&past.started, &self.usage.started);
        // A call that ends after its connection is not counted twice.
        add(&past.ended, &self.usage.started);
        add(&past.bytes, &self.usage.bytes);
    }
}

/// All clients that are connected, and some that were.
#[derive(Debug, Default)]
pub struct Clients(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    by_address: HashMap<Address, Arc<Client>>,
    exempt: Vec<IpNet>,
    /// The lowest slot number that no client has had yet.
    next: usize,
    free: Vec<usize>,
}

impl Clients {
    /// Finds the client of a new connection: its rate limits keep their state, so a new connection
    /// gets no new burst. For a new client, calls `forget` with its slot number to reset that slot.
    pub fn connect(&self, address: SocketAddr, forget: impl FnOnce(usize)) -> Connection {
        let mut table = self.0.lock();
        let name = Address::from(address.ip());
        let known = table.by_address.get(&name).cloned();
        let client = known.unwrap_or_else(|| {
            let number = table.number();
            if number != SHARED {
                forget(number);
            }
            let client = Arc::new(Client::new(name, number, &table.exempt));
            table.by_address.insert(name, Arc::clone(&client));
            client
        });
        client.gone_seconds.store(0, Ordering::Relaxed);
        let usage = Arc::<Usage>::default();
        client.connections.lock().push(Arc::clone(&usage));
        Connection { client, address, usage }
    }

    /// Sets the clients to which no rate limit applies.
    pub fn exempt(&self, exempt: &[IpNet]) {
        let mut table = self.0.lock();
        table.exempt = exempt.to_vec();
        for client in table.by_address.values() {
            client.is_exempt.store(is_exempt(client.address, exempt), Ordering::Relaxed);
        }
    }

    pub fn all(&self) -> Vec<Arc<Client>> {
        self.0.lock().by_address.values().cloned().collect()
    }

    /// Forgets clients that disconnected a minute ago, if they have their full burst again under
    /// every rate limit. To be called each second.
    pub fn tidy(&self, has_recovered: impl Fn(usize) -> bool) {
        self.0.lock().retain(|client| {
            let gone_seconds = client.gone_seconds.fetch_add(1, Ordering::Relaxed);
            gone_seconds < REMEMBERED_SECONDS || !has_recovered(client.number)
        });
    }
}

impl Table {
    fn number(&mut self) -> usize {
        if self.free.is_empty() && self.next == SHARED {
            // No number is free, so all disconnected clients are forgotten. That opens no loophole:
            // a caller with thousands of addresses has a separate rate for each of them anyway.
            self.retain(|_gone| false);
        }
        self.free.pop().unwrap_or_else(|| {
            let number = self.next;
            self.next = (number + 1).min(SHARED);
            number
        })
    }

    /// Keeps connected clients, and those of the others for which `stays` is true.
    fn retain(&mut self, stays: impl Fn(&Client) -> bool) {
        let Self { by_address, free, .. } = self;
        by_address.retain(|_, client| {
            // Calls and connections refer to their client.
            let stays = Arc::strong_count(client) > 1 || stays(client);
            if !stays && client.number != SHARED {
                free.push(client.number);
            }
            stays
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> SocketAddr {
        SocketAddr::new(address.parse().unwrap(), 1)
    }

    #[test]
    fn an_ipv6_client_is_its_network() {
        let name = |text: &str| Address::from(text.parse::<IpAddr>().unwrap()).to_string();
        assert_eq!(name("2001:db8:0:1:2::3"), "2001:db8:0:1::/64");
        assert_eq!(name("::ffff:10.0.0.1"), "10.0.0.1");
    }

    #[test]
    fn connections_of_an_address_are_one_client() {
        let clients = Clients::default();
        let [one, other] = [1, 2].map(|_| clients.connect(at("10.0.0.1"), drop));
        one.call_started();
        other.call_started();
        other.carried(7);
        drop(other);
        let used = Used { calls: 2, bytes: 7, under_way: 1 };
        assert_eq!(one.client.used(), used);
        drop(one);
        let again = clients.connect(at("10.0.0.1"), |_| panic!("it is known"));
        assert_eq!(again.client.used(), Used { under_way: 0, ..used });
    }

    #[test]
    fn the_table_is_bounded_and_each_connected_client_keeps_its_number() {
        let clients = Clients::default();
        let connect = |number: u32| {
            let address = IpAddr::V4(number.into());
            clients.connect(SocketAddr::new(address, 1), drop)
        };
        let first = connect(0);
        for number in 1..100_000 {
            drop(connect(number));
        }
        assert!(clients.all().len() <= NUMBERS);
        let connected: Vec<_> = (1..20_000).map(connect).collect();
        let same = connected.iter().filter(|it| it.client.number == first.client.number);
        assert_eq!(same.count(), 0);
        assert_eq!(connected.last().unwrap().client.number, SHARED);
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
        assert_eq!(clients.connect(at("10.0.0.3"), drop).client.number, 1);
        drop(stays);
    }

    #[test]
    fn exempt_clients_are_found_by_their_network() {
        let clients = Clients::default();
        let connect = |address| Arc::clone(&clients.connect(at(address), drop).client);
        let client = connect("10.1.0.1");
        clients.exempt(&["10.0.0.0/8".parse().unwrap()]);
        let (new, other) = (connect("10.2.0.1"), connect("11.0.0.1"));
        let is_exempt = [client, new, other].map(|it| it.is_exempt.load(Ordering::Relaxed));
        assert_eq!(is_exempt, [true, true, false]);
        clients.exempt(&["::1/128".parse().unwrap(), "2001:db8::/32".parse().unwrap()]);
        let is_exempt = ["::1", "2001:db8:1::1", "2001:db9::1"]
            .map(|address| connect(address).is_exempt.load(Ordering::Relaxed));
        assert_eq!(is_exempt, [true, true, false]);
    }
}
