//! Makes one attempt to fetch a snapshot into the directory `incoming/`. `join.rs`, `resync.rs` and
//! `repair.rs` decide when to make an attempt, and `transfer.rs` transfers the files.
//!
//! The caller builds a request, which states how much disk space is free, and passes it to one of
//! these functions. Each of them verifies the snapshot that it receives.
//!
//! | function | whom it asks |
//! |---|---|
//! | [`SnapshotSource::fetch_snapshot`] | one member, usually the leader |
//! | [`fetch_from_any_url`] | each member of a list in turn |
//! | [`fetch_at_start`] | the same, but only if the data directory is in its original place |
//!
//! An operator may have copied the data directory from another cluster (`relocation.rs`). Such a
//! *copy* must not fetch a snapshot from the original cluster.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::cluster::links::FormerUrls;
use metastore_domain::cluster::member::Member;
use metastore_messages::failpoints::Failpoint;
use metastore_messages::peer::FilesRequest;
use metastore_settings::Settings;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::block_check;
use super::relocation::wait_for_confirming_call;
use super::transfer::{FetchError, fetch, report_damage};
use crate::api::Context;
use crate::api::transport::{UNCONFIRMED, may_lead_to_original_cluster};
use crate::raft::LogStore;
use crate::raft::log::files::FileLog;
use crate::replica::MemberStatus;
use crate::server::open::{self, Opening};
use crate::store::Applied;
use crate::store::directory::Identity;
use crate::store::snapshot::{Incoming, origin};

/// The pause after a failed attempt.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
const NO_SOURCE: &str = "no other member is known; list the members in METASTORE_INITIAL_CLUSTER, \
     and in a copy only the copies";
/// Bytes that a member writes besides the snapshot when it opens it: the log, and the files in
/// which RocksDB lists its tables.
pub(super) const BESIDE_SNAPSHOT: u64 = 16 << 20;

/// Builds a request for a snapshot that fits into `free` bytes and leaves `kept_bytes` of them
/// unused. The sender refuses the request if its snapshot is larger.
pub(super) fn build_request(
    cluster_id: u64,
    member_id: u64,
    free: u64,
    kept_bytes: u64,
) -> FilesRequest {
    let room_bytes = free.saturating_sub(kept_bytes);
    FilesRequest { cluster_id, member_id, room_bytes, kept_bytes, ..FilesRequest::default() }
}

/// Creates the directory for the snapshot, and a request for the space that is free there.
pub(super) fn request_while_serving(
    context: &Context,
    incoming: &Incoming,
) -> Result<FilesRequest, Fault> {
    incoming.stage.create()?;
    let free = incoming.available_bytes();
    let kept_bytes = free_bytes_to_keep(&context.replica.status);
    Ok(build_request(context.identity.cluster_id, context.identity.member_id, free, kept_bytes))
}

/// Builds the request of a member that has not opened its data yet.
pub(super) fn request_at_start(identity: &Identity, incoming: &Incoming) -> FilesRequest {
    build_request(
        identity.cluster_id,
        identity.member_id,
        incoming.available_bytes(),
        BESIDE_SNAPSHOT,
    )
}

/// Returns the free space that a snapshot must leave. It is twice the threshold of the alarm
/// NOSPACE, because that alarm stops the writes of the whole cluster.
pub(super) fn free_bytes_to_keep(status: &MemberStatus) -> u64 {
    2 * status.state().keep_free_bytes
}

/// The index of the entry after which the log begins. The log must be closed.
pub(super) fn log_base(opening: &Opening) -> Result<u64, Fault> {
    let mut log = FileLog::open(&opening.directory.log(), Arc::clone(&opening.ballast))?;
    Ok(log.load()?.terms.base().index)
}

/// The peer URLs of the other members, as the settings list them.
pub(super) fn listed_urls(settings: &Settings) -> Vec<String> {
    let others = settings.member.cluster.iter().filter(|it| it.name != settings.member.name);
    others.flat_map(|member| member.peer_urls.clone()).collect()
}

