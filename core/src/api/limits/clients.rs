//! The clients of a member. A client is a user, a certificate or an address ([`ClientName`]): all
//! its connections share what it may use.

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
pub(super) const NUMBERS: usize = 8 << 10;
/// The slot number that all further clients share when the other 8,191 are taken.
const SHARED: usize = NUMBERS - 1;
/// Core remembers a client for this time after its last connection. So a shell loop that connects
/// for each call is one client, and the log names it once in this time.
pub(super) const REMEMBERED_SECONDS: u64 = 60;

/// One client.
#[derive(Debug)]
pub struct Client {
    pub name: ClientName,
    /// The index of this client's slot in each per-client rule.
    pub number: usize,
    /// Seconds without a connection.
    gone_seconds: AtomicU64,
    /// Calls that wait for admission.
    pub waiting: AtomicUsize,
    /// Calls that were refused with "too many requests".
    pub refused: AtomicU64,
    pub watchers: AtomicU64,
    /// A watcher has lagged since the last sample ([`super::Busiest`]).
    pub has_lagged: AtomicBool,
    /// The first key of the first range that the client has listed since that sample.
    pub(super) listed: Mutex<Option<Box<[u8]>>>,
    /// The permits that this client holds, and how many of its calls wait for one
    /// ([`super::Permits`]).
    pub permits: AtomicUsize,
    pub(super) waiting_for_permit: ByLane<AtomicUsize>,
    /// The bytes that it holds of the memory budget.
    pub memory: Arc<Holdings>,
    /// By [`Open::id`]. A user may have thousands, and a proxy may make one for each call.
    connections: Mutex<HashMap<u64, Arc<Open>>>,
    /// The sum of the connections that have ended.
    past: Usage,
}

/// What a client knows of one of its connections.
#[derive(Debug)]
struct Open {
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

/// The sum of the connections of a client since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Used {
    pub calls: u64,
    pub bytes: u64,
    pub under_way: u64,
}

impl Client {
    fn new(name: ClientName, number: usize) -> Self {
        Self {
            name,
            number,
            gone_seconds: AtomicU64::new(0),
            waiting: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            watchers: AtomicU64::new(0),
            has_lagged: AtomicBool::new(false),
            listed: Mutex::default(),
            permits: AtomicUsize::new(0),
            waiting_for_permit: ByLane::default(),
            memory: Arc::default(),
            connections: Mutex::default(),
            past: Usage::default(),
        }
    }

    /// Records a read of this range, unless it is a single key. Never waits for another worker.
    pub fn note_list(&self, range: &KeyRange) {
        if range.as_single().is_none()
            && let Some(mut listed) = self.listed.try_lock()
        {
            listed.get_or_insert_with(|| shortened(range.start()).into());
        }
    }

