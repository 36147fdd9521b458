//! Decides what fits into the memory budget for clients, as pure functions of its current use
//! (docs/design/memory.md).
//!
//! Connections, streams and calls cannot wait for memory, and are refused at a cap. Messages can
//! wait. Each kind of message gets a percentage of the memory that connections, streams and calls
//! leave, so no kind waits for memory that another kind of message holds.

use std::ops::Index;

/// The tasks and the state of an open call or stream, besides its metadata.
pub const CALL_BYTES: usize = 5 << 10;
/// A message of up to this length may use the reserve of its kind.
pub const SMALL_MESSAGE_BYTES: usize = 64 << 10;
/// The initial size of a connection's receive buffer. It holds what TCP sends in its first round
/// trip.
pub const RECEIVE_BUFFER_BYTES: usize = 32 << 10;
/// Each kind has a reserve for small messages. It is an eighth of the kind's limit, in addition to
/// that limit.
const RESERVE_DIVISOR: usize = 8;
/// More memory than this for responses or events would not send them faster. The kernel has a
/// better use for it as page cache.
const ENOUGH_BYTES: usize = 64 << 20;
/// A large budget serves more threads, so a sixty-fourth of the budget replaces [`ENOUGH_BYTES`] if
/// that is more.
const ENOUGH_DIVISOR: usize = 64;

/// The memory of a connection with a few streams, once it has used all of its buffers.
const BUSY_CONNECTION_BYTES: usize = 56 << 10;

/// The charge of a connection. Most use only a part of their buffers, and [`Overcommit`] covers the
/// case that they use more.
pub const fn connection_bytes(has_tls: bool) -> usize {
    if has_tls { 26 << 10 } else { 16 << 10 }
}

/// The kinds of memory in the budget, by what the memory is held for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    Connections,
    /// Open streams, watchers, and calls that wait for a lock.
    Streams,
    /// Unary calls with their metadata and short messages.
    Calls,
    /// What callers without a user hold besides their connections.
    Unauthenticated,
    /// Bytes on their way through a connection, and responses that cannot be read in parts.
    Buffers,
    /// The first bytes of requests that wait for memory, and the wide windows of HTTP/2.
    Incoming,
    /// The receive buffers of HTTP/1 that have grown.
    Sockets,
    Requests,
    Responses,
    /// Encoded watch events, and the queues of watch streams.
    Events,
}

impl Held {
    pub const ALL: [Self; 10] = [
        Self::Connections,
        Self::Streams,
        Self::Calls,
        Self::Unauthenticated,
        Self::Buffers,
        Self::Incoming,
        Self::Sockets,
        Self::Requests,
        Self::Responses,
        Self::Events,
    ];

    /// The value of the label `kind` in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Streams => "streams",
            Self::Calls => "calls",
            Self::Unauthenticated => "unauthenticated",
            Self::Buffers => "buffers",
            Self::Incoming => "incoming",
            Self::Sockets => "sockets",
            Self::Requests => "requests",
            Self::Responses => "responses",
            Self::Events => "events",
        }
    }

    fn is_for_messages(self) -> bool {
        !matches!(self, Self::Connections | Self::Streams | Self::Calls | Self::Unauthenticated)
    }
}

/// A value for each kind.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ByKind<T>(pub(super) [T; Held::ALL.len()]);

impl<T> Index<Held> for ByKind<T> {
    type Output = T;

    fn index(&self, kind: Held) -> &T {
        #[expect(clippy::indexing_slicing, reason = "there is a value for each kind")]
        &self.0[kind as usize]
    }
}

/// How much memory of a kind is left for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Supply {
    Exhausted,
    Scarce,
    Moderate,
    /// There is memory for buffers that only save time.
    Ample,
    /// There is also memory for buffers that may never be used.
    Abundant,
}

impl Supply {
    /// The length of the parts in which responses and events are read. A client that does not read
    /// keeps one part, so short parts leave memory for many other clients.
    pub const fn part_bytes(self) -> usize {
        match self {
            Self::Abundant | Self::Ample => 1 << 20,
            Self::Moderate => 256 << 10,
            Self::Scarce | Self::Exhausted => 32 << 10,
        }
    }
}

/// Whether there are more connections than would fit if each used all of its buffers, and what
/// follows from that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overcommit {
    /// The connections are charged at most a quarter of the budget, so free memory is not checked.
    None,
    /// There are more connections than that, but the process has enough free memory.
    Fits,
    /// No further connection is admitted.
    Full,
    /// This many connections have to be closed.
    Excess(usize),
}

/// The use of a budget at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub total: usize,
    pub used: ByKind<usize>,
}

impl Usage {
    /// The most that connections and streams may hold together. The rest is left for calls and
    /// messages.
    pub(super) fn long_lived_max(&self) -> usize {
        self.total / 8 * 7
    }

