//! Tracks what only a series of core's responses can show, such as a leader that stays lost or a
//! member that stops applying entries. The observer, which is the task that polls core, adds each
//! response to a [`Trend`]. The health checks read the trend, and need no state of their own.

use metastore_messages::admin::{ObserveResponse, Phase};
use metastore_settings::HealthSettings;
use tokio::time::Instant;

use super::response::{declares_operation, is_same_process, lag, lag_behind_leader, phase};

/// A member counts as caught up if it has at most this many committed entries left to apply. etcd
/// refuses proposals beyond the same number.
pub const LAG_MAX: u64 = 5000;

/// How many consecutive responses must contradict a fact before it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    pub failures: u32,
    pub successes: u32,
}

impl From<&HealthSettings> for Thresholds {
    fn from(settings: &HealthSettings) -> Self {
        Self { failures: settings.probe_failures, successes: settings.probe_successes }
    }
}

/// No debouncing: one response changes a fact.
impl Default for Thresholds {
    fn default() -> Self {
        Self { failures: 1, successes: 1 }
    }
}

/// What consecutive responses of core show. It is reset when core restarts.
#[derive(Clone, Debug, Default)]
pub struct Trend {
    /// Whether core has a leader.
    pub leader: Debounced,
    /// Whether core can read its own store.
    pub local_read: Debounced,
    /// Consecutive responses in which core's read of its own store had failed.
    pub unread: Option<Streak>,
    /// Consecutive responses in which core had entries to apply but made no progress, and reported
    /// no slow operation that would explain the delay.
    pub unapplied: Option<Streak>,
    /// Whether core has been caught up (see [`LAG_MAX`]) at any time since it started.
    pub has_caught_up: bool,
}

impl Trend {
    /// Adds a response that arrived at the time `at`. `before` is the previous response, with its
    /// time of arrival.
    pub(super) fn fold(
        &mut self,
        response: &ObserveResponse,
        before: Option<(&ObserveResponse, Instant)>,
        at: Instant,
        thresholds: Thresholds,
    ) {
        let before = before.filter(|(before, _)| is_same_process(before, response));
        if before.is_none() {
            *self = Self::default();
        }
        let serves = phase(response) == Phase::Serving;
        let consensus = if serves { response.consensus.as_ref() } else { None };
        let liveness = if serves { response.liveness.as_ref() } else { None };
        self.leader.fold(consensus.map(|consensus| consensus.leader_id != 0), thresholds);
        self.local_read.fold(liveness.map(|liveness| liveness.local_read_ok), thresholds);
        let is_unread = liveness.is_some_and(|liveness| !liveness.local_read_ok);
        Streak::fold(&mut self.unread, is_unread.then_some(at), at);
        let stalled_since = match before {
            Some((before, before_at)) if serves && is_stalled(before, response) => Some(before_at),
            _ => None,
        };
        Streak::fold(&mut self.unapplied, stalled_since, at);
        let has_leader = consensus.is_some_and(|consensus| consensus.leader_id != 0);
        self.has_caught_up |= has_leader && lag_behind_leader(response) <= LAG_MAX;
    }
}

/// A fact that may flicker. It changes when enough consecutive responses contradict it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Debounced {
    /// `None` until the first response in which the fact is true.
    holds: Option<bool>,
    /// Consecutive responses that contradict `holds`.
    contrary: u32,
}

impl Debounced {
    pub fn holds(self) -> bool {
        self.holds == Some(true)
    }

    pub fn contrary(self) -> u32 {
        self.contrary
    }

    /// Adds one response. `None` means that the response lacks the fact, and resets the value to
    /// unknown.
    fn fold(&mut self, fact: Option<bool>, thresholds: Thresholds) {
        let (Some(holds), Some(fact)) = (self.holds, fact) else {
            // An unknown value becomes known with the first response in which the fact is true.
            let holds = if fact == Some(true) { Some(true) } else { None };
            *self = Self { holds, contrary: 0 };
            return;
        };
        let needed = if holds { thresholds.failures } else { thresholds.successes };
        self.contrary = if fact == holds { 0 } else { self.contrary + 1 };
        if self.contrary >= needed {
            *self = Self { holds: Some(fact), contrary: 0 };
        }
    }
}

/// A run of consecutive responses in which the same condition is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Streak {
    pub since: Instant,
    pub until: Instant,
    pub responses: u32,
}

impl Streak {
    /// Updates `streak` for a response that arrived at `at`. If the condition is true in that
    /// response, `began` is the time from which a new streak would count. If `began` is `None`, the
    /// condition is false and the streak ends.
    fn fold(streak: &mut Option<Self>, began: Option<Instant>, at: Instant) {
        *streak = match (*streak, began) {
            (_, None) => None,
            (None, Some(since)) => Some(Self { since, until: at, responses: 1 }),
            (Some(old), Some(_)) => {
                Some(Self { until: at, responses: old.responses.saturating_add(1), ..old })
            }
        };
    }
}

fn is_stalled(before: &ObserveResponse, response: &ObserveResponse) -> bool {
    let applied = |of: &ObserveResponse| of.consensus.as_ref().map(|it| it.applied_index);
    let has_work = lag(before) > 0 && lag(response) > 0;
    has_work && applied(before) == applied(response) && !declares_operation(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter of the first text is a response: `y` the fact is true, `n` it is false, `?` it
    /// is missing. The letter below it says whether the fact holds afterwards.
    #[test]
    fn a_fact_changes_when_the_change_lasts() {
        let thresholds = Thresholds { failures: 3, successes: 2 };
        for (responses, expected) in [
            ("y", "y"),
            ("nny", "nny"),
            ("ynynnyy", "yyyyyyy"),
            ("ynnnn", "yyynn"),
            ("ynnnynyy", "yyynnnny"),
            ("ynnnyyn", "yyynnyy"),
            ("yn?ny", "yynny"),
        ] {
            let mut fact = Debounced::default();
            let mut seen = String::new();
            for letter in responses.chars() {
                fact.fold((letter != '?').then_some(letter == 'y'), thresholds);
                seen.push(if fact.holds() { 'y' } else { 'n' });
            }
            assert_eq!(seen, expected, "{responses}");
        }
    }

    #[test]
    fn with_thresholds_of_one_each_response_counts() {
        let mut fact = Debounced::default();
        for is_true in [true, false, true, false] {
            fact.fold(Some(is_true), Thresholds::default());
            assert_eq!(fact.holds(), is_true);
        }
    }
}
