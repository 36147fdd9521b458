//! Encodes watch responses as protobuf. The events are encoded by hand, once for all watchers that
//! get them. The other fields of a response are encoded for each watcher.
//!
//! The length of a *field* includes its tag and its length prefix. The length of its *content* does
//! not.

use bytes::{BufMut, Bytes, BytesMut};
use metastore_domain::kv::version::{put_varint, varint_len};
use metastore_domain::{Event, Version};
use metastore_messages::etcdserverpb as pb;
use prost::Message;

use super::chunk::{Chunk, ChunkBuilder};
use crate::api::limits::Share;
use crate::api::wire::response::EncodedResponse;

// A protobuf tag is the field number shifted left by 3, plus the wire type: 0 for a varint, and 2
// for a length-delimited field. These are fields of `WatchResponse`, `Event` and `KeyValue`.
const EVENTS_TAG: u8 = (11 << 3) | 2;
const EVENT_TYPE_TAG: u8 = 1 << 3;
const EVENT_KV_TAG: u8 = (2 << 3) | 2;
const EVENT_PREV_TAG: u8 = (3 << 3) | 2;
const KEY_TAG: u8 = (1 << 3) | 2;
const MODIFIED_TAG: u8 = 3 << 3;
/// The type of a delete event, which is 1, with its tag. The type of a put is 0, which protobuf
/// omits.
const DELETE_TYPE_FIELD: [u8; 2] = [EVENT_TYPE_TAG, 1];
/// Each of the tags takes one byte.
const TAG_LEN: usize = 1;

/// Encodes events, so that responses can take any part of them.
pub(super) fn chunk(events: &[&Event], with_previous: bool, memory: Share) -> Chunk {
    let capacity = events.iter().map(|event| event_field_len(event, with_previous)).sum();
    let mut builder = ChunkBuilder::with_capacity(capacity, events.len());
    events.iter().for_each(|event| push(&mut builder, event, with_previous));
    builder.finish(memory)
}

/// Encodes one event at the end of a chunk that is being built.
pub(super) fn push(builder: &mut ChunkBuilder, event: &Event, with_previous: bool) {
    builder.push(event.at.main, |out| put_event(out, event, with_previous));
}

/// Encodes events in one piece.
pub(super) fn events(events: &[Event], with_previous: bool) -> Bytes {
    let mut out = BytesMut::with_capacity(events_len(events, with_previous));
    events.iter().for_each(|event| put_event(&mut out, event, with_previous));
    out.freeze()
}

/// The length of what [`events`] returns.
pub(super) fn events_len(events: &[Event], with_previous: bool) -> usize {
    events.iter().map(|event| event_field_len(event, with_previous)).sum()
}

/// The length of one event in what [`events`] returns.
pub(crate) fn event_field_len(event: &Event, with_previous: bool) -> usize {
    field_len(event_content_len(event, with_previous))
}

/// The length of an `Event` message, without its own tag and length.
fn event_content_len(event: &Event, with_previous: bool) -> usize {
    let previous = if with_previous { event.previous.as_ref() } else { None };
    let type_len = if event.is_delete() { DELETE_TYPE_FIELD.len() } else { 0 };
    let previous_len = previous.map_or(0, |it| field_len(kv_content_len(&event.key, it)));
    type_len + field_len(event_kv_content_len(event)) + previous_len
}

fn event_kv_content_len(event: &Event) -> usize {
    match &event.version {
        Some(version) => kv_content_len(&event.key, version),
        None => deleted_kv_content_len(event),
    }
}

fn put_event(out: &mut BytesMut, event: &Event, with_previous: bool) {
    let len = event_content_len(event, with_previous);
    let kv_len = event_kv_content_len(event);
    let previous = if with_previous { event.previous.as_ref() } else { None };
    put_head(out, EVENTS_TAG, len);
    match &event.version {
        Some(version) => {
            put_head(out, EVENT_KV_TAG, kv_len);
            put_kv(out, &event.key, version);
        }
        None => {
            out.put_slice(&DELETE_TYPE_FIELD);
            put_head(out, EVENT_KV_TAG, kv_len);
            put_key(out, &event.key);
            out.put_u8(MODIFIED_TAG);
            put_varint(out, event.at.main.cast_unsigned());
        }
    }
    if let Some(previous) = previous {
        put_head(out, EVENT_PREV_TAG, kv_content_len(&event.key, previous));
        put_kv(out, &event.key, previous);
    }
}

