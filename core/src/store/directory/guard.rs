//! Writes the files `member` and `GUARD`. `proto/messages/src/data_dir/guard.rs` explains them.

use std::path::Path;

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use metastore_messages::data_dir::guard::{Change, NOTICE, Stamp, read};

use super::record::Record;
use crate::disk::faults::io_fault;

/// Gives both files a new stamp, unless a script has changed `member`: the next start must find
/// that. A failure is only a warning, because core must start on a full disk.
pub(super) fn renew(directory: &Path) {
    if Change::in_directory(directory).is_none()
        && let Err(fault) = write(directory)
    {
        tracing::warn!("cannot write the file that keeps etcd from starting here: {fault}");
    }
}

/// For new data, to which the files of earlier data must not apply.
pub(super) fn begin(directory: &Path) -> Result<(), Fault> {
    Record::of(directory, Name::Guard).remove()?;
    renew(directory);
    Ok(())
}

fn write(directory: &Path) -> Result<(), Fault> {
    let member = Record::of(directory, Name::EtcdMember);
    let record = Record::of(directory, Name::Guard);
    let last = read(directory, Name::Guard).ok().and_then(|text| Stamp::of(&text));
    let stamp = match last {
        Some(Stamp { id, counter }) => Stamp { id, counter: counter.saturating_add(1) },
        None => Stamp { id: rand::random(), counter: 0 },
    };
    if !member.exists() {
        // An empty file stops etcd too, and usually fits on a full disk.
        member.mark()?;
    }
    let text = read(directory, Name::EtcdMember)
        .map_err(|error| io_fault(&member.path(), "read", &error))?;
    // An operator's own file of that name is left alone.
    if text.is_empty() || text.starts_with(NOTICE) {
        member.write(format!("{NOTICE}{stamp}"))?;
    }
    // It needs no sync: an older or an empty record accepts the new `member`.
    std::fs::write(record.path(), stamp.to_string())
        .map_err(|error| io_fault(&record.path(), "write", &error))
}
