//! When each write is due, and which object it is for.

use std::time::Duration;

use super::objects::Kind;

/// A prime: steps of this size visit every object once before any comes again.
const STRIDE: u64 = 15_485_863;

/// The writes of one kind, evenly spread.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    /// Writes in 10,000 seconds.
    rate: u128,
    objects: u64,
}

const RATE_NANOS: u128 = 10_000 * 1_000_000_000;

impl Schedule {
    pub(super) fn new(kind: Kind, nodes: u64) -> Self {
        let for_each_node = match kind {
            Kind::Lease => 1000,
            Kind::Node => 33,
            Kind::Pod => 300,
            Kind::Event => 200,
        };
        Self { rate: for_each_node * u128::from(nodes), objects: kind.per_node() * nodes }
    }

    /// The time from the start to the write with this index.
    pub(super) fn due(self, index: u64) -> Duration {
        let nanos = u128::from(index) * RATE_NANOS / self.rate;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// How many writes are due before `time`.
    pub(super) fn due_before(self, time: Duration) -> u64 {
        u64::try_from((time.as_nanos() * self.rate).div_ceil(RATE_NANOS)).unwrap_or(u64::MAX)
    }

    /// The object of the `turn`-th write. Each write of an event has a new one.
    pub(super) fn object(self, turn: u64) -> u64 {
        turn.checked_rem(self.objects).map_or(turn, |turn| turn * STRIDE % self.objects)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ten_thousand_nodes_write_at_their_rates() {
        let second = Duration::from_secs(1);
        for (kind, rate) in Kind::ALL.into_iter().zip([1000, 33, 300, 200]) {
            let schedule = Schedule::new(kind, 10_000);
            assert_eq!(schedule.due_before(second), rate);
            assert_eq!(schedule.due(rate), second);
        }
    }

    #[test]
    fn every_object_has_its_turn_before_any_has_a_second() {
        let schedule = Schedule::new(Kind::Pod, 30);
        let objects: BTreeSet<_> = (77..377).map(|turn| schedule.object(turn)).collect();
        assert!(objects.into_iter().eq(0..300));
    }
}
