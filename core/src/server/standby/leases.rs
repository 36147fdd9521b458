//! Copies the table of leases. Grants and revocations make no event, so the leader polls.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use metastore_domain::command::Follow;
use tokio::time::Instant;

use super::session::{Failure, Session};

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause is at least this many times as long as the list took.
const PAUSE_FACTOR: u32 = 9;
/// The calls for a time to live: in one round, and at a time.
const LOOKUPS_MAX: usize = 2000;
const CONCURRENT_LOOKUPS: usize = 16;
/// An id may end and be granted again between two lists, so each round repeats a few calls.
const REPEATED_LOOKUPS: usize = 8;
const ENDED_PER_ENTRY: usize = 2000;

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The ids for which this leader has asked. The others may have a provisional time to live.
    asked: BTreeSet<i64>,
    /// Where the next repeated calls begin.
    repeat_from: Option<i64>,
}

impl Leases {
    /// One round. Returns the pause before the next.
    pub(super) async fn copy(&mut self, session: &Session<'_>) -> Result<Duration, Failure> {
        let (keeper, source) = (&session.context.replica.leases, &session.source);
        // Before the source's list, so that one which is missing there has ended.
        let (mut ended, began) = (keeper.by_deadline(), Instant::now());
        let listed = BTreeSet::from_iter(source.leases().await?);
        let pause = INTERVAL.max(PAUSE_FACTOR * began.elapsed());
        ended.retain(|id| !listed.contains(id));
        for ended in ended.chunks(ENDED_PER_ENTRY) {
            session.propose(Follow::Leases { granted: Vec::new(), ended: ended.to_vec() }).await?;
        }
        let due = self.due(&listed, |id| keeper.granted_ttl(id).is_some());
        let lookups =
            stream::iter(&due).map(async |id| source.granted_ttl(*id).await.map(|it| (*id, it)));
        let found: Vec<_> = lookups.buffer_unordered(CONCURRENT_LOOKUPS).try_collect().await?;
        let differs = |(id, ttl): (i64, Option<i64>)| {
            Some((id, ttl?)).filter(|_| keeper.granted_ttl(id) != ttl)
        };
        let granted: Vec<_> = found.into_iter().filter_map(differs).collect();
        if !granted.is_empty() {
            session.propose(Follow::Leases { granted, ended: Vec::new() }).await?;
        }
        self.asked.extend(due);
        Ok(pause)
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
