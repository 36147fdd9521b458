//! The state of backups, as the status page, the command `status` and the findings show it.

use std::collections::BTreeMap;
use std::time::Duration;

use metastore_backups::Damage;
use metastore_messages::words::duration;
use metastore_settings::BackupSettings;

/// The last backup is late if it is older than two backup intervals plus this time.
const LATE_AFTER: Duration = Duration::from_secs(600);

pub const LACKS_RECIPIENTS: &str = "the backups of this cluster are encrypted, and \
    METASTORE_BACKUP_RECIPIENTS is not set here, so nothing is stored from here: set it to the public \
    keys, or to `none` to turn encryption off";

const MIXED: &str = "the last backup is encrypted, but METASTORE_BACKUP_RECIPIENTS is `none` here, \
    so this sidecar may store the log unencrypted: give every sidecar the same value";

/// The activities whose failures are reported separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupStep {
    List,
    Backup,
    Log,
    Retention,
}

impl BackupStep {
    pub const ALL: [Self; 4] = [Self::List, Self::Backup, Self::Log, Self::Retention];

    /// The label of the metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Backup => "backup",
            Self::Log => "log",
            Self::Retention => "retention",
        }
    }

    /// The sentence that reports a failure of this step.
    pub fn failure(self) -> &'static str {
        match self {
            Self::List => "the backups cannot be listed, so none is made",
            Self::Backup => "the last backup has failed",
            Self::Log => "the log is not being stored",
            Self::Retention => "old backups are not being deleted",
        }
    }
}

/// What this sidecar knows about the cluster's backups. Times are milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupState {
    /// `None`: backups are off.
    pub url: Option<String>,
    pub interval: Duration,
    /// Zero: no log is stored.
    pub log_interval: Duration,
    /// Whether the last backup is encrypted. Without a backup, the settings decide.
    pub is_encrypted: bool,
    /// The last backup is encrypted, and this sidecar has no public keys, so it stores nothing.
    pub lacks_recipients: bool,
    /// Encryption is turned off here, and the last backup is encrypted.
    pub has_mixed_encryption: bool,
    /// Whether the object store was read. Until then the times are not known.
    pub is_store_listed: bool,
    /// Whether this member is the *uploader*: the one that stored the last segment of the log or,
    /// without a segment, the last scheduled backup.
    pub is_uploader: bool,
    /// The uploader's name.
    pub uploader: Option<String>,
    /// Whether this sidecar is making a backup.
    pub is_running: bool,
    /// The time of the last backup.
    pub backup_ms: Option<i64>,
    /// Every write until this time is stored.
    pub log_ms: Option<i64>,
    /// The time of the last verification of the backups.
    pub verified_ms: Option<i64>,
    /// The damage that `metastore-core verify` has found, if any.
    pub damage: Option<Damage>,
    /// The steps whose last attempt has failed, and why.
    pub failures: BTreeMap<BackupStep, String>,
    /// The cluster id, if another cluster with the same id writes to the same prefix.
    pub cluster_id_shared_with_rival: Option<u64>,
    /// How far the object store's clock is ahead of this host's; 0 if they agree.
    pub skew_ms: i64,
    pub missing_writes: Option<MissingWrites>,
}

/// The object store has writes that this member lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingWrites {
    /// The location from which those writes can be restored.
    pub source: String,
    pub stored_revision: i64,
    pub own_revision: i64,
    /// If true, the cluster has continued without those writes. If false, the member has no leader,
    /// and may merely lag.
    pub is_abandoned: bool,
}

impl MissingWrites {
    pub fn warning(&self) -> String {
        let Self { source, stored_revision: stored, own_revision: own, is_abandoned } = self;
        if *is_abandoned {
            format!(
                "this cluster has left the stored history, and lacks writes that the object store \
                has up to revision {stored}; its own revision was {own} when the sidecar noticed \
                that; to get those writes back, restore {source}"
            )
        } else {
            format!(
                "this member has no leader and is at revision {own}, and the object store has \
                revision {stored}: a forced recovery of this member would drop the writes in \
                between; if the other members are lost, restore {source}"
            )
        }
    }
}

impl BackupState {
    pub fn new(settings: &BackupSettings) -> Self {
        Self {
            url: settings.url.as_ref().map(ToString::to_string),
            interval: settings.interval,
            log_interval: settings.log_interval,
            is_encrypted: !settings.recipients.is_empty(),
            ..Self::default()
        }
    }

    /// The age of `unix_ms` by this host's clock or the object store's, whichever is ahead.
    pub fn age(&self, unix_ms: i64, now_ms: i64) -> Duration {
        age(unix_ms, now_ms.saturating_add(self.skew_ms.max(0)))
    }

    /// The age of the last backup, if it is late.
    pub fn age_if_late(&self, now_ms: i64) -> Option<Duration> {
        let age = self.age(self.backup_ms?, now_ms);
        (age > self.interval.saturating_mul(2).saturating_add(LATE_AFTER)).then_some(age)
    }

    /// What is wrong with the settings or the clock, one sentence each.
    pub fn advice(&self) -> impl Iterator<Item = String> + use<> {
        let skew = skew_warning(self.skew_ms).map(|(reason, remedy)| format!("{reason}: {remedy}"));
        let encryption = if self.lacks_recipients {
            Some(LACKS_RECIPIENTS.to_owned())
        } else if self.has_mixed_encryption {
            Some(MIXED.to_owned())
        } else {
            None
        };
        encryption.into_iter().chain(skew)
    }
}

/// The reason and the remedy of a warning about clocks, or `None` if they agree. `skew_ms` is how
/// far the object store's clock is ahead of this host's.
pub fn skew_warning(skew_ms: i64) -> Option<(String, &'static str)> {
    if skew_ms == 0 {
        return None;
    }
    let reason = format!(
        "the clock of this host is {} {} that of the object store, so a restore may refuse the \
        times of new writes",
        duration(Duration::from_millis(skew_ms.unsigned_abs())),
        if skew_ms > 0 { "behind" } else { "ahead of" }
    );
    Some((reason, "synchronize both clocks"))
}

/// The time since `unix_ms`; zero if that is in the future.
pub fn age(unix_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(now_ms.saturating_sub(unix_ms).try_into().unwrap_or_default())
}
