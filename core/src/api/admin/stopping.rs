//! Reports whether this member can stop without costing the cluster its quorum. This file gathers
//! the facts about the voters, and `metastore_domain::cluster::stopping` decides.

use std::time::Duration;

use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::stopping::{self, Absence, Availability, FRESH, Outcome, Voter};
use metastore_messages::admin as pb;
use metastore_messages::words::id;

use crate::api::transport::peer::Timed;
use crate::api::transport::peer_facts::ReportedFacts;
use crate::api::worker::context::Context;

/// A voter that lags by more entries than this counts as unavailable, because writes would stall
/// while it catches up.
const LAG_MAX: u64 = 5000;

pub(super) fn check(context: &Context, now_ms: i64) -> pb::StopCheck {
    let leaderless_for = time_without_leader(context, now_ms);
    let stopping::Check { outcome, absent, age } = stopping::check(&stopping::Facts {
        is_voter: is_voter(context),
        election_timeout: context.settings().raft.election_timeout,
        leaderless_for,
        stalled_for: Duration::from_millis(context.measured.stalled_ms(now_ms)),
        progress_age: between(context.measured.progress_seen_ms(), now_ms),
        others: other_voters(context, now_ms),
    });
    let outcome = match outcome {
        Outcome::Spare => pb::StopOutcome::Spare,
        Outcome::NoVoter => pb::StopOutcome::NoVoter,
        Outcome::TooFewVoters => pb::StopOutcome::TooFewVoters,
        Outcome::OutsideQuorum => pb::StopOutcome::OutsideQuorum,
        Outcome::Electing => pb::StopOutcome::Electing,
        Outcome::Needed => pb::StopOutcome::Needed,
    };
    let absent_voter = |(name, absence)| {
        let absence = match absence {
            Absence::Unavailable => pb::Absence::Unavailable,
            Absence::Unreachable => pb::Absence::Unreachable,
            Absence::Stalled => pb::Absence::Stalled,
            Absence::Unlinked => pb::Absence::Unlinked,
        };
        pb::AbsentVoter { name, absence: absence.into() }
    };
    let absent = absent.into_iter().map(absent_voter).collect();
    pb::StopCheck { outcome: outcome.into(), absent, age_ms: age.as_millis() as u64 }
}

/// How long this member has not reached a leader. Zero means that it reaches one now, so any other
/// result is rounded up to 1 ms.
fn time_without_leader(context: &Context, now_ms: i64) -> Duration {
    if context.reaches_leader() {
        return Duration::ZERO;
    }
    between(context.measured.leader_seen_ms(), now_ms).max(Duration::from_millis(1))
}

pub(super) fn is_voter(context: &Context) -> bool {
    context.voter_ids().contains(&context.identity.member_id)
}

pub(super) fn other_voters(context: &Context, now_ms: i64) -> Vec<Voter> {
    let members = context.replica.status.members();
    let others = members.iter().filter(|it| !it.is_learner && it.id != context.identity.member_id);
    others.map(|member| describe_voter(context, member, now_ms)).collect()
}

/// Returns the time between two clock readings, or zero if they are in the wrong order.
pub(super) fn between(earlier_ms: i64, later_ms: i64) -> Duration {
    Duration::from_millis(later_ms.saturating_sub(earlier_ms).max(0).unsigned_abs())
}

/// Collects what this member knows about another voter. A *link* is the connection between two
/// members.
fn describe_voter(context: &Context, member: &Member, now_ms: i64) -> Voter {
    // A member that has never started has only an id.
    let name = if member.name.is_empty() { id(member.id) } else { member.name.clone() };
    // A report is trusted only while it is younger than `FRESH`. A voter without a connection keeps
    // this age, so its state counts as unknown.
    let untrusted_age = FRESH;
    let mut voter = Voter { id: member.id, name, age: untrusted_age, ..Voter::default() };
    let Some(peer) = context.peers.get(member.id).filter(|peer| peer.is_linked()) else {
        return voter;
    };
    let Timed { value: availability, at_ms: availability_at_ms } = peer.availability();
    let progress = context.replica.status.progress();
    let lags = progress.iter().any(|it| it.id == member.id && (it.is_behind || it.lag > LAG_MAX));
    voter.availability = if lags { Availability::Unavailable } else { availability };
    voter.age = between(availability_at_ms, now_ms);
    voter.has_lower_ordinal = context.settings().pod.as_ref().is_some_and(|pod| {
        pod.ordinal_at(&member.peer_urls).is_some_and(|ordinal| ordinal < pod.ordinal)
    });
    let peer_facts = peer.facts.lock();
    voter.is_stalled = peer_facts.is_stalled(now_ms);
    if let Some(reported) = &peer_facts.reported {
        add_reported_facts(&mut voter, reported, context.identity.member_id, now_ms);
    } else {
        // The voter sends its first report after the handshake. Its links are unknown until then.
        voter.availability = Availability::Unavailable;
    }
    voter
}

/// Fills in what a voter has reported about itself and its links to other members.
fn add_reported_facts(voter: &mut Voter, reported: &ReportedFacts, own_id: u64, now_ms: i64) {
    let ReportedFacts { facts, at_ms: reported_at_ms } = reported;
    let links = &facts.links;
    voter.unlinked = links.iter().filter(|link| !link.works).map(|link| link.to).collect();
    // A link is *sound* if it works, and the other member is available, ready, not stalled, and
    // able to reach the voter.
    voter.sound = links.iter().filter(|link| link.is_sound).map(|link| link.to).collect();
    // The age of the links is the age of the report plus that of the oldest response in it. The
    // link to this member is left out, because this member is the one that would stop.
    let remaining_links = links.iter().filter(|link| link.works && link.to != own_id);
    let oldest_response_ms = remaining_links.map(|link| link.response_age_ms).max().unwrap_or(0);
    voter.links_age =
        between(*reported_at_ms, now_ms).saturating_add(Duration::from_millis(oldest_response_ms));
    voter.is_unready = !facts.unready.is_empty();
    let settings = facts.settings.unwrap_or_default();
    voter.election_timeout = Duration::from_millis(settings.election_timeout_ms);
}
