//! Requests to an object store, with timeouts and bounded retries.
//!
//! They run on threads of their own, so a caller needs no runtime, and its runtime is never busy
//! with signing or TLS. Names are relative to the location's prefix.

use std::fs::DirBuilder;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::timeout;

use super::location::{Location, Service};
use super::redact;
use crate::backup::error::{Error, ErrorKind, Result};
use crate::backup::format::documents;

/// For one attempt, with its body. `AWS_TIMEOUT` and its like replace it.
const REQUEST_TIMEOUT: &str = "60s";
/// A request is repeated this often, but not after this time.
const RETRIES: usize = 4;
const RETRY_WITHIN: Duration = Duration::from_secs(15);
/// Enough for the manifest of a store of 3 TB.
pub(super) const DOCUMENT_BYTES_MAX: u64 = 32 << 20;

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).max_blocking_threads(8).thread_name("object-store");
    builder.enable_all().build()
});

/// An object in a listing.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) bytes: u64,
    /// By the object store's clock.
    pub(super) modified_ms: i64,
}

#[derive(Clone)]
pub(super) struct Objects {
    store: Arc<dyn ObjectStore>,
    location: Location,
    /// The local directory of the repository. Without it nothing is listed or written.
    root: Option<PathBuf>,
    secrets: Arc<[String]>,
    runtime: &'static Runtime,
}

/// A request that is under way. Dropping it cancels the request.
pub(super) struct Pending<T> {
    task: JoinHandle<Result<T>>,
    runtime: &'static Runtime,
}

impl<T> Pending<T> {
    pub(super) fn wait(mut self) -> Result<T> {
        self.runtime.block_on(&mut self.task).map_err(cancelled)?
    }

    /// Calls `meanwhile` each second, and gives up if that fails.
    pub(super) fn wait_with(mut self, mut meanwhile: impl FnMut() -> Result<()>) -> Result<T> {
        loop {
            let slice = async { timeout(Duration::from_secs(1), &mut self.task).await };
            match self.runtime.block_on(slice) {
                Ok(ended) => return ended.map_err(cancelled)?,
                Err(_) => meanwhile()?,
            }
        }
    }
}

