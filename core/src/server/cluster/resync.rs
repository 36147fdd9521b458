//! Replaces a member's data with a snapshot from another member. The member fetches the snapshot
//! into the directory `incoming/`, beside its own data, and restarts to install it.
//!
//! | because | the snapshot is fetched |
//! |---|---|
//! | the leader has removed the log entries that this member needs next | while it runs: it still votes |
//! | its data differs from the majority's (`replica/cluster/checksums.rs`) | after it has stopped: it must not serve that data |
//! | a majority has another history (`raft/log/lineage.rs`) | after it has stopped; the marker is `DIVERGED`, and the log is dropped |
//!
//! A member whose data differs writes `incoming/DIFFERS` and restarts; every start that finds the
//! marker fetches a snapshot. `store/snapshot/incoming.rs` installs the snapshot. If a member
//! catches up from the log after all, it removes the part of the snapshot that it has received.
//!
//! `join.rs` and `repair.rs` fetch their snapshots with the functions of this file too.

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
use super::relocation::{snapshot_sources, urls_of_others, wait_for_confirming_call};
use super::transfer::{FetchError, fetch, report_damage};
use crate::api::Context;
use crate::api::transport::{UNCONFIRMED, may_lead_to_original_cluster};
use crate::clock;
use crate::disk::volume::free_bytes;
use crate::raft::LogStore;
use crate::raft::log::files::FileLog;
use crate::replica::MemberStatus;
use crate::server::open::{self, Opening};
use crate::store::Applied;
use crate::store::directory::{Identity, Name};
use crate::store::snapshot::{Incoming, origin};

const RETRY: Duration = Duration::from_secs(1);
/// A sender that is silent for this long counts as gone. A live member answers a call every 2 s.
const SENDER_SILENT: Duration = Duration::from_secs(10);
/// How often the commit index and the silence of a sender are checked while they matter.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const NO_SOURCE: &str = "no other member is known; list the members in METASTORE_INITIAL_CLUSTER, \
     and in a copy only the copies";
/// Bytes that a member writes besides the snapshot when it opens it: the log, and the files in
/// which RocksDB lists its tables.
pub(super) const BESIDE_SNAPSHOT: u64 = 16 << 20;

/// Builds a request for a snapshot that fits into `free` bytes and leaves `kept_bytes` of them
/// unused. The sender refuses the request if its snapshot is larger.
pub(super) fn request(cluster_id: u64, member_id: u64, free: u64, kept_bytes: u64) -> FilesRequest {
    let room_bytes = free.saturating_sub(kept_bytes);
    FilesRequest { cluster_id, member_id, room_bytes, kept_bytes, ..FilesRequest::default() }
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
    EarlierSender {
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
            return Self::EarlierSender { url, received_bytes: incoming.received_bytes() };
        }
        Self::Leader { urls: leader_urls.to_vec() }
    }

    fn urls(&self) -> &[String] {
        match self {
            Self::Leader { urls } => urls,
            Self::EarlierSender { url, .. } => std::slice::from_ref(url),
        }
    }

    /// Runs [`fetch_verified`] with this member, and gives up if `sender_lost` completes first.
    pub(super) async fn fetch_snapshot(
        &self,
        settings: &Settings,
        request: FilesRequest,
        on_begin: impl FnOnce(),
        sender_lost: impl Future<Output = ()>,
    ) -> Result<(Applied, Vec<Member>), FetchError> {
        let from_any_member = matches!(self, Self::EarlierSender { .. });
        let request = FilesRequest { from_any_member, ..request };
        let fetched = tokio::select! {
            fetched = fetch_verified(settings, self.urls(), request, on_begin) => fetched,
            () = sender_lost => {
                Err(FetchError::transfer("the sender is silent, and another member leads"))
            }
        };

        // If the earlier sender has sent nothing more, the next attempt asks the leader.
        let incoming = Incoming::of(&settings.member.data_dir);
        if fetched.is_err()
            && let Self::EarlierSender { received_bytes, .. } = self
            && incoming.received_bytes() <= *received_bytes
        {
            incoming.sender().remove()?;
        }
        fetched
    }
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
            // A sender of an earlier version would send the same files again at once.
            sleep(RETRY).await;
            Err(FetchError::transfer(format!("the snapshot from {url} is damaged")))
        }
        Err(fault) => Err(fault.into()),
    }
}

/// Verifies every block of the snapshot. Then removes the record of its sender, and records its
/// *origin*, which marks the data as a copy until a consistency check has confirmed it.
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

