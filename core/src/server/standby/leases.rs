//! Copies the table of leases. Grants and revocations make no event, so the leader polls.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use metastore_domain::command::Follow;
use metastore_domain::lease;
use tokio::time::Instant;

use super::session::{Failure, Session};

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause is at least this many times as long as the list took.
const PAUSE_FACTOR: u32 = 9;
/// The calls for a time to live: in one round, and at a time.
const LOOKUPS_MAX: usize = 2000;
const CONCURRENT_LOOKUPS: usize = 64;
/// An id may end and be granted again between two lists, so each round repeats a few calls.
const REPEATED_LOOKUPS: usize = 8;
const LEASES_PER_ENTRY: usize = 2000;

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The ids for which this leader has asked. The others may have a provisional time to live.
    asked: BTreeSet<i64>,
    /// Where the next repeated calls begin.
    repeat_from: Option<i64>,
    /// The term of this member's leadership. Another leader may have changed the leases since.
    term: u64,
}

/// What a round has found.
struct Round {
    listed: BTreeSet<i64>,
    /// How long the list took.
    took: Duration,
    /// The time to live of every listed lease is known.
    is_complete: bool,
}

impl Leases {
    /// Runs one round, and returns the pause before the next.
    pub(super) async fn copy(&mut self, session: &Session<'_>) -> Result<Duration, Failure> {
        Ok(INTERVAL.max(PAUSE_FACTOR * self.round(session).await?.took))
    }

    /// Copies every lease that the source lists, and returns their ids.
    pub(super) async fn copy_all(
        &mut self,
        session: &Session<'_>,
    ) -> Result<BTreeSet<i64>, Failure> {
        loop {
            if let Round { listed, is_complete: true, .. } = self.round(session).await? {
                return Ok(listed);
            }
        }
    }

    /// Makes the standby's leases those of a snapshot.
    pub(super) async fn replace(session: &Session<'_>, all: &lease::Leases) -> Result<(), Failure> {
        let keeper = &session.context.replica.leases;
        let mut ended = keeper.by_deadline();
        ended.retain(|id| !all.contains(*id));
        let granted = all.iter().filter(|(id, ttl)| keeper.granted_ttl(*id) != Some(*ttl));
        propose(session, &granted.collect::<Vec<_>>(), &ended).await
    }

    async fn round(&mut self, session: &Session<'_>) -> Result<Round, Failure> {
        let keeper = &session.context.replica.leases;
        let source = &session.source;
        let term = session.context.replica.status.term();
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        // The standby's leases are read first, so that one which the source's list lacks has ended.
        let mut ended = keeper.by_deadline();
        let began = Instant::now();
        let listed = BTreeSet::from_iter(source.leases().await?);
        let took = began.elapsed();
        ended.retain(|id| !listed.contains(id));
        propose(session, &[], &ended).await?;

        let due = self.due(&listed, |id| keeper.granted_ttl(id).is_some());
        let lookups =
            stream::iter(&due).map(async |id| source.granted_ttl(*id).await.map(|ttl| (*id, ttl)));
        let found: Vec<_> = lookups.buffer_unordered(CONCURRENT_LOOKUPS).try_collect().await?;
        let mut granted = Vec::new();
        for (id, ttl) in found {
            if let Some(ttl) = ttl
                && keeper.granted_ttl(id) != Some(ttl)
            {
                granted.push((id, ttl));
            }
        }
        propose(session, &granted, &[]).await?;
        self.asked.extend(due);
        Ok(Round { is_complete: self.asked.len() == listed.len(), listed, took })
    }

    /// The leases to ask for: first those that the standby lacks.
    fn due(&mut self, listed: &BTreeSet<i64>, is_known: impl Fn(i64) -> bool) -> Vec<i64> {
        self.asked.retain(|id| listed.contains(id) && is_known(*id));
        let (known, mut due): (Vec<_>, Vec<_>) =
            listed.difference(&self.asked).partition(|id| is_known(**id));
        due.extend(known);
        due.truncate(LOOKUPS_MAX);
        let mut repeated = self.asked.range(self.repeat_from.unwrap_or(i64::MIN)..);
        due.extend(repeated.by_ref().take(REPEATED_LOOKUPS));
        self.repeat_from = repeated.next().copied();
        due
    }
}

/// `granted` contains the id and the time to live of each lease.
async fn propose(
    session: &Session<'_>,
    granted: &[(i64, i64)],
    ended: &[i64],
) -> Result<(), Failure> {
    for ended in ended.chunks(LEASES_PER_ENTRY) {
        session.propose(Follow::Leases { granted: Vec::new(), ended: ended.to_vec() }).await?;
    }
    for granted in granted.chunks(LEASES_PER_ENTRY) {
        session.propose(Follow::Leases { granted: granted.to_vec(), ended: Vec::new() }).await?;
    }
    Ok(())
}
