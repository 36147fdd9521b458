//! Checks that Debian's package `etcd-server` can be purged safely. A purge deletes
//! `/var/lib/etcd`, so metastore must not use any file there. The check compares devices and
//! inodes, so it also detects use through links and bind mounts.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::health;
use crate::failure::{Result, fail};
use crate::host::files::{self, FileId};
use crate::host::systemd::{self, ETCD};
use crate::host::{Host, SETTINGS_FILE, Service};
use crate::output::say;
use crate::rules::{Route, Server};

const PURGED: &str = "/var/lib/etcd";
/// The scripts that dpkg runs at a purge. They stay if a package is only removed. Older releases of
/// Debian and Ubuntu have the server in the package `etcd`.
const PURGE_SCRIPTS: [&str; 2] =
    ["/var/lib/dpkg/info/etcd-server.postrm", "/var/lib/dpkg/info/etcd.postrm"];
/// The most symbolic links that are followed in a chain. Linux has the same limit.
const LINKS_MAX: u32 = 40;

pub(crate) fn check() -> Result<()> {
    if !systemd::is_blocked(ETCD) {
        let file = systemd::blocking_drop_in(ETCD);
        fail!("etcd has not been replaced by metastore's own units: {} is missing", file.display());
    }
    let host = Host::new(Route::OwnUnits, None);
    if !host.state_of(Server::Metastore)?.runs {
        fail!("metastore-core.service is not running");
    }
    let metastore = host.service(Server::Metastore)?;
    let mut needed = vec![metastore.data.clone(), SETTINGS_FILE.into()];
    needed.extend(files::chosen_entries(&metastore.data, files::is_data)?);
    let named = metastore_settings::paths_in(&metastore.settings);
    needed.extend(named.iter().map(|path| metastore.absolute(path)));
    if let Some(path) = first_purged(Path::new(PURGED), &needed)? {
        fail!(
            "the purge deletes {PURGED}, and with it {}, which metastore uses; see \
             docs/deploy/debian.md#remove-etcds-package",
            path.display()
        );
    }
    health::require_all_voters(&host, Server::Metastore)?;
    say(&format!("metastore serves, and uses no file in {PURGED}."));
    Ok(())
}

/// Fails if the purge of a package would delete the data directory of `etcd`.
pub(super) fn require_safe_directory(etcd: &Service) -> Result<()> {
    let deletes = |script| fs::read_to_string(script).is_ok_and(|text| text.contains(PURGED));
    if PURGE_SCRIPTS.into_iter().any(deletes)
        && first_purged(Path::new(PURGED), std::slice::from_ref(&etcd.data))?.is_some()
    {
        fail!(
            "a purge of etcd's package deletes {}, which would contain metastore's data. Move to \
             metastore's own units instead: run `metastore-migrate move-in prepare` without \
             --in-place on every host",
            etcd.data.display()
        );
    }
    Ok(())
}

/// Returns the first of the `needed` paths that would break if the directory `purged` were deleted.
fn first_purged<'p>(purged: &Path, needed: &'p [PathBuf]) -> Result<Option<&'p PathBuf>> {
    let mut doomed = files::tree(purged)?;
    // `purged` may itself be a link. If it cannot be resolved, the empty path adds nothing.
    doomed.extend(files::tree(&purged.canonicalize().unwrap_or_default())?);
    // A file with another hard link survives.
    doomed.retain(|file| file.is_dir() || file.nlink() == 1);
    let doomed = doomed.iter().map(files::id).collect();
    Ok(needed.iter().find(|path| depends_on(path, &doomed, LINKS_MAX)))
}

/// Whether resolving `path` passes through one of the `doomed` directories, links or files.
fn depends_on(path: &Path, doomed: &BTreeSet<FileId>, links_left: u32) -> bool {
    path.ancestors().any(|part| {
        if part.symlink_metadata().is_ok_and(|file| doomed.contains(&files::id(&file))) {
            return true;
        }
        let Ok(target) = part.read_link() else { return false };
        let parent = part.parent().unwrap_or(part);
        links_left > 0 && depends_on(&parent.join(target), doomed, links_left - 1)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_path_is_purged_if_any_link_on_its_way_is() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for directory in ["etcd/store", "etcd-other", "safe"] {
            fs::create_dir_all(path(directory)).unwrap();
        }
        fs::write(path("etcd/key"), "").unwrap();
        fs::hard_link(path("etcd/key"), path("safe/key")).unwrap();
        for (link, target) in [("into", "etcd/store"), ("etcd/out", "../safe"), ("via", "etcd/out")]
        {
            symlink(target, path(link)).unwrap();
        }
        for (name, is_purged) in [
            ("etcd/key", true),
            ("into/missing", true),
            ("via/key", true),
            ("safe/key", false),
            ("etcd-other", false),
        ] {
            let found = first_purged(&path("etcd"), &[path(name)]).unwrap().is_some();
            assert_eq!(found, is_purged, "{name}");
        }
    }
}