    pub fn used(&self) -> Used {
        let connections = self.connections.lock();
        let all = connections.values().map(|open| &open.usage).chain([&self.past]);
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

/// The calls that one client sends over one TCP connection. A TCP connection that carries the calls
/// of several users has several of these, so their number is not the number of TCP connections.
#[derive(Debug)]
pub struct Connection {
    pub client: Arc<Client>,
    pub address: SocketAddr,
    /// Whether its short reads have missed the page cache.
    pub misses: CacheMisses,
    open: Arc<Open>,
}

impl Connection {
    /// The client as the line about one call names it: an address is shown with its port.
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

    /// Bytes of a request or a response.
    pub fn carried(&self, bytes: usize) {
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
        let past = &self.client.past;
        add(&past.started, &self.open.usage.started);
        // A call that ends after its connection is not counted twice.
        add(&past.ended, &self.open.usage.started);
        add(&past.bytes, &self.open.usage.bytes);
    }
}

/// All clients that are connected, and some that were.
#[derive(Debug, Default)]
pub struct Clients(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    by_name: HashMap<ClientName, Arc<Client>>,
    exempt: Vec<Exempt>,
    /// The id of the newest connection.
    last_id: u64,
    /// The lowest slot number that no client has had yet.
    next: usize,
    /// The slot numbers of clients that were forgotten.
    free: Vec<usize>,
}

impl Clients {
    /// Like [`Self::connect_as`], for a client that has only its address as its name.
    pub fn connect(&self, address: SocketAddr, forget: impl FnOnce(usize)) -> Connection {
        self.connect_as(ClientName::Address(address.ip().into()), address, forget)
    }

    /// Finds the client of a new connection: its rate limits keep their state, so a new connection
    /// gets no new burst. For a new client, calls `forget` with its slot number to reset that slot.
    pub fn connect_as(
        &self,
        name: ClientName,
        address: SocketAddr,
        forget: impl FnOnce(usize),
    ) -> Connection {
        // Held to the end, so that a new list of exempt clients cannot miss this connection.
        let mut table = self.0.lock();
        let known = table.by_name.get(&name).cloned();
        let client = known.unwrap_or_else(|| {
            let number = table.take_number();
            if number != SHARED {
                forget(number);
            }
            let client = Arc::new(Client::new(name.clone(), number));
            table.by_name.insert(name, Arc::clone(&client));
            client
        });
        client.gone_seconds.store(0, Ordering::Relaxed);
        table.last_id += 1;
        let from = Address::from(address.ip());
        let is_exempt = AtomicBool::new(client.name.is_exempt(from, &table.exempt));
        let open = Arc::new(Open { id: table.last_id, from, is_exempt, usage: Usage::default() });
        client.connections.lock().insert(open.id, Arc::clone(&open));
        Connection { client, address, misses: CacheMisses::default(), open }
    }

    /// Sets the clients to which no rate limit applies, also for the connections that are open.
    pub fn exempt(&self, exempt: &[Exempt]) {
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
        self.0.lock().retain(|client| {
            let gone_seconds = client.gone_seconds.fetch_add(1, Ordering::Relaxed);
            gone_seconds < REMEMBERED_SECONDS || !has_recovered(client.number)
        });
    }
}

impl Table {
    fn take_number(&mut self) -> usize {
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
        let Self { by_name, free, .. } = self;
        by_name.retain(|_, client| {
            // Calls and connections refer to their client.
            let is_kept = Arc::strong_count(client) > 1 || stays(client);
            if !is_kept && client.number != SHARED {
                free.push(client.number);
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
        assert_eq!(all.each_ref().map(|it| it.client.number), [0, 0, 1, 2, 3]);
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
        assert_eq!(stays.client.used(), Used { calls: 100, bytes: 0, under_way: 0 });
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
        let connect = |address: &str| clients.connect(at(address), drop);
        let old = connect("10.1.0.1");
        clients.exempt(&[network("10.0.0.0/8")]);
        let new = connect("10.2.0.1");
        let other = connect("11.0.0.1");
        assert_eq!([old, new, other].map(|it| it.is_exempt()), [true, true, false]);
        clients.exempt(&[network("::1/128"), network("2001:db8::/32")]);
        let is_exempt =
            ["::1", "2001:db8:1::1", "2001:db9::1"].map(|address| connect(address).is_exempt());
        assert_eq!(is_exempt, [true, true, false]);
    }

    #[test]
    fn a_network_exempts_a_user_only_at_its_addresses_also_after_a_reload() {
        let clients = Clients::default();
        clients.exempt(&[network("10.0.0.0/8")]);
        let both = ["10.0.0.1", "11.0.0.1"].map(|address| as_user(&clients, "a", address));
        let is_exempt = || both.each_ref().map(Connection::is_exempt);
        assert_eq!(is_exempt(), [true, false]);
        clients.exempt(&[network("11.0.0.0/8")]);
        assert_eq!(is_exempt(), [false, true]);
        clients.exempt(&[Exempt::User("a".to_owned())]);
        assert_eq!(is_exempt(), [true, true]);
        clients.exempt(&[]);
        assert_eq!(is_exempt(), [false, false]);
    }
}
