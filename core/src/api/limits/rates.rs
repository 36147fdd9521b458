//! Applies the rate limits (*rules*) that an operator has configured for the clients of this
//! member. A call passes, is delayed, or is refused. A delayed call holds a reservation for the
//! time at which it may start. Trial rules only count what they would do.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use metastore_settings::RateSettings;
use tokio::time::{Instant, sleep_until};

use super::admission::{Admission, Reservation, TooMany};
use super::clients::{Clients, Connection};
use super::limiter;
use super::names::ClientName;
use super::rules::{PLAIN_HTTP, RuleUse, Rules};
use crate::clock;

/// How often a waiting call checks whether its rules still apply.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The effective rules, and the clients to which they apply.
#[derive(Debug)]
pub struct Rates {
    pub clients: Clients,
    rules: ArcSwap<Rules>,
}

/// A call that is to be admitted.
#[derive(Debug, Clone, Copy)]
pub struct AdmissionRequest<'c> {
    pub connection: &'c Connection,
    /// The length of the request.
    pub bytes: usize,
    pub deadline: Option<Instant>,
    /// When the request arrived, in microseconds of the monotonic clock.
    pub received_us: i64,
}

/// Why the wait for a reservation has ended.
enum WaitEnd {
    Due,
    /// The call needs a new decision.
    RulesChanged,
}

impl Rates {
    pub fn new(settings: &RateSettings) -> Self {
        let rates = Self { clients: Clients::default(), rules: ArcSwap::default() };
        rates.change(settings);
        rates
    }

    /// Replaces the rules.
    pub fn change(&self, settings: &RateSettings) {
        self.rules.store(Arc::new(Rules::new(settings, &self.rules.load())));
        self.clients.set_exempt(&settings.exempt);
    }

    /// Registers a connection whose client has neither a user nor a certificate, and is identified
    /// by its address.
    pub fn connect(&self, address: SocketAddr) -> Connection {
        self.connect_as(ClientName::Address(address.ip().into()), address)
    }

    /// Registers a connection from `address` whose calls count for the client `name`.
    pub fn connect_as(&self, name: ClientName, address: SocketAddr) -> Connection {
        let rules = self.rules.load();
        let forget = |slot_index: usize| rules.all_rates().for_each(|rate| rate.forget(slot_index));
        self.clients.connect_as(name, address, forget)
    }

    /// The longest wait that the settings allow, for a new call without a deadline.
    pub fn max_wait(&self) -> Duration {
        self.rules.load().max_wait(Duration::ZERO, None)
    }

    /// Waits until the call is admitted, or refuses it if it would wait too long.
    ///
    /// `call_type` selects the rules, and is called only if there are any. It returns the RPC's
    /// index in `RPCS`, or [`super::READING_TXN`]. `on_delayed` is called when a call is admitted
    /// after a delay.
    pub async fn admit(
        &self,
        request: AdmissionRequest<'_>,
        call_type: impl Fn() -> usize,
        on_delayed: impl FnOnce(),
    ) -> Result<Admission, TooMany> {
        let AdmissionRequest { connection, bytes, deadline, received_us } = request;
        let received = limiter::from_monotonic_us(received_us);
        let mut now = received;
        loop {
            let (admission, reservation) = {
                let rules = self.rules.load();
                rules.decide(connection, &call_type, bytes, now, |wait| {
                    let has_waited = now.saturating_sub(received);
                    wait <= rules.max_wait(has_waited, deadline)
                })?
            };
            let Some(reservation) = reservation else {
                // `now` advances only after a wait that a change of the rules has ended.
                let was_delayed = now > received;
                if was_delayed {
                    on_delayed();
                }
                return Ok(admission);
            };
            match self.wait_until_due(connection, &call_type, &reservation).await {
                WaitEnd::Due => {
                    on_delayed();
                    return Ok(admission);
                }
                // The reservation is dropped, which refunds its charge.
                WaitEnd::RulesChanged => now = limiter::now(),
            }
        }
    }

    /// Waits until the reservation is due, or until its rules no longer apply.
    async fn wait_until_due(
        &self,
        connection: &Connection,
        call_type: impl Fn() -> usize,
        reservation: &Reservation,
    ) -> WaitEnd {
        loop {
            sleep_until(reservation.at.min(Instant::now() + POLL_INTERVAL)).await;
            if Instant::now() >= reservation.at {
                return WaitEnd::Due;
            }
            if !self.still_apply(connection, call_type(), reservation) {
                return WaitEnd::RulesChanged;
            }
        }
    }

