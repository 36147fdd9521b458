//! Reads rows for the serving threads. A single key is usually read without a RocksDB snapshot.
//! Reads of several rows use a snapshot (`at_one_moment`).
//!
//! A read never waits for writes. A linearizable read must first check
//! [`MemberStatus::has_all_acknowledged_writes`], or wait for its read index.
//!
//! A compaction removes rows even from a snapshot. A read that needs old versions therefore holds a
//! *guard* ([`HistoryGuard`]), which delays the removal. A guard *expires* if the compaction stops
//! waiting for it (`store/kept.rs`).

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use metastore_domain::command::{Compare, Txn};
use metastore_domain::effects::TxnResponse;
use metastore_domain::kv::key::successor;
use metastore_domain::kv::tally::Tally;
use metastore_domain::lease::Leases;
use metastore_domain::mvcc::{Writer, compact, range};
use metastore_domain::quota::{Growth, Prefixes, growth_in};
use metastore_domain::txn::{Context, compare, evaluate};
use metastore_domain::view::LeaseKeysPage;
use metastore_domain::{Command, Fault, Overlay, Rejection, Version, View};

use super::page_counts::PageCounts;
use crate::replica::outputs::Hold;
use crate::replica::status::MemberStatus;
use crate::store::read::hash::{EtcdRows, HashRule, KvHash};
use crate::store::snapshot::{Checkpoint, has_unfinished_change};
use crate::store::{HistoryGuard, Rows, Store};

/// A revision is *recent* if it is less than this many revisions behind the newest. Counting the
/// keys at an older revision reads all creations and deletions since then, which is quick only for
/// a recent revision.
const RECENT_REVISIONS: i64 = 1000;
/// The number of keys of a lease that are read at once.
const LEASE_KEYS_AT_ONCE: usize = 1000;

type FaultHook = Arc<dyn Fn(&Fault) + Send + Sync>;

/// Reads the store from any thread. Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    pub(crate) store: Store,
    pub(crate) status: Arc<MemberStatus>,
    pub(super) page_counts: Arc<PageCounts>,
    on_fault: Option<FaultHook>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Reader")
    }
}

/// Why a read has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Unreadable {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Fault(#[from] Fault),
    /// Sorting requires all rows in memory, and there are too many.
    #[error("the keys to sort take more than {} MiB", range::SORTED_BYTES_MAX >> 20)]
    Unsortable,
    /// The caller cannot keep the sorted or replaced rows until its client has read them.
    #[error("there is no memory for the response")]
    NoMemory,
}

/// An error that may be a [`Fault`]: a failure that stops the member, unlike a refused request.
pub(super) trait AsFault {
    fn as_fault(&self) -> Option<&Fault>;
}

impl AsFault for Fault {
    fn as_fault(&self) -> Option<&Fault> {
        Some(self)
    }
}

impl AsFault for Unreadable {
    fn as_fault(&self) -> Option<&Fault> {
        match self {
            Self::Fault(fault) => Some(fault),
            Self::Rejected(_) | Self::Unsortable | Self::NoMemory => None,
        }
    }
}

impl Reader {
    pub fn new(store: Store, status: Arc<MemberStatus>) -> Self {
        Self { store, status, page_counts: Arc::default(), on_fault: None }
    }

    /// Calls `on_fault` when a read fails because of the disk or of damaged data. The member must
    /// stop then.
    pub fn with_fault_hook(self, on_fault: impl Fn(&Fault) + Send + Sync + 'static) -> Self {
        Self { on_fault: Some(Arc::new(on_fault)), ..self }
    }

    /// Calls the fault hook if the result is a fault. Returns the result as it is.
    pub(super) fn report_fault<T, E>(&self, result: Result<T, E>) -> Result<T, E>
    where
        E: AsFault,
    {
        if let (Some(on_fault), Err(error)) = (&self.on_fault, &result)
            && let Some(fault) = error.as_fault()
        {
            on_fault(fault);
        }
        result
    }

