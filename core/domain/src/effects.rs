//! What one command causes, as data: its outcome, the rows to write, and the events for watchers.
//!
//! The *event log* is the stored history of changes to keys, in revision order. A large value *lies
//! apart*: it is stored separately from the row of its key (`kv/version.rs`).
//!
//! A [`Revision`] is the position of one change in the event log: a revision number, and the index
//! of the change within that revision. A field of type `i64` contains only the number.

use bytes::Bytes;

use super::alarm::{Alarm, Alarms};
use super::auth::{Evictions, Row};
use super::cluster::member::Member;
use super::command::Range;
use super::kv::footprint::Footprint;
use super::kv::key::detached;
use super::kv::tally::Tally;
use super::{Fault, KeyValue, Rejection, Revision, Version};
use crate::role::{HandOver, Standby, TakeOver};

/// What a command causes. The caller first writes the mutations, and only then delivers the
/// events and responds to the client.
#[derive(Debug)]
pub struct Effects {
    pub outcome: Result<Response, Rejection>,
    /// The newest revision after the command.
    pub revision: i64,
    pub mutations: Vec<Mutation>,
    pub events: Vec<Event>,
    /// Whether the change was too large for memory and was spilled: some of its rows are already
    /// written, and its events are only in the event log, not in `events`.
    pub is_spilled: bool,
    /// The keys that a spilled change affects. It is empty for any other change.
    pub footprint: Footprint,
    /// The counts of operations for etcd's metrics.
    pub tally: Tally,
}

/// Writes parts of a large change while its command is still running, so that the whole change need
/// not fit in memory.
pub trait Spill {
    /// The number of keys that a command handles before it spills a part.
    fn keys_per_part(&self) -> usize;

    /// A command spills the mutations that it has collected when they exceed this weight.
    fn bytes_per_part(&self) -> usize;

    /// Takes one part of the change, and writes at least its [early rows](Mutation::is_early_row).
    fn take(&self, part: Vec<Mutation>) -> Result<Spilled, Fault>;
}

/// What a command can read from the store after it has spilled a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spilled {
    /// The store has the early rows, but still the old live versions.
    EarlyRows,
    /// The store has all mutations so far, so the command need not remember them.
    AllRows,
}

/// The result of a command that was not rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// `previous` may lack its value: large values are stored apart from their rows
    /// (`kv/version.rs`).
    Put {
        previous: Option<KeyValue>,
    },
    DeleteRange(Deleted),
    Txn(TxnResponse),
    Compact,
    LeaseGrant {
        id: i64,
        ttl: i64,
    },
    LeaseRevoke,
    LeaseCheckpoint,
    Alarms(Vec<Alarm>),
    PublishMember,
    ChangeMember,
    Auth,
    /// A token was issued, and other tokens of its user must end because a limit is exceeded.
    Evictions(Evictions),
    Follow,
}

impl Response {
    /// Copies the keys out of the command's log entry. A response can wait long for a read, and a
    /// slice would keep the whole entry in memory.
    pub fn detach_keys(&mut self) {
        if let Self::Put { previous: Some(previous) } = self {
            previous.key = detached(&previous.key);
        } else if let Self::Txn(txn) = self {
            txn.detach_keys();
        }
    }
}

/// What a delete removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deleted {
    pub count: i64,
    /// If the request asks for the deleted versions, this is the position of the first one in the
    /// event log, where the others follow it. They are read only when the response is built,
    /// because they may not fit in memory.
    pub previous: Option<Revision>,
}

impl Deleted {
    /// How many deleted versions must be read for the response.
    pub fn stored_rows(&self) -> StoredRows {
        if self.previous.is_none() {
            return StoredRows::None;
        }
        match self.count {
            0 => StoredRows::None,
            1 => StoredRows::Few,
            _ => StoredRows::Many,
        }
    }
}

/// How many rows must still be read from the store to build the client's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredRows {
    None,
    /// A few single rows.
    Few,
    Many,
}

impl StoredRows {
    /// Returns `Few` if the condition holds, and otherwise `Many`.
    pub fn few_if(are_few: bool) -> Self {
        if are_few { Self::Few } else { Self::Many }
    }

    /// The rows that the response to a put needs. The outcome already contains the previous
    /// version, so a read is needed only if its value lies apart.
    pub fn of_put(previous: Option<&KeyValue>) -> Self {
        if previous.is_none_or(|kv| kv.version.is_whole()) { Self::None } else { Self::Few }
    }
}

/// A serving thread reads the rows for up to 8 results of a transaction itself. More go to the
/// thread pool.
const FEW_RESULTS_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnResponse {
    /// Whether all compares held. If not, the failure branch ran, which is no error.
    pub succeeded: bool,
    pub results: Vec<OperationResult>,
}

