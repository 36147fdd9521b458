//! Encodes and decodes the keys and values of RocksDB rows. `columns.rs` describes the layouts. A
//! *position* is the revision of a change together with its index in that revision. A change *ends*
//! the version that it overwrites or deletes.
//!
//! A decoder refuses any bytes that its encoder cannot produce. Such a row is damaged, and the
//! member stops.

use bytes::Bytes;
use metastore_domain::alarm::{Alarm, AlarmCause, AlarmKind, Alarms};
use metastore_domain::cluster::member::Member;
use metastore_domain::effects::LoggedEvent;
use metastore_domain::kv::version::Fields;
use metastore_domain::mvcc::DeadTotals;
use metastore_domain::{Fault, Revision, RowRef, Version};
use serde::{Deserialize, Serialize};

use super::columns::Column;
use crate::disk::faults::damaged;

/// The length of an encoded position.
pub const POSITION_LEN: usize = 16;
/// The length of the head of a row of `events`: see [`encode_event_head`].
const EVENT_HEAD_LEN: usize = 1 + 8 + 8 + 4;
/// An alarm consists of the member id (8 bytes), the kind (1) and the cause (1).
const ALARM_LEN: usize = 8 + 1 + 1;
/// The first byte of a row of `events` for a put.
const PUT: u8 = 0;
/// The first byte of a row of `events` for a delete.
const DELETE: u8 = 1;
/// The first byte of a row of `births` for a key that was created.
pub(super) const CREATED: u8 = 1;
/// The first byte of a row of `births` for a key that was deleted.
pub(super) const DELETED: u8 = 0;

pub fn encode_number(number: i64) -> [u8; 8] {
    number.to_be_bytes()
}

pub fn decode_number(bytes: &[u8]) -> Option<i64> {
    bytes.try_into().ok().map(i64::from_be_bytes)
}

pub fn encode_position(at: Revision) -> [u8; POSITION_LEN] {
    let mut bytes = [0; POSITION_LEN];
    let (main, sub) = bytes.split_at_mut(8);
    main.copy_from_slice(&at.main.to_be_bytes());
    sub.copy_from_slice(&at.sub.to_be_bytes());
    bytes
}

/// Decodes a position. Negative numbers are refused, because their bytes sort after all others,
/// which breaks the order that cursors rely on.
pub fn decode_position(bytes: &[u8]) -> Option<Revision> {
    let (main, sub) = bytes.split_at_checked(8)?;
    let main = decode_number(main)?;
    let sub = decode_number(sub)?;
    (main >= 0 && sub >= 0).then_some(Revision::new(main, sub))
}

/// Escapes a user key for use as the first part of a longer key: each byte 00 becomes 00 FF, and
/// the terminator 00 01 is appended. Escaped keys sort like the original keys, whatever follows
/// them.
pub fn escape_key(key: &[u8]) -> Vec<u8> {
    // Leave room for the terminator, and for the position that follows in a key of `history`.
    let mut out = Vec::with_capacity(key.len() + 2 + POSITION_LEN);
    escape_into(key, &mut out);
    out.extend_from_slice(&[0, 1]);
    out
}

/// Like [`escape_key`], without the terminator. The result sorts before the escaped forms of `key`
/// and of all greater keys.
pub fn escape_key_start(key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + POSITION_LEN);
    escape_into(key, &mut out);
    out
}

fn escape_into(key: &[u8], out: &mut Vec<u8>) {
    for part in key.split_inclusive(|byte| *byte == 0) {
        out.extend_from_slice(part);
        if part.ends_with(&[0]) {
            out.push(0xff);
        }
    }
}

