//! A member fetches a snapshot beside its own data, and restarts to install it.
//!
//! | because | the snapshot is fetched |
//! |---|---|
//! | the leader has removed the log entries that this member needs next | while it runs: it still votes |
//! | its data differs from the majority's (`replica/cluster/checksums.rs`) | after it has stopped: it must not serve that data |
//! | a majority has another history (`raft/log/lineage.rs`) | the same; the marker is `DIVERGED`, and the log is dropped |
//!
//! A member whose data differs writes `incoming/DIFFERS` and restarts; every start that finds the
//! marker fetches a snapshot. `store/snapshot/incoming.rs` has the steps from there on. A member
//! that catches up without the snapshot removes it.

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
use super::relocation::{is_called, snapshot_sources, urls_of_others};
use super::transfer::{FetchError, fetch, report_damage};
use crate::api::Context;
use crate::api::transport::{UNCONFIRMED, may_be_of_original};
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
/// A sender that is silent for 10 s counts as gone. A live member answers a call every 2 s.
const SENDER_SILENT: Duration = Duration::from_secs(10);
/// How often the commit index and the silence of a sender are checked while they matter.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const NO_SOURCE: &str = "no other member is known; list the members in METASTORE_INITIAL_CLUSTER, and in a copy \
     only the copies";
/// Bytes that a member writes besides the snapshot when it opens it: the log, and the files in
/// which RocksDB lists its tables.
pub(super) const BESIDE_SNAPSHOT: u64 = 16 << 20;

/// `kept_bytes` of the `free` bytes must stay free. The sender refuses a snapshot that is larger.
pub(super) fn request(cluster_id: u64, member_id: u64, free: u64, kept_bytes: u64) -> FilesRequest {
    let room_bytes = free.saturating_sub(kept_bytes);
    FilesRequest { cluster_id, member_id, room_bytes, kept_bytes, ..FilesRequest::default() }
}

/// The member that one attempt asks for a snapshot.
///
/// Each member has its own tables, so another sender would begin from zero. The member that has
/// sent a part is therefore asked for the rest, also if it no longer leads: what it has applied is
/// committed. After an attempt that has brought nothing, the leader is asked.
pub(super) struct SnapshotSource {
    urls: Vec<String>,
    /// The bytes that were here before the attempt, if it does not ask the leader.
    had_bytes: Option<u64>,
}

impl SnapshotSource {
    pub(super) fn choose(settings: &Settings, former: &FormerUrls, leader_urls: &[String]) -> Self {
        let incoming = Incoming::of(&settings.member.data_dir);
        let sender =
            incoming.sender().text().filter(|url| !may_be_of_original(url, former, settings));
        match sender.filter(|url| !leader_urls.contains(url)) {
            Some(url) => Self { urls: vec![url], had_bytes: Some(incoming.received_bytes()) },
            None => Self { urls: leader_urls.to_vec(), had_bytes: None },
        }
    }

    /// As [`get`], until `is_lost` returns.
    pub(super) async fn get(
        &self,
        settings: &Settings,
        request: FilesRequest,
        begins: impl FnOnce(),
        is_lost: impl Future<Output = ()>,
    ) -> Result<(Applied, Vec<Member>), FetchError> {
        let request = FilesRequest { from_any_member: self.had_bytes.is_some(), ..request };
        let got = tokio::select! {
            got = get(settings, &self.urls, request, begins) => got,
            () = is_lost => Err("the sender is silent, and another member leads".to_owned().into()),
        };
        let incoming = Incoming::of(&settings.member.data_dir);
        if got.is_err() && self.had_bytes.is_some_and(|had| incoming.received_bytes() <= had) {
            incoming.sender().remove().map_err(|fault| fault.to_string())?;
        }
        got
    }
}

