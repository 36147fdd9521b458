//! Opens the data of a member, or bootstraps a new cluster in an empty directory.
//!
//! The data has two *parts*: the store (RocksDB) and the raft log. The *ballast* is a reserve of
//! disk space that is released when the disk is full. An *incarnation* is a random number that
//! identifies a data directory.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use metastore_domain::Fault;
use metastore_domain::cluster::member::Member;
use metastore_messages::failpoints::{Failpoint, Limit};
use metastore_settings::{ListedMember, RaftLogCompression, Settings};
use rand::RngExt;
use sha2::{Digest, Sha256};
use tokio::task::spawn_blocking;

use super::limits::{queue_memory, store_budget};
use super::log_commands::has_uncommitted_auth_change;
use crate::api;
use crate::api::peer::LatestCall;
use crate::disk::ballast::Ballast;
use crate::disk::faults::damaged;
use crate::disk::private;
use crate::disk::volume::volume_bytes;
use crate::raft::LogPosition;
use crate::raft::log::files::FileLog;
use crate::replica::{
    DiskShare, FIRST_BASE, Inbox, LeaseKeeper, MemberStatus, Proposer, Quota, Replica,
    ReplicaConfig, WriteSizes, bootstrap,
};
use crate::store::columns::{FORMAT, FORMAT_COMPRESSED_LOG};
use crate::store::directory::{Directory, Environment, Identity, Incarnation};
use crate::store::engine::leftovers;
use crate::store::engine::rocks::{OpenMode, RocksEngine};
use crate::store::snapshot::{Incoming, origin};
use crate::store::{Applied, Store};

/// How often the leader writes the remaining time of long leases to the log, as in etcd.
const LEASE_CHECKPOINT_MS: i64 = 300_000;
/// The number of log entries between two consistency checks. All members must use the same number.
const COMPARED_ENTRIES: u64 = 1024;
/// The limit of the backlog of entries that wait to be applied. It fits two groups of large
/// entries, so that the next group is ready when one has been applied.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// The replica of a member whose data is open, and the handles that other threads use.
pub(crate) struct Opened {
    /// The ids of the cluster and of this member.
    pub identity: api::Identity,
    pub proposer: Proposer,
    pub store: Store,
    pub replica: Replica,
    /// The queue to the replica.
    pub inbox: Arc<Inbox>,
    pub leases: Arc<LeaseKeeper>,
    pub quota: Arc<Quota>,
}

/// The state that the steps of a start share before the data is open.
#[derive(Clone)]
pub(crate) struct Opening {
    pub settings: Arc<Settings>,
    pub directory: Arc<Directory>,
    pub status: Arc<MemberStatus>,
    pub ballast: Arc<Ballast>,
    /// The URLs that the latest call to the peer port has named.
    pub calls: LatestCall,
}

impl Opening {
    pub(crate) fn new(
        settings: &Settings,
        directory: Directory,
        status: Arc<MemberStatus>,
    ) -> Self {
        let ballast = Arc::new(Ballast::new(directory.path(), settings.store.ballast_bytes));
        Self {
            settings: Arc::new(settings.clone()),
            directory: Arc::new(directory),
            status,
            ballast,
            calls: LatestCall::default(),
        }
    }

    /// Runs `work` on a pool thread, so that a signal can still end core if the disk is slow or
    /// hangs.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let opening = self.clone();
        spawn_blocking(move || work(&opening)).await.unwrap_or_else(|error| {
            Err(Fault::system(format!("the data was not opened: {error}; start core again")))
        })
    }

    /// Reads the member's identity. Fails if the directory contains no data.
    pub(crate) fn identity(&self) -> Result<Identity, Fault> {
        let missing = || damaged(format!("{}: it has no data", self.directory.path().display()));
        self.directory.identity()?.ok_or_else(missing)
    }

    /// The directory in which a snapshot from another member is received.
    pub(crate) fn incoming(&self) -> Incoming {
        Incoming::of(self.directory.path())
    }
}

/// The first members of a cluster, as the settings, DNS or a StatefulSet list them.
#[derive(Clone)]
pub(crate) struct FirstMembers {
    pub token: String,
    pub members: Vec<ListedMember>,
    /// This member's name in the list.
    pub name: String,
}

