//! When leases end, by the clock of the leader. `now` is always an argument, in milliseconds of a
//! clock that never goes back.
//!
//! Renewals are not replicated, so a new leader restarts every countdown. To keep a long lease from
//! being extended by each change of leader, the leader periodically writes its remaining time to
//! the Raft log as a *checkpoint*.

use std::collections::{BTreeMap, BTreeSet};

/// A lease with its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Countdown {
    ttl_ms: i64,
    deadline: i64,
    /// The remaining time at the newest applied checkpoint, or 0 if there is none.
    checkpoint_left_ms: i64,
    /// A checkpoint is applied, or only proposed and so not in `checkpoint_left_ms` yet. It must be
    /// removed before the lease is renewed.
    has_checkpoint: bool,
    /// The time of the last grant, checkpoint or renewal request. The next checkpoint is due one
    /// interval later.
    checkpoint_interval_start: i64,
}

/// The error for a renewal of a lease that has a checkpoint in the log. Another entry must first
/// remove the checkpoint, or else the next leader would end the lease too early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpointed;

/// The granted and the remaining time of a lease, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeToLive {
    pub granted: i64,
    pub remaining: i64,
}

impl TimeToLive {
    /// A lease that has all of its time left.
    pub const fn full(granted: i64) -> Self {
        Self { granted, remaining: granted }
    }
}

/// Deadlines of all leases, the earliest first.
#[derive(Debug, Default)]
pub struct Deadlines {
    /// The countdown of each lease, by id.
    countdowns: BTreeMap<i64, Countdown>,
    /// The deadline and the id of each lease.
    order: BTreeSet<(i64, i64)>,
    /// The lease at which the next search for checkpoints begins.
    search_from: i64,
}

impl Deadlines {
    /// Starts or restarts the countdown of a lease. `ttl` is in seconds. It is 0 for a lease whose
    /// keys are being deleted in several steps: a deadline that has passed is then kept, so that
    /// the lease keeps its position in the order of expiry.
    pub fn start(&mut self, id: i64, ttl: i64, now: i64) {
        let ttl_ms = ttl.saturating_mul(1000);
        let after_ttl = now.saturating_add(ttl_ms);
        let deadline = match self.countdowns.get(&id) {
            Some(countdown) if ttl == 0 => countdown.deadline.min(after_ttl),
            Some(_) | None => after_ttl,
        };
        self.stop(id);
        let countdown = Countdown {
            ttl_ms,
            deadline,
            checkpoint_left_ms: 0,
            has_checkpoint: false,
            checkpoint_interval_start: now,
        };
        self.countdowns.insert(id, countdown);
        self.order.insert((deadline, id));
    }

    /// Records that a checkpoint was applied. `left` is in seconds, and 0 removes the checkpoint.
    pub fn checkpoint(&mut self, id: i64, left: i64, now: i64) {
        if let Some(countdown) = self.countdowns.get_mut(&id) {
            countdown.checkpoint_left_ms = left.saturating_mul(1000);
            countdown.has_checkpoint = left > 0;
            countdown.checkpoint_interval_start = now;
        }
    }

    /// Selects up to `limit` leases that need a checkpoint, marks them as having one, and returns
    /// each id with its remaining seconds. The caller must write the checkpoints.
    ///
    /// A lease needs a checkpoint if its TTL exceeds `interval_ms` and its last grant, renewal or
    /// checkpoint is at least `interval_ms` old. Each search continues where the last one ended, so
    /// every lease gets its turn however many are due.
    pub fn due_for_checkpoint(
        &mut self,
        now: i64,
        interval_ms: i64,
        limit: usize,
    ) -> Vec<(i64, i64)> {
        let is_due = |countdown: &Countdown| {
            countdown.ttl_ms > interval_ms
                && countdown.deadline > now
                && now.saturating_sub(countdown.checkpoint_interval_start) >= interval_ms
        };
        let from_cursor = self.countdowns.range(self.search_from..);
        let before_cursor = self.countdowns.range(..self.search_from);
        let due: Vec<_> = from_cursor
            .chain(before_cursor)
            .filter(|(_, countdown)| is_due(countdown))
            .take(limit)
            .map(|(id, countdown)| (*id, seconds_rounded_up(countdown.deadline - now)))
            .collect();
        for (id, _) in &due {
            if let Some(countdown) = self.countdowns.get_mut(id) {
                countdown.has_checkpoint = true;
                countdown.checkpoint_interval_start = now;
            }
            self.search_from = id.wrapping_add(1);
        }
        due
    }

