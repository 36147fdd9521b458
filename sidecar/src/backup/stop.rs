//! Decides how soon the log is stored while the sidecar or core stops, and when the sidecar may
//! exit.
//!
//! A stopping core first drains its clients (`is_draining`). It then accepts no more writes, and
//! waits a moment (`is_waiting`) until the sidecar has stored the last entries and *releases* it.

use std::time::Duration;

use metastore_messages::admin::KeepLogResponse;

use super::task::Urgency;

/// How long an exiting sidecar waits for a draining core to stop accepting writes.
const DRAIN_DEADLINE: Duration = Duration::from_secs(2);

/// The phase of the sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    /// Core may stop at any moment.
    Stopping,
    /// The sidecar has been exiting for this long.
    Exiting(Duration),
}

/// What one round of the backup thread does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub urgency: Urgency,
    /// Whether to tell core that it need not wait any longer, once nothing is left to store.
    pub releases_core: bool,
    /// Whether the thread ends, once nothing is left to store.
    pub exits: bool,
}

/// Plans the next round. `core` is core's last response. `is_released` says whether the previous
/// round released core.
pub(super) fn round(phase: Phase, core: KeepLogResponse, is_released: bool) -> Round {
    let is_still_draining = core.is_draining && !core.is_waiting;
    let exits =
        matches!(phase, Phase::Exiting(time) if !is_still_draining || time > DRAIN_DEADLINE);
    let awaits_release = core.is_waiting && !is_released;
    let urgency = if exits || awaits_release {
        Urgency::Now
    } else if phase == Phase::Running && !core.is_waiting {
        Urgency::Scheduled
    } else {
        Urgency::Soon
    };
    Round { urgency, releases_core: core.is_waiting || exits, exits }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVES: KeepLogResponse = KeepLogResponse { is_draining: false, is_waiting: false };
    const DRAINS: KeepLogResponse = KeepLogResponse { is_draining: true, ..SERVES };
    const WAITS: KeepLogResponse = KeepLogResponse { is_waiting: true, ..DRAINS };
    const EXITING: Phase = Phase::Exiting(Duration::ZERO);

    #[test]
    fn core_and_the_thread_are_let_go_only_after_a_last_upload() {
        for phase in [Phase::Running, Phase::Stopping, EXITING, Phase::Exiting(Duration::MAX)] {
            for core in [SERVES, DRAINS, WAITS] {
                let Round { urgency, releases_core, exits } = round(phase, core, false);
                assert_eq!(releases_core, urgency == Urgency::Now, "{phase:?} {core:?}");
                assert!(releases_core || !exits && !core.is_waiting, "{phase:?} {core:?}");
            }
        }
    }

    #[test]
    fn an_exit_waits_for_the_last_writes_of_core_until_the_deadline() {
        assert_eq!(
            [SERVES, DRAINS, WAITS].map(|it| round(EXITING, it, false).exits),
            [true, false, true]
        );
        assert!(round(Phase::Exiting(2 * DRAIN_DEADLINE), DRAINS, false).exits);
    }

    #[test]
    fn the_schedule_applies_only_while_both_programs_run() {
        assert_eq!(round(Phase::Running, SERVES, true).urgency, Urgency::Scheduled);
        assert_eq!(round(Phase::Running, WAITS, true).urgency, Urgency::Soon);
        assert_eq!(round(Phase::Stopping, SERVES, false).urgency, Urgency::Soon);
    }
}
