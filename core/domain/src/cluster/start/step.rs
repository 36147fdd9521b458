//! The steps that a member can take while it starts. The `Display` implementation at the end of
//! this file says what each step does and why; `validate --explain` prints those texts.
//!
//! Names in capitals are marker files in the data directory. An *incarnation* is a random number
//! that identifies a data directory. A *forced recovery* makes this member the only member of its
//! cluster. A *standby* is a live copy of another cluster, its *source*. *Siblings* are the other
//! pods of the StatefulSet, and the *listed* members are those that the settings name.

use std::fmt;

use super::facts::Rejoin;
use crate::cluster::bootstrap::Reason;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartStep {
    /// Asks whether the other pods have a quorum without this one, whose data is damaged.
    AskForQuorum,
    /// Deletes `REJOIN`, so that the damaged data stays in use.
    KeepDamaged,
    /// Moves the data into `set-aside/`, because it is of no more use to the cluster. The value is
    /// the reason that the file `REJOIN` records, if that file exists.
    SetAside(Option<Rejoin>),
    /// Deletes `state/` and `log/`, whose creation was interrupted.
    DiscardUnfinished,
    /// Deletes `CREATING`, because the data is complete.
    FinishCreation,
    /// Converts data that has an older storage format.
    Migrate,
    /// Creates the file that keeps etcd from starting on this directory.
    Guard,
    /// Listens briefly for members that call this one, and writes `JOINING` if one does.
    AwaitCalls,
    /// Opens the peer port, if there are other members.
    Listen,
    /// Deletes `restoring/`, which an interrupted restore has left.
    DiscardRestore,
    /// Writes the number of the requested forced recovery to `FORCED`, so that the request is not
    /// used again. This also happens if there was no data to recover.
    RecordForce,
    /// Renames `RECOVER`, a pod's request for a forced recovery, to `RECOVERED`.
    RecordRecovery,
    /// Deletes `RECOVER` without a recovery.
    DropRequest,
    /// Asks the other pods, or on a host the other listed members, whether they have data.
    AskWhoHasData,
    /// Asks the listed members for the state of their bootstrap.
    AskBootstrapState,
    /// Asks whether the sidecar has found backups or a record of an earlier store.
    AskSidecar,
    /// Turns restored data into a new cluster.
    NameMembers,
    /// Durably agrees to bootstrap a cluster with these incarnations.
    Agree(Vec<u64>),
    /// Writes `JOINING`, so that this pod never creates a cluster.
    MarkJoining,
    /// Joins through the pods with these ordinals. If the list is empty, joins through the listed
    /// members that have data, or else through the member that has called this one.
    Join(Vec<u32>),
    /// Restores the data that METASTORE_RESTORE_FROM names.
    Restore,
    /// Makes the first copy of a standby.
    Copy,
    /// Writes `REJOIN`, so that the data is set aside.
    BeginPromotion,
    /// Restores the data that was set aside.
    Promote,
    /// Waits while another pod leads a different cluster.
    CheckCluster,
    /// Fetches a snapshot, because the data differs from the majority's.
    Replace,
    /// Fetches a snapshot, because the files are damaged.
    Repair,
    /// Measures the disk, and deletes temporary files.
    Prepare,
    /// Replaces the data with the snapshot that was fetched.
    Install,
    /// Performs a forced recovery.
    Force,
    /// Deletes the markers of damaged, different or duplicate data, and tidies the directory for
    /// incoming snapshots.
    ClearMarkers,
    /// Pauses, and discards the other members' responses so that they are asked again.
    Wait(Wait),
    /// Exits without changing any data.
    Refuse(Refusal),
    /// A final step: creates the cluster of these incarnations. If the list is empty, this member
    /// is the only one.
    Create(Vec<u64>),
    /// A final step: opens the existing data.
    Open,
}

