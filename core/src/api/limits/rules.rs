//! Selects the rate limits (*rules*) that apply to a call, and combines their decisions.
//!
//! A rule limits calls or bytes, for each client separately or for all clients together. An
//! enforced rule delays or refuses calls. A trial rule only counts what it would have done. A
//! [`Rate`] is a rule together with its state, in which each client has a numbered slot.
//!
//! The *call type* selects the rules for a call. For an RPC, it is the RPC's index in [`RPCS`]. Two
//! more call types, [`READING_TXN`] and [`PLAIN_HTTP`], have the numbers after the last RPC.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_messages::rpcs::{Class, RPCS};
use metastore_settings::{Limited, RateRule, RateSettings};
use tokio::time::Instant;

use super::admission::{Admission, Reservation, TooMany};
use super::clients::Connection;
use super::limiter::{Counts, Rate, Verdict};

/// The call type of transactions that only read.
pub const READING_TXN: usize = RPCS.len();
/// The call type of plain HTTP requests.
pub(super) const PLAIN_HTTP: usize = READING_TXN + 1;

/// The effective rules.
#[derive(Debug, Default)]
pub(super) struct Rules {
    enforced: Vec<Arc<Rate>>,
    trial: Vec<Arc<Rate>>,
    /// The longest time for which a call may be delayed.
    wait: Duration,
    /// The index is the call type. Without any rule this is empty.
    by_call_type: Vec<CallTypeRules>,
}

/// All rules that apply to a call type.
#[derive(Debug)]
struct CallTypeRules {
    enforced: RuleSet,
    /// Trial rules only count.
    trial: RuleSet,
}

/// What a rule has counted, for metrics and the status page.
#[derive(Debug)]
pub struct RuleUse {
    pub name: String,
    pub is_trial: bool,
    pub counts: Counts,
    /// The use in the last few seconds, in thousandths of the rate. For a per-client rule, it is
    /// the use by the busiest client.
    pub used: u64,
}

/// The enforced rules or the trial rules that apply to a call type.
#[derive(Debug)]
struct RuleSet {
    /// Per-client rules come first, so that a call they refuse takes nothing from shared rules.
    rates: Arc<[Arc<Rate>]>,
    /// The subset of `rates` that limits bytes. It is `None` instead of an empty list, because
    /// cloning an `Arc` that all workers share costs as much as checking a rule.
    byte_rates: Option<Arc<[Arc<Rate>]>>,
}

fn applies(rule: &RateRule, call_type: usize) -> bool {
    match RPCS.get(call_type) {
        Some(rpc) => rule.applies_to(rpc, rpc.class),
        None if call_type == READING_TXN => {
            RPCS.iter().any(|rpc| rpc.method == "Txn" && rule.applies_to(rpc, Class::Read))
        }
        // Plain HTTP has no method and no class.
        None => rule.what == Limited::All,
    }
}

/// Returns the state of each rule: the one in `before` if it has the same rule, or else a new one.
fn reuse_or_create(rules: &[RateRule], before: &[Arc<Rate>]) -> Vec<Arc<Rate>> {
    let rate_of = |rule: &RateRule| match before.iter().find(|rate| rate.rule == *rule) {
        Some(same) => Arc::clone(same),
        None => Arc::new(Rate::new(rule.clone())),
    };
    rules.iter().map(rate_of).collect()
}

impl RuleSet {
    fn new(rates: &[Arc<Rate>], call_type: usize) -> Self {
        let applying = rates.iter().filter(|rate| applies(&rate.rule, call_type)).cloned();
        let (mut rates, shared_rates): (Vec<_>, Vec<_>) =
            applying.partition(|rate| rate.rule.per_client);
        rates.extend(shared_rates);
        let limits_bytes = |rate: &&Arc<Rate>| rate.is_about_bytes();
        let byte_rates: Arc<[_]> = rates.iter().filter(limits_bytes).cloned().collect();
        let byte_rates = if byte_rates.is_empty() { None } else { Some(byte_rates) };
        Self { rates: rates.into(), byte_rates }
    }

