//! Everything that the decisions of a start depend on.

use crate::cluster::bootstrap::Candidate;
use crate::cluster::siblings::{Replicas, Siblings};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    pub disk: Disk,
    pub wishes: Wishes,
    pub known: Known,
}

impl Facts {
    /// Whether this start makes the member the only one of its cluster.
    pub fn is_forcing(&self) -> bool {
        let Self { disk, wishes, .. } = self;
        disk.has_served() && (wishes.force > disk.forced || disk.request == Request::Fresh)
    }
}

/// The contents of the data directory.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Disk {
    pub data: Data,
    /// `CREATING` exists.
    pub is_creating: bool,
    /// The incarnations with which this directory has agreed to bootstrap; empty if it has not.
    pub agreed: Vec<u64>,
    /// `VOLUME` has the names of those members. Older releases did not store them.
    pub has_agreed_names: bool,
    /// `restoring/` exists.
    pub is_restoring: bool,
    /// `state/RESTORED` exists: the members of the restored data have no names yet.
    pub is_restored: bool,
    /// The restored data is that of one etcd member, and the settings list too few of its peers.
    pub omits_peers: bool,
    /// The file `member` exists, so etcd refuses to start.
    pub has_guard: bool,
    /// A subdirectory contains data of etcd, as `member.old` does.
    pub has_etcd_data: bool,
    /// `DUPLICATE` exists.
    pub is_duplicate: bool,
    /// The number in `FORCED`; 0 without that file.
    pub forced: u32,
    pub request: Request,
    /// `JOINING` exists.
    pub is_joining: bool,
    /// The reason in `REJOIN`.
    pub rejoin: Option<Rejoin>,
    /// `set-aside.part/` exists.
    pub is_setting_aside: bool,
    /// `incoming/DIFFERS` or `incoming/DIVERGED` exists.
    pub differs: bool,
    /// `incoming/DAMAGED` exists.
    pub is_damaged: bool,
    /// `incoming/COMPLETE` exists.
    pub has_snapshot: bool,
    pub to_promote: ToPromote,
}

/// Where the directory has data of the standby that the settings promote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ToPromote {
    #[default]
    Nowhere,
    InUse,
    /// It was set aside for the promotion.
    Aside,
}

impl Disk {
    /// Whether the data is that of a member that may have served. Restored data has not.
    pub fn has_served(&self) -> bool {
        self.data == Data::Member && !self.is_restored
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Data {
    #[default]
    None,
    /// Files of a first start, a join or a restore that a crash has interrupted.
    Unfinished,
    /// Data of an older storage format, or of an unfinished migration.
    Old,
    Member,
    /// Data whose identity is missing, damaged or of an unknown format.
    Unusable,
}

/// The file `RECOVER`, with which a pod restarts itself into a forced recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Request {
    #[default]
    None,
    Fresh,
    /// The pod was stopped instead of restarted, and the majority may be back.
    Expired,
}

/// Why a member's data is of no more use to its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rejoin {
    /// It has left the cluster because its pod was scaled away.
    Left,
    /// Another member has removed it. After a forced recovery it may have writes that the cluster
    /// lacks.
    Removed,
    Damaged,
    /// It is restored as a new cluster.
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
pub struct Wishes {
    /// The number of the forced recovery that is asked for; 0 if none is.
    pub force: u32,
    /// A member without data refuses `force`, instead of ignoring it.
    pub force_needs_data: bool,
    /// The member may join a cluster, and must not create one.
    pub only_joins: bool,
    /// The settings name a source to copy if no member has data.
    pub follows: bool,
    /// The settings or DNS list other members.
    pub lists_others: bool,
    pub pod: Option<Pod>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pod {
    pub ordinal: u32,
    /// The settings name a source to restore if no pod has data.
    pub restores: bool,
    /// The settings name a standby whose data pod 0 promotes.
    pub promotes: bool,
}

/// What this process has done and heard. A crash loses it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Known {
    pub has_tried_guard: bool,
    pub is_listening: bool,
    pub has_checked_cluster: bool,
    pub has_tried_repair: bool,
    pub is_prepared: bool,
    pub has_forced: bool,
    /// Whether the other pods have a quorum without this one.
    pub others_have_quorum: Option<bool>,
    /// The answers of the other pods; on a host, those of the other listed members.
    pub siblings: Option<(Replicas, Siblings)>,
    pub listed: Option<Listed>,
}

/// The answers of the first members, as [`crate::cluster::bootstrap::next`] takes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub own: usize,
    pub members: Vec<(String, Option<Candidate>)>,
}
