//! Ensures that each value of `METASTORE_RESTORE_TOKEN` allows only one restore from a backup.
//! Otherwise a forgotten setting would silently restore old data after a later loss of all volumes.
//! A marker records that a token is used. It is kept in the object store, so that it survives that
//! loss. A restore takes these steps:
//!
//! | step | state after a crash that follows the step |
//! |---|---|
//! | if there is no marker, the token is written to the file `RESTORE-TOKEN` | this volume may use the token |
//! | the marker is written | no other volume may use the token |
//! | the data is restored | the next start removes the file |
//! | the file is removed | this volume may not use the token again |
//!
//! The methods of `Token` block.

use std::sync::Arc;
use std::time::Duration;

use metastore_backups::{Repository, UsedToken, now_ms, shown_time};
use metastore_settings::{RestoreSettings, Settings};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::replica::{MemberStatus, Waiting};
use crate::store::directory::{Directory, Name};

/// The pause after a failure to record the token doubles between these two.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(300);

const OBSOLETE_SETTING_WARNING: &str = "METASTORE_RESTORE_FROM has no further effect, because this pod has data; \
    remove it";

/// Claims the token for a restore into `directory`. The error says why the restore must not happen,
/// and the pod shows it as its reason for waiting. This function blocks.
pub(crate) fn claim<'s>(
    settings: &'s Settings,
    directory: &Directory,
) -> Result<&'s RestoreSettings, Waiting> {
    let token = Token::of(settings).ok_or("METASTORE_RESTORE_FROM is not set".to_owned())?;
    token.claim(directory)?;
    Ok(token.restore)
}

/// Marks the token as used, in the background. Call this once the pod belongs to a cluster, even if
/// it restored nothing. An unused token would otherwise restore an old backup if the volumes are
/// lost later.
pub(crate) fn use_up(settings: &Arc<Settings>, status: &MemberStatus) {
    if Token::of(settings).is_some() {
        tracing::warn!("{OBSOLETE_SETTING_WARNING}");
        status.warn(OBSOLETE_SETTING_WARNING.to_owned());
        tokio::spawn(record_with_retries(Arc::clone(settings)));
    }
}

/// Writes the marker, and retries until that succeeds. This runs in the background, so that an
/// unavailable object store does not delay the start.
async fn record_with_retries(settings: Arc<Settings>) {
    let mut pause = PAUSE_MIN;
    loop {
        let settings = Arc::clone(&settings);
        let attempt = spawn_blocking(move || match Token::of(&settings) {
            Some(token) => token.mark_used(),
            None => Ok(()),
        });
        let error = match attempt.await {
            Ok(Err(error)) => error,
            Ok(Ok(())) => return,
            Err(_panicked_or_cancelled) => return,
        };
        tracing::warn!(%error, "the restore token cannot be recorded as used");
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

struct Token<'a> {
    settings: &'a Settings,
    restore: &'a RestoreSettings,
}

impl<'a> Token<'a> {
    /// `None` if the settings ask for no restore.
    fn of(settings: &'a Settings) -> Option<Self> {
        Some(Self { settings, restore: settings.pod.as_ref()?.restore.as_ref()? })
    }

    fn claim(&self, directory: &Directory) -> Result<(), Waiting> {
        let cannot_record = |error| self.cannot_record_error(&error);
        let repository = self.repository().map_err(cannot_record)?;
        let claim_file = directory.record(Name::RestoreToken);
        let is_claimed_by_this_volume =
            claim_file.text().is_some_and(|text| text == self.restore.token);
        match repository.used_token(&self.restore.token).map_err(cannot_record)? {
            // This volume claimed the token, and its restore was interrupted.
            Some(_) if is_claimed_by_this_volume => Ok(()),
            Some(UsedToken { used_ms, used_by }) => Err(Waiting::no_pod_has_data(&format!(
                "the restore token {:?} has been used by {used_by} at {}; to \
                 restore, check the source and set a new token; to begin with an empty store, remove \
                 the source: docs/operations/restore.md#restore-with-the-chart",
                self.restore.token,
                shown_time(used_ms)
            ))),
            None => {
                claim_file.write(&self.restore.token).map_err(|fault| fault.to_string())?;
                self.write_marker(&repository).map_err(cannot_record)
            }
        }
    }

    /// Uses the token up without a restore.
    fn mark_used(&self) -> metastore_backups::Result<()> {
        let repository = self.repository()?;
        match repository.used_token(&self.restore.token)? {
            Some(_) => Ok(()),
            None => self.write_marker(&repository),
        }
    }

    fn write_marker(&self, repository: &Repository) -> metastore_backups::Result<()> {
        let used = UsedToken { used_ms: now_ms(), used_by: self.settings.member.name.clone() };
        repository.put_used_token(&self.restore.token, &used)
    }

    /// Opens the location of the marker, which is the first of these that applies:
    ///
    /// 1. This cluster's backup URL, if it has one.
    /// 2. The restore source, if that is a prefix with archives below it.
    /// 3. The parent of the restore source, or the source itself if it has no parent.
    ///
    /// So the marker is the same whether the source names a prefix or one cluster below it.
    fn repository(&self) -> metastore_backups::Result<Repository> {
        if let Some(backups) = &self.settings.backup.url {
            return Repository::open(backups);
        }
        let source = Repository::open(&self.restore.location)?;
        let is_single_object = source.object_bytes()?.is_some();
        let is_prefix = !is_single_object
            && source
                .archives()?
                .iter()
                .any(|archive| *archive.location() != self.restore.location);
        if is_prefix { Ok(source) } else { Ok(source.parent().unwrap_or(source)) }
    }

    fn cannot_record_error(&self, error: &metastore_backups::Error) -> Waiting {
        let remedy = match self.settings.backup.url {
            Some(_) => "this pod must read and write at METASTORE_BACKUP_URL",
            None => "this pod must write beside the source, or at a METASTORE_BACKUP_URL",
        };
        format!("the restore token cannot be recorded, so nothing is restored: {error}; {remedy}")
            .into()
    }
}
