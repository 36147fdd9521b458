//! Samples all clients once a second, to list the busiest clients on the sidecar's status page and
//! to log the clients whose calls were refused. A "second" in this file is the number of a sample.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;

use super::clients::{Client, REMEMBERED_SECONDS, UsageTotals};
use super::limiter;
use super::names::ClientName;
use super::rates::Rates;

/// The number of clients that are reported for each measure.
const TOP: usize = 10;
/// Seconds over which the calls and bytes of a client are averaged.
const SPAN: usize = 10;
/// The use of each rate limit is measured once in this many seconds.
const RATE_LIMIT_MEASURE_SECONDS: u64 = 5;
/// Refusals are counted over the last six periods of ten seconds, including the current one.
const REFUSAL_PERIODS: usize = 6;
const REFUSAL_PERIOD_SECONDS: u64 = 10;
/// A client is reported as having lagging watchers only after this many seconds of lag, so that a
/// new watcher that merely catches up does not count.
const LAGGING_SECONDS: u64 = 3;
/// A lag has ended if it was not reported for more than this many samples. The workers report once
/// a second, so a single sample may miss a report.
const LAG_GAP_SECONDS_MAX: u64 = 2;
/// The most clients that are logged in one second.
const LINES_MAX: usize = 10;

/// The recent activity of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientUse {
    pub name: ClientName,
    /// This rate and the next are averages over the last ten seconds.
    pub calls_per_second: u64,
    pub bytes_per_second: u64,
    pub under_way: u64,
    pub waiting: u64,
    /// The calls that were refused in the last minute.
    pub refused: u64,
    pub watchers: u64,
    /// Some watcher of the client has lagged for at least [`LAGGING_SECONDS`].
    pub has_lagging_watchers: bool,
    /// The start key of a range that the client has read in the last ten seconds.
    pub listed: Option<Arc<[u8]>>,
}

/// The busiest clients of the newest sample, and the recent counts of all clients.
#[derive(Debug, Default)]
pub struct Busiest {
    top: Mutex<Vec<ClientUse>>,
    past: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    /// The number of samples so far.
    seconds: u64,
    /// When the use of the rate limits was measured last.
    measured_at: Duration,
    clients: HashMap<ClientName, ClientHistory>,
}

/// The recent counts of one client.
#[derive(Debug)]
struct ClientHistory {
    last_seen_second: u64,
    /// A ring buffer of the client's totals at the last samples. The newest is at `second % SPAN`.
    totals: [UsageTotals; SPAN],
    /// All calls that were refused so far.
    refused: u64,
    /// The value of `refused` before each period; the oldest comes first.
    refused_before: [u64; REFUSAL_PERIODS],
    /// The value of `refused` at the last line in the log.
    refused_in_log: u64,
    /// The earliest second in which the client may be logged again.
    next_log_second: u64,
    lagged: Option<Lag>,
    listed: Option<RangeRead>,
}

/// A time in which a watcher of the client has lagged.
#[derive(Debug, Clone, Copy)]
struct Lag {
    first_second: u64,
    last_second: u64,
}

/// A range of keys that the client has read.
#[derive(Debug)]
struct RangeRead {
    first_key: Arc<[u8]>,
    second: u64,
}

impl Busiest {
    /// Samples all clients and logs their refusals. To be called each second.
    pub fn sample(&self, rates: &Rates) {
        let mut past = self.past.lock();
        past.seconds += 1;
        let second = past.seconds;
        let clients = rates.clients.all();
        let uses = clients.iter().map(|client| past.record_sample(client, second)).collect();
        past.clients.retain(|_, history| history.last_seen_second == second);
        for (client, calls) in past.take_refusals_to_log(second) {
            let client = client.to_string();
            tracing::warn!(client, calls, "calls of a client were refused: too many requests");
        }
        *self.top.lock() = busiest(uses);
        if second.is_multiple_of(RATE_LIMIT_MEASURE_SECONDS) {
            let now = limiter::now();
            rates.measure(now - past.measured_at);
            past.measured_at = now;
        }
    }

    pub fn clients(&self) -> Vec<ClientUse> {
        self.top.lock().clone()
    }
}

