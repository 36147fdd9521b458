//! Decides whether a leader that could continue should transfer the leadership anyway. It does so
//! if another voter has a higher priority, or if its own disk or CPU is far slower than another
//! voter's.
//!
//! The target must be *sound*: caught up, connected and not slow itself. A shorter round trip alone
//! is no reason for a transfer, so an operator's choice among sound members of equal priority is
//! kept.

use std::collections::BTreeMap;

use super::backoff::Backoff;
use super::ranking::{Candidate, Speed};

pub const MINUTE_MS: i64 = 60_000;
const SECONDS_PER_MINUTE: i64 = 60;
/// The leader transfers the leadership after it has measured as slow for this time. The smoothed
/// measurement rises 30 s after a slowdown begins and falls up to 20 s after it ends, so 50 s prove
/// that the slowdown has lasted for at least 30 + 50 - 20 = 60 s.
const SLOW_SECONDS: i64 = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    Priority,
    SlowDisk,
    CpuThrottled,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    pub to: u64,
    pub reason: Reason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Stay,
    Postpone(Transfer, Obstacle),
    Transfer(Transfer),
}

/// Why a transfer that is due has to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    Backoff {
        remaining_ms: i64,
    },
    /// A standby is taking over from the cluster that it copies.
    TakeOver,
    ChangeOfMembers,
    /// A large delete is in progress, and a follower can take over only after it has applied the
    /// delete.
    LargeDelete,
}

/// What the leader knows at one moment.
#[derive(Debug)]
pub struct Facts<'a> {
    /// The leader's own priority.
    pub priority: i32,
    pub speed: Speed,
    /// The other voters, the best first, as [`super::rank`] returns them.
    pub candidates: &'a [Candidate],
    pub backoff: Backoff,
    /// Whether voluntary transfers are enabled.
    pub is_enabled: bool,
    /// Work that is under way, and that a transfer would disturb.
    pub work: Option<Obstacle>,
}

/// Tracks, for as long as this member leads, how long each condition for a transfer has held.
#[derive(Debug)]
pub struct Policy {
    minute_ms: i64,
    /// For each sound voter, the time since which it has been sound without interruption.
    sound_since_ms: BTreeMap<u64, i64>,
    /// Since when the leader has been far slower than another voter.
    slow_since_ms: Option<i64>,
}

impl Policy {
    /// `minute_ms` is [`MINUTE_MS`], unless a test shortens it.
    pub fn new(minute_ms: i64) -> Self {
        Self { minute_ms, sound_since_ms: BTreeMap::new(), slow_since_ms: None }
    }

    /// Records the current facts, and decides whether to transfer. Call this about once a second.
    pub fn decide(&mut self, facts: &Facts<'_>, now_ms: i64) -> Decision {
        self.update_timers(facts, now_ms);
        if !facts.is_enabled {
            return Decision::Stay;
        }
        let due = self
            .transfer_for_slowness(facts, now_ms)
            .or_else(|| self.transfer_for_priority(facts, now_ms));
        let Some(transfer) = due else { return Decision::Stay };
        let remaining_ms = facts.backoff.remaining_ms(now_ms, self.minute_ms);
        if remaining_ms > 0 {
            return Decision::Postpone(transfer, Obstacle::Backoff { remaining_ms });
        }
        match facts.work {
            Some(obstacle) => Decision::Postpone(transfer, obstacle),
            None => Decision::Transfer(transfer),
        }
    }

    /// Starts the timer of each condition that has begun to hold, and drops the timer of each
    /// condition that no longer holds.
    fn update_timers(&mut self, facts: &Facts<'_>, now_ms: i64) {
        let sound = facts.candidates.iter().filter(|candidate| candidate.is_sound);
        let since_ms = |id| self.sound_since_ms.get(&id).copied().unwrap_or(now_ms);
        self.sound_since_ms = sound.map(|voter| (voter.id, since_ms(voter.id))).collect();
        // Unsound voters are compared too, because a leader that is starved of resources makes all
        // voters lag at times.
        let mut speeds = facts.candidates.iter().map(|candidate| candidate.report.speed);
        let is_slow = speeds.any(|other| facts.speed.is_far_slower(other));
        self.slow_since_ms = is_slow.then(|| self.slow_since_ms.unwrap_or(now_ms));
    }

    /// If the leader has been slow for long enough, returns a transfer to the best sound voter that
    /// is far faster.
    fn transfer_for_slowness(&self, facts: &Facts<'_>, now_ms: i64) -> Option<Transfer> {
        let slow_for_ms = now_ms - self.slow_since_ms?;
        // The threshold is scaled, because a test may shorten the minute.
        let threshold_ms = self.minute_ms * SLOW_SECONDS / SECONDS_PER_MINUTE;
        if slow_for_ms < threshold_ms {
            return None;
        }
        let mut sound = facts.candidates.iter().filter(|candidate| candidate.is_sound);
        sound.find_map(|candidate| {
            let other = candidate.report.speed;
            // Throttling also pauses syncs, so it is the likelier cause if both figures are high.
            let reason = if facts.speed.is_more_throttled(other) {
                Reason::CpuThrottled
            } else if facts.speed.has_slower_disk(other) {
                Reason::SlowDisk
            } else {
                return None;
            };
            Some(Transfer { to: candidate.id, reason })
        })
    }

    /// Returns a transfer to the best voter if it has a higher priority and has been sound for a
    /// minute. The second best is never chosen meanwhile, because that transfer would start a
    /// backoff.
    fn transfer_for_priority(&self, facts: &Facts<'_>, now_ms: i64) -> Option<Transfer> {
        let best = facts.candidates.first()?;
        let sound_since_ms = self.sound_since_ms.get(&best.id)?;
        let is_due =
            best.report.priority > facts.priority && now_ms - sound_since_ms >= self.minute_ms;
        is_due.then_some(Transfer { to: best.id, reason: Reason::Priority })
    }
}
