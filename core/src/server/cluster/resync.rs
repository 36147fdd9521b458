//! A member gets the leader's rows anew, beside its own, and starts again with them.
//!
//! | because | the files come |
//! |---|---|
//! | the leader has removed the log entries that this member needs next | while it runs: it still votes |
//! | its rows differ from those of a majority (`replica/cluster/checksums.rs`) | after it has stopped: it must not serve them |
//! | a majority has another history (`raft/log/lineage.rs`) | the same; the mark is `DIVERGED`, and the log does not stay |
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | if its rows differ: `incoming/DIFFERS` is written, and the process starts again | the next start goes on |
//! | the files come into `incoming/state`, and every block is verified | tables that are complete stay, and the others come again (`transfer.rs`) |
//! | `incoming/COMPLETE` is written | the next start goes on |
//! | a log that lacks the applied entry of the new rows begins anew after that entry; term and vote stay | the next start repeats this |
//! | `incoming/state` becomes `state` | the rest of `incoming` is removed |
//!
//! Without `COMPLETE` the files are never taken over. A member that catches up without them removes them. A member that
//! joins gets its rows in the same place (`join.rs`).

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use metastore_proto::config::Settings;
use metastore_proto::data_dir::CHECKPOINTS;
use metastore_proto::peer::FilesRequest;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::transfer::{fetch, report_damage};
use super::{block_check, force, origin};
use crate::api::Context;
use crate::clock;
use crate::disk::ballast::Ballast;
use crate::disk::directories::create_durably;
use crate::disk::faults::{cause, io_fault};
use crate::disk::volume::free_bytes;
use crate::domain::Fault;
use crate::domain::cluster::member::Member;
use crate::raft::LogStore;
use crate::raft::log::files::FileLog;
use crate::replica::MemberStatus;
use crate::server::open;
use crate::store::Applied;
use crate::store::directory::{Directory, make_mark, remove_mark};
use crate::store::engine::rocks::verify_closed;

/// As `DIFFERS`, and the log is wrong, too.
const DIVERGED: &str = "DIVERGED";
const RETRY: Duration = Duration::from_secs(1);
/// How often a task that waits for a change of the board reads it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A sender that is silent for 10 s counts as gone. A live member answers a call every 2 s.
const SENDER_SILENT: Duration = Duration::from_secs(10);
/// Free bytes that RocksDB may need to open the present rows, and to flush new ones once.
const OPENING_BYTES: u64 = 128 << 20;
/// Bytes that a member writes besides its new rows when it opens them: the log, and the files in
/// which RocksDB lists its tables.
pub(super) const BESIDE_SNAPSHOT: u64 = 16 << 20;

/// The directory `incoming`, which receives the new rows.
pub(super) struct Incoming(PathBuf);

/// The space for new rows, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Space {
    pub free: u64,
    /// The part of `free` that must stay free.
    pub kept: u64,
}

/// Which rows a member that has data accepts in place of its own.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    /// The cluster id and this member's id.
    pub identity: (u64, u64),
    /// The rows must have this entry: the log may not have earlier ones any more.
    pub applied_min: u64,
    /// Bytes that must stay free.
    pub kept_bytes: u64,
    /// Otherwise only the leader sends, if there is one.
    pub from_any_member: bool,
}

/// `identity` is the cluster id and this member's id. The sender refuses if its rows do not fit into
/// `space`.
fn request((cluster_id, member_id): (u64, u64), space: Space) -> FilesRequest {
    FilesRequest {
        cluster_id,
        member_id,
        room_bytes: space.free.saturating_sub(space.kept),
        kept_bytes: space.kept,
        ..FilesRequest::default()
    }
}