    /// Checks the process's free memory once connections take more than a quarter of the budget.
    /// `measure_free` measures how far the process is below its memory limit.
    ///
    /// New connections are refused when at most 2/5 of the budget's size is free, and connections
    /// are closed below 3/8. The margin is large because the kernel needs memory for the sockets
    /// and the program's pages, and because the use keeps growing until the connections are closed.
    pub(super) fn overcommit(&self, measure_free: impl FnOnce() -> usize) -> Overcommit {
        let beyond_quarter = self.used[Held::Connections].saturating_sub(self.total / 4);
        if beyond_quarter == 0 {
            return Overcommit::None;
        }
        let free = measure_free();
        let missing = (self.total / 8 * 3).saturating_sub(free);
        if missing > 0 {
            // The connections within the first quarter of the budget are never closed.
            let has_tls = true;
            let closable = beyond_quarter.div_ceil(connection_bytes(has_tls));
            Overcommit::Excess(missing.div_ceil(BUSY_CONNECTION_BYTES).min(closable))
        } else if free > self.total / 5 * 2 {
            Overcommit::Fits
        } else {
            Overcommit::Full
        }
    }

    pub(super) fn sum(&self) -> usize {
        self.used.0.iter().sum()
    }

    fn long_lived(&self) -> usize {
        self.used[Held::Connections] + self.used[Held::Streams] + self.used[Held::Unauthenticated]
    }

    fn besides_messages(&self) -> usize {
        self.long_lived() + self.used[Held::Calls]
    }

    /// The most that a kind may hold now.
    pub(super) fn limit(&self, kind: Held) -> usize {
        // Connections, streams and calls must leave a sixteenth of the budget to messages.
        let least_for_messages = self.total / 16;
        let unclaimed = self.total.saturating_sub(self.besides_messages());
        // Connections, streams and calls may grow by this much together.
        let room_to_grow = unclaimed.saturating_sub(least_for_messages);
        // Connections are subtracted a second time, because a connection that carries long messages
        // takes twice as much as an idle one.
        let for_messages = unclaimed.saturating_sub(self.used[Held::Connections]);
        // Buffers can exceed their limit, because a socket is charged when it is already full.
        let after_buffers =
            for_messages.saturating_sub(self.used[Held::Buffers]).max(least_for_messages);
        let enough = ENOUGH_BYTES.max(self.total / ENOUGH_DIVISOR);
        match kind {
            Held::Connections | Held::Streams | Held::Unauthenticated => {
                let free = self.long_lived_max().saturating_sub(self.long_lived());
                self.used[kind] + free.min(room_to_grow)
            }
            Held::Calls => self.used[kind] + room_to_grow,
            // The kinds of message get fixed fractions, most of them up to a cap.
            Held::Buffers => for_messages.max(least_for_messages) / 5,
            Held::Incoming => (after_buffers / 3).min(2 * enough),
            Held::Sockets => (after_buffers / 8).min(2 * enough),
            // Requests get a small percentage, because the Raft log and the store each make a copy
            // of a write.
            Held::Requests => (after_buffers / 100 * 8).min(2 * enough),
            Held::Responses => (after_buffers / 100 * 15).min(enough),
            // The cap grows with the streams, because each has its own queue, and thousands of them
            // would lag at a fixed cap.
            Held::Events => (after_buffers / 100 * 15).min(enough + 2 * self.used[Held::Streams]),
        }
    }

    /// The supply for a client that holds `own` bytes of the kind. These count twice: a client gets
    /// more only while it holds less than is free, so memory is always left for the next client.
    pub(super) fn supply(&self, kind: Held, own: usize) -> Supply {
        let used_eighths = 8 * (self.used[kind] + own) / self.limit(kind).max(1);
        match used_eighths {
            0..=1 => Supply::Abundant,
            2..=3 => Supply::Ample,
            4 => Supply::Moderate,
            5..=7 => Supply::Scarce,
            _ => Supply::Exhausted,
        }
    }

    /// Whether a client that holds `own` bytes of the kind gets `bytes` more.
    ///
    /// The length of a message does not count, so one message can exceed the limit. Otherwise short
    /// messages could starve a long one, and one that is longer than the limit would never fit.
    pub(super) fn admits(&self, kind: Held, own: usize, bytes: usize) -> bool {
        if kind.is_for_messages() {
            return self.supply(kind, own) > Supply::Exhausted;
        }
        self.used[kind] + own + bytes <= self.limit(kind) && self.sum() + bytes <= self.total
    }

    /// Whether the reserve has room for another small message, given that small messages already
    /// hold `small` bytes of the kind.
    pub(super) fn admits_small(&self, kind: Held, small: usize) -> bool {
        small < self.limit(kind) / RESERVE_DIVISOR
    }

    /// Whether an essential call fits. It must not fail because of other clients' messages and
    /// streams, so only the total budget limits it, and messages are not counted.
    pub(super) fn admits_essential(&self, bytes: usize) -> bool {
        self.besides_messages() + bytes <= self.total
    }
}