/// The user key and the position in a key of `history`.
pub fn decode_history_key(bytes: &[u8]) -> Option<(Vec<u8>, Revision)> {
    let (escaped, at) = split_history_key(bytes)?;
    let mut key = Vec::with_capacity(escaped.len());
    let mut rest = escaped.strip_suffix(&[0, 1])?.iter();
    while let Some(&byte) = rest.next() {
        key.push(byte);
        if byte == 0 {
            // Skip the FF that must follow each 00.
            let escape = rest.next();
            if escape != Some(&0xff) {
                return None;
            }
        }
    }
    Some((key, at))
}

/// The escaped key and the position in a key of `history`.
pub fn split_history_key(bytes: &[u8]) -> Option<(&[u8], Revision)> {
    let (escaped, at) = bytes.split_at_checked(bytes.len().checked_sub(POSITION_LEN)?)?;
    Some((escaped, decode_position(at)?))
}

/// Decodes a stored version, which is a position followed by the fields of a `KeyValue`, and checks
/// those fields.
pub fn decode_version(row: Bytes) -> Option<Version> {
    let modified = decode_position(row.get(..POSITION_LEN)?)?;
    let fields = row.slice(POSITION_LEN..);
    let decoded = Fields::decode(&fields)?;
    // The revision is stored twice: in the position, and in the fields.
    (decoded.modified == modified.main).then_some(Version { modified, fields })
}

/// Decodes a row of `latest`, without a check of its fields.
pub fn row_of_latest<'a>(key: &'a [u8], row: &'a [u8]) -> Result<RowRef<'a>, Fault> {
    decode_row(key, row).ok_or_else(|| damaged_row(Column::Latest, key))
}

/// Decodes a stored version from any column, without a check of its fields.
pub fn decode_row<'a>(key: &'a [u8], row: &'a [u8]) -> Option<RowRef<'a>> {
    let (modified, fields) = row.split_at_checked(POSITION_LEN)?;
    Some(RowRef { key, modified: decode_position(modified)?, fields })
}

/// Encodes the part of a row of `events` before the user key: the kind, the totals of rows and
/// bytes that are no longer live, and the length of the key.
pub fn encode_event_head(event: &LoggedEvent) -> [u8; EVENT_HEAD_LEN] {
    let mut head = [0; EVENT_HEAD_LEN];
    let (kind, rest) = head.split_at_mut(1);
    let (rows, rest) = rest.split_at_mut(8);
    let (bytes, key_len) = rest.split_at_mut(8);
    kind.copy_from_slice(&[if event.is_delete { DELETE } else { PUT }]);
    rows.copy_from_slice(&encode_number(event.dead_rows));
    bytes.copy_from_slice(&encode_number(event.dead_bytes));
    // No request is as long as 4 GiB.
    key_len.copy_from_slice(&(event.key.len() as u32).to_be_bytes());
    head
}

/// A row of `events`. It borrows its bytes, because most readers only look at the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventRow<'r> {
    pub at: Revision,
    pub is_delete: bool,
    pub dead: DeadTotals,
    pub key: &'r [u8],
    /// The encoded version that the change ended. It is empty if the key did not exist before.
    pub ended: &'r [u8],
}

impl EventRow<'_> {
    /// Decodes the version that the change ended.
    pub fn ended(&self) -> Result<Option<Version>, Fault> {
        if self.ended.is_empty() {
            return Ok(None);
        }
        let version = decode_version(Bytes::copy_from_slice(self.ended));
        version.map(Some).ok_or_else(|| damaged_row(Column::Events, &encode_position(self.at)))
    }
}

/// Decodes a row of `events`, whose key is the position of the change.
pub fn decode_event<'r>(key: &[u8], row: &'r [u8]) -> Option<EventRow<'r>> {
    let (kind, rest) = row.split_first()?;
    let (rows, rest) = rest.split_at_checked(8)?;
    let (bytes, rest) = rest.split_at_checked(8)?;
    let (key_len, rest) = rest.split_first_chunk::<4>()?;
    let key_len = usize::try_from(u32::from_be_bytes(*key_len)).ok()?;
    let (user_key, ended) = rest.split_at_checked(key_len)?;
    let at = decode_position(key)?;
    let is_delete = match *kind {
        PUT => false,
        DELETE => true,
        _ => return None,
    };
    let dead_rows = decode_number(rows)?;
    let dead_bytes = decode_number(bytes)?;
    let dead = DeadTotals { rows: dead_rows, bytes: dead_bytes };
    Some(EventRow { at, is_delete, dead, key: user_key, ended })
}

