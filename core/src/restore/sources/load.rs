//! Detects which kind of source a location names, and loads that source into a store.

use std::path::{Path, PathBuf};

use metastore_backups::{Location, Until};
use metastore_domain::Fault;
use metastore_messages::data_dir::guard::is_written_by_core;
use metastore_messages::data_dir::renamed_member;
use metastore_settings::source_urls;

use super::loaded::{Loaded, Origin, OriginKind, Purpose};
use super::snapshot::{self, ReadOptions};
use super::{etcd_member, running, stopped};
use crate::disk::faults::io_fault;
use crate::restore::backup::{self, BackupSource, Mode};
use crate::restore::progress::Progress;
use crate::restore::request::RestoreSource;
use crate::restore::scratch::{Scratch, unreadable};
use crate::store::Provenance;
use crate::store::directory::Name;
use crate::store::snapshot::has_unfinished_change;

/// An error lists at most this many data directories.
const NAMED_DIRECTORIES_MAX: usize = 4;

enum Kind {
    File(PathBuf),
    /// A snapshot file in a bucket.
    Object,
    /// The directory `member` of etcd.
    Etcd(PathBuf),
    /// The data directory of a stopped metastore.
    Stopped(PathBuf),
    Backups,
    /// The client URLs of the members of a running cluster.
    Running(Vec<String>),
}

/// Returns the path of a source on this machine, or `None` for a remote source.
pub(in crate::restore) fn local_path(source: &RestoreSource) -> Result<Option<PathBuf>, Fault> {
    if RestoreSource::names_running_cluster(&source.location) {
        return Ok(None);
    }
    if source.location.contains("://") {
        return Ok(Location::parse(&source.location).map_err(backup::fault)?.directory());
    }
    Ok(Some(PathBuf::from(&source.location)))
}

/// Whether the source is a location of backups, which can provide more than one state.
pub(in crate::restore) fn is_backups(
    source: &RestoreSource,
    progress: &dyn Fn(Progress),
) -> Result<bool, Fault> {
    Ok(matches!(detect_kind(source, progress)?, Kind::Backups))
}

/// Examines the location of `source`, and refuses one that is ambiguous or cannot be a source.
fn detect_kind(source: &RestoreSource, progress: &dyn Fn(Progress)) -> Result<Kind, Fault> {
    if RestoreSource::names_running_cluster(&source.location) {
        return source_urls(&source.location).map(Kind::Running).map_err(Fault::setting);
    }
    let Some(path) = local_path(source)? else {
        let is_object = backup::is_object(&source.location, progress)?;
        return Ok(if is_object { Kind::Object } else { Kind::Backups });
    };
    // A location may name one timeline (one history) of backups, which is not a path on the disk.
    if !path.exists() && backup::is_timeline(&source.location) {
        return Ok(Kind::Backups);
    }
    let metadata = path.metadata().map_err(|error| unreadable(&path, &error))?;
    // Core keeps a regular file `member` in its directory, where etcd would have its data.
    if is_written_by_core(&path) {
        return Err(Fault::setting(format!(
            "{}: this is core's file `member`, which contains no data; name a snapshot, a backup \
             or a whole data directory: docs/deploy/scripts.md",
            path.display()
        )));
    }
    if metadata.is_file() {
        return Ok(Kind::File(path));
    }
    if !metadata.is_dir() {
        return Err(Fault::setting(format!(
            "{}: it is neither a file nor a directory; write the snapshot to a file first",
            path.display()
        )));
    }
    detect_directory_kind(path)
}

