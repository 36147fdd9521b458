//! Counts the memory that clients make this member hold, and gives freed memory to the calls that
//! wait for it.
//!
//! The budget is divided into kinds ([`MemoryKind`]), each with its own limit (`rules.rs`). A
//! [`Share`] holds bytes of one kind, usually for one client, and frees them when it is dropped.
//! Small messages may use a reserve beyond the limit of their kind.
//!
//! A client gets more memory of a kind only while it holds less of it than is free, so some is
//! always left for the next client. [`Supply`] grades what is left for a client, in ascending order
//! from `Exhausted` through `Scarce`, `Moderate` and `Ample` to `Abundant`.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::guard::guarded;
use super::queue::{Queue, Turn};
use super::rules::{
    ByKind, CALL_BYTES, MemoryKind, Overcommit, SMALL_MESSAGE_BYTES, Supply, Usage,
    connection_bytes,
};

/// A call waits for memory at most this long. The time is long because thousands of clients that do
/// not read may have to be reset before the call's turn comes (docs/design/memory.md).
const WAIT_MAX: Duration = Duration::from_secs(120);
/// A kind stays contended for this time after a call has begun to wait.
const CONTENDED_FOR: Duration = Duration::from_secs(1);
/// [`Share::grow_to`] grows a share in multiples of this length.
const GROWTH_STEP_BYTES: usize = 16 << 10;

/// The bytes that one client holds.
#[derive(Debug, Default)]
pub struct Holdings {
    held: ByKind<AtomicUsize>,
}

/// The memory that all clients of a member share.
#[derive(Debug, Default)]
pub struct Budget {
    total: usize,
    used: ByKind<AtomicUsize>,
    /// The part of `used` that small messages hold.
    small: ByKind<AtomicUsize>,
    waiting: ByKind<WaitQueue>,
}

/// The calls that wait for memory of one kind. Each is already charged as an open call, which
/// bounds their number.
#[derive(Debug, Default)]
struct WaitQueue {
    count: AtomicUsize,
    queue: Mutex<Queue<Waiter>>,
    last_arrival: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct Waiter {
    /// It is empty until it is granted.
    share: Share,
    bytes: usize,
    sender: oneshot::Sender<Share>,
}

/// A call's place in the queue. Dropping the ticket removes the call from the queue.
struct Ticket<'w> {
    waiting: &'w WaitQueue,
    number: u64,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.waiting.queue.lock().remove(self.number);
        self.waiting.count.fetch_sub(1, SeqCst);
    }
}

impl Budget {
    pub fn new(total: usize) -> Arc<Self> {
        Arc::new(Self { total, ..Self::default() })
    }

    /// A new share of this client. It has no bytes yet.
    pub fn share(self: &Arc<Self>, kind: MemoryKind, client: &Arc<Holdings>) -> Share {
        let mut share = self.common_share(kind);
        share.client = Some(Arc::clone(client));
        share
    }

    /// A new share that counts for no client.
    pub fn common_share(self: &Arc<Self>, kind: MemoryKind) -> Share {
        Share {
            budget: Arc::clone(self),
            kind,
            client: None,
            is_small: false,
            waits_without_timeout: false,
            bytes: 0,
        }
    }

    pub fn total(&self) -> usize {
        self.total
    }

    pub fn used(&self, kind: MemoryKind) -> usize {
        self.used[kind].load(SeqCst)
    }

    pub fn total_used(&self) -> usize {
        self.usage().sum()
    }

    /// The number of calls that wait for memory.
    pub fn waiting(&self, kind: MemoryKind) -> usize {
        self.waiting[kind].count.load(SeqCst)
    }

    /// The number of connections that fit if each has one stream.
    pub fn connections_max(&self) -> usize {
        let has_tls = false;
        self.usage().long_lived_max() / (connection_bytes(has_tls) + CALL_BYTES)
    }

    /// Checks whether the process can afford its connections. `free` measures how far the process
    /// is below its memory limit.
    pub fn overcommit(&self, free: impl FnOnce() -> usize) -> Overcommit {
        self.usage().overcommit(free)
    }

    /// Whether memory that could not be refused has exceeded the whole budget.
    pub fn is_overdrawn(&self) -> bool {
        self.total_used() > self.total
    }

