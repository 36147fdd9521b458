//! Finds the clusters whose backups are stored below a prefix.
//!
//! The prefix is a [`Repository`]. It contains one directory, an [`Archive`], for each cluster id.
//! An operator may also give the location of one archive, or append the id of a *timeline* (one
//! history of that cluster) to it. [`Retry`] repeats requests during an outage.

use std::cell::Cell;
use std::cmp::Reverse;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use object_store::ObjectStore;

use super::archive::Archive;
use super::location::Location;
use super::objects::Objects;
use crate::clock::Clocks;
use crate::error::{Error, ErrorKind, Result};
use crate::format::digest::{hex, sha256};
use crate::format::documents::{Manifest, PIECE_BYTES, UsedToken};
use crate::format::names::{BACKUPS, Id, TOKENS};
use crate::moment::shown_time;

/// The search for renamed cluster directories examines at most this many directories, and this many
/// manifests in each.
const RENAMED_MAX: usize = 64;

#[derive(Clone)]
pub struct Repository {
    pub(super) objects: Objects,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Repository({})", self.location())
    }
}

impl Repository {
    /// Opens the location with the credentials, region and endpoint in the process environment. No
    /// request is sent.
    pub fn open(location: &Location) -> Result<Self> {
        let texts = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Self::open_with(location, std::env::vars_os().filter_map(texts))
    }

