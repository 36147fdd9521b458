//! Checks of this host's data and settings. Each check fails with a message for the operator. They
//! are used both by the rehearsal of a migration (`prepare`) and by other commands.

use std::fs;
use std::path::Path;

use metastore_core::store::directory::identity;
use metastore_messages::data_dir::Name;
use metastore_settings::{ClusterState, Finding};

use super::etcd_data;
use crate::failure::{OnPath, Result, fail};
use crate::host::systemd::{self, CORE};
use crate::host::{Host, SETTINGS_FILE, Service, files};
use crate::rules::{EXPORT_FILE, Refusal, Server};

/// Fails unless the directory in the server's settings contains its data and, if the server runs,
/// is the directory that it has open. Edited settings could otherwise name a stale copy.
pub(super) fn require_data_in_use(host: &Host, server: Server) -> Result<()> {
    let service = host.service(server)?;
    let is_running = host.state_of(server)?.runs;
    if server == Server::Etcd {
        return etcd_data::require_convertible(service, is_running);
    }
    // Reading the identity also fails if the store was written by a newer version than this
    // program.
    if identity(&service.data)?.is_none() {
        return Err(lacks_store(service));
    }
    if is_running && !files::is_in_use(&[service.data.join(Name::Lock)])? {
        fail!(
            "{} now names {}, but the running core uses another directory; correct that",
            service.label,
            service.data.display()
        );
    }
    Ok(())
}

/// Builds the error for a data directory that contains no store of metastore.
pub(super) fn lacks_store(metastore: &Service) -> Refusal {
    let data = metastore.data.display();
    Refusal::new(format!(
        "{} uses {data}, which does not contain metastore's data",
        metastore.label
    ))
}

/// Fails if the data directory already contains a store, or if core is running.
pub(super) fn require_no_store(metastore: &Service) -> Result<()> {
    let data = metastore.data.display();
    if files::has_store(&metastore.data) {
        fail!(
            "{data} already contains a store; if it is obsolete, stop metastore, and move the \
             contents of that directory elsewhere"
        );
    }
    if systemd::is_running(CORE)? {
        fail!("{CORE} is running; stop it");
    }
    Ok(())
}

/// Fails unless the settings forbid metastore to create a new, empty cluster.
pub(super) fn require_existing_state(metastore: &Service) -> Result<()> {
    if metastore.settings.member.initial_cluster_state != ClusterState::Existing {
        fail!(
            "metastore could start empty; set METASTORE_INITIAL_CLUSTER_STATE=existing in \
             {SETTINGS_FILE}"
        );
    }
    Ok(())
}

pub(super) fn require_no_export() -> Result<()> {
    if Path::new(EXPORT_FILE).exists() {
        fail!("{EXPORT_FILE} already exists, and may lack later writes; move it away");
    }
    Ok(())
}

/// Fails if metastore has written its Raft log after `file` was written, because the snapshot may
/// then lack writes.
pub(super) fn require_newer_than_log(file: &Path, metastore: &Service) -> Result<()> {
    let written = file.metadata().and_then(|metadata| metadata.modified()).on("read", file)?;
    let log = files::tree(&metastore.data.join(Name::Log))?;
    let is_newer = |entry: &fs::Metadata| entry.modified().is_ok_and(|time| time > written);
    if log.iter().any(|entry| entry.is_file() && is_newer(entry)) {
        let file = file.display();
        fail!(
            "metastore has run on this host since {file} was written, so that file may lack writes"
        );
    }
    Ok(())
}

/// Fails with a list of `errors`, if there are any. `place` names where the operator corrects them.
pub(super) fn require_no_errors<'f>(
    errors: impl Iterator<Item = &'f Finding>,
    place: &str,
) -> Result<()> {
    let lines: String = errors.map(|error| format!("\n{error}")).collect();
    if !lines.is_empty() {
        fail!("correct {place}:{lines}");
    }
    Ok(())
}
