//! Keeps etcd from starting in core's data directory, and detects changes by scripts that were
//! written for etcd. Two files serve this purpose:
//!
//! | file | purpose |
//! |---|---|
//! | `member` | occupies the path at which etcd would create its directory |
//! | `GUARD` | proves that `member` has existed |
//!
//! Scripts remove or replace `member` to reset or restore etcd. Core's data is unaffected by this,
//! and core must not go on serving it as if nothing had happened. Both files contain a [`Stamp`],
//! so an older copy of `member`, or a copy from another directory, is detected too.
//! `guard_advice.rs` tells the operator what to do about a change.

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use super::names::Name;

/// The first line of `member`. A stamp follows it, unless an earlier release wrote the file.
pub const NOTICE: &str = "This is a data directory of metastore. This file keeps etcd from starting \
    here, where it would serve an empty store.\n";

/// Core's own files are shorter than this.
const READ_BYTES_MAX: u64 = 1024;

/// Identifies a data directory and a point in its life. Each start and each stop of core increments
/// the counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Random.
    pub id: u64,
    pub counter: u64,
}

impl Stamp {
    /// Parses the stamp in the last line of `text`.
    pub fn of(text: &str) -> Option<Self> {
        let (id, counter) = text.strip_suffix('\n')?.lines().last()?.split_once(' ')?;
        Some(Self { id: u64::from_str_radix(id, 16).ok()?, counter: counter.parse().ok()? })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:016x} {}", self.id, self.counter)
    }
}

/// Reads the beginning of `member` or `GUARD`.
pub fn read(path: &Path) -> io::Result<String> {
    // Opening a pipe would block.
    if !path.metadata()?.is_file() {
        return Err(ErrorKind::InvalidInput.into());
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Whether the path names a `member` that core has written, or a copy of one.
pub fn is_written_by_core(path: &Path) -> bool {
    read(path).is_ok_and(|text| text.starts_with(NOTICE))
}

/// What has happened to `member` in a directory that contains core's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is now a directory, as etcd would create it.
    Directory,
    Removed,
    /// It is an older copy, or another file.
    Replaced,
}

impl Change {
    /// Returns the change that can be proven, if any. For example, a removal cannot be proven in
    /// the directory of an earlier release, which contains no `GUARD`.
    pub fn in_directory(directory: &Path) -> Option<Self> {
        let member = directory.join(Name::EtcdMember);
        if member.is_dir() {
            return Some(Self::Directory);
        }
        let has_core_data = directory.join(Name::Identity).exists();
        if !has_core_data {
            return None;
        }

        // Core updates `member` before `GUARD`. They are read in the opposite order, so a running
        // core cannot make `member` appear older than `GUARD`.
        let guard_text = read(&directory.join(Name::Guard)).ok()?;
        // This is `None` if `member` is a file for which core's stamp cannot be read.
        let member_stamp = match read(&member).map_err(|error| error.kind()) {
            // An empty `member` proves nothing, because core itself leaves one on a full disk.
            Ok(text) if text.is_empty() => return None,
            Ok(text) => Stamp::of(&text),
            Err(ErrorKind::NotFound) => return Some(Self::Removed),
            // Core gives both files the same owner and mode, so this one is another user's copy.
            Err(ErrorKind::PermissionDenied) => None,
            Err(_) => return None,
        };
        // If `GUARD` contains no stamp, only a removal can be detected.
        let guard_stamp = Stamp::of(&guard_text)?;
        let is_current = |it: Stamp| it.id == guard_stamp.id && it.counter >= guard_stamp.counter;
        if member_stamp.is_some_and(is_current) { None } else { Some(Self::Replaced) }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_missing_an_older_or_a_foreign_file_is_a_change() {
        let stamp = |id, counter| Some(format!("{NOTICE}{}", Stamp { id, counter }));
        let recorded = Stamp { id: 7, counter: 5 }.to_string();
        for (member, guard, expected) in [
            (stamp(7, 5), Some(recorded.as_str()), None),
            // A crash between the two writes.
            (stamp(7, 6), Some(&recorded), None),
            (stamp(7, 6), Some(""), None),
            // Earlier releases.
            (Some(NOTICE.to_owned()), None, None),
            (None, None, None),
            (None, Some(&recorded), Some(Change::Removed)),
            (None, Some(""), Some(Change::Removed)),
            (stamp(7, 4), Some(&recorded), Some(Change::Replaced)),
            (Some(NOTICE.to_owned()), Some(&recorded), Some(Change::Replaced)),
            (Some("a snapshot".to_owned()), Some(&recorded), Some(Change::Replaced)),
            (stamp(8, 9), Some(&recorded), Some(Change::Replaced)),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for (name, text) in [(Name::EtcdMember, member.as_deref()), (Name::Guard, guard)] {
                text.into_iter().for_each(|it| fs::write(dir.path().join(name), it).unwrap());
            }
            assert_eq!(Change::in_directory(dir.path()), None, "there is no data");
            fs::write(dir.path().join(Name::Identity), "").unwrap();
            assert_eq!(Change::in_directory(dir.path()), expected, "{member:?}, {guard:?}");
        }
    }
}
