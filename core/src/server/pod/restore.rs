//! `METASTORE_RESTORE_FROM`: if no pod has data, pod 0 restores it, and the others join.
//!
//! `domain/src/cluster/siblings.rs` decides when, and `token.rs` allows it once. A restore that
//! fails does not end the process: the page says why, and the pod tries again.

use std::sync::Arc;
use std::time::Duration;

use metastore_backups::shown_time;
use metastore_domain::Fault;
use metastore_settings::{RestoreSettings, Settings};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::token::Token;
use crate::api::source::Access;
use crate::replica::{MemberStatus, Phase};
use crate::restore::backup::Command;
use crate::restore::{self, Progress, Request, Restored, Source, Stage};
use crate::server::open::Opening;

/// The pause after a failure doubles between these two: an attempt may download the whole source.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(300);

const NO_EFFECT: &str = "METASTORE_RESTORE_FROM has no further effect, because this pod has data; \
    remove it";

/// The attempts of one process to restore.
#[derive(Default)]
pub(crate) struct Attempts {
    pause: Duration,
    /// When the last one failed, and why.
    failure: Option<(Instant, String)>,
}

impl Attempts {
    /// Restores into the empty directory. If the last attempt has only just failed, returns why.
    pub(crate) async fn next(&mut self, opening: &Opening) -> Result<Option<String>, Fault> {
        let status = &opening.status;
        if let Some((_, why)) = self.failure.as_ref().filter(|it| it.0.elapsed() < self.pause) {
            return Ok(Some(why.clone()));
        }
        let outcome = opening.blocking(|it| Ok(attempt(it))).await?;
        status.set_phase(Phase::Starting);
        status.set_replay(0, 0);
        match outcome {
            Ok(Restored { source_revision, revision, keys, unix_ms, warnings, .. }) => {
                let moment = unix_ms.map(shown_time);
                tracing::info!(source_revision, moment, revision, keys, "the data is restored");
                for warning in warnings {
                    tracing::warn!("{warning}");
                    status.warn(warning);
                }
                status.set_waiting("");
            }
            Err(why) => {
                self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
                tracing::error!(retry_seconds = self.pause.as_secs(), "{why}");
                self.failure = Some((Instant::now(), why));
            }
        }
        Ok(None)
    }
}

/// Blocks. `Err` is a sentence for the operator.
fn attempt(Opening { settings, directory, status, .. }: &Opening) -> Result<Restored, String> {
    let token = Token::of(settings).ok_or("METASTORE_RESTORE_FROM is not set")?;
    status.set_waiting("no pod has data, and this one records the restore token");
    token.claim(directory)?;
    let RestoreSettings { from, to, bump_revision, .. } = token.restore.clone();
    tracing::info!(from, to = to.to_string(), "no pod has data, so this one restores it");
    let identity_file = settings.backup.identity_file.clone();
    let source = Source {
        location: from,
        until: to,
        identity_file,
        skip_hash_check: false,
        command: Command::Chart,
        access: Access::of(settings),
    };
    let bump_revision = Some(bump_revision).filter(|it| *it != restore::BUMP_REVISION);
    status.set_waiting("opening the source");
    status.set_phase(Phase::Restoring);
    let show = |progress: Progress| {
        // The startup probe passes when this number grows.
        status.set_replay(progress.done, progress.total);
        status.set_waiting(&in_words(progress));
    };
    restore::run_in(&Request { source, bump_revision, follows: false }, directory, &show)
        .map_err(|fault| format!("the restore has failed: {fault}"))
}

fn in_words(Progress { stage, done, total }: Progress) -> String {
    match (&stage, total) {
        (Stage::Waiting(why), _) => format!("{}: {why}", stage.name()),
        (_, 0) => format!("{}, {} MiB", stage.name(), done >> 20),
        _ => format!("{}, {} of {} MiB", stage.name(), done >> 20, total.div_ceil(1 << 20)),
    }
}

/// To be called when the pod has a cluster, by whatever way. A token that was set in vain must not
/// take the store back when the volumes are lost later.
pub(crate) fn use_token_up(settings: &Arc<Settings>, status: &MemberStatus) {
    if Token::of(settings).is_some() {
        tracing::warn!("{NO_EFFECT}");
        status.warn(NO_EFFECT.to_owned());
        tokio::spawn(record(Arc::clone(settings)));
    }
}

/// Runs beside the member: an object store that is down must not delay its start.
async fn record(settings: Arc<Settings>) {
    let mut pause = PAUSE_MIN;
    loop {
        let settings = Arc::clone(&settings);
        let failure = spawn_blocking(move || Token::of(&settings)?.record().err());
        let Ok(Some(error)) = failure.await else { return };
        tracing::warn!(%error, "the restore token cannot be recorded as used");
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}
