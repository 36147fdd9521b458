//! An object store in memory. Its requests take time, fail, and lose their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use metastore_backups::{Clocks, Location, Repository};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use rand::RngExt;

use crate::checks::an_expired_segment;
use crate::run::meanwhile;
use crate::world::{Clock, World, with};

#[derive(Default)]
pub(crate) struct Bucket {
    /// With the time at which each was written.
    pub objects: BTreeMap<String, (Bytes, i64)>,
    pub down_until_ms: i64,
    /// How far its clock is ahead.
    pub skew_ms: i64,
}

/// The connection of a process to a path in the bucket. Its host is a pod, or else the operator's.
pub(crate) fn connect(process: usize, pod: Option<usize>, path: &str) -> Repository {
    open(process, pod, path, if pod.is_some() { i64::MAX } else { 0 })
}

/// A restore meets the same outages and failures as the pods, for two minutes.
pub(crate) fn connect_restore(process: usize, path: &str) -> Repository {
    open(process, None, path, with(|world| world.now_ms) + 120_000)
}

fn open(process: usize, pod: Option<usize>, path: &str, faulty_until_ms: i64) -> Repository {
    let clocks = Arc::new(Clocks::new(Clock(pod)));
    let client = Client { process, faulty_until_ms, clocks: Arc::clone(&clocks) };
    let location = Location::parse(&format!("s3://bucket/{path}")).unwrap();
    Repository::in_memory(location, Arc::new(client), clocks)
}

#[derive(Clone, Debug)]
struct Client {
    process: usize,
    faulty_until_ms: i64,
    clocks: Arc<Clocks>,
}

impl std::fmt::Display for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "process {}", self.process)
    }
}

fn refusal(status: &str) -> Error {
    Error::Generic { store: "bucket", source: format!("status code: {status}").into() }
}

impl Client {
    fn request<T>(&self, effect: impl FnOnce(&mut World) -> Result<T>) -> Result<T> {
        let sent = self.clocks.monotonic();
        let fails = |world: &mut World| {
            let is_flaky = world.now_ms < self.faulty_until_ms
                && !world.is_calm
                && world.has("failing request");
            is_flaky && world.one_in(40) && {
                world.count("failing request", self.process);
                true
            }
        };
        let delay_ms = with(|world| {
            let is_slow = !world.is_calm && world.has("slow request") && world.one_in(30);
            is_slow
                .then(|| world.rng.random_range(100..20_000))
                .inspect(|it| world.count("slow request", it))
        });
        match delay_ms {
            Some(delay_ms) => meanwhile(delay_ms),
            None if with(|world| world.one_in(12)) => meanwhile(5),
            None => {}
        }
        let (result, store_ms) = with(|world| {
            let is_down = world.now_ms < world.bucket.down_until_ms.min(self.faulty_until_ms);
            if is_down || !world.processes[self.process] || fails(world) {
                return Err(refusal("503"));
            }
            let result = effect(world);
            if fails(world) {
                Err(refusal("503"))
            } else {
                Ok((result, world.shown_ms() + world.bucket.skew_ms))
            }
        })?;
        self.clocks.note_store(sent, store_ms);
        result
    }

    fn listed(&self, prefix: Option<&Path>, after: &str) -> Result<Vec<ObjectMeta>> {
        let prefix = format!("{}/", prefix.unwrap());
        self.request(|world| {
            let from = world.bucket.objects.range(prefix.as_str().max(after).to_owned()..);
            let below = from.take_while(|(name, _)| name.starts_with(&prefix));
            Ok(below.filter(|(name, _)| *name != after).map(|(name, it)| about(name, it)).collect())
        })
    }
}

fn about(name: &str, (bytes, unix_ms): &(Bytes, i64)) -> ObjectMeta {
    let last_modified = (UNIX_EPOCH + Duration::from_secs(*unix_ms as u64 / 1000)).into();
    let location = Path::parse(name).unwrap();
    let size = bytes.len() as u64;
    ObjectMeta { location, last_modified, size, e_tag: None, version: None }
}

fn streamed<T: Send + 'static>(all: Result<Vec<T>>) -> BoxStream<'static, Result<T>> {
    stream::iter([all.map(|all| stream::iter(all).map(Ok))]).try_flatten().boxed()
}

#[tonic::async_trait]
impl ObjectStore for Client {
    async fn put_opts(&self, path: &Path, payload: PutPayload, _: PutOptions) -> Result<PutResult> {
        self.request(|world| {
            if world.has("immutable bucket") && world.bucket.objects.contains_key(path.as_ref()) {
                world.count("immutable bucket", path);
                return Err(refusal("403"));
            }
            world.trace(format_args!("{self} puts {path}"));
            let written_ms = world.shown_ms() + world.bucket.skew_ms;
            world.bucket.objects.insert(path.to_string(), (payload.into(), written_ms));
            Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
        })
    }

    async fn get_opts(&self, path: &Path, _: GetOptions) -> Result<GetResult> {
        let missing =
            || Error::NotFound { path: path.to_string(), source: "no such object".into() };
        let found = self.request(|world| {
            world.bucket.objects.get(path.as_ref()).cloned().ok_or_else(missing)
        })?;
        Ok(GetResult {
            meta: about(path.as_ref(), &found),
            range: 0..found.0.len() as u64,
            payload: GetResultPayload::Stream(streamed(Ok(vec![found.0]))),
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let client = self.clone();
        let delete = move |path: Result<Path>| {
            client.request(|world| {
                let path = path?;
                if world.has("immutable bucket") {
                    return Err(refusal("403"));
                }
                world.trace(format_args!("{client} deletes {path}"));
                if world.bucket.objects.remove(path.as_ref()).is_some()
                    && path.as_ref().contains("/log/")
                {
                    an_expired_segment(world, path.as_ref());
                }
                Ok(path)
            })
        };
        paths.map(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        streamed(self.listed(prefix, ""))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        after: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        streamed(self.listed(prefix, after.as_ref()))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let depth = prefix.unwrap().parts().count();
        let folder = |it: ObjectMeta| it.location.parts().take(depth + 1).collect::<Path>();
        let folders: BTreeSet<_> = self.listed(prefix, "")?.into_iter().map(folder).collect();
        let common_prefixes = Vec::from_iter(folders);
        let extensions = Default::default();
        Ok(ListResult { common_prefixes, objects: Vec::new(), extensions })
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("backups use no multipart uploads")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("backups copy no objects")
    }
}