    pub fn stop(&mut self, id: i64) {
        if let Some(countdown) = self.countdowns.remove(&id) {
            self.order.remove(&(countdown.deadline, id));
        }
    }

    /// Gives the lease its full time again and returns that time in seconds; `None` if the lease
    /// does not exist or has run out.
    pub fn renew(&mut self, id: i64, now: i64) -> Result<Option<i64>, Checkpointed> {
        let Some(countdown) = self.countdowns.get_mut(&id) else { return Ok(None) };
        let is_being_revoked = countdown.ttl_ms == 0;
        if countdown.deadline <= now || is_being_revoked {
            return Ok(None);
        }
        if countdown.has_checkpoint {
            // Postpone the next checkpoint. If one were proposed right after the entry that removes
            // this one, the lease would be renewed between the two entries, and the log would keep
            // the remaining time from before the renewal.
            countdown.checkpoint_interval_start = now;
            return Err(Checkpointed);
        }
        let ttl = countdown.ttl_ms / 1000;
        self.start(id, ttl, now);
        Ok(Some(ttl))
    }

    /// As in etcd, the remaining time is rounded down: a new lease of 10 s reports 9.
    pub fn time_to_live(&self, id: i64, now: i64) -> Option<TimeToLive> {
        let countdown = self.countdowns.get(&id)?;
        // Subtracting a millisecond makes a whole number of seconds round down too.
        Some(TimeToLive {
            granted: countdown.ttl_ms / 1000,
            remaining: (countdown.deadline - now - 1).max(0) / 1000,
        })
    }

    /// Each lease with its granted time in seconds.
    pub fn ttls(&self) -> impl Iterator<Item = (i64, i64)> {
        self.countdowns.iter().map(|(id, countdown)| (*id, countdown.ttl_ms / 1000))
    }

    /// All leases, in the order in which they end.
    pub fn by_deadline(&self) -> Vec<i64> {
        self.order.iter().map(|(_, id)| *id).collect()
    }

    pub fn count(&self) -> usize {
        self.countdowns.len()
    }

    /// Leases that have run out, at most `limit` of them.
    pub fn expired(&self, now: i64, limit: usize) -> Vec<i64> {
        self.order
            .iter()
            .take_while(|(deadline, _)| *deadline <= now)
            .take(limit)
            .map(|(_, id)| *id)
            .collect()
    }

    /// Restarts every countdown on a new leader. Each lease gets the time of its last checkpoint,
    /// or else its full TTL, plus `grace_ms`.
    pub fn restart_all(&mut self, now: i64, grace_ms: i64) {
        let all: Vec<_> = self.countdowns.iter().map(|(id, countdown)| (*id, *countdown)).collect();
        let after_grace = now.saturating_add(grace_ms);
        for (id, before) in all {
            self.start(id, before.ttl_ms / 1000, after_grace);
            // `start` has given the lease its full TTL, and has cleared its checkpoint. If there
            // was a checkpoint, restore it, and move the deadline accordingly.
            if before.checkpoint_left_ms > 0
                && let Some(countdown) = self.countdowns.get_mut(&id)
            {
                self.order.remove(&(countdown.deadline, id));
                countdown.deadline = after_grace.saturating_add(before.checkpoint_left_ms);
                countdown.checkpoint_left_ms = before.checkpoint_left_ms;
                countdown.has_checkpoint = true;
                self.order.insert((countdown.deadline, id));
            }
        }
    }
}

