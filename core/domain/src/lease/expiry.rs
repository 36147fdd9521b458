//! When leases end, by the clock of the leader. `now` is always an argument, in milliseconds of a
//! clock that never goes back.
//!
//! Renewals are not replicated, so a new leader restarts every countdown. To keep a long lease from
//! being extended by each change of leader, the leader periodically writes its remaining time to
//! the Raft log as a *checkpoint*.
//!
//! The consensus thread waits for these functions, so none of them visits every lease. The
//! countdowns are kept in blocks (`id_table.rs`). A restart and the search for expired leases use
//! the summary of each block, and the search for checkpoints proceeds in steps.

use super::Leases;
use super::id_table::{Block, IdTable, Record};

/// One search for checkpoints examines at most this many leases.
const SEARCHED_MAX: usize = 100_000;

/// A lease with its deadline. It is packed, because padding would add 7 bytes to every lease.
#[derive(Debug, Clone, Copy)]
#[repr(Rust, packed)]
struct Countdown {
    id: i64,
    /// It is 0 if the lease is being revoked.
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

impl Countdown {
    /// `ttl` is in seconds.
    fn new(id: i64, ttl: i64, now: i64) -> Self {
        let ttl_ms = ttl.saturating_mul(1000);
        Self {
            id,
            ttl_ms,
            deadline: now.saturating_add(ttl_ms),
            checkpoint_left_ms: 0,
            has_checkpoint: false,
            checkpoint_interval_start: now,
        }
    }

    /// `left` is in seconds, and 0 removes the checkpoint.
    fn with_checkpoint(self, left: i64, now: i64) -> Self {
        Self {
            checkpoint_left_ms: left.saturating_mul(1000),
            has_checkpoint: left > 0,
            checkpoint_interval_start: now,
            ..self
        }
    }

    fn is_being_revoked(self) -> bool {
        self.ttl_ms == 0
    }

    /// The time that a restart gives to this lease.
    fn restart_span_ms(self) -> i64 {
        if self.checkpoint_left_ms > 0 { self.checkpoint_left_ms } else { self.ttl_ms }
    }

    /// This countdown after the pending restart of its block, if there is one.
    fn current(self, summary: &Summary) -> Self {
        match summary.pending_restart {
            Some(at) if !self.is_being_revoked() => Self {
                deadline: at.saturating_add(self.restart_span_ms()),
                has_checkpoint: self.checkpoint_left_ms > 0,
                checkpoint_interval_start: at,
                ..self
            },
            Some(_) | None => self,
        }
    }
}

/// The summary of a block of countdowns. A minimum of no countdowns is `i64::MAX`.
#[derive(Debug, Clone, Copy)]
struct Summary {
    /// The earliest deadline of a lease that is being revoked. A restart does not move it.
    revoked_deadline: i64,
    /// The earliest deadline of the other leases.
    live_deadline: i64,
    /// The shortest time that a restart gives to one of those leases.
    restart_span_ms: i64,
    /// The time of a restart that is not applied to the countdowns yet.
    pending_restart: Option<i64>,
}

impl Summary {
    fn earliest_deadline(&self) -> i64 {
        self.revoked_deadline.min(self.live_deadline)
    }
}

impl Record for Countdown {
    type Summary = Summary;

    fn id(&self) -> i64 {
        self.id
    }

    fn summarize(records: &[Self]) -> Summary {
        let mut summary = Summary {
            revoked_deadline: i64::MAX,
            live_deadline: i64::MAX,
            restart_span_ms: i64::MAX,
            pending_restart: None,
        };
        for countdown in records {
            if countdown.is_being_revoked() {
                summary.revoked_deadline = summary.revoked_deadline.min(countdown.deadline);
            } else {
                summary.live_deadline = summary.live_deadline.min(countdown.deadline);
                summary.restart_span_ms = summary.restart_span_ms.min(countdown.restart_span_ms());
            }
        }
        summary
    }

    fn catch_up(records: &mut [Self], summary: &Summary) {
        if summary.pending_restart.is_some() {
            for countdown in records {
                *countdown = countdown.current(summary);
            }
        }
    }
}

/// A lease in a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listed {
    pub id: i64,
    /// The granted time in seconds.
    pub ttl: i64,
    pub deadline: i64,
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

/// Deadlines of all leases.
#[derive(Debug, Default)]
pub struct Deadlines {
    countdowns: IdTable<Countdown>,
    /// The lease at which the next search for checkpoints begins.
    search_from: i64,
}

impl Deadlines {
    /// Starts the countdown of each of the `leases` with its full TTL, and records its checkpoint.
    pub fn of(leases: &Leases, now: i64) -> Self {
        let countdown =
            |(id, ttl)| Countdown::new(id, ttl, now).with_checkpoint(leases.left(id), now);
        Self { countdowns: IdTable::from_sorted(leases.iter().map(countdown)), search_from: 0 }
    }