    /// Whether others need memory that a stalled stream of this client may hold, so that the stream
    /// should be reset. That is so in each of these cases:
    ///
    /// * The buffers are exhausted.
    /// * Calls wait for memory for events, and the client has a watch.
    /// * Calls wait for memory for buffers or responses, and that memory is scarce.
    /// * Calls wait for memory for requests, that memory is scarce, and the client holds some.
    pub fn needs_memory_of(&self, client: &Holdings, has_watch: bool) -> bool {
        let usage = self.usage();
        // Waiting calls alone are not enough: a call may wait only because its own client holds too
        // much, and then it needs nothing from this client. The kind must also be scarce.
        let is_needed = |kind| {
            self.is_contended(kind)
                && usage.supply(kind, client.held[kind].load(Relaxed)) <= Supply::Scarce
        };
        usage.supply(MemoryKind::OutputBuffers, 0) == Supply::Exhausted
            || (has_watch && self.is_contended(MemoryKind::Events))
            || [MemoryKind::OutputBuffers, MemoryKind::Responses].into_iter().any(is_needed)
            || (is_needed(MemoryKind::Requests)
                && client.held[MemoryKind::Requests].load(Relaxed) > 0)
    }

    /// Serves the calls whose limit has grown because other kinds have freed memory. To be called
    /// each second.
    pub fn tick(&self) {
        MemoryKind::ALL.into_iter().for_each(|kind| self.grant_to_waiting(kind));
    }

    /// Whether a call waits for memory of this kind, or has recently begun to wait.
    fn is_contended(&self, kind: MemoryKind) -> bool {
        let last_arrival = *self.waiting[kind].last_arrival.lock();
        self.waiting(kind) > 0 || last_arrival.is_some_and(|at| at.elapsed() < CONTENDED_FOR)
    }

    fn usage(&self) -> Usage {
        Usage { total: self.total, used: ByKind(MemoryKind::ALL.map(|kind| self.used(kind))) }
    }

    /// Gives memory to the waiting calls of a kind, for as long as one of them fits.
    fn grant_to_waiting(&self, kind: MemoryKind) {
        if self.waiting(kind) == 0 {
            return;
        }
        let mut queue = self.waiting[kind].queue.lock();
        loop {
            let usage = self.usage();
            let free = usage.limit(kind).saturating_sub(usage.used[kind]);
            let has_reserve = usage.admits_small(kind, self.small[kind].load(SeqCst));
            // This is `Usage::admits`, without computing the limit for each waiter.
            let fits = |Waiter { share, .. }: &Waiter| {
                let fits_reserve = share.is_small && has_reserve;
                fits_reserve || (free > 0 && share.held_by_client(kind) < free)
            };
            let Some(Waiter { mut share, bytes, sender }) = queue.pop(fits) else { return };
            share.add(bytes);
            if let Err(mut unwanted) = sender.send(share) {
                // The call has given up. Its share is emptied before the drop, which would
                // otherwise call `grant_to_waiting` and lock the queue again.
                unwanted.subtract(bytes);
            }
        }
    }
}

/// A part of the budget. Its bytes are free again when this is dropped.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    kind: MemoryKind,
    client: Option<Arc<Holdings>>,
    /// It may use the reserve for small messages.
    is_small: bool,
    waits_without_timeout: bool,
    bytes: usize,
}

impl Share {
    /// An empty share with the same kind, client and options as this one.
    pub fn empty_like(&self) -> Self {
        Self { budget: Arc::clone(&self.budget), client: self.client.clone(), bytes: 0, ..*self }
    }

    /// An empty share of the same client.
    pub fn of_kind(&self, kind: MemoryKind) -> Self {
        let mut share = self.empty_like();
        share.kind = kind;
        share.is_small = false;
        share
    }

    /// An empty share for a whole message of `len` bytes. If that is small, it may use the reserve.
    pub fn for_message(&self, len: usize) -> Self {
        let mut share = self.empty_like();
        share.is_small = len <= SMALL_MESSAGE_BYTES;
        share
    }

    /// Makes this share wait for memory without a timeout. A watch does not fail for lack of
    /// memory, but lags until it gets some.
    pub fn for_watch(mut self) -> Self {
        self.waits_without_timeout = true;
        self
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn supply(&self) -> Supply {
        self.supply_of(self.kind)
    }

    /// The supply of another kind for the same client.
    pub fn supply_of(&self, kind: MemoryKind) -> Supply {
        self.budget.usage().supply(kind, self.held_by_client(kind))
    }

    pub fn is_ample(&self) -> bool {
        self.supply() >= Supply::Ample
    }

    /// Whether memory of this kind is scarce and other calls wait for it.
    pub fn is_needed_by_others(&self) -> bool {
        self.budget.is_contended(self.kind) && self.supply() <= Supply::Scarce
    }

    /// Whether [`Self::grow`] would succeed.
    pub fn can_grow(&self, bytes: usize) -> bool {
        let usage = self.budget.usage();
        if usage.admits(self.kind, self.held_by_client(self.kind), bytes) {
            return true;
        }
        self.is_small && usage.admits_small(self.kind, self.budget.small[self.kind].load(SeqCst))
    }

    /// Takes more bytes. Returns `false`, and takes nothing, if they do not fit.
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.add_if(self.can_grow(bytes), bytes)
    }