/// The key of a row of `lease_keys`.
pub(crate) fn lease_key(lease: i64, key: &[u8]) -> Vec<u8> {
    [&encode_number(lease), key].concat()
}

/// Decodes a lease: id, TTL, and remaining seconds at the last checkpoint (0 without a checkpoint).
pub fn decode_lease(key: &[u8], row: &[u8]) -> Option<(i64, i64, i64)> {
    let (ttl, left) = row.split_at_checked(size_of::<i64>())?;
    let left = if left.is_empty() { 0 } else { decode_number(left)? };
    Some((decode_number(key)?, decode_number(ttl)?, left))
}

pub fn encode_alarms(alarms: &Alarms) -> Vec<u8> {
    let mut out = Vec::new();
    for alarm in alarms.all() {
        out.extend_from_slice(&alarm.member.to_be_bytes());
        out.extend_from_slice(&[alarm.kind as u8, alarm.cause as u8]);
    }
    out
}

pub fn decode_alarms(bytes: &[u8]) -> Option<Alarms> {
    let mut raised = Vec::new();
    for row in bytes.chunks(ALARM_LEN) {
        let (member, [kind, cause]) = row.split_at_checked(8)? else {
            return None;
        };
        let kind = match kind {
            1 => AlarmKind::NoSpace,
            2 => AlarmKind::Corrupt,
            _ => return None,
        };
        let cause = match cause {
            1 => AlarmCause::Quota,
            2 => AlarmCause::Disk,
            3 => AlarmCause::Operator,
            4 => AlarmCause::Comparison,
            _ => return None,
        };
        raised.push(Alarm { member: u64::from_be_bytes(member.try_into().ok()?), kind, cause });
    }
    Some(Alarms::new(raised))
}

/// A row of `members`. It is JSON, so that people can read it and fields can be added.
#[derive(Serialize, Deserialize)]
struct MemberRow {
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    is_learner: bool,
    #[serde(default)]
    is_joining: bool,
    #[serde(default)]
    incarnation: u64,
}

pub fn encode_member(member: &Member) -> Vec<u8> {
    let row = MemberRow {
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
        is_joining: member.is_joining,
        incarnation: member.incarnation,
    };
    // Serializing strings, numbers and booleans cannot fail.
    serde_json::to_vec(&row).unwrap_or_default()
}

pub fn decode_member(key: &[u8], bytes: &[u8]) -> Option<Member> {
    let row: MemberRow = serde_json::from_slice(bytes).ok()?;
    Some(Member {
        id: u64::from_be_bytes(key.try_into().ok()?),
        name: row.name,
        peer_urls: row.peer_urls,
        client_urls: row.client_urls,
        is_learner: row.is_learner,
        is_joining: row.is_joining,
        incarnation: row.incarnation,
    })
}