    /// The newest version of a key, and the store's revision at the time of the read.
    pub fn get(&self, key: &[u8]) -> Result<(Option<Version>, i64), Fault> {
        // First try without a snapshot. The visible revision is read before the row, and the
        // writing revision, which rises before any row of a new revision is written, after it. If
        // the two are equal, no write has come in between, so the row belongs to that revision.
        let revision = self.status.visible_revision();
        let version = self.report_fault(self.store.newest().live(key))?;
        // A large value is stored apart from its version, and takes a second read.
        let is_value_apart =
            version.as_ref().is_some_and(|version| version.fields().apart.is_some());
        if !is_value_apart && self.status.writing_revision() == revision {
            return Ok((version, revision));
        }
        self.get_from_snapshot(key)
    }

    fn get_from_snapshot(&self, key: &[u8]) -> Result<(Option<Version>, i64), Fault> {
        // Without this guard, a compaction could remove a large value after its version was read,
        // if the version is replaced meanwhile.
        let _kept = self.keep();
        self.report_fault(self.store.at_one_moment(|rows| {
            let version = rows.live(key)?.map(|version| rows.whole(version)).transpose()?;
            Ok((version, rows.state()?.revision))
        }))
    }

    /// Whether [`Self::get`] would find the key without reading a file.
    pub fn is_cached(&self, key: &[u8]) -> bool {
        self.store.is_cached(key)
    }

    /// Whether keys at this revision can be counted quickly.
    pub(crate) fn is_recent(&self, revision: i64) -> bool {
        self.status.visible_revision() - revision < RECENT_REVISIONS
    }

    /// Runs a transaction that only reads. Also returns the newest revision.
    pub fn txn(&self, txn: Txn) -> Result<(TxnResponse, i64), Unreadable> {
        self.report_fault(self.store.at_one_moment(|rows| {
            let state = rows.state()?;
            // The evaluator requires leases and a writer. The transaction only reads, so it needs
            // no lease, and the overlay stays empty.
            let mut totals = state.totals;
            let leases = Leases::default();
            let mut pending = Overlay::new(rows);
            let mut writer = Writer::new(&mut pending, &mut totals, state.revision + 1);
            let context =
                Context { leases: &leases, now: state.revision, compacted: state.compacted };
            let outcome = evaluate::run(&mut writer, &context, txn)?;
            // The operations are counted even if the transaction was rejected.
            self.count_operations(writer.tally().read_only());
            let response = outcome?;
            Ok((response, state.revision))
        }))
    }

    /// Adds the operations of a request that this member answers to the metrics.
    fn count_operations(&self, tally: Tally) {
        let responds_to_client = true;
        self.status.counters.add([(tally, responds_to_client)]);
    }

    /// The number of rows that the conditions may read. Counting stops above `rows_max`.
    pub fn rows_compared(&self, compares: &[Compare], rows_max: i64) -> Result<i64, Fault> {
        self.report_fault(
            self.store.at_one_moment(|rows| compare::estimate_rows(rows, compares, rows_max)),
        )
    }

    /// Computes what a command would add to each quota prefix. The result is keyed by the prefix's
    /// position in `prefixes`.
    pub(crate) fn growth<T>(
        &self,
        command: &Command,
        prefixes: &Prefixes<T>,
    ) -> Result<BTreeMap<usize, Growth>, Fault> {
        // A command that may delete many keys is among those that need their own write batch. It is
        // measured on a snapshot, because only a snapshot skips already deleted ranges quickly.
        self.report_fault(if command.needs_own_write() {
            self.store.at_one_moment(|rows| growth_in(rows, command, prefixes))
        } else {
            growth_in(&self.store.newest(), command, prefixes)
        })
    }

