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
    /// The latest monotonic time of any call. Calls come from several threads, and may arrive out
    /// of order. An earlier time counts as this one, so that the clock never goes back, and never
    /// makes up for a period in which a caller has seen it stand still.
    newest: i64,
}

impl LeaseClock {
    /// This clock's reading at the monotonic time `now`.
    pub fn at(&mut self, now: i64) -> i64 {
        self.newest = self.newest.max(now);
        self.runs_until.map_or(self.newest, |until| self.newest.min(until)) - self.skipped
    }

    /// Lets the clock run for at least `span` after `now`, because leases can be renewed during
    /// that time.
    pub fn run(&mut self, now: i64, span: i64) {
        self.newest = self.newest.max(now);
        let until = self.runs_until.unwrap_or(self.newest);
        self.skipped += (self.newest - until).max(0);
        self.runs_until = Some(until.max(self.newest).max(now + span));
    }

    /// Stops the clock at `now`, even if [`Self::run`] has allowed more time.
    pub fn stop(&mut self, now: i64) {
        self.run(now, 0);
        self.runs_until = Some(self.newest);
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

    #[test]
    fn a_late_call_moves_no_reading() {
        let mut clock = LeaseClock::default();
        clock.run(1000, 300);
        assert_eq!(clock.at(1500), 1300);
        clock.run(1290, 300);
        assert_eq!([1500, 1550].map(|now| clock.at(now)), [1300, 1350]);
        clock.stop(1520);
        assert_eq!([1520, 2000].map(|now| clock.at(now)), [1350, 1350]);
    }
}
