//! Warns of a MANIFEST that may be too large to read, and replaces one that is mostly obsolete.
//!
//! RocksDB appends to this file whenever it adds or deletes a table. While it reads the file, it
//! keeps the number of every deleted table in memory. Releases up to 0.3.0 let it grow to 1 GiB.

use std::ffi::CStr;
use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rocksdb::{DB, LiveFile};

use super::budget::MEMORY_BESIDES_CACHE;
use super::rocks_calls::set_db_option;
use super::rocks_options::MANIFEST_BYTES;
use crate::cgroup;

/// The `tracing` target of the warning. Command-line tools print messages with this target too.
pub const LOG_TARGET: &str = "manifest";
/// No warning is given up to this size, because such a file is not the reason if memory runs out.
const LARGE_BYTES: u64 = 32 << 20;
/// The approximate size of a table's record, without its first and last key.
const RECORD_BYTES: usize = 128;
/// A MANIFEST counts as mostly obsolete if it is this many times larger than the records of the
/// live tables. RocksDB itself replaces it at a ratio of six, but misses some cases: see
/// [`replace_if_obsolete`].
const OBSOLETE_RATIO: usize = 12;
/// The option that sets by how many percent a MANIFEST may grow before RocksDB replaces it, and the
/// option's default.
const GROWTH_OPTION: &CStr = c"max_manifest_space_amp_pct";
const GROWTH_DEFAULT: &CStr = c"500";

/// Logs a warning if reading the MANIFEST in `directory` may exceed the memory limit. Call this
/// before the database is opened: if memory runs out during the open, the kernel kills core, and
/// nothing is logged.
pub(crate) fn warn_if_too_large(directory: &Path) {
    /// The file that was last warned of. A start may open a database several times, and should warn
    /// only once.
    static WARNED_OF: Mutex<Option<PathBuf>> = Mutex::new(None);
    let Some((path, bytes)) = current_manifest(directory) else { return };
    if bytes <= LARGE_BYTES {
        return;
    }
    // A deleted table takes at least 80 bytes in the file, and at most 105 in memory. So one
    // and a half times the file's size is enough to read it.
    let needed = MEMORY_BESIDES_CACHE + bytes + bytes / 2;
    let Some(limit) = cgroup::limits().memory_bytes else { return };
    if limit >= needed {
        return;
    }
    let last_warned_of = WARNED_OF.lock().replace(path.clone());
    if last_warned_of.as_ref() != Some(&path) {
        tracing::warn!(
            target: LOG_TARGET,
            file = ?path,
            size_mib = bytes >> 20,
            limit_mib = limit >> 20,
            "RocksDB's MANIFEST is large, so reading it may take minutes and exceed the memory \
             limit; if core is killed, set its memory limit to {}Mi for this one start",
            needed.div_ceil(1 << 20)
        );
    }
}

/// Calls `flush`. If the MANIFEST is mostly obsolete, RocksDB is made to replace it during that
/// flush.
///
/// RocksDB derives its own size limit from the tables that existed at the last replacement. If
/// thousands of those tables are merged later, the limit stays high, and every backup could upload
/// their obsolete records for a year.
pub(super) fn replace_if_obsolete<T>(db: &DB, flush: impl FnOnce() -> T) -> T {
    if !is_mostly_obsolete(db) {
        return flush();
    }
    // An error is only logged, because RocksDB applies the option even if it cannot write its
    // `OPTIONS` file.
    let allow_growth = |percent| {
        if let Err(error) = set_db_option(db, GROWTH_OPTION, percent) {
            tracing::debug!(error, "RocksDB cannot record a changed option");
        }
    };
    // With no growth allowed, RocksDB starts a new MANIFEST when it records the flush.
    allow_growth(c"0");
    let flushed = flush();
    allow_growth(GROWTH_DEFAULT);
    flushed
}

fn is_mostly_obsolete(db: &DB) -> bool {
    let record_bytes = |file: &LiveFile| {
        let start_bytes = file.start_key.as_ref().map_or(0, Vec::len);
        let end_bytes = file.end_key.as_ref().map_or(0, Vec::len);
        RECORD_BYTES + start_bytes + end_bytes
    };
    let live_bytes = |files: Vec<LiveFile>| files.iter().map(record_bytes).sum::<usize>();
    let bytes = current_manifest(db.path()).map_or(0, |(_, bytes)| bytes as usize);
    bytes > MANIFEST_BYTES
        && db.live_files().is_ok_and(|files| bytes > OBSOLETE_RATIO * live_bytes(files))
}

/// The path and the size of the MANIFEST in use. Errors are ignored here, because RocksDB reports a
/// missing file when it opens the database.
fn current_manifest(directory: &Path) -> Option<(PathBuf, u64)> {
    let name = fs::read_to_string(directory.join("CURRENT")).ok()?;
    let path = directory.join(name.trim_end());
    let bytes = path.metadata().ok()?.len();
    Some((path, bytes))
}
