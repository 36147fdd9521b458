//! Verifies the SHA-256 at the end of an etcd snapshot file.

use aws_lc_rs::digest::{Context, SHA256};
use metastore_domain::Fault;

use super::bolt::{Input, unreadable};
use crate::store::etcd::layout::HASH_LEN;

/// The size of a bbolt file is a multiple of this, so the remainder tells whether a hash is
/// appended.
const SECTOR_BYTES: u64 = 512;
const READ_BYTES: u64 = 1 << 20;

/// Whether a file of this size ends with a hash, as a snapshot does. A member's database does not.
pub fn has_hash(len: u64) -> bool {
    len % SECTOR_BYTES == HASH_LEN as u64
}

/// Checks that the last 32 of the file's `len` bytes are the hash of all bytes before them.
pub fn check_hash(input: &dyn Input, len: u64, name: &str) -> Result<(), Fault> {
    if !has_hash(len) {
        return Err(Fault::corrupt(format!(
            "{name}: it ends at byte {len} without a hash, so it is cut short, or is a copy of a \
             member's db; save a new snapshot, or add --skip-hash-check for the db of a stopped etcd"
        )));
    }
    let read =
        |buffer: &mut [u8], at| input.read_at(buffer, at).map_err(|it| unreadable(name, at, &it));
    let end = len - HASH_LEN as u64;
    let mut hash = Context::new(&SHA256);
    let mut buffer = Vec::new();
    for offset in (0..end).step_by(READ_BYTES as usize) {
        buffer.resize(READ_BYTES.min(end - offset) as usize, 0);
        read(&mut buffer, offset)?;
        hash.update(&buffer);
    }
    let mut stored = [0; HASH_LEN];
    read(&mut stored, end)?;
    if hash.finish().as_ref() == stored {
        return Ok(());
    }
    Err(Fault::corrupt(format!(
        "{name}: the SHA-256 at byte {end} is not that of the bytes before it; use another copy, or \
         save a new snapshot"
    )))
}
