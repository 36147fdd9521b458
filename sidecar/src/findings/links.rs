//! Findings about members that this one cannot reach.

use metastore_messages::admin::ClusterMember;
use metastore_messages::words::milliseconds;

use super::{Facts, Finding, Kind};
use crate::health::response::{connection_failure, is_unreachable, name};

const MEMBER_DOWN: &str = "Start the member, or repair the network to its peer port.";
const POD_DOWN: &str = "During a rollout or a drain this ends by itself. Otherwise check why the \
    pod is down: kubectl describe pod POD.";
const KEEP_OTHERS: &str = "Stop no other member meanwhile.";

/// The voters, as this member sees them.
pub(super) struct Quorum {
    voters: usize,
    /// The names of those that it has no contact with.
    pub unreachable: Vec<String>,
}

impl Quorum {
    pub(super) fn of(members: &[ClusterMember]) -> Self {
        let voters = members.iter().filter(|member| !member.is_learner);
        let unreachable = voters.clone().filter(|voter| is_unreachable(voter)).map(name).collect();
        Self { voters: voters.count(), unreachable }
    }

    /// How many more voters may fail; `None`: the reachable ones are no majority.
    pub(super) fn spare(&self) -> Option<usize> {
        (self.voters.saturating_sub(1) / 2).checked_sub(self.unreachable.len())
    }

    /// Such as `2 of 3 members`.
    pub(super) fn in_words(&self) -> String {
        format!("{} of {} members", self.voters - self.unreachable.len(), self.voters)
    }
}

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let voters = facts.members().iter().filter(|member| !member.is_learner);
    voters.filter_map(|voter| unreachable(facts, voter)).collect()
}

fn unreachable(facts: &Facts<'_>, voter: &ClusterMember) -> Option<Finding> {
    if !is_unreachable(voter) {
        return None;
    }
    let quorum = Quorum::of(facts.members());
    let cause = connection_failure(voter).map_or_else(
        || format!("it has been silent for {}", milliseconds(voter.contact_age_ms.unwrap_or(0))),
        |failure| format!("there is no connection to it ({failure})"),
    );
    let remedy = if facts.tunable.is_in_pod { POD_DOWN } else { MEMBER_DOWN };
    let (evidence, advice) = match quorum.spare() {
        None => (cause, remedy.to_owned()),
        Some(0) => (
            format!("{cause}; the next failure stops the cluster"),
            format!("{remedy} {KEEP_OTHERS}"),
        ),
        Some(spare) => (format!("{cause}; {spare} more may fail"), remedy.to_owned()),
    };
    let finding = Finding::new(Kind::MemberUnreachable, &quorum.in_words(), evidence, &advice);
    Some(finding.about(&name(voter)))
}
