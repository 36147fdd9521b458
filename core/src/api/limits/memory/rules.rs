//! Decides what fits into the memory budget for clients, as pure functions of its current use
//! (docs/design/memory.md).
//!
//! The budget is divided into *kinds* of memory ([`MemoryKind`]), which form two groups:
//!
//! * Connections, streams and calls cannot wait for memory, and are refused at a cap.
//! * *Messages* are the bytes in transit: requests, responses, events, and the buffers that they
//!   pass through. They can wait. Each kind of message gets a fraction of the memory that the first
//!   group leaves, so no kind waits for memory that another kind of message holds.

use std::ops::Index;

/// The tasks and the state of an open call or stream, besides its metadata.
pub const CALL_BYTES: usize = 5 << 10;
/// A message of up to this length may use the reserve of its kind.
pub const SMALL_MESSAGE_BYTES: usize = 64 << 10;
/// The initial size of a connection's receive buffer. It holds what TCP sends in its first round
/// trip.
pub const RECEIVE_BUFFER_BYTES: usize = 32 << 10;

/// A part of an amount of memory, as a numerator and a denominator.
#[derive(Clone, Copy)]
struct Fraction(usize, usize);

impl Fraction {
    const fn of(self, bytes: usize) -> usize {
        let Self(numerator, denominator) = self;
        bytes / denominator * numerator
    }
}

/// The most of the budget that connections and streams may hold together.
const LONG_LIVED_MAX: Fraction = Fraction(7, 8);
/// The part of the budget that connections, streams and calls must leave to messages.
const MESSAGES_MIN: Fraction = Fraction(1, 16);
/// The reserve for small messages, as a part of their kind's limit. It is in addition to the limit.
const SMALL_MESSAGE_RESERVE: Fraction = Fraction(1, 8);

/// The base of the caps on the kinds of message ([`Usage::base_cap`]). More memory than this for
/// responses or events would not send them faster, and the kernel can use it as page cache.
const BASE_CAP_BYTES: usize = 64 << 20;
/// A large budget serves more threads, so this part of it replaces a smaller [`BASE_CAP_BYTES`].
const BASE_CAP_OF_LARGE_BUDGET: Fraction = Fraction(1, 64);

/// Connections within this part of the budget are admitted without a check of the free memory, and
/// are never closed to free memory.
const UNCHECKED_CONNECTIONS: Fraction = Fraction(1, 4);
/// Further connections are admitted while the free memory exceeds this part of the budget's size.
const FREE_TO_ADMIT: Fraction = Fraction(2, 5);
/// Connections are closed while the free memory is below this part of the budget's size. The margin
/// is large because the kernel needs memory for the sockets and the program's pages, and because
/// the use keeps growing until the connections are closed.
const FREE_MIN: Fraction = Fraction(3, 8);

/// The memory of a connection with a few streams, once it has used all of its buffers.
const BUSY_CONNECTION_BYTES: usize = 56 << 10;
const TLS_CONNECTION_BYTES: usize = 26 << 10;
const PLAIN_CONNECTION_BYTES: usize = 16 << 10;

/// The charge of a connection. Most use only a part of their buffers, and [`Overcommit`] covers the
/// case that they use more.
pub const fn connection_bytes(has_tls: bool) -> usize {
    if has_tls { TLS_CONNECTION_BYTES } else { PLAIN_CONNECTION_BYTES }
}

/// The kinds of memory in the budget, by what the memory is held for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryKind {
    Connections,
    /// Open streams, watchers, and calls that wait for a lock.
    Streams,
    /// Unary calls with their metadata. A short message is charged to its call.
    Calls,
    /// What callers that have not authenticated yet hold besides their connections.
    Unauthenticated,
    /// Bytes on their way through a connection, and responses that cannot be read in parts.
    Buffers,
    /// The first bytes of requests that wait for memory, and the bytes that enlarged receive
    /// windows of HTTP/2 allow clients to send.
    Incoming,
    /// The receive buffers of HTTP/1 that have grown.
    Sockets,
    Requests,
    Responses,
    /// Encoded watch events, and the queues of watch streams.
    Events,
}

impl MemoryKind {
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
        match self {
            Self::Connections | Self::Streams | Self::Calls | Self::Unauthenticated => false,
            Self::Buffers
            | Self::Incoming
            | Self::Sockets
            | Self::Requests
            | Self::Responses
            | Self::Events => true,
        }
    }
}

/// A value for each kind.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ByKind<T>(pub(super) [T; MemoryKind::ALL.len()]);

impl<T> Index<MemoryKind> for ByKind<T> {
    type Output = T;

    fn index(&self, kind: MemoryKind) -> &T {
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
        LONG_LIVED_MAX.of(self.total)
    }

