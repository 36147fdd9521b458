//! Follows the source's compactions, and compares HashKV, which is equal only after the same
//! compaction.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use metastore_domain::command::Follow;
use metastore_domain::standby::Comparison;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::session::{Failure, Session};
use crate::api::source::{ANY_KEY, Past};
use crate::api::standby::NEW_COPY;

/// Compactions make no event, so the leader polls.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a comparison is repeated, because it had no result or an unconfirmed one.
const REPEAT: Duration = Duration::from_secs(5);
/// The pause after a comparison is at least this many times as long as it took.
const PAUSE_FACTOR: u32 = 19;
/// No comparison begins while the standby lacks more revisions, or waits longer for them.
const LAG_MAX: i64 = 10_000;
const LAG_TIMEOUT: Duration = Duration::from_secs(30);

/// It lasts as long as the leadership, so that a new connection causes no comparison.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Held by a comparison, during which the standby must not compact.
    compacting: Mutex<()>,
    next_comparison: Cell<Option<Instant>>,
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
                compact(session, revision).await?;
            }
            sleep(INTERVAL).await;
        }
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
        let comparison = self.hashes(session).await?;
        // The hash of an empty store depends on how far etcd's compaction has come, so one
        // difference is no proof.
        let confirmed =
            comparison.filter(|it| self.has_differed.replace(!it.is_equal) || it.is_equal);
        let pause = if confirmed.is_some() { interval } else { REPEAT.min(interval) };
        self.next_comparison
            .set(Instant::now().checked_add(pause.max(PAUSE_FACTOR * began.elapsed())));
        let last = session.context.replica.status.standby().and_then(|it| it.comparison);
        if let Some(comparison) = confirmed.filter(|it| Some(*it) != last) {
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

    /// `None` if the two sides cannot be compared now.
    async fn hashes(&self, session: &Session<'_>) -> Result<Option<Comparison>, Failure> {
        if session.source.revision().await?.saturating_sub(session.revision()) > LAG_MAX {
            return Ok(None);
        }
        let _exclusive = self.compacting.lock().await;
        let theirs = session.source.hash().await?;
        if timeout(LAG_TIMEOUT, session.reach(theirs.revision)).await.is_err() {
            return Ok(None);
        }
        compact(session, theirs.compacted).await?;
        let (context, revision) = (session.context, theirs.revision);
        // The source's member may not have applied the last compaction.
        if context.replica.status.compacted().max(0) != theirs.compacted.max(0) {
            return Ok(None);
        }
        let reader = context.replica.reader.clone();
        let hashing =
            context.admission.read_pools.hashes.read(None, move || reader.hash_kv(revision));
        let (own, _newest) = hashing.await?;
        Ok(Some(Comparison { revision, is_equal: own.hash == theirs.hash }))
    }
}

async fn compact(session: &Session<'_>, revision: i64) -> Result<(), Failure> {
    if revision > session.context.replica.status.compacted() {
        session.propose(Follow::Compact { revision }).await?;
    }
    Ok(())
}
