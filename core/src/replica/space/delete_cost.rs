//! Computes the disk space that a command needs to delete keys. A delete needs space because it
//! copies each deleted version to the history. The space is computed before the command is
//! proposed.

use std::ops::ControlFlow;

use bytes::Bytes;
use metastore_domain::command::{Command, KeyChange, Operation, Txn};
use metastore_domain::kv::key::successor;
use metastore_domain::mvcc::end_bytes;
use metastore_domain::view::{Detail, LeaseKeysPage};
use metastore_domain::{Fault, KeyRange, View};

use crate::store::Store;

/// Keys of a lease that are read at once.
const KEYS_AT_ONCE: usize = 1000;
/// For callers of [`of_lease`] that have nothing to do before each read.
const NO_CALLBACK: &dyn Fn() = &|| {};

/// The bytes that a command needs for its deletes. For a transaction, the branch that needs more
/// counts. Stops counting and returns `None` as soon as the bytes exceed `bytes_max`.
pub(super) fn of_command(
    store: &Store,
    command: &Command,
    bytes_max: u64,
) -> Result<Option<u64>, Fault> {
    match command {
        Command::DeleteRange(delete) => of_range(store, &delete.range, bytes_max),
        Command::Txn(txn) => of_txn(store, txn, bytes_max),
        Command::LeaseRevoke { id, .. } => {
            let fitting = of_lease(store, *id, bytes_max, NO_CALLBACK)?;
            Ok(fitting.is_all.then_some(fitting.bytes))
        }
        Command::Follow(follow) => of_changes(store, follow.changes(), bytes_max),
        Command::Put(_)
        | Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseCheckpoint(_)
        | Command::RaiseAlarm { .. }
        | Command::ClearAlarm { .. }
        | Command::PublishMember { .. }
        | Command::ChangeMember(_)
        | Command::Auth(_)
        | Command::Tokens(_) => Ok(Some(0)),
    }
}

/// Like [`of_command`], for the changes that a standby copies from its source.
fn of_changes(store: &Store, changes: &[KeyChange], bytes_max: u64) -> Result<Option<u64>, Fault> {
    let mut bytes = 0;
    for change in changes {
        let more = match change.clone() {
            KeyChange::Put(_) => Some(0),
            KeyChange::Delete { key } => {
                of_range(store, &KeyRange::single(key), bytes_max - bytes)?
            }
            KeyChange::DeleteRange { first, last } => {
                of_range(store, &KeyRange::spanning(first, &last), bytes_max - bytes)?
            }
            KeyChange::DeleteLeased { lease, count } => {
                let fitting = of_lease(store, lease, bytes_max - bytes, NO_CALLBACK)?;
                // The change deletes only `count` keys of the lease, so only these have to fit.
                (fitting.is_all || fitting.keys >= count).then_some(fitting.bytes)
            }
        };
        let Some(more) = more else { return Ok(None) };
        bytes += more;
    }
    Ok(Some(bytes))
}

/// Like [`of_command`], for a transaction.
fn of_txn(store: &Store, txn: &Txn, bytes_max: u64) -> Result<Option<u64>, Fault> {
    let mut larger = 0;
    for branch in [&txn.success, &txn.failure] {
        let mut bytes = 0;
        for operation in branch {
            let more = match operation {
                Operation::DeleteRange(delete) => {
                    of_range(store, &delete.range, bytes_max - bytes)?
                }
                Operation::Txn(txn) => of_txn(store, txn, bytes_max - bytes)?,
                Operation::Range(_) | Operation::Put(_) => Some(0),
            };
            let Some(more) = more else { return Ok(None) };
            bytes += more;
        }
        larger = bytes.max(larger);
    }
    Ok(Some(larger))
}

