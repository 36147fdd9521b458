//! Tracks what only a series of core's responses can show, such as a leader that stays lost or a
//! member that stops applying entries. The observer, which is the task that polls core, adds each
//! response to a [`Trend`]. The health checks read the trend, and need no state of their own.

use metastore_messages::admin::{ObserveResponse, Phase};
use metastore_settings::HealthSettings;
use tokio::time::Instant;

use super::response::{
    TimedResponse, declares_operation, is_same_process, lag, lag_behind_leader, phase,
};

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
    pub failed_reads: Option<Streak>,
    /// Consecutive responses in which core had entries to apply but made no progress, and reported
    /// no slow operation that would explain the delay.
    pub unapplied: Option<Streak>,
    /// Whether core has been caught up (see [`LAG_MAX`]) at any time since it started.
    pub has_caught_up: bool,
}

impl Trend {
    /// Adds a response that arrived at the time `at`. `before` is the previous response.
    pub(super) fn record(
        &mut self,
        response: &ObserveResponse,
        before: Option<&TimedResponse>,
        at: Instant,
        thresholds: Thresholds,
    ) {
        let before = before.filter(|before| is_same_process(&before.response, response));
        if before.is_none() {
            // This is the first response of a new process.
            *self = Self::default();
        }

        // These facts are unknown unless core is serving.
        let serves = phase(response) == Phase::Serving;
        let consensus = if serves { response.consensus.as_ref() } else { None };
        let liveness = if serves { response.liveness.as_ref() } else { None };
        let has_leader = consensus.map(|consensus| consensus.leader_id != 0);
        let can_read = liveness.map(|liveness| liveness.local_read_ok);

        self.leader.record(has_leader, thresholds);
        self.local_read.record(can_read, thresholds);
        self.failed_reads = match can_read {
            Some(false) => Some(Streak::start_or_extend(self.failed_reads, at, at)),
            Some(true) | None => None,
        };
        self.unapplied = match before {
            // A stall shows between two responses, so it counts from the earlier one.
            Some(before) if serves && is_stalled(&before.response, response) => {
                Some(Streak::start_or_extend(self.unapplied, before.at, at))
            }
            Some(_) | None => None,
        };
        if has_leader == Some(true) && lag_behind_leader(response) <= LAG_MAX {
            self.has_caught_up = true;
        }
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
    fn record(&mut self, fact: Option<bool>, thresholds: Thresholds) {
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
    /// Extends the `ongoing` streak by a response that arrived at `until`. If there is no streak,
    /// starts one that counts from `since`.
    fn start_or_extend(ongoing: Option<Self>, since: Instant, until: Instant) -> Self {
        match ongoing {
            None => Self { since, until, responses: 1 },
            Some(ongoing) => {
                Self { since: ongoing.since, until, responses: ongoing.responses.saturating_add(1) }
            }
        }
    }
}

/// Whether core had entries to apply in both responses, applied none between them, and reports no
/// operation that would explain the delay.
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
                fact.record((letter != '?').then_some(letter == 'y'), thresholds);
                seen.push(if fact.holds() { 'y' } else { 'n' });
            }
            assert_eq!(seen, expected, "{responses}");
        }
    }

    #[test]
    fn with_thresholds_of_one_each_response_counts() {
        let mut fact = Debounced::default();
        for is_true in [true, false, true, false] {
            fact.record(Some(is_true), Thresholds::default());
            assert_eq!(fact.holds(), is_true);
        }
    }
}
