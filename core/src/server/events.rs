//! Logs what happens to the cluster: each new leader, a lost leader, and each change of members.
//! `api/peer/link.rs` logs the connections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use metastore_domain::cluster::member::Member;

use crate::api::Context;
use crate::api::admin::wrong_peer_url;
use crate::replica::MemberStatus;

/// A leadership transfer leaves a member without a leader for a moment, which is not logged.
const LEADERLESS_MIN: Duration = Duration::from_secs(1);

/// What the log has reported so far.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    /// `None` until the first call of [`Self::follow`].
    members: Option<Arc<Vec<Member>>>,
    leadership: Leadership,
}

impl EventLog {
    /// To be called after each iteration, once the log is replayed: a start does not repeat old
    /// changes.
    pub(super) fn follow(&mut self, context: &Context) {
        self.follow_members(context);
        self.follow_leader(&context.replica.status);
    }

    fn follow_members(&mut self, context: &Context) {
        let members = context.replica.status.members();
        match &self.members {
            Some(known) if Arc::ptr_eq(known, &members) => {}
            Some(known) => changes(known, &members).into_iter().for_each(log_change),
            // With other members, this one corrects its URL itself (`cluster/publishing.rs`).
            None if members.len() > 1 => {}
            None => {
                if let Some(warning) = wrong_peer_url(context) {
                    tracing::warn!("{warning}");
                }
            }
        }
        self.members = Some(members);
    }

    fn follow_leader(&mut self, status: &MemberStatus) {
        let term = status.term();
        match self.leadership.follow(status.leader(), term, Instant::now) {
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

/// Holds the id of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderEvent {
    Elected(u64),
    Lost(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Elected {
    leader: u64,
    term: u64,
}

#[derive(Debug, Default)]
struct Leadership {
    /// The leader and the term of the last line; `None` if that line reported a loss.
    logged: Option<Elected>,
    leaderless_since: Option<Instant>,
}

impl Leadership {
    /// `leader` is 0 if there is none. Reads the clock only then.
    fn follow(&mut self, leader: u64, term: u64, now: impl Fn() -> Instant) -> Option<LeaderEvent> {
        if leader != 0 {
            self.leaderless_since = None;
            let elected = Some(Elected { leader, term });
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

/// The message of each change between two lists, with its member.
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

/// The name is empty until the member has started.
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
        let mut leadership = Leadership::default();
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
            assert_eq!(leadership.follow(leader, term, now), expected, "at {at_ms} ms");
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
