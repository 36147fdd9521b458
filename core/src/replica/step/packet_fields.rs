//! The fields of a [`Packet`] that only a leader or only a follower sends.
//!
//! The wire format has one message for both directions, and writes some absent numbers as 0. The
//! types here separate the directions, and name each field for what it means in its direction.

use metastore_messages::peer::{Forwarded, LateMember, Packet, Progress, SectionSum, Sequence};

/// What the leader tells a follower.
pub(super) struct LeaderFields {
    /// An entry at which the follower's data differed from that of a majority. The leader repeats
    /// it until the follower confirms the repair with [`FollowerFields::repaired_at`].
    pub wrong_data_at: Option<u64>,
    /// Whether the cluster can do without the follower if its disk is full.
    pub is_spare: Option<bool>,
    /// The leader's commit index.
    pub commit: u64,
    /// The first of the follower's forwarded proposals that the leader lacks.
    pub resend_from: Option<Sequence>,
    /// How far the other members are, including the follower.
    pub progress: Vec<Progress>,
    /// The members for which writes and linearizable reads wait.
    pub late_members: Vec<LateMember>,
    /// Whether the leader has truncated the entries that the follower needs next.
    pub is_behind: bool,
    /// A member may still need the log entries from this index on.
    pub keep_from: Option<u64>,
}

impl From<Packet> for LeaderFields {
    fn from(packet: Packet) -> Self {
        Self {
            wrong_data_at: unless_zero(packet.different_at),
            is_spare: packet.is_spare,
            commit: packet.commit,
            resend_from: packet.resend_from,
            progress: packet.progress,
            late_members: packet.late_members,
            is_behind: packet.is_behind,
            keep_from: unless_zero(packet.keep_from),
        }
    }
}

/// What a follower tells the leader.
pub(super) struct FollowerFields {
    /// The proposals that the follower forwards, in the order of their numbers.
    pub proposals: Vec<Forwarded>,
    /// The follower's newest forwarded proposal, if it asks whether all of them arrived.
    pub forwarded_until: Option<Sequence>,
    /// Changes with each start of the follower, which then restarts the numbering of its proposals.
    pub boot_id: u64,
    /// The number of the follower's ReadIndex request.
    pub read_index_request: Option<u64>,
    /// Confirms that the follower has replaced the data that was wrong at this entry
    /// ([`LeaderFields::wrong_data_at`]).
    pub repaired_at: Option<u64>,
    /// The checksums of what the follower has written, one for each section of the log.
    pub section_checksums: Vec<SectionSum>,
    /// The member from whose snapshot the follower has its data, unless the data is the follower's
    /// own or a consistency check has confirmed it. In those cases it is 0, as in `Vote::origin`.
    pub data_origin: u64,
}

impl From<Packet> for FollowerFields {
    fn from(packet: Packet) -> Self {
        Self {
            proposals: packet.forwarded,
            forwarded_until: packet.forwarded_until,
            boot_id: packet.boot,
            read_index_request: unless_zero(packet.question),
            repaired_at: unless_zero(packet.different_at),
            section_checksums: packet.section_sums,
            data_origin: packet.origin,
        }
    }
}

fn unless_zero(number: u64) -> Option<u64> {
    (number > 0).then_some(number)
}
