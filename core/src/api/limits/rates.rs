//! The rate limits that an operator has configured for the clients of this member. A call passes,
//! waits for its turn, or is refused.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arc_swap::ArcSwap;
use metastore_proto::config::RateSettings;
use tokio::time::{Instant, sleep_until};

use super::admission::{Admission, Reservation, TooMany};
use super::budget::{Budget, Share};
use super::clients::{Client, Clients, Connection, Held};
use super::limiter;
use super::rules::{PLAIN, RuleUse, Rules};
use crate::clock;

/// Memory for requests that wait for their turn. A call that gets no memory is refused.
const WAITING_BYTES: usize = 96 << 20;
/// Memory for urgent requests that wait for a place in the queue. It is separate, so that waiting
/// writes cannot use it up. One client may take half: 32,768 requests of 256 bytes.
const URGENT_BYTES: usize = 16 << 20;
/// How often a waiting call checks whether its rules are still in force.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The rules in force, and the clients that they hold for.
#[derive(Debug)]
pub struct Rates {
    pub clients: Clients,
    rules: ArcSwap<Rules>,
    waiting: Arc<Budget>,
    urgent: Arc<Budget>,
}

/// A call that asks for its turn.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'c> {
    pub client: &'c Arc<Client>,
    /// The length of the request.
    pub bytes: usize,
    pub deadline: Option<Instant>,
    /// When the request had arrived, in microseconds of the monotonic clock.
    pub received_us: i64,
}

impl Rates {
    pub fn new(settings: &RateSettings) -> Self {
        let rates = Self {
            clients: Clients::default(),
            rules: ArcSwap::default(),
            waiting: Budget::new(WAITING_BYTES, 0, Held::Requests),
            urgent: Budget::new(URGENT_BYTES, 0, Held::Urgent),
        };
        rates.change(settings);
        rates
    }

    /// Puts other rules into force.
    pub fn change(&self, settings: &RateSettings) {
        self.rules.store(Arc::new(Rules::new(settings, &self.rules.load())));
        self.clients.exempt(&settings.exempt);
    }

    pub fn connect(&self, address: SocketAddr) -> Connection {
        let rules = self.rules.load();
        self.clients.connect(address, |number| rules.every().for_each(|rate| rate.forget(number)))
    }

    /// How long the settings let a call wait.
    pub fn max_wait(&self) -> Duration {
        self.rules.load().max_wait(Duration::ZERO, None)
    }

    /// Waits until it is the call's turn. `row` finds the RPC in the table, or [`super::READING_TXN`]; it is called
    /// only if there are rules. `delayed` is called when the turn of a delayed call comes.
    pub async fn turn(
        &self,
        asked: Asked<'_>,
        row: impl Fn() -> usize,
        delayed: impl FnOnce(),
    ) -> Result<Admission, TooMany> {
        let Asked { client, bytes, deadline, received_us } = asked;
        let received = limiter::at(received_us);
        // Taken when a rule delays the call, and kept until its turn. Without memory the call must not wait.
        let mut memory = None;
        let mut now = received;
        loop {
            let (turn, later) = {
                let rules = self.rules.load();
                rules.decide(client, &row, bytes, now, |wait| {
                    let has_waited = now.saturating_sub(received);
                    let is_patient = wait <= rules.max_wait(has_waited, deadline);
                    if is_patient && memory.is_none() {
                        memory = self.waiting.take(client, bytes);
                    }
                    is_patient && memory.is_some()
                })?
            };
            let Some(reservation) = later else {
                if now > received {
                    delayed();
                }
                return Ok(turn);
            };
            if self.has_come(client, &row, &reservation).await {
                delayed();
                return Ok(turn);
            }
            now = limiter::now();
        }
    }

