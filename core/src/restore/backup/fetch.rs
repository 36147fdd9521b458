//! Builds a store for a requested time or revision: downloads a backup from before that moment, and
//! replays the *stored log* up to it. The stored log is the copy of the Raft log that the sidecar
//! uploads to the object store.

use std::path::Path;

use metastore_backups::{Archive, BackupName, Id, Identities, Restore, Retry, Until};
use metastore_domain::Fault;

use super::command::Command;
use super::log_replay::LogEnd;
use super::new_store::{NewStore, Observer};
use super::source::{BackupSource, fault, retrying};
use crate::restore::progress::{Progress, Stage};

/// Describes the state that [`fetch`] has restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The id of the cluster that made the backup.
    pub cluster_id: u64,
    pub backup: BackupName,
    /// The last applied entry.
    pub index: u64,
    pub revision: i64,
    /// The time of that entry, or of the backup if no entry follows it; at most the time asked for.
    pub unix_ms: i64,
    /// Whether the state was read from an encrypted object, or the cluster has turned encryption on
    /// since.
    pub is_encrypted: bool,
    /// Warnings about damaged objects for which other objects were used, and about other histories
    /// in the object store.
    pub warnings: Vec<String>,
}

/// Whether a fetch may write to the object store.
pub enum Mode<'o> {
    /// The fetch writes a lock, which keeps retention from deleting backups meanwhile.
    Locked,
    /// Nothing is written to the object store. An observer, if given, sees the replayed entries.
    ReadOnly(Option<&'o mut dyn Observer>),
}

/// Restores the moment `until` into the new directory `state`, and closes the store. The store
/// still contains the member list of its old cluster. `command` is used to suggest a command line
/// if `until` is ambiguous.
pub fn fetch(
    source: &BackupSource,
    until: Until,
    command: &Command,
    mode: Mode<'_>,
    state: &Path,
    progress: &dyn Fn(Progress),
) -> Result<Fetched, Fault> {
    let (repository, identities) = source.open()?;
    let (writes_lock, observer) = match mode {
        Mode::Locked => (true, None),
        Mode::ReadOnly(observer) => (false, observer),
    };
    progress(Stage::Listing.into());
    retrying(&repository, progress, |retry| {
        let archive = retry.run(|| repository.only_archive()).map_err(fault)?;
        let fetch = Fetch {
            archive: &archive,
            identities: &identities,
            retry,
            writes_lock,
            state,
            progress,
        };
        let mut fetched = fetch.run(until, Goal::Restore(command), observer)?;
        if !fetched.is_encrypted {
            fetched.is_encrypted = retry.run(|| archive.ends_encrypted()).map_err(fault)?;
        }
        Ok(fetched)
    })
}

/// Why a [`Fetch`] runs, which determines what it does about a damaged object.
#[derive(Clone, Copy)]
pub(super) enum Goal<'c> {
    /// Other objects are used in place of a damaged one. The command is suggested to the operator
    /// if the requested moment is ambiguous.
    Restore(&'c Command),
    /// A damaged object fails the fetch.
    Verification,
}

/// A fetch from `archive`, the backups of one cluster, into the new directory `state`.
pub(super) struct Fetch<'f> {
    pub archive: &'f Archive,
    pub identities: &'f Identities,
    pub retry: &'f Retry<'f>,
    /// Whether the fetch writes the lock of [`Mode::Locked`].
    pub writes_lock: bool,
    pub state: &'f Path,
    pub progress: &'f dyn Fn(Progress),
}

impl Fetch<'_> {
    /// Restores the moment `until`, and closes the store.
    pub(super) fn run(
        &self,
        until: Until,
        goal: Goal<'_>,
        observer: Option<&mut dyn Observer>,
    ) -> Result<Fetched, Fault> {
        let Self { archive, identities, retry, writes_lock, state, progress } = *self;
        let since_ms = match &observer {
            Some(observer) => observer.since_ms(),
            // The history is not needed, so the restore starts from the newest usable backup.
            None => Restore::SHORTEST_LOG,
        };
        let mut target = NewStore::new(state, progress, observer);

        let lock_holder = writes_lock.then(|| Id(rand::random()));
        let may_replace_damaged = matches!(goal, Goal::Restore(_));
        let suggest_command = |source_url: &str, revision| match goal {
            Goal::Restore(command) => command.for_revision(source_url, revision),
            Goal::Verification => String::new(),
        };
        let restore = Restore {
            archive,
            identities,
            until,
            since_ms,
            may_replace_damaged,
            holder: lock_holder,
            retry,
            command: &suggest_command,
        };
        let outcome = match restore.run(&mut target) {
            Ok(outcome) => outcome,
            Err(error) => return Err(target.into_local_fault().unwrap_or_else(|| fault(error))),
        };

        let LogEnd { index, revision, last_ms } = target.finish()?;
        // The data for the requested time may come from a later backup, so the reported time is
        // capped.
        let asked_ms = if let Until::Time(unix_ms) = until { unix_ms } else { i64::MAX };
        Ok(Fetched {
            cluster_id: archive.cluster_id(),
            backup: outcome.backup,
            index,
            revision,
            unix_ms: last_ms.unwrap_or(outcome.backup.unix_ms).min(asked_ms),
            is_encrypted: identities.has_decrypted(),
            warnings: outcome.warnings,
        })
    }
}
