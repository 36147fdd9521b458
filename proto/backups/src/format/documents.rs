//! The stored objects that are JSON documents: manifests, the results of `metastore-core verify`,
//! and the records of used restore tokens.
//!
//! Each object consists of two lines: the document, and the SHA-256 of that line. No document
//! contains user data.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::digest::{hex, is_hash, sha256};
use super::names::{BackupName, Id};
use super::segment::{FORMAT, Position, newer_format_error};
use crate::clock::Reading;
use crate::error::{Error, Result};

/// Files are stored in pieces of this size, so that each upload is one request that can be
/// repeated. The last piece of a file is shorter.
pub const PIECE_BYTES: u64 = 8 << 20;
/// The format number of a manifest in which a file has pieces smaller than [`PIECE_BYTES`]. All
/// other objects have the number [`FORMAT`].
const FORMAT_OF_SMALL_PIECES: u32 = 2;
/// Each format up to this one has a sample in `tests/released`.
pub const MANIFEST_FORMAT_MAX: u32 = FORMAT_OF_SMALL_PIECES;

/// Describes one backup, which is a RocksDB checkpoint. The manifest is written after all the
/// files, so a backup with a manifest is complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub cluster_id: Id,
    #[serde(flatten)]
    pub name: BackupName,
    /// The term of the entry `name.index`.
    pub term: u64,
    /// The checksum of that entry, or 0 if the entry was not in the member's log.
    pub checksum: Id,
    /// The last entry that contains data, if the entry `name.index` is empty. An empty entry does
    /// not identify a history, because two histories may contain the same empty entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_with_data: Option<Position>,
    /// Whether this backup starts a new timeline (a stored history without a gap) because the
    /// member's history differs from the previous timeline.
    #[serde(default)]
    pub is_fork: bool,
    /// How far the member's clock was ahead of the object store's, or 0 if they agreed. If they
    /// disagreed, `name.unix_ms` is the object store's time.
    #[serde(default)]
    pub skew_ms: i64,
    /// The interval at which the uploading sidecar stores the log. It is 0 if that sidecar stores
    /// no log, or runs an earlier release.
    #[serde(default)]
    pub log_interval_ms: i64,
    /// The revision up to which the history is compacted, or -1 before the first compaction.
    pub compacted_revision: i64,
    /// HashKV at `name.revision`.
    pub hash_kv: u32,
    /// The number of changes of users and roles, and a checksum of their rows.
    pub auth_changes: u64,
    pub auth_checksum: u32,
    /// The number of live keys.
    pub keys: i64,
    pub storage_format: u32,
    pub member_name: String,
    /// The release of core.
    pub version: String,
    pub files: Vec<StoredFile>,
}

/// A file of the checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    pub name: String,
    pub bytes: u64,
    /// For an SST file, the hash of its last bytes, by which a later backup recognises the file
    /// without reading all of it. Empty for other files.
    pub end_hash: String,
    /// The SHA-256 of each piece, before encryption.
    pub pieces: Vec<String>,
    /// The size of the pieces, if a proxy has refused requests of [`PIECE_BYTES`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub piece_bytes: Option<u64>,
}

impl StoredFile {
    /// Each piece's hash and length.
    pub(crate) fn sized_pieces(&self) -> impl Iterator<Item = (&str, u64)> {
        let size = self.piece_bytes.unwrap_or(PIECE_BYTES);
        let starts = (0..).map(move |number: u64| number * size);
        let lengths = starts.map(move |start| self.bytes.saturating_sub(start).min(size));
        self.pieces.iter().map(String::as_str).zip(lengths)
    }

    /// Checks the name and the list of pieces. A restore creates a file with this name, so the name
    /// must not lead out of the target directory.
    fn is_valid(&self) -> bool {
        let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"._-".contains(&it);
        let size = self.piece_bytes.unwrap_or(PIECE_BYTES);
        self.name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && self.name.bytes().all(is_plain)
            && (1..=PIECE_BYTES).contains(&size)
            && self.bytes.div_ceil(size) == self.pieces.len() as u64
            && self.pieces.iter().all(|piece| is_hash(piece))
    }
}

impl Manifest {
    /// The size of all files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }

    /// The last applied entry. The stored log continues after it.
    pub fn position(&self) -> Position {
        Position { index: self.name.index, checksum: self.checksum }
    }