    /// Waits for the turn. `false`: the rules have changed meanwhile, and the call has to ask again.
    async fn has_come(
        &self,
        client: &Client,
        row: impl Fn() -> usize,
        reservation: &Reservation,
    ) -> bool {
        loop {
            sleep_until(reservation.at.min(Instant::now() + POLL_INTERVAL)).await;
            if Instant::now() >= reservation.at {
                return true;
            }
            if !self.still_hold(client, row(), reservation) {
                return false;
            }
        }
    }

    /// Waits until a plain HTTP request may be answered.
    pub async fn http(&self, client: &Arc<Client>) -> Result<(), TooMany> {
        let asked = Asked { client, bytes: 0, deadline: None, received_us: clock::monotonic_us() };
        self.turn(asked, || PLAIN, || ()).await.map(drop)
    }

    /// The turn of a new watcher; `None`: it may start now. It is never refused.
    pub fn watcher(&self, client: &Arc<Client>, row: usize) -> Option<Reservation> {
        let rules = self.rules.load();
        let decided = rules.decide(client, || row, 0, limiter::now(), |_wait| true);
        decided.ok().and_then(|(_turn, later)| later)
    }

    /// Whether a call or a watcher still has to wait for this turn. Otherwise it asks for another one.
    pub fn still_hold(&self, client: &Client, row: usize, reservation: &Reservation) -> bool {
        !client.is_exempt.load(Ordering::Relaxed) && self.rules.load().hold(row, reservation)
    }

    /// Takes memory for a request that waits for a place in the queue to consensus.
    pub fn reserve_waiting(
        &self,
        client: &Arc<Client>,
        bytes: usize,
        is_urgent: bool,
    ) -> Result<Share, TooMany> {
        let budget = if is_urgent { &self.urgent } else { &self.waiting };
        budget.take(client, bytes).ok_or_else(|| {
            client.refused.fetch_add(1, Ordering::Relaxed);
            TooMany { again_after: Duration::from_secs(1) }
        })
    }

    /// Forgets clients that have gone. To be called each second.
    pub fn tidy(&self) {
        let (rules, now) = (self.rules.load(), limiter::now());
        self.clients.tidy(|number| rules.every().all(|rate| rate.has_recovered(number, now)));
    }

    /// Measures how much of each rule is used. To be called each time that `time` has passed.
    pub fn measure(&self, time: Duration) {
        self.rules.load().every().for_each(|rate| rate.measure(time));
    }

