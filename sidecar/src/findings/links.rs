//! Findings about members that take no part in the cluster, and about broken links. A link is the
//! connection that one member opens to another. A member is *stalled* if it responds but receives
//! no log entries.

use metastore_messages::admin::{ClusterMember, Link};
use metastore_messages::words::milliseconds;

use super::facts::Reporting;
use super::pairs::{self, Pair};
use super::{Facts, Finding, Kind};
use crate::health::response::{
    connection_failure, is_unreachable, name, unreachable_voters, voters,
};

/// A broken link or a stalled member is reported only after this time, because both occur briefly
/// at each restart and each election.
const LASTING_MS: u64 = 10_000;
/// A stall is blamed on the leader's link only if that link has been down for this long. A wrong
/// MTU also breaks the link, but the leader then reconnects sooner, and the advice is about the
/// MTU.
const RECONNECT_MS: u64 = 2000;
/// A report shows that its member reaches a voter only if it is younger than this. The limit is
/// well below [`LASTING_MS`], so that the report was made after this member's link broke.
const WITNESS_AGE_MAX_MS: u64 = LASTING_MS / 2;

const MEMBER_DOWN: &str = "Start the member if it is down. If it runs, check whether it hangs, and the \
    network to its peer port, including the MTU.";
const POD_DOWN: &str = "During a rollout or a drain this ends by itself. Otherwise check why the \
    pod is down: kubectl describe pod POD. If it runs, check the network to it, including the MTU.";
const LINK_DOWN: &str = "Check the peer port between these members: firewalls and network \
    policies, DNS, both certificates, and the MTU if connections open and then time out.";
const STALLED: &str = "Small packets arrive and large ones do not, so check the MTU between it \
    and the leader, and any proxy on the way.";
const TOO_SLOW: &str = "It does not keep up with the leader: check its disk and its CPU.";
const NEEDS_SNAPSHOT: &str = "Wait for the snapshot. The member's log shows its progress.";
const UNREADY: &str = "Its clients must use other members. Its own page has the details.";
const KEEP_OTHERS: &str = "Stop no other member meanwhile.";

/// The voters, as this member sees them.
pub(super) struct Quorum {
    voters: usize,
    /// The names of the voters with which this member has no contact.
    pub unreachable: Vec<String>,
    /// The number of voters that are unreachable, or receive no entries.
    absent: usize,
}

/// Why a voter takes no part in the cluster, and what to do.
struct Absence {
    cause: String,
    remedy: &'static str,
}

impl Quorum {
    pub(super) fn of(members: &[ClusterMember]) -> Self {
        let is_absent = |voter: &&ClusterMember| is_unreachable(voter) || is_stalled(voter);
        Self {
            unreachable: unreachable_voters(members),
            absent: voters(members).filter(is_absent).count(),
            voters: voters(members).count(),
        }
    }

    /// How many more voters may fail; `None` if the remaining voters are already no majority.
    pub(super) fn spare(&self) -> Option<usize> {
        let largest_minority = self.voters.saturating_sub(1) / 2;
        largest_minority.checked_sub(self.absent)
    }

    /// Such as `2 of 3 members`.
    pub(super) fn in_words(&self) -> String {
        format!("{} of {} members", self.voters - self.absent, self.voters)
    }

    /// Builds a finding about an absent voter, and adds how many more failures the cluster
    /// survives.
    fn finding(&self, kind: Kind, Absence { cause, remedy }: Absence) -> Finding {
        let (evidence, advice) = match self.spare() {
            None => (cause, remedy.to_owned()),
            Some(0) => (
                format!("{cause}; the next failure stops the cluster"),
                format!("{remedy} {KEEP_OTHERS}"),
            ),
            Some(spare) => (format!("{cause}; {spare} more may fail"), remedy.to_owned()),
        };
        Finding::new(kind, &self.in_words(), evidence, &advice)
    }
}

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let quorum = Quorum::of(facts.members());
    let reporting = facts.reporting();
    let mut found = Vec::new();
    for voter in voters(facts.members()) {
        if let Some(absence) = explain_stall(facts, &reporting, voter) {
            found.push(quorum.finding(Kind::MemberStalled, absence).about(&name(voter)));
        }
        if let Some(absence) = explain_unreachable(facts, &reporting, voter) {
            found.push(quorum.finding(Kind::MemberUnreachable, absence).about(&name(voter)));
        }
    }
    found.extend(reporting.iter().filter_map(|member| unready_finding(facts, member)));
    found.extend(broken_link_findings(facts, &reporting));
    found
}

pub(super) fn is_stalled(member: &ClusterMember) -> bool {
    member.stalled_ms >= LASTING_MS
}

fn is_broken(link: &Link) -> bool {
    !link.failure.is_empty() && link.unchanged_ms >= LASTING_MS
}

/// The links that lead to a member, each with the member that opens it.
fn links_to<'r>(
    reporting: &'r [Reporting<'_>],
    to: &ClusterMember,
) -> impl Iterator<Item = (&'r ClusterMember, &'r Link)> {
    let id = to.id;
    let link = move |from: &'r Reporting<'_>| {
        Some((from.listed, from.report.links.iter().find(|link| link.to == id)?))
    };
    reporting.iter().filter_map(link)
}