async fn discard(incoming: &Incoming) {
    let incoming = incoming.clone();
    // There may be thousands of files, and this thread accepts the connections of clients.
    drop(spawn_blocking(move || incoming.discard()).await);
}

/// Returns the free space that a snapshot must leave. It is twice the threshold of the alarm
/// NOSPACE, because that alarm stops the writes of the whole cluster.
fn free_bytes_to_keep(status: &MemberStatus) -> u64 {
    2 * status.state().keep_free_bytes
}

/// Waits until this member is too far behind to catch up from the log, and fetches a snapshot.
/// Returns when the snapshot is complete, and the process must then restart.
pub(super) async fn when_behind(context: &Arc<Context>) {
    let incoming = Incoming::of(&context.settings().member.data_dir);
    loop {
        discard_unneeded_part(context, &incoming).await;
        context.until(|state| state.is_behind).await;
        tracing::warn!(
            "the leader has removed log entries that this member needs next, so this member fetches \
             a snapshot from the leader"
        );
        // This is checked before each attempt, because a new leader may still have the entries.
        while context.replica.status.state().is_behind {
            match fetch_while_serving(context, &incoming).await {
                Ok(()) => return,
                Err(error) => pause_after(&error).await,
            }
        }
    }
}

/// An interrupted attempt may have left a part of a snapshot. This removes it once the member has
/// caught up without it, or the disk needs the space. If the member falls behind first, the part
/// stays for the next attempt.
async fn discard_unneeded_part(context: &Context, incoming: &Incoming) {
    if !incoming.state().exists() {
        return;
    }
    let status = &context.replica.status;
    // The member has caught up when it has applied the first commit index that a leader reports.
    // Later writes do not move that goal.
    let mut goal = None;
    while !status.state().is_behind {
        if goal.is_none() {
            goal = status.reported_commit();
        }
        let has_caught_up = goal.is_some_and(|goal| status.applied_index() >= goal);
        if has_caught_up || free_bytes(incoming.stage.path()) < free_bytes_to_keep(status) {
            discard(incoming).await;
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Logs a failed attempt, and waits until the next one may begin.
async fn pause_after(error: &FetchError) {
    tracing::warn!(
        reason = error.to_string(),
        "cannot fetch a snapshot from the leader, core tries again"
    );
    sleep(RETRY).await;
}

/// Makes one attempt, and marks the snapshot as complete if it succeeds.
async fn fetch_while_serving(context: &Context, incoming: &Incoming) -> Result<(), FetchError> {
    let Some(leader) = context.peers.get(context.replica.status.leader()) else {
        return Err(FetchError::transfer("there is no leader"));
    };
    let settings = context.settings().clone();
    let request = request_while_serving(context, incoming)?;
    let source =
        SnapshotSource::choose(&settings, &context.peers.former_urls(), &leader.checked_urls());
    let sender = member_at(context, source.urls()).unwrap_or(leader.id);
    source.fetch_snapshot(&settings, request, || {}, when_sender_lost(context, sender)).await?;
    Ok(incoming.mark(Name::Complete)?)
}

/// The id of the other member that has one of these peer URLs.
fn member_at(context: &Context, urls: &[String]) -> Option<u64> {
    let members = context.replica.status.members();
    let mut peers = members.iter().filter_map(|member| context.peers.get(member.id));
    let peer = peers.find(|peer| urls.iter().any(|url| peer.urls.contains(url)))?;
    Some(peer.id)
}

/// Creates the directory for the snapshot, and a request for the space that is free there.
pub(super) fn request_while_serving(
    context: &Context,
    incoming: &Incoming,
) -> Result<FilesRequest, Fault> {
    incoming.stage.create()?;
    let free = incoming.available_bytes();
    let kept_bytes = free_bytes_to_keep(&context.replica.status);
    Ok(request(context.identity.cluster_id, context.identity.member_id, free, kept_bytes))
}

/// Returns when the sender is gone, and another member leads. The new leader may need this member
/// for its quorum, so this member must not wait for the sender until the transfer ends.
async fn when_sender_lost(context: &Context, sender: u64) {
    let another_leads = || {
        let leader = context.replica.status.leader();
        leader != 0 && leader != sender
    };
    let is_gone = || {
        let silent_ms_max = i64::try_from(SENDER_SILENT.as_millis()).unwrap_or(i64::MAX);
        let heard_at_ms = context.peers.get(sender).map_or(0, |peer| peer.contact_at());
        clock::monotonic_ms() - heard_at_ms > silent_ms_max
    };
    while !(another_leads() && is_gone()) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until this member's data is found to differ from the majority's, and writes a marker for
/// the next start. The process must then restart.
pub(super) async fn when_different(context: &Arc<Context>) -> Result<(), Fault> {
    context.until(|state| state.is_different).await;
    let incoming = Incoming::of(&context.settings().member.data_dir);
    if context.replica.status.state().has_diverged {
        tracing::error!(
            "a majority of the members has a different history; this member stops serving, drops the writes that only \
             it has, and fetches a snapshot from the leader"
        );
        return incoming.mark(Name::Diverged);
    }
    tracing::error!(
        "this member's data differs from the majority's; it stops serving and fetches a snapshot from the \
         leader; check the disk"
    );
    incoming.mark(Name::Differs)
}

/// Fetches a snapshot from the leader for data that differs, before that data is opened.
pub(crate) async fn replace_different(opening: &Opening) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    let incoming = opening.incoming();
    let identity = opening.identity()?;
    let has_diverged = incoming.stage.has(Name::Diverged);
    let (applied_index, members) =
        match open::read_applied_and_members(settings, &directory.state()) {
            Ok((applied, members)) => (applied.index, members),
            // If the store is damaged, the start of the log stands in for the applied index, and
            // the settings for the member list.
            Err(fault) if fault.is_damaged_rows() && settings.member.cluster.len() > 1 => {
                (log_base(opening)?, Vec::new())
            }
            Err(fault) => return Err(fault),
        };
    // After a divergence any snapshot will do, because this member's indexes belong to another
    // history.
    let applied_min = if has_diverged { 0 } else { applied_index };

    let own_id = identity.member_id;
    let mut urls = snapshot_sources(settings, own_id, &members, urls_of_others(&members, own_id));
    // The other members may have new URLs, which only the settings know.
    urls.extend(listed_urls(settings));

    let request = || request_at_start(&identity, &incoming);
    status.set_waiting(
        "this member's data differs from the majority's; fetching a snapshot from the leader",
    );
    while let Err(error) = fetch_at_start(opening, &urls, request(), applied_min).await {
        pause_after(&error).await;
    }
    status.set_waiting("");
    incoming.mark(Name::Complete)
}

/// The index of the entry after which the log begins. The log must be closed.
pub(super) fn log_base(opening: &Opening) -> Result<u64, Fault> {
    let mut log = FileLog::open(&opening.directory.log(), Arc::clone(&opening.ballast))?;
    Ok(log.load()?.terms.base().index)
}

pub(super) fn request_at_start(identity: &Identity, incoming: &Incoming) -> FilesRequest {
    request(identity.cluster_id, identity.member_id, incoming.available_bytes(), BESIDE_SNAPSHOT)
}

/// The peer URLs of the other members, as the settings list them.
pub(super) fn listed_urls(settings: &Settings) -> Vec<String> {
    let others = settings.member.cluster.iter().filter(|it| it.name != settings.member.name);
    others.flat_map(|member| member.peer_urls.clone()).collect()
}

/// Runs [`fetch_from_any_url`] before the data is open. If the peer URLs come from the directory
/// rather than from the settings, the directory may be a copy. The attempt then fails unless
/// another member calls this one first (`relocation.rs`).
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

/// Fetches a snapshot from the first member whose data includes the entry `applied_min`. An older
/// snapshot is useless, because this member's log may no longer have the entries that follow it.
/// The error lists the reason of each URL.
pub(super) async fn fetch_from_any_url(
    settings: &Settings,
    urls: &[String],
    request: FilesRequest,
    applied_min: u64,
) -> Result<(), FetchError> {
    // The member that has sent a part comes first.
    let earlier_sender = Incoming::of(&settings.member.data_dir).sender().text();
    let (first, rest): (Vec<_>, Vec<_>) =
        urls.iter().partition(|url| Some(*url) == earlier_sender.as_ref());

    let mut reasons = Vec::new();
    for url in first.into_iter().chain(rest) {
        let fetched = fetch_verified(settings, std::slice::from_ref(url), request.clone(), || {});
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

/// Removes the record that the data came from a snapshot, once a consistency check has confirmed
/// the data.
pub(crate) async fn remove_origin_when_confirmed(context: Arc<Context>) {
    context.until(|state| state.origin == 0).await;
    let state = context.settings().member.data_dir.join(Name::State);
    drop(spawn_blocking(move || origin::remove(&state)).await);
}
