//! The facts from which a starting member chooses its next step: the contents of its data
//! directory, its settings, and what it has done so far.
//!
//! Names in capitals are marker files in the data directory. A *forced recovery* makes this member
//! the only member of its cluster, like etcd's `--force-new-cluster`. A *standby* is a live copy of
//! another cluster, and *promoting* it restores its data as a new, writable cluster.

use crate::cluster::bootstrap::Candidate;
use crate::cluster::siblings::{Replicas, Siblings};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    /// The contents of the data directory.
    pub disk: Disk,
    /// What the settings ask of this start.
    pub options: StartOptions,
    /// What this process has done and learned so far.
    pub progress: StartProgress,
}

impl Facts {
    /// Whether this start must perform a forced recovery. That requires data that has served, and
    /// either an unused request in the settings or a fresh request in `RECOVER`.
    pub fn is_forcing(&self) -> bool {
        let Self { disk, options, .. } = self;
        let is_requested_by_settings = options.has_unused_force_number(disk);
        let is_requested_by_pod = disk.request == RecoveryRequest::Fresh;
        disk.has_served() && (is_requested_by_settings || is_requested_by_pod)
    }
}

/// The contents of the data directory.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Disk {
    pub data: Data,
    /// `CREATING` exists: the creation of the data has begun, and was not recorded as complete.
    pub is_creating: bool,
    /// The ids of the data directories with which this one has agreed to create a new cluster, as
    /// `VOLUME` records them. It is empty if there is no agreement.
    pub agreed: Vec<u64>,
    /// `VOLUME` also contains the member names for `agreed`. Older releases did not store them.
    pub has_agreed_names: bool,
    /// `restoring/` exists: a restore has begun and was not cleaned up.
    pub is_restoring: bool,
    /// `state/RESTORED` exists: the members of the restored data have no names yet.
    pub is_restored: bool,
    /// The data was restored from one etcd member, and the settings omit some of that member's
    /// peers. The start is then refused, unless the settings ask for a forced recovery.
    pub omits_peers: bool,
    /// The guard file `member` exists. It keeps etcd from starting on this directory, because etcd
    /// needs a subdirectory of that name.
    pub has_guard: bool,
    /// A subdirectory contains data of etcd, as `member.old` does.
    pub has_etcd_data: bool,
    /// `DUPLICATE` exists: another process has had this member's id, or this is a second store.
    pub is_duplicate: bool,
    /// The number of the last forced recovery that was used, from `FORCED`. It is 0 without that
    /// file.
    pub forced: u32,
    /// The state of `RECOVER`, a pod's own request for a forced recovery.
    pub request: RecoveryRequest,
    /// `JOINING` exists: a cluster is known to exist, so this member must not create one.
    pub is_joining: bool,
    /// The reason in `REJOIN`, which requests that the data be moved into `set-aside/`.
    pub rejoin: Option<Rejoin>,
    /// `set-aside.part/` exists: that move was interrupted.
    pub is_setting_aside: bool,
    /// `incoming/DIFFERS` or `incoming/DIVERGED` exists: the data differs from the majority's.
    pub differs: bool,
    /// `incoming/DAMAGED` exists: the member has found damage in its files.
    pub is_damaged: bool,
    /// `incoming/COMPLETE` exists: a received snapshot is ready to be installed.
    pub has_snapshot: bool,
    pub to_promote: ToPromote,
}

impl Disk {
    /// Whether the directory contains the data of a member that may have served clients. Freshly
    /// restored data does not count.
    pub fn has_served(&self) -> bool {
        self.data == Data::Member && !self.is_restored
    }
}

/// The location of the standby's data that the settings ask to promote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ToPromote {
    #[default]
    Nowhere,
    /// It is the member's current data.
    InUse,
    /// It was set aside for the promotion.
    Aside,
}