    /// Starts or restarts the countdown of a lease. `ttl` is in seconds. It is 0 for a lease whose
    /// keys are being deleted in several steps: a deadline that has passed is then kept, so that
    /// the lease keeps its position in the order of expiry.
    pub fn start(&mut self, id: i64, ttl: i64, now: i64) {
        let mut countdown = Countdown::new(id, ttl, now);
        if countdown.is_being_revoked()
            && let Some(before) = self.get(id)
        {
            countdown.deadline = now.min(before.deadline);
        }
        self.countdowns.set(countdown);
    }

    /// Records that a checkpoint was applied. `left` is in seconds, and 0 removes the checkpoint.
    pub fn checkpoint(&mut self, id: i64, left: i64, now: i64) {
        if let Some(countdown) = self.get(id) {
            self.countdowns.set(countdown.with_checkpoint(left, now));
        }
    }

    /// Selects up to `limit` leases that need a checkpoint, marks them as having one, and returns
    /// each id with its remaining seconds. The caller must write the checkpoints.
    ///
    /// A lease needs a checkpoint if its TTL exceeds `interval_ms` and its last grant, renewal or
    /// checkpoint is at least `interval_ms` old. Each search continues where the last one ended, so
    /// every lease gets its turn however many exist or are due.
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
        let round = self.iter_from(self.search_from).chain(self.iter_from(i64::MIN));
        let mut search_from = self.search_from;
        let mut due = Vec::new();
        for countdown in round.take(self.count().min(SEARCHED_MAX)) {
            if due.len() == limit {
                break;
            }
            if is_due(&countdown) {
                due.push(countdown);
            }
            search_from = countdown.id.wrapping_add(1);
        }
        self.search_from = search_from;
        for countdown in &due {
            let marked =
                Countdown { has_checkpoint: true, checkpoint_interval_start: now, ..*countdown };
            self.countdowns.set(marked);
        }
        due.iter().map(|it| (it.id, seconds_rounded_up(it.deadline - now))).collect()
    }

    pub fn stop(&mut self, id: i64) {
        self.countdowns.remove(id);
    }

    /// Gives the lease its full time again and returns that time in seconds; `None` if the lease
    /// does not exist or has run out.
    pub fn renew(&mut self, id: i64, now: i64) -> Result<Option<i64>, Checkpointed> {
        let Some(countdown) = self.get(id) else { return Ok(None) };
        if countdown.deadline <= now || countdown.is_being_revoked() {
            return Ok(None);
        }
        if countdown.has_checkpoint {
            // Postpone the next checkpoint. If one were proposed right after the entry that removes
            // this one, the lease would be renewed between the two entries, and the log would keep
            // the remaining time from before the renewal.
            self.countdowns.set(Countdown { checkpoint_interval_start: now, ..countdown });
            return Err(Checkpointed);
        }
        let ttl = countdown.ttl_ms / 1000;
        self.start(id, ttl, now);
        Ok(Some(ttl))
    }

    /// As in etcd, the remaining time is rounded down: a new lease of 10 s reports 9.
    pub fn time_to_live(&self, id: i64, now: i64) -> Option<TimeToLive> {
        let countdown = self.get(id)?;
        // Subtracting a millisecond makes a whole number of seconds round down too.
        Some(TimeToLive {
            granted: countdown.ttl_ms / 1000,
            remaining: (countdown.deadline - now - 1).max(0) / 1000,
        })
    }

    /// The leases whose id is at least `first`, in the order of their ids.
    pub fn list_from(&self, first: i64) -> impl Iterator<Item = Listed> {
        let listed = |countdown: Countdown| Listed {
            id: countdown.id,
            ttl: countdown.ttl_ms / 1000,
            deadline: countdown.deadline,
        };
        self.iter_from(first).map(listed)
    }

    pub fn count(&self) -> usize {
        self.countdowns.count()
    }