/// Returns the cause and the likely remedy if `voter` is stalled.
fn explain_stall(
    facts: &Facts<'_>,
    reporting: &[Reporting<'_>],
    voter: &ClusterMember,
) -> Option<Absence> {
    if !is_stalled(voter) {
        return None;
    }
    let time = milliseconds(voter.stalled_ms);
    let cause = format!("it responds, but has received no entries for {time}, and cannot serve");
    let self_report = reporting.iter().find(|member| member.listed.id == voter.id);
    let is_too_slow = self_report.is_some_and(|it| it.report.disk_hangs || it.is_slow());
    // A member waits either for a connection or for a snapshot.
    let needs_snapshot = !voter.waits_for.is_empty() && connection_failure(voter).is_none();
    let is_cut_from_leader = |(from, link): (&ClusterMember, &Link)| {
        facts.may_lead(from) && !link.failure.is_empty() && link.unchanged_ms >= RECONNECT_MS
    };
    let remedy = if is_too_slow {
        TOO_SLOW
    } else if needs_snapshot {
        NEEDS_SNAPSHOT
    } else if links_to(reporting, voter).any(is_cut_from_leader) {
        LINK_DOWN
    } else {
        STALLED
    };
    Some(Absence { cause, remedy })
}

/// Returns the cause and the likely remedy if this member has no contact with `voter`.
fn explain_unreachable(
    facts: &Facts<'_>,
    reporting: &[Reporting<'_>],
    voter: &ClusterMember,
) -> Option<Absence> {
    if !is_unreachable(voter) {
        return None;
    }
    let cause = match connection_failure(voter) {
        Some(failure) => format!("there is no connection to it ({failure})"),
        None => {
            format!("it has been silent for {}", milliseconds(voter.contact_age_ms.unwrap_or(0)))
        }
    };
    // If another member still reaches the voter, the link is at fault and not the voter. That is
    // trusted only after this member's link has been broken for a while, because right after a
    // crash the others' last reports still show working links.
    let links = || links_to(reporting, voter);
    let has_lasted = links().any(|(from, link)| facts.is_own(from) && is_broken(link));
    let is_recent = |from: &ClusterMember| from.facts_age_ms < WITNESS_AGE_MAX_MS;
    if has_lasted
        && let Some((witness, _)) = links().find(|(from, link)| link.works && is_recent(from))
    {
        let cause = format!("{cause}, although {} reaches it", name(witness));
        return Some(Absence { cause, remedy: LINK_DOWN });
    }
    let remedy = if facts.tunable.is_in_pod { POD_DOWN } else { MEMBER_DOWN };
    Some(Absence { cause, remedy })
}

/// Reports another member that says that it serves no clients. For this sidecar's own member, the
/// probes report that.
fn unready_finding(facts: &Facts<'_>, other: &Reporting<'_>) -> Option<Finding> {
    let Reporting { listed: member, name, report } = other;
    let is_explained = facts.is_own(member) || is_unreachable(member) || is_stalled(member);
    if report.unready.is_empty() || is_explained {
        return None;
    }
    let evidence = format!("it does not serve clients: {}", report.unready);
    Some(Finding::new(Kind::NotReady, "A member is not ready", evidence, UNREADY).about(name))
}

/// Reports the broken links that other members open, if this member has a steady link to both ends.
fn broken_link_findings(facts: &Facts<'_>, reporting: &[Reporting<'_>]) -> Vec<Finding> {
    let Some(own) = reporting.iter().find(|member| facts.is_own(member.listed)) else {
        return Vec::new();
    };
    // The link must have been up for a while, because just after a member restarts, the others'
    // last reports do not show their new links to it yet.
    let is_steady = |id: u64| {
        let is_up = |link: &Link| link.failure.is_empty() && link.unchanged_ms >= LASTING_MS;
        own.listed.id == id || own.report.links.iter().any(|link| link.to == id && is_up(link))
    };
    let mut pairs = Vec::new();
    for from in reporting.iter().filter(|it| !facts.is_own(it.listed) && is_steady(it.listed.id)) {
        let links = from.report.links.iter().filter(|link| is_broken(link) && is_steady(link.to));
        pairs.extend(links.filter_map(|link| Pair::new(facts, from.listed, link)));
    }
    pairs::by_member(facts, pairs).into_iter().filter_map(|it| group_finding(&it)).collect()
}

/// Builds one finding for the broken links of one member, with the first link as its example.
fn group_finding(group: &pairs::Group<'_>) -> Option<Finding> {
    let Pair { from, to, link } = group.pairs.first()?;
    let evidence = format!(
        "its connections with {} are broken: {from} has not reached {to} for {} ({})",
        group.others(),
        milliseconds(link.unchanged_ms),
        link.failure
    );
    let advice = format!("{LINK_DOWN} Stop a member only if status --may-stop allows it.");
    Some(Finding::new(Kind::LinkBroken, "Broken link", evidence, &advice).about(&group.member))
}
