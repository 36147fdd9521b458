//! Writes the files `member` and `GUARD`. `proto/messages/src/data_dir/guard.rs` explains them.

use std::path::Path;

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use metastore_messages::data_dir::guard::{Change, NOTICE, Stamp, read};

use super::record::Record;
use crate::disk::faults::io_fault;

/// Gives both files a new stamp, unless a script has changed `member` or has emptied the directory:
/// the next start must find what the script has left.
pub(super) fn renew(directory: &Path) {
    if directory.join(Name::Identity).exists() && Change::in_directory(directory).is_none() {
        write_or_warn(directory);
    }
}

/// For new data, to which the files of earlier data must not apply.
pub(super) fn begin(directory: &Path) -> Result<(), Fault> {
    Record::of(directory, Name::Guard).remove()?;
    write_or_warn(directory);
    Ok(())
}

/// A failure is only a warning, because core must start on a full disk.
fn write_or_warn(directory: &Path) {
    if let Err(fault) = write(directory) {
        tracing::warn!("cannot write the file that keeps etcd from starting here: {fault}");
    }
}

fn write(directory: &Path) -> Result<(), Fault> {
    let member = Record::of(directory, Name::EtcdMember);
    let record = Record::of(directory, Name::Guard);
    let last = read(&record.path()).ok().and_then(|text| Stamp::of(&text));
    let stamp = match last {
        Some(Stamp { id, counter }) => Stamp { id, counter: counter.saturating_add(1) },
        None => Stamp { id: rand::random(), counter: 0 },
    };
    if !member.exists() {
        // An empty file stops etcd too, and usually fits on a full disk.
        member.mark()?;
    }
    let text = read(&member.path()).map_err(|error| io_fault(&member.path(), "read", &error))?;
    // An operator's own file of that name is left alone, and so no stamp is recorded.
    let mut recorded = String::new();
    if text.is_empty() || text.starts_with(NOTICE) {
        member.write(format!("{NOTICE}{stamp}"))?;
        recorded = stamp.to_string();
    }
    // Replaced like `member`, so that both have the same owner and mode.
    record.write(recorded)
}