    /// Leases that have run out, at most `limit` of them, in the order in which they ended.
    pub fn expired(&self, now: i64, limit: usize) -> Vec<i64> {
        let blocks = self.countdowns.blocks().filter(|it| it.summary.earliest_deadline() <= now);
        // The earliest `limit` leases are in the `limit` blocks that begin to expire first.
        let earliest = |block: &&Block<Countdown>| {
            (block.summary.earliest_deadline(), block.records.first().map(Record::id))
        };
        let mut expired = Vec::new();
        for Block { records, summary } in lowest(blocks.collect(), limit, earliest) {
            let countdowns = records.iter().map(|it| it.current(summary));
            expired.extend(countdowns.filter(|it| it.deadline <= now));
        }
        lowest(expired, limit, |it| (it.deadline, it.id)).iter().map(Record::id).collect()
    }

    /// Restarts every countdown on a new leader. Each lease gets the time of its last checkpoint,
    /// or else its full TTL, plus `grace_ms`. This changes only the summaries: the countdowns of a
    /// block follow when one of them changes.
    pub fn restart_all(&mut self, now: i64, grace_ms: i64) {
        let after_grace = now.saturating_add(grace_ms);
        for summary in self.countdowns.summaries_mut() {
            summary.pending_restart = Some(after_grace);
            summary.live_deadline = after_grace.saturating_add(summary.restart_span_ms);
        }
    }

    fn get(&self, id: i64) -> Option<Countdown> {
        self.countdowns.get(id).map(|(countdown, summary)| countdown.current(summary))
    }

    fn iter_from(&self, first: i64) -> impl Iterator<Item = Countdown> {
        self.countdowns.iter_from(first).map(|(countdown, summary)| countdown.current(summary))
    }
}

/// Returns the `limit` items with the lowest keys, in ascending order.
fn lowest<T, K: Ord>(mut items: Vec<T>, limit: usize, key: impl Fn(&T) -> K) -> Vec<T> {
    if items.len() > limit {
        items.select_nth_unstable_by_key(limit, &key);
        items.truncate(limit);
    }
    items.sort_unstable_by_key(key);
    items
}

/// A checkpoint rounds the remaining time up, so that no lease ends early.
fn seconds_rounded_up(ms: i64) -> i64 {
    (ms + 999) / 1000
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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
        assert_eq!(deadlines.expired(30_000, 10), vec![2, 1]);
        deadlines.stop(2);
        assert_eq!(deadlines.expired(30_000, 10), vec![1]);
    }

    #[test]
    fn a_restart_reaches_every_lease_whether_or_not_its_block_changes() {
        let ttl = |id: i64| 100 + id * 7919 % 1000;
        let left = |id: i64| if id % 3 == 0 { ttl(id) / 2 } else { 0 };
        let leases = Leases::restore((0..2000).map(|id| (id, ttl(id), left(id))));
        let mut deadlines = Deadlines::of(&leases, 0);
        deadlines.restart_all(1_000_000, 1000);
        deadlines.restart_all(5_000_000, 1000);
        assert_eq!(deadlines.renew(1, 5_010_000), Ok(Some(ttl(1))));
        assert_eq!(deadlines.renew(1998, 5_010_000), Err(Checkpointed));
        (500..900).for_each(|id| deadlines.stop(id));

        let deadline = |id| match (id, left(id)) {
            (1, _) => 5_010_000 + 1000 * ttl(id),
            (_, 0) => 5_001_000 + 1000 * ttl(id),
            (_, left) => 5_001_000 + 1000 * left,
        };
        let mut ids: Vec<_> = (0..500).chain(900..2000).collect();
        let listed = ids.iter().map(|&id| Listed { id, ttl: ttl(id), deadline: deadline(id) });
        assert!(deadlines.list_from(i64::MIN).eq(listed));
        ids.sort_by_key(|id| deadline(*id));
        for now in [5_050_999, 5_051_000, 5_200_000, 7_000_000] {
            for limit in [1, 5, 2000] {
                let expired = ids.iter().copied().filter(|id| deadline(*id) <= now).take(limit);
                assert_eq!(deadlines.expired(now, limit), Vec::from_iter(expired), "{now}");
            }
        }
    }

    #[test]
    fn a_search_for_checkpoints_is_bounded_and_the_next_one_continues_it() {
        let last = i64::try_from(SEARCHED_MAX).unwrap();
        let short = (0..last).map(|id| (id, 1, 0));
        let mut deadlines = Deadlines::of(&Leases::restore(short.chain([(last, 60, 0)])), 0);
        assert_eq!(deadlines.due_for_checkpoint(10_000, 10_000, 10), []);
        assert_eq!(deadlines.due_for_checkpoint(10_000, 10_000, 10), [(last, 50)]);
    }
}
