//! The part of `MemberStatus` that describes the process: its phase, the progress of its start, and
//! its warnings for the operator.

use std::sync::atomic::Ordering;

use super::MemberStatus;
use super::state::Phase;

/// The progress of a long step of the start. The unit is entries for the replay of the log, rows
/// for a migration, and bytes for a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplayProgress {
    pub done: u64,
    pub total: u64,
}

impl MemberStatus {
    pub fn phase(&self) -> Phase {
        self.state().phase
    }

    pub fn replay(&self) -> ReplayProgress {
        ReplayProgress {
            done: self.process.replay_done.load(Ordering::Relaxed),
            total: self.process.replay_total.load(Ordering::Relaxed),
        }
    }

    pub fn set_replay(&self, done: u64, total: u64) {
        self.process.replay_done.store(done, Ordering::Relaxed);
        self.process.replay_total.store(total, Ordering::Relaxed);
    }

    /// Publishes what the process waits for before it can serve.
    pub fn set_waiting(&self, what: &str) {
        self.update(|state| state.waiting = what.to_owned().into());
    }

    /// Publishes that the wait has ended.
    pub fn clear_waiting(&self) {
        self.set_waiting("");
    }

    /// Returns why the data of this member must not be used for a backup or a client's snapshot, or
    /// `None` if the data can be trusted.
    pub fn reason_to_distrust_data(&self) -> Option<&'static str> {
        let state = self.state();
        if state.damage.is_some() {
            return Some("the files of this member are damaged; see docs/operations/recovery.md");
        }
        (state.is_different || state.has_diverged)
            .then_some("the data of this member differs from the majority's, and is being replaced")
    }

    /// Records that this member's data differed from the majority's, and warns the operator. The
    /// warning stays after the repair, because the disk or the memory may be faulty.
    pub fn set_was_different(&self) {
        self.update(|state| state.was_different = true);
        self.warn(
            "the data of this member was damaged or differed from the majority's, and was replaced; check its \
             disk and its memory, and start it again"
                .to_owned(),
        );
    }

    /// The warnings for the operator about the settings and the machine, one sentence each.
    pub fn warnings(&self) -> Vec<String> {
        self.process.warnings.lock().iter().cloned().chain(self.damage_warning()).collect()
    }

    pub fn damage_warning(&self) -> Option<String> {
        self.state().damage.as_ref().map(|damage| {
            format!("the files of this member are damaged: {damage}; see docs/operations/recovery.md, \"Damaged data\"")
        })
    }

    pub fn warn(&self, warning: String) {
        self.process.warnings.lock().push(warning);
    }

    pub fn withdraw_warning(&self, warning: &str) {
        self.process.warnings.lock().retain(|shown| shown != warning);
    }

    /// When the sidecar last asked for core's state on the admin socket, on the monotonic clock.
    pub fn admin_called_at(&self) -> i64 {
        self.process.admin_called_at.load(Ordering::Relaxed)
    }

    pub fn set_admin_called_at(&self, now_ms: i64) {
        self.process.admin_called_at.store(now_ms, Ordering::Relaxed);
    }
}
