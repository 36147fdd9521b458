//! File operations that survive a kill or a power cut, and checks of data directories.
//!
//! *Core* is metastore's server. Its *store* consists of several entries in a data directory, and
//! counts as present if the file `IDENTITY` exists. Data that is replaced is never deleted, but
//! *set aside* in a subdirectory.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use metastore_messages::data_dir::Name;
use sha2::{Digest, Sha256};

use crate::failure::{OnPath, Result, fail};
use crate::output::say;

/// The name to which etcd's directory `member` is renamed while core uses the same data directory.
pub(crate) const OLD_MEMBER: &str = "member.old";
/// The subdirectory for this program's temporary copies. It never contains the only copy of data.
const SCRATCH: &str = "metastore-migrate.scratch";
/// The subdirectory that [`set_aside`] fills, and renames when it has finished.
const SETTING_ASIDE: &str = "left.part";

pub(crate) fn has_store(directory: &Path) -> bool {
    directory.join(Name::Identity).exists()
}

/// Whether `member`, a member directory of etcd, contains a database.
pub(crate) fn has_database(member: &Path) -> bool {
    member.join("snap/db").is_file()
}

/// Whether an entry of a data directory belongs to core, or is etcd's `member`.
pub(crate) fn is_data(name: &OsStr) -> bool {
    let other_names = [Name::EtcdMember, Name::AdminSocket, Name::Migration];
    Name::own().chain(other_names).any(|known| known.as_str() == name)
}

fn sync_parent(path: &Path) -> Result<()> {
    let parent = path.parent().unwrap_or(Path::new("/"));
    File::open(parent).and_then(|directory| directory.sync_all()).on("sync", parent)
}

/// Waits until all files on the volume of `path` are durable.
pub(crate) fn sync_volume(path: &Path) -> Result<()> {
    File::open(path).and_then(|file| Ok(rustix::fs::syncfs(file)?)).on("sync", path)
}

/// Replaces a file atomically. An existing file keeps its owner and mode; a new one gets `mode`.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<()> {
    let path = &path.canonicalize().unwrap_or_else(|_missing| path.to_owned());
    let parent = path.parent().unwrap_or(Path::new("/"));
    let replace = || -> io::Result<()> {
        fs::create_dir_all(parent)?;
        // The name begins with a dot, so the kubelet and systemd ignore the file.
        let mut new = tempfile::NamedTempFile::new_in(parent)?;
        new.write_all(text.as_bytes())?;
        let old = path.metadata().ok();
        if let Some(old) = &old {
            std::os::unix::fs::fchown(new.as_file(), Some(old.uid()), Some(old.gid()))?;
        }
        let permissions = old.map_or(Permissions::from_mode(mode), |old| old.permissions());
        new.as_file().set_permissions(permissions)?;
        new.as_file().sync_all()?;
        new.persist(path).map(drop).map_err(|failed| failed.error)
    };
    replace().on("write", path)?;
    sync_parent(path)
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).on(&format!("move {} to", from.display()), to)?;
    sync_parent(from)?;
    sync_parent(to)
}

/// Removes a file durably, and returns whether it existed.
pub(crate) fn remove(path: &Path) -> Result<bool> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        removed => {
            removed.on("remove", path)?;
            sync_parent(path)?;
            Ok(true)
        }
    }
}

pub(crate) fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let listed = fs::read_dir(directory).on("read", directory)?;
    listed.map(|entry| entry.map(|entry| entry.path()).on("read", directory)).collect()
}

pub(crate) fn chosen_entries(
    directory: &Path,
    is_chosen: impl Fn(&OsStr) -> bool,
) -> Result<Vec<PathBuf>> {
    let mut chosen = entries(directory)?;
    chosen.retain(|path| path.file_name().is_some_and(&is_chosen));
    Ok(chosen)
}

pub(crate) fn scratch(directory: &Path) -> PathBuf {
    directory.join(SCRATCH)
}

pub(crate) fn remove_scratch(directory: &Path) -> Result<()> {
    match fs::remove_dir_all(scratch(directory)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.on("remove", scratch(directory)),
    }
}

/// Creates an empty scratch directory. It is inside `directory`, which may be a mount point, so
/// that its contents can later be renamed into place.
pub(crate) fn new_scratch(directory: &Path) -> Result<PathBuf> {
    remove_scratch(directory)?;
    let path = scratch(directory);
    fs::create_dir(&path).on("create", &path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o700)).on("protect", &path)?;
    Ok(path)
}

/// Moves the chosen entries to a new subdirectory `left.*/old`, and returns its path, or `None` if
/// there was nothing to move. A repeated call completes an interrupted one.
///
/// The destination is two levels deep, because core refuses to create a store in a directory whose
/// direct subdirectory contains another store.
pub(crate) fn set_aside(
    directory: &Path,
    is_chosen: impl Fn(&OsStr) -> bool,
) -> Result<Option<PathBuf>> {
    let part = directory.join(SETTING_ASIDE);
    let mut chosen = chosen_entries(directory, is_chosen)?;
    if chosen.is_empty() && !part.exists() {
        return Ok(None);
    }
    require_unused(&chosen)?;

    // `IDENTITY` leaves first: a store that is half moved must not pass for a whole one.
    chosen.sort_by_key(|path| !path.ends_with(Name::Identity));
    fs::create_dir_all(part.join("old")).on("create", &part)?;
    fs::set_permissions(&part, Permissions::from_mode(0o700)).on("protect", &part)?;
    for path in chosen {
        let moved = part.join("old").join(path.file_name().unwrap_or_default());
        if moved.symlink_metadata().is_ok() {
            fail!("{} exists; move {} away", moved.display(), part.display());
        }
        rename(&path, &moved)?;
    }

    // An empty directory reserves a unique name, and the rename replaces that directory.
    let reserved = tempfile::Builder::new().prefix("left.").tempdir_in(directory);
    let destination = reserved.on("write to", directory)?.keep();
    rename(&part, &destination)?;
    let old = destination.join("old");
    say(&format!("The previous contents of {} are in {}.", directory.display(), old.display()));
    Ok(Some(old))
}

