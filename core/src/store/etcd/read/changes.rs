//! Reads and checks the bucket `key` of an etcd database, which contains the puts and deletes in
//! the order of their revisions.
//!
//! A *bump* is the jump to a higher revision that `etcdutl snapshot restore --bump-revision` makes.

use bytes::Bytes;
use metastore_domain::{Fault, Revision};
use metastore_messages::mvccpb::KeyValue;
use prost::Message;

use super::bolt::{Bolt, Row};
use crate::store::codec::decode_number;
use crate::store::etcd::layout::{BUCKET_KEY, REVISION_SEPARATOR, TOMBSTONE};

/// A higher revision counts as damage. The limit leaves room for a bump and for all later writes.
pub const REVISION_MAX: i64 = i64::MAX / 2;
/// The approximate size of a row without its key and its value.
const ROW_OVERHEAD_BYTES: u64 = 64;

/// A put or a delete.
#[derive(Debug)]
pub(super) struct Change {
    /// The number of the bbolt page that contains the row, for error messages.
    pub page: u64,
    /// The size of the bbolt page, which the key and the value keep in memory.
    pub page_bytes: usize,
    pub at: Revision,
    pub is_delete: bool,
    /// A delete has only the key.
    pub kv: KeyValue,
}

impl Change {
    /// The approximate size of the change's row.
    pub(super) fn bytes(&self) -> u64 {
        (self.kv.key.len() + self.kv.value.len()) as u64 + ROW_OVERHEAD_BYTES
    }

    /// Whether the change overwrites or deletes an existing key.
    pub(super) fn ends_a_version(&self) -> bool {
        self.is_delete || self.kv.version > 1
    }
}

#[derive(Debug)]
pub(super) struct Visited {
    /// The revision of the last row; 0 without rows.
    pub last: i64,
    /// The revision of the last bump.
    pub bump: Option<i64>,
}

/// Visits all changes in order. Fails if any change after the revision `compacted` is missing.
pub(super) fn visit_changes(
    bolt: &Bolt<'_>,
    compacted: i64,
    visit: &mut dyn FnMut(Change) -> Result<(), Fault>,
) -> Result<Visited, Fault> {
    let mut last = Revision::default();
    let mut bump = None;
    bolt.rows(BUCKET_KEY, &mut |Row { page, page_bytes, key, value, .. }| {
        let position = decode_position(&key).filter(|(at, _)| *at > last);
        let (at, is_delete) =
            position.ok_or_else(|| bolt.damaged_at(page, "the key of a row is no revision"))?;
        let previous = last;
        last = at;
        if value.is_empty() && !is_delete {
            // A bump writes an empty row, only to record the new revision.
            bump = Some(at.main);
            return Ok(());
        }
        // A compaction removes rows, so only the rows after it must be consecutive.
        if at.main > compacted && !follows_directly(at, previous, compacted) {
            let what = format!("changes before revision {} are missing", at.main);
            return Err(bolt.damaged_at(page, what));
        }
        let Some(kv) = decode_version(value, at, is_delete) else {
            let what = format!("the row of revision {} does not decode", at.main);
            return Err(bolt.damaged_at(page, what));
        };
        visit(Change { page, page_bytes, at, is_delete, kv })
    })?;
    Ok(Visited { last: last.main, bump })
}

/// Whether no change is missing between the rows at `previous` and at `at`.
fn follows_directly(at: Revision, previous: Revision, compacted: i64) -> bool {
    // An empty store is at `Revision::FIRST`, so its first change has the revision after that.
    let next_revision = previous.main.max(compacted).max(Revision::FIRST) + 1;
    let begins_next_revision = at == Revision::start_of(next_revision);
    let continues_revision = at.main == previous.main && at.sub - 1 == previous.sub;
    begins_next_revision || continues_revision
}

/// Returns the position in the key of a row, and whether the row is a delete. The key consists of
/// the main revision (8 bytes), a separator, the sub revision (8 bytes), and a mark for a delete.
pub(super) fn decode_position(key: &[u8]) -> Option<(Revision, bool)> {
    let (main, [REVISION_SEPARATOR, rest @ ..]) = key.split_at_checked(8)? else { return None };
    let (sub, is_delete) = match rest.split_at_checked(8)? {
        (sub, []) => (sub, false),
        (sub, [TOMBSTONE]) => (sub, true),
        _ => return None,
    };
    let main = decode_number(main)?;
    let sub = decode_number(sub)?;
    let is_possible = [main, sub].iter().all(|it| (0..=REVISION_MAX).contains(it));
    is_possible.then_some((Revision::new(main, sub), is_delete))
}

/// Decodes the value of the row at `at`. Returns `None` if etcd cannot have written it.
fn decode_version(row: Bytes, at: Revision, is_delete: bool) -> Option<KeyValue> {
    let len = row.len();
    let kv = KeyValue::decode(row).ok()?;
    let is_valid_put = kv.mod_revision == at.main
        && (1..=at.main).contains(&kv.create_revision)
        && (1..=REVISION_MAX).contains(&kv.version);
    // A different length reveals an unknown field. The import would lose that field, and it is most
    // likely a known field with a flipped bit.
    let has_only_known_fields = kv.encoded_len() == len;
    let is_valid_change =
        !kv.key.is_empty() && at.main > Revision::FIRST && (is_delete || is_valid_put);
    (has_only_known_fields && is_valid_change).then_some(kv)
}