impl TxnResponse {
    /// The most rows that any one result needs, or `Many` if there are many results.
    pub fn stored_rows(&self) -> StoredRows {
        if self.results.len() > FEW_RESULTS_MAX {
            return StoredRows::Many;
        }
        let rows = self.results.iter().map(|result| match &result.response {
            OperationResponse::Range(read) if read.query.range.as_single().is_some() => {
                StoredRows::Few
            }
            OperationResponse::Range(_) => StoredRows::Many,
            OperationResponse::Put { previous } => StoredRows::of_put(previous.as_ref()),
            OperationResponse::PutWithLoggedPrevious { .. } => StoredRows::Few,
            OperationResponse::DeleteRange(deleted) => deleted.stored_rows(),
            OperationResponse::Txn(nested) => nested.stored_rows(),
        });
        rows.max().unwrap_or(StoredRows::None)
    }

    fn detach_keys(&mut self) {
        for result in &mut self.results {
            match &mut result.response {
                OperationResponse::Range(read) => read.query.range = read.query.range.detached(),
                OperationResponse::Put { previous: Some(previous) } => {
                    previous.key = detached(&previous.key);
                }
                OperationResponse::Txn(nested) => nested.detach_keys(),
                OperationResponse::Put { previous: None }
                | OperationResponse::PutWithLoggedPrevious { .. }
                | OperationResponse::DeleteRange(_) => {}
            }
        }
    }
}

/// The result of one operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationResult {
    /// The store's revision right after this operation. The transaction's first write increments
    /// it.
    pub revision: i64,
    pub response: OperationResponse,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationResponse {
    Range(RangeAt),
    Put {
        previous: Option<KeyValue>,
    },
    /// A put whose previous version is not kept in memory. Like a deleted version, it is read from
    /// the event log when the response is built.
    PutWithLoggedPrevious {
        previous: Deleted,
    },
    DeleteRange(Deleted),
    Txn(TxnResponse),
}

/// A range of a transaction. It is read only when the response is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeAt {
    pub query: Range,
    /// The read sees only the changes before this position.
    pub before: Revision,
}

/// A change to one key, for watchers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub at: Revision,
    pub key: Bytes,
    /// The new version, or `None` for a delete.
    pub version: Option<Version>,
    /// The version before this revision, for watchers with `prev_kv`. Its value may lie apart.
    pub previous: Option<Version>,
}

impl Event {
    pub fn is_delete(&self) -> bool {
        self.version.is_none()
    }

    /// The approximate size of the event in memory, in bytes.
    pub fn weight(&self) -> usize {
        /// The estimated size of an event without its key and its versions' fields.
        const OVERHEAD_BYTES: usize = 128;
        let fields_len =
            |version: &Option<Version>| version.as_ref().map_or(0, |version| version.fields.len());
        self.key.len() + fields_len(&self.version) + fields_len(&self.previous) + OVERHEAD_BYTES
    }
}

/// A row to write. `store/columns.rs` has the bytes of each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mutation {
    /// The value of the version that was written at `at`, which lies apart from its row.
    SetValue {
        at: Revision,
        value: Bytes,
    },
    /// `version` is the live version of the key from now on.
    SetLive {
        key: Bytes,
        version: Version,
    },
    /// The key has no live version any more.
    RemoveLive {
        key: Bytes,
    },
    /// No key from `first` to `last` has a live version any more.
    RemoveLiveRange {
        first: Bytes,
        last: Bytes,
    },
    LogEvent(LoggedEvent),
    /// Records that a key was created (`born`) or deleted.
    LogBirth {
        at: Revision,
        key: Bytes,
        born: bool,
    },
    /// The key belongs to the lease from now on.
    Attach {
        lease: i64,
        key: Bytes,
    },
    Detach {
        lease: i64,
        key: Bytes,
    },
    /// No key up to `last` is attached to the lease any more.
    DetachUntil {
        lease: i64,
        last: Bytes,
    },
    SetLease {
        id: i64,
        ttl: i64,
    },
    /// Records that the lease expires in `left` seconds. If `left` is 0, it has its full `ttl`.
    SetLeaseLeft {
        id: i64,
        ttl: i64,
        left: i64,
    },
    RemoveLease {
        id: i64,
    },
    /// Reads below `revision` fail from now on.
    Compacted {
        revision: i64,
    },
    SetAlarms(Alarms),
    SetMember(Member),
    /// The member was removed. Its id is never used again.
    RemoveMember {
        id: u64,
    },
    /// A time mark: `revision` was the newest at `unix_ms`. The time is on the store's steady
    /// clock, not the wall clock (docs/design/replication.md#time).
    Mark {
        unix_ms: i64,
        revision: i64,
    },
    /// The mark at `unix_ms` is not needed any more.
    Unmark {
        unix_ms: i64,
    },
    /// A row of users, roles or tokens. It is boxed, so that it does not make every mutation
    /// larger.
    Auth(Box<Row>),
    /// Records that the cluster is a standby (a live copy of another cluster), or with `None` that
    /// it is a primary.
    SetStandby(Option<Standby>),
    /// Records this cluster's newest attempt to replace its source.
    SetTakeOver(Option<TakeOver>),
    /// Records that this cluster has handed over to its standby.
    SetHandOver(Option<HandOver>),
    /// Sets the feature level, the version of the rules by which all members apply commands.
    SetLevel(u32),
}

