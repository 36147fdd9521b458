//! Sizes the receive windows of an HTTP/2 connection, to limit the memory of incoming requests.
//! A request needs a grant from the process's memory budget. Until it has one, its bytes should
//! wait in the client instead of in this process.
//!
//! While the stream windows are narrow, a client can send only the first bytes of a request. They
//! are wide while a request that has been granted memory is arriving, or while the memory budget
//! has enough room to be charged for them in advance. The library cannot widen a single stream, so
//! all streams change together, with `SETTINGS_INITIAL_WINDOW_SIZE`.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use h2::{FlowControl, RecvStream, StreamId};
use parking_lot::Mutex;
use tokio::time::{Sleep, sleep};

use crate::api::limits::{Share, Supply};
use crate::api::status::{self, StaticStatus};

/// Bytes of a connection that may have arrived without being read.
pub const CONNECTION_WINDOW: u32 = 8 << 20;
/// The narrow stream window: about what TCP sends in its first round trip after a pause.
const NARROW: usize = 16 << 10;
/// The wide stream window. A request of the default maximum size, 1.5 MiB, fits into it.
const WIDE: usize = (1536 << 10) + NARROW;
/// A stream that has received more than this may be owed a window update when its window shrinks.
/// The library sends an update when a third of a window is used, and this threshold is lower.
const UPDATE_THRESHOLD: usize = NARROW / 4;
/// Requests that wait for memory do not release their part of the connection's window, up to this
/// total. Further bytes are released, so that the other streams are not blocked.
const WITHHELD_MAX: usize = CONNECTION_WINDOW as usize / 4;
/// How often a connection checks whether the budget still has room for its wide windows.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The next bytes of a body, or `None` at its end.
pub(super) type Next = Option<Result<Bytes, StaticStatus>>;

/// The windows of one connection. They are used from a single thread.
#[derive(Debug)]
pub struct Windows {
    state: Mutex<State>,
    /// Wakes the task of the connection when the size changes.
    connection: AtomicWaker,
}

#[derive(Debug)]
struct State {
    /// The window of each stream.
    size: usize,
    /// The advance charge for the part of `size` above [`NARROW`]. It is adjusted only while
    /// `arriving` is 0.
    memory: Share,
    /// The timer for [`CHECK_INTERVAL`].
    check_timer: Option<Pin<Box<Sleep>>>,
    /// The requests that have memory and have not fully arrived.
    arriving: usize,
    /// The sum of [`Http2Body::withheld`] over all streams.
    withheld: usize,
    /// The open streams that may need [`Windows::send_due_updates`], because they have received
    /// more than [`UPDATE_THRESHOLD`].
    streams_to_update: HashMap<StreamId, FlowControl>,
}

impl State {
    /// Charges the budget for the current size, or narrows the windows unless memory is abundant,
    /// which is the highest [`Supply`].
    /// Does nothing while a request with memory is arriving.
    fn charge_or_narrow(&mut self) {
        if self.arriving > 0 {
            return;
        }
        if self.memory.supply() < Supply::Abundant {
            self.size = NARROW;
        }
        self.memory.resize(self.size - NARROW);
    }
}

impl Windows {
    /// `memory` is an empty share of the kind `EarlyRequestBytes`.
    pub fn new(memory: Share) -> Arc<Self> {
        let streams_to_update = HashMap::new();
        let mut state = State {
            size: WIDE,
            memory,
            check_timer: None,
            arriving: 0,
            withheld: 0,
            streams_to_update,
        };
        state.charge_or_narrow();
        Arc::new(Self { state: Mutex::new(state), connection: AtomicWaker::new() })
    }

    /// The window that each stream should have.
    pub fn size(&self) -> u32 {
        self.state.lock().size as u32
    }

    /// Whether the budget is charged in advance for what the windows admit.
    pub fn are_charged_in_advance(&self) -> bool {
        self.state.lock().memory.bytes() > 0
    }

    /// Returns [`Self::size`], and wakes the task when that changes. While the windows are wide,
    /// this also checks the budget at each [`CHECK_INTERVAL`], and may narrow them.
    pub fn poll_size(&self, cx: &mut Context<'_>) -> u32 {
        self.connection.register(cx.waker());
        let mut state = self.state.lock();
        while state.size > NARROW {
            let check_timer =
                state.check_timer.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            if check_timer.as_mut().poll(cx).is_pending() {
                break;
            }
            state.check_timer = None;
            state.charge_or_narrow();
        }
        state.size as u32
    }