/// The member that one attempt asks for a snapshot.
///
/// Each member has different RocksDB files, so a transfer from another sender would start from
/// zero. The member that has sent a part is therefore asked for the rest, even if it no longer
/// leads. That is safe, because everything that it has applied is committed. After an attempt that
/// has transferred nothing, the leader is asked.
pub(super) enum SnapshotSource {
    Leader {
        urls: Vec<String>,
    },
    /// A member that does not lead, and has sent `received_bytes` before this attempt.
    PreviousSender {
        url: String,
        received_bytes: u64,
    },
}

impl SnapshotSource {
    /// Chooses the sender of an interrupted transfer if there is one, and otherwise the leader. A
    /// sender is skipped if its URL may lead to the cluster from which this directory was copied.
    pub(super) fn choose(settings: &Settings, former: &FormerUrls, leader_urls: &[String]) -> Self {
        let incoming = Incoming::of(&settings.member.data_dir);
        if let Some(url) = incoming.sender().text()
            && !may_lead_to_original_cluster(&url, former, settings)
            && !leader_urls.contains(&url)
        {
            return Self::PreviousSender { url, received_bytes: incoming.received_bytes() };
        }
        Self::Leader { urls: leader_urls.to_vec() }
    }

    pub(super) fn urls(&self) -> &[String] {
        match self {
            Self::Leader { urls } => urls,
            Self::PreviousSender { url, .. } => std::slice::from_ref(url),
        }
    }

    /// Fetches a snapshot from this member, and returns its applied entry and its members. Calls
    /// `on_begin` when the member has agreed, and gives up if `sender_lost` completes first.
    pub(super) async fn fetch_snapshot(
        &self,
        settings: &Settings,
        request: FilesRequest,
        on_begin: impl FnOnce(),
        sender_lost: impl Future<Output = ()>,
    ) -> Result<(Applied, Vec<Member>), FetchError> {
        let from_any_member = matches!(self, Self::PreviousSender { .. });
        let request = FilesRequest { from_any_member, ..request };
        let fetched = tokio::select! {
            fetched = fetch_verified(settings, self.urls(), request, on_begin) => fetched,
            () = sender_lost => {
                Err(FetchError::transfer("the sender is silent, and another member leads"))
            }
        };

        // If the previous sender has sent nothing more, the next attempt asks the leader.
        let incoming = Incoming::of(&settings.member.data_dir);
        if fetched.is_err()
            && let Self::PreviousSender { received_bytes, .. } = self
            && incoming.received_bytes() <= *received_bytes
        {
            incoming.sender().remove()?;
        }
        fetched
    }
}

/// Fetches a snapshot from the first member whose data includes the entry `applied_min`. An older
/// snapshot is useless, because this member's log may no longer have the entries that follow it.
/// The error lists the reason of each URL.
pub(super) async fn fetch_from_any_url(
    settings: &Settings,
    urls: &[String],
    request: FilesRequest,
    applied_min: u64,
) -> Result<(), FetchError> {
    // The member that has sent a part comes first, so that its transfer can be resumed.
    let previous_sender = Incoming::of(&settings.member.data_dir).sender().text();
    let (first, rest): (Vec<_>, Vec<_>) =
        urls.iter().partition(|url| Some(*url) == previous_sender.as_ref());

    let mut reasons = Vec::new();
    for url in first.into_iter().chain(rest) {
        let on_begin = || {};
        let fetched =
            fetch_verified(settings, std::slice::from_ref(url), request.clone(), on_begin);
        let why = match fetched.await {
            Ok((applied, _members)) if applied.index >= applied_min => return Ok(()),
            Ok(_older) => format!("{url}: the member has not applied all entries yet"),
            Err(error) => error.to_string(),
        };
        if !reasons.contains(&why) {
            reasons.push(why);
        }
    }
    if reasons.is_empty() {
        return Err(FetchError::transfer(NO_SOURCE));
    }
    Err(FetchError::transfer(reasons.join("; ")))
}