impl FirstMembers {
    pub(crate) fn of(Settings { member, .. }: &Settings) -> Self {
        let token = member.initial_cluster_token.clone();
        let name = member.name.clone();
        Self { token, members: member.cluster.clone(), name }
    }

    /// Returns the list on which the first members agreed, if the data directory has recorded one.
    /// It takes precedence, because the configured list may have changed since. Otherwise returns a
    /// copy of `self`.
    pub(crate) fn as_agreed(&self, incarnation: &Incarnation) -> Self {
        let Some(Environment { token, members }) = incarnation.environment.clone() else {
            return self.clone();
        };
        // `agreed` contains the incarnation number of each of the `members`, in the same order.
        let own_index = incarnation.agreed.iter().position(|it| *it == incarnation.number);
        let name = match own_index.and_then(|at| members.get(at)) {
            Some((agreed_name, _peer_urls)) => agreed_name.clone(),
            None => self.name.clone(),
        };
        let members = members.into_iter().map(|(name, peer_urls)| ListedMember { name, peer_urls });
        Self { token, members: members.collect(), name }
    }
}

/// Opens the existing data of a member.
pub(super) fn open(opening: &Opening) -> Result<Opened, Fault> {
    Failpoint::BeforeOpen.reach();
    let settings = &opening.settings;
    let identity = opening.identity()?;
    // RocksDB needs some space to open. If the disk is full, free the ballast and try again. If it
    // is still full, remove the store's unfinished files and try once more.
    let attempt = || set_log_compression(opening, open_parts(opening)?);
    let mut parts = attempt();
    for free_space in [free_ballast, free_leftovers] {
        if parts.as_ref().is_err_and(Fault::is_disk_full) {
            let has_freed = free_space(opening);
            if has_freed {
                parts = attempt();
            }
        }
    }
    let parts = parts?;
    // With DNS discovery, the stored name is the member's host and port, so a difference does not
    // mean that it was renamed.
    if identity.name != settings.member.name && settings.member.discovery.is_none() {
        tracing::info!(was = identity.name, is = settings.member.name, "the member has a new name");
    }
    assemble(opening, &identity, parts)
}

/// Turns the compression of the log on or off. While the log may contain a compressed segment, the
/// file `IDENTITY` declares the storage format that allows one.
fn set_log_compression(
    opening: &Opening,
    (store, mut log): (Store, FileLog),
) -> Result<(Store, FileLog), Fault> {
    let compresses = match opening.settings.raft.log_compression {
        RaftLogCompression::Auto => store.may_compress_log()?,
        RaftLogCompression::Lz4 => true,
        RaftLogCompression::Off => false,
    };
    let directory = &opening.directory;
    let identity = opening.identity()?;
    let declares_compression = identity.format == FORMAT_COMPRESSED_LOG;
    if compresses {
        if !declares_compression {
            directory.write_identity(&Identity { format: FORMAT_COMPRESSED_LOG, ..identity })?;
            tracing::info!("the raft log is compressed from now on");
        }
        log.compress()?;
    } else if declares_compression {
        log = log.decompress()?;
        directory.write_identity(&Identity { format: FORMAT, ..identity })?;
        tracing::info!("the raft log is decompressed");
    }
    Ok((store, log))
}