fn detect_directory_kind(path: PathBuf) -> Result<Kind, Fault> {
    // Fails early if the directory is unreadable. It would otherwise be mistaken for a backup
    // location that contains no backups.
    path.read_dir().map_err(|error| unreadable(&path, &error))?;
    refuse_two_stores(&path)?;
    if path.ends_with(Name::State) && path.parent().is_some_and(stopped::is_at) {
        return Err(Fault::setting(format!(
            "{} is only a part of a data directory; name its parent",
            path.display()
        )));
    }
    if stopped::is_at(&path) {
        return Ok(Kind::Stopped(path));
    }
    if let Some(member) = etcd_member::find(&path) {
        return Ok(Kind::Etcd(member));
    }
    Ok(find_etcd_below(&path)?.map_or(Kind::Backups, Kind::Etcd))
}

/// Refuses a directory that contains etcd's `member` beside a second store, which is either core's
/// data or a renamed `member`. This happens if etcd was started there again, and created an empty
/// store. Only the operator knows which of the two stores is the right one.
fn refuse_two_stores(path: &Path) -> Result<(), Fault> {
    let member = path.join(Name::EtcdMember);
    let other = if stopped::is_at(path) { Some(path.to_owned()) } else { renamed_member(path) };
    match other {
        Some(other) if member.is_dir() => Err(Fault::setting(format!(
            "{} and {} contain different stores; name the first one as the source, or move it away",
            member.display(),
            other.display()
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Looks for a single etcd data directory one level below `path`, and returns its directory
/// `member`. Debian keeps the data in `/var/lib/etcd/default`, and Red Hat in
/// `/var/lib/etcd/default.etcd`.
fn find_etcd_below(path: &Path) -> Result<Option<PathBuf>, Fault> {
    // An unreadable directory or entry is skipped.
    let entries = || path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    // Backups take precedence, because an operator may keep a copy of etcd's directory beside them.
    let has_backups = |path: PathBuf| path.join("backups").is_dir() && path.join("files").is_dir();
    if entries().chain([path.to_owned()]).any(has_backups) {
        return Ok(None);
    }
    let mut found: Vec<_> = entries().filter(|it| it.join(Name::EtcdMember).is_dir()).collect();
    found.sort();
    if found.len() > 1 {
        let names: Vec<_> =
            found.iter().take(NAMED_DIRECTORIES_MAX).map(|it| it.display().to_string()).collect();
        return Err(Fault::setting(format!(
            "{} contains several data directories of etcd; name the one that etcd has used last: {}",
            path.display(),
            names.join(", ")
        )));
    }
    let Some(data_dir) = found.pop() else { return Ok(None) };
    refuse_two_stores(&data_dir)?;
    Ok(Some(data_dir.join(Name::EtcdMember)))
}

/// Loads `source` into a new store in `scratch`.
pub(in crate::restore) fn load(
    source: &RestoreSource,
    purpose: Purpose,
    scratch: Scratch<'_>,
) -> Result<Loaded, Fault> {
    let loaded = load_kind(source, purpose, scratch)?;
    if has_unfinished_change(loaded.store.engine().newest())? {
        return Err(Fault::corrupt(
            "the source ends in the middle of a large delete; use a later moment, or another member",
        ));
    }
    Ok(loaded)
}

fn load_kind(
    source: &RestoreSource,
    purpose: Purpose,
    scratch: Scratch<'_>,
) -> Result<Loaded, Fault> {
    let RestoreSource { location, until, identity_file, skip_hash_check, wal_dir, command, access } =
        source.clone();
    let reading = ReadOptions { name: &location, skip_hash_check, purpose };
    let kind = detect_kind(source, scratch.progress)?;
    if wal_dir.is_some() && !matches!(kind, Kind::Etcd(_)) {
        return Err(Fault::setting(format!(
            "{location} is not the data directory of etcd; omit --wal-dir"
        )));
    }
    if until != Until::Newest && !matches!(kind, Kind::Backups) {
        return Err(Fault::setting(format!(
            "{location} contains only one state, and only backups can go back to {until}; omit \
             the time or the revision, or find a revision for `undo` with `undo --list`"
        )));
    }
    match kind {
        Kind::Backups => {
            let source = BackupSource { location, identity_file };
            let observer = None;
            let mode = if purpose == Purpose::Inspection {
                Mode::ReadOnly(observer)
            } else {
                Mode::Locked
            };
            let state = scratch.state();
            let fetched = backup::fetch(&source, until, &command, mode, &state, scratch.progress)?;
            let cluster_id = Some(fetched.cluster_id);
            let unix_ms = Some(fetched.unix_ms);
            let origin = Origin { cluster_id, unix_ms, ..OriginKind::Backup.into() };
            let store = scratch.open_store()?;
            let provenance =
                if fetched.is_encrypted { Provenance::Encrypted } else { Provenance::Plain };
            store.engine().write(&provenance.to_batch())?;
            Ok(Loaded { store, origin, warnings: fetched.warnings })
        }
        Kind::File(path) => snapshot::load(&path, reading, scratch),
        Kind::Object => {
            let path = scratch.path.join(Name::Downloaded);
            backup::download(&location, &path, scratch.progress)?;
            load_downloaded(&path, reading, scratch)
        }
        Kind::Running(urls) => {
            let path = scratch.path.join(Name::Downloaded);
            let is_for_standby = purpose == Purpose::Standby;
            let running::Downloaded { cluster_id, bump } =
                running::download(&urls, &access, is_for_standby, &path, scratch)?;
            let mut loaded = load_downloaded(&path, reading, scratch)?;
            loaded.origin.cluster_id = Some(cluster_id);
            // metastore's snapshots lack the revision of an earlier `--bump-revision`, so the
            // cluster reports it separately.
            loaded.origin.bump = bump.or(loaded.origin.bump);
            Ok(loaded)
        }
        Kind::Etcd(member) => {
            let log = wal_dir.unwrap_or_else(|| member.join("wal"));
            etcd_member::load(etcd_member::Files { member: &member, log: &log }, purpose, scratch)
        }
        Kind::Stopped(path) => stopped::load(&path, scratch),
    }
}

fn load_downloaded(
    path: &Path,
    reading: ReadOptions<'_>,
    scratch: Scratch<'_>,
) -> Result<Loaded, Fault> {
    let loaded = snapshot::load(path, reading, scratch)?;
    std::fs::remove_file(path).map_err(|error| io_fault(path, "remove", &error))?;
    Ok(loaded)
}

/// Refuses a `target` inside a local snapshot or data directory that is the source, because the
/// source must stay unmodified.
pub(in crate::restore) fn refuse_inside(
    source: &RestoreSource,
    target: &Path,
) -> Result<(), Fault> {
    let Some(protected) = local_path(source)?.and_then(|path| protected_path(&path)) else {
        return Ok(());
    };
    // A target that cannot be made absolute is not checked.
    let Ok(absolute_target) = std::path::absolute(target) else { return Ok(()) };
    // The target may not exist yet, so its nearest existing ancestor is compared.
    let existing = absolute_target.ancestors().find_map(|it| it.canonicalize().ok());
    if existing.is_some_and(|it| it.starts_with(&protected)) {
        return Err(Fault::setting(format!(
            "{} is inside the source, which must stay as it is; choose another place",
            target.display()
        )));
    }
    Ok(())
}

/// The canonical path of the snapshot file or data directory that `source_path` names. Returns
/// `None` if the path cannot be resolved, or names something else, such as backups.
fn protected_path(source_path: &Path) -> Option<PathBuf> {
    let given = source_path.canonicalize().ok()?;
    let path = match find_etcd_below(&given) {
        // If etcd's data directory is one level below the given path, only that is protected.
        Ok(Some(member)) if etcd_member::find(&given).is_none() => {
            member.parent().map_or(given, Path::to_owned)
        }
        // An error is left to `load`, which repeats the search if it needs the result.
        Ok(_) | Err(_) => given,
    };
    let is_data = path.is_file() || stopped::is_at(&path) || etcd_member::find(&path).is_some();
    is_data.then_some(path)
}
