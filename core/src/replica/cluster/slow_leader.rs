//! Whether a leader whose log syncs slowly should transfer the leadership.
//!
//! An election costs several syncs, so a transfer is worthwhile only if the other voters commit far
//! faster without the leader. One fast commit does not prove that, because their disks may have
//! slowed down since, as happens on shared storage. So the leader appends one more entry, the
//! *probe*, and measures how long the others take to commit it. If the leader's sync hangs while
//! the others commit, the leader transfers without a probe, because any disk that works is better.

use crate::raft::HANG_TIMEOUTS;

/// A transfer requires that the others are more than this many times as fast as the leader.
const SPEEDUP_MIN: i64 = 3;
/// The syncs that a successor may need before the others see its campaign: two for its last
/// entries, and one for its vote.
const SUCCESSOR_SYNCS: i64 = 3;
/// A few repeats allow for a successor that is slower than measured. They are limited, because no
/// write is accepted during a transfer.
const REPEATS_MIN: u32 = 2;
const REPEATS_MAX: u32 = 5;

/// The state of the leader's log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogState {
    /// When the leader's current sync began, if one is under way.
    pub syncing_since_ms: Option<i64>,
    /// The index of the newest entry that the leader has synced.
    pub durable: u64,
    /// The index of the newest committed entry.
    pub commit: u64,
    /// The index of the newest entry, whether or not it is synced.
    pub last: u64,
}

/// The progress of the other voters, compared with the leader's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Others {
    /// They have committed entries that the leader has not synced yet.
    Ahead,
    /// The leader has unsynced entries, and the others have committed none of them.
    AlsoWaiting,
    /// They have nothing to commit, because the leader has synced all entries. The leader may still
    /// be waiting for a sync that stores only its commit index.
    Idle,
}

impl LogState {
    fn others(self) -> Others {
        if self.commit > self.durable {
            Others::Ahead
        } else if self.last > self.durable {
            Others::AlsoWaiting
        } else {
            Others::Idle
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Stay,
    /// The caller must append a no-op entry as the probe.
    Probe,
    Transfer,
}

#[derive(Debug, Clone, Copy)]
struct Probe {
    index: u64,
    appended_ms: i64,
    /// How long the leader had waited for its sync when the probe was appended.
    waited_ms: i64,
}

/// The measurements that a leader keeps from one tick to the next.
#[derive(Debug, Default)]
pub(crate) struct SlowLeader {
    /// The start time of the sync that was under way at the previous tick.
    syncing_since_ms: Option<i64>,
    /// How long the others needed for the last commit that was measured during that sync.
    others_commit_ms: Option<i64>,
    /// The probe that is not committed yet.
    probe: Option<Probe>,
}

impl SlowLeader {
    /// Decides whether to stay, to probe or to transfer the leadership. Call this at each tick.
    /// `timeout_ms` is the election timeout.
    pub(crate) fn judge(&mut self, log: LogState, now_ms: i64, timeout_ms: i64) -> Verdict {
        if self.syncing_since_ms != log.syncing_since_ms {
            // The sync has ended or another has begun, so the measurement no longer applies.
            self.syncing_since_ms = log.syncing_since_ms;
            self.others_commit_ms = None;
        }
        match self.probe {
            Some(probe) if probe.index <= log.commit => {
                self.probe = None;
                let commit_ms = now_ms - probe.appended_ms;
                self.others_commit_ms = Some(commit_ms);
                let are_others_far_faster = probe.waited_ms > SPEEDUP_MIN * commit_ms;
                if log.others() == Others::Ahead && are_others_far_faster {
                    return Verdict::Transfer;
                }
            }
            // The log has refused the entry, so this probe will never be committed.
            Some(probe) if probe.index > log.last => self.probe = None,
            Some(_pending) => return Verdict::Stay,
            None => {}
        }
        self.judge_without_probe(log, now_ms, timeout_ms)
    }

    /// How often to restart a transfer that times out, given the measured speed of the others. The
    /// same successor is tried again, because a second candidate would split the votes.
    pub(crate) fn transfer_repeats(&self, timeout_ms: i64) -> u32 {
        let needed_ms = SUCCESSOR_SYNCS * self.others_commit_ms.unwrap_or(0);
        let repeats = u32::try_from(needed_ms / timeout_ms).unwrap_or(REPEATS_MAX);
        repeats.clamp(REPEATS_MIN, REPEATS_MAX)
    }

    /// Decides while no probe is pending. If the verdict is to probe, this records the new probe.
    fn judge_without_probe(&mut self, log: LogState, now_ms: i64, timeout_ms: i64) -> Verdict {
        let waited_ms = log.syncing_since_ms.map_or(0, |since_ms| now_ms - since_ms);
        let probe_after_ms = match log.others() {
            Others::AlsoWaiting => return Verdict::Stay,
            // Only a probe can show how fast idle voters are.
            Others::Idle => timeout_ms,
            Others::Ahead => {
                // If nothing is measured yet, they have just got ahead, so their commit has taken
                // as long as the leader has waited.
                let commit_ms = *self.others_commit_ms.get_or_insert(waited_ms);
                let is_sync_hung = waited_ms > i64::from(HANG_TIMEOUTS) * timeout_ms;
                if is_sync_hung {
                    return Verdict::Transfer;
                }
                timeout_ms.max(SPEEDUP_MIN * commit_ms)
            }
        };
        if waited_ms <= probe_after_ms {
            return Verdict::Stay;
        }
        self.probe = Some(Probe { index: log.last + 1, appended_ms: now_ms, waited_ms });
        Verdict::Probe
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time at which a leader transfers the leadership, if its sync of entry 1 takes
    /// `own_ms`. The others take `first_ms` for that entry, and `later_ms` for each probe.
    fn transfer_ms(own_ms: i64, first_ms: i64, later_ms: i64) -> Option<i64> {
        let mut leader = SlowLeader::default();
        let mut commits_ms = vec![first_ms];
        for now_ms in (0..own_ms).step_by(100) {
            let commit = commits_ms.iter().filter(|at_ms| **at_ms <= now_ms).count() as u64;
            let last = commits_ms.len() as u64;
            let log = LogState { syncing_since_ms: Some(0), durable: 0, commit, last };
            match leader.judge(log, now_ms, 1000) {
                Verdict::Stay => {}
                Verdict::Probe => commits_ms.push(now_ms + later_ms),
                Verdict::Transfer => return Some(now_ms),
            }
        }
        None
    }

    #[test]
    fn a_leader_gives_way_only_to_disks_that_are_far_faster() {
        for (own_ms, first_ms, later_ms, expected) in [
            (2000, 5, 5, Some(1200)),
            (900, 5, 5, None),
            (2000, 1200, 1200, None),
            (3000, 2000, 2000, None),
            (1500, 900, 900, None),
            (2000, 5, 600, None),
            (60_000, 2000, 2000, Some(5100)),
            (60_000, 5, 60_000, None),
        ] {
            let found = transfer_ms(own_ms, first_ms, later_ms);
            assert_eq!(found, expected, "{own_ms} {first_ms} {later_ms}");
        }
    }

    #[test]
    fn a_successor_gets_more_time_only_if_the_others_are_slow() {
        for (commit_ms, repeats) in [(5, 2), (900, 2), (1400, 4), (2000, 5), (60_000, 5)] {
            let leader = SlowLeader { others_commit_ms: Some(commit_ms), ..SlowLeader::default() };
            assert_eq!(leader.transfer_repeats(1000), repeats, "{commit_ms}");
        }
    }
}
