//! Removes the unfinished files that a RocksDB flush or compaction has left on a full disk. RocksDB
//! would remove them itself when it opens the database. But it must write first, and these files
//! may occupy the space that it needs for that.

use std::collections::HashSet;
use std::path::Path;

use metastore_domain::Fault;
use rocksdb::DB;

use super::rocks_errors::fault;
use super::rocks_options::for_reading;
use crate::disk::faults::io_fault;

/// Removes the SST files that no column uses, and returns their size in bytes. The store must be
/// closed.
pub fn remove(store: &Path) -> Result<u64, Fault> {
    let options = for_reading();
    let columns = DB::list_cf(&options, store).map_err(|error| fault(store, &error))?;
    // Opening for reading writes nothing.
    let columns = columns.into_iter().map(|name| (name, options.clone()));
    let opened = DB::open_cf_with_opts_for_read_only(&options, store, columns, false);
    let files = opened.and_then(|db| db.live_files()).map_err(|error| fault(store, &error))?;
    let used: HashSet<_> =
        files.iter().map(|file| file.name.trim_start_matches('/').to_owned()).collect();
    let removal_fault = |error| io_fault(store, "remove unfinished files from", &error);
    let mut bytes = 0;
    for file in std::fs::read_dir(store).map_err(removal_fault)? {
        let file = file.map_err(removal_fault)?;
        let name = file.file_name().to_string_lossy().into_owned();
        if name.ends_with(".sst") && !used.contains(&name) {
            bytes += file.metadata().map_or(0, |metadata| metadata.len());
            std::fs::remove_file(file.path()).map_err(removal_fault)?;
        }
    }
    Ok(bytes)
}
