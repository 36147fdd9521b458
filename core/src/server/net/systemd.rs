//! Tells systemd what core does, through NOTIFY_SOCKET. Without that variable nothing is sent.

use std::sync::Arc;
use std::time::Duration;

use metastore_settings::escape_unprintable;
use sd_notify::NotifyState;

use crate::replica::{MemberStatus, Phase, Unfit};

const POLL: Duration = Duration::from_millis(500);
/// Whenever a replay, a migration or a restore makes progress, systemd's start timeout is extended
/// by this time.
const EXTENSION_USEC: u32 = 90_000_000;

pub(crate) fn ready() {
    notify(&[NotifyState::Ready, NotifyState::Status("serving clients")]);
}

/// Reports that core is stopping. Do not call this if core restarts by replacing its own process,
/// because systemd would wait for the process to exit.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Reports each step of the start, and returns when the start is over. systemd's timeout is
/// extended while there is progress, so a start that hangs still times out.
pub(crate) async fn follow_start(status: Arc<MemberStatus>) {
    let mut last_text = String::new();
    let mut progress = status.replay();
    loop {
        let step = match status.phase() {
            Phase::Starting => "starting",
            Phase::Opening => "opening the data",
            Phase::Migrating => "migrating the data",
            Phase::Restoring => "restoring the data",
            Phase::Replaying => "replaying the log",
            // A member with a full disk is reported as ready. It can catch up only after an
            // operator has freed space, and `systemctl start` must not block until then.
            Phase::Serving if status.unfit() == Some(Unfit::DiskFull) => {
                let why = Unfit::DiskFull.to_string();
                return notify(&[NotifyState::Ready, NotifyState::Status(&why)]);
            }
            Phase::Serving if status.state().is_catching_up() => "catching up with the leader",
            Phase::Serving | Phase::Draining | Phase::Faulted => return,
        };
        let text = match status.state().waiting.reason.clone() {
            reason if reason.is_empty() => step.to_owned(),
            reason => format!("waiting: {}", escape_unprintable(&reason)),
        };
        if text != last_text {
            notify(&[NotifyState::Status(&text)]);
            last_text = text;
        }
        // A member that catches up may be fetching a snapshot, and a restart would not help it.
        let is_catching_up = status.phase() == Phase::Serving;
        let previous_progress = std::mem::replace(&mut progress, status.replay());
        if progress != previous_progress || is_catching_up {
            notify(&[NotifyState::ExtendTimeoutUsec(EXTENSION_USEC)]);
        }
        tokio::time::sleep(POLL).await;
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "core cannot tell systemd its state; check NOTIFY_SOCKET");
    }
}
