//! Watches the source, which is the cluster that a standby follows. Each watcher has its own
//! stream, and dropping the watcher cancels it. `watch_decoder.rs` decodes the responses event by
//! event, so that a large response need not fit into memory.
//!
//! In the error messages, "it" is the source.

use bytes::Bytes;
use metastore_domain::command::{KeyChange, SourcePut};
use metastore_messages::{etcdserverpb as pb, mvccpb};
use mvccpb::event::EventType;
use pb::watch_request::RequestUnion;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::client::{SourceClient, TIMEOUT};
use super::error::SourceError;
use super::watch_decoder::{Decoded, WatchDecoder};
use super::{failure, raw};

/// The key at which every watched range begins.
const LOWEST_KEY: Bytes = Bytes::from_static(b"\0");
/// In etcd's API, this `range_end` selects all keys from the first one on.
const UNBOUNDED_END: Bytes = Bytes::from_static(b"\0");
/// In etcd's API, this `range_end` selects only the first key.
const SINGLE_KEY_END: Bytes = Bytes::new();

/// A running watcher at the source.
#[derive(Debug)]
pub struct Watch {
    url: String,
    responses: Responses,
}

/// What a watcher reports next.
#[derive(Debug, PartialEq, Eq)]
pub enum Watched {
    Change {
        revision: i64,
        change: KeyChange,
    },
    /// A response has ended. The source has at least the revision `newest`.
    End {
        newest: i64,
    },
    /// The watcher has ended, because its next revision is below `compacted`.
    Compacted {
        compacted: i64,
    },
}

/// The responses on a watcher's stream, which are decoded as they arrive.
#[derive(Debug)]
struct Responses {
    body: Body,
    decoder: WatchDecoder,
}

impl SourceClient {
    /// Watches all keys from the revision `first` on.
    pub async fn watch(&self, first: i64) -> Result<Watch, SourceError> {
        self.watch_range(UNBOUNDED_END, first).await
    }

    /// Finds the source's compacted revision by watching from revision 1, which the source refuses.
    /// Call this only if the compacted revision is known to be above 1; otherwise etcd would read
    /// all its history.
    pub async fn compacted(&self) -> Result<i64, SourceError> {
        let mut watch = self.watch_range(SINGLE_KEY_END, 1).await?;
        match tokio::time::timeout(TIMEOUT, watch.next()).await {
            Ok(Ok(Watched::Compacted { compacted })) => Ok(compacted),
            Ok(Err(error)) => Err(error),
            _ => {
                Err(SourceError::of(&self.url, &Status::unknown("it names no compacted revision")))
            }
        }
    }

    /// Watches the keys from [`LOWEST_KEY`] up to `range_end`, from the revision `start` on.
    async fn watch_range(&self, range_end: Bytes, start: i64) -> Result<Watch, SourceError> {
        let key = LOWEST_KEY;
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision: start, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // A fenced source has no leader, because a take-over has deprived it of its quorum.
        let needs_leader = !self.is_fenced;
        let send = |channel, request| open(channel, request, needs_leader);
        Ok(Watch { url: self.url.clone(), responses: self.call(TIMEOUT, request, send).await? })
    }
}

/// Sends the only request of a stream, and waits until the watcher is created.
async fn open(
    channel: Channel,
    request: Request<pb::WatchRequest>,
    needs_leader: bool,
) -> Result<Response<Responses>, Status> {
    let (mut metadata, _extensions, message) = request.into_parts();
    // Without this, a member that is cut off from its cluster would be silent for ever.
    if needs_leader {
        metadata.insert("hasleader", MetadataValue::from_static("true"));
    }
    let message = raw::framed(&message);
    let body = raw::send(channel, "/etcdserverpb.Watch/Watch", metadata, message).await?;
    let mut responses = Responses { body, decoder: WatchDecoder::default() };
    match responses.next().await? {
        Decoded::End(response) if response.canceled => Err(cancellation(&response)),
        Decoded::End(response) if response.created => Ok(Response::new(responses)),
        _ => Err(Status::unknown("it has not created the watcher")),
    }
}

fn cancellation(response: &pb::WatchResponse) -> Status {
    let reason = &response.cancel_reason;
    failure::status_of_cancel_reason(reason)
        .unwrap_or_else(|| Status::unknown(format!("it has cancelled the watcher: {reason}")))
}

impl Responses {
    async fn next(&mut self) -> Result<Decoded, Status> {
        loop {
            let decoded = self.decoder.pop().map_err(|error| Status::unknown(error.to_string()))?;
            if let Some(decoded) = decoded {
                return Ok(decoded);
            }
            let ended = || Status::unavailable("it has ended the watch");
            let bytes = raw::next(&mut self.body).await?.ok_or_else(ended)?;
            self.decoder.push(&bytes);
        }
    }
}

impl Watch {
    /// Waits without a timeout: a source without writes sends nothing.
    pub async fn next(&mut self) -> Result<Watched, SourceError> {
        let watched = self.responses.next().await.and_then(|decoded| match decoded {
            Decoded::Event(event) => {
                watched_change(event).ok_or_else(|| Status::unknown("an event is invalid"))
            }
            Decoded::End(pb::WatchResponse { compact_revision: compacted @ 1.., .. }) => {
                Ok(Watched::Compacted { compacted })
            }
            Decoded::End(response) if response.canceled => Err(cancellation(&response)),
            // Fragments were not requested. `End` would declare a revision complete, and the events
            // in its later fragments would be lost.
            Decoded::End(response) if response.fragment => {
                Err(Status::unknown("it sends fragments"))
            }
            Decoded::End(response) => {
                Ok(Watched::End { newest: response.header.unwrap_or_default().revision })
            }
        });
        watched.map_err(|status| SourceError::of(&self.url, &status))
    }
}

/// Converts an event. Returns `None` if it has no key-value pair, or an unknown type.
fn watched_change(event: mvccpb::Event) -> Option<Watched> {
    let mvccpb::KeyValue { key, create_revision: create, mod_revision, version, value, lease } =
        event.kv?;
    let change = match EventType::try_from(event.r#type).ok()? {
        EventType::Put => {
            KeyChange::Put(SourcePut { key, value: Some(value), lease, create, version })
        }
        EventType::Delete => KeyChange::Delete { key },
    };
    Some(Watched::Change { revision: mod_revision, change })
}