/// Like [`of_command`], for the deletion of a range.
fn of_range(store: &Store, range: &KeyRange, bytes_max: u64) -> Result<Option<u64>, Fault> {
    let mut bytes = 0;
    store.newest().scan(range, Detail::Heads, &mut |row| {
        bytes += end_bytes(row.key, row.fields);
        if bytes > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok((bytes <= bytes_max).then_some(bytes))
}

/// How many keys of a lease the disk has space to delete, and the bytes that deleting them takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Fitting {
    pub keys: i64,
    pub bytes: u64,
    /// Whether these are all keys of the lease.
    pub is_all: bool,
}

/// Counts the keys of a lease, in order, whose deletion fits into `bytes_max`. The keys are read in
/// batches, and `before_read` is called before each batch.
pub(crate) fn of_lease(
    store: &Store,
    id: i64,
    bytes_max: u64,
    before_read: &dyn Fn(),
) -> Result<Fitting, Fault> {
    let mut fitting = Fitting::default();
    let mut from = Bytes::new();
    loop {
        before_read();
        let LeaseKeysPage { keys, has_more } =
            store.at_one_moment(|rows| rows.lease_keys(id, &from, KEYS_AT_ONCE))?;
        let fetched = store.prefetch(keys.clone())?;
        let rows = store.newest().with_prefetched(&fetched);
        for key in &keys {
            let bytes = rows.live(key)?.map_or(0, |version| end_bytes(key, &version.fields));
            if fitting.bytes + bytes > bytes_max {
                return Ok(fitting);
            }
            fitting.keys += 1;
            fitting.bytes += bytes;
        }
        match keys.last() {
            Some(last) if has_more => from = successor(last),
            _ => return Ok(Fitting { is_all: true, ..fitting }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use metastore_domain::command::{DeleteRange, Put};
    use metastore_domain::{Mutation, Revision, Version};

    use super::*;
    use crate::store::engine::memory::MemoryEngine;
    use crate::store::{Batch, Engine};

    const KEYS: u64 = 10;
    /// Bytes for a key of one byte with a value of 100.
    const EACH: u64 = 5 + 108 + 200;

    /// Keys 0 to 9, the first half of them with lease 7.
    fn store() -> Store {
        let engine = MemoryEngine::default();
        let mut batch = Batch::default();
        for key in (0..KEYS).map(|number| Bytes::copy_from_slice(&[number as u8])) {
            let version = Version::encode(2, Revision::new(2, 0), 1, &[0; 100], 0);
            batch.add(&Mutation::SetLive { key: key.clone(), version });
            if key[0] < 5 {
                batch.add(&Mutation::Attach { lease: 7, key });
            }
        }
        engine.write(&batch).unwrap();
        Store::new(Arc::new(engine))
    }

    fn delete(range: KeyRange) -> Operation {
        Operation::DeleteRange(DeleteRange { range, prev_kv: false })
    }

    fn first(keys: u8) -> KeyRange {
        KeyRange::between(Bytes::new(), Some(Bytes::copy_from_slice(&[keys])))
    }

    #[test]
    fn deleted_keys_are_counted_until_the_limit() {
        let put = Operation::Put(Put {
            key: Bytes::new(),
            value: Bytes::new(),
            lease: 0,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        });
        let txn = |success, failure| Txn { compare: vec![], success, failure };
        let nested = txn(vec![delete(first(2))], vec![delete(first(1))]);
        let store = store();
        for (command, keys) in [
            (Command::DeleteRange(DeleteRange { range: KeyRange::all(), prev_kv: false }), KEYS),
            (Command::Txn(txn(vec![put, delete(first(1))], vec![delete(first(3))])), 3),
            (Command::Txn(txn(vec![delete(first(2)), Operation::Txn(nested)], vec![])), 4),
            (Command::LeaseRevoke { id: 7, limit: 0 }, 5),
            (Command::LeaseRevoke { id: 8, limit: 0 }, 0),
            (Command::Compact { revision: 1 }, 0),
        ] {
            let counted = |bytes_max| of_command(&store, &command, bytes_max).unwrap();
            assert_eq!(counted(keys * EACH), Some(keys * EACH));
            if keys > 0 {
                assert_eq!(counted(keys * EACH - 1), None, "{command:?}");
            }
        }
    }

    #[test]
    fn of_a_lease_the_first_keys_fit() {
        let store = store();
        let bytes_max = 3 * EACH + 1;
        let fitting = Fitting { keys: 3, bytes: 3 * EACH, is_all: false };
        assert_eq!(of_lease(&store, 7, bytes_max, &|| {}).unwrap(), fitting);
    }
}
