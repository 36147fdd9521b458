//! Decides whether a running member can serve clients, and if not, why. An *unfit* member sends its
//! clients to the other members. A member that *withholds* its data refuses to serve that data,
//! because it may be outdated or incomplete.

use super::{MemberStatus, Operation};
use crate::clock;

/// A disk call that takes longer counts as hanging. Writes begin to time out soon after.
const DISK_HANG_MS: i64 = 5000;
/// A store read counts as hanging only after this additional time. A single step of a read may have
/// to skip millions of deleted rows, and then does so on all members at once.
const READ_EXTRA_MS: i64 = 25_000;

/// Why a member of a cluster sends its clients to the other members. The texts appear in errors and
/// in health probes. The probes report a hung disk even if the member keeps its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// A joining member must not appear healthy, or the next member would be replaced before this
    /// member can vote.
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
    /// Clients that use serializable reads would mistake the member's old data for the current
    /// state.
    #[error("this member has just started, and serves no data until it has caught up")]
    CatchingUp,
    /// The member has found no leader since its start, and may have missed the revocation of a
    /// right (`server/cluster/publishing.rs`).
    #[error(
        "the cluster has users, so this member serves no data until it has caught up with a leader"
    )]
    OldRights,
    /// The cluster is configured as a standby, but was first started without that setting, and so
    /// copies nothing (`server/standby/unwritten.rs`).
    #[error(
        "METASTORE_FOLLOW is set, but this cluster is empty and is not a copy of the source, so it \
         serves no data"
    )]
    NeverWritten,
    /// The copy would be served to callers that the source refuses (`server/standby/access.rs`).
    #[error(
        "the source requires a user, and this standby has not copied the source's users, so it \
         serves no data"
    )]
    SourceUsers,
}

impl MemberStatus {
    /// Returns why this member is unfit, or `None` if it can serve or no other member could serve
    /// in its place. Takes no lock, because each RPC calls it.
    pub fn unfit(&self) -> Option<Unfit> {
        let state = self.state();
        if !state.has_other_voters {
            None
        } else if state.is_joining {
            Some(Unfit::Joining)
        } else if state.refuses_for_space {
            Some(Unfit::DiskFull)
        } else if state.can_others_serve && self.disk_hangs() {
            Some(Unfit::DiskHangs)
        } else {
            None
        }
    }

    /// Whether a disk call has taken so long that writes time out.
    pub fn disk_hangs(&self) -> bool {
        self.has_waited_for_disk(DISK_HANG_MS)
    }

    /// Whether a disk call that is under way has taken more than `limit_ms`.
    pub fn has_waited_for_disk(&self, limit_ms: i64) -> bool {
        let call = self.disk_call();
        let limit_ms = match call.operation {
            Operation::None => return false,
            Operation::StoreRead => limit_ms + READ_EXTRA_MS,
            _ => limit_ms,
        };
        clock::monotonic_ms() - call.since_us / 1000 > limit_ms
    }

    /// Returns why this member withholds its data, or `None` if it serves data. Takes no lock,
    /// because each RPC calls it.
    pub fn withholds_data(&self) -> Option<Withheld> {
        let state = self.state();
        if state.refuses_as_empty_copy {
            return Some(Withheld::NeverWritten);
        }
        if state.lacks_source_users && state.standby.is_some() {
            return Some(Withheld::SourceUsers);
        }
        if state.is_catching_up() {
            return Some(Withheld::CatchingUp);
        }
        self.may_have_old_rights().then_some(Withheld::OldRights)
    }

    /// Like [`Self::withholds_data`], but ignores [`Withheld::OldRights`]. That reason results from
    /// a missing leader, which the health checks that call this function report in their own way.
    pub fn withholds_data_ignoring_old_rights(&self) -> Option<Withheld> {
        self.withholds_data().filter(|why| *why != Withheld::OldRights)
    }

    /// Whether the cluster has users, and this member has not caught up since its start.
    pub fn may_have_old_rights(&self) -> bool {
        let state = self.state();
        !state.has_caught_up && (state.had_uncommitted_auth_change || self.auth().is_used())
    }
}