    /// Checks the process's free memory once connections exceed [`UNCHECKED_CONNECTIONS`].
    /// `measure_free` measures how far the process is below its memory limit.
    pub(super) fn overcommit(&self, measure_free: impl FnOnce() -> usize) -> Overcommit {
        let closable_bytes =
            self.used[MemoryKind::Connections].saturating_sub(UNCHECKED_CONNECTIONS.of(self.total));
        if closable_bytes == 0 {
            return Overcommit::None;
        }
        let free = measure_free();
        let bytes_to_free = FREE_MIN.of(self.total).saturating_sub(free);
        if bytes_to_free > 0 {
            // Dividing by the larger of the two charges errs towards closing fewer connections.
            let closable = closable_bytes.div_ceil(TLS_CONNECTION_BYTES);
            Overcommit::Excess(bytes_to_free.div_ceil(BUSY_CONNECTION_BYTES).min(closable))
        } else if free > FREE_TO_ADMIT.of(self.total) {
            Overcommit::Fits
        } else {
            Overcommit::Full
        }
    }

    pub(super) fn sum(&self) -> usize {
        self.used.0.iter().sum()
    }

    fn long_lived(&self) -> usize {
        self.used[MemoryKind::Connections]
            + self.used[MemoryKind::Streams]
            + self.used[MemoryKind::Unauthenticated]
    }

    fn besides_messages(&self) -> usize {
        self.long_lived() + self.used[MemoryKind::Calls]
    }

    /// The part of the budget that connections, streams and calls do not hold.
    fn unclaimed(&self) -> usize {
        self.total.saturating_sub(self.besides_messages())
    }

    /// How much connections, streams and calls may still grow together.
    fn room_to_grow(&self) -> usize {
        self.unclaimed().saturating_sub(MESSAGES_MIN.of(self.total))
    }

    /// The memory of which the kinds of message get their fractions, if `taken` bytes of it are
    /// not available. It is at least [`MESSAGES_MIN`].
    fn message_memory_without(&self, taken: usize) -> usize {
        // Connections are subtracted a second time, because a connection that carries long messages
        // takes twice as much as an idle one.
        let for_messages = self.unclaimed().saturating_sub(self.used[MemoryKind::Connections]);
        for_messages.saturating_sub(taken).max(MESSAGES_MIN.of(self.total))
    }

    /// The amount from which the caps on the kinds of message are derived.
    fn base_cap(&self) -> usize {
        BASE_CAP_BYTES.max(BASE_CAP_OF_LARGE_BUDGET.of(self.total))
    }

    /// The most that a kind may hold now.
    pub(super) fn limit(&self, kind: MemoryKind) -> usize {
        // Buffers can exceed their limit, because a socket is charged when it is already full. The
        // other kinds of message therefore share what the buffers really leave.
        let after_buffers = self.message_memory_without(self.used[MemoryKind::Buffers]);
        let base_cap = self.base_cap();
        match kind {
            MemoryKind::Connections | MemoryKind::Streams | MemoryKind::Unauthenticated => {
                let free = self.long_lived_max().saturating_sub(self.long_lived());
                self.used[kind] + free.min(self.room_to_grow())
            }
            MemoryKind::Calls => self.used[kind] + self.room_to_grow(),
            MemoryKind::Buffers => Fraction(1, 5).of(self.message_memory_without(0)),
            MemoryKind::Incoming => Fraction(1, 3).of(after_buffers).min(2 * base_cap),
            MemoryKind::Sockets => Fraction(1, 8).of(after_buffers).min(2 * base_cap),
            // Requests get a small fraction, because the Raft log and the store each make a copy of
            // a write.
            MemoryKind::Requests => Fraction(8, 100).of(after_buffers).min(2 * base_cap),
            MemoryKind::Responses => Fraction(15, 100).of(after_buffers).min(base_cap),
            // The cap grows with the streams, because each has its own queue, and thousands of them
            // would lag at a fixed cap.
            MemoryKind::Events => Fraction(15, 100)
                .of(after_buffers)
                .min(base_cap + 2 * self.used[MemoryKind::Streams]),
        }
    }

    /// The supply for a client that holds `own` bytes of the kind. `used` already includes these
    /// bytes, and they are added again: a client gets more only while it holds less than is free,
    /// so memory is always left for the next client.
    pub(super) fn supply(&self, kind: MemoryKind, own: usize) -> Supply {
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
    /// For a kind of message, `bytes` is ignored, so one message can exceed the limit. Otherwise
    /// short messages could starve a long one, and one longer than the limit would never fit.
    pub(super) fn admits(&self, kind: MemoryKind, own: usize, bytes: usize) -> bool {
        if kind.is_for_messages() {
            return self.supply(kind, own) > Supply::Exhausted;
        }
        self.used[kind] + own + bytes <= self.limit(kind) && self.sum() + bytes <= self.total
    }

    /// Whether the reserve has room for another small message, given that small messages already
    /// hold `small` bytes of the kind.
    pub(super) fn admits_small(&self, kind: MemoryKind, small: usize) -> bool {
        small < SMALL_MESSAGE_RESERVE.of(self.limit(kind))
    }

    /// Whether an essential charge fits, such as one of the first calls of a connection or the
    /// first watcher of a stream. It must not fail because of other clients' messages and streams,
    /// so only the total budget limits it, and messages are not counted.
    pub(super) fn admits_essential(&self, bytes: usize) -> bool {
        self.besides_messages() + bytes <= self.total
    }
}