    /// Computes HashKV at `revision`, where 0 means the newest revision. Also returns the
    /// newest revision.
    pub fn hash_kv(&self, revision: i64, rule: HashRule) -> Result<(KvHash, i64), Unreadable> {
        let kept = self.keep();
        self.report_fault(self.store.at_one_moment(|rows| {
            let state = rows.state()?;
            if revision > 0 {
                compact::readable(revision, state.compacted, state.revision)?;
            }
            let at = if revision > 0 { revision } else { state.revision };
            let etcd_rows = EtcdRows::open(rows, at, state.compacted)?;
            self.check_still_readable(&kept, state.compacted)?;
            // From here on `etcd_rows` protects its rows, however long the hash takes, so the guard
            // is no longer needed.
            drop(kept);
            Ok((etcd_rows.hash(rule)?, state.revision))
        }))
    }

    /// Visits the keys that a lease has now, from the key `from` on, until `visit` stops.
    pub fn lease_keys(
        &self,
        lease: i64,
        mut from: Bytes,
        mut visit: impl FnMut(&Bytes) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.report_fault(self.store.at_one_moment(|rows| {
            loop {
                let LeaseKeysPage { keys, has_more } =
                    rows.lease_keys(lease, &from, LEASE_KEYS_AT_ONCE)?;
                let has_stopped = keys.iter().try_for_each(&mut visit).is_break();
                if has_stopped || !has_more {
                    return Ok(());
                }
                let Some(last) = keys.last() else { return Ok(()) };
                from = successor(last);
            }
        }))
    }

    /// Makes a directory with the files of the store at this moment.
    pub fn checkpoint(&self, data_dir: &Path, id: u64) -> Result<Checkpoint, Fault> {
        Checkpoint::create(&self.store, data_dir, id)
    }

    /// Whether a large delete is being written in parts. A checkpoint that is made now would
    /// contain only some of the parts.
    pub fn has_unfinished_change(&self) -> Result<bool, Fault> {
        has_unfinished_change(self.store.engine().snapshot().as_ref())
    }

    /// Reads and checks every block of the store. Damage does not stop the member.
    pub fn verify(&self) -> Result<(), Fault> {
        self.store.engine().verify()
    }

    /// Returns a guard that delays the removal of all rows that are readable now, until the guard
    /// is dropped or expires.
    pub fn keep(&self) -> HistoryGuard {
        self.store.keep()
    }

    /// Like [`Self::keep`], for watchers. The result also records the present compacted revision,
    /// so that its holder can read events regardless of later compactions.
    pub fn hold_events(&self) -> Hold {
        Hold::new(&self.store, &self.status)
    }

    /// Runs `read` on a RocksDB snapshot, under the protection of the guard `kept`. `read` needs
    /// the history from the revision `oldest` on, which was readable when the guard was taken.
    /// Fails with `Compacted` if the guard has expired and that history is compacted by now.
    pub(crate) fn read_guarded<T>(
        &self,
        kept: &HistoryGuard,
        oldest: i64,
        read: impl FnOnce(&Rows<'_>) -> Result<T, Unreadable>,
    ) -> Result<T, Unreadable> {
        let result = self.store.at_one_moment(read);
        // This check comes first. If a compaction has removed rows, an error of `read` does not
        // prove damage, and must not be reported as a fault.
        self.check_still_readable(kept, oldest)?;
        self.report_fault(result)
    }

    /// Fails with `Compacted` if the guard `kept` has expired, and the revision `oldest` is
    /// compacted by now.
    fn check_still_readable(&self, kept: &HistoryGuard, oldest: i64) -> Result<(), Rejection> {
        // The guard is read first, so `compacted` includes the compaction that made it expire.
        let has_expired = kept.is_over();
        let compacted = self.status.compacted();
        if has_expired && oldest < compacted {
            // `oldest` is only a lower bound of what was read, so the error does not name it.
            let newest_unreadable = compacted - 1;
            return Err(Rejection::Compacted { asked: newest_unreadable, compacted });
        }
        Ok(())
    }
}
