//! One watcher at the source, on a stream of its own. Dropping it cancels the watcher.

use bytes::Bytes;
use metastore_domain::command::{KeyChange, SourcePut};
use metastore_messages::{etcdserverpb as pb, mvccpb};
use mvccpb::event::EventType;
use pb::watch_request::RequestUnion;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::client::{ANY_KEY, SourceClient, TIMEOUT};
use super::error::SourceError;
use super::watch_decoder::{Decoded, WatchDecoder};
use super::{failure, raw};

#[derive(Debug)]
pub struct Watch {
    url: String,
    responses: Responses,
}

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

#[derive(Debug)]
struct Responses {
    body: Body,
    decoder: WatchDecoder,
}

impl SourceClient {
    /// Watches all keys from the revision `first` on.
    pub async fn watch(&self, first: i64) -> Result<Watch, SourceError> {
        self.watch_until(ANY_KEY, first).await
    }

    /// The compacted revision, which must be above 1: otherwise etcd would read all its history.
    pub async fn compacted(&self) -> Result<i64, SourceError> {
        let mut watch = self.watch_until(Bytes::new(), 1).await?;
        match tokio::time::timeout(TIMEOUT, watch.next()).await {
            Ok(Ok(Watched::Compacted { compacted })) => Ok(compacted),
            Ok(Err(error)) => Err(error),
            _ => {
                Err(SourceError::of(&self.url, &Status::unknown("it names no compacted revision")))
            }
        }
    }

    async fn watch_until(&self, range_end: Bytes, first: i64) -> Result<Watch, SourceError> {
        let (key, start_revision) = (ANY_KEY, first);
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let send = |channel, it| open(channel, it, !self.is_fenced);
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
    failure::of_cancel_reason(reason)
        .unwrap_or_else(|| Status::unknown(format!("it has cancelled the watcher: {reason}")))
}

impl Responses {
    async fn next(&mut self) -> Result<Decoded, Status> {
        loop {
            if let Some(decoded) =
                self.decoder.pop().map_err(|it| Status::unknown(it.to_string()))?
            {
                return Ok(decoded);
            }
            let ended = || Status::unavailable("it has ended the watch");
            self.decoder.push(&raw::next(&mut self.body).await?.ok_or_else(ended)?);
        }
    }
}

impl Watch {
    /// Waits without a timeout: a source without writes sends nothing.
    pub async fn next(&mut self) -> Result<Watched, SourceError> {
        let watched = self.responses.next().await.and_then(|decoded| match decoded {
            Decoded::Event(event) => {
                change(event).ok_or_else(|| Status::unknown("an event is invalid"))
            }
            Decoded::End(pb::WatchResponse { compact_revision: compacted @ 1.., .. }) => {
                Ok(Watched::Compacted { compacted })
            }
            Decoded::End(response) if response.canceled => Err(cancellation(&response)),
            // The rest of its revision would be lost.
            Decoded::End(response) if response.fragment => {
                Err(Status::unknown("it sends fragments"))
            }
            Decoded::End(it) => Ok(Watched::End { newest: it.header.unwrap_or_default().revision }),
        });
        watched.map_err(|status| SourceError::of(&self.url, &status))
    }
}

fn change(event: mvccpb::Event) -> Option<Watched> {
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
