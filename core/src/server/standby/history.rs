//! Runs on the leader of a standby, which is a live copy of another cluster (its source). Repeats
//! the source's compactions, and periodically compares the HashKV of both clusters. The two tasks
//! belong together because the hashes are equal only if both sides are compacted at the same
//! revision.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use metastore_domain::command::Follow;
use metastore_domain::role::Comparison;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::session::{Failure, Session};
use crate::api::RequestError;
use crate::api::standby::NEW_COPY;
use crate::source::{ANY_KEY, PastRead};
use crate::store::read::hash::HashRule;

/// How often the leader polls for a compaction. Compactions produce no watch event.
const COMPACTION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a comparison is repeated, because it had no result or an unconfirmed one.
const REPEAT_PAUSE: Duration = Duration::from_secs(5);
/// The pause after a comparison is at least this many times as long as it took, so comparisons
/// take at most 5% of the time.
const PAUSE_FACTOR: u32 = 19;
/// After a new connection, the pause before the next comparison is divided by this factor.
const HASTEN_FACTOR: u32 = 10;
/// A comparison is skipped if the standby is more than this many revisions behind.
const LAG_MAX: i64 = 10_000;
/// A comparison is abandoned if the standby does not reach the hashed revision within this time.
const LAG_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of the two tasks: their lock, and the schedule of comparisons. It lasts as long as the
/// leadership and not only for one session, so that frequent reconnections do not cause frequent
/// comparisons.
#[derive(Debug, Default)]
pub(super) struct HistoryTasks {
    /// A comparison holds this lock, because the standby must not compact meanwhile.
    compaction_lock: Mutex<()>,
    next_comparison: Cell<Option<Instant>>,
    /// The time of the next comparison after a new connection.
    hastened_comparison: Cell<Option<Instant>>,
    /// The previous comparison found a difference.
    has_differed: Cell<bool>,
}

impl HistoryTasks {
    /// Compacts the standby whenever the source has compacted further. That is detected by reading
    /// the source at the standby's oldest revision.
    pub(super) async fn follow_compactions(
        &self,
        session: &Session<'_>,
    ) -> Result<Infallible, Failure> {
        loop {
            let oldest = session.context.replica.status.compacted().max(1);
            if session.source.get(ANY_KEY, oldest).await? == PastRead::Compacted {
                let revision = session.source.compacted().await?;
                session.reach(revision).await;
                let _exclusive = self.compaction_lock.lock().await;
                session.compact(revision).await?;
            }
            sleep(COMPACTION_POLL_INTERVAL).await;
        }
    }

    /// Brings the next comparison forward. A new connection may have reached a restored source.
    pub(super) fn hasten_comparison(&self) {
        self.next_comparison.set(self.hastened_comparison.get());
    }

    /// Waits until the next comparison is due, performs it, and records a new result through raft.
    ///
    /// `repeat` in `follow.rs` calls this in a loop, and sleeps for the returned duration. That is
    /// zero, because this function keeps its own schedule, or endless if comparisons are disabled.
    pub(super) async fn compare(&self, session: &Session<'_>) -> Result<Duration, Failure> {
        let interval = session.context.settings().follow.check_interval;
        if interval.is_zero() {
            return Ok(Duration::MAX);
        }
        if let Some(at) = self.next_comparison.get() {
            tokio::time::sleep_until(at).await;
        }
        let began = Instant::now();
        let comparison = self.compare_hashes(session).await?;
        let confirmed = comparison.and_then(|it| self.record_and_confirm(it));
        let pause = if confirmed.is_some() { interval } else { REPEAT_PAUSE.min(interval) };
        self.schedule_next(pause, began);

        if let Some(comparison) = confirmed {
            Self::propose_if_new(session, comparison).await?;
        }
        Ok(Duration::ZERO)
    }

    /// Records `comparison` through raft and logs a difference, unless it is recorded already.
    async fn propose_if_new(session: &Session<'_>, comparison: Comparison) -> Result<(), Failure> {
        let recorded =
            session.context.replica.status.standby().and_then(|standby| standby.comparison);
        if recorded == Some(comparison) {
            return Ok(());
        }
        if !comparison.is_equal {
            let revision = comparison.revision;
            tracing::error!(revision, "the standby's hash differs from the source's; {NEW_COPY}");
        }
        session.propose(Follow::Compared(comparison)).await?;
        Ok(())
    }

