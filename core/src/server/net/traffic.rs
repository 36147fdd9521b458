//! Estimates the memory that the HTTP/2 library holds for a connection, from the frames that the
//! client sends. The library does not report this memory. It includes unfinished headers and
//! responses that the client does not read, which belong to no running call.
//!
//! The connection's task (`http2.rs`) takes two figures each time that it yields:
//!
//! * [`Traffic::take_peak_estimate`] is a generous estimate from all frames that were read. It
//!   feeds the peak memory that is recorded for the connection.
//! * [`Traffic::end_burst_and_charge`] charges the memory budget for what the library still holds
//!   while the task waits.
//!
//! This file also paces reading. The task reads a limited amount, called a *burst*, and then yields
//! so that the request handlers can run. Finally, it tells the task of two events that the library
//! does not report: a long DATA frame, and the acknowledgement of settings.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop;

use crate::api::limits::{
    CALL_BYTES, SMALL_MESSAGE_BYTES, STALL_TIMEOUT, Share, StallTimer, Supply,
};

const PREFACE_LEN: usize = 24;
const FRAME_HEADER_LEN: usize = 9;
const PAYLOAD_MAX: usize = 16 << 10;
// The types of frames.
const DATA: u8 = 0x0;
const HEADERS: u8 = 0x1;
const SETTINGS: u8 = 0x4;
const CONTINUATION: u8 = 0x9;
// The flags of frames.
const ACK: u8 = 0x1;
const END_HEADERS: u8 = 0x4;

/// The library's state for a stream and its response.
const STREAM_BYTES: usize = 1 << 10;
/// The library's state for a DATA frame.
const DATA_BYTES: usize = 320;
/// The most memory that an unfinished header block can hold, in its encoded and decoded forms.
const HEADER_BLOCK_MEMORY_MAX: usize = 1536 << 10;
/// An unfinished header block takes up to this multiple of its encoded length.
const HEADER_GROWTH: usize = 6;
/// The write buffers of HTTP, of `coalescing.rs` and of TLS when they are full.
pub(super) const BLOCKED_BYTES: usize = (128 << 10) + super::coalescing::BUFFER_BYTES;
/// Reading pauses after this many requests while the client reads no responses, because the library
/// would queue the responses without a bound.
const UNANSWERED_MAX: usize = 20_000;
/// The lower limit that applies while no memory is left for buffers.
const UNANSWERED_WHEN_EXHAUSTED: usize = 16;
/// The bytes of a burst beyond this length are charged to the memory budget, and are read only
/// while memory is ample, because all connections of a thread may read a burst before the first
/// handler runs.
const SHORT_BURST_BYTES: usize = 16 << 10;

/// tokio's cooperative budget gives a task 128 *steps* before the task must yield. A read spends
/// one step for every `FRAMES_PER_STEP` frames, but at least `STEPS_MIN` and at most `STEPS_MAX`.
///
/// A burst thus consists of 4 to 32 reads of 8 to 16 KiB. It contains a few hundred small requests,
/// which take a few milliseconds, or up to 512 KiB of large requests. Large requests must leave the
/// socket quickly, because small ones wait behind them there.
const FRAMES_PER_STEP: usize = 4;
const STEPS_MIN: usize = 4;
const STEPS_MAX: usize = 32;

/// The counters of one connection. They are atomics so that the task and its [`Metered`] stream can
/// share them. Both run in that one task, so a load followed by a store loses no update.
#[derive(Default)]
pub(super) struct Traffic {
    /// Counts the reads from the socket, which show that a client is alive even if its pong is
    /// late.
    pub reads: AtomicUsize,
    /// The estimated memory for the frames that were read since all responses were last written.
    estimated_bytes: AtomicUsize,
    /// The estimated number of requests whose responses are not written yet.
    unanswered: AtomicUsize,
    /// The last write has not finished.
    is_write_blocked: AtomicBool,
    /// The bytes that were read since the task last yielded.
    burst_bytes: AtomicUsize,
    /// The current burst includes a DATA frame that is longer than `CALL_BYTES`, the amount that is
    /// charged for every call. The task may then have to start the calls at once, so that they
    /// charge their data.
    pub has_long_data: AtomicBool,
    /// The encoded length of the unfinished header block, which contains a request's HTTP headers.
    header_block_len: AtomicUsize,
    /// The client has acknowledged new settings, so the task must send the window updates that are
    /// due.
    has_settings_ack: AtomicBool,
}

