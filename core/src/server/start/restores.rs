//! The steps of a start that fill an empty data directory by a restore. There are three: the
//! restore from `METASTORE_RESTORE_FROM`, the first copy that a standby makes of its source, and
//! the promotion of a standby, which restores its own data as a new cluster.
//!
//! A failure does not end the process. The status page shows the reason, and the member tries again
//! after a pause. So the error of a step is a [`Waiting`]: the reason that the start shows while it
//! waits. The three steps block their thread.

use std::time::Duration;

use metastore_backups::{Until, shown_time};
use metastore_domain::Fault;
use metastore_domain::cluster::start::StartStep;
use metastore_messages::words::bytes;
use tokio::time::Instant;

use crate::replica::{Phase, Waiting};
use crate::restore::backup::Command;
use crate::restore::{self, Progress, Request, RestoreSource, Restored, Stage};
use crate::server::open::Opening;
use crate::server::pod::token;
use crate::source::Access;
use crate::store::directory::Aside;

/// The pause doubles with each failure, from `PAUSE_MIN` to `PAUSE_MAX`, because every attempt may
/// download the whole source.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Spaces out the restore attempts of this process.
#[derive(Default)]
pub(super) struct Attempts {
    /// The length of the pause after `last_failure`. It is zero until an attempt fails.
    pause: Duration,
    last_failure: Option<Failure>,
}

struct Failure {
    at: Instant,
    cause: Waiting,
}

impl Attempts {
    /// During the pause after a failed attempt, returns the reason for that failure. Returns `None`
    /// if the next attempt is due.
    pub(super) fn reason_for_pause(&self) -> Option<Waiting> {
        let failure = self.last_failure.as_ref()?;
        (failure.at.elapsed() < self.pause).then(|| failure.cause.clone())
    }

    /// Attempts `step`, which must be `Restore`, `Copy` or `Promote`. A failed restore only begins
    /// a pause, and still returns `Ok`. The start then finds that the data is still missing, and
    /// chooses the step again.
    pub(super) async fn attempt(
        &mut self,
        opening: &Opening,
        step: &StartStep,
    ) -> Result<(), Fault> {
        let status = &opening.status;
        let began = Instant::now();
        let run_restore = match step {
            StartStep::Copy => copy_source,
            StartStep::Promote => promote_standby,
            _ => restore_from_setting,
        };
        let outcome = opening.blocking(move |opening| Ok(run_restore(opening))).await?;
        // Clear the phase and the progress that `run_with_progress` has published.
        status.update(|state| state.phase = Phase::Starting);
        status.set_replay(0, 0);
        match outcome {
            Ok(restored) => report_success(opening, restored),
            Err(cause) => self.begin_pause(step, began, cause),
        }
        Ok(())
    }

    /// Logs the failure of the attempt that started at `began`, and sets the pause before the next.
    fn begin_pause(&mut self, step: &StartStep, began: Instant, cause: Waiting) {
        self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        if *step == StartStep::Copy {
            self.pause = self.pause.min(copy_pause_limit(began.elapsed()));
        }
        tracing::error!(retry_seconds = self.pause.as_secs(), "{}", cause.reason);
        self.last_failure = Some(Failure { at: Instant::now(), cause });
    }
}

/// The longest pause after a standby's first copy has failed. It grows with the duration of the
/// attempt: one that fails at once costs the source little, and a source that is down may start at
/// any moment.
fn copy_pause_limit(attempt_duration: Duration) -> Duration {
    /// A pause of nine times the attempt leaves the source idle for nine tenths of the time.
    const PAUSE_FACTOR: u32 = 9;
    const LIMIT_AFTER_QUICK_FAILURE: Duration = Duration::from_secs(8);
    LIMIT_AFTER_QUICK_FAILURE.max(PAUSE_FACTOR * attempt_duration)
}

