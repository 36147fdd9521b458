//! The stream through which hyper reads and writes an HTTP/1 connection (`http1.rs`). It adds three
//! things to the client's connection:
//!
//! * It accounts for the memory of hyper's buffers, and of the kernel's receive buffer
//!   (`receive_buffer.rs`).
//! * It hides a *half-close*, in which the client closes only its sending half, until the response
//!   is sent.
//! * It ends with a *lingering close* (`linger.rs`), which discards input so that the client can
//!   finish sending and then read its response.

use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use super::http1_state::Shared;
use super::linger::Linger;
use super::receive_buffer::ReceiveBuffer;
use super::traffic::BLOCKED_BYTES;
use super::unsent::BoundedWrites;
use crate::api::limits::{MemoryKind, RECEIVE_BUFFER_BYTES};

/// The most that hyper buffers in each direction, and therefore the longest head of a request.
pub(super) const HYPER_BUFFER_BYTES: usize = 64 << 10;
/// The longest read. hyper's read buffer starts at 8 KiB, doubles whenever a read fills it, and
/// stays allocated while the connection is idle. A read that is one byte shorter never fills it.
const READ_BYTES: u64 = (8 << 10) - 1;
/// The longest read once the kernel's receive buffer has grown for long requests.
const LONG_READ_BYTES: u64 = (32 << 10) - 1;

pub(super) struct Socket {
    bounded: BoundedWrites,
    /// `None` if this is no TCP connection, or if the kernel cannot limit the buffer.
    receive_buffer: Option<ReceiveBuffer>,
    shared: Arc<Shared>,
    /// The stream has been detached from the runtime of the thread `http`, after the move.
    is_detached: bool,
    /// Bytes that were read since the last write. hyper may have them in its buffer.
    unanswered_bytes: usize,
    /// Bytes of a response have not been flushed.
    is_writing: bool,
    /// The client has closed its sending half, and hyper has not been told.
    hides_half_close: bool,
    /// Set once a lingering close has begun.
    linger: Option<Linger>,
    /// Dropping this completes `Http1::closed`.
    _open: oneshot::Sender<Infallible>,
}

impl Socket {
    /// `open` is dropped together with the socket.
    pub(super) fn new(
        bounded: BoundedWrites,
        receive_buffer: Option<ReceiveBuffer>,
        shared: Arc<Shared>,
        open: oneshot::Sender<Infallible>,
    ) -> Self {
        Self {
            bounded,
            receive_buffer,
            shared,
            is_detached: false,
            unanswered_bytes: 0,
            is_writing: false,
            hides_half_close: false,
            linger: None,
            _open: open,
        }
    }

    /// Returns the stream. On the first use after a move, the stream is detached from the old
    /// thread's runtime, so that it registers with the current one.
    fn attached_stream(&mut self) -> io::Result<Pin<&mut BoundedWrites>> {
        if !self.is_detached && self.shared.has_moved() {
            self.is_detached = true;
            self.bounded.stream.detach()?;
        }
        Ok(Pin::new(&mut self.bounded))
    }

    /// Whether a response is under way that must be sent even after a half-close.
    fn owes_response(&self) -> bool {
        self.shared.request.answers_after_half_close.load(Ordering::Relaxed)
            && (self.is_writing || self.shared.request.is_handling.load(Ordering::Relaxed))
    }

    fn receive_buffer(&mut self) -> Option<(&mut ReceiveBuffer, SockRef<'_>)> {
        self.receive_buffer.as_mut().zip(self.bounded.stream.tcp_socket())
    }