impl Incoming {
    pub(crate) fn of(data: &Path) -> Self {
        Self(data.join("incoming"))
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.0.join("state")
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    pub(super) fn unmark(&self, name: &str) -> Result<(), Fault> {
        remove_mark(&self.0, name)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.has("COMPLETE")
    }

    /// The next start installs the new rows.
    pub(super) fn complete(&self) -> Result<(), Fault> {
        make_mark(&self.0, "COMPLETE")
    }

    /// Takes [`Self::complete`] back.
    pub(crate) fn reopen(&self) -> Result<(), Fault> {
        self.unmark("COMPLETE")
    }

    pub(super) fn make(&self) -> Result<(), Fault> {
        create_durably(&self.0).map_err(|error| io_fault(&self.0, "create", &error))
    }

    /// Free bytes for the new rows. The files of an earlier attempt are a part of these rows, or make room for them.
    pub(super) fn free_bytes(&self) -> u64 {
        free_bytes(&self.0) + bytes_in(&self.state())
    }

    /// Copies and verifies the rows of the leader, which is at one of `urls`. `identity` is the cluster id and
    /// this member's id. Calls `begins` when the leader has agreed. The leader refuses if the rows
    /// do not fit into `space`.
    pub(crate) async fn get(
        &self,
        urls: &[String],
        identity: (u64, u64),
        space: Space,
        begins: impl FnOnce(),
    ) -> Result<(), String> {
        self.get_verified(urls, request(identity, space), begins).await
    }

    /// Every way to a snapshot leads through here. Damaged files are removed, and their sender is told.
    async fn get_verified(
        &self,
        urls: &[String],
        request: FilesRequest,
        begins: impl FnOnce(),
    ) -> Result<(), String> {
        let sender = fetch(urls, request.clone(), &self.state(), begins).await?;
        let (new, began) = (self.state(), Instant::now());
        let verified = block_check::on_thread(move || verify_closed(&new)).await;
        match verified.and_then(|()| origin::write(&self.state(), sender.origin)) {
            Ok(()) => {
                let (bytes, took_ms) = (bytes_in(&self.state()), began.elapsed().as_millis());
                tracing::info!(bytes, took_ms, "every block of the snapshot is verified");
                Ok(())
            }
            Err(fault) if fault.is_damaged_store() => {
                let url = sender.url;
                tracing::error!(
                    url,
                    damage = cause(&fault),
                    "the snapshot of another member is damaged, and is not installed; if this repeats, check the \
                     disks of both members, and run etcdctl move-leader"
                );
                report_damage(&url, request).await;
                self.forget().await;
                // A sender of an earlier version would send the same files again at once.
                sleep(RETRY).await;
                Err(format!("the snapshot from {url} is damaged"))
            }
            Err(fault) => Err(fault.to_string()),
        }
    }

    /// Opens the new rows, and answers as [`open::peek`] does. Removes damaged files, so that the
    /// next attempt does not keep them.
    pub(crate) async fn open(&self, settings: &Settings) -> Result<(Applied, Vec<Member>), String> {
        let (settings, new) = (settings.clone(), self.state());
        let opened = spawn_blocking(move || {
            open::peek(&settings, &new).inspect_err(|fault| {
                if fault.is_damaged_store() {
                    drop(fs::remove_dir_all(&new));
                }
            })
        });
        opened.await.map_err(|error| error.to_string())?.map_err(|fault| fault.to_string())
    }

    /// Whether the partial copy can be deleted: this member has applied the entry `goal` without it, or the disk needs
    /// the space.
    fn is_dispensable(&self, status: &MemberStatus, goal: Option<u64>) -> bool {
        goal.is_some_and(|goal| status.applied_index() >= goal)
            || free_bytes(&self.0) < free_bytes_to_keep(status)
    }

    /// Removes the new rows. If that fails, the next process tries it again.
    async fn forget(&self) {
        let new = self.state();
        // There may be thousands of files, and this thread accepts the connections of clients.
        drop(spawn_blocking(move || fs::remove_dir_all(new)).await);
    }
}

/// Twice the free space at which core raises the alarm NOSPACE, which stops the writes of the whole cluster.
pub(super) fn free_bytes_to_keep(status: &MemberStatus) -> u64 {
    2 * status.keep_free_bytes()
}

fn bytes_in(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// Returns when this member is behind, and the new rows are complete: then the process is to start again.
pub(super) async fn when_behind(context: &Arc<Context>) {
    let incoming = Incoming::of(&context.settings().member.data_dir);
    loop {
        // An attempt was broken off, perhaps by a restart.
        let (mut has_part, mut goal) = (incoming.state().exists(), None);
        while !context.replica.status.is_behind() {
            goal = goal.or_else(|| context.replica.status.told_commit());
            if has_part && incoming.is_dispensable(&context.replica.status, goal) {
                has_part = false;
                incoming.forget().await;
            }
            sleep(POLL_INTERVAL).await;
        }
        tracing::warn!(
            "the leader has removed log entries that this member needs next, so this member copies \
             all data of the leader"
        );
        // Checks before each attempt, because a new leader may still have the entries.
        while context.replica.status.is_behind() {
            let Err(why) = get_while_serving(context).await else { return };
            tracing::warn!(reason = why, "cannot get the data of the leader, core tries again");
            sleep(RETRY).await;
        }
    }
}

async fn get_while_serving(context: &Arc<Context>) -> Result<(), String> {
    let leader = context.peers.get(context.replica.status.leader()).ok_or("there is no leader")?;
    let incoming = Incoming::of(&context.settings().member.data_dir);
    incoming.make().map_err(|fault| fault.to_string())?;
    let identity = &context.identity;
    let space =
        Space { free: incoming.free_bytes(), kept: free_bytes_to_keep(&context.replica.status) };
    let identity = (identity.cluster_id, identity.member_id);
    tokio::select! {
        got = incoming.get(&leader.urls, identity, space, || {}) => got?,
        () = another_leads(context, leader.id) => return Err("another member leads now".to_owned()),
    }
    // Checks that the new rows open before marking them complete: the next start relies on them.
    let settings = context.settings().clone();
    incoming.open(&settings).await?;
    make_mark(&incoming.0, "COMPLETE").map_err(|fault| fault.to_string())
}

/// Returns when the sender is gone, and another member leads. The new leader may need this member for its quorum, so this
/// member must not wait for the sender until the transfer ends.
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

/// Returns when the rows of this member differ from those of a majority: then the process is to start again.
pub(super) async fn when_different(context: &Arc<Context>) -> Result<(), Fault> {
    while !context.replica.status.is_different() {
        sleep(POLL_INTERVAL).await;
    }
    let incoming = Incoming::of(&context.settings().member.data_dir);
    incoming.make()?;
    if context.replica.status.has_diverged() {
        tracing::error!(
            "a majority of the members has a different history; this member stops serving, drops the writes that only \
             it has, and copies the leader's data"
        );
        return make_mark(&incoming.0, DIVERGED);
    }
    tracing::error!(
        "this member has different rows than a majority of the members; it stops serving and copies the leader's \
         data; check the disk"
    );
    make_mark(&incoming.0, "DIFFERS")
}

/// To be called before the data is opened: if its rows are known to differ, gets those of the leader.
pub(crate) async fn replace_different(
    settings: &Settings,
    directory: &Directory,
    status: &MemberStatus,
    ballast: &Arc<Ballast>,
) -> Result<(), Fault> {
    let incoming = Incoming::of(directory.path());
    // The last survivor has no other member to ask.
    let is_alone = force::is_pending(settings, directory);
    let has_diverged = incoming.has(DIVERGED);
    if incoming.has("DIFFERS") && !is_alone {
        status.set_was_different();
    }
    let is_due =
        (incoming.has("DIFFERS") || has_diverged) && !incoming.has("COMPLETE") && !is_alone;
    let identity = directory.identity()?.filter(|_| is_due);
    let Some(identity) = identity else { return Ok(()) };
    let (applied_min, members) = match open::peek(settings, &directory.state()) {
        Err(fault) if fault.is_damaged_store() && settings.member.cluster.len() > 1 => {
            (log_base(directory, ballast)?, Vec::new())
        }
        peeked => peeked.map(|(applied, members)| (applied.index, members))?,
    };
    let others = members.into_iter().filter(|member| member.id != identity.member_id);
    let mut urls: Vec<_> = others.flat_map(|member| member.peer_urls).collect();
    // The other members may have new URLs, which only the settings know.
    let listed = settings.member.cluster.iter().filter(|it| it.name != settings.member.name);
    urls.extend(listed.flat_map(|member| member.peer_urls.clone()));
    let identity = (identity.cluster_id, identity.member_id);
    // The indexes of another history mean nothing.
    let applied_min = if has_diverged { 0 } else { applied_min };
    let wanted =
        Wanted { identity, applied_min, kept_bytes: BESIDE_SNAPSHOT, from_any_member: false };
    status.set_waiting("the rows of this member differed; it gets those of the leader");
    while let Err(why) = get_newer(settings, &incoming, &urls, wanted).await {
        tracing::warn!(reason = why, "cannot get the data of the leader, core tries again");
        sleep(RETRY).await;
    }
    status.set_waiting("");
    make_mark(&incoming.0, "COMPLETE")
}

/// The entry after which the log begins. The log must be closed.
pub(super) fn log_base(directory: &Directory, ballast: &Arc<Ballast>) -> Result<u64, Fault> {
    Ok(FileLog::open(&directory.log(), Arc::clone(ballast))?.load()?.terms.base().index)
}

/// Gets the rows of the first member that sends fitting ones. The error has the reason of each URL.
pub(super) async fn get_newer(
    settings: &Settings,
    incoming: &Incoming,
    urls: &[String],
    wanted: Wanted,
) -> Result<(), String> {
    let mut reasons = Vec::new();
    for url in urls {
        let space = Space { free: incoming.free_bytes(), kept: wanted.kept_bytes };
        let from_any_member = wanted.from_any_member;
        let request = FilesRequest { from_any_member, ..request(wanted.identity, space) };
        let got = async {
            incoming.get_verified(std::slice::from_ref(url), request, || {}).await?;
            incoming.open(settings).await
        };
        let why = match got.await {
            Ok((new, _)) if new.index >= wanted.applied_min => return Ok(()),
            Ok(_older) => format!("{url}: the member has not applied all entries yet"),
            Err(why) => why,
        };
        if !reasons.contains(&why) {
            reasons.push(why);
        }
    }
    Err(if reasons.is_empty() { "no other member is known".to_owned() } else { reasons.join("; ") })
}

/// To be called before the data is opened: replaces the rows with a complete copy, if there is one.
/// A partial copy stays for [`when_behind`], unless the disk is nearly full.
pub(crate) fn install(
    settings: &Settings,
    directory: &Directory,
    ballast: &Arc<Ballast>,
) -> Result<(), Fault> {
    let incoming = Incoming::of(directory.path());
    let (new, is_complete) = (incoming.state(), incoming.has("COMPLETE"));
    let fault = |error: std::io::Error| io_fault(&incoming.0, "take over", &error);
    if is_complete && new.exists() {
        if open::move_log_to(settings, directory, &new, incoming.has(DIVERGED), ballast)? {
            directory.install_state(&new)?;
            tracing::info!("this member has taken over the data of the leader");
        } else {
            tracing::info!("this member has caught up without the data of the leader");
        }
    }
    // Removes the marker files first, so that a crash cannot leave a half-deleted copy marked.
    ["DIFFERS", DIVERGED, "DAMAGED", "COMPLETE"]
        .into_iter()
        .try_for_each(|mark| incoming.unmark(mark))?;
    let remove = |place: &Path| match fs::remove_dir_all(place) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(fault(error)),
        _ => Ok(()),
    };
    // On a full disk the present rows need the space.
    if is_complete || !new.exists() || free_bytes(&incoming.0) < OPENING_BYTES {
        remove(&incoming.0)?;
    }
    remove(&directory.path().join(CHECKPOINTS))
}