/// Fetches a snapshot from the member at one of `urls`, verifies it, and checks that it opens.
/// Calls `begins` when the sender has agreed. Damaged files are removed, and their sender is told.
async fn get(
    settings: &Settings,
    urls: &[String],
    request: FilesRequest,
    begins: impl FnOnce(),
) -> Result<(Applied, Vec<Member>), FetchError> {
    let incoming = &Incoming::of(&settings.member.data_dir);
    let sender = fetch(urls, request.clone(), &incoming.state(), begins).await?;
    Failpoint::SnapshotReceived.reach();
    let new = incoming.clone();
    let began = Instant::now();
    let verified = block_check::on_thread(move || new.verify()).await;
    let verified = verified.and_then(|()| incoming.sender().remove());
    match verified.and_then(|()| origin::write(&incoming.state(), sender.origin)) {
        Ok(()) => {
            let bytes = incoming.received_bytes();
            let took_ms = began.elapsed().as_millis();
            tracing::info!(bytes, took_ms, "every block of the snapshot is verified");
            Ok(peek(incoming, settings).await?)
        }
        Err(fault) if fault.is_damaged_store() => {
            let url = sender.url;
            tracing::error!(
                url,
                damage = fault.cause(),
                "the snapshot of another member is damaged, and is not installed; if this repeats, check the \
                 disks of both members, and run etcdctl move-leader"
            );
            report_damage(&url, request).await;
            discard(incoming).await;
            // A sender of an earlier version would send the same files again at once.
            sleep(RETRY).await;
            Err(format!("the snapshot from {url} is damaged").into())
        }
        Err(fault) => Err(fault.to_string().into()),
    }
}

/// Runs [`open::peek`] on the snapshot. Removes damaged files, so that the
/// next attempt does not keep them.
async fn peek(incoming: &Incoming, settings: &Settings) -> Result<(Applied, Vec<Member>), String> {
    let settings = settings.clone();
    let new = incoming.clone();
    let opened = spawn_blocking(move || {
        open::peek(&settings, &new.state()).inspect_err(|fault| {
            if fault.is_damaged_store() {
                new.discard();
            }
        })
    });
    opened.await.map_err(|error| error.to_string())?.map_err(|fault| fault.to_string())
}

/// Whether the partial snapshot can be deleted: this member has applied the entry `goal` without
/// it, or the disk needs the space.
fn is_dispensable(incoming: &Incoming, status: &MemberStatus, goal: Option<u64>) -> bool {
    goal.is_some_and(|goal| status.applied_index() >= goal)
        || free_bytes(incoming.stage.path()) < free_bytes_to_keep(status)
}

async fn discard(incoming: &Incoming) {
    let new = incoming.clone();
    // There may be thousands of files, and this thread accepts the connections of clients.
    drop(spawn_blocking(move || new.discard()).await);
}

/// Twice the free space at which core raises the alarm NOSPACE, which stops the writes of the whole
/// cluster.
fn free_bytes_to_keep(status: &MemberStatus) -> u64 {
    2 * status.state().keep_free_bytes
}

