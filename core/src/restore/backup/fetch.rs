//! Downloads the backup before a moment, and applies the log up to that moment.

use std::path::Path;
use std::sync::Arc;

use metastore_proto::backup::{self, Archive, BackupName, Identities, Manifest, Until};

use super::log;
use super::source::{BackupSource, fault};
use crate::disk::faults::cause;
use crate::disk::volume::check_space;
use crate::domain::{Fault, FaultKind};
use crate::replica::Replay;
use crate::store::Store;
use crate::store::columns::FORMAT;
use crate::store::engine::rocks::RocksEngine;

const CACHE_BYTES: usize = 64 << 20;

/// The moment that a store was brought to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// Of the cluster that made the backup.
    pub cluster_id: u64,
    pub backup: BackupName,
    /// The last applied entry.
    pub index: u64,
    pub revision: i64,
    /// The time of that entry, or of the backup if no entry follows it.
    pub unix_ms: i64,
}

/// Leaves a closed store in the new directory `state`. It still has the members of its old cluster.
/// `progress` gets the bytes of the backup that are downloaded, and all its bytes.
pub fn fetch(
    source: &BackupSource,
    until: Until,
    state: &Path,
    progress: &dyn Fn(u64, u64),
) -> Result<Fetched, Fault> {
    let (repository, identities) = source.open()?;
    let archive = repository.only_archive().map_err(fault)?;
    Fetch { archive: &archive, identities: &identities, state, progress }.run(until, |_, _| Ok(()))
}

pub(super) struct Fetch<'f> {
    pub archive: &'f Archive,
    pub identities: &'f Identities,
    pub state: &'f Path,
    pub progress: &'f dyn Fn(u64, u64),
}

impl Fetch<'_> {
    /// `check` gets the rows of the backup, before the log is applied.
    pub(super) fn run(
        &self,
        until: Until,
        check: impl FnOnce(&Store, &Manifest) -> Result<(), Fault>,
    ) -> Result<Fetched, Fault> {
        let Self { archive, identities, state, progress } = *self;
        let plan = archive.catalog().and_then(|it| backup::plan(&it, until)).map_err(fault)?;
        let manifest = archive.manifest(&plan.backup).map_err(fault)?;
        let named = |fault| in_backup(archive, &plan.backup, fault);
        if manifest.storage_format != FORMAT {
            return Err(named(Fault::corrupt(format!(
                "it has storage format {}, and this version reads {FORMAT}; restore it with \
                 metastore {}",
                manifest.storage_format, manifest.version
            ))));
        }
        check_space(state.parent().unwrap_or(state), manifest.bytes())?;
        archive.download(&manifest, identities, state, progress).map_err(fault).map_err(named)?;
        let (store, mut replay) = open(state, &manifest).map_err(named)?;
        check(&store, &manifest).map_err(named)?;
        let entries = archive.log(&plan, &manifest, identities);
        let last_ms = log::apply(entries, until, (&store, state), &mut replay);
        let last_ms = last_ms.map_err(|fault| in_log(&replay, fault))?;
        store.engine().flush()?;
        Ok(Fetched {
            cluster_id: archive.cluster_id(),
            backup: plan.backup,
            index: replay.applied().index,
            revision: replay.machine().revision,
            unix_ms: last_ms.unwrap_or(plan.backup.unix_ms),
        })
    }
}

/// Opens the downloaded files. They must be of the moment that the manifest names.
fn open(state: &Path, manifest: &Manifest) -> Result<(Store, Replay), Fault> {
    let store = Store::new(Arc::new(RocksEngine::open(state, false, CACHE_BYTES)?));
    let replay = Replay::open(&store)?;
    let (applied, revision) = (replay.applied(), replay.machine().revision);
    let BackupName { index, revision: expected, .. } = manifest.name;
    if (applied.index, applied.term, revision) != (index, manifest.term, expected) {
        return Err(Fault::corrupt(format!(
            "its files are of entry {} and revision {revision}, and its manifest says {index} and \
             {expected}",
            applied.index
        )));
    }
    Ok((store, replay))
}

fn is_damage(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Corrupt | FaultKind::DamagedRows)
}

/// Names the backup that is damaged. The remedy for a member's files would not fit.
fn in_backup(archive: &Archive, backup: &BackupName, fault: Fault) -> Fault {
    if !is_damage(&fault) {
        return fault;
    }
    Fault::corrupt(format!(
        "{}/{}: {}; a moment before revision {} needs an earlier backup, which may be intact",
        archive.location(),
        backup.path(),
        cause(&fault),
        backup.revision
    ))
}

/// Says how far the log could be applied.
fn in_log(replay: &Replay, fault: Fault) -> Fault {
    if !is_damage(&fault) {
        return fault;
    }
    let revision = replay.machine().revision;
    Fault::corrupt(format!("{}; the log before it reaches revision {revision}", cause(&fault)))
}