impl Traffic {
    /// Returns whether the client has acknowledged new settings, and clears that flag. The library
    /// can postpone applying the settings while a write is blocked or the task has to yield. In
    /// those cases the flag stays set, so that the next call returns `true` again.
    pub(super) fn take_settings_ack(&self) -> bool {
        if !self.has_settings_ack.load(Relaxed) {
            return false;
        }
        let may_be_postponed = self.is_write_blocked.load(Relaxed) || !coop::has_budget_remaining();
        self.has_settings_ack.store(may_be_postponed, Relaxed);
        true
    }

    /// Ends the burst, and sets `memory` to what the library holds while the task yields.
    pub(super) fn end_burst_and_charge(&self, cx: &Context<'_>, memory: &mut Share) {
        let excess_bytes = self.burst_bytes.load(Relaxed).saturating_sub(SHORT_BURST_BYTES);
        self.burst_bytes.store(0, Relaxed);
        self.has_long_data.store(false, Relaxed);
        if excess_bytes > 0 {
            // The task then runs again after the handlers, and frees the charge.
            cx.waker().wake_by_ref();
        }
        let headers =
            HEADER_BLOCK_MEMORY_MAX.min(HEADER_GROWTH * self.header_block_len.load(Relaxed));
        memory.resize(excess_bytes + headers + STREAM_BYTES * self.unanswered.load(Relaxed));
    }

    /// Returns the most bytes that the library may have held since all responses were last written.
    /// Call this each time that the library has run out of work.
    ///
    /// Unless a write is blocked, all responses are written at that point, so this resets the
    /// estimate and the number of unanswered requests.
    pub(super) fn take_peak_estimate(&self) -> usize {
        let bytes = self.estimated_bytes.load(Relaxed);
        if self.is_write_blocked.load(Relaxed) {
            return bytes.saturating_add(BLOCKED_BYTES);
        }
        self.estimated_bytes.store(0, Relaxed);
        self.unanswered.store(0, Relaxed);
        bytes
    }
}

fn add(counter: &AtomicUsize, more: usize) {
    counter.store(counter.load(Relaxed).saturating_add(more), Relaxed);
}

/// Finds the frame headers in the client's bytes, even if a header is split between reads.
#[derive(Default)]
struct Frames {
    /// The bytes until the next frame header.
    bytes_to_skip: usize,
    /// A shift register for the frame header that is arriving, with the newest byte in the lowest
    /// position. `frame_header_len` counts its bytes.
    frame_header: u128,
    frame_header_len: usize,
    /// The frame that is arriving is the last of a header block.
    ends_header_block: bool,
    /// Runs while a header block is unfinished.
    header_stall: StallTimer,
}

impl Frames {
    /// Adds the frames in `bytes` to `traffic`, and returns the number of frame headers found.
    fn scan(&mut self, mut bytes: &[u8], traffic: &Traffic) -> usize {
        let mut frames = 0;
        loop {
            let skipped = self.bytes_to_skip.min(bytes.len());
            self.bytes_to_skip -= skipped;
            if self.bytes_to_skip == 0 && self.ends_header_block {
                self.ends_header_block = false;
                traffic.header_block_len.store(0, Relaxed);
                self.header_stall = StallTimer::default();
            }
            let Some([byte, rest @ ..]) = bytes.get(skipped..) else { return frames };
            bytes = rest;
            self.frame_header = (self.frame_header << 8) | u128::from(*byte);
            self.frame_header_len += 1;
            if self.frame_header_len < FRAME_HEADER_LEN {
                continue;
            }
            // A frame header has 3 bytes of length, the type, the flags, and 4 bytes of stream id.
            let [.., high, middle, low, kind, flags, _, _, _, _] = self.frame_header.to_be_bytes();
            let payload_len = u32::from_be_bytes([0, high, middle, low]) as usize;
            self.bytes_to_skip = payload_len;
            self.frame_header_len = 0;
            self.count_frame(kind, flags, payload_len, traffic);
            frames += 1;
        }
    }

    /// Adds a frame to `traffic` as soon as its header has arrived.
    fn count_frame(&mut self, kind: u8, flags: u8, payload_len: usize, traffic: &Traffic) {
        match kind {
            HEADERS | CONTINUATION => {
                add(&traffic.header_block_len, payload_len);
                self.ends_header_block = flags & END_HEADERS != 0;
            }
            DATA if payload_len > CALL_BYTES => traffic.has_long_data.store(true, Relaxed),
            SETTINGS if flags & ACK != 0 => traffic.has_settings_ack.store(true, Relaxed),
            _ => {}
        }
        let state_bytes = match kind {
            HEADERS if flags & END_HEADERS == 0 => HEADER_BLOCK_MEMORY_MAX,
            HEADERS => STREAM_BYTES,
            DATA => DATA_BYTES,
            _ => 0,
        };
        // The payload counts twice, because a read buffer grows by doubling.
        add(&traffic.estimated_bytes, state_bytes + 2 * payload_len.min(PAYLOAD_MAX));
        if kind == HEADERS {
            add(&traffic.unanswered, 1);
        }
    }
}

