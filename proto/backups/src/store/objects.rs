//! Sends requests to an object store, with timeouts and bounded retries.
//!
//! The requests use a dedicated tokio runtime. A caller therefore needs no runtime, and its own
//! runtime is never busy with signing or TLS. Object names are relative to the location's prefix.
//!
//! The large objects are *pieces*, which are the parts of a backed-up file, and *segments* of the
//! log. The small ones are JSON *documents*.

use std::error::Error as _;
use std::fs::DirBuilder;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::timeout;

use super::connect::{Variables, connect, validate_variables};
use super::directory::{Listed, subdirectories, walk};
use super::listing::BadPage;
use super::location::{Location, Service};
use super::{identity, redact};
use crate::clock::Clocks;
use crate::error::{Error, ErrorKind, Result};
use crate::format::documents::{self, PIECE_BYTES};
use crate::format::names::VERSIONS;

/// When a proxy refuses a body as too large, the size limit is lowered, but never below this.
const BODY_BYTES_MIN: u64 = 64 << 10;
/// Enough for the manifest of a store of 3 TB.
pub(super) const DOCUMENT_BYTES_MAX: u64 = 32 << 20;

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).max_blocking_threads(8).thread_name("object-store");
    builder.enable_all().build()
});

/// The objects below one prefix of a bucket or of a local directory. Clones share the connection.
#[derive(Clone)]
pub(super) struct Objects {
    client: Arc<Client>,
    location: Location,
    /// The repository's local directory, or `None` for a bucket. If the directory is missing,
    /// listings and writes fail.
    root: Option<PathBuf>,
}

/// The connection to an object store, and what its responses have shown.
struct Client {
    store: Arc<dyn ObjectStore>,
    /// For S3, a second client that sends a checksum with each upload. A bucket with Object Lock
    /// requires the checksum, but some compatible stores refuse it.
    with_checksums: Option<Arc<dyn ObjectStore>>,
    /// Set once an upload has failed without a checksum and succeeded with one.
    requires_checksums: AtomicBool,
    body_bytes_max: AtomicU64,
    /// A counter that makes the names of lock objects unique.
    serial: AtomicU64,
    /// This host's clocks, and an estimate of the object store's clock.
    clocks: Arc<Clocks>,
    /// The credentials, which must be removed from error messages.
    secrets: Vec<String>,
    /// `None`: the store is in memory, and responds at once.
    runtime: Option<&'static Runtime>,
}

/// What a write does if the bucket refuses to overwrite an existing object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnRefusedOverwrite {
    Fail,
    AcceptSameContent,
}

/// A request that is under way. Dropping it cancels the request.
pub(super) enum Pending<T> {
    Running(Task<T>, &'static Runtime),
    Ended(Result<T>),
}

pub(super) struct Task<T>(JoinHandle<Result<T>>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<T> Pending<T> {
    pub(super) fn wait(self) -> Result<T> {
        self.wait_with(|| Ok(()))
    }

    /// Calls `meanwhile` each second, and gives up if that fails.
    pub(super) fn wait_with(self, mut meanwhile: impl FnMut() -> Result<()>) -> Result<T> {
        let (mut task, runtime) = match self {
            Self::Running(task, runtime) => (task, runtime),
            Self::Ended(result) => return result,
        };
        loop {
            let slice = async { timeout(Duration::from_secs(1), &mut task.0).await };
            match runtime.block_on(slice) {
                Ok(ended) => return ended.map_err(task_failed_error)?,
                Err(_) => meanwhile()?,
            }
        }
    }
}

/// Builds the error for a request whose task has panicked or was cancelled.
fn task_failed_error(_: JoinError) -> Error {
    let message = "a request to the object store could not be made: check the endpoint, the \
        region and the credentials for unusual characters";
    Error::new(ErrorKind::Refused, message)
}

/// Whether a request has failed for a wrong certificate, scheme or region. Waiting does not help.
fn is_misconfigured(reason: &str) -> bool {
    let signs = ["invalid peer certificate", "InvalidContentType", "redirect without LOCATION"];
    signs.iter().any(|it| reason.contains(it))
}

/// The remedy to append to the message of a failed request, or an empty text if none is known.
/// `is_about_credentials` means that the preceding request for credentials has failed.
fn remedy_suffix(
    error: &object_store::Error,
    reason: &str,
    is_about_credentials: bool,
) -> &'static str {
    match redact::status(error) {
        Some(413) => "; a proxy limits the size of requests: raise its limit to 16 MiB",
        _ if reason.contains("InvalidContentType") && !is_about_credentials => {
            "; the endpoint has no TLS: write it with http://, and set AWS_ALLOW_HTTP=true"
        }
        _ if reason.contains("UnknownIssuer") || reason.contains("CaUsedAsEndEntity") => {
            "; set SSL_CERT_FILE to a file with the server's CA, or with its own certificate if \
             that has a subjectAltName"
        }
        _ if is_about_credentials => {
            "; check the identity of this pod or machine, or set the variables with credentials"
        }
        _ => "",
    }
}

/// Creates a directory that only its owner can access, because backups contain all the data.
fn create_private(directory: &std::path::Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    let parent = directory.parent().unwrap_or(directory);
    let synced = created.and_then(|()| std::fs::File::open(parent)?.sync_all());
    synced.map_err(|error| Error::local("create", directory, &error))
}

impl Client {
    fn new(store: Arc<dyn ObjectStore>, clocks: Arc<Clocks>) -> Self {
        Self {
            store,
            with_checksums: None,
            requires_checksums: AtomicBool::new(false),
            body_bytes_max: AtomicU64::new(PIECE_BYTES),
            serial: AtomicU64::new(0),
            clocks,
            secrets: Vec::new(),
            runtime: None,
        }
    }