/// The kind of data that the directory contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Data {
    #[default]
    None,
    /// Files of a first start, a join or a restore that a crash has interrupted.
    Unfinished,
    /// Data of an older storage format, or of an unfinished migration.
    Old,
    /// The complete data of a member, in the current format.
    Member,
    /// Data whose identity is missing, damaged or of an unknown format.
    Unusable,
}

/// The file `RECOVER`, with which a pod restarts itself into a forced recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum RecoveryRequest {
    #[default]
    None,
    /// The pod has just restarted itself, and must perform the recovery.
    Fresh,
    /// The pod was stopped instead of restarted, and the majority may be back.
    Expired,
}

/// Why a member's data is of no more use to its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rejoin {
    /// The member has left the cluster because its StatefulSet was scaled down.
    Left,
    /// Another member has removed this member. If a forced recovery did so, the data may contain
    /// writes that the cluster lacks.
    Removed,
    Damaged,
    /// The data belongs to a standby, and is to be restored as a new cluster.
    Promoted,
}

impl Rejoin {
    pub fn name(self) -> &'static str {
        match self {
            Self::Left => "left",
            Self::Removed => "removed",
            Self::Damaged => "damaged",
            Self::Promoted => "promoted",
        }
    }
}

/// What the settings ask of a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StartOptions {
    /// The number of the requested forced recovery, or 0 if none is requested. It takes effect only
    /// if it is higher than [`Disk::forced`], so each number works once.
    pub force: u32,
    /// If `force` is set and the member has no data, it refuses to start instead of ignoring
    /// `force`.
    pub force_needs_data: bool,
    /// The member may join a cluster, and must not create one.
    pub only_joins: bool,
    /// The settings name a cluster to follow as a standby. It is copied if no member has data.
    pub follows: bool,
    /// The settings or DNS list other members.
    pub lists_others: bool,
    /// This is `None` if the member runs on a host, and not in a StatefulSet.
    pub pod: Option<Pod>,
}

impl StartOptions {
    /// Whether the settings request a forced recovery with a number that `disk` has not recorded as
    /// used.
    pub(super) fn has_unused_force_number(&self, disk: &Disk) -> bool {
        self.force > disk.forced
    }
}

/// The settings that apply only to a pod of a StatefulSet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pod {
    pub ordinal: u32,
    /// The settings name a source to restore if no pod has data.
    pub restores: bool,
    /// The settings name a standby whose data pod 0 promotes.
    pub promotes: bool,
}

/// What this process has done, and what it has learned from other members. It is lost in a crash.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StartProgress {
    /// It has tried to create the guard file ([`Disk::has_guard`]).
    pub has_tried_guard: bool,
    /// It has listened for calls from the members of an earlier cluster.
    pub has_awaited_calls: bool,
    /// It has opened the peer port, if it needs one.
    pub is_listening: bool,
    /// It has verified that no other pod leads a different cluster.
    pub has_checked_cluster: bool,
    /// It has tried to fetch a snapshot to replace damaged files.
    pub has_tried_repair: bool,
    /// It has measured the disk, and deleted temporary files.
    pub is_prepared: bool,
    /// It has performed a forced recovery.
    pub has_forced: bool,
    /// Whether the other pods have a quorum without this one.
    pub others_have_quorum: Option<bool>,
    /// The responses of the other pods, or on a host the responses of the other listed members.
    /// They come with the expected number of members, and are `None` until the members are asked.
    pub siblings: Option<(Replicas, Siblings)>,
    /// The responses of the members that would bootstrap together, or `None` until they are asked.
    pub listed: Option<Listed>,
    /// Whether the sidecar allows an empty store, or `None` until it is asked. It allows none while
    /// it finds backups or a record of an earlier store, or is still looking for them.
    pub may_begin_empty: Option<bool>,
}

/// The responses of the members that are listed for a new cluster, as
/// [`crate::cluster::bootstrap::next`] takes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The index of this member in `members`.
    pub own: usize,
    /// The name of each member, and its newest response or `None` if it has not responded.
    pub members: Vec<(String, Option<Candidate>)>,
}
