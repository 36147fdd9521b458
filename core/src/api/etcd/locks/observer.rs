//! Tells a client who leads an election: once (Leader), or whenever that changes (Observe).
//!
//! The candidates' keys form a *queue* in the order of their creation, and the first key leads. A
//! *place* is a key with its create revision. While calls are registered with a queue, this member
//! keeps a *mirror* of it in memory, which events keep up to date.

use std::sync::Arc;

use bytes::BytesMut;
use metastore_domain::auth::Need;
use metastore_domain::command::Access;
use metastore_domain::lease::locks::{News, Place, commands};
use metastore_domain::mvcc::framing::{framed_len, put_framed};
use metastore_domain::{KeyRange, KeyValue, Revision};
use metastore_messages::v3electionpb as pb;
use prost::Message;
use tonic::Status;

use super::calls;
use crate::api::forward;
use crate::api::limits::{MemoryKind, Share, Turn};
use crate::api::status;
use crate::api::wire::response::{EncodedResponse, UNCOUNTED_BYTES};
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::api::worker::queues::{Registration, estimate_queue};

/// The protobuf tag of the field `kv` of a `LeaderResponse`: field 2, with the wire type 2
/// (length-delimited).
const KV_TAG: u8 = (2 << 3) | 2;
/// The memory that an observer is charged for the recent versions that the mirror keeps for it.
const RECENT_BYTES: usize = 8 << 10;

/// A version of the leader's key that is about to be sent.
struct LeaderVersion {
    kv: KeyValue,
    /// The revision for the header of the response.
    revision: i64,
    /// The memory that is reserved for the response.
    memory: Share,
}

/// Returns the response that names the current leader, or `None` if there is no candidate.
pub(super) async fn leader(call: &Call, name: &[u8]) -> Result<Option<EncodedResponse>, Status> {
    let context = &call.worker.context;
    let range = commands::range(name);
    forward::linearize(call).await?;
    // The mirror may lag, so only the first attempt uses it. If the key that it names is gone,
    // later attempts read the queue from the store.
    let mut mirrored = context.queues.first(&range);
    loop {
        call.authorize(&Need::Range(Access::Read, &range)).await?;
        let first = match mirrored.take() {
            Some(first) => Some(first),
            None => first_in_store(call, range.clone()).await?,
        };
        let Some(first) = first else {
            // As in `respond`, the rights are checked again after the read.
            call.authorize(&Need::Range(Access::Read, &range)).await?;
            return Ok(None);
        };
        if let Some(LeaderVersion { kv, revision, memory }) = read_version(call, &first).await? {
            return respond(call, &range, &kv, revision, memory).await.map(Some);
        }
    }
}

/// Finds the first place by reading the whole queue from the store.
async fn first_in_store(call: &Call, range: KeyRange) -> Result<Option<Place>, Status> {
    let (reader, pools) = calls::store(&call.worker.context);
    let rows = estimate_queue(reader, pools, Some(&call.record), &range).await?;
    let reader = reader.clone();
    let read = move || Ok(reader.first_in_queue(&range)?);
    pools.read_rows(rows, &pools.lists, Some(&call.record), read).await
}

/// One call of Observe.
pub(super) struct Observer {
    call: Arc<Call>,
    registration: Registration,
    /// The revision at which the call began. Versions up to this revision are not replayed.
    began_at: i64,
    /// The revision up to which the client is informed, or 0 before the first message.
    informed_up_to: i64,
    /// The modification revision of the version that was sent last. It prevents duplicate messages.
    last_sent: Option<Revision>,
    /// While this guard exists, the caller's auth token does not expire.
    _token_guard: Option<Arc<()>>,
}

impl Observer {
    pub(super) async fn start(call: Call, name: &[u8]) -> Result<Self, Status> {
        let range = commands::range(name);
        forward::linearize(&call).await?;
        call.authorize(&Need::Range(Access::Read, &range)).await?;
        // Unlike a candidate, an observer has no key in the queue.
        let own_key = None;
        let registration = calls::join(&call, &range, own_key, RECENT_BYTES)?;
        let began_at = call.worker.context.replica.status.visible_revision();
        let token_guard = call.hold_token();
        Ok(Self {
            call: Arc::new(call),
            registration,
            began_at,
            informed_up_to: 0,
            last_sent: None,
            _token_guard: token_guard,
        })
    }

