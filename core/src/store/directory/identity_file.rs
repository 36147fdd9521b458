//! The file `IDENTITY`, which names the member that the data belongs to. It is written after the
//! first data, and reading it requires no lock.

use std::fmt::Display;
use std::path::Path;

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use serde::{Deserialize, Serialize};

use super::record::Record;
use crate::disk::faults::{damaged, io_fault, newer};
use crate::store::columns::{FORMAT, FORMAT_COMPRESSED_LOG};

/// The member that the data belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub format: u32,
    pub cluster_id: u64,
    pub member_id: u64,
    pub name: String,
}

/// The contents of the file `IDENTITY`.
#[derive(Serialize, Deserialize)]
struct Sealed {
    identity: Identity,
    /// CRC-32C of the identity's JSON.
    checksum: u32,
}

/// Returns the contents of the file for `identity`.
pub(super) fn encode_identity(identity: &Identity) -> Result<Vec<u8>, Fault> {
    let sealed = Sealed { identity: identity.clone(), checksum: checksum(identity) };
    serde_json::to_vec_pretty(&sealed).map_err(|error| Fault::corrupt(format!("IDENTITY: {error}")))
}

/// Reads the identity, and changes nothing. Returns `None` if the directory has no data, or only
/// unfinished data. Finished data without an identity is refused, because it may belong to any
/// member.
pub fn identity(directory: &Path) -> Result<Option<Identity>, Fault> {
    let Some(identity) = identity_of_any_format(directory)? else { return Ok(None) };
    let format = identity.format;
    let mismatch = || {
        format!(
            "{}: the data has format {format}, and this version reads {FORMAT} and \
             {FORMAT_COMPRESSED_LOG}",
            directory.join(Name::Identity).display()
        )
    };
    match format {
        // Each older format that a release has written is migrated before this call.
        ..FORMAT => Err(damaged(mismatch())),
        FORMAT | FORMAT_COMPRESSED_LOG => Ok(Some(identity)),
        _ => Err(newer(mismatch())),
    }
}

/// Like [`identity`], but accepts any storage format.
pub fn identity_of_any_format(directory: &Path) -> Result<Option<Identity>, Fault> {
    let record = Record::of(directory, Name::Identity);
    let unusable = |why: &dyn Display| damaged(format!("{}: {why}", record.path().display()));
    let Some(text) = record.read()? else {
        let has = |name: Name| directory.join(name).exists();
        return if (has(Name::State) || has(Name::Log)) && !has(Name::Creating) {
            Err(unusable(&"the file is missing, but the directory has data"))
        } else {
            Ok(None)
        };
    };
    let sealed: Sealed = serde_json::from_slice(&text).map_err(|error| unusable(&error))?;
    if checksum(&sealed.identity) != sealed.checksum {
        return Err(unusable(&"the checksum does not match"));
    }
    Ok(Some(sealed.identity))
}

/// The cluster that the data in `directory` belongs to, if its identity can be read.
pub fn cluster_id(directory: &Path) -> Option<u64> {
    let Ok(Some(identity)) = identity_of_any_format(directory) else { return None };
    Some(identity.cluster_id)
}

/// Whether the file exists, which means that the directory contains finished data.
pub(super) fn has_identity(directory: &Path) -> Result<bool, Fault> {
    let path = directory.join(Name::Identity);
    path.try_exists().map_err(|error| io_fault(&path, "read", &error))
}

fn checksum(identity: &Identity) -> u32 {
    // Serializing strings and numbers cannot fail.
    crc32c::crc32c(&serde_json::to_vec(identity).unwrap_or_default())
}
