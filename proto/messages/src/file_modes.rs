//! Keeps the files that core and the sidecar write private.
//!
//! RocksDB and the object store create files with the default mode, so both programs restrict their
//! umask. The group keeps read access, because the sidecar may run as another user of core's group.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::OnceLock;

use rustix::fs::Mode;
use rustix::process::{geteuid, umask};

/// The permissions of the group and of other users in a mode.
pub const GROUP: u32 = 0o070;
pub const OTHERS: u32 = 0o007;
/// The permissions that no new file gets.
const UMASK: u32 = 0o027;

/// The umask with which the process was started.
static INHERITED: OnceLock<u32> = OnceLock::new();

/// Denies other users access to every file that this process creates from now on. A stricter umask
/// is kept.
pub fn restrict_umask() {
    // The umask can be read only by setting it, so this takes two calls.
    let previous = umask(Mode::from_raw_mode(UMASK)).as_raw_mode();
    let inherited = *INHERITED.get_or_init(|| previous);
    umask(Mode::from_raw_mode(UMASK | inherited));
}

/// Reverts [`restrict_umask`].
pub fn restore_umask() {
    if let Some(inherited) = INHERITED.get() {
        umask(Mode::from_raw_mode(*inherited));
    }
}

/// Lets all users read the files that this process creates from now on. Use it only to write into a
/// directory for which [`is_private_to_another_user`] is true: the directory's owner can then read
/// the files, and the directory's mode keeps everyone else out.
pub fn open_umask() {
    umask(Mode::from_raw_mode(0o022));
}

/// Gives a new socket the mode that it would have without [`restrict_umask`]. As in etcd, the
/// umask with which the process was started then determines who can connect.
pub fn follow_inherited_umask(socket: &Path) -> io::Result<()> {
    let Some(inherited) = INHERITED.get() else { return Ok(()) };
    fs::set_permissions(socket, Permissions::from_mode(0o777 & !inherited))
}

/// Whether only another user, and root, can enter this directory. A command that root runs must
/// leave its files there readable for that user.
pub fn is_private_to_another_user(directory: &Path) -> bool {
    let is_foreign = |it: Metadata| it.uid() != geteuid().as_raw() && it.mode() & OTHERS == 0;
    directory.metadata().is_ok_and(is_foreign)
}

/// If this process runs as root, creates a missing directory and gives it to an ordinary user. That
/// user is the owner of the parent directory or, if root owns the parent, the owner of
/// `fallback`. Does nothing if root owns both, or if the parent is not a directory.
pub fn create_for_owner(directory: &Path, fallback: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent() else { return Ok(()) };
    if !parent.is_dir() || !geteuid().is_root() || directory.exists() {
        return Ok(());
    }
    let mut owners = [parent, fallback].into_iter().filter_map(|it| it.metadata().ok());
    let Some(owner) = owners.find(|it| it.uid() != 0) else { return Ok(()) };
    fs::DirBuilder::new().mode(0o700).create(directory)?;
    std::os::unix::fs::lchown(directory, Some(owner.uid()), Some(owner.gid()))
}

/// Removes the permissions `bits` from a file or a directory, if it exists. Follows a symbolic
/// link.
pub fn deny(path: &Path, bits: u32) -> io::Result<()> {
    ignore_not_found(path.metadata().and_then(|found| remove_bits(path, &found, bits)))
}

/// Removes all permissions of other users from a file, or from a directory and its contents. Leaves
/// symbolic links and their targets alone. If an entry fails, the others are still processed, and
/// the first error is returned. If a directory cannot be listed, its remaining entries are skipped.
pub fn deny_others_below(path: &Path) -> io::Result<()> {
    ignore_not_found(deny_others_below_existing(path))
}

fn deny_others_below_existing(path: &Path) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_symlink() {
        return Ok(());
    }
    let mut outcome = remove_bits(path, &found, OTHERS);
    if found.is_dir() {
        for entry in path.read_dir()? {
            let below = deny_others_below(&entry?.path());
            outcome = outcome.and(below);
        }
    }
    outcome
}

/// Removes the permissions `bits`. The setgid bit is preserved, because new files inherit a pod's
/// `fsGroup` through it.
fn remove_bits(path: &Path, found: &Metadata, bits: u32) -> io::Result<()> {
    if found.mode() & bits == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(found.mode() & 0o7777 & !bits))
}

fn ignore_not_found(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}
