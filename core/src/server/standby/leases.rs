//! Copies the leases of a source cluster into its standby, which is a live copy of that cluster.
//!
//! Grants and revocations produce no watch event, so the standby's leader polls. In each *round* it
//! lists the source's lease ids, removes the leases that have ended, and looks up the TTL of new
//! leases with one call each.
//!
//! Sets of lease ids are sorted vectors here, because there may be millions of leases.

use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use metastore_domain::command::Follow;
use metastore_domain::lease;
use tokio::time::Instant;

use super::session::{Failure, Session};
use crate::restore::StateSize;

const INTERVAL: Duration = Duration::from_secs(1);
/// The pause between rounds is at least this many times as long as listing the leases took.
const PAUSE_FACTOR: u32 = 9;
/// The maximum number of first TTL lookups in one round.
const LOOKUPS_MAX: usize = 2000;
const CONCURRENT_LOOKUPS: usize = 64;
/// Each round also repeats this many earlier lookups, because a lease may end and its id be granted
/// again, with another TTL, between two rounds.
const REPEATED_LOOKUPS: usize = 8;
/// The maximum number of leases in one entry of the raft log.
const LEASES_PER_ENTRY: usize = 2000;

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The leases whose TTL this leader has looked up. The standby also gets a lease when it copies
    /// a key with that lease (`revisions.rs`), and the TTL of such a lease is not yet confirmed.
    looked_up: Vec<i64>,
    /// The id at which the next round's repeated lookups begin. `None` means the lowest id.
    repeat_from: Option<i64>,
    /// The raft term in which this state was collected. The state is reset in a new term, because
    /// another leader may have changed the leases.
    term: u64,
}

/// What a round has found.
struct Round {
    listed: Vec<i64>,
    /// How long the list took.
    listing_time: Duration,
    /// The time to live of every listed lease is known.
    is_complete: bool,
}

impl Leases {
    /// Runs one round, and returns the pause before the next.
    pub(super) async fn copy_one_round(
        &mut self,
        session: &Session<'_>,
    ) -> Result<Duration, Failure> {
        let round = self.run_round(session).await?;
        Ok(INTERVAL.max(PAUSE_FACTOR * round.listing_time))
    }

    /// Copies every lease that the source lists, and returns their ids in ascending order.
    pub(super) async fn copy_all(&mut self, session: &Session<'_>) -> Result<Vec<i64>, Failure> {
        loop {
            let Round { listed, is_complete, .. } = self.run_round(session).await?;
            if is_complete {
                return Ok(listed);
            }
        }
    }

    /// Replaces the standby's leases with `all`, the complete table of the source.
    pub(super) async fn replace(session: &Session<'_>, all: &lease::Leases) -> Result<(), Failure> {
        let keeper = &session.context.replica.leases;
        let mut ended = keeper.ids();
        // Of all the standby's leases, those that the source lacks have ended.
        ended.retain(|id| !all.contains(*id));
        let granted = all.iter().filter(|(id, ttl)| keeper.granted_ttl(*id) != Some(*ttl));
        propose(session, &granted.collect::<Vec<_>>(), &ended).await
    }

    async fn run_round(&mut self, session: &Session<'_>) -> Result<Round, Failure> {
        let keeper = &session.context.replica.leases;
        let source = &session.source;
        let term = session.context.replica.status.term();
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        // Read the standby's leases before the source's. A lease that is missing from the source's
        // list has then really ended, and was not merely granted after the list was made.
        let mut standby_ids = keeper.ids();
        let began = Instant::now();
        let listed = list_sorted(session).await?;
        let listing_time = began.elapsed();
        let due = self.choose_lookups(&listed, &standby_ids);
        standby_ids.retain(|id| !contains(&listed, *id));
        let ended = standby_ids;
        propose(session, &[], &ended).await?;
        if listed.len() > keeper.count() {
            check_memory(session, listed.len())?;
        }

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
        self.looked_up.reserve_exact(due.len());
        self.looked_up.extend(due);
        // This sort is stable, and therefore fast if most ids are in order already.
        self.looked_up.sort();
        self.looked_up.dedup();
        // `choose_lookups` has left only listed leases in `looked_up`, so the sizes can be
        // compared.
        Ok(Round { is_complete: self.looked_up.len() == listed.len(), listed, listing_time })
    }

    /// Chooses the leases to look up in this round, in this order: leases that the standby lacks,
    /// leases whose TTL is not confirmed, and a few repeated lookups. Also forgets the ended
    /// leases, and advances `repeat_from`.
    fn choose_lookups(&mut self, listed: &[i64], standby_ids: &[i64]) -> Vec<i64> {
        self.looked_up.retain(|id| contains(listed, *id) && contains(standby_ids, *id));
        let unknown = listed.iter().copied().filter(|id| !contains(&self.looked_up, *id));
        let missing = unknown.clone().filter(|id| !contains(standby_ids, *id));
        let unconfirmed = unknown.filter(|id| contains(standby_ids, *id));
        let mut due: Vec<_> = missing.chain(unconfirmed).take(LOOKUPS_MAX).collect();
        let repeat_from = self.repeat_from.unwrap_or(i64::MIN);
        let mut repeated = self.looked_up.iter().skip_while(|id| **id < repeat_from);
        due.extend(repeated.by_ref().take(REPEATED_LOOKUPS));
        self.repeat_from = repeated.next().copied();
        due
    }
}

/// The ids of the source's leases, in ascending order.
pub(super) async fn list_sorted(session: &Session<'_>) -> Result<Vec<i64>, Failure> {
    let mut ids = session.source.leases().await?;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}

fn contains(sorted: &[i64], id: i64) -> bool {
    sorted.binary_search(&id).is_ok()
}

/// Fails if this member has too little memory for this number of leases beside its users.
fn check_memory(session: &Session<'_>, leases: usize) -> Result<(), Failure> {
    let status = &session.context.replica.status;
    let auth_bytes = status.auth().restored_size().bytes();
    Ok(StateSize { leases, auth_bytes }.check_fits(status.state().memory_limit)?)
}

/// Proposes the changes in entries of limited size. `granted` contains the id and the TTL of each
/// lease.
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
