//! Once per `METASTORE_CORRUPT_CHECK_TIME`, the leader compares its hash of all keys at one
//! revision with the hashes of the other members. Unlike the checksums of writes, this also covers
//! keys that no write touches. `replica/cluster/consistency_check.rs` acts on the result, and
//! treats each hash as a *vote* on which data is correct.
//!
//! A member whose data came from a snapshot has an *origin*, which identifies the sender's data.
//! Such a member is *unconfirmed* until a comparison has confirmed its data, and its origin is then
//! reset to 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::cluster::member::Member;
use metastore_messages::peer::{HashRequest, HashResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Response, Status};

use crate::api::peer::hash_at;
use crate::api::transport::{call_with_timeout, with_cause};
use crate::api::{Context, Worker};
use crate::clock;
use crate::replica::{Input, Role, Vote, is_confirmed};

/// The number of times in one interval that a member checks whether a comparison is due. It checks
/// at least once per [`RETRY`].
const POLLS_PER_COMPARISON: u32 = 100;
/// The pause before the next attempt if a member could not be compared, for example because it was
/// starting, or had applied a different compaction.
const RETRY: Duration = Duration::from_secs(60);
/// The pause after a comparison is at least this many times as long as the comparison, because a
/// comparison reads all data of all members.
const PAUSE_FACTOR: i64 = 9;
/// After this member has computed its hash, the other members have at least this long to respond.
const HASH_WAIT_BASE: Duration = Duration::from_secs(60);
/// The wait for the other members is extended by this multiple of the time that the own hash took.
const HASH_WAIT_FACTOR: u32 = 10;
/// A member is first compared after this fraction of the interval, which is an hour for a daily
/// comparison.
const FIRST_COMPARISON_DIVISOR: i64 = 24;
/// The pause after incomplete comparisons doubles at most this often, so that it cannot overflow.
const DOUBLINGS_MAX: u32 = 20;

/// When each other member is to be compared with this one, on the monotonic clock. A new leader has
/// a schedule of its own, so a change of the leader may bring a comparison early, and never skips
/// one.
#[derive(Debug)]
struct Schedule {
    every_ms: i64,
    retry_ms: i64,
    due_at: BTreeMap<u64, i64>,
    /// No comparison begins before this time.
    pause_until: i64,
    /// The number of consecutive comparisons after which some member was still due.
    incomplete_rounds: u32,
    /// The members whose data came from a snapshot that no comparison has confirmed.
    unconfirmed: BTreeSet<u64>,
}

impl Schedule {
    fn new(every: Duration) -> Self {
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let every_ms = ms(every);
        let retry_ms = ms(RETRY.min(every));
        Self {
            every_ms,
            retry_ms,
            due_at: BTreeMap::new(),
            pause_until: 0,
            incomplete_rounds: 0,
            unconfirmed: BTreeSet::new(),
        }
    }

    /// Updates the list of the other members. A new member's first comparison comes early, so that
    /// members that restart every night are compared too.
    fn set_members(&mut self, members: impl Iterator<Item = u64>, now_ms: i64) {
        let first_at = now_ms.saturating_add(self.every_ms / FIRST_COMPARISON_DIVISOR);
        let due_at = |id: u64| (id, self.due_at.get(&id).copied().unwrap_or(first_at));
        self.due_at = members.map(due_at).collect();
    }

    /// Updates the set of unconfirmed members. If the set has a new member, all members become due
    /// at once, because that member's hash does not count as an independent vote until it is
    /// confirmed.
    fn set_unconfirmed(&mut self, unconfirmed: BTreeSet<u64>, now_ms: i64) {
        if !unconfirmed.is_subset(&self.unconfirmed) {
            self.due_at.values_mut().for_each(|due_at| *due_at = now_ms.min(*due_at));
        }
        self.unconfirmed = unconfirmed;
    }

    /// Whether a connected member is due. A member that is down triggers no comparison.
    fn is_due(&self, now_ms: i64, is_connected: impl Fn(u64) -> bool) -> bool {
        let mut due = self.due_at.iter().filter(|(_, due_at)| now_ms >= **due_at);
        now_ms >= self.pause_until && due.any(|(id, _)| is_connected(*id))
    }