    /// All rules, those of the trial last.
    pub fn uses(&self) -> Vec<RuleUse> {
        self.rules.load().uses()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use metastore_proto::config::{Settings, read_with};
    use metastore_proto::rpcs::RPCS;
    use tokio::time::timeout;

    use super::*;

    const REAL: &str = "METASTORE_RATE_LIMITS";
    const TRIAL: &str = "METASTORE_RATE_LIMITS_TRIAL";
    const SECOND: Duration = Duration::from_secs(1);

    /// Rules, and a client.
    fn rates(name: &str, rules: &str, wait: &str) -> (Rates, Arc<Client>) {
        let lines = [(name, rules), ("METASTORE_RATE_LIMIT_WAIT", wait)];
        let lines = lines.map(|(name, text)| (name.to_owned(), text.to_owned()));
        let settings: Settings = read_with([], lines).unwrap().0;
        let rates = Rates::new(&settings.rates);
        let connection = rates.connect((Ipv4Addr::new(10, 0, 0, 1), 1).into());
        (rates, Arc::clone(&connection.client))
    }

    fn row(method: &str) -> usize {
        RPCS.iter().position(|rpc| rpc.method == method).unwrap()
    }

    async fn ask(
        (rates, client): &(Rates, Arc<Client>),
        method: &str,
        bytes: usize,
    ) -> Result<Admission, TooMany> {
        let asked = Asked { client, bytes, deadline: None, received_us: clock::monotonic_us() };
        rates.turn(asked, || row(method), || ()).await
    }

    fn refused(rates: &Rates) -> Vec<u64> {
        rates.uses().iter().map(|rule| rule.counts.refused).collect()
    }

    #[test]
    fn a_watcher_that_goes_before_its_turn_gives_it_back() {
        let (rates, client) = rates(REAL, "watch=1/1", "1s");
        (0..1000).for_each(|_| drop(rates.watcher(&client, row("Watch"))));
        let later = rates.watcher(&client, row("Watch"));
        assert!(later.is_none_or(|turn| turn.at <= Instant::now() + SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_gives_up_leaves_its_turn_to_the_next() {
        let asking = rates(REAL, "Put=1/1", "1s");
        ask(&asking, "Put", 0).await.unwrap();
        assert!(timeout(SECOND / 10, ask(&asking, "Put", 0)).await.is_err());
        ask(&asking, "Put", 0).await.expect("a turn within a second");
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_without_memory_to_wait_is_refused_by_its_rule_and_takes_no_turn() {
        let asking = rates(REAL, "Put=1/1", "1s");
        ask(&asking, "Put", 0).await.unwrap();
        ask(&asking, "Put", WAITING_BYTES).await.unwrap_err();
        assert_eq!(refused(&asking.0), [1]);
        ask(&asking, "Put", 0).await.expect("a turn within a second");
    }

    #[tokio::test]
    async fn answers_count_for_a_trial_as_for_a_limit() {
        for name in [REAL, TRIAL] {
            let asking = rates(name, "client:read=1MiB/1MiB", "0");
            let turn = ask(&asking, "Range", 10).await.unwrap();
            turn.charge(&asking.1, 100 << 20);
            assert_eq!(ask(&asking, "Range", 10).await.is_err(), name == REAL);
            assert_eq!(refused(&asking.0), [1], "{name}");
        }
    }

    #[tokio::test]
    async fn what_the_rule_of_a_client_refuses_takes_nothing_from_the_others() {
        for name in [REAL, TRIAL] {
            let asking = rates(name, "write=1/2,client:write=1/1", "0");
            for _ in 0..4 {
                // The counts are judged.
                drop(ask(&asking, "Put", 0).await);
            }
            assert_eq!(refused(&asking.0), [0, 3], "{name}");
        }
    }

    #[test]
    fn watchers_do_not_hold_up_other_calls() {
        let (rates, client) = rates(REAL, "all=1/1", "0");
        let waiting: Vec<_> = (0..1000).map(|_| rates.watcher(&client, row("Watch"))).collect();
        assert!(waiting.iter().all(Option::is_none));
    }

    #[test]
    fn a_watcher_does_not_wait_for_a_rule_that_is_gone() {
        let (rates, client) = rates(REAL, "watch=1/1", "1s");
        let _first = rates.watcher(&client, row("Watch"));
        let second = rates.watcher(&client, row("Watch")).expect("it waits");
        assert!(rates.still_hold(&client, row("Watch"), &second));
        let (others, _) = self::rates(REAL, "write=1/1", "1s");
        rates.rules.store(others.rules.load_full());
        assert!(!rates.still_hold(&client, row("Watch"), &second));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_does_not_wait_for_a_rule_that_is_gone() {
        let asking = rates(REAL, "Put=1/1", "100s");
        let asking = Arc::new(asking);
        let calls: Vec<_> = (0..50)
            .map(|_| {
                let asking = Arc::clone(&asking);
                tokio::spawn(async move { ask(&asking, "Put", 0).await.is_ok() })
            })
            .collect();
        tokio::time::sleep(SECOND).await;
        let (others, _) = rates(REAL, "write=10000/10000", "100s");
        asking.0.rules.store(others.rules.load_full());
        let changed = Instant::now();
        for call in calls {
            assert!(call.await.unwrap());
        }
        assert!(changed.elapsed() <= 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn only_rules_about_all_calls_hold_for_plain_http_and_it_waits() {
        for (rules, passes) in [("read=1/1,client:Range=1/1", true), ("all=1/1", false)] {
            let (rates, client) = rates(REAL, rules, "0");
            rates.http(&client).await.unwrap();
            assert_eq!(rates.http(&client).await.is_ok(), passes, "{rules}");
        }
    }
}
