//! Loads a snapshot file as the source of a restore: unpacks it, checks it, and imports it.
//!
//! The file may be a `.gz` file, or a `.zip` file as k3s and RKE2 save it. The first pages of a
//! snapshot state the size of its database. Unpacking requires that much free space, and fails if
//! the file expands far beyond that size.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use metastore_domain::Fault;
use zip::ZipArchive;

use super::loaded::{Loaded, Origin, OriginKind, Purpose};
use crate::disk::faults::io_fault;
use crate::disk::volume::check_space;
use crate::restore::memory::StateSize;
use crate::restore::progress::Stage;
use crate::restore::scratch::{Scratch, open_stopped, unreadable};
use crate::store::Store;
use crate::store::directory::Name;
use crate::store::etcd::read::{Bolt, Contents, Description, Input, check_hash, has_hash, import};

/// How a snapshot is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadOptions<'r> {
    /// The name of the file in error messages.
    pub name: &'r str,
    pub skip_hash_check: bool,
    pub purpose: Purpose,
}

pub(super) fn load(
    path: &Path,
    options: ReadOptions<'_>,
    scratch: Scratch<'_>,
) -> Result<Loaded, Fault> {
    let name = options.name;
    let file = unpack_if_compressed(open_stopped(path, "etcd")?, name, scratch)?;
    let len = file.metadata().map_err(|error| unreadable(path, &error))?.len();
    let bolt = Bolt::open(&file, len, name)?;
    // The hash is verified on a second thread, while this thread checks the pages.
    let (contents, hash_check) = std::thread::scope(|threads| {
        let hash = || if options.skip_hash_check { Ok(()) } else { check_hash(&file, len, name) };
        let hashing = std::thread::Builder::new().spawn_scoped(threads, hash);
        let contents = check(&bolt, scratch);
        // If the hashing thread could not start or has panicked, the hash is computed here.
        let hash_check = hashing.ok().and_then(|thread| thread.join().ok()).unwrap_or_else(hash);
        (contents, hash_check)
    });
    // A damaged page is reported before a wrong hash, because its error says where the damage is.
    let contents = contents?;
    hash_check?;
    // The description takes another pass over the file, so it is read only for an inspection.
    let etcd =
        if options.purpose == Purpose::Inspection { Some(Description::read(&bolt)?) } else { None };
    // A file without a hash is a database from the data directory of an etcd member. `Origin`
    // records the size of that cluster for a data directory, but not for a saved snapshot.
    let is_saved_snapshot = has_hash(len);
    let origin = Origin {
        etcd,
        bump: contents.bump,
        etcd_members: if is_saved_snapshot { 1 } else { contents.members.len() },
        ..OriginKind::EtcdSnapshot.into()
    };
    let store = write(&bolt, &contents, options.purpose, scratch)?;
    Ok(Loaded { store, origin, warnings: Vec::new() })
}

/// Reads and checks the database, and reports the progress.
pub(super) fn check(bolt: &Bolt<'_>, scratch: Scratch<'_>) -> Result<Contents, Fault> {
    let total = bolt.bytes();
    scratch.report(Stage::Checking, 0, total);
    StateSize::of_etcd(bolt)?.check_fits_here()?;
    Contents::read(bolt, &|done| scratch.report(Stage::Checking, done.min(total), total))
}

/// Checks that there is enough free space, and imports the database into a new store.
pub(super) fn write(
    bolt: &Bolt<'_>,
    contents: &Contents,
    purpose: Purpose,
    scratch: Scratch<'_>,
) -> Result<Store, Fault> {
    let total = contents.change_bytes;
    let keeps_history = purpose != Purpose::LiveKeys;
    let history_bytes = if keeps_history { contents.event_bytes } else { 0 };
    check_space(scratch.path, total + history_bytes)?;
    scratch.report(Stage::Importing, 0, total);
    let store = scratch.create_store()?;
    let progress = |done| scratch.report(Stage::Importing, done, total);
    import(bolt, contents, keeps_history, &store, &progress)?;
    scratch.report(Stage::Importing, total, total);
    Ok(store)
}