/// Returns when this member is behind, and its snapshot is complete: the process must then restart.
pub(super) async fn when_behind(context: &Arc<Context>) {
    let incoming = Incoming::of(&context.settings().member.data_dir);
    loop {
        // An attempt was broken off, perhaps by a restart.
        let has_part = incoming.state().exists();
        let mut goal = None;
        while has_part && !context.replica.status.state().is_behind {
            goal = goal.or_else(|| context.replica.status.reported_commit());
            if is_dispensable(&incoming, &context.replica.status, goal) {
                discard(&incoming).await;
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        context.until(|state| state.is_behind).await;
        tracing::warn!(
            "the leader has removed log entries that this member needs next, so this member fetches \
             a snapshot from the leader"
        );
        // Checks before each attempt, because a new leader may still have the entries.
        while context.replica.status.state().is_behind {
            let Err(why) = get_while_serving(context, &incoming).await else { return };
            tracing::warn!(
                reason = why,
                "cannot fetch a snapshot from the leader, core tries again"
            );
            sleep(RETRY).await;
        }
    }
}

async fn get_while_serving(context: &Context, incoming: &Incoming) -> Result<(), String> {
    let leader = context.peers.get(context.replica.status.leader()).ok_or("there is no leader")?;
    let settings = context.settings().clone();
    let request = request_while_serving(context, incoming)?;
    let source =
        SnapshotSource::choose(&settings, &context.peers.former_urls(), &leader.checked_urls());
    let members = context.replica.status.members();
    let mut peers = members.iter().filter_map(|member| context.peers.get(member.id));
    let sender = peers.find(|peer| source.urls.iter().any(|url| peer.urls.contains(url)));
    let is_lost = another_leads(context, sender.map_or(leader.id, |peer| peer.id));
    source.get(&settings, request, || {}, is_lost).await.map_err(|error| error.text)?;
    incoming.mark(Name::Complete).map_err(|fault| fault.to_string())
}

pub(super) fn request_while_serving(
    Context { identity, replica, .. }: &Context,
    incoming: &Incoming,
) -> Result<FilesRequest, String> {
    incoming.stage.create().map_err(|fault| fault.to_string())?;
    let free = incoming.available_bytes();
    let kept = free_bytes_to_keep(&replica.status);
    Ok(request(identity.cluster_id, identity.member_id, free, kept))
}

/// Returns when the sender is gone, and another member leads. The new leader may need this member
/// for its quorum, so this member must not wait for the sender until the transfer ends.
async fn another_leads(context: &Context, sender: u64) {
    let is_gone = || {
        let silent_ms = i64::try_from(SENDER_SILENT.as_millis()).unwrap_or(i64::MAX);
        let heard_at = context.peers.get(sender).map_or(0, |peer| peer.contact_at());
        clock::monotonic_ms() - heard_at > silent_ms
    };
    while [0, sender].contains(&context.replica.status.leader()) || !is_gone() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns when this member's data differs from the majority's: the process must then restart.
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
    let (applied_min, members) = match open::peek(settings, &directory.state()) {
        Err(fault) if fault.is_damaged_store() && settings.member.cluster.len() > 1 => {
            (log_base(opening)?, Vec::new())
        }
        peeked => peeked.map(|(applied, members)| (applied.index, members))?,
    };
    // The other members may have new URLs, which only the settings know.
    let own = identity.member_id;
    let stored = snapshot_sources(settings, own, &members, urls_of_others(&members, own));
    let urls = [stored, listed_urls(settings)].concat();
    // The indexes of another history mean nothing.
    let applied_min = if has_diverged { 0 } else { applied_min };
    let request = || request_at_start(&identity, &incoming);
    status.set_waiting(
        "this member's data differs from the majority's; fetching a snapshot from the leader",
    );
    while let Err(why) = get_at_start(opening, &urls, request(), applied_min).await {
        tracing::warn!(reason = why, "cannot fetch a snapshot from the leader, core tries again");
        sleep(RETRY).await;
    }
    status.set_waiting("");
    incoming.mark(Name::Complete)
}

/// The entry after which the log begins. The log must be closed.
pub(super) fn log_base(Opening { directory, ballast, .. }: &Opening) -> Result<u64, Fault> {
    Ok(FileLog::open(&directory.log(), Arc::clone(ballast))?.load()?.terms.base().index)
}

pub(super) fn request_at_start(own: &Identity, incoming: &Incoming) -> FilesRequest {
    request(own.cluster_id, own.member_id, incoming.available_bytes(), BESIDE_SNAPSHOT)
}

pub(super) fn listed_urls(Settings { member, .. }: &Settings) -> Vec<String> {
    let others = member.cluster.iter().filter(|it| it.name != member.name);
    others.flat_map(|it| it.peer_urls.clone()).collect()
}

/// As [`get_newer`], before the data is open.
pub(super) async fn get_at_start(
    Opening { settings, calls, .. }: &Opening,
    urls: &[String],
    request: FilesRequest,
    applied_min: u64,
) -> Result<(), String> {
    let own = &settings.member.advertise_peer_urls;
    if settings.has_stored_peer_urls() && !is_called(calls, own, urls).await {
        return Err(UNCONFIRMED.to_owned());
    }
    get_newer(settings, urls, request, applied_min).await
}

/// Fetches a snapshot from the first member whose data includes the entry `applied_min`: the log
/// may not have earlier ones any more. The error has the reason of each URL.
pub(super) async fn get_newer(
    settings: &Settings,
    urls: &[String],
    request: FilesRequest,
    applied_min: u64,
) -> Result<(), String> {
    let mut reasons = Vec::new();
    let mut urls = Vec::from_iter(urls);
    // The member that has sent a part comes first.
    let sender = Incoming::of(&settings.member.data_dir).sender().text();
    urls.sort_by_key(|url| Some(*url) != sender.as_ref());
    for url in urls {
        let why = match get(settings, std::slice::from_ref(url), request.clone(), || {}).await {
            Ok((new, _)) if new.index >= applied_min => return Ok(()),
            Ok(_older) => format!("{url}: the member has not applied all entries yet"),
            Err(error) => error.text,
        };
        if !reasons.contains(&why) {
            reasons.push(why);
        }
    }
    Err(if reasons.is_empty() { NO_SOURCE.to_owned() } else { reasons.join("; ") })
}

/// Removes the state's origin once a consistency check has confirmed the state.
pub(crate) async fn remove_origin_when_confirmed(context: Arc<Context>) {
    context.until(|state| state.origin == 0).await;
    let state = context.settings().member.data_dir.join(Name::State);
    drop(spawn_blocking(move || origin::remove(&state)).await);
}
