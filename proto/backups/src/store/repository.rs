//! The place in an object store where backups are kept.
//!
//! A [`Repository`] is a prefix that contains one directory, an [`Archive`], for each cluster id.
//! An operator may also give the location of one archive, or append the id of a *timeline* (one
//! history of that cluster) to it. `search.rs` finds the archives at a location.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fmt, thread};

use object_store::ObjectStore;

use super::archive::Archive;
use super::location::Location;
use super::objects::Objects;
use super::retry::Retry;
use crate::clock::Clocks;
use crate::error::{Error, ErrorKind, Result};
use crate::format::digest::{hex, sha256};
use crate::format::documents::{PIECE_BYTES, UsedToken};
use crate::format::names::TOKENS;

/// The relative name of the object that is stored at the location itself.
const OBJECT_AT_LOCATION: &str = "";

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

    /// Runs `requests` on a new thread, and waits at most `limit` for the result, so that an
    /// unreachable object store does not delay the caller. After a timeout, the requests continue
    /// on that thread until they time out themselves.
    pub fn run_with_timeout<T: Send + 'static>(
        &self,
        limit: Duration,
        requests: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let this = self.clone();
        let (sender, answer) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("object-store-ask".into());
        let started = thread.spawn(move || drop(sender.send(requests(&this))));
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

    /// The prefix that contains the directory of a cluster.
    pub fn around(archive: &Archive) -> Option<Self> {
        Self { objects: archive.objects.clone() }.parent()
    }

    /// Reads the record that a restore has used this value of METASTORE_RESTORE_TOKEN. Returns
    /// `None` if there is no such record.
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

    /// The size of the object at the location itself. Returns `None` if the location is a prefix,
    /// or if the object is empty or does not exist.
    pub fn object_bytes(&self) -> Result<Option<u64>> {
        if self.location().split_last().is_none() {
            return Ok(None);
        }
        match self.objects.size(OBJECT_AT_LOCATION) {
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
        let bytes = retry.run(|| self.objects.size(OBJECT_AT_LOCATION))?;
        let failed = |error| Error::local("write", to, &error);
        let mut file = File::create(to).map_err(failed)?;
        let mut done = 0;
        while done < bytes {
            let end = bytes.min(done + PIECE_BYTES);
            let part =
                retry.run(|| self.objects.get_range(OBJECT_AT_LOCATION, done..end).wait())?;
            file.write_all(&part).map_err(failed)?;
            done = end;
            progress(done, bytes);
        }
        file.sync_all().map_err(failed)
    }
}

fn token_path(token: &str) -> String {
    format!("{TOKENS}/{}.json", hex(&sha256(&[token.as_bytes()])))
}
