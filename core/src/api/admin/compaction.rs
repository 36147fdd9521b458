//! Compacts the history of a core that runs without a sidecar, if
//! `METASTORE_AUTO_COMPACTION_RETENTION` is set. Normally the sidecar schedules compactions. Both
//! use the policy in `proto/settings/src/compaction.rs`.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Command;
use metastore_settings::compaction::FIRST_RUN;
use metastore_settings::{CompactionSettings, compaction as policy};
use tokio::time::{Instant, sleep};

use super::observe::history;
use crate::api::worker::proposals::AS_MEMBER;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::{Phase, Role};

const POLL: Duration = Duration::from_millis(500);
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(10);

/// Compacts at the configured interval while this member is the leader, and never returns. A
/// compaction that becomes due on a follower runs as soon as that member leads.
pub async fn compact_without_sidecar(worker: Arc<Worker>) {
    let current_settings = || worker.context.settings().sidecar.compaction.clone();
    let first_pause = |it: &CompactionSettings| FIRST_RUN.min(it.check_interval);
    let status = &worker.context.replica.status;
    let mut settings = current_settings();
    let mut pause_began = Instant::now();
    let mut pause = first_pause(&settings);
    loop {
        sleep(POLL).await;
        if settings != current_settings() {
            settings = current_settings();
            pause_began = Instant::now();
            pause = first_pause(&settings);
        }
        let is_enabled =
            settings.auto_compact && settings.has_retention && !status.sidecar.is_present();
        let leads = status.phase() == Phase::Serving && status.role() == Role::Leader;
        // A standby follows the compactions of its source.
        let is_responsible = is_enabled && !status.is_standby();
        // If a delete was recently refused for lack of disk space, compact at once, and keep less
        // history.
        let is_urgent = status.space.has_refused_lately(clock::monotonic_ms());
        let is_due = is_urgent || pause_began.elapsed() >= pause;
        if !(is_responsible && leads && is_due) {
            continue;
        }
        let urgent = is_urgent.then(|| policy::urgent(&settings));
        if compact(&worker, urgent.as_ref().unwrap_or(&settings)).await {
            pause_began = Instant::now();
            pause = settings.check_interval;
        } else {
            sleep(RETRY).await;
        }
    }
}

/// Proposes a compaction if the policy asks for one. Returns `false` if the compaction has failed.
async fn compact(worker: &Worker, settings: &CompactionSettings) -> bool {
    let status = &worker.context.replica.status;
    let history = history(status);
    let Some(revision) = policy::target(&history, settings, history.now_ms) else { return true };
    match worker.propose(Command::Compact { revision }, AS_MEMBER).await {
        Ok(_outcome) => {
            let removed = policy::removed(&history, revision);
            tracing::info!(revision, removed, "history was compacted");
            true
        }
        // A client has compacted to this revision in the meantime.
        Err(_) if status.compacted() >= revision => true,
        Err(refused) => {
            tracing::warn!(error = refused.to_string(), "compaction failed");
            false
        }
    }
}
