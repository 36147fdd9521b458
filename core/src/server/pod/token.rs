//! `METASTORE_RESTORE_TOKEN` works once. A marker in the object store says that it is used, because
//! the next restore comes when every volume is lost.
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | the file `RESTORE-TOKEN` gets the token, if there is no marker | this volume may use it |
//! | the marker is written | no other volume may use it |
//! | the data is restored | the next start removes the file |
//! | the file is removed | this volume may not use it again |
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

const NO_EFFECT: &str = "METASTORE_RESTORE_FROM has no further effect, because this pod has data; \
    remove it";

/// Uses the token up for a restore into `directory`. `Err` says why there must be none. Blocks.
pub(crate) fn claim<'s>(
    settings: &'s Settings,
    directory: &Directory,
) -> Result<&'s RestoreSettings, Waiting> {
    let token = Token::of(settings).ok_or("METASTORE_RESTORE_FROM is not set".to_owned())?;
    token.claim(directory)?;
    Ok(token.restore)
}

/// To be called when the pod has a cluster, by whatever way. A token that was set in vain must not
/// take the store back when the volumes are lost later.
pub(crate) fn use_up(settings: &Arc<Settings>, status: &MemberStatus) {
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
        let unrecorded = |error| self.unrecorded(&error);
        let repository = self.repository().map_err(unrecorded)?;
        let claim = directory.record(Name::RestoreToken);
        let is_claimed = claim.text().is_some_and(|text| text == self.restore.token);
        match repository.used_token(&self.restore.token).map_err(unrecorded)? {
            Some(_) if is_claimed => Ok(()),
            Some(UsedToken { used_ms, used_by }) => Err(Waiting::no_pod_has_data(&format!(
                "the restore token {:?} has been used by {used_by} at {}; to \
                 restore, check the source and set a new token; to begin with an empty store, remove \
                 the source: docs/operations/restore.md#restore-with-the-chart",
                self.restore.token,
                shown_time(used_ms)
            ))),
            None => {
                claim.write(&self.restore.token).map_err(|fault| fault.to_string())?;
                self.put(&repository).map_err(unrecorded)
            }
        }
    }

    /// Uses the token up without a restore.
    fn record(&self) -> metastore_backups::Result<()> {
        let repository = self.repository()?;
        match repository.used_token(&self.restore.token)? {
            Some(_) => Ok(()),
            None => self.put(&repository),
        }
    }

    fn put(&self, repository: &Repository) -> metastore_backups::Result<()> {
        let used = UsedToken { used_ms: now_ms(), used_by: self.settings.member.name.clone() };
        repository.put_used_token(&self.restore.token, &used)
    }

    /// The place of the marker: that of this cluster's backups, or else beside the source. A prefix
    /// of backups has it at its top, whether or not the source names a cluster below it.
    fn repository(&self) -> metastore_backups::Result<Repository> {
        if let Some(backups) = &self.settings.backup.url {
            return Repository::open(backups);
        }
        let source = Repository::open(&self.restore.location)?;
        let is_prefix = source.object_bytes()?.is_none()
            && source
                .archives()?
                .iter()
                .any(|archive| *archive.location() != self.restore.location);
        if is_prefix { Ok(source) } else { Ok(source.parent().unwrap_or(source)) }
    }

    fn unrecorded(&self, error: &metastore_backups::Error) -> Waiting {
        let remedy = match self.settings.backup.url {
            Some(_) => "this pod must read and write at METASTORE_BACKUP_URL",
            None => "this pod must write beside the source, or at a METASTORE_BACKUP_URL",
        };
        format!("the restore token cannot be recorded, so nothing is restored: {error}; {remedy}")
            .into()
    }
}