    /// Makes the library send the window updates that are due. Call this when the client has
    /// acknowledged a new size. The library delays an update until a third of the window is used,
    /// and does not check again when the window shrinks, so a stream could otherwise wait for ever.
    pub fn send_due_updates(&self) {
        for stream in self.state.lock().streams_to_update.values_mut() {
            // Releasing nothing makes the library check again.
            release(stream, 0);
        }
    }

    /// Widens the windows for a request of `len` bytes that has got its memory.
    pub(super) fn widen(self: &Arc<Self>, len: usize) -> Widened {
        self.update_state(|state| {
            state.arriving += 1;
            // Wider windows also let the connection's waiting requests arrive. If there are any,
            // widen only while the supply of memory is at least ample.
            let has_waiting_requests = state.withheld > 0;
            if !has_waiting_requests || state.memory.is_ample() {
                state.size = state.size.max(len.next_power_of_two().min(WIDE));
            }
        });
        Widened(Arc::clone(self))
    }

    /// Applies `update`, and wakes the task of the connection if the size has changed.
    fn update_state(&self, update: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let before = state.size;
        update(&mut state);
        if state.size != before {
            self.connection.wake();
        }
    }
}

/// Keeps the windows wide until it is dropped.
pub(super) struct Widened(Arc<Windows>);

impl Drop for Widened {
    fn drop(&mut self) {
        self.0.update_state(|state| {
            state.arriving -= 1;
            state.charge_or_narrow();
        });
    }
}

/// The body of a request over HTTP/2.
pub struct Http2Body {
    pub(super) stream: RecvStream,
    pub(super) windows: Arc<Windows>,
    received: usize,
    /// The stream is in [`State::streams_to_update`].
    is_registered: bool,
    /// The bytes of the last frame, which still occupy the window.
    unreleased: usize,
    /// Earlier bytes that occupy the window while the request waits for memory.
    withheld: usize,
}

impl Http2Body {
    pub fn new(stream: RecvStream, windows: &Arc<Windows>) -> Self {
        let windows = Arc::clone(windows);
        Self { stream, windows, received: 0, is_registered: false, unreleased: 0, withheld: 0 }
    }

    /// Releases the window of all earlier frames, and returns the next frame. That frame is not
    /// released yet, because the request may have to wait for memory first.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        self.release_all();
        self.poll_and_record_unreleased(cx)
    }

    /// Returns the next frame of a request that waits for memory. The window is not released for
    /// the previous frame, so the client soon has to stop sending (but see [`WITHHELD_MAX`]).
    pub(super) fn poll_withholding(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let bytes = std::mem::take(&mut self.unreleased);
        let mut state = self.windows.state.lock();
        if state.withheld < WITHHELD_MAX {
            state.withheld += bytes;
            self.withheld += bytes;
        } else {
            release(self.stream.flow_control(), bytes);
        }
        drop(state);
        self.poll_and_record_unreleased(cx)
    }

    /// Returns the next frame, and records that it still occupies the window.
    fn poll_and_record_unreleased(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        self.poll_frame(cx).map_ok(|frame| {
            self.unreleased = frame.len();
            frame
        })
    }

    /// Takes a frame from the library, and leaves its window to the caller to release. A stream
    /// that has to wait for more data is registered for [`Windows::send_due_updates`].
    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let polled = self.stream.poll_data(cx);
        if polled.is_pending() && !self.is_registered && self.received > UPDATE_THRESHOLD {
            self.is_registered = true;
            let window = self.stream.flow_control().clone();
            self.windows.state.lock().streams_to_update.insert(window.stream_id(), window);
        }
        polled.map(|frame| match frame? {
            Ok(bytes) => {
                self.received += bytes.len();
                Some(Ok(bytes))
            }
            // A reset without an error counts as the end of the body.
            Err(error) if error.reason() == Some(h2::Reason::NO_ERROR) => None,
            Err(_broken) => Some(Err(status::CANCELLED)),
        })
    }

    /// Releases all bytes of this stream that still occupy the window.
    fn release_all(&mut self) {
        if self.withheld > 0 {
            self.windows.state.lock().withheld -= self.withheld;
        }
        let bytes = std::mem::take(&mut self.withheld) + std::mem::take(&mut self.unreleased);
        if bytes > 0 {
            release(self.stream.flow_control(), bytes);
        }
    }
}

impl Drop for Http2Body {
    fn drop(&mut self) {
        self.release_all();
        if self.is_registered {
            self.windows.state.lock().streams_to_update.remove(&self.stream.stream_id());
        }
    }
}

pub(super) fn release(window: &mut FlowControl, bytes: usize) {
    // Fails only if the stream is closed, and then its window is free.
    drop(window.release_capacity(bytes));
}