fn cancelled(_: JoinError) -> Error {
    Error::new(ErrorKind::Unavailable, "a request was cancelled")
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Gives a builder of `object_store` the variables with its prefix, as its `from_env` does.
macro_rules! build {
    ($builder:expr, $prefix:literal, $variables:expr) => {{
        let retry =
            RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_WITHIN, ..Default::default() };
        let mut builder = $builder.with_retry(retry);
        if let Ok(key) = "timeout".parse() {
            builder = builder.with_config(key, REQUEST_TIMEOUT);
        }
        for (name, value) in $variables.iter().filter(|(name, _)| name.starts_with($prefix)) {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        builder
    }};
}

fn connect(
    location: &Location,
    variables: &[(String, String)],
) -> object_store::Result<Arc<dyn ObjectStore>> {
    let bucket = &location.bucket;
    Ok(match location.service {
        Service::S3 => {
            let builder = build!(AmazonS3Builder::new(), "AWS_", variables);
            Arc::new(builder.with_bucket_name(bucket).build()?)
        }
        Service::Google => {
            let builder = build!(GoogleCloudStorageBuilder::new(), "GOOGLE_", variables);
            Arc::new(builder.with_bucket_name(bucket).build()?)
        }
        Service::Azure => {
            let builder = build!(MicrosoftAzureBuilder::new(), "AZURE_", variables);
            Arc::new(builder.with_container_name(bucket).build()?)
        }
        Service::Directory => Arc::new(LocalFileSystem::new().with_fsync(true)),
    })
}

/// Each request would fail, with an error that does not say why.
fn lacks_allow_http(variables: &[(String, String)]) -> bool {
    let is_plain = |(name, value): &(String, String)| {
        ["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"].contains(&name.as_str())
            && value.starts_with("http://")
    };
    variables.iter().any(is_plain) && !variables.iter().any(|(name, _)| name == "AWS_ALLOW_HTTP")
}

/// For its owner only: backups have all the store's data.
fn create_private(directory: &std::path::Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    let parent = directory.parent().unwrap_or(directory);
    let synced = created.and_then(|()| std::fs::File::open(parent)?.sync_all());
    synced.map_err(|error| Error::local("create", directory, &error))
}

impl Objects {
    /// Sends no request.
    pub(super) fn open(location: &Location, variables: &[(String, String)]) -> Result<Self> {
        if location.service == Service::S3 && lacks_allow_http(variables) {
            let reason = "the endpoint has no TLS: use https://, or set AWS_ALLOW_HTTP=true";
            return Err(Error::usage(format!("cannot use {location}: {reason}")));
        }
        let secrets = variables.iter().filter(|(name, value)| redact::is_secret(name, value));
        let secrets: Vec<_> = secrets.map(|(_, value)| value.clone()).collect();
        let store = connect(location, variables).map_err(|error| {
            Error::usage(format!("cannot use {location}: {}", redact::describe(&error, &secrets)))
        })?;
        Self::new(store, location.clone(), secrets)
    }

    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        location: Location,
        secrets: Vec<String>,
    ) -> Result<Self> {
        let runtime = RUNTIME.as_ref().map_err(|error| {
            Error::new(
                ErrorKind::Local,
                format!("cannot start the object store's threads: {error}"),
            )
        })?;
        Ok(Self { store, root: location.directory(), location, secrets: secrets.into(), runtime })
    }

    pub(super) fn location(&self) -> &Location {
        &self.location
    }

    /// The same store with another prefix.
    pub(super) fn at(&self, location: Location) -> Self {
        Self { root: location.directory(), location, ..self.clone() }
    }

    pub(super) fn below(&self, name: &str) -> Self {
        let location = Location { prefix: self.path(name), ..self.location.clone() };
        Self { location, ..self.clone() }
    }

    fn path(&self, name: &str) -> Path {
        let parts = name.split('/').filter(|part| !part.is_empty()).map(Into::into);
        self.location.prefix.parts().chain(parts).collect()
    }

    fn failed(&self, action: &str, name: &str, error: &object_store::Error) -> Error {
        let object = format!("{}/{name}", self.location);
        let object = object.trim_end_matches('/');
        let reason = redact::describe(error, &self.secrets);
        let kind = match error {
            object_store::Error::NotFound { .. } if action == "read" => {
                return Error::new(ErrorKind::Missing, format!("{object} does not exist"));
            }
            _ if reason.contains("No space left") => ErrorKind::NoSpace,
            _ => ErrorKind::Unavailable,
        };
        Error::new(kind, format!("cannot {action} {object}: {reason}"))
    }

    fn spawn<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Pending<T> {
        Pending { task: self.runtime.spawn(request), runtime: self.runtime }
    }

    /// `object_store` would list a missing directory as empty, and create it with the next write.
    pub(super) fn check_root(&self) -> Result<()> {
        let Some(root) = &self.root else { return Ok(()) };
        let what = match root.metadata() {
            Ok(about) if about.is_dir() => return Ok(()),
            Ok(_) => "is no directory: name the directory of the backups".to_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                "does not exist: check the path, and that its volume is mounted".to_owned()
            }
            Err(error) => format!("cannot be read: {error}"),
        };
        Err(Error::new(ErrorKind::Unavailable, format!("{} {what}", root.display())))
    }

    pub(super) fn create_root(&self) -> Result<()> {
        self.root.as_deref().filter(|root| !root.exists()).map_or(Ok(()), create_private)
    }

    /// Creates the local directory of the prefix, but never the root.
    pub(super) fn create_directory(&self) -> Result<()> {
        self.check_root()?;
        self.location.directory().as_deref().map_or(Ok(()), create_private)
    }

    /// The object appears whole or not at all.
    pub(super) fn put(&self, name: &str, parts: Vec<Bytes>) -> Pending<()> {
        let (this, name) = (self.clone(), name.to_owned());
        let checked = self.check_root();
        self.spawn(async move {
            checked?;
            let put = this.store.put(&this.path(&name), PutPayload::from_iter(parts)).await;
            put.map(drop).map_err(|error| this.failed("write", &name, &error))
        })
    }

    /// A larger object than `bytes_max` is not read.
    pub(super) fn get(&self, name: &str, bytes_max: u64) -> Pending<Bytes> {
        let (this, name) = (self.clone(), name.to_owned());
        self.spawn(async move {
            let failed = |error| this.failed("read", &name, &error);
            let object = this.store.get(&this.path(&name)).await.map_err(failed)?;
            if object.meta.size > bytes_max {
                return Err(Error::damaged(&name, format!("it has {} bytes", object.meta.size)));
            }
            object.bytes().await.map_err(failed)
        })
    }

    pub(super) fn get_range(&self, name: &str, range: Range<u64>) -> Pending<Bytes> {
        let (this, name) = (self.clone(), name.to_owned());
        self.spawn(async move {
            let bytes = this.store.get_range(&this.path(&name), range).await;
            bytes.map_err(|error| this.failed("read", &name, &error))
        })
    }

    pub(super) fn document<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        match self.get(name, DOCUMENT_BYTES_MAX).wait() {
            Ok(bytes) => documents::decode(name, &bytes).map(Some),
            Err(error) if error.kind == ErrorKind::Missing => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the stored size.
    pub(super) fn put_document(&self, name: &str, document: &impl Serialize) -> Result<u64> {
        let bytes = documents::encode(document);
        let size = bytes.len() as u64;
        self.put(name, vec![bytes.into()]).wait().map(|()| size)
    }

    pub(super) fn size(&self, name: &str) -> Result<u64> {
        let head = self.runtime.block_on(self.store.head(&self.path(name)));
        head.map(|meta| meta.size).map_err(|error| self.failed("read", name, &error))
    }

    /// What `keep` makes of each object below `directory` whose name sorts after `after`.
    pub(super) fn list<T>(
        &self,
        directory: &str,
        after: Option<&str>,
        mut keep: impl FnMut(Listed) -> Option<T>,
    ) -> Result<Vec<T>> {
        self.check_root()?;
        let prefix = self.path(directory);
        let listed = self.runtime.block_on(async {
            let mut objects = match after {
                Some(after) => self.store.list_with_offset(Some(&prefix), &self.path(after)),
                None => self.store.list(Some(&prefix)),
            };
            let mut kept = Vec::new();
            while let Some(meta) = objects.try_next().await? {
                let name = meta.location.as_ref().strip_prefix(self.location.prefix.as_ref());
                let name = name.unwrap_or_default().trim_start_matches('/').to_owned();
                let modified_ms = meta.last_modified.timestamp_millis();
                kept.extend(keep(Listed { name, bytes: meta.size, modified_ms }));
            }
            Ok(kept)
        });
        listed.map_err(|error| self.failed("list", directory, &error))
    }

    /// The names of the directories at the prefix.
    pub(super) fn directories(&self) -> Result<Vec<String>> {
        let listed = self.store.list_with_delimiter(Some(&self.location.prefix));
        let listed = self.runtime.block_on(listed).map_err(|it| self.failed("list", "", &it))?;
        Ok(listed.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    /// An object that is gone already is no error.
    pub(super) fn delete(&self, names: &[String]) -> Result<()> {
        let Some(first) = names.first() else { return Ok(()) };
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        self.runtime.block_on(async {
            let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
            while let Some(result) = deleted.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(self.failed("delete", first, &error)),
                }
            }
            Ok(())
        })
    }
}
