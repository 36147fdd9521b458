//! Queues the outgoing packets for one other member. A packet contains raft messages and other
//! data, such as forwarded proposals and ReadIndex requests.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::Stream;
use metastore_messages::failpoints::Limit;
use metastore_messages::peer::{Frame, Hello, Packet};
use parking_lot::Mutex;
use prometheus::IntCounter;

use crate::replica::inbox::packet_bytes;

/// If more bytes than this are queued, the raft messages are removed from new packets. Raft sends
/// their entries again later.
const BYTES_MAX: u64 = 64 << 20;
/// If this many packets are queued, the outbox is emptied and closed. The connection then ends, and
/// whatever is still needed is sent again on the next connection.
const PACKETS_MAX: usize = 1 << 16;
/// Larger packets are split into frames of about this size: raft may send 64 messages at once, and
/// each can be as large as a request.
const FRAME_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    packets: VecDeque<Packet>,
    bytes: u64,
    /// The random id of the current connection. If there is none, the outbox is closed, and drops
    /// all packets.
    connection: Option<u64>,
    /// Packets were dropped since [`Outbox::take_dropped`].
    has_dropped: bool,
    sent_frames: SentFrames,
    waker: Option<Waker>,
}

/// The frames that a connection has sent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SentFrames {
    pub count: u64,
    pub largest_bytes: u64,
}

impl Queue {
    /// An empty queue without a connection.
    fn closed() -> Self {
        Self { connection: None, ..Self::default() }
    }
}