    /// Limits later bodies to the next power of 2 below a body that was refused as too large.
    fn lower_body_limit(&self, refused_bytes: u64) {
        let power_below = (refused_bytes.next_power_of_two() / 2).max(BODY_BYTES_MIN);
        // Headers make a body slightly larger than the limit that it was built for. A body that is
        // only slightly above `power_below` may have been built for that very limit, so the same
        // limit would fail again.
        let is_barely_above = refused_bytes < power_below + power_below / 8;
        let limit = if is_barely_above { power_below / 2 } else { power_below };
        self.body_bytes_max.fetch_min(limit.max(BODY_BYTES_MIN), Relaxed);
    }

    async fn read(&self, path: &Path) -> object_store::Result<Bytes> {
        self.store.get(path).await?.bytes().await
    }

    /// Uploads without a checksum, and repeats the upload with one if S3 responds with 400.
    async fn put(&self, path: &Path, payload: PutPayload) -> object_store::Result<()> {
        let Some(with_checksums) = &self.with_checksums else {
            return self.store.put(path, payload).await.map(drop);
        };
        if !self.requires_checksums.load(Relaxed) {
            match self.store.put(path, payload.clone()).await {
                Err(error) if redact::status(&error) == Some(400) => {}
                put => return put.map(drop),
            }
        }
        with_checksums.put(path, payload).await?;
        self.requires_checksums.store(true, Relaxed);
        Ok(())
    }
}

impl Objects {
    /// Builds the clients. No request is sent.
    pub(super) fn open(location: &Location, variables: Variables) -> Result<Self> {
        let unusable = |reason: String| Error::usage(format!("cannot use {location}: {reason}"));
        let variables = validate_variables(location, variables).map_err(unusable)?;
        let secrets = variables.iter().filter(|(name, value)| redact::is_secret(name, value));
        let secrets: Vec<_> = secrets.map(|(_, value)| value.clone()).collect();
        let clocks = Arc::new(Clocks::default());
        let connect = |sends_checksums| {
            let store = connect(location, &variables, &clocks, sends_checksums);
            store.map_err(|error| unusable(redact::describe(&error, &secrets)))
        };
        let store = connect(false)?;
        let with_checksums =
            (location.service == Service::S3).then(|| connect(true)).transpose()?;
        let runtime = RUNTIME.as_ref().map_err(|error| {
            let message = format!("cannot start the object store's threads: {error}");
            Error::new(ErrorKind::Local, message)
        })?;
        let runtime = Some(runtime);
        let client = Client { with_checksums, secrets, runtime, ..Client::new(store, clocks) };
        Ok(Self {
            client: Arc::new(client),
            root: location.directory(),
            location: location.clone(),
        })
    }

    /// For a store whose futures are ready at once. Its requests run on the caller's thread.
    pub(super) fn in_memory(
        store: Arc<dyn ObjectStore>,
        location: Location,
        clocks: Arc<Clocks>,
    ) -> Self {
        Self { client: Arc::new(Client::new(store, clocks)), root: None, location }
    }

    pub(super) fn clocks(&self) -> &Arc<Clocks> {
        &self.client.clocks
    }

