//! Downloads the backup before a moment, and applies the log up to that moment.

use std::path::Path;
use std::sync::Arc;

use metastore_proto::backup::{
    self, Archive, BackupName, Catalog, Identities, Manifest, Plan, Until,
};

use super::log;
use super::source::{BackupSource, fault};
use crate::disk::directories::remove_if_exists;
use crate::disk::faults::cause;
use crate::disk::volume::check_space;
use crate::domain::{Fault, FaultKind};
use crate::replica::Replay;
use crate::store::Store;
use crate::store::columns::FORMAT;
use crate::store::engine::rocks::RocksEngine;
use crate::store::snapshot::Summary;

const CACHE_BYTES: usize = 64 << 20;
/// Backups share tables, so one damaged table may be in many. Each attempt downloads all again.
const FALLBACKS_MAX: usize = 4;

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
    /// Names the damaged backups in whose place an earlier one was taken.
    pub warning: Option<String>,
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
    let fetch = Fetch { archive: &archive, identities: &identities, state, progress };
    fetch.run(until, FALLBACKS_MAX)
}

pub(super) struct Fetch<'f> {
    pub archive: &'f Archive,
    pub identities: &'f Identities,
    pub state: &'f Path,
    pub progress: &'f dyn Fn(u64, u64),
}

impl Fetch<'_> {
    /// If a backup is damaged, at most `fallbacks` earlier ones are tried in its place.
    pub(super) fn run(&self, until: Until, fallbacks: usize) -> Result<Fetched, Fault> {
        let catalog = self.archive.catalog().map_err(fault)?;
        let mut plan = backup::plan(&catalog, until).map_err(fault)?;
        let mut damage = Vec::new();
        let (manifest, store, mut replay) = loop {
            let fault = match self.load(&plan.backup) {
                Ok(loaded) => break loaded,
                Err(fault) if is_damage(&fault) => fault,
                Err(fault) => return Err(fault),
            };
            let (location, path) = (self.archive.location(), plan.backup.path());
            damage.push(format!("{location}/{path}: {}", cause(&fault)));
            let earlier = earlier_plan(&catalog, &plan).filter(|_| damage.len() <= fallbacks);
            plan = earlier.ok_or_else(|| Fault::corrupt(damage.join("; ")))?;
            remove_if_exists(self.state)?;
        };
        let entries = self.archive.log(&plan, &manifest, self.identities);
        let last_ms = log::apply(entries, until, (&store, self.state), &mut replay);
        let last_ms = last_ms.map_err(|fault| in_log(&replay, fault))?;
        store.engine().flush()?;
        Ok(Fetched {
            cluster_id: self.archive.cluster_id(),
            backup: plan.backup,
            index: replay.applied().index,
            revision: replay.machine().revision,
            unix_ms: last_ms.unwrap_or(plan.backup.unix_ms),
            warning: (!damage.is_empty()).then(|| {
                format!("{}; an earlier backup and its log have the same moment", damage.join("; "))
            }),
        })
    }

    /// Downloads a backup, and opens its rows if they are what the manifest says.
    fn load(&self, name: &BackupName) -> Result<(Manifest, Store, Replay), Fault> {
        let Self { archive, identities, state, progress } = *self;
        let manifest = archive.manifest(name).map_err(fault)?;
        if manifest.storage_format > FORMAT {
            return Err(Fault::corrupt(format!(
                "it has storage format {}, and this version reads {FORMAT}; restore it with \
                 metastore {}",
                manifest.storage_format, manifest.version
            )));
        }
        check_space(state.parent().unwrap_or(state), manifest.bytes())?;
        archive.download(&manifest, identities, state, progress).map_err(fault)?;
        let store = Store::new(Arc::new(RocksEngine::open(state, false, CACHE_BYTES)?));
        compare(&store, &manifest)?;
        let replay = Replay::open(&store)?;
        Ok((manifest, store, replay))
    }
}

/// A plan for the same moment with an earlier backup, if the log leads there.
fn earlier_plan(catalog: &Catalog, plan: &Plan) -> Option<Plan> {
    let is_earlier = |it: &&BackupName| it.timeline == plan.backup.timeline && **it < plan.backup;
    let backups = catalog.backups().iter().filter(is_earlier).copied().collect();
    let earlier = backup::plan(&Catalog::new(backups, catalog.segments().to_vec()), plan.until);
    let end = |plan: &Plan| plan.links.last().map_or(plan.backup.index, |link| link.last);
    earlier.ok().filter(|it| plan.until != Until::Newest || end(it) >= end(plan))
}

/// Compares the rows with what the member has computed when it made the backup.
fn compare(store: &Store, manifest: &Manifest) -> Result<(), Fault> {
    // The hash reads no large value, and a table may have been damaged before it was uploaded.
    store.engine().verify()?;
    let Summary { state, keys, users } = Summary::of(store.engine().newest(), None)?;
    let numbers: [(&str, i128, i128); 8] = [
        ("index", state.applied_index.into(), manifest.name.index.into()),
        ("term", state.applied_term.into(), manifest.term.into()),
        ("revision", state.revision.into(), manifest.name.revision.into()),
        ("HashKV", keys.hash.into(), manifest.hash_kv.into()),
        ("compacted revision", state.compacted.into(), manifest.compacted_revision.into()),
        ("number of keys", state.totals.live_rows.into(), manifest.keys.into()),
        ("number of changes of users", users.0.into(), manifest.auth_changes.into()),
        ("checksum of users", users.1.into(), manifest.auth_checksum.into()),
    ];
    match numbers.into_iter().find(|(_, found, expected)| found != expected) {
        Some((name, found, expected)) => {
            Err(Fault::corrupt(format!("its {name} is {found}, and its manifest says {expected}")))
        }
        None => Ok(()),
    }
}

pub(super) fn is_damage(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Corrupt | FaultKind::DamagedRows)
}

/// Says how far the log could be applied.
fn in_log(replay: &Replay, fault: Fault) -> Fault {
    if !is_damage(&fault) {
        return fault;
    }
    let revision = replay.machine().revision;
    Fault::corrupt(format!("{}; the log before it reaches revision {revision}", cause(&fault)))
}
