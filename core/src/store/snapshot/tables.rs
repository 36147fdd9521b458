//! Finds the files of a snapshot that need not be sent again, because the receiver has them from an
//! earlier transfer.
//!
//! Only tables (SST files) are reused. RocksDB never changes a table, and stores two ids near its
//! end: the random id of the writing process, and the file number. So two tables with the same
//! name, length and final bytes are the same file. RocksDB builds its cache keys from these ids,
//! too. Sender and receiver read only the last 16 KiB of each table, so the comparison is cheap.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use metastore_messages::peer::Table;
use sha2::{Digest, Sha256};

/// The bytes that are compared. RocksDB's two ids are in the last few KiB.
const END_BYTES: u64 = 16 << 10;
/// The most tables that the sender lists, because the list must fit into one message. Further
/// tables are sent even if the receiver has them.
const LISTED_MAX: usize = 50_000;

/// The names of all files, in the order in which they are sent: the tables by their numbers, and
/// then the other files. New tables have higher numbers than old tables, so the tables that arrived
/// in an interrupted transfer come first in the next transfer too.
pub(super) fn names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort_by_cached_key(|name| (table_number(name).unwrap_or(u64::MAX), name.clone()));
    Ok(names)
}

/// The number in the name of a table, or `None` if the file is not a table.
fn table_number(name: &str) -> Option<u64> {
    name.strip_suffix(".sst")?.parse().ok()
}

/// The tables of the sender, in the order in which it sends them.
pub(super) fn list(directory: &Path) -> io::Result<Vec<Table>> {
    let names = names(directory)?;
    let tables = names.iter().filter(|name| table_number(name).is_some()).take(LISTED_MAX);
    tables.map(|name| describe(directory, name)).collect()
}

fn describe(directory: &Path, name: &str) -> io::Result<Table> {
    let mut file = File::open(directory.join(name))?;
    let bytes = file.metadata()?.len();
    file.seek(SeekFrom::Start(bytes.saturating_sub(END_BYTES)))?;
    let mut end = Vec::new();
    file.read_to_end(&mut end)?;
    Ok(Table { name: name.to_owned(), bytes, end_hash: Sha256::digest(&end).to_vec().into() })
}

/// Compares the receiver's files in `directory` with the sender's list. Keeps the listed tables up
/// to the first one that is missing or differs, and returns them. Removes all other files, so that
/// a resumed transfer takes no more space than a new transfer.
pub fn retain_reusable(directory: &Path, mut listed: Vec<Table>) -> io::Result<Vec<Table>> {
    let mut others: HashSet<_> = names(directory)?.into_iter().collect();
    let mut kept = 0;
    for table in &listed {
        let is_here = others.contains(&table.name)
            && describe(directory, &table.name).is_ok_and(|own| own == *table);
        if !is_here {
            break;
        }
        others.remove(&table.name);
        kept += 1;
    }
    for name in others {
        fs::remove_file(directory.join(name))?;
    }
    listed.truncate(kept);
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// A directory with files of 100,000 bytes. Their last bytes differ.
    fn directory(files: &[(&str, u8)]) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, last) in files {
            let mut bytes = vec![7; 100_000];
            bytes[99_000] = *last;
            fs::write(dir.path().join(name), bytes).unwrap();
        }
        dir
    }

    #[test]
    fn tables_are_sent_first_by_their_numbers() {
        let dir = directory(&[
            ("1000000.sst", 0),
            ("CURRENT", 0),
            ("000007.sst", 0),
            ("MANIFEST-000005", 0),
            ("999999.sst", 0),
        ]);
        let expected = ["000007.sst", "999999.sst", "1000000.sst", "CURRENT", "MANIFEST-000005"];
        assert_eq!(names(dir.path()).unwrap(), expected);
    }

    #[test]
    fn the_first_tables_that_are_the_same_stay() {
        let sender = directory(&[
            ("000007.sst", 1),
            ("000009.sst", 2),
            ("000012.sst", 3),
            ("000013.sst", 4),
            ("CURRENT", 5),
        ]);
        let receiver = directory(&[
            ("000007.sst", 1),
            // The sender has replaced it meanwhile.
            ("000008.sst", 1),
            ("000009.sst", 2),
            // Another file with the same name and length.
            ("000012.sst", 9),
            ("000013.sst", 4),
            ("000014.sst.part", 4),
            ("CURRENT", 5),
        ]);
        let kept = retain_reusable(receiver.path(), list(sender.path()).unwrap()).unwrap();
        let kept: Vec<_> = kept.into_iter().map(|table| table.name).collect();
        assert_eq!(kept, ["000007.sst", "000009.sst"]);
        assert_eq!(names(receiver.path()).unwrap(), kept);
    }

    #[test]
    fn a_table_that_is_too_short_is_sent_again() {
        let [sender, receiver] = [(); 2].map(|()| directory(&[("000007.sst", 1)]));
        let file = File::options().write(true).open(receiver.path().join("000007.sst")).unwrap();
        file.set_len(50_000).unwrap();
        assert!(retain_reusable(receiver.path(), list(sender.path()).unwrap()).unwrap().is_empty());
    }
}