/// Runs [`fetch_from_any_url`] before the data is open.
///
/// If this member's peer URLs come from the directory rather than from the settings, a copy has the
/// same URLs as the original. The other members call only the original, so the attempt then fails
/// unless such a call arrives first.
pub(super) async fn fetch_at_start(
    opening: &Opening,
    urls: &[String],
    request: FilesRequest,
    applied_min: u64,
) -> Result<(), FetchError> {
    let Opening { settings, calls, .. } = opening;
    let own_urls = &settings.member.advertise_peer_urls;
    if settings.has_stored_peer_urls() && !wait_for_confirming_call(calls, own_urls, urls).await {
        return Err(FetchError::transfer(UNCONFIRMED));
    }
    fetch_from_any_url(settings, urls, request, applied_min).await
}

/// Fetches a snapshot from the member at one of `urls`, verifies it, and checks that it opens.
/// Returns its applied entry and its members. Calls `on_begin` when the sender has agreed. Damaged
/// files are removed, and their sender is told.
async fn fetch_verified(
    settings: &Settings,
    urls: &[String],
    request: FilesRequest,
    on_begin: impl FnOnce(),
) -> Result<(Applied, Vec<Member>), FetchError> {
    let incoming = &Incoming::of(&settings.member.data_dir);
    let sender = fetch(urls, request.clone(), &incoming.state(), on_begin).await?;
    Failpoint::SnapshotReceived.reach();

    let began = Instant::now();
    match verify_and_record(incoming, sender.origin).await {
        Ok(()) => {
            let bytes = incoming.received_bytes();
            let took_ms = began.elapsed().as_millis();
            tracing::info!(bytes, took_ms, "every block of the snapshot is verified");
            peek_at_snapshot(incoming, settings).await
        }
        Err(fault) if fault.is_damaged_rows() => {
            let url = sender.url;
            tracing::error!(
                url,
                damage = fault.cause(),
                "the snapshot of another member is damaged, and is not installed; if this repeats, \
                 check the disks of both members, and run etcdctl move-leader"
            );
            report_damage(&url, request).await;
            discard(incoming).await;
            // The sender would send the same files again until it has verified them.
            sleep(RETRY_PAUSE).await;
            Err(FetchError::transfer(format!("the snapshot from {url} is damaged")))
        }
        Err(fault) => Err(fault.into()),
    }
}

/// Verifies every block of the snapshot. Then removes the record of its sender, and records its
/// *origin*, the id of the member whose data it contains (`store/snapshot/origin.rs`).
async fn verify_and_record(incoming: &Incoming, data_origin: u64) -> Result<(), Fault> {
    let snapshot = incoming.clone();
    block_check::on_thread(move || snapshot.verify()).await?;
    incoming.sender().remove()?;
    origin::write(&incoming.state(), data_origin)
}

/// Opens the snapshot, and returns its applied entry and its members. Removes damaged files, so
/// that the next attempt does not keep them.
async fn peek_at_snapshot(
    incoming: &Incoming,
    settings: &Settings,
) -> Result<(Applied, Vec<Member>), FetchError> {
    let settings = settings.clone();
    let incoming = incoming.clone();
    let peeking = spawn_blocking(move || {
        let peeked = open::read_applied_and_members(&settings, &incoming.state());
        if peeked.as_ref().is_err_and(Fault::is_damaged_rows) {
            incoming.discard();
        }
        peeked
    });
    Ok(peeking.await??)
}

/// Removes the files that have been received.
pub(super) async fn discard(incoming: &Incoming) {
    let incoming = incoming.clone();
    // There may be thousands of files, and this thread accepts the connections of clients.
    drop(spawn_blocking(move || incoming.discard()).await);
}
