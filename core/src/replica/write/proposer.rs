//! Turns a command into a proposal by adding an id. The id consists of the member, its boot id, and
//! a counter that also identifies the thread that waits for the outcome.

use metastore_domain::Command;
use metastore_domain::auth::Caller;

use crate::raft::{Proposal, ProposalId};

/// This many low bits of a proposal's counter identify the serving thread that waits for the
/// outcome. The higher bits are a sequence number.
const THREAD_BITS: u32 = 8;
/// The thread number of internal proposals, which the replica makes by itself. No serving thread
/// has this number. All its bits are set, so it is also the mask for the thread bits.
const OWN_THREAD: u64 = (1 << THREAD_BITS) - 1;

/// How many serving threads there can be.
pub const THREADS_MAX: usize = OWN_THREAD as usize;

/// Identifies the process that makes proposals.
#[derive(Debug, Clone, Copy)]
pub struct Proposer {
    pub member: u64,
    /// A random number that is drawn at each start of the process.
    pub boot: u64,
}

impl Proposer {
    /// Makes a proposal of the member itself, without a time. The replica sets `proposed_at` later.
    pub fn proposal(self, counter: u64, command: Command) -> Proposal {
        let id = ProposalId { member: self.member, boot: self.boot, counter };
        Proposal { id, proposed_at: 0, trace: None, caller: Caller::Member, command }
    }
}

/// Returns the counter for the `number`th proposal of the serving thread `thread`.
pub fn counter(thread: usize, number: u64) -> u64 {
    (number << THREAD_BITS) | thread as u64
}

/// Issues the counters for the replica's internal proposals.
#[derive(Debug, Default)]
pub(crate) struct InternalCounters {
    issued: u64,
}

impl InternalCounters {
    pub(crate) fn issue(&mut self) -> u64 {
        self.issued += 1;
        (self.issued << THREAD_BITS) | OWN_THREAD
    }
}

pub(crate) fn is_internal(counter: u64) -> bool {
    counter & OWN_THREAD == OWN_THREAD
}

/// The serving thread that waits for the outcome.
pub fn thread_of(counter: u64) -> usize {
    (counter & OWN_THREAD) as usize
}