fn put_kv(out: &mut BytesMut, key: &[u8], version: &Version) {
    put_key(out, key);
    out.put_slice(&version.fields);
}

fn put_key(out: &mut BytesMut, key: &[u8]) {
    put_head(out, KEY_TAG, key.len());
    out.put_slice(key);
}

/// Writes the tag and the length that precede the content of a length-delimited field.
fn put_head(out: &mut BytesMut, tag: u8, len: usize) {
    out.put_u8(tag);
    put_varint(out, len as u64);
}

/// The length of a length-delimited field whose content has `len` bytes.
fn field_len(len: usize) -> usize {
    TAG_LEN + varint_len(len as u64) + len
}

/// The length of a `KeyValue` message. `version.fields` already contains the encoded fields that
/// follow the key.
fn kv_content_len(key: &[u8], version: &Version) -> usize {
    field_len(key.len()) + version.fields.len()
}

/// The length of the `KeyValue` of a delete event, which contains only the key and the revision.
fn deleted_kv_content_len(event: &Event) -> usize {
    field_len(event.key.len()) + TAG_LEN + varint_len(event.at.main.cast_unsigned())
}

/// A response with encoded events. `is_fragment` says that the rest of their revision follows.
pub(crate) fn response(
    header: pb::ResponseHeader,
    watch_id: i64,
    is_fragment: bool,
    events: Bytes,
) -> EncodedResponse {
    let rest = pb::WatchResponse {
        header: Some(header),
        watch_id,
        fragment: is_fragment,
        ..pb::WatchResponse::default()
    };
    EncodedResponse::new(rest.encode_to_vec().into(), events)
}

/// Builds the response that ends a watcher because its next event is compacted. As in etcd, the
/// header has no revision: a client that resumed after that revision would miss the compacted
/// events.
pub(super) fn compacted(
    header: pb::ResponseHeader,
    watch_id: i64,
    compacted: i64,
) -> EncodedResponse {
    EncodedResponse::of(&pb::WatchResponse {
        header: Some(pb::ResponseHeader { revision: 0, ..header }),
        watch_id,
        canceled: true,
        compact_revision: compacted,
        ..pb::WatchResponse::default()
    })
}

#[cfg(test)]
mod tests {
    use metastore_domain::Revision;
    use metastore_messages::mvccpb;

    use super::*;
    use crate::api::limits::{Budget, MemoryKind};

    fn put(main: i64, key: &'static str, value: &[u8]) -> Event {
        let at = Revision::new(main, 0);
        let version = Some(Version::encode(main, at, 1, value, 0));
        Event { at, key: Bytes::from_static(key.as_bytes()), version, previous: None }
    }

    #[test]
    fn events_decode_as_etcds_message() {
        let mut changed = put(7, "a", b"new");
        changed.previous = Some(Version::encode(3, Revision::new(3, 0), 1, b"old", 9));
        let mut deleted = put(8, "a", b"");
        deleted.version = None;
        let chunk =
            chunk(&[&changed, &deleted], true, Budget::new(0).common_share(MemoryKind::Events));
        let header = pb::ResponseHeader::default();
        let response = response(header, 5, false, chunk.bytes());
        let bytes = [response.head, response.body].concat();
        let decoded = pb::WatchResponse::decode(bytes.as_slice()).unwrap();
        assert_eq!(decoded.watch_id, 5);
        let [first, second] = decoded.events.as_slice() else { panic!("two events") };
        assert_eq!(first.kv.as_ref().unwrap().value.as_ref(), b"new");
        assert_eq!(first.prev_kv.as_ref().unwrap().value.as_ref(), b"old");
        assert_eq!(first.prev_kv.as_ref().unwrap().lease, 9);
        assert_eq!(second.r#type, mvccpb::event::EventType::Delete as i32);
        assert_eq!(second.kv.as_ref().unwrap().mod_revision, 8);
        for with_previous in [false, true] {
            let both = [changed.clone(), deleted.clone()];
            assert_eq!(events(&both, with_previous).len(), events_len(&both, with_previous));
        }
    }
}