impl Outbox {
    pub(super) fn push(&self, mut packet: Packet) {
        let mut queue = self.queue.lock();
        if queue.packets.len() >= PACKETS_MAX {
            // The stream of frames is not woken. The task that pings the member finds the outbox
            // closed, and ends the connection (`api/peer/link_pings.rs`).
            *queue = Queue { has_dropped: true, ..Queue::closed() };
        }
        if queue.connection.is_none() {
            return;
        }
        // Tests can replace the limit through a failpoint.
        let bytes_max = Limit::PeerOutboxBytes.or(BYTES_MAX as usize) as u64;
        if queue.bytes > bytes_max {
            packet.messages.clear();
            queue.has_dropped = true;
        }
        queue.bytes += packet_bytes(&packet);
        queue.packets.extend(split_packet(packet));
        let waker = queue.waker.take();
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Opens the outbox for a new connection, and drops all earlier packets. Returns the id of the
    /// connection.
    pub(crate) fn open(&self) -> u64 {
        let connection = rand::random::<u64>();
        *self.queue.lock() = Queue { connection: Some(connection), ..Queue::default() };
        connection
    }

    pub(crate) fn is_open(&self) -> bool {
        self.queue.lock().connection.is_some()
    }

    /// What the present connection has sent, including its `Hello`.
    pub(crate) fn sent_frames(&self) -> SentFrames {
        self.queue.lock().sent_frames
    }

    /// Drops all packets, and ends the stream of frames.
    pub(crate) fn close(&self) {
        let waker = std::mem::replace(&mut *self.queue.lock(), Queue::closed()).waker;
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Whether packets were dropped since the last call.
    pub(crate) fn take_dropped(&self) -> bool {
        std::mem::take(&mut self.queue.lock().has_dropped)
    }
}

/// Divides a packet into frames of about [`FRAME_BYTES`], in order. Only raft messages and
/// proposals are large.
fn split_packet(mut packet: Packet) -> impl Iterator<Item = Packet> {
    let mut parts = Vec::new();
    if packet_bytes(&packet) > FRAME_BYTES {
        let mut part = Packet::default();
        let mut bytes = 0;
        for message in std::mem::take(&mut packet.messages) {
            bytes += message.entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
            part.messages.push(message);
            if bytes > FRAME_BYTES {
                parts.push(std::mem::take(&mut part));
                bytes = 0;
            }
        }
        for proposal in std::mem::take(&mut packet.forwarded) {
            bytes += proposal.payload.len() as u64;
            // Each part with proposals must identify the process that has numbered them.
            part.boot = packet.boot;
            part.forwarded.push(proposal);
            if bytes > FRAME_BYTES {
                parts.push(std::mem::take(&mut part));
                bytes = 0;
            }
        }
        // The remainder travels in the original packet, which also carries all small fields.
        packet.messages = part.messages;
        packet.forwarded = part.forwarded;
    }
    parts.push(packet);
    parts.into_iter()
}

/// The frames of one connection: the `Hello`, and then the packets as they come. Ends when the
/// outbox is closed.
pub(crate) struct Frames {
    pub(crate) hello: Option<Hello>,
    pub(crate) outbox: Arc<Outbox>,
    /// The id from [`Outbox::open`]. It keeps an abandoned connection from taking the packets of
    /// its successor.
    pub(crate) connection: u64,
    /// Called when the `Hello` is sent.
    pub(crate) on_hello_sent: Box<dyn Fn() + Send>,
    /// Counts the bytes of the packets.
    pub(crate) bytes_metric: IntCounter,
}

impl Stream for Frames {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Frame>> {
        if let Some(hello) = self.hello.take() {
            (self.on_hello_sent)();
            self.outbox.queue.lock().sent_frames.count += 1;
            return Poll::Ready(Some(Frame { hello: Some(hello), packet: None }));
        }
        let mut queue = self.outbox.queue.lock();
        if queue.connection != Some(self.connection) {
            return Poll::Ready(None);
        }
        if let Some(packet) = queue.packets.pop_front() {
            let bytes = packet_bytes(&packet);
            queue.bytes = queue.bytes.saturating_sub(bytes);
            queue.sent_frames.count += 1;
            queue.sent_frames.largest_bytes = queue.sent_frames.largest_bytes.max(bytes);
            self.bytes_metric.inc_by(bytes);
            return Poll::Ready(Some(Frame { hello: None, packet: Some(packet) }));
        }
        queue.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use metastore_messages::peer::{Entry, Forwarded, Message};

    use super::*;

    fn packet(messages: usize, bytes: usize) -> Packet {
        let entry = || Entry { data: vec![0; bytes].into(), ..Entry::default() };
        let message = |index| Message { index, entries: vec![entry()], ..Message::default() };
        let messages = (0..messages as u64).map(message).collect();
        Packet { messages, question: 7, ..Packet::default() }
    }

    #[test]
    fn a_large_packet_is_sent_in_parts_and_in_order() {
        let parts: Vec<_> = split_packet(packet(5, 900 << 10)).collect();
        let order = |part: &Packet| part.messages.iter().map(|it| it.index).collect::<Vec<_>>();
        let orders: Vec<_> = parts.iter().map(order).collect();
        assert_eq!(orders, [vec![0, 1], vec![2, 3], vec![4]]);
        assert_eq!(parts.iter().map(|part| part.question).sum::<u64>(), 7);

        let proposal = |number| Forwarded {
            number,
            payload: vec![0; 900 << 10].into(),
            ..Forwarded::default()
        };
        let forwarded = (1..6).map(proposal).collect();
        let parts: Vec<_> = split_packet(Packet { forwarded, boot: 9, ..packet(1, 10) }).collect();
        let order = |part: &Packet| {
            let numbers = part.forwarded.iter().map(|it| it.number);
            (part.messages.len(), part.boot, numbers.collect::<Vec<_>>())
        };
        let orders: Vec<_> = parts.iter().map(order).collect();
        assert_eq!(orders, [(1, 9, vec![1, 2]), (0, 9, vec![3, 4]), (0, 9, vec![5])]);
    }

    #[test]
    fn a_member_that_takes_nothing_costs_a_bounded_memory() {
        let outbox = Outbox::default();
        outbox.push(packet(1, 10));
        assert_eq!(outbox.queue.lock().packets.len(), 0, "there is no connection");
        outbox.open();
        for _ in 0..100 {
            outbox.push(packet(1, 1 << 20));
        }
        let queue = outbox.queue.lock();
        assert!(queue.bytes < BYTES_MAX + (2 << 20), "{}", queue.bytes);
        let read_index_requests = queue.packets.iter().filter(|it| it.question == 7).count();
        assert_eq!(read_index_requests, 100, "the rest is never dropped");
        drop(queue);
        assert!(outbox.take_dropped() && !outbox.take_dropped());
    }

    #[test]
    fn a_connection_that_was_given_up_takes_no_packets_of_the_next_one() {
        let outbox = Arc::<Outbox>::default();
        let [mut old, mut new] = [(); 2].map(|()| Frames {
            hello: None,
            outbox: Arc::clone(&outbox),
            connection: outbox.open(),
            on_hello_sent: Box::new(|| {}),
            bytes_metric: IntCounter::new("sent", "bytes").unwrap(),
        });
        outbox.push(packet(1, 10));
        let mut context = Context::from_waker(Waker::noop());
        assert!(matches!(Pin::new(&mut old).poll_next(&mut context), Poll::Ready(None)));
        assert!(matches!(Pin::new(&mut new).poll_next(&mut context), Poll::Ready(Some(_))));
    }

    #[test]
    fn a_member_that_takes_nothing_for_hours_loses_its_connection() {
        let outbox = Outbox::default();
        outbox.open();
        for _ in 0..=PACKETS_MAX {
            outbox.push(packet(0, 0));
        }
        assert!(!outbox.is_open() && outbox.take_dropped());
        assert_eq!(outbox.queue.lock().packets.len(), 0);
    }
}
