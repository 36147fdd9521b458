//! Creates directories that survive a power cut, and removes directories.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use metastore_domain::Fault;

use super::faults::io_fault;

/// The permissions of a new directory. The group may read it, because the sidecar may run as
/// another user of the same group. All other users have no access.
const MODE: u32 = 0o750;

/// Creates a directory and its missing parents, durably. The name of a directory is stored in its
/// parent, so the parent of each new directory is synced.
pub(crate) fn create_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    DirBuilder::new().recursive(true).mode(MODE).create(&path)?;
    for parent in path.ancestors().skip(1).take(missing) {
        match File::open(parent) {
            // A parent that is writable but not readable cannot be opened, so it is not synced.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            opened => opened?.sync_all()?,
        }
    }
    Ok(())
}

/// Removes a directory with its content, if it exists. Syncs nothing: a crash may bring it back.
pub(crate) fn remove_if_exists(path: &Path) -> Result<(), Fault> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io_fault(path, "remove", &error)),
        _ => Ok(()),
    }
}
