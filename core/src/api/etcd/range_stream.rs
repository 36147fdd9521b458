//! The RPC RangeStream, which returns a range in several messages. Each is about as long as the
//! request size limit, or shorter while memory is scarce.
//!
//! Each message waits for room in the memory budget before it is read, because a client may begin
//! many streams and read none of them.
//!
//! All messages are read at one revision, so a client that watches from the next revision misses
//! nothing. The header, `more` and `count` are in the last message. Unless the range is empty,
//! every message contains keys, because clients treat a message without keys as an error.

use std::sync::atomic::Ordering;

use metastore_domain::KeyRange;
use metastore_domain::auth::Need;
use metastore_domain::command::{Access, SortTarget};
use metastore_messages::etcdserverpb as pb;
use pb::range_request::SortOrder;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::builder::ResponseBuilder;
use super::convert::RANGE_KVS_TAG;
use super::responses;
use super::{check, convert};
use crate::api::forward;
use crate::api::limits::{MemoryKind, Share, Turn};
use crate::api::status;
use crate::api::wire::response::{BATCH_BYTES_MAX, EncodedResponse, UNCOUNTED_BYTES};
use crate::api::wire::response_body::ResponseStream;
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::replica::{Listing, Slices, Unreadable};

/// How many messages are read ahead of the client.
const QUEUE: usize = 1;
/// Field 1 of `RangeStreamResponse`, a message.
const RANGE_RESPONSE_TAG: u8 = (1 << 3) | 2;

pub async fn range_stream(call: Call, request: pb::RangeRequest) -> Result<ResponseStream, Status> {
    check::range(&request)?;
    if !request.serializable {
        forward::linearize(&call).await?;
    }
    // Only an explicit order is refused. A sort target without an order is accepted, and sorts in
    // ascending order.
    let has_explicit_order = request.sort_order() != SortOrder::None;
    let query = convert::range(request);
    let is_ascending_by_key =
        query.sort.is_none_or(|it| it.target == SortTarget::Key && !it.descending);
    if has_explicit_order && !is_ascending_by_key {
        return Err(Status::unimplemented("RangeStream does not support custom sort orders"));
    }
    if query.is_filtered() {
        return Err(Status::unimplemented("RangeStream does not support revision filters"));
    }
    let range = query.range.clone();
    call.authorize(&Need::Range(Access::Read, &range)).await?;
    call.record.connection.client.note_list(&range);
    let replica = &call.worker.context.replica;
    replica.status.counters.ranges.fetch_add(1, Ordering::Relaxed);
    let header_at = header::before_read(&call.worker.context);
    let listing = replica.reader.list(query);
    let (sender, receiver) = mpsc::channel(QUEUE);
    tokio::spawn(stream(call, range, header_at, listing, sender));
    Ok(Box::pin(ReceiverStream::new(receiver)))
}

/// Reads and sends one message whenever the channel has space. The caller's rights are checked
/// again after each read.
async fn stream(
    call: Call,
    range: KeyRange,
    header_at: impl Fn(i64) -> pb::ResponseHeader + Copy + Send + 'static,
    mut listing: Listing,
    sender: mpsc::Sender<Result<EncodedResponse, Status>>,
) {
    let context = &call.worker.context;
    // The length of the last row that did not fit into the memory of its message. Later messages
    // reserve at least this much.
    let mut refused_row_len = 0;
    let mut listing_memory = call.memory(MemoryKind::OutputBuffers);
    // Reserving fails when the client has cancelled the call.
    while let Ok(slot) = sender.reserve().await {
        let granted = tokio::select! {
            granted = wait_for_message_memory(&call, refused_row_len) => granted,
            () = sender.closed() => return,
        };
        let Some(message_memory) = granted else { return slot.send(Err(status::overloaded())) };

        // The listing moves to a pool thread for the read, and comes back with the result.
        let deadline = None;
        let reading = context.admission.read_pools.messages.read(deadline, move || {
            let next = read_message(header_at, message_memory, &mut listing)?;
            Ok((next, listing))
        });
        let read_and_check = async {
            let (next, returned_listing) = reading.await?;
            charge_listing(&returned_listing, &mut listing_memory)?;
            call.authorize(&Need::Range(Access::Read, &range)).await?;
            Ok((next, returned_listing))
        };
        let outcome = tokio::select! {
            outcome = read_and_check => outcome,
            () = sender.closed() => return,
        };
        let (next, returned_listing) = match outcome {
            Ok(read) => read,
            Err(status) => return slot.send(Err(status)),
        };
        listing = returned_listing;
        match next {
            Next::NeedsMemory { row_len } => refused_row_len = row_len,
            Next::Message(response) => {
                let is_last = !listing.has_more();
                slot.send(Ok(response));
                if is_last {
                    return;
                }
            }
        }
    }
}

/// Waits until the memory for one message, of at least `bytes_min`, is reserved. Returns `None` if
/// the wait times out.
async fn wait_for_message_memory(call: &Call, bytes_min: usize) -> Option<Share> {
    let memory = call.memory(MemoryKind::Responses);
    let affordable_bytes =
        if memory.is_ample() { BATCH_BYTES_MAX } else { memory.supply().part_bytes() };
    let request_bytes_max = call.worker.context.settings().limits.max_request_bytes;
    let message_bytes = request_bytes_max.min(affordable_bytes).max(bytes_min);
    // Each message waits with the priority of a new call.
    memory.wait_for(message_bytes, Turn::Begins).await
}

/// Charges `memory` for the rows that `listing` holds between messages, unless it has been charged
/// before.
fn charge_listing(listing: &Listing, memory: &mut Share) -> Result<(), Status> {
    if memory.bytes() > 0 || !listing.has_more() {
        return Ok(());
    }
    let held_bytes = listing.held_bytes();
    if held_bytes <= UNCOUNTED_BYTES {
        return Ok(());
    }
    if memory.grow(held_bytes) { Ok(()) } else { Err(status::overloaded()) }
}

/// The result of reading one message.
enum Next {
    Message(EncodedResponse),
    /// The first row did not fit into the reserved memory, so the read must be repeated with more.
    NeedsMemory {
        row_len: usize,
    },
}

/// Reads as many rows as fit into `memory`. The last message also gets the header, `more` and
/// `count`.
fn read_message(
    header_at: impl Fn(i64) -> pb::ResponseHeader,
    memory: Share,
    listing: &mut Listing,
) -> Result<Next, Unreadable> {
    let reserved_bytes = memory.bytes();
    let mut builder = ResponseBuilder::new(memory);
    builder.append_message(RANGE_RESPONSE_TAG, |builder| {
        // The message ends when it has filled the reserved memory. Only a single long row can make
        // it exceed `BATCH_BYTES_MAX`.
        let is_full = |_rows, bytes| bytes >= reserved_bytes;
        builder.append_rows_within(BATCH_BYTES_MAX, RANGE_KVS_TAG, listing, is_full)?;
        if listing.has_more() {
            return Ok(());
        }
        // No row is left, so this appends only the header, `more` and `count`.
        responses::range(builder, listing, header_at)
    })?;
    Ok(match builder.refused_first_row() {
        Some(row_len) => Next::NeedsMemory { row_len },
        None => Next::Message(builder.into_response()),
    })
}