    /// Waits until a plain HTTP request may be answered.
    pub async fn admit_http(&self, connection: &Connection) -> Result<(), TooMany> {
        let request = AdmissionRequest {
            connection,
            bytes: 0,
            deadline: None,
            received_us: clock::monotonic_us(),
        };
        self.admit(request, || PLAIN_HTTP, || ()).await.map(drop)
    }

    /// Charges a new watcher to the rules. Returns its reservation, or `None` if it may start now.
    /// A watcher is never refused, however long it has to wait.
    pub fn reserve_watcher(
        &self,
        connection: &Connection,
        call_type: usize,
    ) -> Option<Reservation> {
        let rules = self.rules.load();
        let decided = rules.decide(connection, || call_type, 0, limiter::now(), |_wait| true);
        let (_admission, reservation) = decided.ok()?;
        reservation
    }

    /// Whether the rules that made `reservation` still apply to the call or watcher. If they do
    /// not, it needs a new reservation.
    pub fn still_apply(
        &self,
        connection: &Connection,
        call_type: usize,
        reservation: &Reservation,
    ) -> bool {
        !connection.is_exempt() && self.rules.load().still_apply(call_type, reservation)
    }

    /// Forgets clients that have gone. To be called each second.
    pub fn tidy(&self) {
        let rules = self.rules.load();
        let now = limiter::now();
        self.clients
            .tidy(|slot_index| rules.all_rates().all(|rate| rate.has_recovered(slot_index, now)));
    }

    /// Measures how much of each rule was used in `elapsed`, the time since the previous
    /// measurement.
    pub fn measure(&self, elapsed: Duration) {
        self.rules.load().all_rates().for_each(|rate| rate.measure(elapsed));
    }

