//! Tells systemd what core does, through NOTIFY_SOCKET. Without that variable nothing is sent.

use std::sync::Arc;
use std::time::Duration;

use metastore_settings::harmless;
use sd_notify::NotifyState;

use crate::replica::{MemberStatus, Phase, Unfit};

const POLL: Duration = Duration::from_millis(500);
/// Each progress of a replay, a migration or a restore gives the start this much more time.
const EXTENSION_USEC: u32 = 90_000_000;

pub(crate) fn ready() {
    notify(&[NotifyState::Ready, NotifyState::Status("serving clients")]);
}

/// Not for a restart in the same process: systemd would wait for its end.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Reports the steps of the start, and returns when it is over. A start that hangs gets no more
/// time.
pub(crate) async fn follow_start(status: Arc<MemberStatus>) {
    let mut told = String::new();
    let mut progress = status.replay();
    loop {
        let step = match status.phase() {
            Phase::Starting => "starting",
            Phase::Opening => "opening the data",
            Phase::Migrating => "migrating the data",
            Phase::Restoring => "restoring the data",
            Phase::Replaying => "replaying the log",
            // It catches up only when an operator frees space, and `systemctl start` must return.
            Phase::Serving if status.unfit() == Some(Unfit::DiskFull) => {
                let why = Unfit::DiskFull.to_string();
                return notify(&[NotifyState::Ready, NotifyState::Status(&why)]);
            }
            Phase::Serving if status.state().is_catching_up() => "catching up with the leader",
            Phase::Serving | Phase::Draining | Phase::Faulted => return,
        };
        let text = match status.state().waiting.reason.clone() {
            reason if reason.is_empty() => step.to_owned(),
            reason => format!("waiting: {}", harmless(&reason)),
        };
        if text != told {
            notify(&[NotifyState::Status(&text)]);
            told = text;
        }
        // A member that catches up may be fetching a snapshot, and a restart would not help it.
        let is_catching_up = status.phase() == Phase::Serving;
        if std::mem::replace(&mut progress, status.replay()) != progress || is_catching_up {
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
