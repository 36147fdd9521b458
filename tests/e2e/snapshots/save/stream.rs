//! A Snapshot stream that a test reads at its own pace, and the files that core holds for it.

use std::path::{Path, PathBuf};

use aws_lc_rs::digest;
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::{CallResult, TIMEOUT};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use pb::maintenance_client::MaintenanceClient;
use tonic::{Request, Streaming};

/// Writes 20 MB in small values: more than the sort keeps in memory, and more than the queues
/// between core and a client that does not read.
pub(super) async fn fill(core: &Core) {
    Values::of(2000).fill(&core.client(), "small", 0..10_000, |_| 0).await;
}

pub(super) struct Saving {
    stream: Streaming<pb::SnapshotResponse>,
    parts: Vec<pb::SnapshotResponse>,
}

impl Saving {
    /// Returns with the first message. Each stream has a connection of its own.
    pub(super) async fn begin(core: &Core) -> CallResult<Self> {
        Self::begin_with(core, None).await
    }

    pub(super) async fn begin_with(core: &Core, token: Option<&str>) -> CallResult<Self> {
        let mut request = Request::new(pb::SnapshotRequest {});
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        let mut client = MaintenanceClient::new(core.client().channel());
        let mut stream = client.snapshot(request).await?.into_inner();
        let first = stream.message().await?.expect("a stream is never empty");
        Ok(Self { stream, parts: vec![first] })
    }

    pub(super) fn revision(&self) -> i64 {
        self.parts[0].header.as_ref().expect("the first message has a header").revision
    }

    /// The whole file. Panics if a stream that ends with OK has a wrong length or hash.
    pub(super) async fn finish(mut self) -> CallResult<Vec<u8>> {
        while let Some(part) = self.stream.message().await? {
            self.parts.push(part);
        }
        let hash = self.parts.pop().unwrap();
        let total: usize = self.parts.iter().map(|part| part.blob.len()).sum();
        let mut file = Vec::new();
        for part in &self.parts {
            file.extend_from_slice(&part.blob);
            assert_eq!(part.remaining_bytes, (total - file.len()) as u64);
        }
        assert_eq!(hash.remaining_bytes, 0);
        assert_eq!(hash.blob, digest::digest(&digest::SHA256, &file).as_ref());
        file.extend_from_slice(&hash.blob);
        Ok(file)
    }

    /// Writes the whole file into `directory`.
    pub(super) async fn finish_in(self, directory: &Path) -> PathBuf {
        let path = directory.join("saved.db");
        std::fs::write(&path, self.finish().await.unwrap()).unwrap();
        path
    }
}

/// The checkpoints in core's directory, and the files in them that it has open.
pub(super) fn held_files(core: &mut Core) -> Vec<PathBuf> {
    let checkpoints = core.data().join("checkpoint");
    let listed = |path: &Path| std::fs::read_dir(path).into_iter().flatten().flatten();
    let open = listed(Path::new(&format!("/proc/{}/fd", core.process().pid())))
        .filter_map(|entry| std::fs::read_link(entry.path()).ok())
        .filter(|target| target.starts_with(&checkpoints));
    open.chain(listed(&checkpoints).map(|entry| entry.path())).collect()
}

pub(super) async fn all_files_go(core: &mut Core) {
    let is_clean = async || held_files(core).is_empty().then_some(());
    eventually("the snapshot's files are gone", 3 * TIMEOUT, is_clean).await;
}