    /// Samples the clock of a local directory's file system, which may be on another host, by
    /// touching the directory and reading its modification time. A bucket needs no such call,
    /// because its responses contain a `Date` header.
    pub(super) fn read_clock(&self) {
        let Some(root) = &self.root else { return };
        let sent = self.clocks().monotonic();
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let times = Timestamps { last_access: now, last_modification: now };
        if rustix::fs::utimensat(CWD, root, &times, AtFlags::empty()).is_ok()
            && let Ok(about) = root.metadata()
        {
            self.clocks().note_store(sent, about.mtime().saturating_mul(1000));
        }
    }

    /// The size to which pieces and segments are limited. It falls when a proxy refuses a body.
    pub(super) fn body_bytes_max(&self) -> u64 {
        self.client.body_bytes_max.load(Relaxed)
    }

    /// Returns a different number at each call.
    pub(super) fn next_serial(&self) -> u64 {
        self.client.serial.fetch_add(1, Relaxed)
    }

    pub(super) fn location(&self) -> &Location {
        &self.location
    }

    /// The same store with another prefix, which also becomes the root.
    pub(super) fn at(&self, location: Location) -> Self {
        Self { root: location.directory(), location, ..self.clone() }
    }

    /// The same store and root, with `name` appended to the prefix.
    pub(super) fn below(&self, name: &str) -> Self {
        let location = Location { prefix: self.path(name), ..self.location.clone() };
        Self { location, ..self.clone() }
    }

    fn path(&self, name: &str) -> Path {
        let parts = name.split('/').filter(|part| !part.is_empty()).map(Into::into);
        self.location.prefix.parts().chain(parts).collect()
    }

    /// Converts the library's error into an error without secrets, with a remedy if one is known.
    /// `action` is the verb for the message. Only for `"read"` does an absent object give
    /// [`ErrorKind::Missing`].
    fn request_error(&self, action: &str, name: &str, error: &object_store::Error) -> Error {
        let object = format!("{}/{name}", self.location);
        let object = object.trim_end_matches('/');
        let mut causes = std::iter::successors(error.source(), |it| (*it).source());
        if let Some(bad) = causes.find_map(|it| it.downcast_ref::<BadPage>()) {
            return Error::new(ErrorKind::BadListing, format!("cannot {action} {object}: {bad}"));
        }

        let credentials_error = identity::failure(error);
        let reason = redact::describe(credentials_error.unwrap_or(error), &self.client.secrets);
        let kind = match error {
            object_store::Error::NotFound { .. } if action == "read" => {
                return Error::new(ErrorKind::Missing, format!("{object} does not exist"));
            }
            _ if reason.contains("No space left") => ErrorKind::NoSpace,
            _ if redact::is_refusal(error) || is_misconfigured(&reason) => ErrorKind::Refused,
            _ => ErrorKind::Unavailable,
        };
        let remedy = remedy_suffix(error, &reason, credentials_error.is_some());
        let context = if credentials_error.is_some() {
            "the request for credentials has failed: "
        } else {
            ""
        };
        Error::new(kind, format!("cannot {action} {object}: {context}{reason}{remedy}"))
    }

    fn listing_error(&self, directory: &str, error: &std::io::Error) -> Error {
        let url = format!("{}/{directory}", self.location);
        Error::new(
            ErrorKind::Unavailable,
            format!("cannot list {}: {error}", url.trim_end_matches('/')),
        )
    }

    fn spawn<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        match self.client.runtime {
            Some(runtime) => Pending::Running(Task(runtime.spawn(request)), runtime),
            None => Pending::Ended(self.block_on(request)),
        }
    }

    fn block_on<T>(&self, request: impl Future<Output = T>) -> T {
        match self.client.runtime {
            Some(runtime) => runtime.block_on(request),
            None => request.now_or_never().expect("a store in memory responds at once"),
        }
    }

