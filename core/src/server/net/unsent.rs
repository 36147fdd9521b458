//! Limits the unsent bytes of a client connection, and charges them to core's memory budget. They
//! wait in the buffers of HTTP and TLS, and in the kernel, where cgroup v2 also counts them as the
//! container's memory.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::coalescing::BUFFER_BYTES;
use crate::api;
use crate::api::auth::Remote;
use crate::api::limits::{MemoryKind, STALL_TIMEOUT, Share, StallTimer};
use crate::tls::{Connection, Socket};

/// The longest write while memory is scarce: one frame of HTTP/2, and some short ones.
const SCARCE_WRITE_BYTES: usize = 17 << 10;

/// The maximum length of a write, which depends on how much memory is left. While the socket is
/// full, each layer between the response and the network buffers one write.
pub(super) fn write_bytes_max(buffers: &Share) -> usize {
    if buffers.is_ample() { BUFFER_BYTES } else { SCARCE_WRITE_BYTES }
}

/// A client's connection whose writes fail if the socket stays full while other clients need the
/// memory.
pub(super) struct BoundedWrites {
    pub stream: Connection,
    context: Arc<api::Context>,
    remote: Arc<Remote>,
    /// The charge for the unsent bytes. It is 0 unless the socket is full.
    memory: Share,
    stall: StallTimer,
}

impl BoundedWrites {
    pub(super) fn new(
        stream: Connection,
        context: &Arc<api::Context>,
        remote: &Arc<Remote>,
    ) -> Self {
        Self {
            stream,
            context: Arc::clone(context),
            remote: Arc::clone(remote),
            memory: context.admission.memory.common_share(MemoryKind::OutputBuffers),
            stall: StallTimer::default(),
        }
    }

    fn note_progress(&mut self) {
        self.memory.resize(0);
        self.stall = StallTimer::default();
    }

    /// Handles a full socket: charges the unsent bytes, and runs the stall timer. Returns `Pending`
    /// until the connection has to give up its memory, and then the error that closes it.
    fn poll_full<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        let Self { stream, context, remote, memory, stall } = self;
        let budget = &context.admission.memory;
        if memory.bytes() == 0 {
            // Besides the kernel's limit of unsent bytes, the kernel, HTTP and TLS may each keep
            // one whole write.
            let buffered_writes = if stream.has_tls() { 3 } else { 2 };
            memory.resize(Socket::UNSENT_BYTES + buffered_writes * write_bytes_max(memory));
        }
        // An overdrawn budget skips the timeout, because thousands of sockets can fill up long
        // before it expires.
        let is_due = |stalled_for| stalled_for >= STALL_TIMEOUT || budget.is_overdrawn();
        ready!(stall.poll(cx, |stalled_for| is_due(stalled_for)
            && remote.must_be_reset(budget, stalled_for)));
        context.telemetry.note_stall(remote.connection.address);
        stream.discard_unsent_on_close();
        Poll::Ready(Err(ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for BoundedWrites {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for BoundedWrites {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Flush first, because TLS would buffer several writes although the socket is full.
        if self.stream.has_tls() {
            ready!(self.as_mut().poll_flush(cx))?;
        }
        let len: usize = parts.iter().map(|part| part.len()).sum();
        // The limit is never below `SCARCE_WRITE_BYTES`, so a shorter write is passed on as it is.
        let shortened =
            (len > SCARCE_WRITE_BYTES).then(|| first_bytes(parts, write_bytes_max(&self.memory)));
        let written = match shortened.as_deref().unwrap_or(parts) {
            // The kernel may join such a short write with later ones in one segment.
            [bytes] if len <= Socket::JOINED_WRITE_MAX => {
                Pin::new(&mut self.stream).poll_write(cx, bytes)
            }
            parts => Pin::new(&mut self.stream).poll_write_vectored(cx, parts),
        };
        if written.is_pending() {
            return self.poll_full(cx);
        }
        self.note_progress();
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_pending() {
            return self.poll_full(cx);
        }
        // Without TLS a flush does nothing, and also succeeds on a full socket.
        if self.stream.has_tls() {
            self.note_progress();
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Shortens `parts` to a total of at most `left` bytes.
fn first_bytes<'p>(parts: &'p [IoSlice<'_>], mut left: usize) -> Vec<IoSlice<'p>> {
    let mut first = Vec::with_capacity(parts.len());
    for part in parts {
        let (taken, _rest) = part.split_at(part.len().min(left));
        left -= taken.len();
        first.push(IoSlice::new(taken));
    }
    first
}