    /// Like [`Self::grow`], but ignores how much the client already holds.
    pub fn grow_ignoring_holdings(&mut self, bytes: usize) -> bool {
        self.add_if(self.budget.usage().admits(self.kind, 0, bytes), bytes)
    }

    /// Like [`Self::grow`], but may also exceed the limit of the kind, up to the whole budget.
    pub fn grow_essential(&mut self, bytes: usize) -> bool {
        self.add_if(self.budget.usage().admits_essential(bytes), bytes)
    }

    /// This share with `bytes` more, if they fit.
    pub fn try_with_bytes(mut self, bytes: usize) -> Option<Self> {
        self.grow(bytes).then_some(self)
    }

    /// Grows this share to at least `bytes`, and returns whether that succeeded. Once the share
    /// holds one part of a long response ([`Supply::part_bytes`]), it grows only while memory is
    /// ample.
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let missing = bytes.saturating_sub(self.bytes);
        if missing == 0 {
            return true;
        }
        let supply = self.supply();
        let may_grow = supply >= Supply::Ample || self.bytes < supply.part_bytes();
        may_grow && self.grow(missing.next_multiple_of(GROWTH_STEP_BYTES))
    }

    /// Gives this share exactly `bytes`, even beyond the limit: the memory is in use already.
    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.add(bytes - self.bytes);
        } else if bytes < self.bytes {
            self.subtract(self.bytes - bytes);
            self.budget.grant_to_waiting(self.kind);
        }
    }

    /// Waits for a share like this one with `bytes`. `turn` says whether the call goes ahead of
    /// others in the queue. Returns `None` after [`WAIT_MAX`], unless the share is for a watch.
    ///
    /// The caller must not keep memory of the same kind meanwhile, or all holders could wait for
    /// each other.
    pub async fn wait_for(mut self, bytes: usize, turn: Turn) -> Option<Self> {
        if bytes == 0 || self.grow(bytes) {
            return Some(self);
        }
        let waiting = &self.budget.waiting[self.kind];
        let (sender, receiver) = oneshot::channel();
        *waiting.last_arrival.lock() = Some(Instant::now());
        waiting.count.fetch_add(1, SeqCst);
        let waiter = Waiter { share: self.empty_like(), bytes, sender };
        let number = waiting.queue.lock().push(turn, waiter);
        let _ticket = Ticket { waiting, number };
        // Memory may have become free before the call was queued.
        if self.can_grow(bytes) {
            self.budget.grant_to_waiting(self.kind);
        }
        if self.waits_without_timeout {
            return receiver.await.ok();
        }
        timeout(WAIT_MAX, receiver).await.ok()?.ok()
    }

    /// Keeps this share until the last slice of `bytes` is dropped, so shared bytes count once.
    pub fn attach(self, bytes: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        guarded(bytes, self)
    }

    /// The bytes of a kind that the client holds.
    fn held_by_client(&self, kind: MemoryKind) -> usize {
        self.client.as_ref().map_or(0, |client| client.held[kind].load(SeqCst))
    }

    /// Calls `update` with each counter that includes the bytes of this share.
    fn update_counters(&self, update: impl Fn(&AtomicUsize) -> usize) {
        if let Some(client) = &self.client {
            update(&client.held[self.kind]);
        }
        if self.is_small {
            update(&self.budget.small[self.kind]);
        }
        update(&self.budget.used[self.kind]);
    }

    /// Adds the bytes if `fits`, and returns `fits`. The check and the addition are not atomic, so
    /// each concurrent thread can exceed a limit by one share.
    fn add_if(&mut self, fits: bool, bytes: usize) -> bool {
        if fits {
            self.add(bytes);
        }
        fits
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.update_counters(|counter| counter.fetch_add(bytes, SeqCst));
    }

    fn subtract(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.update_counters(|counter| counter.fetch_sub(bytes, SeqCst));
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}