    /// Reads up to `limit` bytes.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
        limit: u64,
    ) -> Poll<io::Result<()>> {
        // The buffer does not grow for input that is discarded, or for a client that is confined to
        // the small memory budget of unauthenticated callers.
        let allows_growth = self.linger.is_none() && !self.shared.remote.memory.is_limited();
        // `before_read` prevents growth only once a request is long, so discarded input is passed
        // as a request of unlimited length.
        let request_bytes = if self.linger.is_some() { usize::MAX } else { self.unanswered_bytes };
        if let Some((buffer, socket)) = self.receive_buffer() {
            buffer.before_read(&socket, request_bytes, allows_growth)?;
        }
        let polled = Pin::new(&mut self.attached_stream()?.take(limit)).poll_read(cx, bytes);
        if let Some((buffer, socket)) = self.receive_buffer() {
            buffer.after_read(&socket)?;
            if buffer.should_close_connection() {
                self.shared.has_to_close.store(true, Ordering::Relaxed);
            }
        }
        polled
    }

    /// Begins a lingering close. Returns `None` if no more input is expected.
    fn begin_linger(&self) -> Option<Linger> {
        let Shared { http_worker, remote, request, has_to_close, .. } = &*self.shared;
        let has_unread_body = request.has_unread_body.load(Ordering::Relaxed);
        let may_send_more = has_unread_body || has_to_close.load(Ordering::Relaxed);
        if !may_send_more {
            return None;
        }
        let mut memory = http_worker.context.admission.memory.common_share(MemoryKind::Calls);
        // The charge is for a full receive buffer, although a slow client leaves it nearly empty.
        // It is therefore made only while memory is ample, so that it keeps no new client out.
        if has_unread_body && !remote.memory.is_limited() && memory.is_ample() {
            memory.grow(RECEIVE_BUFFER_BYTES);
        }
        Some(Linger::begin(memory))
    }

    /// Discards input until the client closes, or the lingering close ends. Returns at once if no
    /// lingering close has begun.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [MaybeUninit::uninit(); RECEIVE_BUFFER_BYTES];
        while self.linger.is_some() {
            let mut discarded = ReadBuf::uninit(&mut bytes);
            let polled = self.poll_receive(cx, &mut discarded, u64::MAX)?;
            // The read has borrowed all of `self`, so `linger` is borrowed only now.
            let Some(linger) = &mut self.linger else { break };
            if polled.is_pending() {
                return linger.poll_timeout(cx).map(Ok);
            }
            let has_client_closed = discarded.filled().is_empty();
            if has_client_closed {
                break;
            }
            let may_continue = linger.extend();
            if !may_continue {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Records an attempt to write, and returns its outcome unchanged.
    fn note_write<T>(&mut self, outcome: Poll<T>) -> Poll<T> {
        self.unanswered_bytes = 0;
        self.is_writing = true;
        if outcome.is_pending() {
            // Both of hyper's buffers may be full, and so may the write buffers of other layers.
            self.shared.remote.memory.note_buffers(2 * HYPER_BUFFER_BYTES + BLOCKED_BYTES);
        }
        outcome
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let has_grown = self.receive_buffer.as_ref().is_some_and(ReceiveBuffer::has_grown);
        let limit = if has_grown { LONG_READ_BYTES } else { READ_BYTES };
        ready!(self.poll_receive(cx, buffer, limit))?;
        let len = buffer.filled().len() - before;
        if len == 0 && self.owes_response() {
            // hyper would drop the response if it saw the end of the input now. `poll_flush`
            // wakes the task after the response is sent.
            self.hides_half_close = true;
            return Poll::Pending;
        }
        self.unanswered_bytes = self.unanswered_bytes.saturating_add(len);
        // The bytes count twice, because the read buffer grows by doubling.
        self.shared.remote.memory.note_buffers(2 * self.unanswered_bytes.min(HYPER_BUFFER_BYTES));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = self.attached_stream()?.poll_write(cx, bytes);
        self.note_write(outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = self.attached_stream()?.poll_write_vectored(cx, buffers);
        self.note_write(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.bounded.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.attached_stream()?.poll_flush(cx))?;
        self.is_writing = false;
        if self.hides_half_close && !self.owes_response() {
            // hyper may now see the end of the input.
            self.hides_half_close = false;
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            ready!(self.attached_stream()?.poll_shutdown(cx))?;
            self.linger = self.begin_linger();
        }
        self.poll_linger(cx)
    }
}
