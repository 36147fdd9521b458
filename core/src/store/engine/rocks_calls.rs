//! Wraps the calls of RocksDB's C API that the crate `rocksdb` lacks. An error is RocksDB's
//! message.
#![expect(unsafe_code, reason = "the crate rocksdb does not wrap these calls")]

use std::ffi::{CStr, CString, c_char};
use std::ptr::{null, null_mut};

use rocksdb::{AsColumnFamilyRef, AsRawPtr, ColumnFamily, DB, LiveFile, Options};

/// Reads the tables of all columns, one after the other, and checks each block.
/// [`limit_verification`] limits the rate of these reads.
pub(super) fn verify_checksums(db: &DB) -> Result<(), String> {
    /// `Env::IO_LOW`. Reads without a priority bypass the rate limiter.
    const PRIORITY: i32 = 0;
    let mut error = null_mut();
    // SAFETY: `db` is open during the call, and RocksDB allows it beside other calls. The options
    // are destroyed after their last use.
    unsafe {
        let options = librocksdb_sys::rocksdb_readoptions_create();
        librocksdb_sys::rocksdb_readoptions_set_rate_limiter_priority(options, PRIORITY);
        librocksdb_sys::rocksdb_verify_checksum_with_options(
            db.as_raw_ptr(),
            options,
            &raw mut error,
        );
        librocksdb_sys::rocksdb_readoptions_destroy(options);
        take_error(error)
    }
}

/// Limits the rate of [`verify_checksums`] for a database that is opened with these options. The
/// crate's rate limiter applies only to writes.
pub(super) fn limit_verification(options: &mut Options, bytes_per_second: i64) {
    const REFILL_US: i64 = 5000;
    const USUAL_FAIRNESS: i32 = 10;
    const READS_ONLY: i32 = 0;
    const IS_AUTO_TUNED: bool = false;
    // SAFETY: `options` is borrowed during the calls, and keeps a reference of its own to the
    // limiter, so the handle may be destroyed.
    unsafe {
        let limiter = librocksdb_sys::rocksdb_ratelimiter_create_with_mode(
            bytes_per_second,
            REFILL_US,
            USUAL_FAIRNESS,
            READS_ONLY,
            IS_AUTO_TUNED,
        );
        librocksdb_sys::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), limiter);
        librocksdb_sys::rocksdb_ratelimiter_destroy(limiter);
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
        take_error(error)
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
        take_error(error)
    }
}

/// Converts RocksDB's error pointer into a result, and frees the message.
///
/// # Safety
///
/// `error` is null, or a C string that RocksDB has allocated for the caller.
unsafe fn take_error(error: *mut c_char) -> Result<(), String> {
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
