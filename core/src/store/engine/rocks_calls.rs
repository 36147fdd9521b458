//! Calls of RocksDB's C API for which the crate has no function. Errors are RocksDB's texts.
#![expect(unsafe_code, reason = "the crate rocksdb does not wrap these calls")]

use std::ffi::{CStr, CString, c_char};
use std::ptr::{null, null_mut};

use rocksdb::{AsColumnFamilyRef, AsRawPtr, ColumnFamily, DB, LiveFile};

/// Reads the tables of all columns, one after the other, and checks each block.
pub(super) fn verify_checksums(db: &DB) -> Result<(), String> {
    let mut error = null_mut();
    // SAFETY: `db` is open during the call, and RocksDB allows it beside other calls.
    unsafe {
        librocksdb_sys::rocksdb_verify_checksum(db.as_raw_ptr(), &raw mut error);
        outcome(error)
    }
}

/// Merges adjacent files of one level into one file there. Unlike the compaction of a range, this
/// causes no flush, and leaves the other levels alone.
pub(super) fn compact_files(
    db: &DB,
    family: &ColumnFamily,
    files: &[LiveFile],
) -> Result<(), String> {
    const FIRST_PATH: i32 = 0;
    let Some(level) = files.first().map(|file| file.level) else { return Ok(()) };
    let names: Result<Vec<_>, _> = files.iter().map(|file| CString::new(&*file.name)).collect();
    let names = names.map_err(|error| error.to_string())?;
    let pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();
    let mut error = null_mut();
    // SAFETY: `db`, `family` and `names` outlive the call. RocksDB accepts null for the options and
    // for the three results.
    unsafe {
        librocksdb_sys::rocksdb_compact_files_cf(
            db.as_raw_ptr(),
            family.inner(),
            null(),
            pointers.as_ptr(),
            pointers.len(),
            level,
            FIRST_PATH,
            null_mut(),
            null_mut(),
            null_mut(),
            &raw mut error,
        );
        outcome(error)
    }
}

/// Changes an option of the whole database.
pub(super) fn set_db_option(db: &DB, name: &CStr, value: &CStr) -> Result<(), String> {
    let name = name.as_ptr();
    let value = value.as_ptr();
    let mut error = null_mut();
    // SAFETY: `db` and both strings outlive the call, which reads one name and one value.
    unsafe {
        librocksdb_sys::rocksdb_set_db_options(
            db.as_raw_ptr(),
            1,
            &raw const name,
            &raw const value,
            &raw mut error,
        );
        outcome(error)
    }
}

/// # Safety
///
/// `error` is null, or a C string that RocksDB has allocated for the caller.
unsafe fn outcome(error: *mut c_char) -> Result<(), String> {
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: the string is copied before it is freed.
    unsafe {
        let text = CStr::from_ptr(error).to_string_lossy().into_owned();
        librocksdb_sys::rocksdb_free(error.cast());
        Err(text)
    }
}
