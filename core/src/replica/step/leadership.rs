//! The state that only a leader has.

use crate::replica::cluster::checksums::ConsistencyCheck;
use crate::replica::cluster::spares::Survey;
use crate::replica::write::proposals::ForeignProposals;

/// Created at its first use after an election, and dropped at the end of the first iteration in
/// which this member does not lead.
///
/// Raft's role changes with any input, so within an iteration this state may belong to a term that
/// has ended. Check `RaftStatus` where that matters.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The term of this leadership, once an entry of that term is committed and all committed
    /// entries are applied. Until then the leader appends no proposals and renews no leases.
    pub(super) caught_up_in: Option<u64>,
    pub(super) foreign: ForeignProposals,
    pub(super) consistency: ConsistencyCheck,
    /// `None` until the leader has first determined the spare members.
    pub(super) survey: Option<Survey>,
}
