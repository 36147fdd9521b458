//! The guard file `member`, which keeps etcd from starting in core's data directory, and reveals
//! changes by scripts that were written for etcd.
//!
//! etcd keeps its data in a directory named `member`, so scripts remove or replace that path to
//! reset or restore a member. Core's data is unaffected by this, and core must not go on serving it
//! as if nothing had happened. A second file, `GUARD`, proves that `member` has existed. Both files
//! contain a [`Stamp`], so an older copy of `member`, or a copy from another directory, is detected
//! too.

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use super::names::Name;
use crate::words::shell_quoted;

/// The first line of `member`. In release 5a593b7, the file contains only this line, and no stamp.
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
pub fn is_guard(path: &Path) -> bool {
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
    /// Returns `None` if `member` is unchanged, or if a change cannot be proven. For example, the
    /// directories of earlier releases contain no `GUARD`.
    pub fn in_directory(directory: &Path) -> Option<Self> {
        let member = directory.join(Name::EtcdMember);
        if member.is_dir() {
            return Some(Self::Directory);
        }
        if !directory.join(Name::Identity).exists() {
            return None;
        }

        // Core updates `member` before `GUARD`. They are read in the opposite order, so a running
        // core cannot make `member` appear older than `GUARD`.
        let recorded = Stamp::of(&read(&directory.join(Name::Guard)).ok()?);
        let found = match read(&member).map_err(|error| error.kind()) {
            // An empty `member` proves nothing, because core itself leaves one on a full disk.
            Ok(text) if text.is_empty() => return None,
            Ok(text) => Stamp::of(&text),
            Err(ErrorKind::NotFound) => return Some(Self::Removed),
            // Core gives both files the same owner and mode, so this one is another user's copy.
            Err(ErrorKind::PermissionDenied) => None,
            Err(_) => return None,
        };
        // If `GUARD` contains no stamp, only a removal can be detected.
        let recorded = recorded?;
        let is_current = |it: Stamp| it.id == recorded.id && it.counter >= recorded.counter;
        if found.is_some_and(is_current) { None } else { Some(Self::Replaced) }
    }

    pub(super) fn reason(self, directory: &Path) -> String {
        let member = directory.join(Name::EtcdMember);
        let member = member.display();
        match self {
            Self::Directory => format!(
                "{member} is a directory: a script has restored data of etcd there, or etcd has \
                 run here, but core does not read etcd's files and still has its previous data"
            ),
            Self::Removed => format!(
                "{member} was removed: that deletes the data of etcd, but core keeps its data in \
                 other files and still has all of it"
            ),
            Self::Replaced => format!(
                "{member} was replaced with a copy: that restores the data of etcd, but for core \
                 this file contains no data, and core still has its previous data"
            ),
        }
    }

    /// Returns advice with three shell commands: to keep core's data, to restore other data, and to
    /// empty the member. No command deletes data; it is moved to a new directory `left.N`. Each
    /// command fails before it moves anything if core is running, or if one of the commands has
    /// already moved data there.
    pub(super) fn remedy(self, directory: &Path) -> String {
        let directory = &std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
        let quoted = |path: &Path| shell_quoted(&path.to_string_lossy());
        let exists = |name: &str| directory.join(name).symlink_metadata().is_ok();
        let mut candidates = (1..u16::MAX).map(|number| format!("left.{number}"));
        let aside = candidates.find(|name| !exists(name)).unwrap_or_default();
        let path_of = |name: Name| quoted(&directory.join(name));

        // If `LOCK` is missing, core is not running. The check is then omitted, because `flock`
        // would create the file with the wrong owner.
        let if_stopped = if exists(Name::Lock.as_str()) {
            format!("flock -n {} true && ", path_of(Name::Lock))
        } else {
            String::new()
        };
        let enter = format!("cd {}", quoted(directory));
        // The old data moves two levels down, because core refuses to start empty if a direct
        // subdirectory contains a member's data.
        let create_aside = format!("{enter} && mkdir -p {aside} && mkdir {aside}/old");

        // Without `GUARD`, core no longer sees a change. If `member` exists, it is moved aside too.
        let clear_guard = match self {
            Self::Removed => "rm -f GUARD".to_owned(),
            Self::Directory | Self::Replaced => {
                format!("mv member {aside}/old/member.found && rm -f GUARD")
            }
        };
        let prepare_to_keep = if self == Self::Removed { &enter } else { &create_aside };

        let data_names = Name::of_member().chain([Name::Incoming]).map(Name::as_str);
        let data_names = data_names.filter(|name| exists(name)).collect::<Vec<_>>().join(" ");
        let empty_member =
            format!("{create_aside} && mv {data_names} {aside}/old && {clear_guard}");

        let (what, source) = match self {
            Self::Directory => ("the data in that directory", path_of(Name::EtcdMember)),
            Self::Removed | Self::Replaced => ("a snapshot", "SNAPSHOT".to_owned()),
        };
        let target = quoted(&directory.join(&aside).join("new"));
        let restore = format!(
            "metastore-core restore {source} --data-dir {target} && chown -R --reference={} {target}",
            path_of(Name::Identity)
        );
        format!(
            "while core is stopped, run one of these commands: to keep core's data, \
             `{if_stopped}{prepare_to_keep} && {clear_guard}`; to restore {what}, \
             `{if_stopped}{restore} && {empty_member} && mv {aside}/new/* .`; to empty this \
             member, `{if_stopped}{empty_member}`; to restore a cluster, restore one member and \
             empty the others: docs/deploy/scripts.md"
        )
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
