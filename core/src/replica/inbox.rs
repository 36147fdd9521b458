//! The queue of inputs to the consensus thread. It limits the number of inputs and their size. Both
//! limits are multiplied by a *scale*, which grows with the memory of the process.

use std::collections::BTreeMap;
use std::time::Duration;

use metastore_domain::Command;
use metastore_messages::failpoints::Limit;
use metastore_messages::peer::Packet;
use parking_lot::{Condvar, Mutex};

use super::cluster::consistency_check::Vote;
use super::deadline::CallTimes;
use super::outputs::Unavailable;
use super::read::log_reads::LogRead;
use crate::raft::Proposal;

/// A proposal is refused when this many inputs, multiplied by [`Inbox::scale`], are waiting. (etcd
/// allows 5,000 entries that are committed and not applied.) Reads and the member's internal
/// proposals count too, so a write may be refused although the proposal limiter has admitted it
/// (`api/limits/permits.rs`).
pub const INPUTS_MAX: usize = 5_000;
/// Bytes of proposals that may wait (`Command::entry_bytes`). While they are logged and applied,
/// they are in memory three times.
pub const BYTES_MAX: u64 = 32 << 20;
/// The scale is the memory of the process divided by this size. For example, 2 GiB allow four times
/// as many inputs.
const MEMORY_PER_SCALE: u64 = 512 << 20;
/// The highest scale. It is enough for one client to write as fast as entries can be applied, even
/// if the members are 48 ms apart.
const SCALE_MAX: u64 = 8;

/// When more than 32 MiB of packets wait, the connections of other members pause.
const PACKET_BYTES_MAX: u64 = 32 << 20;

/// The estimated memory of an entry or a forwarded proposal, besides its data.
const ENTRY_OVERHEAD_BYTES: usize = 48;
/// The estimated memory of a raft message or a packet, besides its contents.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// What the consensus thread is given.
#[derive(Debug)]
pub enum Input {
    Propose(Proposal, CallTimes),
    /// The call that waited for this proposal has ended. The proposal still gets an outcome.
    Withdraw {
        /// The counter in the proposal's id.
        counter: u64,
    },
    /// A round of linearizable reads requests a read index.
    Read {
        round: u64,
    },
    /// The changes of all entries up to `index` are durable: the log need not keep these entries.
    Durable {
        index: u64,
    },
    /// A backup needs applied entries.
    ReadLog(LogRead),
    /// A packet that another member has sent.
    Packet {
        from: u64,
        packet: Packet,
    },
    /// The connection to `peer` was re-established: packets that were in flight may be lost.
    Connected {
        peer: u64,
    },
    /// Hashes of each member's data at the same revision, by member id. The leader compares them.
    Hashes(BTreeMap<u64, Vote>),
    /// Transfers the leadership to another voter.
    Transfer {
        to: u64,
        /// See [`Driver::transfer`](crate::raft::Driver::transfer).
        repeats: u32,
    },
    /// Messages to another member were dropped.
    Unreachable {
        peer: u64,
    },
}

/// The queue of inputs. Many threads add to it, and only the consensus thread takes from it.
#[derive(Debug)]
pub struct Inbox {
    scale: usize,
    queue: Mutex<Queue>,
    arrived: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    inputs: Vec<Input>,
    proposal_bytes: u64,
    packet_bytes: u64,
    closed: bool,
    is_consumer_waiting: bool,
    /// Whether a new proposal leaves the consumer asleep, because the consumer could not append the
    /// proposal before it wakes for another reason anyway.
    defers_proposals: bool,
    /// [`Inbox::wake`] was called since the last [`Inbox::take`].
    is_woken: bool,
}

impl Default for Inbox {
    fn default() -> Self {
        Self::for_memory(0)
    }
}

impl Inbox {
    /// The queue of a process that may use this much memory.
    pub fn for_memory(bytes: u64) -> Self {
        let scale = (bytes / MEMORY_PER_SCALE).clamp(1, SCALE_MAX) as usize;
        Self { scale, queue: Mutex::default(), arrived: Condvar::new() }
    }

    /// The multiple of [`INPUTS_MAX`] and [`BYTES_MAX`] that may wait.
    pub fn scale(&self) -> usize {
        self.scale
    }

    /// Adds an input, and wakes the consumer if necessary. Every input is refused while the member
    /// is stopping. A proposal is also refused if the queue is full.
    pub fn put(&self, input: Input) -> Result<(), Unavailable> {
        let must_wake = self.add(input)?;
        if must_wake {
            self.wake();
        }
        Ok(())
    }

