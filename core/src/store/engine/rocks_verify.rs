//! Reads every block of RocksDB's files, and verifies its checksum. An error is RocksDB's message.
//!
//! RocksDB checks a block only when it reads it: neither an open nor a checkpoint does. A scan of
//! the rows is not enough either, because it skips filters, deleted ranges and cached blocks.
//!
//! All rows are in tables: no column has blob files (`rocks_options.rs`), which this check would
//! not read.

use std::fs;
use std::path::Path;

use metastore_messages::data_dir::Name;
use rocksdb::DB;
use rocksdb::checkpoint::Checkpoint;

use super::rocks_calls::{limit_verification, verify_checksums};
use super::rocks_options::for_reading;
use crate::disk::sharing::log_needs_share;

/// The read rate of a verification that begins while the raft log is in use on a slow volume. It is
/// half the throughput of a typical cloud volume.
const SHARING_BYTES_PER_SECOND: i64 = 64 << 20;

/// Verifies a database that is in use. This opens a checkpoint of the database, because the open
/// database would take table indexes from its cache, and would not read its MANIFEST again. If no
/// checkpoint can be made, the open database is verified instead.
pub(super) fn verify_open(db: &DB) -> Result<(), String> {
    let path = db.path();
    let name = format!("verify-{:x}", rand::random::<u64>());
    let links = path.with_file_name(Name::Checkpoints.as_str()).join(name);
    let verified = if link_files(db, &links) {
        // An error names the store's own file, and not its temporary link.
        let [links, path] = [links.as_path(), path].map(Path::to_string_lossy);
        verify_files(Path::new(&*links)).map_err(|error| error.replace(&*links, &path))
    } else {
        verify_checksums(db)
    };
    // If the removal fails, the next start removes the checkpoint.
    drop(fs::remove_dir_all(&links));
    verified
}

/// Creates a checkpoint at `links`, without a flush. Returns `false` if the disk is full, a file is
/// missing, or the file system has no hard links.
fn link_files(db: &DB, links: &Path) -> bool {
    const NEVER_FLUSH: u64 = u64::MAX;
    // Without hard links RocksDB would copy all files, so one link is tried first.
    let can_link = links.parent().is_some_and(|parent| fs::create_dir_all(parent).is_ok())
        && fs::hard_link(db.path().join("CURRENT"), links).is_ok()
        && fs::remove_file(links).is_ok();
    can_link
        && Checkpoint::new(db)
            .and_then(|it| it.create_checkpoint_with_log_size(links, NEVER_FLUSH))
            .is_ok()
}

/// Opens the files for reading and with an empty cache, and reads all of them.
pub(super) fn verify_files(path: &Path) -> Result<(), String> {
    let mut options = for_reading();
    if log_needs_share() {
        limit_verification(&mut options, SHARING_BYTES_PER_SECOND);
    }
    let columns = DB::list_cf(&options, path)?.into_iter().map(|name| (name, options.clone()));
    verify_checksums(&DB::open_cf_with_opts_for_read_only(&options, path, columns, false)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::store::engine::rocks::{OpenMode, RocksEngine, verify_closed};
    use crate::store::{Batch, Column, Engine};

    /// Flips a bit in place, as a disk would.
    fn flip(path: &Path, at: u64) {
        let file = fs::File::options().read(true).write(true).open(path).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 4], at).unwrap();
    }

    #[test]
    fn a_flipped_bit_is_found_in_every_column_although_all_blocks_are_cached() {
        /// The footer of a table has padding, which nothing reads.
        const FOOTER_BYTES: u64 = 53;
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state");
        let engine = RocksEngine::open(&state, OpenMode::Create, 8 << 20).unwrap();
        let mut batch = Batch::default();
        for column in Column::ALL {
            batch.put(column, &[b"key"], &[b"row"]);
        }
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
        for column in Column::ALL {
            assert!(engine.newest().get(column, b"key").unwrap().is_some());
        }
        let files = fs::read_dir(&state).unwrap().map(|file| file.unwrap().path());
        let tables: Vec<_> =
            files.filter(|path| path.extension().is_some_and(|it| it == "sst")).collect();
        assert_eq!(tables.len(), Column::ALL.len());
        for table in &tables {
            let end = fs::metadata(table).unwrap().len() - FOOTER_BYTES;
            // Data, filter and index come first, and are small.
            for at in (0..160).step_by(13).chain([end / 2, end - 1]) {
                flip(table, at);
                let fault = engine.verify().expect_err(&format!("{table:?} at {at}"));
                assert!(fault.is_damaged_rows(), "{fault}");
                assert!(!fault.detail.contains("verify-"), "it names the store's file: {fault}");
                flip(table, at);
            }
        }
        engine.verify().unwrap();
        assert_eq!(fs::read_dir(dir.path().join(Name::Checkpoints)).unwrap().count(), 0);
        fs::remove_file(&tables[0]).unwrap();
        assert!(engine.verify().unwrap_err().is_damaged_rows());
        drop(engine);
        assert!(verify_closed(&state).unwrap_err().is_damaged_rows());
    }
}