/// A checkpoint rounds the remaining time up, so that no lease ends early.
fn seconds_rounded_up(ms: i64) -> i64 {
    (ms + 999) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewed_lease_outlives_its_first_deadline() {
        let mut deadlines = Deadlines::default();
        deadlines.start(7, 2, 0);
        assert_eq!(deadlines.renew(7, 1500), Ok(Some(2)));
        assert_eq!(deadlines.expired(2500, 10), Vec::<i64>::new());
        assert_eq!(deadlines.time_to_live(7, 2500), Some(TimeToLive { granted: 2, remaining: 0 }));
        assert_eq!(deadlines.expired(3500, 10), vec![7]);
        assert_eq!(deadlines.renew(7, 3500), Ok(None));
    }

    #[test]
    fn a_lease_that_ends_already_stays_the_first() {
        let mut deadlines = Deadlines::default();
        deadlines.start(1, 1, 0);
        deadlines.start(2, 2, 0);
        deadlines.start(1, 0, 5000);
        assert_eq!(deadlines.expired(5000, 10), vec![1, 2]);
        deadlines.restart_all(6000, 1000);
        assert_eq!((deadlines.renew(1, 6000), deadlines.expired(6000, 10)), (Ok(None), vec![1]));
    }

    #[test]
    fn a_lease_that_no_client_renews_ends_however_often_the_leader_changes() {
        let mut deadlines = Deadlines::default();
        deadlines.start(1, 3600, 0);
        deadlines.start(2, 60, 0);
        let mut now = 0;
        // Each half of an hour another member leads.
        while deadlines.expired(now, 1).is_empty() || deadlines.expired(now, 9) == [2] {
            now += 300_000;
            for (id, left) in deadlines.due_for_checkpoint(now, 300_000, 10) {
                deadlines.checkpoint(id, left, now);
            }
            if now % 1_800_000 == 0 {
                deadlines.restart_all(now, 1000);
            }
            assert!(now < 4_000_000, "it does not end");
        }
        assert!(now >= 3_600_000);
    }

    #[test]
    fn each_lease_gets_a_checkpoint_although_more_are_due_than_an_interval_writes() {
        let mut deadlines = Deadlines::default();
        (-50..50).for_each(|id| deadlines.start(id, 3600, 0));
        // Two searches in each interval, of ten leases each.
        let due = (2..12).flat_map(|half| deadlines.due_for_checkpoint(half * 500, 1000, 10));
        assert_eq!(due.map(|(id, _)| id).collect::<BTreeSet<_>>().len(), 100);
    }

    #[test]
    fn a_renewed_lease_has_no_checkpoint() {
        let mut deadlines = Deadlines::default();
        deadlines.start(1, 3600, 0);
        assert_eq!(deadlines.due_for_checkpoint(600_000, 300_000, 10), [(1, 3000)]);
        assert_eq!(deadlines.renew(1, 650_000), Err(Checkpointed), "also before it is written");
        deadlines.checkpoint(1, 0, 700_000);
        assert_eq!(deadlines.renew(1, 700_000), Ok(Some(3600)));
        deadlines.restart_all(800_000, 0);
        assert_eq!(
            deadlines.time_to_live(1, 800_000),
            Some(TimeToLive { granted: 3600, remaining: 3599 })
        );
    }

    #[test]
    fn no_checkpoint_is_due_while_a_renewal_removes_the_last_one() {
        let mut deadlines = Deadlines::default();
        deadlines.start(1, 3600, 0);
        deadlines.checkpoint(1, 3300, 300_000);
        assert_eq!(deadlines.renew(1, 599_999), Err(Checkpointed));
        assert_eq!(deadlines.due_for_checkpoint(600_000, 300_000, 10), []);
    }

    #[test]
    fn leases_come_in_the_order_in_which_they_end() {
        let mut deadlines = Deadlines::default();
        deadlines.start(1, 30, 0);
        deadlines.start(2, 10, 0);
        assert_eq!(deadlines.by_deadline(), vec![2, 1]);
        deadlines.stop(2);
        assert_eq!(deadlines.by_deadline(), vec![1]);
    }
}
