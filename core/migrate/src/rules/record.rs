//! The record in which a host keeps the progress of its migration between commands. It is stored as
//! JSON, so the names of fields and variants must not change.
//!
//! A *move in* replaces etcd by metastore, and the commands `undo stop` and `undo start` revert it.
//! A *move out* replaces metastore by etcd, and `move-out cancel` reverts it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    Etcd,
    Metastore,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Etcd => "etcd",
            Self::Metastore => "metastore",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Direction {
    /// From etcd to metastore.
    In,
    /// From metastore to etcd.
    Out,
}

impl Direction {
    pub(crate) fn source(self) -> Server {
        match self {
            Self::In => Server::Etcd,
            Self::Out => Server::Metastore,
        }
    }

    pub(crate) fn target(self) -> Server {
        match self {
            Self::In => Server::Metastore,
            Self::Out => Server::Etcd,
        }
    }
}

/// Where metastore runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Route {
    /// In its own systemd units.
    OwnUnits,
    /// In `etcd.service`, through a drop-in.
    EtcdUnit,
    /// In kubeadm's static Pod for etcd.
    Kubeadm,
}

/// How far a host has come. The rules compare stages, so their order matters. A stage that ends in
/// "-ing" is recorded before the change begins, so that the same command can complete it after a
/// kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    /// The migration was undone or cancelled, or its last rehearsal has failed.
    Idle,
    /// `undo start` is starting etcd again.
    Undoing,
    /// `move-out cancel` is starting metastore again.
    Cancelling,
    /// The rehearsal has passed, and the old server still runs. The later stages follow in order.
    Prepared,
    /// On the member whose data will be converted, this stage is recorded only after a linearizable
    /// read has proved that the member has every committed entry.
    Stopping,
    Stopped,
    /// The data is being converted (move in) or exported (move out). Only one host does that.
    Converting,
    Converted,
    /// The host is being changed over to the new server.
    Switching,
    Started,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Member {
    pub name: String,
    pub peer_urls: Vec<String>,
    /// The member's client ports. A single member of metastore does not open its peer port, so only
    /// these show that it runs.
    pub client_ports: Vec<u16>,
}

impl Member {
    pub(crate) fn new(name: &str, mut peer_urls: Vec<String>, client_urls: &[String]) -> Self {
        peer_urls.sort();
        let with_tcp = client_urls.iter().filter(|url| url.starts_with("http"));
        let ports = with_tcp.filter_map(|url| url.rsplit(':').next()?.parse().ok());
        let client_ports = ports.collect::<BTreeSet<_>>().into_iter().collect();
        Self { name: name.to_owned(), peer_urls, client_ports }
    }

    /// Whether one of `members` has a peer URL of this one, under any name.
    pub(crate) fn is_among(&self, members: &[Self]) -> bool {
        members.iter().flat_map(|member| &member.peer_urls).any(|url| self.peer_urls.contains(url))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub direction: Direction,
    pub route: Route,
    pub stage: Stage,
    /// `undo stop` has run since the stage was recorded.
    pub is_halted: bool,
    /// The name of this host's member in `sources`.
    pub name: String,
    /// The members of the cluster that is being replaced, sorted by name.
    pub sources: Vec<Member>,
    /// The name of this host's member in `targets`.
    pub target_name: String,
    /// The members of the cluster that replaces it.
    pub targets: Vec<Member>,
    pub details: Details,
    #[serde(default)]
    pub evidence: Evidence,
    /// The record describes a metastore that was found on the host, and that no move has started.
    #[serde(default)]
    pub is_adopted: bool,
}

impl Record {
    pub(crate) fn set_stage(&mut self, stage: Stage) {
        // An undo always reverts the move in. If a move out has been prepared since, the record is
        // turned back into a record of the move in.
        if stage == Stage::Undoing && self.direction == Direction::Out {
            self.direction = Direction::In;
            std::mem::swap(&mut self.sources, &mut self.targets);
            std::mem::swap(&mut self.name, &mut self.target_name);
        }
        self.stage = stage;
        self.is_halted = false;
    }

    /// Whether `undo start` should follow.
    pub(crate) fn awaits_undo(&self) -> bool {
        // A move out that has begun is reverted by `move-out cancel` instead.
        let needs_cancel = self.direction == Direction::Out && self.has_begun();
        self.is_halted && !needs_cancel
    }

    /// Whether this program has switched the host to the new server.
    pub(crate) fn has_moved(&self) -> bool {
        self.stage == Stage::Started && !self.is_adopted
    }

    /// Whether the host is prepared, or has steps left.
    pub(crate) fn is_under_way(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Started)
    }

    /// Whether this migration has stopped the host's member.
    pub(crate) fn has_begun(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Prepared)
    }

    /// Whether the host is between the stop of one server and the start of the other.
    pub(crate) fn is_in_outage(&self) -> bool {
        self.has_begun() && self.stage != Stage::Started
    }
}

/// What a move has observed, so that it can recognize its result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Evidence {
    /// The revision of this host's old member at its stop, or else at the rehearsal.
    pub revision: i64,
    /// The old cluster's hash at that revision.
    pub hash: Option<KvHash>,
    /// The rehearsal has found that etcd and metastore compute the same hash of this data.
    pub can_compare_hashes: bool,
    /// The id of the new cluster, once this host has converted, restored or verified its data.
    pub cluster_id: Option<u64>,
    /// A digest of the old server's files at its stop.
    pub source_stamp: Option<String>,
    /// A digest of the store that this host has converted, before its first start.
    pub converted_stamp: Option<String>,
}

/// A result of HashKV.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KvHash {
    pub hash: u32,
    /// The compacted revision, on which the hash depends too.
    pub compacted: i64,
}

/// Values that later actions need. The rules do not read them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Details {
    /// The image of metastore's server for kubeadm's manifest.
    pub image: Option<String>,
    /// kubeadm's `etcd.local.imageRepository` and `imageTag` before the migration.
    pub etcd_image_repository: Option<String>,
    pub etcd_image_tag: Option<String>,
    /// The configuration and the patches from which kubeadm writes etcd's manifest.
    pub kubeadm_config: Option<String>,
    pub kubeadm_patches: Option<PathBuf>,
    /// The SHA-256 of the snapshot that this host has exported.
    pub export_checksum: Option<String>,
    /// The last entry in the log that the restore has written for etcd.
    pub restored_index: Option<u64>,
    /// The inode of the store's file `IDENTITY`. `move-out cancel` uses it to tell the store that
    /// was set aside from older copies.
    pub identity_inode: Option<u64>,
    /// The text of metastore's drop-in or manifest, which `move-out cancel` puts back.
    #[serde(rename = "cores_configuration")]
    pub metastore_configuration: Option<String>,
}