impl History {
    /// Records this second's sample of a client, and returns what the client has done recently.
    fn record_sample(&mut self, client: &Client, second: u64) -> ClientUse {
        let used = client.used();
        let refused = client.refused.load(Ordering::Relaxed);
        let history =
            self.clients.entry(client.name.clone()).or_insert_with(|| ClientHistory::new(used));
        history.last_seen_second = second;
        let span_ago = history.replace_oldest_totals(used, second);
        history.record_refusals(refused, second);
        history.record_lag(client, second);
        history.record_range_read(client, second);

        let per_second = |now: u64, before: u64| now.saturating_sub(before) / SPAN as u64;
        let [refused_before, ..] = history.refused_before;
        ClientUse {
            name: client.name.clone(),
            calls_per_second: per_second(used.calls, span_ago.calls),
            bytes_per_second: per_second(used.bytes, span_ago.bytes),
            under_way: used.under_way,
            waiting: client.waiting.load(Ordering::Relaxed) as u64,
            refused: refused.saturating_sub(refused_before),
            watchers: client.watchers.load(Ordering::Relaxed),
            has_lagging_watchers: history.lagged.is_some_and(Lag::is_lasting),
            listed: history.listed.as_ref().map(|listed| Arc::clone(&listed.first_key)),
        }
    }

    /// Returns the clients to log now, each with the number of calls that were refused since its
    /// last line, and marks them as logged. A client is logged at its first refusal, and then at
    /// most once a minute. If more than [`LINES_MAX`] are due, the others follow in the next
    /// seconds.
    fn take_refusals_to_log(&mut self, second: u64) -> Vec<(ClientName, u64)> {
        let is_due = |history: &ClientHistory| {
            history.refused > history.refused_in_log && second >= history.next_log_second
        };
        let due = self.clients.iter_mut().filter(|(_, history)| is_due(history)).take(LINES_MAX);
        let mut to_log = Vec::new();
        for (name, history) in due {
            to_log.push((name.clone(), history.refused - history.refused_in_log));
            history.refused_in_log = history.refused;
            history.next_log_second = second + REMEMBERED_SECONDS;
        }
        to_log
    }
}

impl ClientHistory {
    fn new(used: UsageTotals) -> Self {
        Self {
            last_seen_second: 0,
            totals: [used; SPAN],
            refused: 0,
            refused_before: [0; REFUSAL_PERIODS],
            refused_in_log: 0,
            next_log_second: 0,
            lagged: None,
            listed: None,
        }
    }

    /// Stores the client's totals, and returns those of [`SPAN`] samples ago.
    fn replace_oldest_totals(&mut self, used: UsageTotals, second: u64) -> UsageTotals {
        let at = usize::try_from(second).unwrap_or_default() % SPAN;
        self.totals.get_mut(at).map_or(used, |oldest| std::mem::replace(oldest, used))
    }

    /// Stores the client's total of refused calls, and begins a new period if one is due.
    fn record_refusals(&mut self, refused: u64, second: u64) {
        if second.is_multiple_of(REFUSAL_PERIOD_SECONDS) {
            self.refused_before.rotate_left(1);
            let [.., newest] = &mut self.refused_before;
            *newest = self.refused;
        }
        self.refused = refused;
    }

    /// Takes the client's report of a lagging watcher, which begins or extends a [`Lag`].
    fn record_lag(&mut self, client: &Client, second: u64) {
        self.lagged.take_if(|lag| second - lag.last_second > LAG_GAP_SECONDS_MAX);
        let has_lagged = client.has_lagged.swap(false, Ordering::Relaxed);
        if has_lagged {
            let first_second = self.lagged.map_or(second, |lag| lag.first_second);
            self.lagged = Some(Lag { first_second, last_second: second });
        }
    }

    /// Takes the range that the client has read since the last sample, and forgets an old one.
    fn record_range_read(&mut self, client: &Client, second: u64) {
        self.listed.take_if(|listed| second - listed.second >= SPAN as u64);
        if let Some(key) = client.first_range_start.lock().take() {
            self.listed = Some(RangeRead { first_key: key.into(), second });
        }
    }
}

