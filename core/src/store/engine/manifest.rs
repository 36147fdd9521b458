//! Warns of a MANIFEST that may be too large to read.
//!
//! RocksDB appends to this file whenever it adds or deletes a table. While it reads the file, it
//! keeps the number of every deleted table in memory. Releases up to 0.3.0 let it grow to 1 GiB.

use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::budget::MEMORY_BESIDES;
use crate::cgroup;

/// The target of the warning in the log. Commands print it too.
pub const LOG_TARGET: &str = "manifest";
/// A smaller file is not the reason if memory runs out.
const LARGE_BYTES: u64 = 32 << 20;

/// To be called before the database in `directory` is opened: the kernel kills core without a word.
pub(crate) fn warn_if_too_large(directory: &Path) {
    /// A start may open a database several times.
    static WARNED_OF: Mutex<Option<PathBuf>> = Mutex::new(None);
    let Some((path, bytes)) = current(directory).filter(|(_, bytes)| *bytes > LARGE_BYTES) else {
        return;
    };
    // A deleted table takes at least 80 bytes in the file, and at most 105 in memory.
    let needed = MEMORY_BESIDES + bytes + bytes / 2;
    if let Some(limit) = cgroup::limits().memory_bytes.filter(|limit| *limit < needed)
        && WARNED_OF.lock().replace(path.clone()).as_ref() != Some(&path)
    {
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

/// The path and the size of the MANIFEST in use. RocksDB itself reports one that is missing.
fn current(directory: &Path) -> Option<(PathBuf, u64)> {
    let name = fs::read_to_string(directory.join("CURRENT")).ok()?;
    let path = directory.join(name.trim_end());
    let bytes = path.metadata().ok()?.len();
    Some((path, bytes))
}
