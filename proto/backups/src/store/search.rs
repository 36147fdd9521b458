//! Finds the clusters whose backups are stored at a location.
//!
//! The backups of one cluster are in one directory, an [`Archive`], which is named after the
//! cluster id unless an operator has renamed it. A location is the prefix above such directories,
//! one archive, or an archive followed by the id of a *timeline* (one history of that cluster).

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use super::archive::Archive;
use super::location::Location;
use super::repository::Repository;
use crate::error::{Error, ErrorKind, Result};
use crate::format::documents::Manifest;
use crate::format::names::{BACKUPS, BackupName, Id};
use crate::moment::shown_time;

/// The search for renamed archives examines at most this many directories.
const RENAMED_DIRECTORIES_MAX: usize = 64;
/// At most this many manifests of an archive are read to learn its cluster id.
const MANIFESTS_MAX: usize = 64;

/// The backups that a member has made for some cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnBackups {
    pub cluster_id: u64,
    /// The time of that cluster's last backup.
    pub last_ms: i64,
}

impl Repository {
    /// Of the clusters in which a member with a name that passes `is_own` has made a backup,
    /// returns the one with the newest backup. A directory that cannot be read is an error only if
    /// no such cluster is found. `limit` applies to the first request.
    pub fn own_backups(
        &self,
        limit: Duration,
        is_own: impl Fn(&str) -> bool,
    ) -> Result<Option<OwnBackups>> {
        let directories = self.run_with_timeout(limit, |this| this.objects.directories())?;
        let mut newest: Option<OwnBackups> = None;
        let mut failure = None;
        for cluster_id in directories.iter().filter_map(|name| parse_cluster_id(name)) {
            match last_own_backup_ms(&self.archive(cluster_id), &is_own) {
                Ok(Some(last_ms)) if newest.as_ref().is_none_or(|it| it.last_ms < last_ms) => {
                    newest = Some(OwnBackups { cluster_id, last_ms });
                }
                Ok(_) => {}
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if newest.is_none() => Err(error),
            _ => Ok(newest),
        }
    }

    /// Whether the newest backup of any cluster below the prefix is encrypted. A directory that
    /// this process may not list belongs to someone else, and is skipped.
    pub fn has_encrypted_cluster(&self) -> Result<bool> {
        let is_remote = self.location().directory().is_none();
        let directories = match self.objects.directories() {
            Err(error) if error.kind == ErrorKind::Refused => return Ok(false),
            listed => listed?,
        };
        for id in directories.iter().filter_map(|name| parse_cluster_id(name)) {
            match self.archive(id).ends_encrypted() {
                Ok(true) => return Ok(true),
                Err(error) if is_remote && error.kind != ErrorKind::Refused => return Err(error),
                Ok(false) | Err(_) => {}
            }
        }
        Ok(false)
    }

    /// Returns the archives of all clusters below the prefix, including directories that an
    /// operator has renamed. If the location is itself an archive or one of its timelines, returns
    /// only that archive.
    pub fn archives(&self) -> Result<Vec<Archive>> {
        let mut directories = self.objects.directories()?;
        directories.sort();
        if let Some(only) = self.as_single_archive(&directories)? {
            return Ok(vec![only]);
        }

        let mut archives = Vec::new();
        for name in &directories {
            if let Some(id) = parse_cluster_id(name) {
                archives.push(self.archive_in(name)?.unwrap_or_else(|| self.archive(id)));
            }
        }
        self.add_renamed_archives(&directories, &mut archives)?;
        Ok(archives)
    }

    /// Returns the archive if the location, whose subdirectories are `directories`, is itself an
    /// archive or one of its timelines.
    fn as_single_archive(&self, directories: &[String]) -> Result<Option<Archive>> {
        // An archive contains the directory of manifests. The location of a timeline is no real
        // directory, so it contains nothing.
        if directories.iter().any(|name| name == BACKUPS) {
            self.as_archive()
        } else if directories.is_empty() {
            self.as_timeline()
        } else {
            Ok(None)
        }
    }

    /// Returns the archive in the subdirectory `name`, or `None` if that contains no backups.
    fn archive_in(&self, name: &str) -> Result<Option<Archive>> {
        Self { objects: self.objects.below(name) }.as_archive()
    }

    /// Adds the archives in those `directories` that are not named like a cluster id.
    fn add_renamed_archives(
        &self,
        directories: &[String],
        archives: &mut Vec<Archive>,
    ) -> Result<()> {
        // Such a directory may belong to another application. Errors in reading it are ignored,
        // unless they show that the object store itself is failing.
        let is_remote = self.location().directory().is_none();
        let candidates = directories.iter().filter(|name| parse_cluster_id(name).is_none());
        for name in candidates.take(RENAMED_DIRECTORIES_MAX) {
            match self.archive_in(name) {
                Err(error)
                    if is_remote
                        && matches!(error.kind, ErrorKind::Unavailable | ErrorKind::BadListing) =>
                {
                    return Err(error);
                }
                Ok(Some(renamed)) if !is_copy(&renamed, archives)? => {
                    archives.push(renamed);
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the prefix that contains the directories of clusters. That is the location itself,
    /// unless the location names one cluster's directory or timeline.
    fn clusters_prefix(&self) -> Result<Self> {
        let archives = self.archives()?;
        if let Some(archive) = archives.first()
            && id_in_name(archive.location()) == Some(archive.cluster_id)
            && let Some(prefix) = Self::around(archive)
        {
            return Ok(prefix);
        }
        Ok(self.clone())
    }

    /// Treats the location as the directory of one cluster. Returns `None` if it has no backups.
    fn as_archive(&self) -> Result<Option<Archive>> {
        // Listing the backups does not use the cluster id, which is filled in below.
        let archive = Archive { objects: self.objects.clone(), cluster_id: 0, timeline: None };
        let backups = archive.backups()?;
        let cluster_id = self.determine_cluster_id(&backups)?;
        Ok((!backups.is_empty()).then_some(Archive { cluster_id, ..archive }))
    }

    /// Returns the id of the cluster whose `backups`, the newest last, are in this directory.
    fn determine_cluster_id(&self, backups: &[BackupName]) -> Result<u64> {
        let by_name = id_in_name(self.location());
        let mut by_newest_manifest = None;
        for backup in backups.iter().rev().take(MANIFESTS_MAX) {
            let id = match self.objects.document::<Manifest>(&backup.path()) {
                Ok(Some(Manifest { cluster_id: Id(id), .. })) => id,
                Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
                Ok(None) | Err(_) => continue,
            };
            // A manifest decides at once unless the directory's name contradicts it.
            if by_name.is_none_or(|it| it == id) {
                return Ok(id);
            }
            by_newest_manifest.get_or_insert(id);
        }
        // No manifest confirms the name, so the name counts only if no manifest is readable.
        Ok(by_newest_manifest.or(by_name).unwrap_or(0))
    }

    /// Treats the location as `<cluster's directory>/<timeline id>`.
    fn as_timeline(&self) -> Result<Option<Archive>> {
        let Some(timeline) = self.location().timeline() else { return Ok(None) };
        let Some(parent) = self.parent() else { return Ok(None) };
        Ok(parent.as_archive()?.map(|it| Archive { timeline: Some(timeline), ..it }))
    }

    /// The highest revision that a cluster below the prefix has stored.
    pub fn highest_revision(&self) -> Result<i64> {
        let mut highest = 0;
        for archive in self.clusters_prefix()?.archives()? {
            highest = highest.max(archive.highest_revision()?);
        }
        Ok(highest)
    }

    /// The clusters that have backups, with the time of the last one; the newest first.
    fn archives_by_time(&self) -> Result<Vec<(i64, Archive)>> {
        let mut found = Vec::new();
        for archive in self.archives()? {
            if let Some(last_ms) = archive.backups()?.iter().map(|backup| backup.unix_ms).max() {
                found.push((last_ms, archive));
            }
        }
        found.sort_by_key(|(last_ms, _)| Reverse(*last_ms));
        Ok(found)
    }

    fn no_backup_error(&self) -> Error {
        Error::new(ErrorKind::NoBackup, format!("{} has no backup", self.location()))
    }

    /// The clusters that have backups, the newest first. Fails if there is none.
    pub fn archives_with_backups(&self) -> Result<Vec<Archive>> {
        let archives: Vec<_> = self.archives_by_time()?.into_iter().map(|(_, it)| it).collect();
        if archives.is_empty() { Err(self.no_backup_error()) } else { Ok(archives) }
    }

    /// The only cluster with backups. If there are several, the error lists them.
    pub fn only_archive(&self) -> Result<Archive> {
        let line = |(last_ms, archive): &(i64, Archive)| {
            format!("{} (last backup {})", archive.location(), shown_time(*last_ms))
        };
        match self.archives_by_time()?.as_slice() {
            [] => Err(self.no_backup_error()),
            [(_, only)] => Ok(only.clone()),
            several => Err(Error::usage(format!(
                "{} has backups of several clusters; name one: {}",
                self.location(),
                several.iter().map(line).collect::<Vec<_>>().join(", ")
            ))),
        }
    }
}

/// The time of the archive's last backup, if the name of one of its uploaders passes `is_own`.
fn last_own_backup_ms(archive: &Archive, is_own: impl Fn(&str) -> bool) -> Result<Option<i64>> {
    let backups = archive.backups()?;
    let mut uploaders = BTreeSet::new();
    let newest_of_each = backups.iter().rev().filter(|backup| uploaders.insert(backup.member));
    for backup in newest_of_each.take(MANIFESTS_MAX) {
        let may_be_own = match archive.manifest(backup) {
            Ok(manifest) => is_own(&manifest.member_name),
            // The uploader is unknown, and may be this member.
            Err(error) if error.kind == ErrorKind::Damaged => true,
            Err(error) => return Err(error),
        };
        if may_be_own {
            return Ok(backups.iter().map(|backup| backup.unix_ms).max());
        }
    }
    Ok(None)
}

/// Whether `renamed` is only a copy: `others` includes a directory that is named after the same
/// cluster id and still has backups.
fn is_copy(renamed: &Archive, others: &[Archive]) -> Result<bool> {
    let has_name = |it: &&Archive| id_in_name(it.location()) == Some(renamed.cluster_id);
    let Some(original) = others.iter().find(has_name) else { return Ok(false) };
    Ok(!original.backups()?.is_empty())
}

fn id_in_name(directory: &Location) -> Option<u64> {
    let (_, name) = directory.split_last()?;
    parse_cluster_id(&name)
}

/// Accepts only the form that [`Repository::archive`] writes: lower case, without leading zeros.
fn parse_cluster_id(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok().filter(|id| format!("{id:x}") == name)
}
