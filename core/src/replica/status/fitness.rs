//! Whether this member can serve clients although it runs, and if not, why.

use std::sync::atomic::Ordering;

use super::{MemberStatus, Operation};
use crate::clock;
use crate::raft::RaftStatus;

/// A disk call that takes longer counts as hanging. Writes begin to time out soon after.
const HANGS_MS: i64 = 5000;
/// A read gets this time in addition. One step may pass millions of deleted rows, at all members at
/// once.
const READ_EXTRA_MS: i64 = 25_000;

/// Why a member of a cluster sends its clients to the other members. The texts are in errors and
/// probes, which report a hung disk also if the member keeps its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// If it passed for healthy, the next member would be replaced too early.
    #[error("this member is joining the cluster, and does not vote yet")]
    Joining,
    #[error("the disk of this member is full")]
    DiskFull,
    #[error("the disk of this member hangs")]
    DiskHangs,
}

/// Why a member serves no data. The texts are in errors and probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Withheld {
    /// It has just started, and may have missed the revocation of a right
    /// (`server/cluster/catch_up.rs`).
    #[error(
        "the cluster has users, so this member serves no data until it has caught up with a leader"
    )]
    OldRights,
    /// See `server/standby/unwritten.rs`.
    #[error(
        "METASTORE_FOLLOW is set, but this cluster is empty and is not a copy of the source, so it \
         serves no data"
    )]
    NeverWritten,
}

impl MemberStatus {
    /// `None`: this member can serve, or no other one could. Takes no lock, because each RPC calls
    /// it.
    pub fn unfit(&self) -> Option<Unfit> {
        let fitness = &self.fitness;
        if !fitness.has_other_voters.load(Ordering::Relaxed) {
            return None;
        }
        if fitness.is_joining.load(Ordering::Relaxed) {
            return Some(Unfit::Joining);
        }
        if fitness.is_aside.load(Ordering::Relaxed) {
            return Some(Unfit::DiskFull);
        }
        let can_others_serve = fitness.can_others_serve.load(Ordering::Relaxed);
        (can_others_serve && self.disk_hangs()).then_some(Unfit::DiskHangs)
    }

    /// Whether a disk call has taken so long that writes time out.
    pub fn disk_hangs(&self) -> bool {
        self.has_waited_for_disk(HANGS_MS)
    }

    /// Whether a disk call that is under way has taken more than `limit_ms`.
    pub fn has_waited_for_disk(&self, limit_ms: i64) -> bool {
        let (operation, since_us) = self.operation();
        let limit_ms = match operation {
            Operation::None => return false,
            Operation::StoreRead => limit_ms + READ_EXTRA_MS,
            _ => limit_ms,
        };
        clock::monotonic_ms() - since_us / 1000 > limit_ms
    }

    /// See `Voters::can_serve` in `domain/src/cluster/disks.rs`.
    pub fn set_others_can_serve(&self, can_serve: bool) {
        self.fitness.can_others_serve.store(can_serve, Ordering::Relaxed);
    }

    /// `None` if this member serves data. Takes no lock, because each RPC calls it.
    pub fn withholds_data(&self) -> Option<Withheld> {
        let fitness = &self.fitness;
        if fitness.is_never_written.load(Ordering::Acquire) {
            return Some(Withheld::NeverWritten);
        }
        let may_have_old_rights = !self.has_caught_up()
            && (self.auth().is_used() || fitness.has_users_in_log.load(Ordering::Relaxed));
        may_have_old_rights.then_some(Withheld::OldRights)
    }

    pub fn set_never_written(&self, is_never_written: bool) {
        self.fitness.is_never_written.store(is_never_written, Ordering::Release);
    }

    /// This process has applied everything that a leader had committed at some time after its
    /// start.
    pub fn set_caught_up(&self) {
        self.fitness.has_caught_up.store(true, Ordering::Release);
    }

    pub fn has_caught_up(&self) -> bool {
        self.fitness.has_caught_up.load(Ordering::Acquire)
    }

    /// At the start, the log contained a change of users that was not known to be committed.
    pub fn set_users_in_log(&self, has_users: bool) {
        self.fitness.has_users_in_log.store(has_users, Ordering::Relaxed);
    }

    /// Whether the cluster can do without this member (`replica/cluster/spares.rs`).
    pub fn is_spare(&self) -> bool {
        self.fitness.is_spare.load(Ordering::Relaxed)
    }

    /// `is_aside`: it refuses clients for lack of space. Returns whether that was so before.
    pub(in crate::replica) fn set_spare(&self, is_spare: bool, is_aside: bool) -> bool {
        self.fitness.is_spare.store(is_spare, Ordering::Relaxed);
        self.fitness.is_aside.swap(is_aside, Ordering::Relaxed)
    }

    pub(in crate::replica) fn set_voting(&self, raft_status: &RaftStatus, is_joining: bool) {
        self.fitness.is_joining.store(is_joining, Ordering::Relaxed);
        self.fitness.has_other_voters.store(!raft_status.is_sole_voter, Ordering::Relaxed);
    }
}