    /// Like [`Self::open`], but with these variables. An empty value counts as not set.
    pub fn open_with(
        location: &Location,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self> {
        let is_ours = |name: &str| {
            ["AWS_", "AZURE_", "GOOGLE_", "SSL_CERT_FILE"].iter().any(|it| name.starts_with(it))
        };
        // The line break that `echo` leaves in a Secret is not valid in a header.
        let variables = variables.into_iter().map(|(name, value)| (name, value.trim().to_owned()));
        let variables: Vec<_> =
            variables.filter(|(name, value)| is_ours(name) && !value.is_empty()).collect();
        Ok(Self { objects: Objects::open(location, variables)? })
    }

    /// For simulations. Each future of `store` must be ready at once.
    pub fn in_memory(location: Location, store: Arc<dyn ObjectStore>, clocks: Arc<Clocks>) -> Self {
        Self { objects: Objects::in_memory(store, location, clocks) }
    }

    /// Runs `ask` on a new thread, and waits at most `limit` for its result, so that an unreachable
    /// object store does not delay the caller. After a timeout, the requests continue on that
    /// thread until they time out themselves.
    pub fn within<T: Send + 'static>(
        &self,
        limit: Duration,
        ask: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let this = self.clone();
        let (sender, answer) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("object-store-ask".into());
        let started = thread.spawn(move || drop(sender.send(ask(&this))));
        if started.is_ok()
            && let Ok(result) = answer.recv_timeout(limit)
        {
            return result;
        }
        let message = format!("{} has not responded within {limit:?}", self.location());
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    pub fn clocks(&self) -> &Arc<Clocks> {
        self.objects.clocks()
    }

    pub fn location(&self) -> &Location {
        self.objects.location()
    }

    /// Fails if the location is a local path that is not a directory. A location that ends with a
    /// timeline id is no real directory, so the cluster's directory is checked instead.
    pub fn check_root(&self) -> Result<()> {
        let checked = self.objects.check_root();
        if checked.is_err()
            && self.location().timeline().is_some()
            && let Some(cluster) = self.parent()
        {
            return cluster.objects.check_root();
        }
        checked
    }

    /// The directory of a cluster. It need not exist.
    pub fn archive(&self, cluster_id: u64) -> Archive {
        Archive {
            objects: self.objects.below(&format!("{cluster_id:x}")),
            cluster_id,
            timeline: None,
        }
    }

    /// Returns the archives of all clusters below the prefix, including directories that an
    /// operator has renamed. If the location is itself an archive or one of its timelines, returns
    /// only that archive.
    pub fn archives(&self) -> Result<Vec<Archive>> {
        let mut directories = self.objects.directories()?;
        directories.sort();
        // An archive contains the directory of manifests. The location of a timeline is no real
        // directory, so it contains nothing.
        let named = if directories.iter().any(|name| name == BACKUPS) {
            self.as_archive()?
        } else if directories.is_empty() {
            self.as_timeline()?
        } else {
            None
        };
        if let Some(named) = named {
            return Ok(vec![named]);
        }

        let archive_in = |name: &String| Self { objects: self.objects.below(name) }.as_archive();
        let mut archives = Vec::new();
        for (name, id) in directories.iter().filter_map(|it| Some((it, cluster_id(it)?))) {
            archives.push(archive_in(name)?.unwrap_or_else(|| self.archive(id)));
        }

        // A directory that is not named like a cluster id may be a renamed archive, or may belong
        // to another application. Errors in reading it are ignored, unless they show that the
        // object store itself is failing.
        let is_remote = self.location().directory().is_none();
        for name in directories.iter().filter(|it| cluster_id(it).is_none()).take(RENAMED_MAX) {
            match archive_in(name) {
                Err(error)
                    if is_remote
                        && matches!(error.kind, ErrorKind::Unavailable | ErrorKind::BadListing) =>
                {
                    return Err(error);
                }
                Ok(Some(renamed)) if !is_copy(&renamed, &archives)? => {
                    archives.push(renamed);
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(archives)
    }

    /// Returns the prefix that contains the directories of clusters. That is the location itself,
    /// unless the location names one cluster's directory or timeline.
    fn clusters_prefix(&self) -> Result<Self> {
        let archives = self.archives()?;
        if let Some(archive) = archives.first()
            && id_in_name(archive.location()) == Some(archive.cluster_id)
        {
            let cluster_directory = Self { objects: archive.objects.clone() };
            if let Some(parent) = cluster_directory.parent() {
                return Ok(parent);
            }
        }
        Ok(self.clone())
    }

    /// Treats the location as the directory of one cluster. Returns `None` if it has no backups.
    ///
    /// The cluster id is the directory's name if a manifest confirms it. Otherwise it comes from
    /// the newest readable manifest. If no manifest is readable, it is the directory's name, or 0.
    fn as_archive(&self) -> Result<Option<Archive>> {
        // Listing the backups does not use the cluster id, which is filled in below.
        let archive = Archive { objects: self.objects.clone(), cluster_id: 0, timeline: None };
        let backups = archive.backups()?;
        let by_name = id_in_name(self.location());
        let mut by_manifest = None;
        for backup in backups.iter().rev().take(RENAMED_MAX) {
            match self.objects.document::<Manifest>(&backup.path()) {
                Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
                Ok(Some(Manifest { cluster_id: Id(id), .. })) => {
                    if by_name.is_none_or(|it| it == id) {
                        by_manifest = Some(id);
                        break;
                    }
                    by_manifest.get_or_insert(id);
                }
                Ok(None) | Err(_) => {}
            }
        }
        let cluster_id = by_manifest.or(by_name).unwrap_or_default();
        Ok((!backups.is_empty()).then_some(Archive { cluster_id, ..archive }))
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
    pub fn used_archives(&self) -> Result<Vec<Archive>> {
        let used: Vec<_> = self.archives_by_time()?.into_iter().map(|(_, it)| it).collect();
        if used.is_empty() { Err(self.no_backup_error()) } else { Ok(used) }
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

    /// Reads the record that this restore token has been used. Returns `None` if there is none.
    pub fn used_token(&self, token: &str) -> Result<Option<UsedToken>> {
        self.objects.document(&token_path(token))
    }

    pub fn put_used_token(&self, token: &str, used: &UsedToken) -> Result<()> {
        self.objects.create_root()?;
        self.objects.put_document(&token_path(token), used)
    }

    /// The prefix one level above the location, or `None` if the location is a whole bucket.
    pub fn parent(&self) -> Option<Self> {
        self.location().split_last().map(|(parent, _)| Self { objects: self.objects.at(parent) })
    }

    /// The size of the object at the location itself; `None`: it is a prefix, or does not exist.
    pub fn object_bytes(&self) -> Result<Option<u64>> {
        if self.location().split_last().is_none() {
            return Ok(None);
        }
        match self.objects.size("") {
            Ok(0) => Ok(None),
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind == ErrorKind::Missing => Ok(None),
            // A policy that allows only `prefix/*` refuses the request for an object named
            // `prefix`. If the location has subdirectories, it is a prefix.
            Err(_) if self.objects.directories().is_ok_and(|it| !it.is_empty()) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Copies the object at the location itself, such as a snapshot of etcd, to the file `to`.
    /// `progress` is called with the bytes copied so far and the total size.
    pub fn download_object(
        &self,
        to: &Path,
        retry: &Retry<'_>,
        progress: &dyn Fn(u64, u64),
    ) -> Result<()> {
        let bytes = retry.run(|| self.objects.size(""))?;
        let failed = |error| Error::local("write", to, &error);
        let mut file = File::create(to).map_err(failed)?;
        let mut done = 0;
        while done < bytes {
            let end = bytes.min(done + PIECE_BYTES);
            let part = retry.run(|| self.objects.get_range("", done..end).wait())?;
            file.write_all(&part).map_err(failed)?;
            done = end;
            progress(done, bytes);
        }
        file.sync_all().map_err(failed)
    }
}

/// Whether `renamed` is only a copy: `others` includes a directory that is named after the same
/// cluster id and still has backups.
fn is_copy(renamed: &Archive, others: &[Archive]) -> Result<bool> {
    let has_name = |it: &&Archive| id_in_name(it.location()) == Some(renamed.cluster_id);
    let Some(original) = others.iter().find(has_name) else { return Ok(false) };
    Ok(!original.backups()?.is_empty())
}

fn token_path(token: &str) -> String {
    format!("{TOKENS}/{}.json", hex(&sha256(&[token.as_bytes()])))
}

fn id_in_name(directory: &Location) -> Option<u64> {
    let (_, name) = directory.split_last()?;
    cluster_id(&name)
}

fn cluster_id(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok().filter(|id| format!("{id:x}") == name)
}

/// How long requests are retried: two minutes, plus time for the last request to fail.
const OUTAGE_MAX: Duration = Duration::from_secs(150);
/// Replaces [`OUTAGE_MAX`] after that limit was reached once. An object store may fail permanently
/// for some objects, and a restore should not wait the full time for each of them.
const LATER_OUTAGE_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(2);

/// Waits out an outage of the object store, so that a restore keeps what it has downloaded.
pub struct Retry<'a> {
    /// `None` for a local directory, whose errors are not retried.
    clocks: Option<Arc<Clocks>>,
    notify: &'a dyn Fn(&str),
    /// When the current series of failures began.
    failing_since: Cell<Option<Instant>>,
    limit: Cell<Duration>,
}

impl<'a> Retry<'a> {
    /// `notify` gets a sentence for the operator before each pause.
    pub fn new(location: &Location, clocks: &Arc<Clocks>, notify: &'a dyn Fn(&str)) -> Self {
        let clocks = location.directory().is_none().then(|| Arc::clone(clocks));
        Self { clocks, notify, failing_since: Cell::new(None), limit: Cell::new(OUTAGE_MAX) }
    }

    /// Repeats `request` while the object store is unavailable. After an outage that was too long,
    /// each request gets one attempt, until the object store responds again. Later outages are
    /// limited to `LATER_OUTAGE_MAX`.
    pub fn run<T>(&self, mut request: impl FnMut() -> Result<T>) -> Result<T> {
        let Some(clocks) = &self.clocks else { return request() };
        loop {
            let message = match request() {
                Err(Error { kind: ErrorKind::Unavailable, message }) => message,
                answered => {
                    self.failing_since.set(None);
                    return answered;
                }
            };
            let since = self.failing_since.get().unwrap_or_else(|| clocks.monotonic());
            self.failing_since.set(Some(since));
            let Some(left) = self.limit.get().checked_sub(clocks.elapsed(since)) else {
                // `failing_since` stays set, so the next request is not retried.
                self.limit.set(LATER_OUTAGE_MAX);
                let waited = clocks.elapsed(since).as_secs();
                let message = format!("{message}; it was retried for {waited} s");
                return Err(Error::new(ErrorKind::Unavailable, message));
            };
            (self.notify)(&format!("{message}; retrying for another {} s", left.as_secs()));
            clocks.sleep(PAUSE);
        }
    }
}
