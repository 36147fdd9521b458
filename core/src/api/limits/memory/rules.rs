//! Decides what fits into the memory budget for clients, as pure functions of its current use
//! (docs/design/memory.md).
//!
//! The budget is divided into *kinds* of memory ([`MemoryKind`]), which form two groups:
//!
//! * The *overhead* is what clients hold besides their messages: calls, and the *long-lived* kinds,
//!   which are connections, streams and unauthenticated callers. It cannot wait for memory, and is
//!   refused at its limit.
//! * *Messages* are the bytes in transit: requests, responses, events, and the buffers that they
//!   pass through. They can wait. Each kind of message gets a fraction of the *message pool*, which
//!   is what the overhead leaves, so no kind waits for memory that another kind of message holds.
//!
//! This example derives the limits of the messages from a budget of 320 MiB:
//!
//! ```text
//!   320  budget
//! -  35  long-lived kinds, 20 of it connections  \ overhead
//! -   5  calls                                   /
//! -  20  connections again, for when they are busy
//! = 260  message pool               limit of output buffers         1/5    52
//! -  20  output buffers in use
//! = 240  pool after output buffers  limit of early request bytes    1/3    80
//!                                   limit of HTTP/1 receive buffers 1/8    30
//!                                   limit of requests               8 %    19
//!                                   limit of responses              15 %   36
//!                                   limit of events                 15 %   36
//! ```
//!
//! The last five fractions add up to 84 %, or to 94 % with their reserves for small messages. These
//! five kinds also have a *cap*, an upper bound on the limit that matters only in a larger budget.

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

/// The most of the budget that the long-lived kinds may hold together.
const LONG_LIVED_MAX: Fraction = Fraction(7, 8);
/// The part of the budget that the overhead must leave to messages.
const MESSAGES_MIN: Fraction = Fraction(1, 16);
/// The reserve for small messages, as a part of their kind's limit. It is in addition to the limit.
const SMALL_MESSAGE_RESERVE: Fraction = Fraction(1, 8);

/// The part of the message pool that the output buffers may hold.
const OUTPUT_BUFFERS_MAX: Fraction = Fraction(1, 5);

// The parts of the pool after output buffers. With `SMALL_MESSAGE_RESERVE` added to each, their sum
// must not exceed 1.
const EARLY_REQUEST_BYTES_MAX: Fraction = Fraction(1, 3);
const HTTP1_RECEIVE_BUFFERS_MAX: Fraction = Fraction(1, 8);
/// This part is small, because the Raft log and the store each make a copy of a write.
const REQUESTS_MAX: Fraction = Fraction(8, 100);
const RESPONSES_MAX: Fraction = Fraction(15, 100);
const EVENTS_MAX: Fraction = Fraction(15, 100);