fn report_success(Opening { status, .. }: &Opening, restored: Restored) {
    // Nearly every restore causes this warning, so it is logged, but not shown on the status page.
    if let Some(warning) = restored.revision_warning("METASTORE_RESTORE_BUMP_REVISION") {
        tracing::warn!("{warning}");
    }
    let Restored { source_revision, revision, keys, unix_ms, warnings, .. } = restored;
    let moment = unix_ms.map(shown_time);
    tracing::info!(source_revision, moment, revision, keys, "the data is restored");
    for warning in warnings {
        tracing::warn!("{warning}");
        status.warn(warning);
    }
    status.clear_waiting();
}

/// Restores from `METASTORE_RESTORE_FROM`. This first claims the *restore token*, the value of
/// `METASTORE_RESTORE_TOKEN`. Each value allows only one restore, so that a forgotten setting does
/// not silently restore old data after a later loss of all volumes.
fn restore_from_setting(opening: &Opening) -> Result<Restored, Waiting> {
    let waiting = Waiting::no_pod_has_data("this one records the restore token");
    opening.status.update(|state| state.waiting = waiting);
    let restore = token::claim(&opening.settings, &opening.directory)?;
    let from = restore.from.clone();
    let until = restore.to;
    tracing::info!(from, to = until.to_string(), "no pod has data, so this one restores it");
    let identity_file = opening.settings.backup.identity_file.clone();
    let source = RestoreSource { until, identity_file, ..source_at(opening, from) };
    // Without an explicit amount, the restore chooses one that also exceeds the revisions of
    // earlier restores.
    let is_default_bump = restore.bump_revision == restore::BUMP_REVISION;
    let bump_revision = if is_default_bump { None } else { Some(restore.bump_revision) };
    run_with_progress(opening, &Request { source, bump_revision, follows: false })
        .map_err(|fault| format!("the restore has failed: {fault}").into())
}

/// Makes a standby's first copy of the cluster that it follows.
fn copy_source(opening: &Opening) -> Result<Restored, Waiting> {
    let from = opening.settings.follow.urls.join(",");
    tracing::info!(from, "no member has data, so this one copies the source");
    let source = source_at(opening, from);
    run_with_progress(opening, &Request { source, bump_revision: None, follows: true })
        .map_err(|fault| format!("the first copy of the source has failed: {fault}").into())
}

/// Restores a standby's own data, which an earlier step has moved to the subdirectory `set-aside`,
/// as a new cluster.
fn promote_standby(opening: &Opening) -> Result<Restored, Waiting> {
    let from = Aside::of(opening.directory.path()).path().display().to_string();
    tracing::warn!("this pod promotes the standby's data to a new cluster that accepts writes");
    let source = source_at(opening, from);
    run_with_progress(opening, &Request { source, bump_revision: None, follows: false })
        .map_err(|fault| format!("the promotion has failed: {fault}").into())
}

/// Describes the newest state of the data at `location`.
fn source_at(opening: &Opening, location: String) -> RestoreSource {
    RestoreSource {
        location,
        until: Until::Newest,
        identity_file: None,
        skip_hash_check: false,
        wal_dir: None,
        // Errors suggest values for the Helm chart, instead of a command line.
        command: Command::Chart,
        access: Access::of(&opening.settings),
    }
}

/// Runs the restore, and publishes its progress for the status page and the probes.
fn run_with_progress(
    Opening { directory, status, .. }: &Opening,
    request: &Request,
) -> Result<Restored, Fault> {
    status.set_waiting("opening the source");
    status.update(|state| state.phase = Phase::Restoring);
    restore::run_in(request, directory, &|progress: Progress| {
        // A restore uses the same counters as a replay of the log. The startup probe passes while
        // `progress.done` grows.
        status.set_replay(progress.done, progress.total);
        status.set_waiting(&in_words(progress));
    })
}

fn in_words(Progress { stage, done, total }: Progress) -> String {
    match (&stage, total) {
        (Stage::Waiting(why), _) => format!("{}: {why}", stage.name()),
        (_, 0) => format!("{}, {}", stage.name(), bytes(done)),
        _ => format!("{}, {} of {}", stage.name(), bytes(done), bytes(total)),
    }
}
