//! Logs what happens to the cluster: each new leader, a lost leader, and each change of members.
//! `api/peer/link_log.rs` logs the connections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use metastore_domain::cluster::member::Member;

use crate::api::Context;
use crate::api::admin::wrong_peer_url;
use crate::raft::LeaderInTerm;
use crate::replica::MemberStatus;

/// The loss of a leader is logged only after this time, because a leadership transfer also leaves a
/// member without a leader for a moment.
const LEADERLESS_MIN: Duration = Duration::from_secs(1);

/// The state of the cluster that was last logged.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    /// `None` until the first call of [`Self::log_changes`].
    members: Option<Arc<Vec<Member>>>,
    leader_tracker: LeaderTracker,
}

impl EventLog {
    /// Logs what has changed since the previous call. The consensus loop calls this after each
    /// iteration, but not during the replay, so that a start does not log old changes again.
    pub(super) fn log_changes(&mut self, context: &Context) {
        self.log_member_changes(context);
        self.log_leader_change(&context.replica.status);
    }

    fn log_member_changes(&mut self, context: &Context) {
        let members = context.replica.status.members();
        match &self.members {
            Some(known) if Arc::ptr_eq(known, &members) => {}
            Some(known) => changes(known, &members).into_iter().for_each(log_change),
            None => {
                // The first call only warns about a wrong peer URL. A member of a larger cluster
                // needs no warning, because it corrects its URL itself (`cluster/publishing.rs`).
                if members.len() <= 1
                    && let Some(warning) = wrong_peer_url(context)
                {
                    tracing::warn!("{warning}");
                }
            }
        }
        self.members = Some(members);
    }

    fn log_leader_change(&mut self, status: &MemberStatus) {
        let term = status.term();
        match self.leader_tracker.record_leader(status.leader(), term, Instant::now) {
            Some(LeaderEvent::Elected(id)) => {
                let name = status.name_of(id);
                let member = format!("{id:x}");
                tracing::info!(name, member, term, "the cluster has a new leader");
            }
            Some(LeaderEvent::Lost(id)) => {
                let name = status.name_of(id);
                let member = format!("{id:x}");
                tracing::warn!(name, member, "the leader is lost, and no new one is elected yet");
            }
            None => {}
        }
    }
}

/// A change to log, with the id of the new or lost leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderEvent {
    Elected(u64),
    Lost(u64),
}

#[derive(Debug, Default)]
struct LeaderTracker {
    /// The leader and the term that were last logged. `None` if no leader was logged yet, or if its
    /// loss was logged.
    logged: Option<LeaderInTerm>,
    leaderless_since: Option<Instant>,
}

impl LeaderTracker {
    /// Records the current leader, which is 0 if there is none, and returns the event to log. `now`
    /// is called only while there is no leader.
    fn record_leader(
        &mut self,
        leader: u64,
        term: u64,
        now: impl Fn() -> Instant,
    ) -> Option<LeaderEvent> {
        if leader != 0 {
            self.leaderless_since = None;
            let elected = Some(LeaderInTerm { leader, term });
            let is_new = self.logged != elected;
            self.logged = elected;
            return is_new.then_some(LeaderEvent::Elected(leader));
        }
        let now = now();
        let since = *self.leaderless_since.get_or_insert(now);
        if now.duration_since(since) < LEADERLESS_MIN {
            return None;
        }
        self.logged.take().map(|last| LeaderEvent::Lost(last.leader))
    }
}

/// Compares two member lists, and returns a log message and the affected member for each change.
fn changes<'a>(old: &'a [Member], new: &'a [Member]) -> Vec<(&'static str, &'a Member)> {
    let mut found = Vec::new();
    for member in new {
        let Some(was) = old.iter().find(|it| it.id == member.id) else {
            let added = if member.is_learner { "a learner was added" } else { "a voter was added" };
            found.push((added, member));
            continue;
        };
        if !was.has_started() && member.has_started() {
            found.push(("a new member has started", member));
        }
        if was.is_learner && !member.is_learner {
            found.push(("a learner was promoted to voter", member));
        }
        if was.peer_urls != member.peer_urls {
            found.push(("the peer URLs of a member were changed", member));
        }
    }
    let removed = old.iter().filter(|was| new.iter().all(|it| it.id != was.id));
    found.extend(removed.map(|member| ("a member was removed", member)));
    found
}

/// Logs one change. The member's name is empty until the member has started.
fn log_change((message, member): (&str, &Member)) {
    let name = member.name.as_str();
    let urls = member.peer_urls.join(",");
    tracing::info!(name, member = format!("{:x}", member.id), urls, "{message}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_leader_is_reported_once_and_a_loss_only_if_it_lasts() {
        use LeaderEvent::{Elected, Lost};
        let start = Instant::now();
        let mut leader_tracker = LeaderTracker::default();
        for (at_ms, leader, term, expected) in [
            (0, 0, 1, None),
            (5000, 0, 1, None),
            (5001, 7, 2, Some(Elected(7))),
            (5002, 7, 2, None),
            (5003, 0, 3, None),
            (5004, 8, 3, Some(Elected(8))),
            (5005, 8, 4, Some(Elected(8))),
            (7000, 0, 4, None),
            (8000, 0, 4, Some(Lost(8))),
            (9000, 0, 4, None),
            (9001, 8, 4, Some(Elected(8))),
        ] {
            let now = || start + Duration::from_millis(at_ms);
            assert_eq!(leader_tracker.record_leader(leader, term, now), expected, "at {at_ms} ms");
        }
    }

    #[test]
    fn each_change_of_a_member_has_one_message() {
        let added = Member { id: 2, is_learner: true, ..Member::default() };
        let bound = Member { incarnation: 9, ..added.clone() };
        let started = Member { name: "b".to_owned(), ..bound.clone() };
        let promoted = Member { is_learner: false, ..started.clone() };
        let moved = Member { peer_urls: vec!["http://b:1".to_owned()], ..promoted.clone() };
        let mut old = Vec::new();
        for (new, expected) in [
            (Some(added), Some("a learner was added")),
            (Some(bound), None),
            (Some(started), Some("a new member has started")),
            (Some(promoted), Some("a learner was promoted to voter")),
            (Some(moved), Some("the peer URLs of a member were changed")),
            (None, Some("a member was removed")),
        ] {
            let new = Vec::from_iter(new);
            let messages: Vec<_> = changes(&old, &new).into_iter().map(|(text, _)| text).collect();
            assert_eq!(messages, Vec::from_iter(expected));
            old = new;
        }
    }
}
