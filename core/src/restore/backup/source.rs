//! Opens the object store that contains the backups, and converts its errors into faults.

use std::path::{Path, PathBuf};

use metastore_backups::{Error, ErrorKind, Identities, Location, Repository, Retry};
use metastore_domain::{Fault, FaultKind};

use crate::disk::volume::check_space;
use crate::restore::progress::{Progress, Stage};

#[derive(Debug, Clone)]
pub struct BackupSource {
    /// A URL or a directory: the prefix of the backups, with or without a cluster id.
    pub location: String,
    /// The file with the private keys for encrypted backups.
    pub identity_file: Option<PathBuf>,
}

impl BackupSource {
    /// Opens the object store, and reads the private keys if there is a file with them.
    pub(super) fn open(&self) -> Result<(Repository, Identities), Fault> {
        let read_identities = self.identity_file.as_deref().map(Identities::read).transpose();
        // If both fail, the error of the location is reported.
        let repository = open(&self.location)?;
        let identities = read_identities.map_err(fault)?.unwrap_or_default();
        Ok((repository, identities))
    }
}

/// Runs `requests` with a [`Retry`] that waits during an outage of the object store, and that
/// reports the wait through `progress`.
pub(super) fn retrying<T>(
    repository: &Repository,
    progress: &dyn Fn(Progress),
    requests: impl FnOnce(&Retry<'_>) -> T,
) -> T {
    let notify = |why: &str| progress(Stage::Waiting(why.to_owned()).into());
    requests(&Retry::new(repository.location(), repository.clocks(), &notify))
}

fn open(location: &str) -> Result<Repository, Fault> {
    Location::parse(location).and_then(|location| Repository::open(&location)).map_err(fault)
}

/// Whether `url` names a single object, such as a snapshot file, rather than a prefix.
pub fn is_object(url: &str, progress: &dyn Fn(Progress)) -> Result<bool, Fault> {
    let repository = open(url)?;
    let bytes = retrying(&repository, progress, |retry| retry.run(|| repository.object_bytes()));
    Ok(bytes.map_err(fault)?.is_some())
}

/// Whether `location`, a local path that does not exist, names a timeline (one history of backups)
/// of a cluster whose directory does exist.
pub fn is_timeline(location: &str) -> bool {
    // `check_root` accepts a missing directory only if the path ends with the id of a timeline, and
    // the cluster's directory exists.
    open(location).is_ok_and(|repository| repository.check_root().is_ok())
}

/// Returns the highest revision stored by the cluster whose backups are at `location`, or by any
/// cluster whose backups are beside them.
pub fn highest_revision(location: &str, progress: &dyn Fn(Progress)) -> Result<i64, Fault> {
    let repository = open(location)?;
    retrying(&repository, progress, |retry| retry.run(|| repository.highest_revision()))
        .map_err(fault)
}

/// Copies the object at `url` to the file `to`.
pub fn download(url: &str, to: &Path, progress: &dyn Fn(Progress)) -> Result<(), Fault> {
    let repository = open(url)?;
    let downloaded = |done, total| progress(Progress { stage: Stage::Downloading, done, total });
    retrying(&repository, progress, |retry| {
        let bytes = retry.run(|| repository.object_bytes()).map_err(fault)?;
        check_space(to.parent().unwrap_or(to), bytes.unwrap_or_default())?;
        repository.download_object(to, retry, &downloaded).map_err(fault)
    })
}

/// Converts an error of the object store into a fault, whose kind determines the exit code.
pub fn fault(error: Error) -> Fault {
    let kind = match error.kind {
        ErrorKind::Usage | ErrorKind::Ambiguous => FaultKind::Setting,
        ErrorKind::Unavailable | ErrorKind::Refused | ErrorKind::BadListing => {
            FaultKind::Unavailable
        }
        ErrorKind::Encrypted => FaultKind::Encrypted,
        ErrorKind::NoBackup => FaultKind::NoBackup,
        ErrorKind::Missing | ErrorKind::Damaged => FaultKind::Corrupt,
        ErrorKind::NoSpace => FaultKind::Full,
        ErrorKind::Local => FaultKind::Unusable,
    };
    Fault::new(kind, error.message)
}
