//! Downloads a snapshot from another cluster (the source) with etcd's Snapshot call.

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

/// The timeout for each part after the first. The first part has a much longer timeout, because a
/// source that is metastore sorts all its rows before it sends anything.
const PART_TIMEOUT: Duration = Duration::from_secs(60);

/// A snapshot whose first part has arrived.
#[derive(Debug)]
pub struct Download {
    /// The size of the whole file, as the source has announced it.
    pub bytes: u64,
    url: String,
    first: Bytes,
    rest: Streaming<pb::SnapshotResponse>,
    /// Keeps the connection's hang detection running, even if the client is dropped.
    _watchdog: Arc<Watchdog>,
}

impl SourceClient {
    /// Requests a snapshot, and returns when its first part has arrived.
    pub async fn snapshot(&self) -> Result<Download, SourceError> {
        let send = async |channel, request| {
            let client = MaintenanceClient::new(channel);
            let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
            let mut parts = client.snapshot(request).await?.into_inner();
            // The first part is read here, so that the call's timeout covers it.
            let first = parts.message().await?.unwrap_or_default();
            Ok(Response::new((first, parts)))
        };
        let (first, rest) = self.call(LONG_TIMEOUT, pb::SnapshotRequest {}, send).await?;
        // `remaining_bytes` counts neither this part nor the hash at the end of the file.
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
    /// Writes the snapshot to `file`, and returns its size. `path` is used only in errors.
    /// `progress` is called with the number of bytes written so far.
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
