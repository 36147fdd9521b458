//! Opens a RocksDB database, after checking that it has the columns that this version expects.

use std::path::Path;

use metastore_domain::Fault;
use rocksdb::{ColumnFamilyDescriptor, DB, Options};

use super::manifest;
use super::rocks_errors::fault;
use super::rocks_options::{Memory, database_options};
use crate::disk::faults::{damaged, newer};

/// The number of columns that every database of this storage format contains. A column that a later
/// version adds comes after them.
const REQUIRED_COLUMNS: usize = 12;
/// RocksDB creates this column family in each database. It stays empty.
const DEFAULT_COLUMN: &str = "default";

/// Opens a database. `known` are the columns of this program, in the order of their numbers.
pub(super) fn open_columns(
    path: &Path,
    is_new: bool,
    memory: &Memory,
    known: Vec<(&'static str, Options)>,
) -> Result<DB, Fault> {
    let options = database_options(path, is_new, memory).map_err(|error| fault(path, &error))?;
    if !is_new {
        manifest::warn_if_too_large(path);
        let found = DB::list_cf(&options, path).map_err(|error| fault(path, &error))?;
        let names: Vec<_> = known.iter().map(|(name, _)| *name).collect();
        check_columns(path, &found, &names)?;
    }
    let families =
        known.into_iter().map(|(name, options)| ColumnFamilyDescriptor::new(name, options));
    DB::open_cf_descriptors(&options, path, families).map_err(|error| fault(path, &error))
}

/// Refuses a database with the wrong columns.
///
/// A column that a later version has added may be missing, and RocksDB creates it. The first
/// [`REQUIRED_COLUMNS`] columns must exist, because a lost column must not come back empty. An
/// unknown column belongs to a newer version, and this version would not keep it up to date.
pub(super) fn check_columns(path: &Path, found: &[String], known: &[&str]) -> Result<(), Fault> {
    let path = path.display();
    let is_known = |name: &String| name == DEFAULT_COLUMN || known.contains(&name.as_str());
    if let Some(unknown) = found.iter().find(|name| !is_known(name)) {
        return Err(newer(format!("{path}: the column {unknown} is unknown")));
    }
    let is_found = |name: &str| found.iter().any(|it| it == name);
    match known.iter().take(REQUIRED_COLUMNS).find(|name| !is_found(name)) {
        Some(lost) => {
            Err(damaged(format!("{path}: the column {lost} is missing")).into_damaged_rows())
        }
        None => Ok(()),
    }
}