/// A connection of HTTP/2 that reports to its [`Traffic`].
pub(super) struct Metered<S> {
    stream: S,
    traffic: Arc<Traffic>,
    frames: Frames,
    /// Reading is paused until a write completes.
    is_paused: bool,
    /// A write has succeeded since the last read.
    has_written_since_read: bool,
    /// An empty share of the memory budget for buffers. It shows how much memory is left.
    memory: Arc<Share>,
}

impl<S> Metered<S> {
    pub(super) fn new(stream: S, traffic: Arc<Traffic>, memory: Arc<Share>) -> Self {
        let frames = Frames { bytes_to_skip: PREFACE_LEN, ..Frames::default() };
        Self { stream, traffic, frames, is_paused: false, has_written_since_read: false, memory }
    }

    /// Whether reading must pause because the client sends requests without reading the responses.
    fn has_too_many_unanswered(&self) -> bool {
        if !self.traffic.is_write_blocked.load(Relaxed) {
            return false;
        }
        let unanswered = self.traffic.unanswered.load(Relaxed);
        let is_client_stuck =
            unanswered > UNANSWERED_WHEN_EXHAUSTED && !self.has_written_since_read;
        unanswered > UNANSWERED_MAX
            || (is_client_stuck && self.memory.supply() == Supply::Exhausted)
    }

    /// Fails if memory is exhausted, and the unfinished header block is large or has stalled. While
    /// a block is unfinished, this also arms the timer that wakes the task to check again.
    fn check_header_block(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let header_block_len = self.traffic.header_block_len.load(Relaxed);
        if header_block_len == 0 {
            return Ok(());
        }
        let is_exhausted = || self.memory.supply() == Supply::Exhausted;
        if header_block_len > SMALL_MESSAGE_BYTES && is_exhausted() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let has_timed_out = |stalled| stalled >= STALL_TIMEOUT && is_exhausted();
        if self.frames.header_stall.poll(cx, has_timed_out).is_ready() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }

    /// Whether the burst is longer than the free memory allows.
    fn must_end_burst(&self) -> bool {
        self.traffic.burst_bytes.load(Relaxed) > SHORT_BURST_BYTES && !self.memory.is_ample()
    }

