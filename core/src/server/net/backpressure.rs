//! Applies backpressure to the body of a response. The HTTP libraries would buffer up to 400 KiB of
//! each response. While memory is scarce, the body therefore yields no further frame until the
//! earlier frames have been written.
//!
//! To detect that, a frame gets a guard, which is dropped when the library drops the frame's bytes.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http_body::{Body, Frame, SizeHint};
use tonic::Status;

use crate::api::limits::{MemoryKind, Share, Supply, guarded};
use crate::api::router::CountedBody;

/// A frame below this length is *short*. It may be a copy of the response's data, which nothing
/// else has charged to the memory budget, so this file charges it. Longer frames are not charged
/// here.
const SHORT_BYTES: usize = 9 << 10;
/// Short frames are charged together each time that they add up to this length, because a charge
/// for each frame would slow down watches.
const CHARGE_BATCH_BYTES: usize = SHORT_BYTES;
/// The memory that the libraries need for a frame, besides its data.
const FRAME_OVERHEAD_BYTES: usize = 400;

pub(super) struct Backpressure {
    body: CountedBody,
    /// The client's access to the memory budget for buffers. This share stays empty, because each
    /// charge is a new share that a guard owns.
    memory: Arc<Share>,
    /// The memory of the short frames since the last charge.
    uncharged_bytes: usize,
    /// Allocated with the first guard. Most responses consist of one short frame, and need none.
    unsent: Option<Arc<Unsent>>,
}

/// The guarded frames that the library has taken and not yet written. Only one thread uses it,
/// but the owner of a `Bytes` must be `Send`, hence the atomics.
#[derive(Default)]
struct Unsent {
    frames: AtomicUsize,
    task: AtomicWaker,
}

/// The guard of a frame. Dropping the last guard wakes the task that polls the body.
struct UnsentFrame {
    unsent: Arc<Unsent>,
    _memory: Option<Share>,
}

impl Drop for UnsentFrame {
    fn drop(&mut self) {
        let was_last = self.unsent.frames.fetch_sub(1, Relaxed) == 1;
        if was_last {
            self.unsent.task.wake();
        }
    }
}

impl Backpressure {
    pub(super) fn new(body: CountedBody, memory: Arc<Share>) -> Self {
        Self { body, memory, uncharged_bytes: 0, unsent: None }
    }

    /// Whether there is enough memory to yield a frame before the earlier ones are written.
    fn may_run_ahead(&self) -> bool {
        let is_scarce = |kind| self.memory.supply_of(kind) <= Supply::Scarce;
        let has_ample_buffers = self.memory.is_ample();
        has_ample_buffers && !is_scarce(MemoryKind::Responses) && !is_scarce(MemoryKind::Events)
    }

    /// Attaches a guard to a long frame, or to the short frame with which a charge becomes due.
    /// Frames are written in order, so a guard also covers the unguarded frames before it.
    fn attach_guard(&mut self, frame: Bytes) -> Bytes {
        let mut memory = None;
        if frame.len() < SHORT_BYTES {
            self.uncharged_bytes += FRAME_OVERHEAD_BYTES + frame.len();
            if self.uncharged_bytes < CHARGE_BATCH_BYTES {
                return frame;
            }
            let mut share = self.memory.empty_like();
            share.resize(std::mem::take(&mut self.uncharged_bytes));
            memory = Some(share);
        }
        let unsent = Arc::clone(self.unsent.get_or_insert_default());
        unsent.frames.fetch_add(1, Relaxed);
        guarded(frame, UnsentFrame { unsent, _memory: memory })
    }
}

impl Body for Backpressure {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(unsent) = &self.unsent
            && unsent.frames.load(Relaxed) > 0
            && !self.may_run_ahead()
        {
            // No wake-up is lost between the check and the registration, because guards are dropped
            // on this same thread.
            unsent.task.register(cx.waker());
            return Poll::Pending;
        }
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        polled.map_ok(|frame| frame.map_data(|bytes| self.attach_guard(bytes)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