    /// Records the end of a comparison. The members in `equal` have the same data as this member,
    /// and are due again after the full interval. Any other member that was due stays due, and is
    /// compared after a pause.
    fn record_comparison(&mut self, equal: &[u64], began_ms: i64, now_ms: i64) {
        for id in equal {
            if let Some(due_at) = self.due_at.get_mut(id) {
                *due_at = now_ms.saturating_add(self.every_ms);
            }
        }
        let is_complete = self.due_at.values().all(|due_at| *due_at > now_ms);
        self.incomplete_rounds = if is_complete { 0 } else { self.incomplete_rounds + 1 };
        let pause_ms = self.backoff_ms().max(PAUSE_FACTOR * (now_ms - began_ms));
        self.pause_until = now_ms + pause_ms;
    }

    /// The shortest pause before the next comparison. It doubles with each further incomplete
    /// comparison, up to the interval, because a retry makes all members read all their data again.
    fn backoff_ms(&self) -> i64 {
        let doublings = self.incomplete_rounds.saturating_sub(1).min(DOUBLINGS_MAX);
        (self.retry_ms << doublings).min(self.every_ms)
    }
}

/// Runs the comparisons whenever this member leads, and never returns. An interval `every` of 0
/// turns them off, and the function then returns at once.
pub(crate) async fn run(worker: Arc<Worker>, every: Duration) {
    if every.is_zero() {
        return;
    }
    let context = &worker.context;
    let mut schedule = Schedule::new(every);
    let own_id = context.identity.member_id;
    loop {
        sleep(RETRY.min(every / POLLS_PER_COMPARISON)).await;
        let members = context.replica.status.members();
        let now_ms = clock::monotonic_ms();
        let other_ids = members.iter().map(|member| member.id).filter(|id| *id != own_id);
        schedule.set_members(other_ids, now_ms);
        schedule.set_unconfirmed(unconfirmed_members(context, &members), now_ms);

        let leads = context.replica.status.role() == Role::Leader;
        if leads && schedule.is_due(now_ms, |id| context.is_connected(id)) {
            let equal = compare(&worker, members.len()).await;
            schedule.record_comparison(&equal, now_ms, clock::monotonic_ms());
        }
    }
}

/// The ids of the members that still have an origin, which may include this member.
fn unconfirmed_members(context: &Context, members: &[Member]) -> BTreeSet<u64> {
    let has_origin = |id: &u64| context.peers.get(*id).is_some_and(|peer| peer.origin() != 0);
    let mut unconfirmed: BTreeSet<_> =
        members.iter().map(|member| member.id).filter(has_origin).collect();
    if context.replica.status.state().origin != 0 {
        unconfirmed.insert(context.identity.member_id);
    }
    unconfirmed
}

/// Runs one comparison, and passes the votes to the replica. Returns the ids of the members that
/// have the same data as this member, or none if the comparison has failed.
async fn compare(worker: &Arc<Worker>, member_count: usize) -> Vec<u64> {
    let context = &worker.context;
    let votes = match collect_votes(worker).await {
        Ok(votes) => votes,
        Err(status) => {
            tracing::warn!(error = status.message(), "cannot compare the data of the members");
            return Vec::new();
        }
    };
    let own_sum = votes.get(&context.identity.member_id).map(|vote| vote.sum);
    let agreeing = votes.iter().filter(|(_, vote)| Some(vote.sum) == own_sum);
    let equal = agreeing.map(|(id, _)| *id).collect();
    if is_confirmed(&votes, member_count) {
        confirm(context, &votes).await;
    }
    tracing::info!(
        members = votes.len(),
        "this member has compared its data with the other members'"
    );
    // This fails only while the member is stopping.
    let _stopping = context.replica.inbox.put(Input::Hashes(votes));
    equal
}

/// Tells the unconfirmed members that their data is confirmed. A member that misses this message is
/// told after the next comparison.
async fn confirm(context: &Context, votes: &BTreeMap<u64, Vote>) {
    context.replica.status.update(|state| state.origin = 0);
    for (id, vote) in votes.iter().filter(|(_, vote)| vote.origin != 0) {
        let Some(mut client) = context.peers.client(*id) else { continue };
        // A request with `confirmed_origin` only carries the confirmation: no hash is computed.
        let request = HashRequest { revision: 0, confirmed_origin: vote.origin };
        drop(call_with_timeout(context.request_timeout(), client.hash(request)).await);
    }
}

/// The vote that a member's hashes stand for. Its `sum` combines the hash of users and roles with
/// the hash of the keys.
fn vote_of(response: HashResponse) -> Vote {
    let sum = u64::from(response.auth_hash) << 32 | u64::from(response.hash);
    Vote { sum, origin: response.origin }
}