    /// Fails if the repository's local directory is missing. `object_store` would list it as empty,
    /// and create it with the next write.
    pub(super) fn check_root(&self) -> Result<()> {
        let Some(root) = &self.root else { return Ok(()) };
        let what = match root.metadata() {
            Ok(about) if about.is_dir() => return Ok(()),
            Ok(_) => "is not a directory: name the directory of the backups".to_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                "does not exist: check the path, and that its volume is mounted".to_owned()
            }
            Err(error) => format!("cannot be read: {error}"),
        };
        Err(Error::new(ErrorKind::Unavailable, format!("{} {what}", root.display())))
    }

    pub(super) fn create_root(&self) -> Result<()> {
        match &self.root {
            Some(root) if !root.exists() => create_private(root),
            _ => Ok(()),
        }
    }

    /// Creates the local directory of the prefix, but never the root.
    pub(super) fn create_directory(&self) -> Result<()> {
        self.check_root()?;
        match self.location.directory() {
            Some(directory) => create_private(&directory),
            None => Ok(()),
        }
    }

    /// The object appears whole or not at all.
    pub(super) fn put(&self, name: &str, parts: Vec<Bytes>) -> Pending<()> {
        self.write(name, parts, OnRefusedOverwrite::Fail)
    }

    /// Writes an object whose name determines its content. If the bucket refuses to overwrite the
    /// object but already has the same bytes, this succeeds: the response to an earlier attempt may
    /// have been lost. If it has other bytes, the error is [`ErrorKind::Damaged`]. That includes
    /// another encryption of the same data, which only the private key could tell from damage.
    pub(super) fn put_immutable(&self, name: &str, parts: Vec<Bytes>) -> Pending<()> {
        self.write(name, parts, OnRefusedOverwrite::AcceptSameContent)
    }

    fn write(&self, name: &str, parts: Vec<Bytes>, on_refused: OnRefusedOverwrite) -> Pending<()> {
        let this = self.clone();
        let name = name.to_owned();
        let root_check = self.check_root();
        self.spawn(async move {
            root_check?;
            let path = this.path(&name);
            let payload = PutPayload::from_iter(parts);
            let bytes = payload.content_length() as u64;
            let Err(error) = this.client.put(&path, payload.clone()).await else { return Ok(()) };
            let status = redact::status(&error);
            if status == Some(413) {
                this.client.lower_body_limit(bytes);
            }
            let may_be_refused_overwrite = matches!(status, Some(403 | 409 | 412));
            // If the stored object cannot be read, the error of the write is reported.
            if may_be_refused_overwrite
                && on_refused == OnRefusedOverwrite::AcceptSameContent
                && let Ok(stored) = this.client.read(&path).await
            {
                if stored == Bytes::from(payload) {
                    return Ok(());
                }
                let why = "the bucket does not allow replacing it: set a new prefix";
                return Err(Error::damaged(&name, why));
            }
            Err(this.request_error("write", &name, &error))
        })
    }

    /// Reads an object. An object larger than `bytes_max` is reported as damaged, and is not read.
    pub(super) fn get(&self, name: &str, bytes_max: u64) -> Pending<Bytes> {
        let this = self.clone();
        let name = name.to_owned();
        self.spawn(async move {
            let failed = |error| this.request_error("read", &name, &error);
            let object = this.client.store.get(&this.path(&name)).await.map_err(failed)?;
            if object.meta.size > bytes_max {
                return Err(Error::damaged(&name, format!("it has {} bytes", object.meta.size)));
            }
            object.bytes().await.map_err(failed)
        })
    }

    pub(super) fn get_range(&self, name: &str, range: Range<u64>) -> Pending<Bytes> {
        let this = self.clone();
        let name = name.to_owned();
        self.spawn(async move {
            let bytes = this.client.store.get_range(&this.path(&name), range).await;
            bytes.map_err(|error| this.request_error("read", &name, &error))
        })
    }

    /// Reads a JSON document. Returns `None` if it does not exist.
    pub(super) fn document<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        match self.get(name, DOCUMENT_BYTES_MAX).wait() {
            Ok(bytes) => documents::decode(name, &bytes).map(Some),
            Err(error) if error.kind == ErrorKind::Missing => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn put_document(&self, name: &str, document: &impl Serialize) -> Result<()> {
        self.put(name, vec![documents::encode(document).into()]).wait()
    }

    /// Overwrites a document, or deletes it if `document` is `None`. If the bucket refuses that,
    /// this and all later changes are stored as numbered versions. An empty version means that the
    /// document is deleted.
    pub(super) fn replace(&self, name: &str, document: Option<&impl Serialize>) -> Result<()> {
        let parts = || match document {
            Some(document) => vec![Bytes::from(documents::encode(document))],
            None => Vec::new(),
        };
        let put_version =
            |number: u64| self.put(&format!("{VERSIONS}/{name}/{number:020}"), parts());
        if let Some((last, _)) = self.last_version(name)? {
            return put_version(last.saturating_add(1)).wait();
        }
        let replaced = match document {
            Some(_) => self.put(name, parts()).wait(),
            None => self.delete(&[name.to_owned()]),
        };
        match replaced {
            // A bucket that refuses to change an existing object may still accept a new one. If it
            // refuses the version too, the first error is reported.
            Err(error) if error.kind == ErrorKind::Refused && self.size(name).is_ok() => {
                put_version(1).wait().map_err(|_| error)
            }
            replaced => replaced,
        }
    }

    /// The document that [`Self::replace`] has stored last.
    pub(super) fn read_replaceable<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        match self.last_version(name)? {
            // An empty version records a deletion.
            Some((_, Listed { bytes: 0, .. })) => Ok(None),
            Some((_, version)) => self.document(&version.name),
            None => self.document(name),
        }
    }

    /// The version of a document that has the highest number, and that number.
    fn last_version(&self, name: &str) -> Result<Option<(u64, Listed)>> {
        let numbered = |it: Listed| Some((it.name.rsplit('/').next()?.parse().ok()?, it));
        let versions = self.list(&format!("{VERSIONS}/{name}"), None, numbered)?;
        Ok(versions.into_iter().max_by_key(|(number, _)| *number))
    }

    pub(super) fn size(&self, name: &str) -> Result<u64> {
        let head = self.block_on(self.client.store.head(&self.path(name)));
        head.map(|meta| meta.size).map_err(|error| self.request_error("read", name, &error))
    }

    /// Calls `keep` for each object below `directory` whose name sorts after `after`, and collects
    /// the results that are `Some`.
    pub(super) fn list<T>(
        &self,
        directory: &str,
        after: Option<&str>,
        mut keep: impl FnMut(Listed) -> Option<T>,
    ) -> Result<Vec<T>> {
        let mut kept = Vec::new();
        self.visit(directory, after, |object| {
            if let Some(value) = keep(object) {
                kept.push(value);
            }
            Ok(())
        })?;
        Ok(kept)
    }

    /// Calls `visit` for each object below `directory` whose name sorts after `after`, and stops at
    /// the first error. The callback may send requests itself.
    pub(super) fn visit(
        &self,
        directory: &str,
        after: Option<&str>,
        mut visit: impl FnMut(Listed) -> Result<()>,
    ) -> Result<()> {
        self.check_root()?;
        if let Some(prefix_directory) = self.location.directory() {
            // `walk` returns I/O errors, so the callback's error is wrapped in one, and recovered
            // by the downcast. Any other error comes from the file system.
            let visit = &mut |object| visit(object).map_err(std::io::Error::other);
            let walked = walk(&prefix_directory, directory, after.unwrap_or_default(), visit);
            return walked.map_err(|error| {
                error.downcast().unwrap_or_else(|error| self.listing_error(directory, &error))
            });
        }
        let prefix = self.path(directory);
        let mut objects = match after {
            Some(after) => self.client.store.list_with_offset(Some(&prefix), &self.path(after)),
            None => self.client.store.list(Some(&prefix)),
        };
        while let Some(meta) = self.block_on(objects.next()) {
            let meta = meta.map_err(|error| self.request_error("list", directory, &error))?;
            let name = meta.location.as_ref().strip_prefix(self.location.prefix.as_ref());
            let name = name.unwrap_or_default().trim_start_matches('/').to_owned();
            let modified_ms = meta.last_modified.timestamp_millis();
            visit(Listed { name, bytes: meta.size, modified_ms })?;
        }
        Ok(())
    }

    /// The names of the directories at the prefix.
    pub(super) fn directories(&self) -> Result<Vec<String>> {
        if let Some(prefix_directory) = self.location.directory() {
            return subdirectories(&prefix_directory)
                .map_err(|error| self.listing_error("", &error));
        }
        let listed = self.client.store.list_with_delimiter(Some(&self.location.prefix));
        let listed = self.block_on(listed).map_err(|it| self.request_error("list", "", &it))?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    /// Deletes the objects, and returns the first error. A missing object is not an error. If the
    /// object store refuses to delete one object, the others are still deleted; any other failure
    /// stops the deletion.
    pub(super) fn delete(&self, names: &[String]) -> Result<()> {
        let Some(first) = names.first() else { return Ok(()) };
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        self.block_on(async {
            let mut deleted = self.client.store.delete_stream(stream::iter(paths).boxed());
            let mut outcome = Ok(());
            while let Some(result) = deleted.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => {
                        if outcome.is_ok() {
                            // The message names the first object, whichever one has failed.
                            outcome = Err(self.request_error("delete", first, &error));
                        }
                        if !redact::is_refusal(&error) {
                            break;
                        }
                    }
                }
            }
            outcome
        })
    }
}
