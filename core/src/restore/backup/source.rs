//! Opens the object store that contains the backups, and converts its errors into faults.

use std::path::{Path, PathBuf};

use metastore_backups::{Error, ErrorKind, Identities, Location, Repository, Retry};
use metastore_domain::{Fault, FaultKind};
use metastore_messages::words::shell_quoted;

use crate::disk::volume::check_space;
use crate::restore::progress::{Progress, Stage};

#[derive(Debug, Clone)]
pub struct BackupSource {
    /// A URL or a directory: the prefix of the backups, with or without a cluster id.
    pub location: String,
    /// The file with the private keys for encrypted backups.
    pub identity_file: Option<PathBuf>,
}

/// A template for the command with which an operator restores a specific revision. Messages use it
/// to suggest what to run.
#[derive(Debug, Clone)]
pub enum Command {
    /// `metastore-core BEFORE SOURCE --to-revision R REST`
    Line { before: Vec<String>, rest: Vec<String> },
    /// Values for the Helm chart.
    Chart,
}

impl Command {
    /// Returns the command line, or the chart values, that restore `revision` from `source`.
    pub fn of(&self, source: &str, revision: i64) -> String {
        let Self::Line { before, rest } = self else {
            return format!("restore.from={source},restore.to={revision}");
        };
        let own = [source, "--to-revision", &revision.to_string()].map(str::to_owned);
        command_line(before.iter().chain(&own).chain(rest))
    }
}

/// `metastore-core` with these arguments, as a line for a shell.
pub fn command_line<'w>(arguments: impl Iterator<Item = &'w String>) -> String {
    let words: Vec<_> = arguments.map(|word| shell_quoted(word)).collect();
    format!("metastore-core {}", words.join(" "))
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

impl BackupSource {
    pub(super) fn open(&self) -> Result<(Repository, Identities), Fault> {
        let identities = self.identity_file.as_deref().map(Identities::read).transpose();
        Ok((open(&self.location)?, identities.map_err(fault)?.unwrap_or_default()))
    }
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