impl Lag {
    fn is_lasting(self) -> bool {
        self.last_second - self.first_second >= LAGGING_SECONDS
    }
}

/// The top ten clients by calls, by bytes, by calls that run, wait or were refused, and by
/// watchers. Lists each client once.
fn busiest(mut all: Vec<ClientUse>) -> Vec<ClientUse> {
    // A value that is shifted by 32 bits outranks the values that are added to it.
    let measures: [fn(&ClientUse) -> u64; 4] = [
        |it| it.calls_per_second,
        |it| it.bytes_per_second,
        // Refusals rank highest, because the sidecar's warning about refused clients is based on
        // this list.
        |it| (it.refused << 32) + it.under_way + it.waiting,
        |it| (u64::from(it.has_lagging_watchers) << 32) + it.watchers,
    ];
    let mut found: Vec<ClientUse> = Vec::new();
    for measure in measures {
        all.sort_unstable_by_key(|client| std::cmp::Reverse(measure(client)));
        let first = all.iter().take(TOP).filter(|client| measure(client) > 0);
        let new: Vec<_> = first.filter(|client| !found.contains(client)).cloned().collect();
        found.extend(new);
    }
    found
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::api::limits::Clients;

    #[test]
    fn the_log_names_a_client_at_its_first_refusal_and_then_once_in_a_minute() {
        let clients = Clients::default();
        // Each call has a connection of its own.
        let refuse = || {
            let connection = clients.connect((Ipv4Addr::new(10, 0, 0, 1), 1).into(), drop);
            connection.client.refused.fetch_add(1, Ordering::Relaxed);
        };
        let mut past = History::default();
        let mut named = Vec::new();
        for second in 1..=130 {
            if second < 100 {
                refuse();
            }
            clients.tidy(|_| true);
            for client in clients.all() {
                past.record_sample(&client, second);
            }
            named.extend(
                past.take_refusals_to_log(second).into_iter().map(|(_, calls)| (second, calls)),
            );
        }
        assert_eq!(named, [(1, 1), (61, 60), (121, 38)]);
    }

    #[test]
    fn a_refusal_is_counted_for_most_of_a_minute_whenever_it_happens() {
        for refused_at in [1, 59, 60, 61] {
            let clients = Clients::default();
            let mut past = History::default();
            let client = &clients.connect((Ipv4Addr::new(10, 0, 0, 1), 1).into(), drop).client;
            let is_counted = |second: &u64| {
                client.refused.store(u64::from(*second >= refused_at), Ordering::Relaxed);
                past.record_sample(client, *second).refused == 1
            };
            let seconds = (1..200).filter(is_counted).count();
            assert!((50..=60).contains(&seconds), "{seconds} s after second {refused_at}");
        }
    }

    #[test]
    fn the_log_names_few_clients_in_a_second() {
        let clients = Clients::default();
        let mut past = History::default();
        for last in 0..25 {
            let connection = clients.connect((Ipv4Addr::new(10, 0, 0, last), 1).into(), drop);
            connection.client.refused.fetch_add(1, Ordering::Relaxed);
            past.record_sample(&connection.client, 1);
        }
        assert_eq!(
            [1, 2, 3, 4].map(|second| past.take_refusals_to_log(second).len()),
            [10, 10, 5, 0]
        );
    }

    #[test]
    fn a_client_is_listed_once_for_all_measures() {
        let client = |last, calls_per_second, bytes_per_second| ClientUse {
            name: ClientName::Address(IpAddr::from(Ipv4Addr::new(10, 0, 0, last)).into()),
            calls_per_second,
            bytes_per_second,
            under_way: 0,
            waiting: 0,
            refused: 0,
            watchers: 0,
            has_lagging_watchers: false,
            listed: None,
        };
        let all = (0..30).map(|number| client(number, number.into(), 100 - u64::from(number)));
        let top = busiest(all.collect());
        assert_eq!(top.len(), 20);
        assert_eq!((top[0].calls_per_second, top[10].bytes_per_second), (29, 100));
        assert_eq!(busiest(vec![client(1, 0, 0)]), []);
    }
}
