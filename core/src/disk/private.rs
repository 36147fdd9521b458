//! Restricts the permissions of the files in a data directory, including files that an earlier
//! release wrote with wider permissions.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use metastore_messages::data_dir::Name;
use metastore_messages::file_modes::{GROUP, deny, deny_others_below};

/// These directories may be symbolic links to another volume.
const MOVABLE: [Name; 2] = [Name::Log, Name::State];
const SET_GROUP_ID: u32 = 0o2000;

/// Denies other users access to everything that core has written, and denies the group access to
/// core's subdirectories. The group can still read `checkpoint/`, where the sidecar reads the files
/// of a backup. The data directory itself and the operator's files in it keep their modes.
///
/// A set-group-ID directory keeps the group's permissions. Kubernetes grants them for `fsGroup`, so
/// that a pod with another user id can use the volume.
///
/// A failure is only a warning: some file systems have no modes, and a pod may run as another user
/// than the one that wrote its volume.
pub fn tighten(data_dir: &Path) {
    // `member` belongs to core only if it is a regular file, which keeps etcd from starting on this
    // data directory. If it is a directory, it contains etcd's data.
    let guard = Some(Name::EtcdMember).filter(|name| data_dir.join(name).is_file());
    let names = Name::own().chain(guard);
    // All entries are tried, and only the first failure is reported.
    let failures: Vec<_> =
        names.filter_map(|name| Some((name, tighten_entry(data_dir, name).err()?))).collect();
    if let Some((name, error)) = failures.first() {
        tracing::warn!(
            "cannot restrict the permissions of {}: {error}; make core's user the owner of the \
             files, or restrict access to the data directory",
            data_dir.join(name).display()
        );
    }
}

fn tighten_entry(data_dir: &Path, name: Name) -> io::Result<()> {
    let mut path = data_dir.join(name);
    if MOVABLE.contains(&name) {
        path = path.canonicalize().unwrap_or(path);
    }
    let is_owner_only = name != Name::Checkpoints
        && path.symlink_metadata().is_ok_and(|it| it.is_dir() && it.mode() & SET_GROUP_ID == 0);
    let others_result = deny_others_below(&path);
    if is_owner_only { deny(&path, GROUP).and(others_result) } else { others_result }
}
