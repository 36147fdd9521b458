//! Removes the temporary copy when a signal ends the command. It may contain decrypted data, and
//! hard links that keep the tables of a full volume.

use std::path::PathBuf;
use std::{fs, process};

use metastore_core::server::on_stop_signal;
use metastore_domain::Fault;

/// The store may create a file while the directory is being removed.
const ATTEMPTS: usize = 100;

pub(super) fn remove_on_signal(directory: PathBuf) -> Result<(), Fault> {
    on_stop_signal(move |number| {
        (0..ATTEMPTS).any(|_| fs::remove_dir_all(&directory).is_ok() || !directory.exists());
        process::exit(128 + number);
    })
}