/// The cap on responses, unless the budget is large. More memory than this for responses or events
/// would not send them faster, and the kernel can use it as page cache.
const RESPONSES_CAP_BYTES: usize = 64 << 20;
/// The cap on responses in a budget of more than 4 GiB, which serves more threads.
const RESPONSES_CAP_OF_LARGE_BUDGET: Fraction = Fraction(1, 64);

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
    /// Bytes on their way to a client: the unsent bytes of a connection, most of the gateway's
    /// JSON, and responses that cannot be read in parts.
    OutputBuffers,
    /// Bytes that may arrive before their request has memory: the first bytes of requests that
    /// wait, and the bytes that enlarged receive windows of HTTP/2 allow clients to send.
    EarlyRequestBytes,
    /// The kernel's receive buffers of HTTP/1 connections, once they have grown.
    Http1ReceiveBuffers,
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
        Self::OutputBuffers,
        Self::EarlyRequestBytes,
        Self::Http1ReceiveBuffers,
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
            Self::OutputBuffers => "buffers",
            Self::EarlyRequestBytes => "incoming",
            Self::Http1ReceiveBuffers => "sockets",
            Self::Requests => "requests",
            Self::Responses => "responses",
            Self::Events => "events",
        }
    }

    fn is_for_messages(self) -> bool {
        match self {
            Self::Connections | Self::Streams | Self::Calls | Self::Unauthenticated => false,
            Self::OutputBuffers
            | Self::EarlyRequestBytes
            | Self::Http1ReceiveBuffers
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
    /// The most that the long-lived kinds may hold together. The rest is left for calls and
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

    fn long_lived_bytes(&self) -> usize {
        self.used[MemoryKind::Connections]
            + self.used[MemoryKind::Streams]
            + self.used[MemoryKind::Unauthenticated]
    }

    fn overhead_bytes(&self) -> usize {
        self.long_lived_bytes() + self.used[MemoryKind::Calls]
    }

    /// How much the overhead may still grow.
    fn room_for_overhead(&self) -> usize {
        let overhead_max = self.total - MESSAGES_MIN.of(self.total);
        overhead_max.saturating_sub(self.overhead_bytes())
    }

    /// The memory that the overhead leaves to messages. It is at least [`MESSAGES_MIN`].
    fn message_pool(&self) -> usize {
        // The overhead includes the connections. They are subtracted a second time, because a
        // connection that carries long messages takes twice as much as an idle one.
        let set_aside = self.overhead_bytes() + self.used[MemoryKind::Connections];
        self.total.saturating_sub(set_aside).max(MESSAGES_MIN.of(self.total))
    }

    /// The memory that the kinds of message other than output buffers divide among themselves. It
    /// is at least [`MESSAGES_MIN`].
    fn pool_after_output_buffers(&self) -> usize {
        // Output buffers can exceed their limit, because unsent bytes are charged when they have
        // already filled the socket. Their use is therefore subtracted, and not their limit.
        let rest = self.message_pool().saturating_sub(self.used[MemoryKind::OutputBuffers]);
        rest.max(MESSAGES_MIN.of(self.total))
    }

    /// The most that a kind may hold now.
    pub(super) fn limit(&self, kind: MemoryKind) -> usize {
        let pool = self.pool_after_output_buffers();
        let responses_cap = RESPONSES_CAP_BYTES.max(RESPONSES_CAP_OF_LARGE_BUDGET.of(self.total));
        let input_cap = 2 * responses_cap;
        match kind {
            MemoryKind::Connections | MemoryKind::Streams | MemoryKind::Unauthenticated => {
                let room = self.long_lived_max().saturating_sub(self.long_lived_bytes());
                self.used[kind] + room.min(self.room_for_overhead())
            }
            MemoryKind::Calls => self.used[kind] + self.room_for_overhead(),
            MemoryKind::OutputBuffers => OUTPUT_BUFFERS_MAX.of(self.message_pool()),
            MemoryKind::EarlyRequestBytes => EARLY_REQUEST_BYTES_MAX.of(pool).min(input_cap),
            MemoryKind::Http1ReceiveBuffers => HTTP1_RECEIVE_BUFFERS_MAX.of(pool).min(input_cap),
            MemoryKind::Requests => REQUESTS_MAX.of(pool).min(input_cap),
            MemoryKind::Responses => RESPONSES_MAX.of(pool).min(responses_cap),
            MemoryKind::Events => {
                // The cap grows with the streams, because each has its own queue, and thousands of
                // them would lag at a fixed cap.
                let events_cap = responses_cap + 2 * self.used[MemoryKind::Streams];
                EVENTS_MAX.of(pool).min(events_cap)
            }
        }
    }

    /// The use of a kind with one client's bytes counted twice: `used` already includes
    /// `client_bytes`. If this is compared with the limit, a client gets more only while it holds
    /// less than is free, so memory is always left for the next client.
    fn used_with_client_twice(&self, kind: MemoryKind, client_bytes: usize) -> usize {
        self.used[kind] + client_bytes
    }

    /// The supply for a client that holds `client_bytes` of the kind.
    pub(super) fn supply(&self, kind: MemoryKind, client_bytes: usize) -> Supply {
        let used = self.used_with_client_twice(kind, client_bytes);
        let used_eighths = 8 * used / self.limit(kind).max(1);
        match used_eighths {
            0..=1 => Supply::Abundant,
            2..=3 => Supply::Ample,
            4 => Supply::Moderate,
            5..=7 => Supply::Scarce,
            _ => Supply::Exhausted,
        }
    }

    /// Whether a client that holds `client_bytes` of the kind gets `bytes` more.
    ///
    /// For a kind of message, `bytes` is ignored, so one message can exceed the limit. Otherwise
    /// short messages could starve a long one, and one longer than the limit would never fit.
    pub(super) fn admits(&self, kind: MemoryKind, client_bytes: usize, bytes: usize) -> bool {
        if kind.is_for_messages() {
            return self.supply(kind, client_bytes) > Supply::Exhausted;
        }
        let used = self.used_with_client_twice(kind, client_bytes);
        used + bytes <= self.limit(kind) && self.sum() + bytes <= self.total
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
        self.overhead_bytes() + bytes <= self.total
    }
}
