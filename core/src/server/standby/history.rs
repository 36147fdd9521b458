//! Follows the source's compactions, and compares HashKV, which is equal only after the same
//! compaction.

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
use crate::source::{ANY_KEY, Past};

/// Compactions make no event, so the leader polls.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a comparison is repeated, because it had no result or an unconfirmed one.
const REPEAT: Duration = Duration::from_secs(5);
/// The pause after a comparison is at least this many times as long as it took.
const PAUSE_FACTOR: u32 = 19;
/// After a new connection, the interval is this many times shorter.
const HASTEN_FACTOR: u32 = 10;
/// No comparison begins while the standby lacks more revisions, or waits longer for them.
const LAG_MAX: i64 = 10_000;
const LAG_TIMEOUT: Duration = Duration::from_secs(30);

/// The schedule of comparisons. It lasts as long as the leadership, so that new connections cause
/// few comparisons.
#[derive(Debug, Default)]
pub(super) struct History {
    /// A comparison holds this lock, because the standby must not compact meanwhile.
    compacting: Mutex<()>,
    next_comparison: Cell<Option<Instant>>,
    /// The time of the next comparison after a new connection.
    earliest_comparison: Cell<Option<Instant>>,
    has_differed: Cell<bool>,
}

impl History {
    pub(super) async fn follow_compactions(
        &self,
        session: &Session<'_>,
    ) -> Result<Infallible, Failure> {
        loop {
            let oldest = session.context.replica.status.compacted().max(1);
            if session.source.get(ANY_KEY, oldest).await? == Past::Compacted {
                let revision = session.source.compacted().await?;
                session.reach(revision).await;
                let _exclusive = self.compacting.lock().await;
                session.compact(revision).await?;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Brings the next comparison forward. A new connection may have reached a restored source.
    pub(super) fn hasten(&self) {
        self.next_comparison.set(self.earliest_comparison.get());
    }

    /// Compares if that is due. Returns the pause before the next call.
    pub(super) async fn compare(&self, session: &Session<'_>) -> Result<Duration, Failure> {
        let interval = session.context.settings().follow.check_interval;
        if interval.is_zero() {
            return Ok(Duration::MAX);
        }
        if let Some(at) = self.next_comparison.get() {
            tokio::time::sleep_until(at).await;
        }
        let began = Instant::now();
        let mut confirmed = None;
        if let Some(comparison) = self.hashes(session).await? {
            // A compaction that runs at the source may disturb one comparison, so a difference
            // counts only when it is seen twice in a row.
            let has_differed_before = self.has_differed.replace(!comparison.is_equal);
            if comparison.is_equal || has_differed_before {
                confirmed = Some(comparison);
            }
        }

        let pause = if confirmed.is_some() { interval } else { REPEAT.min(interval) };
        let after =
            |pause: Duration| Instant::now().checked_add(pause.max(PAUSE_FACTOR * began.elapsed()));
        self.next_comparison.set(after(pause));
        self.earliest_comparison.set(after(pause / HASTEN_FACTOR));

        let last = session.context.replica.status.standby().and_then(|standby| standby.comparison);
        if let Some(comparison) = confirmed
            && confirmed != last
        {
            if !comparison.is_equal {
                let revision = comparison.revision;
                tracing::error!(
                    revision,
                    "the standby's hash differs from the source's; {NEW_COPY}"
                );
            }
            session.propose(Follow::Compared(comparison)).await?;
        }
        Ok(Duration::ZERO)
    }

    /// Compares now.
    pub(super) async fn is_equal(&self, session: &Session<'_>) -> Result<bool, Failure> {
        /// A compaction at either side may disturb a comparison.
        const TRIES: usize = 3;
        let lags = "the standby lags too far behind for a comparison; run the command again later";
        let mut outcome = Err(Failure::Local(lags.to_owned()));
        for _ in 0..TRIES {
            match self.hashes(session).await {
                Ok(Some(Comparison { is_equal: true, .. })) => return Ok(true),
                Ok(Some(_)) => outcome = Ok(false),
                // Stores without keys have no comparable hashes.
                Ok(None) if session.context.replica.status.keys() == 0 => {
                    let revision = session.source.revision().await?;
                    if timeout(LAG_TIMEOUT, session.reach(revision)).await.is_ok() {
                        return Ok(true);
                    }
                }
                Ok(None) => {}
                Err(failure @ Failure::Source(_)) => return Err(failure),
                Err(failure) => outcome = Err(failure),
            }
        }
        outcome
    }

    /// Returns `None` if the two sides cannot be compared now.
    async fn hashes(&self, session: &Session<'_>) -> Result<Option<Comparison>, Failure> {
        if session.source.revision().await?.saturating_sub(session.revision()) > LAG_MAX {
            return Ok(None);
        }
        let _exclusive = self.compacting.lock().await;
        let theirs = session.source.hash().await?;
        if timeout(LAG_TIMEOUT, session.reach(theirs.revision)).await.is_err() {
            return Ok(None);
        }
        session.compact(theirs.compacted).await?;
        let context = session.context;
        let revision = theirs.revision;
        // The source's member may not have applied the last compaction.
        if context.replica.status.compacted().max(0) != theirs.compacted.max(0) {
            return Ok(None);
        }
        let reader = context.replica.reader.clone();
        let hashing =
            context.admission.read_pools.hashes.read(None, move || reader.hash_kv(revision));
        let (own, _newest) = hashing.await.map_err(RequestError::from)?;
        let is_equal = own.hash == theirs.hash;
        // Without a live key, the hash depends on which compacted rows each side still has.
        Ok((is_equal || own.has_live_keys).then_some(Comparison { revision, is_equal }))
    }
}