/// Whether [`set_aside`] was interrupted in this directory.
pub(crate) fn is_setting_aside(directory: &Path) -> bool {
    directory.join(SETTING_ASIDE).exists()
}

/// Moves the chosen entries of a store to `directory`. It removes `from` if that is then empty.
pub(crate) fn move_store(
    from: &Path,
    directory: &Path,
    is_chosen: impl Fn(&OsStr) -> bool,
) -> Result<()> {
    let mut entries = chosen_entries(from, is_chosen)?;
    // `IDENTITY` arrives last: a store that is half moved must not pass for a whole one.
    entries.sort_by_key(|path| path.ends_with(Name::Identity));
    for path in entries {
        rename(&path, &directory.join(path.file_name().unwrap_or_default()))?;
    }
    // This fails if other entries remain, which is not an error.
    drop(fs::remove_dir(from));
    Ok(())
}

/// Equal for two paths of the same file, also through a link or a bind mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileId {
    pub device: u64,
    inode: u64,
}

pub(crate) fn id(file: &Metadata) -> FileId {
    FileId { device: file.dev(), inode: file.ino() }
}

/// The metadata of `path` and of everything below it. Links are not followed.
pub(crate) fn tree(path: &Path) -> Result<Vec<Metadata>> {
    let mut found = Vec::new();
    let mut pending = vec![path.to_owned()];
    while let Some(path) = pending.pop() {
        // Skip a file that a running server has removed since it was listed.
        let Ok(file) = path.symlink_metadata() else { continue };
        if file.is_dir() {
            pending.extend(entries(&path)?);
        }
        found.push(file);
    }
    Ok(found)
}

/// Whether any process, including one in a container, has a file at or below these paths open.
pub(crate) fn is_in_use(paths: &[PathBuf]) -> Result<bool> {
    let mut ids = BTreeSet::new();
    for path in paths {
        ids.extend(tree(path)?.iter().filter(|file| file.is_file()).map(id));
    }
    let processes = entries(Path::new("/proc"))?;
    let mut open =
        processes.iter().filter_map(|process| entries(&process.join("fd")).ok()).flatten();
    Ok(open.any(|link| link.metadata().is_ok_and(|file| ids.contains(&id(&file)))))
}

pub(crate) fn require_unused(paths: &[PathBuf]) -> Result<()> {
    if is_in_use(paths)? {
        let directory = paths.first().and_then(|path| path.parent()).unwrap_or(Path::new("/"));
        fail!("a process uses {}; stop it, or wait until it has ended", directory.display());
    }
    Ok(())
}

/// The SHA-256 of a file, in hexadecimal.
pub(crate) fn checksum(path: &Path) -> Result<String> {
    let mut file = BufReader::new(File::open(path).on("read", path)?);
    let mut hash = Sha256::new();
    while let part @ [_, ..] = file.fill_buf().on("read", path)? {
        hash.update(part);
        let length = part.len();
        file.consume(length);
    }
    Ok(in_hexadecimal(hash))
}

/// A digest of the sizes and the times of modification of all files at or below `paths`. A rename
/// does not change it.
pub(crate) fn stamp(paths: &[PathBuf]) -> Result<String> {
    let mut found = BTreeSet::new();
    for path in paths {
        let files = tree(path)?.into_iter().filter(Metadata::is_file);
        found.extend(files.map(|file| (file.len(), file.mtime(), file.mtime_nsec())));
    }
    let mut hash = Sha256::new();
    for (bytes, seconds, nanoseconds) in found {
        hash.update(format!("{bytes} {seconds} {nanoseconds}\n"));
    }
    Ok(in_hexadecimal(hash))
}

fn in_hexadecimal(hash: Sha256) -> String {
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_setting_aside_ends_in_one_directory_and_spares_other_files() {
        let data = tempfile::tempdir().unwrap();
        for name in ["left.part/old/IDENTITY", "state/CURRENT", "tls/key", "member.old/snap/db"] {
            write(&data.path().join(name), "", 0o600).unwrap();
        }
        let left = set_aside(data.path(), is_data).unwrap().unwrap();
        assert!(has_store(&left) && left.join("state/CURRENT").exists());
        assert!(
            data.path().join("tls/key").exists() && has_database(&data.path().join(OLD_MEMBER))
        );
        assert_eq!(set_aside(data.path(), is_data).unwrap(), None);
    }

    #[test]
    fn files_that_a_process_has_open_are_not_moved() {
        let data = tempfile::tempdir().unwrap();
        let file = data.path().join("state/CURRENT");
        write(&file, "", 0o600).unwrap();
        let _open = File::open(&file).unwrap();
        assert!(set_aside(data.path(), is_data).unwrap_err().reason.contains("a process uses"));
        assert!(file.exists());
    }

    #[test]
    fn the_checksum_is_that_of_sha256sum() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "a".repeat(1_000_000)).unwrap();
        let expected = "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0";
        assert_eq!(checksum(file.path()).unwrap(), expected);
    }
}