impl Mutation {
    /// Whether a spilled part writes the row at once, although its change is not visible yet.
    ///
    /// * Readers ignore `LogEvent`, `LogBirth` and `SetValue` until their revision is visible.
    /// * `Attach` and `Detach` show in the key list of a lease a moment early, which is accepted.
    /// * `SetLease` and `SetLeaseLeft` are spilled only if they give a lease more time.
    pub fn is_early_row(&self) -> bool {
        match self {
            Self::LogEvent(_)
            | Self::LogBirth { .. }
            | Self::SetValue { .. }
            | Self::Attach { .. }
            | Self::Detach { .. }
            | Self::SetLease { .. }
            | Self::SetLeaseLeft { .. } => true,
            Self::SetLive { .. }
            | Self::RemoveLive { .. }
            | Self::RemoveLiveRange { .. }
            | Self::DetachUntil { .. }
            | Self::RemoveLease { .. }
            | Self::Compacted { .. }
            | Self::SetAlarms(_)
            | Self::SetMember(_)
            | Self::RemoveMember { .. }
            | Self::Mark { .. }
            | Self::Unmark { .. }
            | Self::SetStandby(_)
            | Self::SetTakeOver(_)
            | Self::SetHandOver(_)
            | Self::SetLevel(_)
            | Self::Auth(_) => false,
        }
    }

    /// Whether it is a row of a key or of its history.
    pub fn is_key_data(&self) -> bool {
        matches!(
            self,
            Self::SetValue { .. }
                | Self::SetLive { .. }
                | Self::RemoveLive { .. }
                | Self::RemoveLiveRange { .. }
                | Self::LogEvent(_)
                | Self::LogBirth { .. }
                | Self::Attach { .. }
                | Self::Detach { .. }
                | Self::DetachUntil { .. }
        )
    }

    /// The approximate size of the mutation in memory, in bytes.
    pub fn weight(&self) -> usize {
        let fields_len = |version: &Version| version.fields.len();
        let bytes = match self {
            Self::SetValue { value, .. } => value.len(),
            Self::SetLive { key, version } => key.len() + fields_len(version),
            Self::LogEvent(event) => event.key.len() + event.ended.as_ref().map_or(0, fields_len),
            Self::RemoveLive { key }
            | Self::LogBirth { key, .. }
            | Self::Attach { key, .. }
            | Self::Detach { key, .. } => key.len(),
            Self::Auth(row) => row.weight(),
            Self::RemoveLiveRange { first, last } => first.len() + last.len(),
            Self::DetachUntil { .. }
            | Self::SetLease { .. }
            | Self::SetLeaseLeft { .. }
            | Self::RemoveLease { .. }
            | Self::Compacted { .. }
            | Self::SetAlarms(_)
            | Self::SetMember(_)
            | Self::RemoveMember { .. }
            | Self::Mark { .. }
            | Self::SetStandby(_)
            | Self::SetTakeOver(_)
            | Self::SetHandOver(_)
            | Self::SetLevel(_)
            | Self::Unmark { .. } => 0,
        };
        bytes + size_of::<Self>()
    }
}

/// What the event log keeps of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedEvent {
    pub at: Revision,
    pub key: Bytes,
    pub is_delete: bool,
    /// A running total of the rows that were superseded or deleted up to and including this event.
    pub dead_rows: i64,
    /// The total size of the rows that `dead_rows` counts.
    pub dead_bytes: i64,
    /// The version that was live until then; `None` if there was none. Its value may lie apart.
    pub ended: Option<Version>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyRange;

    fn txn(responses: Vec<OperationResponse>) -> TxnResponse {
        let results =
            responses.into_iter().map(|response| OperationResult { revision: 2, response });
        TxnResponse { succeeded: true, results: results.collect() }
    }

    #[test]
    fn a_detached_response_is_equal_and_does_not_keep_its_entry() {
        let responses_to = |entry: &Bytes| {
            let at = Revision::start_of(2);
            let version = Version::encode(2, at, 1, b"value", 0);
            let previous = Some(KeyValue { key: entry.slice(..1), version });
            let range =
                |range| OperationResponse::Range(RangeAt { query: Range::of(range), before: at });
            let nested = txn(vec![
                OperationResponse::Put { previous: previous.clone() },
                range(KeyRange::single(entry.slice(..1))),
                range(KeyRange::between(entry.slice(..1), Some(entry.slice(1..2)))),
                range(KeyRange::between(entry.slice(..1), None)),
            ]);
            [Response::Put { previous }, Response::Txn(txn(vec![OperationResponse::Txn(nested)]))]
        };
        let entry = Bytes::from(b"ab and a long value".to_vec());
        let mut responses = responses_to(&entry);
        assert!(!entry.is_unique());
        responses.iter_mut().for_each(Response::detach_keys);
        assert!(entry.is_unique());
        assert_eq!(responses, responses_to(&entry));
    }
}
