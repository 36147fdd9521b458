//! Observes the old server for the [`Evidence`] in the record: its contents while it serves, and
//! its files once it has stopped.

use std::fs::File;
use std::path::Path;

use metastore_core::store::etcd::read::{Bolt, Contents};
use metastore_messages::data_dir::Name;

use super::etcd_data;
use crate::cluster::Client;
use crate::failure::{OnPath, Result};
use crate::host::{Host, files};
use crate::rules::{Evidence, Record, Server, Stage};

/// Notes the current revision of the server, and its hash if both servers compute the same one.
pub(super) fn note_contents(client: &Client, evidence: &mut Evidence) -> Result<()> {
    let revision = client.revision()?;
    // Without a live key, etcd's hash depends on its release, and on how far it has compacted.
    let is_comparable = evidence.can_compare_hashes && client.has_keys_at(revision)?;
    evidence.hash = if is_comparable { client.hash_at(revision)? } else { None };
    evidence.revision = revision;
    Ok(())
}

/// Whether etcd's `snapshot` has the empty row that `etcdutl snapshot restore --bump-revision`
/// leaves. etcd hashes that row, and the conversion drops it.
pub(super) fn has_bump(snapshot: &Path, bytes: u64) -> Result<bool> {
    let file = File::open(snapshot).on("read", snapshot)?;
    let bolt = Bolt::open(&file, bytes, &snapshot.to_string_lossy())?;
    Ok(Contents::read(&bolt, &|_bytes| {})?.bump.is_some())
}

/// A value that changes if the stopped server runs, or if its data is replaced. It is `None` if the
/// server has no data.
pub(super) fn stamp(host: &Host, server: Server) -> Option<String> {
    let service = host.service(server).ok()?;
    let paths = match server {
        Server::Etcd => etcd_data::database_and_log(service)?,
        Server::Metastore if files::has_store(&service.data) => {
            [Name::Identity, Name::State, Name::Log].map(|name| service.data.join(name)).into()
        }
        Server::Metastore => return None,
    };
    files::stamp(&paths).ok()
}

/// Whether the old server's data has changed between its stop and the start of the new server.
pub(super) fn has_source_changed(host: &Host, record: &Record) -> bool {
    let Some(recorded) = &record.evidence.source_stamp else { return false };
    (Stage::Stopped..Stage::Started).contains(&record.stage)
        && stamp(host, record.direction.source()).is_some_and(|now| now != *recorded)
}