/// Builds the replica, and the handles that other threads use, from an open store and log.
fn assemble(
    opening: &Opening,
    identity: &Identity,
    (store, mut log): (Store, FileLog),
) -> Result<Opened, Fault> {
    let Opening { settings, directory, status, ballast, .. } = opening;
    // If the store was installed from a snapshot, its origin is the member that has sent it.
    let snapshot_origin = origin::read(&directory.state());
    status.update(|state| state.origin = snapshot_origin);
    directory.mark_used()?;
    // Other users of the host must not read the data.
    private::tighten(directory.path());
    // If the log cannot be read, assume that it contains a change of users.
    let had_uncommitted_auth_change = has_uncommitted_auth_change(&mut log).unwrap_or(true);
    status.update(|state| state.had_uncommitted_auth_change = had_uncommitted_auth_change);

    let proposer = Proposer { member: identity.member_id, boot: rand::rng().random() };
    let inbox = Arc::new(Inbox::for_memory(queue_memory(settings)));
    let woken = Arc::clone(&inbox);
    log.wake_when_synced(move || woken.wake());
    let leases = Arc::new(LeaseKeeper::default());

    let replica = Replica::open(
        replica_config(settings, &proposer),
        store.clone(),
        Box::new(log),
        Arc::clone(status),
        Arc::clone(&leases),
    )?;

    let status = Arc::clone(status);
    let ballast = Arc::clone(ballast);
    let quota =
        Quota::new(identity.member_id, status, ballast, store.clone(), disk_share(settings));
    Ok(Opened {
        identity: api::Identity { cluster_id: identity.cluster_id, member_id: identity.member_id },
        proposer,
        store,
        replica,
        inbox,
        leases,
        quota: Arc::new(quota),
    })
}

fn replica_config(settings: &Settings, proposer: &Proposer) -> ReplicaConfig {
    let tick_ms = settings.raft.heartbeat_interval.as_millis().max(1);
    let election_ms = settings.raft.election_timeout.as_millis();
    // A large delete is applied in several steps. Tests may change their size.
    let keys_per_delete_step = Limit::DeletePartKeys.or(WriteSizes::USUAL.part_keys);
    ReplicaConfig {
        member: proposer.member,
        boot: proposer.boot,
        // Raft requires an election timeout that is longer than the one tick of a heartbeat.
        election_ticks: usize::try_from(election_ms / tick_ms).unwrap_or(usize::MAX).max(2),
        election_timeout_ms: i64::try_from(election_ms).unwrap_or(i64::MAX),
        unix_ms: crate::clock::unix_ms(),
        lease_checkpoint_ms: LEASE_CHECKPOINT_MS,
        snapshot_catchup_entries: settings.raft.snapshot_catchup_entries,
        compared_entries: COMPARED_ENTRIES,
        log_bytes_max: log_bytes_max(settings),
        backlog_bytes_max: BACKLOG_BYTES_MAX,
        sizes: WriteSizes { part_keys: keys_per_delete_step, ..WriteSizes::USUAL },
        clock: crate::clock::monotonic_us,
    }
}

/// The settings that determine how much disk space this member may use.
pub(super) fn disk_share(settings: &Settings) -> DiskShare {
    DiskShare {
        directory: settings.member.data_dir.clone(),
        quota_backend_bytes: settings.store.quota_backend_bytes,
        capacity_bytes: settings.store.disk_capacity_bytes,
    }
}

/// How much of the log is kept for members that are down or slow: a twentieth of the volume, but at
/// most 1 GiB.
fn log_bytes_max(settings: &Settings) -> u64 {
    let volume = match settings.store.disk_capacity_bytes {
        // No capacity is configured.
        0 => volume_bytes(&settings.member.data_dir),
        share => share,
    };
    (volume / 20).min(Limit::KeptLogBytes.or(1 << 30) as u64)
}

/// Deletes the ballast, and returns whether there was one. On a full disk, this makes room to open
/// the store, and for the deletes that free more space.
pub(super) fn free_ballast(opening: &Opening) -> bool {
    log_deletion("the ballast", opening.ballast.release())
}

fn free_leftovers(opening: &Opening) -> bool {
    let removed = leftovers::remove(&opening.directory.state());
    log_deletion("unfinished files of the store", removed.map(|bytes| bytes > 0))
}

/// Logs the result of deleting `what`, and returns whether anything was deleted.
fn log_deletion(what: &str, removed: Result<bool, impl Display>) -> bool {
    match &removed {
        Ok(true) => tracing::warn!("the disk is full, so core has deleted {what}"),
        Ok(false) => {}
        Err(error) => tracing::warn!(%error, "the disk is full, and core cannot delete {what}"),
    }
    removed.unwrap_or(false)
}

