//! Whether a leader whose log syncs slowly should transfer the leadership.
//!
//! An election costs several syncs, so a transfer is worthwhile only if the other voters commit far
//! faster without the leader. One fast commit does not prove that, because their disks may have
//! slowed down since, as happens on shared storage. So the leader appends one more entry, the
//! *probe*, and measures how long the others take to commit it.

use crate::raft::HANG_TIMEOUTS;

/// The others must be this many times as fast as the leader.
const FASTER: i64 = 3;

/// The state of the leader's log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogState {
    /// When the leader's current sync began, if one is under way.
    pub syncing_since_ms: Option<i64>,
    /// The newest entry that the leader has synced. If `commit` is higher, the other voters have
    /// committed entries without the leader.
    pub durable: u64,
    pub commit: u64,
    pub last: u64,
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

#[derive(Debug, Default)]
pub(crate) struct SlowLeader {
    /// When the sync to which `others_ms` belongs began.
    syncing_since_ms: Option<i64>,
    /// How long the others have taken for a commit during the current sync.
    others_ms: Option<i64>,
    probe: Option<Probe>,
}

impl SlowLeader {
    /// Decides whether to stay, to probe or to transfer the leadership. Call this at each tick.
    /// `timeout_ms` is the election timeout.
    pub(crate) fn judge(&mut self, log: LogState, now_ms: i64, timeout_ms: i64) -> Verdict {
        if self.syncing_since_ms != log.syncing_since_ms {
            // Another sync has begun, or the sync has ended.
            self.syncing_since_ms = log.syncing_since_ms;
            self.others_ms = None;
        }
        let are_others_ahead = log.commit > log.durable;

        // A committed probe shows how fast the others are now.
        if let Some(probe) = self.probe
            && probe.index <= log.commit
        {
            let others_ms = now_ms - probe.appended_ms;
            self.probe = None;
            self.others_ms = Some(others_ms);
            if are_others_ahead && probe.waited_ms > FASTER * others_ms {
                return Verdict::Transfer;
            }
        }

        // Forgets a probe that is not in the log, because the log has refused the entry.
        if self.probe.is_some_and(|probe| probe.index > log.last) {
            self.probe = None;
        }

        let waited_ms = log.syncing_since_ms.map_or(0, |since_ms| now_ms - since_ms);
        // There is nothing to decide while a probe is pending, or while the others have not
        // committed the leader's unsynced entries either. If the leader syncs only its commit
        // index, the others have nothing to commit, so only a probe can measure them.
        let are_others_waiting_too = !are_others_ahead && log.last > log.durable;
        if self.probe.is_some() || are_others_waiting_too {
            return Verdict::Stay;
        }

        if are_others_ahead && self.others_ms.is_none() {
            // The others are ahead for the first time in this sync, so their commit took this long.
            self.others_ms = Some(waited_ms);
        }
        // If they are not ahead, they have nothing to commit, and only the timeout delays a probe.
        let others_ms = if are_others_ahead { self.others_ms.unwrap_or(waited_ms) } else { 0 };
        // If the leader's sync hangs, it transfers without a probe, because any disk that works is
        // better.
        if are_others_ahead && waited_ms > i64::from(HANG_TIMEOUTS) * timeout_ms {
            Verdict::Transfer
        } else if waited_ms > timeout_ms.max(FASTER * others_ms) {
            self.probe = Some(Probe { index: log.last + 1, appended_ms: now_ms, waited_ms });
            Verdict::Probe
        } else {
            Verdict::Stay
        }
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
}
