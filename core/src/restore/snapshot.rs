//! A snapshot file as the source: unpacks it, checks it, and imports it.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;

use flate2::read::MultiGzDecoder;

use super::request::Stage;
use super::scratch::{Scratch, open_stopped, unreadable};
use crate::disk::faults::io_fault;
use crate::disk::volume::check_space;
use crate::domain::Fault;
use crate::store::Store;
use crate::store::etcd::read::{Bolt, Contents, Input, check_hash, import};

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The free space is checked before each part of this size is unpacked.
const UNPACK_BYTES: u64 = 4 << 20;

/// How a snapshot is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading<'r> {
    /// Stands for the file in errors.
    pub name: &'r str,
    pub skip_hash_check: bool,
    pub keeps_history: bool,
}

pub(super) fn load(
    path: &Path,
    reading: Reading<'_>,
    scratch: Scratch<'_>,
) -> Result<Store, Fault> {
    let name = reading.name;
    let mut file = open_stopped(path, "etcd")?;
    let mut magic = [0; GZIP_MAGIC.len()];
    if file.read_at(&mut magic, 0).is_ok() && magic == GZIP_MAGIC {
        file = unpack(&file, name, scratch)?;
    }
    let len = file.metadata().map_err(|error| unreadable(path, &error))?.len();
    let bolt = Bolt::open(&file, len, name)?;
    let (contents, hashed) = std::thread::scope(|threads| {
        let hash = || if reading.skip_hash_check { Ok(()) } else { check_hash(&file, len, name) };
        let hashing = std::thread::Builder::new().spawn_scoped(threads, hash);
        let contents = check(&bolt, scratch);
        (contents, hashing.ok().and_then(|it| it.join().ok()).unwrap_or_else(hash))
    });
    // The error of a page comes first: it has the place.
    let contents = contents?;
    hashed?;
    write(&bolt, &contents, reading.keeps_history, scratch)
}

pub(super) fn check(bolt: &Bolt<'_>, scratch: Scratch<'_>) -> Result<Contents, Fault> {
    let total = bolt.bytes();
    scratch.report(Stage::Checking, 0, total);
    Contents::read(bolt, &|done| scratch.report(Stage::Checking, done.min(total), total))
}

/// Checks the free space, and imports.
pub(super) fn write(
    bolt: &Bolt<'_>,
    contents: &Contents,
    keeps_history: bool,
    scratch: Scratch<'_>,
) -> Result<Store, Fault> {
    let total = contents.change_bytes;
    check_space(scratch.path, total + if keeps_history { contents.event_bytes } else { 0 })?;
    scratch.report(Stage::Importing, 0, total);
    let store = scratch.open(true)?;
    let progress = |done| scratch.report(Stage::Importing, done, total);
    import(bolt, contents, keeps_history, &store, &progress)?;
    scratch.report(Stage::Importing, total, total);
    Ok(store)
}

/// Pages are read in any order, so the unpacked file must lie on the disk. It has no name: its
/// space is free again when it is closed.
fn unpack(mut packed: &File, name: &str, scratch: Scratch<'_>) -> Result<File, Fault> {
    let path = scratch.path.join("unpacked");
    let unwritable = |error| io_fault(&path, "write", &error);
    let mut file = File::create_new(&path).map_err(unwritable)?;
    std::fs::remove_file(&path).map_err(unwritable)?;
    let total = packed.metadata().map_or(0, |it| it.len());
    let (mut decoder, mut part) = (MultiGzDecoder::new(packed), Vec::new());
    let mut unpacked = 0;
    loop {
        part.clear();
        let read = (&mut decoder).take(UNPACK_BYTES).read_to_end(&mut part);
        let at = packed.stream_position().unwrap_or_default();
        let len = read.map_err(|error| {
            Fault::corrupt(format!(
                "{name}: it cannot be unpacked before byte {at}: {error}; use another copy"
            ))
        })? as u64;
        if unpacked == 0 {
            // Another program's file is refused before it fills the volume.
            let whole = if len < UNPACK_BYTES { len } else { u64::MAX };
            Bolt::open(&part, whole, name)?;
        }
        if len == 0 {
            return Ok(file);
        }
        check_space(scratch.path, len)?;
        file.write_all(&part).map_err(unwritable)?;
        unpacked += len;
        scratch.report(Stage::Unpacking, at, total);
    }
}
