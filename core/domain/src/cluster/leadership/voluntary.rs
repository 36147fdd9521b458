//! Whether a leader that could go on should transfer the leadership: to a voter with a higher
//! priority, or because it is degraded. A round trip alone is no reason, so an operator's choice
//! among sound members of equal priority stays.

use std::collections::BTreeMap;

use super::backoff::Backoff;
use super::ranking::{Candidate, Speed};

pub const MINUTE_MS: i64 = 60_000;
/// A figure is sustained 30 s after its cause began, and up to 20 s after it ended. So the cause
/// has lasted for a minute if the figure has lasted for this time.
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
    TakeOver,
    ChangeOfMembers,
    /// A follower takes over only when it has applied the delete.
    LargeDelete,
}

/// What the leader knows at one moment.
#[derive(Debug)]
pub struct Facts<'a> {
    pub priority: i32,
    pub speed: Speed,
    /// The result of [`super::rank`].
    pub candidates: &'a [Candidate],
    pub backoff: Backoff,
    pub is_enabled: bool,
    /// Work that is under way, and that a transfer would disturb.
    pub work: Option<Obstacle>,
}

/// The observations of one leadership.
#[derive(Debug)]
pub struct Policy {
    minute_ms: i64,
    sound_since_ms: BTreeMap<u64, i64>,
    /// Since when the leader has been far slower than another voter.
    slow_since_ms: Option<i64>,
}

impl Policy {
    /// `minute_ms` is [`MINUTE_MS`], unless a test shortens it.
    pub fn new(minute_ms: i64) -> Self {
        Self { minute_ms, sound_since_ms: BTreeMap::new(), slow_since_ms: None }
    }

    /// To be called about once a second.
    pub fn decide(&mut self, facts: &Facts<'_>, now_ms: i64) -> Decision {
        self.observe(facts, now_ms);
        if !facts.is_enabled {
            return Decision::Stay;
        }
        let due = self.for_slowness(facts, now_ms).or_else(|| self.for_priority(facts, now_ms));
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

    fn observe(&mut self, facts: &Facts<'_>, now_ms: i64) {
        let sound = facts.candidates.iter().filter(|candidate| candidate.is_sound);
        let since_ms = |id| self.sound_since_ms.get(&id).copied().unwrap_or(now_ms);
        self.sound_since_ms = sound.map(|voter| (voter.id, since_ms(voter.id))).collect();
        // The other voter need not be sound all the time: a starved leader makes all of them lag.
        let mut speeds = facts.candidates.iter().map(|candidate| candidate.report.speed);
        let is_slow = speeds.any(|other| facts.speed.is_far_slower(other));
        self.slow_since_ms = is_slow.then(|| self.slow_since_ms.unwrap_or(now_ms));
    }

    fn for_slowness(&self, facts: &Facts<'_>, now_ms: i64) -> Option<Transfer> {
        if now_ms - self.slow_since_ms? < SLOW_SECONDS * self.minute_ms / 60 {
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

    /// Waits for the best voter, because a transfer to the second best would begin a backoff.
    fn for_priority(&self, facts: &Facts<'_>, now_ms: i64) -> Option<Transfer> {
        let best = facts.candidates.first()?;
        let is_due = best.report.priority > facts.priority
            && now_ms - self.sound_since_ms.get(&best.id)? >= self.minute_ms;
        is_due.then_some(Transfer { to: best.id, reason: Reason::Priority })
    }
}
