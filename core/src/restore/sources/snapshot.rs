//! A snapshot file as the source: unpacks it, checks it, and imports it.

use std::path::Path;

use metastore_domain::Fault;

use super::loaded::{Loaded, Origin, OriginKind, Purpose};
use super::unpack::unpacked;
use crate::disk::volume::check_space;
use crate::restore::progress::Stage;
use crate::restore::scratch::{Scratch, open_stopped, unreadable};
use crate::store::Store;
use crate::store::etcd::read::{Bolt, Contents, Description, check_hash, has_hash, import};

/// How a snapshot is read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading<'r> {
    /// Stands for the file in errors.
    pub name: &'r str,
    pub skip_hash_check: bool,
    pub purpose: Purpose,
}

pub(super) fn load(
    path: &Path,
    reading: Reading<'_>,
    scratch: Scratch<'_>,
) -> Result<Loaded, Fault> {
    let name = reading.name;
    let file = unpacked(open_stopped(path, "etcd")?, name, scratch)?;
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
    // Only an inspection is worth another pass over the file.
    let etcd = (reading.purpose == Purpose::Inspection).then(|| Description::read(&bolt));
    let origin = Origin {
        etcd: etcd.transpose()?,
        bump: contents.bump,
        etcd_members: if has_hash(len) { 1 } else { contents.members.len() },
        ..OriginKind::EtcdSnapshot.into()
    };
    let store = write(&bolt, &contents, reading.purpose, scratch)?;
    Ok(Loaded { store, origin, warnings: Vec::new() })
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
    purpose: Purpose,
    scratch: Scratch<'_>,
) -> Result<Store, Fault> {
    let (total, keeps_history) = (contents.change_bytes, purpose != Purpose::LiveKeys);
    check_space(scratch.path, total + if keeps_history { contents.event_bytes } else { 0 })?;
    scratch.report(Stage::Importing, 0, total);
    let store = scratch.open(true)?;
    let progress = |done| scratch.report(Stage::Importing, done, total);
    import(bolt, contents, keeps_history, &store, &progress)?;
    scratch.report(Stage::Importing, total, total);
    Ok(store)
}
