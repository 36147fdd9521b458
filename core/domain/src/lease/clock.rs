//! The clock by which leases expire. It stands still while no lease can be renewed, so that a
//! client that renews in time does not lose its lease because the leader is paused or is busy with
//! a long apply.

/// The monotonic clock minus the periods in which renewals were impossible. All times are in
/// milliseconds.
#[derive(Debug, Default)]
pub struct LeaseClock {
    /// The monotonic time at which this clock stops unless [`Self::run`] is called again. It is
    /// `None` before the first call, and the clock then runs freely.
    runs_until: Option<i64>,
    /// The total time for which this clock has stood still.
    skipped: i64,
}

impl LeaseClock {
    /// This clock's reading at the monotonic time `now`.
    pub fn at(&self, now: i64) -> i64 {
        self.runs_until.map_or(now, |until| now.min(until)) - self.skipped
    }

    /// Lets the clock run from `now` for at least `span`, because leases can be renewed during that
    /// time. Calls may arrive out of order, so `now` may be earlier than in a previous call.
    pub fn run(&mut self, now: i64, span: i64) {
        let until = self.runs_until.unwrap_or(now);
        self.skipped += (now - until).max(0);
        self.runs_until = Some(until.max(now + span));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_renewals_does_not_count() {
        let mut clock = LeaseClock::default();
        clock.run(1000, 300);
        assert_eq!([1200, 5000].map(|now| clock.at(now)), [1200, 1300]);
        clock.run(5000, 0);
        clock.run(6000, 300);
        assert_eq!(clock.at(6100), 1400);
        clock.run(5000, 300);
        assert_eq!(clock.at(6200), 1500, "a late call changes nothing");
    }
}