    /// Reports the counts and the use of each rule. The trial rules come last.
    pub fn uses(&self) -> Vec<RuleUse> {
        self.rules.load().uses()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use metastore_messages::rpcs::RPCS;
    use metastore_settings::{Exempt, Settings, read_with};
    use tokio::time::timeout;

    use super::*;

    const REAL: &str = "METASTORE_RATE_LIMITS";
    const TRIAL: &str = "METASTORE_RATE_LIMITS_TRIAL";
    const SECOND: Duration = Duration::from_secs(1);

    /// Rules, and a client.
    fn rates(name: &str, rules: &str, wait: &str) -> (Rates, Connection) {
        let lines = [(name, rules), ("METASTORE_RATE_LIMIT_WAIT", wait)];
        let lines = lines.map(|(name, text)| (name.to_owned(), text.to_owned()));
        let settings: Settings = read_with([], lines).unwrap().0;
        let rates = Rates::new(&settings.rates);
        let connection = rates.connect((Ipv4Addr::new(10, 0, 0, 1), 1).into());
        (rates, connection)
    }

    fn call_type(method: &str) -> usize {
        RPCS.iter().position(|rpc| rpc.method == method).unwrap()
    }

    async fn admit(
        (rates, connection): &(Rates, Connection),
        method: &str,
        bytes: usize,
    ) -> Result<Admission, TooMany> {
        let request = AdmissionRequest {
            connection,
            bytes,
            deadline: None,
            received_us: clock::monotonic_us(),
        };
        rates.admit(request, || call_type(method), || ()).await
    }

    fn refused(rates: &Rates) -> Vec<u64> {
        rates.uses().iter().map(|rule| rule.counts.refused).collect()
    }

    #[test]
    fn a_watcher_that_is_cancelled_early_refunds_its_reservation() {
        let (rates, client) = rates(REAL, "watch=1/1", "1s");
        (0..1000).for_each(|_| drop(rates.reserve_watcher(&client, call_type("Watch"))));
        let reservation = rates.reserve_watcher(&client, call_type("Watch"));
        assert!(reservation.is_none_or(|it| it.at <= Instant::now() + SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_gives_up_refunds_its_reservation() {
        let setup = rates(REAL, "Put=1/1", "1s");
        admit(&setup, "Put", 0).await.unwrap();
        assert!(timeout(SECOND / 10, admit(&setup, "Put", 0)).await.is_err());
        admit(&setup, "Put", 0).await.expect("admitted within a second");
    }

    #[tokio::test]
    async fn responses_count_for_a_trial_as_for_a_limit() {
        for name in [REAL, TRIAL] {
            let setup = rates(name, "client:read=1MiB/1MiB", "0");
            let admission = admit(&setup, "Range", 10).await.unwrap();
            admission.charge_response(&setup.1.client, 100 << 20);
            assert_eq!(admit(&setup, "Range", 10).await.is_err(), name == REAL);
            assert_eq!(refused(&setup.0), [1], "{name}");
        }
    }

    #[tokio::test]
    async fn what_the_rule_of_a_client_refuses_takes_nothing_from_the_others() {
        for name in [REAL, TRIAL] {
            let setup = rates(name, "write=1/2,client:write=1/1", "0");
            for _ in 0..4 {
                // Only the counts are checked.
                drop(admit(&setup, "Put", 0).await);
            }
            assert_eq!(refused(&setup.0), [0, 3], "{name}");
        }
    }

    #[tokio::test]
    async fn a_user_has_one_rate_at_all_addresses_and_exempt_calls_take_none_of_it() {
        let (rates, anonymous) = rates(REAL, "client:all=1/1", "0");
        rates.clients.set_exempt(&[Exempt::Network("10.0.0.9/32".parse().unwrap())]);
        let calls = [
            ("a", 9, true),
            ("a", 1, true),
            ("a", 2, false),
            ("a", 9, true),
            ("b", 1, true),
            ("b", 1, false),
        ];
        let received_us = clock::monotonic_us();
        for (user, last, passes) in calls {
            let address = SocketAddr::from((Ipv4Addr::new(10, 0, 0, last), 1));
            let connection = rates.connect_as(ClientName::User(user.into()), address);
            let request =
                AdmissionRequest { connection: &connection, bytes: 0, deadline: None, received_us };
            let admitted = rates.admit(request, || call_type("Put"), || ()).await;
            assert_eq!(admitted.is_ok(), passes, "{user} from {address}");
        }
        rates.admit_http(&anonymous).await.expect("the users took nothing from their address");
    }

    #[test]
    fn watchers_do_not_hold_up_other_calls() {
        let (rates, client) = rates(REAL, "all=1/1", "0");
        let waiting: Vec<_> =
            (0..1000).map(|_| rates.reserve_watcher(&client, call_type("Watch"))).collect();
        assert!(waiting.iter().all(Option::is_none));
    }

    #[test]
    fn a_watcher_does_not_wait_for_a_rule_that_is_gone() {
        let (rates, client) = rates(REAL, "watch=1/1", "1s");
        let _first = rates.reserve_watcher(&client, call_type("Watch"));
        let second = rates.reserve_watcher(&client, call_type("Watch")).expect("it waits");
        assert!(rates.still_apply(&client, call_type("Watch"), &second));
        let (others, _) = self::rates(REAL, "write=1/1", "1s");
        rates.rules.store(others.rules.load_full());
        assert!(!rates.still_apply(&client, call_type("Watch"), &second));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_does_not_wait_for_a_rule_that_is_gone() {
        let setup = rates(REAL, "Put=1/1", "100s");
        let setup = Arc::new(setup);
        let calls: Vec<_> = (0..50)
            .map(|_| {
                let setup = Arc::clone(&setup);
                tokio::spawn(async move { admit(&setup, "Put", 0).await.is_ok() })
            })
            .collect();
        tokio::time::sleep(SECOND).await;
        let (others, _) = rates(REAL, "write=10000/10000", "100s");
        setup.0.rules.store(others.rules.load_full());
        let changed = Instant::now();
        for call in calls {
            assert!(call.await.unwrap());
        }
        assert!(changed.elapsed() <= 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn only_rules_about_all_calls_apply_to_plain_http_and_it_waits() {
        for (rules, passes) in [("read=1/1,client:Range=1/1", true), ("all=1/1", false)] {
            let (rates, client) = rates(REAL, rules, "0");
            rates.admit_http(&client).await.unwrap();
            assert_eq!(rates.admit_http(&client).await.is_ok(), passes, "{rules}");
        }
    }
}
