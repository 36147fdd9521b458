//! Which rules hold for a call, and what they decide together.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_proto::config::{Limited, RateRule, RateSettings};
use metastore_proto::rpcs::{Class, RPCS};
use tokio::time::Instant;

use super::admission::{Admission, Reservation, TooMany};
use super::clients::Client;
use super::limiter::{Counts, Rate};

/// A row number selects the rules for a call. Each RPC has its index in [`RPCS`] as its row. Two
/// more rows follow: transactions that only read, and plain HTTP requests.
pub const READING_TXN: usize = RPCS.len();
pub(super) const PLAIN: usize = READING_TXN + 1;

/// The rules in force.
#[derive(Debug, Default)]
pub(super) struct Rules {
    limits: Vec<Arc<Rate>>,
    trial: Vec<Arc<Rate>>,
    wait: Duration,
    /// For each row the enforced rules, and the trial rules, which only count. Without any rule
    /// there are no rows.
    rows: Vec<[Group; 2]>,
}

/// What a rule has counted, for people.
#[derive(Debug)]
pub struct RuleUse {
    pub name: String,
    pub is_trial: bool,
    pub counts: Counts,
    /// In thousandths of the rate, in the last seconds; by the client that used most.
    pub used: u64,
}

/// The rules that hold for a row.
#[derive(Debug)]
struct Group {
    /// Per-client rules come first, so that a call they refuse takes nothing from shared rules.
    rates: Arc<[Arc<Rate>]>,
    /// The rules about bytes. `None` instead of an empty list saves cloning an `Arc` that all
    /// serving threads share, which costs as much as checking a rule.
    of_bytes: Option<Arc<[Arc<Rate>]>>,
}

fn holds(rule: &RateRule, row: usize) -> bool {
    match RPCS.get(row) {
        Some(rpc) => rule.names(rpc, rpc.class),
        None if row == READING_TXN => {
            RPCS.iter().any(|rpc| rpc.method == "Txn" && rule.names(rpc, Class::Read))
        }
        // Plain HTTP has no method and no class.
        None => rule.what == Limited::All,
    }
}

impl Group {
    fn new(rates: &[Arc<Rate>], row: usize) -> Self {
        let holding = rates.iter().filter(|rate| holds(&rate.rule, row)).cloned();
        let (mut rates, of_all): (Vec<_>, Vec<_>) = holding.partition(|rate| rate.rule.per_client);
        rates.extend(of_all);
        let is_of_bytes = |rate: &&Arc<Rate>| rate.is_about_bytes();
        let of_bytes: Arc<[_]> = rates.iter().filter(is_of_bytes).cloned().collect();
        let of_bytes = (!of_bytes.is_empty()).then_some(of_bytes);
        Self { rates: rates.into(), of_bytes }
    }

    /// Takes a turn under each rule, or under none of them. Returns the longest wait.
    fn take(
        &self,
        number: usize,
        now: Duration,
        may_wait: &mut impl FnMut(Duration) -> bool,
    ) -> Result<Duration, Duration> {
        let mut longest = Duration::ZERO;
        // A bit for each rule that delays the call. A list has at most 64 rules.
        let mut delaying = 0_u64;
        for (at, rate) in self.rates.iter().enumerate() {
            match rate.take(number, now, may_wait) {
                Ok(wait) => {
                    longest = longest.max(wait);
                    delaying |= u64::from(!wait.is_zero()) << at;
                }
                Err(wait) => {
                    for (before, rate) in self.rates.iter().take(at).enumerate() {
                        rate.forget_call(number, delaying >> before & 1);
                    }
                    return Err(wait);
                }
            }
        }
        Ok(longest)
    }
}

impl Rules {
    /// A rule that was in force before keeps its state.
    pub(super) fn new(settings: &RateSettings, before: &Self) -> Self {
        let keep = |rules: &[RateRule], before: &[Arc<Rate>]| -> Vec<Arc<Rate>> {
            let rate = |rule: &RateRule| {
                let same = before.iter().find(|rate| rate.rule == *rule);
                same.map_or_else(|| Arc::new(Rate::new(rule.clone())), Arc::clone)
            };
            rules.iter().map(rate).collect()
        };
        let limits = keep(&settings.limits, &before.limits);
        let trial = keep(&settings.trial, &before.trial);
        let rows = if limits.is_empty() && trial.is_empty() { 0 } else { PLAIN + 1 };
        let rows = (0..rows).map(|row| [&limits, &trial].map(|rates| Group::new(rates, row)));
        Self { rows: rows.collect(), limits, trial, wait: settings.wait }
    }

    pub(super) fn every(&self) -> impl Iterator<Item = &Arc<Rate>> {
        self.limits.iter().chain(&self.trial)
    }

    /// Whether the rules that made `reservation` are still in force for this row.
    pub(super) fn hold(&self, row: usize, reservation: &Reservation) -> bool {
        self.rows
            .get(row)
            .is_some_and(|[limits, _trial]| Arc::ptr_eq(&limits.rates, &reservation.rates))
    }

    /// All rules, those of the trial last.
    pub(super) fn uses(&self) -> Vec<RuleUse> {
        let of = |is_trial: bool| {
            move |rate: &Arc<Rate>| RuleUse {
                name: rate.name.clone(),
                is_trial,
                counts: rate.counts(),
                used: rate.used(),
            }
        };
        self.limits.iter().map(of(false)).chain(self.trial.iter().map(of(true))).collect()
    }

    /// How much longer a call may wait: the configured wait minus `has_waited`, and not beyond the
    /// call's deadline.
    pub(super) fn max_wait(&self, has_waited: Duration, deadline: Option<Instant>) -> Duration {
        let max_wait = self.wait.saturating_sub(has_waited);
        let left = |deadline: Instant| deadline.duration_since(Instant::now());
        deadline.map_or(max_wait, |deadline| max_wait.min(left(deadline)))
    }

    /// Admits, delays or refuses a call at the time `now`. Calls `row` only if there are rules, and
    /// `may_wait` only if a rule delays the call. Returns the call's turn, and a reservation if the
    /// call must wait.
    pub(super) fn decide(
        &self,
        client: &Arc<Client>,
        row: impl FnOnce() -> usize,
        bytes: usize,
        now: Duration,
        mut may_wait: impl FnMut(Duration) -> bool,
    ) -> Result<(Admission, Option<Reservation>), TooMany> {
        if self.rows.is_empty() || client.is_exempt.load(Ordering::Relaxed) {
            return Ok(Default::default());
        }
        let Some([limits, trial]) = self.rows.get(row()) else { return Ok(Default::default()) };
        // If the trial rules refuse a call, they are not charged for its answer: under enforced
        // rules the call would have no answer.
        let tried = trial.take(client.number, now, &mut may_wait);
        let wait = limits.take(client.number, now, &mut may_wait).map_err(|again_after| {
            client.refused.fetch_add(1, Ordering::Relaxed);
            TooMany { again_after }
        })?;
        let of_trial = tried.ok().and_then(|_wait| trial.of_bytes.clone());
        let turn = Admission([limits.of_bytes.clone(), of_trial]);
        for rate in turn.0.iter().flatten().flat_map(|rates| rates.iter()) {
            rate.charge_request(client.number, bytes);
        }
        let later = (!wait.is_zero()).then(|| Reservation::new(client, &limits.rates, bytes, wait));
        Ok((turn, later))
    }
}
