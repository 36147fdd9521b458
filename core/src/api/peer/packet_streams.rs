//! Receives the `Packets` stream of each other member, and queues its packets for the consensus
//! thread, which checks them before raft sees them (`raft/wire.rs`).
//!
//! The first frame of a stream is the handshake (`Hello`). Only the newest stream of each member is
//! served: an older one ends when it finds that it has been replaced.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_messages::peer as pb;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use super::callers;
use crate::api::transport::peer::sanitized_version;
use crate::api::transport::peer_errors;
use crate::api::transport::protocol::{PROTOCOL, UNCONFIRMED, unsupported_release};
use crate::api::worker::context::Context;
use crate::replica::Input;
use crate::replica::inbox::packet_bytes;

/// How often a stream checks whether the consensus thread has taken the queued packets.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// After this time without a packet, this member checks whether the caller was removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A caller must complete the handshake within this time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The newest incoming stream of each member, by member id.
#[derive(Debug, Default)]
pub(super) struct PacketStreams(Mutex<HashMap<u64, NewestStream>>);

#[derive(Debug)]
struct NewestStream {
    id: StreamId,
    /// The number of frames received, including the `Hello`.
    frames_taken: u64,
    peer_urls: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StreamId {
    /// The id of the sending member.
    from: u64,
    /// A random number that distinguishes this stream from the member's other streams.
    nonce: u64,
}

/// Reads the first frame of a stream, which must contain the handshake.
pub(super) async fn read_hello(frames: &mut Streaming<pb::Frame>) -> Result<pb::Hello, Status> {
    let Ok(first) = timeout(HANDSHAKE_TIMEOUT, frames.message()).await else {
        return Err(Status::deadline_exceeded("the handshake timed out"));
    };
    first?.and_then(|frame| frame.hello).ok_or_else(|| Status::invalid_argument("no handshake"))
}

/// Checks that the `Hello` of a caller is meant for this member.
pub(super) fn check_hello(context: &Context, hello: &pb::Hello) -> Result<(), Status> {
    let pb::Hello { protocol, cluster_id, from, to, .. } = hello;
    if *protocol != PROTOCOL {
        return Err(Status::failed_precondition(format!(
            "this member speaks version {PROTOCOL} of the protocol, not {protocol}; run the same version of \
             metastore at all members"
        )));
    }
    let identity = &context.identity;
    if *cluster_id != identity.cluster_id {
        return Err(Status::permission_denied(format!(
            "this member belongs to the cluster {:x}, not to {cluster_id:x}; check the peer URLs",
            identity.cluster_id
        )));
    }
    // This precedes the check of the receiver, so that a removed member learns of its removal
    // even if all addresses that it knows now belong to new members.
    check_not_removed(context, *from)?;
    if *to != identity.member_id {
        return Err(Status::permission_denied(format!(
            "this is the member {:x}, not {to:x}: the address belongs to another one now",
            identity.member_id
        )));
    }
    // A link that has reached no process has this boot id too, so it must never verify a caller.
    if hello.boot == callers::UNKNOWN_BOOT {
        return Err(unsupported_release());
    }
    // A member is unconfirmed until it knows that its data directory is not a copy. A copy would
    // respond with the URL of the original member, and so direct other copies to the original
    // cluster.
    if context.peers.is_unconfirmed() {
        return Err(Status::unavailable(UNCONFIRMED));
    }
    Ok(())
}

/// Refuses only removed members. This member may not know yet that the caller was added.
fn check_not_removed(context: &Context, id: u64) -> Result<(), Status> {
    let is_removed = context.replica.status.state().removed.contains(&id);
    if is_removed { Err(peer_errors::removed()) } else { Ok(()) }
}

impl PacketStreams {
    /// The number of frames received on the newest stream of a member, or 0 if it has no stream.
    pub(super) fn frames_taken(&self, member_id: u64) -> u64 {
        self.0.lock().get(&member_id).map_or(0, |newest| newest.frames_taken)
    }

