//! Receives a snapshot of the source.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_messages::etcdserverpb as pb;
use pb::maintenance_client::MaintenanceClient;
use tonic::{Response, Streaming};

use super::client::{LONG_TIMEOUT, RESPONSE_BYTES_MAX, SourceClient, within};
use super::connect::Watchdog;
use super::error::SourceError;
use crate::disk::faults::io_fault;
use crate::store::etcd::layout::HASH_LEN;

/// The longest wait for a part after the first. metastore sorts its rows before the first.
const PART_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Download {
    /// The size of the file.
    pub bytes: u64,
    url: String,
    first: Bytes,
    rest: Streaming<pb::SnapshotResponse>,
    _watchdog: Arc<Watchdog>,
}

impl SourceClient {
    /// Returns when the first part has arrived.
    pub async fn snapshot(&self) -> Result<Download, SourceError> {
        let send = async |channel, request| {
            let client = MaintenanceClient::new(channel);
            let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
            let mut parts = client.snapshot(request).await?.into_inner();
            Ok(Response::new((parts.message().await?.unwrap_or_default(), parts)))
        };
        let (first, rest) = self.call(LONG_TIMEOUT, pb::SnapshotRequest {}, send).await?;
        // The hash at the end is not counted there.
        let bytes = first.remaining_bytes.saturating_add((first.blob.len() + HASH_LEN) as u64);
        Ok(Download {
            bytes,
            url: self.url.clone(),
            first: first.blob,
            rest,
            _watchdog: Arc::clone(&self.watchdog),
        })
    }
}

impl Download {
    /// Writes the snapshot to `file`, which `path` names in errors. Returns its size. `progress`
    /// gets the bytes that are written.
    pub async fn save(
        mut self,
        file: &File,
        path: &Path,
        progress: &dyn Fn(u64),
    ) -> Result<u64, Fault> {
        let unwritable = |error| io_fault(path, "write", &error);
        let mut out = BufWriter::new(file);
        let mut done = 0;
        let mut part = Some(self.first);
        while let Some(blob) = part {
            done += blob.len() as u64;
            if done > self.bytes {
                return Err(Fault::corrupt(format!(
                    "{}: its snapshot has more than the announced {} bytes; use another member",
                    self.url, self.bytes
                )));
            }
            out.write_all(&blob).map_err(unwritable)?;
            progress(done);
            let next = within(PART_TIMEOUT, self.rest.message()).await;
            let next = next.map_err(|status| SourceError::of(&self.url, &status))?;
            part = next.map(|response| response.blob);
        }
        out.flush().map_err(unwritable)?;
        Ok(done)
    }
}