    /// Waits for the next message. An error ends the call.
    pub(super) async fn next(&mut self) -> Result<EncodedResponse, Status> {
        let interruption = calls::interruption(Arc::clone(&self.call));
        tokio::select! {
            biased;
            error = interruption => Err(error),
            response = self.wait_for_news() => response,
        }
    }

    /// Waits until there is a new leader or the leader has a new value, and returns the message for
    /// it. The short-lived futures are boxed, so that they do not make every waiting call larger.
    async fn wait_for_news(&mut self) -> Result<EncodedResponse, Status> {
        let Self { call, registration, began_at, informed_up_to, last_sent, .. } = self;
        let context = &call.worker.context;
        loop {
            let news = registration
                .query_mirror(calls::store(context), Some(&call.record), |mirror| {
                    mirror.news(*informed_up_to, *began_at)
                })
                .await?;
            if context.queues.is_stopping() {
                return Err(status::STOPPED.into());
            }
            let found = match news {
                // The leader has written a version, which the mirror has kept.
                Some(News::Put(kv)) => {
                    let memory = Box::pin(wait_for_memory(call, counted_bytes(&kv))).await?;
                    let revision = kv.version.modified.main;
                    Some(LeaderVersion { kv: kv.clone(), revision, memory })
                }
                // The mirror knows only which place leads, so the version is read from the store.
                // If the key is gone, its event is on the way and wakes this call.
                Some(News::Leads(place)) => Box::pin(read_version(call, &place)).await?,
                None => None,
            };
            if let Some(LeaderVersion { kv, revision, memory }) = found {
                *informed_up_to = revision;
                if *last_sent != Some(kv.version.modified) {
                    *last_sent = Some(kv.version.modified);
                    return Box::pin(respond(call, &registration.range, &kv, revision, memory))
                        .await;
                }
            }
            // A caller that has lost its rights gets an error even if there is nothing to send.
            Box::pin(call.authorize(&Need::Range(Access::Read, &registration.range))).await?;
            registration.woken().await;
        }
    }
}

/// Reads the newest version of the key at `place`. Returns `None` if the key has lost that place.
/// If the call must wait for memory, it drops the value, and reads it again afterwards.
async fn read_version(call: &Call, place: &Place) -> Result<Option<LeaderVersion>, Status> {
    let context = &call.worker.context;
    let mut memory = call.memory(MemoryKind::Responses);
    loop {
        let calls::StoredPlace { version, revision } = calls::read_place(context, place)?;
        let Some(version) = version else { return Ok(None) };
        let kv = KeyValue { key: place.key.clone(), version };
        let bytes = counted_bytes(&kv);
        if memory.grow_to(bytes) {
            return Ok(Some(LeaderVersion { kv, revision, memory }));
        }
        drop((kv, memory));
        memory = wait_for_memory(call, bytes).await?;
    }
}

/// Returns how many bytes of a response with `kv` are charged to the memory budget.
fn counted_bytes(kv: &KeyValue) -> usize {
    framed_len(kv.as_row()).saturating_sub(UNCOUNTED_BYTES)
}

async fn wait_for_memory(call: &Call, bytes: usize) -> Result<Share, Status> {
    let memory = call.memory(MemoryKind::Responses).for_message(bytes);
    memory.wait_for(bytes, Turn::Begins).await.ok_or_else(status::overloaded)
}

/// Builds a `LeaderResponse`. It checks the caller's rights again, because the value may have been
/// written after those rights were revoked.
async fn respond(
    call: &Call,
    range: &KeyRange,
    kv: &KeyValue,
    revision: i64,
    memory: Share,
) -> Result<EncodedResponse, Status> {
    call.authorize(&Need::Range(Access::Read, range)).await?;
    let header = Some(header::at(&call.worker.context, revision));
    // Concatenated protobuf fields form one message, so `kv` is appended in its stored encoding.
    let head = pb::LeaderResponse { header, kv: None }.encode_to_vec();
    let mut row = BytesMut::new();
    put_framed(&mut row, KV_TAG, kv.as_row());
    Ok(EncodedResponse { memory: Some(memory), ..EncodedResponse::new(head.into(), row.freeze()) })
}