/// Creates the data of one of a new cluster's first members. All of them create the same state. If
/// core crashes before this has finished, the next start begins again.
///
/// `incarnations` contains one number for each first member. It is empty if this member is the only
/// one.
pub(super) fn create(
    opening: &Opening,
    first_members: &FirstMembers,
    incarnations: &[u64],
) -> Result<Opened, Fault> {
    let directory = &opening.directory;
    let incarnation = opening.directory.ensure_incarnation()?;
    let FirstMembers { token, members, name } = &first_members.as_agreed(&incarnation);
    let alone = [incarnation.number];
    let incarnations = if incarnations.is_empty() { &alone[..] } else { incarnations };
    let founders = members.iter().zip(incarnations).map(|(listed, incarnation)| Member {
        id: derive_id(&["member", token, &listed.peer_urls.join(","), &incarnation.to_string()]),
        name: listed.name.clone(),
        peer_urls: listed.peer_urls.clone(),
        ..Member::default()
    });
    let founders: Vec<_> = founders.collect();
    let mut ids: Vec<_> = founders.iter().map(|member| member.id.to_string()).collect();
    ids.sort();
    let own_id = founders.iter().find(|member| member.name == *name).map(|member| member.id);
    let identity = Identity {
        format: FORMAT,
        cluster_id: derive_id(&["cluster", token, &ids.join(",")]),
        member_id: own_id.unwrap_or_default(),
        name: name.clone(),
    };

    let member_count = founders.len();
    directory.begin()?;
    let (store, log) = create_parts(opening)?;
    bootstrap(&store, founders)?;
    directory.finish(&identity)?;
    tracing::info!(
        cluster = format!("{:x}", identity.cluster_id),
        member = format!("{:x}", identity.member_id),
        members = member_count,
        "made a new cluster"
    );
    assemble(opening, &identity, set_log_compression(opening, (store, log))?)
}

/// Opens the store in the directory `state` only to read its applied entry and the cluster's
/// members.
pub(super) fn read_applied_and_members(
    settings: &Settings,
    state: &Path,
) -> Result<(Applied, Vec<Member>), Fault> {
    let engine = RocksEngine::open_with_budget(state, OpenMode::Existing, store_budget(settings))?;
    let recovered = Store::new(Arc::new(engine)).recover()?;
    Ok((recovered.applied, recovered.machine.membership.members.into_values().collect()))
}

/// Opens the store and the log, which must exist.
pub(super) fn open_parts(opening: &Opening) -> Result<(Store, FileLog), Fault> {
    let Opening { settings, directory, ballast, .. } = opening;
    for part in [directory.state(), directory.log()] {
        if !part.is_dir() {
            let fault = damaged(format!("{}: this directory is missing", part.display()));
            // If the log is still there, only the rows are lost, and a snapshot can repair them.
            return Err(if directory.log().is_dir() { fault.into_damaged_rows() } else { fault });
        }
    }
    let engine = RocksEngine::open_with_budget(
        &directory.state(),
        OpenMode::Existing,
        store_budget(settings),
    )?;
    let log = FileLog::open(&directory.log(), Arc::clone(ballast))?;
    Ok((Store::new(Arc::new(engine)), log))
}

/// Creates an empty store and an empty log.
fn create_parts(opening: &Opening) -> Result<(Store, FileLog), Fault> {
    let Opening { settings, directory, ballast, .. } = opening;
    let engine = RocksEngine::open_with_budget(
        &directory.state(),
        OpenMode::Create,
        store_budget(settings),
    )?;
    // The log begins after `FIRST_BASE`, so that a member that joins later must fetch a snapshot.
    // The log alone would not tell it the initial voters.
    let base = LogPosition { index: FIRST_BASE.index, term: FIRST_BASE.term };
    let log = FileLog::create(&directory.log(), base, Arc::clone(ballast))?;
    Ok((Store::new(Arc::new(engine)), log))
}

/// Derives an id from `parts`, so that every member computes the same id. It is never 0.
fn derive_id(parts: &[&str]) -> u64 {
    let digest = Sha256::digest(parts.join("\0"));
    let first = digest.first_chunk::<8>().copied().unwrap_or_default();
    // With the highest bit set it cannot be mistaken for a small number.
    u64::from_be_bytes(first) | (1 << 63)
}