/// Why a starting member waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// The members cannot agree to bootstrap a cluster yet, for this reason.
    Bootstrap(Reason),
    /// The directory contains data of etcd, and another member may still be restoring its copy.
    BesideEtcd,
    /// No cluster exists yet, and the settings do not allow creating one.
    OnlyJoins,
    /// The sidecar has found evidence of an earlier store, or is still looking for it.
    EarlierStore,
    /// No pod of the cluster that this pod was joining responds.
    KnownCluster,
    /// These siblings have data.
    WithData(Vec<u32>),
    /// These siblings may have data.
    Silent(Vec<u32>),
    /// The StatefulSet's number of replicas is not known, for this reason.
    Replicas(String),
    /// This pod waits until the pods with lower ordinals have created the cluster.
    Cluster,
    /// This pod waits until pod 0 has restored the data.
    Restore,
    /// This member waits until pod 0, or the first listed member, has copied the source.
    Copy,
}

/// Why core exits. It has changed no data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The identity of the data is missing, damaged or of an unknown format.
    Unusable,
    /// The directory contains a restore that has not finished.
    UnfinishedRestore,
    /// A forced recovery is requested, but the directory is empty.
    ForceWithoutData,
    /// Another process has run with this member's id.
    Duplicate,
    /// A new cluster would be created beside data of etcd.
    BesideEtcd,
    /// A new cluster would be created beside a complete snapshot.
    BesideSnapshot,
    /// The data was restored from an etcd member, and the settings list too few of its peers.
    OmitsPeers,
    /// The directory is empty, and the settings do not allow creating a cluster.
    OnlyJoins,
}

impl StartStep {
    /// Whether the step restores existing data into the data directory.
    pub fn restores(&self) -> bool {
        matches!(self, Self::Restore | Self::Copy | Self::Promote)
    }
}

impl fmt::Display for StartStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AskForQuorum => "ask whether the other pods have a quorum: the data is damaged",
            Self::KeepDamaged => "keep the damaged data: the other pods have no quorum",
            Self::SetAside(_) => "move the data to set-aside/: it is of no use to the cluster",
            Self::DiscardUnfinished => "delete state/ and log/: their creation was interrupted",
            Self::FinishCreation => "delete CREATING: the data is complete",
            Self::Migrate => "migrate the data: it has an older storage format",
            Self::Guard => "create the file member: etcd must not start on this directory",
            Self::AwaitCalls => "listen for members of an earlier cluster, and join any that calls",
            Self::Listen => "open the peer port, if there are other members",
            Self::DiscardRestore => "delete restoring/: the restore was interrupted",
            Self::RecordForce => "record METASTORE_FORCE_NEW_CLUSTER as used: a value works once",
            Self::RecordRecovery => "record METASTORE_RECOVER_FROM as used: a value works once",
            Self::DropRequest => "delete RECOVER: the request has expired, or there is no data",
            Self::AskWhoHasData => "ask the other members whether they have data: this one is new",
            Self::AskBootstrapState => {
                "ask the listed members, to join or bootstrap: there is no data"
            }
            Self::AskSidecar => "wait while the sidecar finds evidence of an earlier store",
            Self::NameMembers => "make a new cluster of the data: it was restored",
            Self::Agree(_) => "agree on the first members: none of them has data",
            Self::MarkJoining => "record that a cluster exists: another pod has data",
            Self::Join(_) => "join the cluster: another member has data",
            Self::Restore => "restore METASTORE_RESTORE_FROM: no pod has data",
            Self::Copy => "copy METASTORE_FOLLOW, to become its standby: no member has data",
            Self::BeginPromotion => {
                "stop using the data: METASTORE_FOLLOW_PROMOTE names its cluster"
            }
            Self::Promote => "restore set-aside/ as a new cluster: the standby is promoted",
            Self::CheckCluster => "wait while another pod leads a different cluster",
            Self::Replace => "fetch a snapshot: the data differs from the majority's",
            Self::Repair => "fetch a snapshot: the files are damaged",
            Self::Prepare => "measure the disk, and delete temporary files",
            Self::Install => "install the snapshot in incoming/: it is complete",
            Self::Force => "remove all other members: a forced recovery is requested",
            Self::ClearMarkers => "delete the markers of damaged, different or duplicate data",
            Self::Wait(_) => "wait for the other members",
            Self::Refuse(_) => "exit",
            Self::Create(_) => "create a new, empty cluster: there is no data",
            Self::Open => "open the data, and serve: the directory belongs to a member",
        })
    }
}
