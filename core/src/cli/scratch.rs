//! The directory in which `inspect` and `undo` keep their copy of a source.

use std::path::{Path, PathBuf};
use std::{env, fs, process};

use metastore_core::restore::{self, RestoreSource, Temporary};
use metastore_core::server::on_stop_signal;
use metastore_domain::Fault;

/// The store may create a file while the directory is being removed.
const ATTEMPTS: usize = 100;

pub(super) fn is_in_pod() -> bool {
    env::var_os("KUBERNETES_SERVICE_HOST").is_some()
}

/// A pod's /tmp may have a limit that its file system does not show, as it has in the chart.
pub(super) fn default_directory() -> Result<PathBuf, Fault> {
    if is_in_pod() && env::var_os("TMPDIR").is_none() {
        return Err(Fault::setting(
            "a copy of the store in /tmp could cause the eviction of this pod; name a directory with \
             enough space with --scratch",
        ));
    }
    Ok(env::temp_dir())
}

/// The copy is also removed when a signal ends the command. It may contain decrypted data, and
/// hard links that keep the tables of a full volume.
pub(super) fn temporary_for(source: &RestoreSource, parent: &Path) -> Result<Temporary, Fault> {
    let temporary = restore::temporary_for(source, parent)?;
    let directory = temporary.path.clone();
    on_stop_signal(move |number| {
        for _ in 0..ATTEMPTS {
            if fs::remove_dir_all(&directory).is_ok() || !directory.exists() {
                break;
            }
        }
        process::exit(128 + number);
    })?;
    Ok(temporary)
}
