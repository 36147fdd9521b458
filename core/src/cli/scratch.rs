//! The temporary directory into which `inspect` and `undo` copy the snapshot or backup that they
//! read.

use std::path::{Path, PathBuf};
use std::{env, fs, process};

use metastore_core::restore::{self, RestoreSource, Temporary};
use metastore_core::server::on_stop_signal;
use metastore_domain::Fault;

/// Removing the directory is retried, because the store may create a file in it meanwhile.
const REMOVAL_ATTEMPTS: usize = 100;

pub(super) fn is_in_pod() -> bool {
    env::var_os("KUBERNETES_SERVICE_HOST").is_some()
}

/// The parent directory for the copy if `--scratch` is not given. In a pod, this fails unless
/// TMPDIR is set: /tmp may have a size limit that its file system does not show, as it has in the
/// Helm chart.
pub(super) fn default_directory() -> Result<PathBuf, Fault> {
    if is_in_pod() && env::var_os("TMPDIR").is_none() {
        return Err(Fault::setting(
            "a copy of the store in /tmp could cause the eviction of this pod; name a directory with \
             enough space with --scratch",
        ));
    }
    Ok(env::temp_dir())
}

/// Creates the temporary directory for a copy of `source`, and also removes it if a signal ends the
/// command. The copy must not remain: it may contain decrypted data, and hard links that keep
/// RocksDB's files from being freed on a full volume.
pub(super) fn temporary_for(source: &RestoreSource, parent: &Path) -> Result<Temporary, Fault> {
    let temporary = restore::temporary_for(source, parent)?;
    let directory = temporary.path.clone();
    on_stop_signal(move |number| {
        for _ in 0..REMOVAL_ATTEMPTS {
            if fs::remove_dir_all(&directory).is_ok() || !directory.exists() {
                break;
            }
        }
        process::exit(128 + number);
    })?;
    Ok(temporary)
}
