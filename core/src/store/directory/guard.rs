//! Writes the files `member` and `GUARD` in the data directory.
//!
//! etcd keeps its data in a directory named `member`, so a file of that name keeps etcd from
//! starting here. Scripts written for etcd remove or replace `member` to reset or restore a member,
//! and core must not serve its old data after that. So `GUARD` proves that `member` has existed,
//! and both files contain the same *stamp*: a random id and a counter. See also
//! `proto/messages/src/data_dir/guard.rs`.

use std::path::Path;

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use metastore_messages::data_dir::guard::{Change, NOTICE, Stamp, read};

use super::record::Record;
use crate::disk::faults::io_fault;

/// Writes a new stamp to both files. It does nothing if a script has changed `member` or has
/// emptied the directory, so that the next start still detects what the script did.
pub(super) fn renew(directory: &Path) {
    if directory.join(Name::Identity).exists() && Change::in_directory(directory).is_none() {
        write_or_warn(directory);
    }
}

/// Writes both files for newly created data. The old `GUARD` is removed first, so that the stamp of
/// earlier data does not apply.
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
    // If `member` is an operator's own file, it is left unchanged, and `GUARD` records no stamp.
    let mut recorded = String::new();
    if text.is_empty() || text.starts_with(NOTICE) {
        member.write(format!("{NOTICE}{stamp}"))?;
        recorded = stamp.to_string();
    }
    // `GUARD` is replaced in the same way as `member`, so that both have the same owner and mode.
    record.write(recorded)
}