/// A member that was asked for its hash, and has not sent it.
struct SilentMember {
    name: String,
    /// The error of the call, or `None` if the call has not ended.
    error: Option<String>,
}

/// Returns the vote of this member, and of each other member that responds in time and has applied
/// the same compactions and changes of users.
///
/// All members start hashing at the same time. Hashing a large store may take longer than the
/// interval between two compactions, so a later start could find the revision compacted.
async fn collect_votes(worker: &Arc<Worker>) -> Result<BTreeMap<u64, Vote>, Status> {
    let context = &worker.context;
    let began = Instant::now();
    let revision = context.replica.status.visible_revision();
    let mut calls = JoinSet::new();
    let mut silent = BTreeMap::new();
    for member in context.replica.status.members().iter() {
        // There is no client for this member itself.
        let Some(mut client) = context.peers.client(member.id) else { continue };
        let id = member.id;
        let request = HashRequest { revision, confirmed_origin: 0 };
        calls.spawn(async move { (id, client.hash(request).await) });
        silent.insert(id, SilentMember { name: member.name.clone(), error: None });
    }
    let own = hash_at(context, revision).await?;
    // A deadline is needed, because a member whose disk hangs keeps its connection alive but never
    // responds.
    let until = Instant::now() + HASH_WAIT_BASE + HASH_WAIT_FACTOR * began.elapsed();
    let mut votes = BTreeMap::from([(context.identity.member_id, vote_of(own))]);
    // The loop ends at the deadline, after the last response, or if a task has failed.
    while let Ok(Some(joined)) = timeout_at(until, calls.join_next()).await {
        let Ok((id, response)) = joined else { break };
        match response.map(Response::into_inner) {
            Ok(theirs) => {
                silent.remove(&id);
                if (theirs.compacted, theirs.auth_changes) == (own.compacted, own.auth_changes) {
                    votes.insert(id, vote_of(theirs));
                }
            }
            Err(status) => {
                let error = with_cause(status).message().to_owned();
                silent.entry(id).and_modify(|member| member.error = Some(error));
            }
        }
    }
    for SilentMember { name: member, error } in silent.into_values() {
        let error = error.as_deref().unwrap_or("timeout");
        tracing::warn!(member, error, "another member has sent no hash, and is compared later");
    }
    Ok(votes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const MINUTE: i64 = 60_000;

    /// This member has the id 1, and there are two others.
    fn schedule() -> Schedule {
        let mut schedule = Schedule::new(Duration::from_secs(24 * 3600));
        schedule.set_members([2, 3].into_iter(), 0);
        schedule
    }

    #[test]
    fn all_members_are_compared_each_day() {
        let mut schedule = schedule();
        assert!(!schedule.is_due(HOUR - 1, |_| true) && schedule.is_due(HOUR, |_| true));
        schedule.record_comparison(&[1, 2, 3], HOUR, HOUR);
        assert!(!schedule.is_due(25 * HOUR - 1, |_| true) && schedule.is_due(25 * HOUR, |_| true));
        schedule.set_members([3, 4].into_iter(), 2 * HOUR);
        assert!(schedule.is_due(3 * HOUR, |id| id == 4), "a new member does not wait for a day");
    }

    #[test]
    fn a_member_that_was_missed_is_compared_soon() {
        let mut schedule = schedule();
        schedule.record_comparison(&[1, 2], HOUR, HOUR);
        let next = HOUR + MINUTE;
        assert!(!schedule.is_due(next - 1, |_| true) && schedule.is_due(next, |_| true));
        assert!(!schedule.is_due(20 * HOUR, |id| id == 2), "the missed one is down");
        assert!(schedule.is_due(20 * HOUR, |id| id == 3), "it is back");
    }

    #[test]
    fn a_snapshot_is_compared_at_once_and_only_once() {
        let mut schedule = schedule();
        for is_due in [true, false] {
            schedule.set_unconfirmed(BTreeSet::from([2]), 5 * MINUTE);
            assert_eq!(schedule.is_due(5 * MINUTE, |_| true), is_due);
            schedule.record_comparison(&[1, 2, 3], MINUTE, MINUTE);
        }
    }

    #[test]
    fn comparisons_of_large_stores_take_a_tenth_of_the_time() {
        let mut schedule = schedule();
        schedule.record_comparison(&[], HOUR, 2 * HOUR);
        assert!(!schedule.is_due(11 * HOUR - 1, |_| true) && schedule.is_due(11 * HOUR, |_| true));
    }
}