    pub fn time(&self) -> Reading {
        Reading { unix_ms: self.name.unix_ms, skew_ms: self.skew_ms }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let has_small_pieces = self.files.iter().any(|file| file.piece_bytes.is_some());
        encode_as(if has_small_pieces { FORMAT_OF_SMALL_PIECES } else { FORMAT }, self)
    }

    /// Reads the manifest that is stored as `name` of this cluster.
    pub(crate) fn decode(cluster_id: u64, name: &BackupName, bytes: &[u8]) -> Result<Self> {
        let path = name.path();
        let manifest: Self = decode(&path, bytes)?;
        if (manifest.cluster_id, manifest.name) != (Id(cluster_id), *name) {
            return Err(Error::damaged(&path, "it belongs to another cluster or backup"));
        }
        if !manifest.files.iter().all(StoredFile::is_valid) {
            return Err(Error::damaged(&path, "a file has a wrong name or wrong pieces"));
        }
        Ok(manifest)
    }
}

/// Records the last successful `metastore-core verify`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// When it ended.
    pub verified_ms: i64,
    pub backup: BackupName,
    /// The last log entry that the verification applied to the backup.
    pub index: u64,
    pub revision: i64,
}

/// Records that `metastore-core verify` has found damage. The next successful verification deletes
/// this document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    pub found_ms: i64,
    /// Whether a full backup has been stored since then. While this is false, a backup must upload
    /// every piece again, because any stored piece may be damaged.
    pub has_full_backup: bool,
}

/// Records that a value of METASTORE_RESTORE_TOKEN has been used for a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedToken {
    pub used_ms: i64,
    /// Which member or volume used it.
    pub used_by: String,
}

#[derive(Serialize, Deserialize)]
struct WithFormat<T> {
    format: u32,
    #[serde(flatten)]
    document: T,
}

fn checksum_line(first_line: &[u8]) -> String {
    format!("\n{{\"sha256\":\"{}\"}}\n", hex(&sha256(&[first_line])))
}

pub(crate) fn encode(document: &impl Serialize) -> Vec<u8> {
    encode_as(FORMAT, document)
}

fn encode_as(format: u32, document: &impl Serialize) -> Vec<u8> {
    let with_format = WithFormat { format, document };
    let mut bytes =
        serde_json::to_vec(&with_format).expect("structs of texts and numbers are JSON");
    bytes.extend_from_slice(checksum_line(&bytes).as_bytes());
    bytes
}

pub(crate) fn decode<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let end = bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len());
    let (line, rest) = bytes.split_at(end);
    if rest != checksum_line(line).as_bytes() {
        return Err(Error::damaged(path, "its checksum is wrong"));
    }
    let damaged = |error: serde_json::Error| Error::damaged(path, error);
    // The format is read by itself, because a newer document may not have the fields of `T`.
    let Format { format } = serde_json::from_slice(line).map_err(damaged)?;
    if !matches!(format, FORMAT | FORMAT_OF_SMALL_PIECES) {
        return Err(newer_format_error(path, format));
    }
    serde_json::from_slice(line).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(file: &str) -> Manifest {
        let pieces = vec![hex(&sha256(&[b"x"]))];
        let files = vec![StoredFile { name: file.into(), bytes: 1, pieces, ..Default::default() }];
        Manifest { cluster_id: Id(u64::MAX), files, ..Default::default() }
    }

    fn read(bytes: &[u8]) -> Result<Manifest> {
        Manifest::decode(u64::MAX, &BackupName::default(), bytes)
    }

    #[test]
    fn each_flipped_bit_and_each_cut_is_found() {
        let bytes = encode(&manifest("CURRENT"));
        assert_eq!(read(&bytes), Ok(manifest("CURRENT")));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(read(&flipped).is_err() && read(&bytes[..at]).is_err(), "{at}");
        }
    }

    #[test]
    fn a_file_name_stays_in_its_directory() {
        for name in ["", "..", "../IDENTITY", "/data", "a/b"] {
            assert!(read(&encode(&manifest(name))).is_err(), "{name}");
        }
    }

    #[test]
    fn a_manifest_of_another_cluster_is_refused() {
        let error = Manifest::decode(7, &BackupName::default(), &encode(&manifest("CURRENT")));
        assert!(error.unwrap_err().message.contains("another cluster"));
    }

    #[test]
    fn a_newer_format_is_named() {
        let line = r#"{"format":3,"files":7}"#;
        let error =
            read(format!("{line}{}", checksum_line(line.as_bytes())).as_bytes()).unwrap_err();
        assert!(error.message.contains("backup format 3"), "{error}");
    }
}