    /// Records whether a write is blocked, and resumes reading if it is not. Returns `outcome`
    /// unchanged.
    fn note_write<T>(&mut self, outcome: Poll<T>, cx: &Context<'_>) -> Poll<T> {
        self.traffic.is_write_blocked.store(outcome.is_pending(), Relaxed);
        self.has_written_since_read |= outcome.is_ready();
        if outcome.is_ready() && self.is_paused {
            self.is_paused = false;
            cx.waker().wake_by_ref();
        }
        outcome
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let metered = self.get_mut();
        if metered.has_too_many_unanswered() {
            // The blocked write wakes the task.
            metered.is_paused = true;
            return Poll::Pending;
        }
        metered.check_header_block(cx)?;
        if metered.must_end_burst() {
            // `Traffic::end_burst_and_charge` wakes the task.
            return Poll::Pending;
        }

        let Self { stream, traffic, frames, has_written_since_read, .. } = metered;
        let before = buffer.filled().len();
        ready!(Pin::new(stream).poll_read(cx, buffer))?;
        *has_written_since_read = false;
        add(&traffic.reads, 1);
        add(&traffic.burst_bytes, buffer.filled().len() - before);
        let frame_count = frames.scan(buffer.filled().get(before..).unwrap_or_default(), traffic);
        spend_steps(cx, frame_count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = poll_unconstrained(cx, |cx| Pin::new(&mut self.stream).poll_write(cx, bytes));
        if let Poll::Ready(Ok(written)) = outcome {
            // A connection on a slow link is always blocked although its client reads, so its count
            // would never be reset. Responses are not parsed here. Instead, one request counts as
            // answered for each `STREAM_BYTES` written, which is the amount charged for it.
            let answered = written / STREAM_BYTES;
            let unanswered = self.traffic.unanswered.load(Relaxed);
            self.traffic.unanswered.store(unanswered.saturating_sub(answered), Relaxed);
        }
        self.note_write(outcome, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Unlike `poll_write`, this counts no answered requests. `coalescing.rs`, through which the
        // library writes, makes no vectored writes.
        let outcome = poll_unconstrained(cx, |cx| {
            Pin::new(&mut self.stream).poll_write_vectored(cx, buffers)
        });
        self.note_write(outcome, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = poll_unconstrained(cx, |cx| Pin::new(&mut self.stream).poll_flush(cx));
        self.note_write(outcome, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Spends steps of tokio's cooperative budget for a read that contained `frames` frames. The burst
/// ends when the budget is spent.
///
/// The HTTP/2 library reads as long as bytes are there, and only then are the requests served.
/// Without yielding, a flood of requests would be in memory as a whole, and delay the other clients
/// of the thread.
pub(super) fn spend_steps(cx: &mut Context<'_>, frames: usize) {
    // The read itself has taken one step.
    for _ in 1..(frames / FRAMES_PER_STEP).clamp(STEPS_MIN, STEPS_MAX) {
        if let Poll::Ready(step) = coop::poll_proceed(cx) {
            step.made_progress();
        }
    }
}

/// Polls a write outside tokio's cooperative budget. The library writes after it has read, when the
/// budget may be spent. Without this, a client that keeps sending would get no responses.
fn poll_unconstrained<T>(
    cx: &mut Context<'_>,
    write: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    pin!(coop::unconstrained(poll_fn(write))).poll(cx)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::api::limits::{Budget, MemoryKind};

    fn memory() -> Arc<Share> {
        Arc::new(Budget::new(1 << 30).common_share(MemoryKind::OutputBuffers))
    }

    /// The KiB that a connection reads in one turn, if its frames have this length.
    async fn read_in_a_turn(frame_len: u16) -> usize {
        let head = [&[0][..], &frame_len.to_be_bytes(), &[DATA, 0, 0, 0, 0, 1]].concat();
        let frame = [head, vec![0; frame_len.into()]].concat();
        let sent = [vec![0; PREFACE_LEN], frame.repeat((1 << 20) / frame.len())].concat();
        let (ours, mut theirs) = tokio::io::duplex(2 << 20);
        theirs.write_all(&sent).await.unwrap();
        let turn = tokio::spawn(async move {
            let mut metered = Metered::new(ours, Arc::default(), memory());
            let mut all = 0;
            while let Some(read) = metered.read(&mut [0; 8 << 10]).now_or_never() {
                all += read.unwrap();
            }
            assert!(metered.write(b"a response").now_or_never().is_some(), "it cannot respond");
            all >> 10
        });
        turn.await.unwrap()
    }

    #[tokio::test]
    async fn a_turn_reads_more_of_large_requests_than_of_small_ones_and_can_still_write() {
        assert_eq!([read_in_a_turn(40).await, read_in_a_turn(10_000).await], [32, 256]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_header_block_counts_until_its_last_byte_and_cannot_keep_needed_memory() {
        for (payload, is_unfinished) in [(&b"ab"[..], true), (b"abc", false)] {
            let head = [0, 0, 3, HEADERS, END_HEADERS, 0, 0, 0, 1];
            let (ours, mut theirs) = tokio::io::duplex(100);
            theirs.write_all(&[&[0; PREFACE_LEN][..], &head, payload].concat()).await.unwrap();
            let mut metered = Metered::new(ours, Arc::default(), memory());
            let mut others = metered.memory.empty_like();
            for (held, is_closed) in [(0, false), (1 << 30, is_unfinished)] {
                others.resize(held);
                let mut bytes = Vec::new();
                let read = tokio::time::timeout(2 * STALL_TIMEOUT, metered.read_to_end(&mut bytes));
                assert_eq!(read.await.is_ok_and(|read| read.is_err()), is_closed);
                assert_eq!(metered.traffic.header_block_len.load(Relaxed) > 0, is_unfinished);
            }
        }
    }

    #[test]
    fn the_estimate_is_the_same_for_every_length_of_reads() {
        let bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
            \0\0\x03\x01\x04\0\0\0\x01abc\0\0\x02\0\0\0\0\0\x01de\0\0\x05\x01\0\0\0\0\x03f";
        for len in 1..=bytes.len() {
            let mut metered = Metered::new((), Arc::default(), memory());
            bytes.chunks(len).for_each(|read| _ = metered.frames.scan(read, &metered.traffic));
            assert_eq!(metered.traffic.unanswered.load(Relaxed), 2);
            let expected = STREAM_BYTES + DATA_BYTES + HEADER_BLOCK_MEMORY_MAX + 2 * (3 + 2 + 5);
            assert_eq!(
                [metered.traffic.take_peak_estimate(), metered.traffic.take_peak_estimate()],
                [expected, 0]
            );
        }
    }
}