    /// Makes `frames` the newest stream of the member that has sent `hello`, and passes its packets
    /// to the consensus thread until the stream ends.
    pub(super) async fn receive(
        &self,
        context: &Context,
        hello: &pb::Hello,
        frames: Streaming<pb::Frame>,
    ) -> Result<(), Status> {
        let id = StreamId { from: hello.from, nonce: rand::random() };
        // The `Hello` counts as the first frame.
        let newest = NewestStream { id, frames_taken: 1, peer_urls: hello.peer_urls.clone() };
        self.0.lock().insert(id.from, newest);
        let ended = self.receive_frames(context, hello, id, frames).await;
        self.remove_unless_replaced(id);
        ended
    }

    async fn receive_frames(
        &self,
        context: &Context,
        hello: &pb::Hello,
        id: StreamId,
        mut frames: Streaming<pb::Frame>,
    ) -> Result<(), Status> {
        let from = id.from;
        let version = &Arc::new(sanitized_version(&hello.version));
        let received_bytes = context.telemetry.metrics.peers.received_bytes_counter(from);
        loop {
            // The version is recorded before any packet arrives, because followers rarely send each
            // other packets.
            if let Some(peer) = context.peers.get(from) {
                peer.record_version(version);
            }
            let Ok(next) = timeout(IDLE_TIMEOUT, frames.message()).await else {
                // An idle stream is checked too. A removed learner sends nothing, because no leader
                // sends it anything to respond to.
                self.check_not_replaced(id)?;
                check_not_removed(context, from)?;
                continue;
            };
            self.update_unless_replaced(id, |stream| stream.frames_taken += 1)?;
            check_not_removed(context, from)?;
            let Some(frame) = next? else { return Ok(()) };
            // The caller remains verified only while this member's own connection to that member
            // leads to the same process (`callers.rs`).
            let is_verified =
                context.peers.get(from).is_some_and(|it| callers::is_reached(&it, hello));
            if !is_verified {
                return Err(Status::aborted("this member must reach the caller again"));
            }
            if let Some(packet) = frame.packet {
                received_bytes.inc_by(packet_bytes(&packet));
                self.queue_packet(context, id, packet).await?;
            }
        }
    }

    /// Queues a packet for the consensus thread. While the queue is full, this waits, and so stops
    /// reading from the caller.
    async fn queue_packet(
        &self,
        context: &Context,
        id: StreamId,
        packet: pb::Packet,
    ) -> Result<(), Status> {
        let from = id.from;
        let peer =
            context.peers.get(from).ok_or_else(|| Status::aborted("the members have changed"))?;
        peer.record_packet();
        // The consensus thread sets the flag if it has refused an earlier packet. The flag is
        // cleared so that it ends only one stream.
        let had_invalid_packet = peer.has_invalid_packet.swap(false, Ordering::Relaxed);
        if had_invalid_packet {
            return Err(Status::invalid_argument(
                "a packet was refused; the receiver's log says why",
            ));
        }
        while context.replica.inbox.has_many_packets() {
            sleep(BUSY_POLL_INTERVAL).await;
            self.check_not_replaced(id)?;
        }
        let stopping = |_refused| Status::unavailable("this member is stopping");
        context.replica.inbox.put(Input::Packet { from, packet }).map_err(stopping)
    }

    fn check_not_replaced(&self, id: StreamId) -> Result<(), Status> {
        self.update_unless_replaced(id, |_stream| {})
    }

    /// Calls `update` with the stream `id`. Returns an error instead if a newer stream of the same
    /// member has replaced it.
    fn update_unless_replaced(
        &self,
        id: StreamId,
        update: impl FnOnce(&mut NewestStream),
    ) -> Result<(), Status> {
        match self.0.lock().get_mut(&id.from) {
            Some(newest) if newest.id == id => {
                update(newest);
                Ok(())
            }
            newest => Err(Status::aborted(format!(
                "a newer connection with the id of this member has come from {}; if that is another process, stop it",
                newest.map_or_else(|| "somewhere".to_owned(), |it| it.peer_urls.join(","))
            ))),
        }
    }

    fn remove_unless_replaced(&self, id: StreamId) {
        let mut streams = self.0.lock();
        if streams.get(&id.from).is_some_and(|newest| newest.id == id) {
            streams.remove(&id.from);
        }
    }
}
