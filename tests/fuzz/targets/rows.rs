//! Rows of the store: what decodes is what an encoder would have written, byte for byte
//! (`core/src/store/codec.rs`, `core/domain/src/kv/version.rs`).

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use metastore_core::store::codec::{self, POSITION_LEN};
use metastore_core::store::state::StateRow;
use metastore_domain::Version;
use metastore_domain::effects::LoggedEvent;
use metastore_domain::kv::version::Fields;

fuzz_target!(|data: &[u8]| {
    let row = Bytes::copy_from_slice(data);
    history_key(data);
    version(&row);
    fields(data);
    event(data);
    if let Some(alarms) = codec::decode_alarms(data) {
        let again = codec::decode_alarms(&codec::encode_alarms(&alarms));
        assert_eq!(again, Some(alarms), "alarms");
    }
    if let Some(state) = StateRow::decode(data) {
        assert_eq!(state.encode(), data, "the state");
    }
    let (id, json) = data.split_at(data.len().min(8));
    if let Some(member) = codec::decode_member(id, json) {
        assert_eq!(
            codec::decode_member(id, &codec::encode_member(&member)),
            Some(member),
            "a member"
        );
    }
    assert_eq!(codec::decode_number(data).map(codec::encode_number).is_some(), data.len() == 8);
    if let Some(at) = codec::decode_position(data) {
        assert_eq!(codec::encode_position(at).as_slice(), data, "a position");
    }
    any_key_is_escaped_in_order(data);
});

fn history_key(data: &[u8]) {
    if let Some((key, at)) = codec::decode_history_key(data) {
        let again = [codec::escape_key(&key), codec::encode_position(at).to_vec()].concat();
        assert_eq!(again, data, "a key of history");
        let (escaped, split_at) = codec::split_history_key(data).expect("it is a key of history");
        assert_eq!((escaped, split_at), (codec::escape_key(&key).as_slice(), at));
    }
}

/// Two keys sort as their escaped forms do, whatever follows them.
fn any_key_is_escaped_in_order(data: &[u8]) {
    let (a, b) = data.split_at(data.len() / 2);
    assert_eq!(codec::escape_key(a).cmp(&codec::escape_key(b)), a.cmp(b));
    let a = codec::escape_key(a);
    let b = codec::escape_key_start(b);
    assert!(!a.is_empty() && a.ends_with(&[0, 1]) && !b.ends_with(&[0, 1]));
}

fn version(row: &Bytes) {
    let Some(version) = codec::decode_version(row.clone()) else { return };
    let fields = version.fields();
    assert_eq!(fields.modified, version.modified.main);
    if fields.apart.is_none() {
        let Fields { create, version: number, value, lease, .. } = fields;
        let again = Version::encode(create, version.modified, number, value, lease);
        assert_eq!(again, version, "a version");
    }
    assert_eq!(version.value(), fields.value);
}

fn fields(data: &[u8]) {
    let Some(fields) = Fields::decode(data).filter(|fields| fields.apart.is_none()) else { return };
    let at = metastore_domain::Revision::new(fields.modified, 0);
    let again = Version::encode(fields.create, at, fields.version, fields.value, fields.lease);
    assert_eq!(again.fields, data, "fields of a version");
}

fn event(data: &[u8]) {
    let (key, row) = data.split_at(data.len().min(POSITION_LEN));
    let Some(event) = codec::decode_event(key, row) else { return };
    let Ok(ended) = event.ended() else { return };
    let logged = LoggedEvent {
        at: event.at,
        key: Bytes::copy_from_slice(event.key),
        is_delete: event.is_delete,
        dead_rows: event.dead.rows,
        dead_bytes: event.dead.bytes,
        ended,
    };
    assert_eq!(codec::encode_position(event.at), key);
    let again = [&codec::encode_event_head(&logged), event.key, event.ended].concat();
    assert_eq!(again, row, "an event");
}