/// The free space is checked before each part of this size is unpacked.
const PART_BYTES: u64 = 4 << 20;
/// A copy of etcd's `db` has unused space at its end. An unpacked file may therefore have twice the
/// size of its pages, plus this many bytes.
const SLACK_BYTES: u64 = 64 << 20;

/// Returns the unpacked contents of a gzip or zip file, and any other file as it is.
fn unpack_if_compressed(file: File, name: &str, scratch: Scratch<'_>) -> Result<File, Fault> {
    let mut magic = [0; 4];
    // An error is ignored here, because a short or unreadable file is refused later as a snapshot.
    drop(file.read_at(&mut magic, 0));
    match magic {
        // The signatures of gzip and of zip.
        [0x1f, 0x8b, ..] => unpack(MultiGzDecoder::new(file), name, scratch),
        [b'P', b'K', 3, 4] => unzip(file, name, scratch),
        _ => Ok(file),
    }
}

fn unzip(file: File, name: &str, scratch: Scratch<'_>) -> Result<File, Fault> {
    let mut archive = ZipArchive::new(file).map_err(|error| damaged(name, &error))?;
    let count = archive.len();
    let is_file = |at: &usize| archive.by_index_raw(*at).is_ok_and(|it| it.is_file());
    // Two files are enough to tell that there is more than one.
    let files: Vec<_> = (0..count).filter(is_file).take(2).collect();
    let [only_file] = files[..] else {
        return Err(Fault::setting(format!(
            "{name}: it does not contain exactly one file; unpack it, and name the snapshot"
        )));
    };
    let entry = archive.by_index(only_file).map_err(|error| damaged(name, &error))?;
    unpack(entry, name, scratch)
}

fn damaged(name: &str, error: &dyn std::fmt::Display) -> Fault {
    Fault::corrupt(format!("{name}: it cannot be unpacked: {error}; use another copy"))
}

/// Unpacks into a file on the disk, because pages are read in any order. The file is unlinked at
/// once, so its space is freed when it is closed.
fn unpack(mut decoder: impl Read, name: &str, scratch: Scratch<'_>) -> Result<File, Fault> {
    let path = scratch.path.join(Name::Unpacked);
    let unwritable = |error| io_fault(&path, "write", &error);
    let mut file = File::create_new(&path).map_err(unwritable)?;
    std::fs::remove_file(&path).map_err(unwritable)?;
    let mut part = Vec::new();
    let mut unpacked = 0;
    // The size of the database, as its first pages state it.
    let mut stated = 0;
    loop {
        part.clear();
        let read = (&mut decoder).take(PART_BYTES).read_to_end(&mut part);
        let len = part.len() as u64;
        if let Err(error) = read {
            let at = unpacked + len;
            return Err(damaged(name, &format!("after {at} bytes, {error}")));
        }
        if unpacked == 0 {
            // The first part contains the pages that state the size. The length of the file is
            // unknown unless this part is also the last.
            let file_len = if len < PART_BYTES { len } else { u64::MAX };
            stated = Bolt::open(&part, file_len, name)?.bytes();
            check_space(scratch.path, stated)?;
        }
        if len == 0 {
            return Ok(file);
        }
        unpacked += len;
        let limit = stated.saturating_mul(2).saturating_add(SLACK_BYTES);
        if unpacked > limit {
            return Err(Fault::corrupt(format!(
                "{name}: it expands to more than {limit} bytes, although its pages have {stated}; \
                 use another copy"
            )));
        }
        check_space(scratch.path, len)?;
        file.write_all(&part).map_err(unwritable)?;
        scratch.report(Stage::Unpacking, unpacked.min(stated), stated);
    }
}