    /// Remembers whether `comparison` has found a difference, and returns it if it counts. A
    /// compaction that runs at the source may disturb one comparison, so a difference counts only
    /// when it is seen twice in a row.
    fn record_and_confirm(&self, comparison: Comparison) -> Option<Comparison> {
        let has_differed_before = self.has_differed.replace(!comparison.is_equal);
        (comparison.is_equal || has_differed_before).then_some(comparison)
    }

    /// Schedules the comparison that follows the one that started at `began`.
    fn schedule_next(&self, pause: Duration, began: Instant) {
        let due_after =
            |pause: Duration| Instant::now().checked_add(pause.max(PAUSE_FACTOR * began.elapsed()));
        self.next_comparison.set(due_after(pause));
        self.hastened_comparison.set(due_after(pause / HASTEN_FACTOR));
    }

    /// Compares the hashes now, regardless of the schedule. Returns `true` as soon as one of a few
    /// tries finds them equal. A failure of the source is returned at once. Otherwise the result is
    /// the last difference or failure, or an error about the lag if no try could compare.
    pub(super) async fn compare_now(&self, session: &Session<'_>) -> Result<bool, Failure> {
        /// A compaction at either side may disturb a comparison.
        const TRIES: usize = 3;
        let mut last_outcome = None;
        for _ in 0..TRIES {
            match self.compare_hashes(session).await {
                Ok(Some(Comparison { is_equal: true, .. })) => return Ok(true),
                Ok(Some(Comparison { is_equal: false, .. })) => last_outcome = Some(Ok(false)),
                Ok(None) => {
                    if Self::is_empty_and_catches_up(session).await? {
                        return Ok(true);
                    }
                }
                Err(failure @ Failure::Source(_)) => return Err(failure),
                Err(failure) => last_outcome = Some(Err(failure)),
            }
        }
        last_outcome.unwrap_or_else(|| {
            let why =
                "the standby lags too far behind for a comparison; run the command again later";
            Err(Failure::Local(why.to_owned()))
        })
    }

    /// Whether the standby has no keys, and reaches the source's revision in time. This replaces
    /// the comparison for stores without keys, whose hashes are not comparable.
    async fn is_empty_and_catches_up(session: &Session<'_>) -> Result<bool, Failure> {
        if session.context.replica.status.keys() != 0 {
            return Ok(false);
        }
        let revision = session.source.revision().await?;
        Ok(timeout(LAG_TIMEOUT, session.reach(revision)).await.is_ok())
    }

    /// Compacts the standby to the source's compacted revision, and compares the hashes. Returns
    /// `None` if the two sides cannot be compared now.
    async fn compare_hashes(&self, session: &Session<'_>) -> Result<Option<Comparison>, Failure> {
        if session.source.revision().await?.saturating_sub(session.revision()) > LAG_MAX {
            return Ok(None);
        }
        let _exclusive = self.compaction_lock.lock().await;
        let at_source = session.source.hash().await?;
        if timeout(LAG_TIMEOUT, session.reach(at_source.revision)).await.is_err() {
            return Ok(None);
        }
        session.compact(at_source.compacted).await?;
        let context = session.context;
        let revision = at_source.revision;
        // The standby may be compacted further than this member of the source, if that member has
        // not applied the last compaction yet.
        // `max(0)` treats -1 and 0 alike, which both mean that nothing is compacted.
        if context.replica.status.compacted().max(0) != at_source.compacted.max(0) {
            return Ok(None);
        }
        let hash_by = async |rule| {
            let reader = context.replica.reader.clone();
            let deadline = None;
            let pool = &context.admission.read_pools.hashes;
            let hashing = pool.read(deadline, move || reader.hash_kv(revision, rule));
            hashing.await.map(|(hash, _newest)| hash).map_err(RequestError::from)
        };
        let at_standby = hash_by(HashRule::Etcd).await?;
        let mut is_equal = at_standby.hash == at_source.hash;
        // A source that runs 0.4.0 uses the other rule, which matters only without live keys.
        if !is_equal && !at_standby.has_live_keys {
            is_equal = hash_by(HashRule::Stable).await?.hash == at_source.hash;
        }
        // A difference is inconclusive if there is no live key: the hash then depends on which
        // compacted rows each side still contains.
        Ok((is_equal || at_standby.has_live_keys).then_some(Comparison { revision, is_equal }))
    }
}