    /// Charges the call to each rule, or to none of them. An accepted call gets the longest wait.
    fn take(
        &self,
        slot_index: usize,
        now: Duration,
        may_wait: &mut impl FnMut(Duration) -> bool,
    ) -> Verdict {
        let mut longest = Duration::ZERO;
        // A bit for each rule that delays the call. A list has at most 64 rules.
        let mut delaying = 0_u64;
        for (index, rate) in self.rates.iter().enumerate() {
            match rate.take(slot_index, now, may_wait) {
                Verdict::Accepted { wait } => {
                    longest = longest.max(wait);
                    if !wait.is_zero() {
                        delaying |= 1 << index;
                    }
                }
                refused @ Verdict::Refused { .. } => {
                    for (earlier, rate) in self.rates.iter().take(index).enumerate() {
                        let was_delayed = delaying & (1 << earlier) != 0;
                        rate.undo_take(slot_index, was_delayed);
                    }
                    return refused;
                }
            }
        }
        Verdict::Accepted { wait: longest }
    }
}

impl Rules {
    /// Builds the rules from the settings. A rule that is also in `before` keeps its state.
    pub(super) fn new(settings: &RateSettings, before: &Self) -> Self {
        let enforced = reuse_or_create(&settings.limits, &before.enforced);
        let trial = reuse_or_create(&settings.trial, &before.trial);
        let call_types = if enforced.is_empty() && trial.is_empty() { 0 } else { PLAIN_HTTP + 1 };
        let by_call_type = (0..call_types).map(|call_type| CallTypeRules {
            enforced: RuleSet::new(&enforced, call_type),
            trial: RuleSet::new(&trial, call_type),
        });
        Self { by_call_type: by_call_type.collect(), enforced, trial, wait: settings.wait }
    }

    pub(super) fn all_rates(&self) -> impl Iterator<Item = &Arc<Rate>> {
        self.enforced.iter().chain(&self.trial)
    }

    /// Whether the rules that made `reservation` still apply to this call type.
    pub(super) fn still_apply(&self, call_type: usize, reservation: &Reservation) -> bool {
        self.by_call_type
            .get(call_type)
            .is_some_and(|rules| Arc::ptr_eq(&rules.enforced.rates, &reservation.rates))
    }

    /// Reports the counts and the use of each rule. The trial rules come last.
    pub(super) fn uses(&self) -> Vec<RuleUse> {
        let use_of = |rate: &Arc<Rate>| RuleUse {
            name: rate.name.clone(),
            is_trial: false,
            counts: rate.counts(),
            used: rate.used_thousandths(),
        };
        let trial = self.trial.iter().map(|rate| RuleUse { is_trial: true, ..use_of(rate) });
        self.enforced.iter().map(use_of).chain(trial).collect()
    }

    /// How much longer a call may wait: the configured wait minus `has_waited`, and not beyond the
    /// call's deadline.
    pub(super) fn max_wait(&self, has_waited: Duration, deadline: Option<Instant>) -> Duration {
        let max_wait = self.wait.saturating_sub(has_waited);
        match deadline {
            Some(deadline) => max_wait.min(deadline.duration_since(Instant::now())),
            None => max_wait,
        }
    }

    /// Admits, delays or refuses a call at the time `now`. Calls `call_type` only if there are
    /// rules, and `may_wait` only if a rule delays the call. Returns the call's admission, and a
    /// reservation if the call must wait.
    pub(super) fn decide(
        &self,
        connection: &Connection,
        call_type: impl FnOnce() -> usize,
        bytes: usize,
        now: Duration,
        mut may_wait: impl FnMut(Duration) -> bool,
    ) -> Result<(Admission, Option<Reservation>), TooMany> {
        if self.by_call_type.is_empty() || connection.is_exempt() {
            return Ok((Admission::default(), None));
        }
        let Some(CallTypeRules { enforced, trial }) = self.by_call_type.get(call_type()) else {
            return Ok((Admission::default(), None));
        };
        let client = &connection.client;
        // The trial rules come first, so they also count the calls that an enforced rule refuses.
        let trial_verdict = trial.take(client.slot_index, now, &mut may_wait);
        let wait = match enforced.take(client.slot_index, now, &mut may_wait) {
            Verdict::Accepted { wait } => wait,
            Verdict::Refused { again_after } => {
                client.refused.fetch_add(1, Ordering::Relaxed);
                return Err(TooMany { again_after });
            }
        };

        // If the trial rules refuse a call, they are not charged for its response: under enforced
        // rules the call would have no response.
        let trial_byte_rates = match trial_verdict {
            Verdict::Accepted { .. } => trial.byte_rates.clone(),
            Verdict::Refused { .. } => None,
        };
        let admission =
            Admission { enforced: enforced.byte_rates.clone(), trial: trial_byte_rates };
        admission.charge_request(client, bytes);
        if wait.is_zero() {
            return Ok((admission, None));
        }
        Ok((admission, Some(Reservation::new(client, &enforced.rates, bytes, wait))))
    }
}