/// Builds the fault for a row that does not decode. User keys may be secret, so the message shows
/// only their length. The fault counts as damage to rows, which another member's snapshot repairs.
pub fn damaged_row(column: Column, key: &[u8]) -> Fault {
    let row = match column {
        Column::Latest | Column::History | Column::LeaseKeys | Column::Counts => {
            format!("a row with a key of {} bytes", key.len())
        }
        Column::Meta => format!("the row {}", String::from_utf8_lossy(key)),
        Column::Events
        | Column::Births
        | Column::Marks
        | Column::Lease
        | Column::Members
        | Column::Values
        | Column::Garbage => {
            let bytes: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("the row {bytes}")
        }
    };
    damaged(format!("the data in column {}: {row} does not decode", column.name()))
        .into_damaged_rows()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn escaped_keys_sort_like_keys(
            a in proptest::collection::vec(0u8..3, 0..6),
            b in proptest::collection::vec(0u8..3, 0..6),
        ) {
            prop_assert_eq!(escape_key(&a).cmp(&escape_key(&b)), a.cmp(&b));
        }

        #[test]
        fn a_history_key_survives_the_round_trip(
            key in proptest::collection::vec(any::<u8>(), 0..40), main in 0i64.., sub in 0i64..,
        ) {
            let mut row = escape_key(&key);
            row.extend_from_slice(&encode_position(Revision::new(main, sub)));
            prop_assert_eq!(decode_history_key(&row), Some((key, Revision::new(main, sub))));
        }

        #[test]
        fn decoders_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
            let row = Bytes::from(bytes.clone());
            let _version = decode_version(row.clone());
            let _event = decode_event(&bytes, &row).map(|event| event.ended());
            let _key = decode_history_key(&bytes);
            let _alarms = decode_alarms(&bytes);
            let _member = decode_member(&bytes, &bytes);
        }

        #[test]
        fn an_event_survives_the_round_trip(
            main in 1i64.., sub in 0i64.., is_delete: bool, rows: i64, bytes: i64,
            key in proptest::collection::vec(any::<u8>(), 0..40), has_ended: bool,
        ) {
            let at = Revision::new(main, sub);
            let ended = has_ended.then(|| Version::encode(1, Revision::new(main, 0), 1, b"old", 0));
            let event = LoggedEvent {
                at, key: key.clone().into(), is_delete, dead_rows: rows, dead_bytes: bytes, ended,
            };
            let mut row = [&encode_event_head(&event)[..], &key].concat();
            if let Some(version) = &event.ended {
                row.extend_from_slice(&encode_position(version.modified));
                row.extend_from_slice(&version.fields);
            }
            let found = decode_event(&encode_position(at), &row).unwrap();
            prop_assert_eq!((found.at, found.is_delete, found.key), (at, is_delete, &key[..]));
            prop_assert_eq!(found.dead, DeadTotals { rows, bytes });
            prop_assert_eq!(found.ended().unwrap(), event.ended);
        }
    }

    #[test]
    fn an_error_never_shows_a_user_key() {
        let detail = |column, key: &[u8]| damaged_row(column, key).detail;
        assert!(detail(Column::Latest, b"secret").contains("a row with a key of 6 bytes does not"));
        assert!(detail(Column::Lease, &[0, 0x1f]).contains("column lease: the row 001f does not"));
        assert!(detail(Column::Meta, b"state").contains("column meta: the row state does not"));
    }

    /// The bytes of a negative position sort after all others, so a cursor over `history` would
    /// never pass the row.
    #[test]
    fn a_negative_position_is_refused() {
        for (main, sub) in [(-1, 0), (1, -1), (i64::MIN, i64::MIN)] {
            assert_eq!(decode_position(&encode_position(Revision::new(main, sub))), None);
        }
    }

    #[test]
    fn an_event_of_an_unknown_kind_is_refused() {
        let key = encode_position(Revision::new(2, 0));
        let row = |kind: u8| [&[kind][..], &[0; 20]].concat();
        assert!(decode_event(&key, &row(DELETE)).is_some());
        assert_eq!(decode_event(&key, &row(2)), None);
    }

    #[test]
    fn alarms_survive_the_round_trip() {
        let alarm = Alarm { member: 3, kind: AlarmKind::NoSpace, cause: AlarmCause::Disk };
        let raised = Alarms::new(vec![alarm]);
        assert_eq!(decode_alarms(&encode_alarms(&raised)), Some(raised));
        assert_eq!(decode_alarms(&[1, 2, 3]), None);
    }
}