    /// Like [`Self::put`], but does not wake the consumer. If the result is `true`, the consumer is
    /// waiting for this input, and the caller must call [`Self::wake`] soon.
    pub fn add(&self, input: Input) -> Result<bool, Unavailable> {
        let mut queue = self.queue.lock();
        if queue.closed {
            return Err(Unavailable::Stopping);
        }
        match &input {
            Input::Packet { packet, .. } => queue.packet_bytes += packet_bytes(packet),
            Input::Propose(proposal, _) => {
                let bytes = proposal.command.entry_bytes();
                // A proposal that is larger than the whole queue may wait alone.
                let bytes_max = BYTES_MAX * self.scale as u64;
                let is_too_large =
                    queue.proposal_bytes > 0 && queue.proposal_bytes + bytes > bytes_max;
                let inputs_max = match proposal.command {
                    // A standby copies its source with these commands, and relies on the usual
                    // limit for its window of revisions in flight.
                    Command::Follow(_) => INPUTS_MAX * self.scale,
                    // Tests may lower the limit for all other commands.
                    _ => Limit::InboxInputs.or(INPUTS_MAX * self.scale),
                };
                if is_too_large || queue.inputs.len() >= inputs_max {
                    return Err(Unavailable::Overloaded);
                }
                queue.proposal_bytes += bytes;
            }
            Input::Withdraw { .. }
            | Input::Read { .. }
            | Input::Durable { .. }
            | Input::ReadLog(_)
            | Input::Hashes(_)
            | Input::Connected { .. }
            | Input::Transfer { .. }
            | Input::Unreachable { .. } => {}
        }
        let is_deferred = queue.defers_proposals && matches!(input, Input::Propose(..));
        queue.inputs.push(input);
        Ok(queue.is_consumer_waiting && !is_deferred)
    }

    /// Adds an [`Input::Withdraw`], even if the member is stopping. The consumer is not woken,
    /// because it always takes its inputs before it sends or appends anything.
    pub fn withdraw(&self, counter: u64) {
        self.queue.lock().inputs.push(Input::Withdraw { counter });
    }

    /// Moves all inputs to `into`. If there are none, first waits for an input, at most for
    /// `timeout`. A new proposal ends the wait only if `takes_proposals` is set.
    pub fn take(&self, into: &mut Vec<Input>, timeout: Duration, takes_proposals: bool) {
        let mut queue = self.queue.lock();
        queue.defers_proposals = !takes_proposals;
        let is_woken = std::mem::take(&mut queue.is_woken);
        if queue.inputs.is_empty() && !queue.closed && !is_woken && !timeout.is_zero() {
            queue.is_consumer_waiting = true;
            self.arrived.wait_for(&mut queue, timeout);
            queue.is_consumer_waiting = false;
        }
        queue.proposal_bytes = 0;
        queue.packet_bytes = 0;
        into.append(&mut queue.inputs);
    }

    /// Whether other members should send no more until these packets are taken.
    pub fn has_many_packets(&self) -> bool {
        self.queue.lock().packet_bytes > PACKET_BYTES_MAX
    }

    /// Ends the wait of [`Self::take`]: there is something to do without a new input.
    pub fn wake(&self) {
        let mut queue = self.queue.lock();
        if queue.is_consumer_waiting {
            queue.is_consumer_waiting = false;
            // Unlocks first. Otherwise the lock may be handed to the consumer before that runs, and
            // the next producer spins.
            drop(queue);
            self.arrived.notify_one();
        } else {
            queue.is_woken = true;
        }
    }

    /// Makes [`Self::put`] and [`Self::add`] refuse all inputs from now on.
    pub fn close(&self) {
        self.queue.lock().closed = true;
        self.arrived.notify_one();
    }

    pub fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    pub fn waiting(&self) -> usize {
        self.queue.lock().inputs.len()
    }
}

/// Estimates the memory of a packet.
pub fn packet_bytes(packet: &Packet) -> u64 {
    let entries = packet.messages.iter().flat_map(|message| &message.entries);
    let entry_bytes: usize = entries.map(|entry| entry.data.len() + ENTRY_OVERHEAD_BYTES).sum();
    let forwarded_bytes: usize =
        packet.forwarded.iter().map(|it| it.payload.len() + ENTRY_OVERHEAD_BYTES).sum();
    // The packet itself counts as one more message.
    let message_bytes = MESSAGE_OVERHEAD_BYTES * (packet.messages.len() + 1);
    (entry_bytes + forwarded_bytes + message_bytes) as u64
}
