//! Downloads a snapshot from a member of a running etcd or metastore, as the source of a restore.

use std::fs::File;
use std::path::Path;

use metastore_domain::{Fault, FaultKind};

use crate::disk::faults::io_fault;
use crate::disk::volume::check_space;
use crate::restore::progress::Stage;
use crate::restore::scratch::Scratch;
use crate::source::{Access, SourceClient, SourceError};

/// What a running source reports beside its snapshot.
pub(super) struct Downloaded {
    pub cluster_id: u64,
    /// The revision that a restore with etcd's `--bump-revision` once set, if the source is
    /// metastore. It is part of HashKV, but metastore's snapshots do not contain it. It is read
    /// only for a standby.
    pub bump: Option<i64>,
}

/// Downloads a snapshot to `path`, from the first member that responds.
///
/// With `is_for_standby`, the new cluster will follow the source as a live copy. The source must
/// then accept writes, which is checked before and after the download.
pub(super) fn download(
    urls: &[String],
    access: &Access,
    is_for_standby: bool,
    path: &Path,
    scratch: Scratch<'_>,
) -> Result<Downloaded, Fault> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| {
        Fault::system(format!("cannot wait for the network: {error}; allow more open files"))
    })?;
    runtime.block_on(async {
        let client = first_responding(urls, access, is_for_standby).await?;
        scratch.report(Stage::Downloading, 0, 0);
        let download = client.snapshot().await?;
        let total = download.bytes;
        check_space(scratch.path, total)?;
        let file = File::create_new(path).map_err(|error| io_fault(path, "create", &error))?;
        let progress = |done| scratch.report(Stage::Downloading, done, total);
        download.save(&file, path, &progress).await.map_err(|fault| match fault.kind {
            FaultKind::Unavailable => {
                fault.with_remedy("the snapshot is incomplete, so run the command again")
            }
            _ => fault,
        })?;
        let bump =
            if is_for_standby { client.check_primary().await?.bumped_revision } else { None };
        Ok(Downloaded { cluster_id: client.cluster_id, bump })
    })
}

/// Connects to the first of `urls` that responds. An error other than a failed connection ends the
/// search.
async fn first_responding(
    urls: &[String],
    access: &Access,
    is_for_standby: bool,
) -> Result<SourceClient, SourceError> {
    let mut failures = Vec::new();
    for url in urls {
        let connect = async {
            let client = SourceClient::connect(url, access).await?;
            if is_for_standby {
                check_can_be_followed(&client).await?;
            }
            Ok(client)
        };
        match connect.await {
            Err(SourceError::Unavailable(why) | SourceError::Lost(why)) => failures.push(why),
            outcome => return outcome,
        }
    }
    Err(SourceError::Unavailable(failures.join("; ")))
}

/// Fails unless a standby can follow this source.
async fn check_can_be_followed(client: &SourceClient) -> Result<(), SourceError> {
    client.check_supported()?;
    // Only the error of `auth_status` matters here. It fails for an etcd 3.4 that has users or
    // roles, because a standby could not detect a changed password there.
    if !client.reports_auth_revision() {
        client.auth_status().await?;
    }
    client.check_primary().await?;
    Ok(())
}
