//! Groups broken or slow links (connections between two members) by the member that they have in
//! common, so that one faulty member causes one finding.

use std::collections::BTreeSet;

use metastore_messages::admin::{ClusterMember, Link};

use super::Facts;
use crate::health::response::name;

/// A link, with the names of its ends.
pub(super) struct Pair<'a> {
    pub from: String,
    pub to: String,
    pub link: &'a Link,
}

impl<'a> Pair<'a> {
    /// `None` if the link leads to a member that this one does not know.
    pub(super) fn new(facts: &Facts<'_>, from: &ClusterMember, link: &'a Link) -> Option<Self> {
        Some(Self { from: name(from), to: name(facts.member(link.to)?), link })
    }

    fn has(&self, member: &str) -> bool {
        self.from == member || self.to == member
    }
}

/// Links that all begin or end at `member`.
pub(super) struct Group<'a> {
    pub member: String,
    pub pairs: Vec<Pair<'a>>,
}

impl Group<'_> {
    /// The names of the other ends.
    pub(super) fn others(&self) -> String {
        let ends = self.pairs.iter().flat_map(|pair| [pair.from.as_str(), pair.to.as_str()]);
        let others: BTreeSet<_> = ends.filter(|end| *end != self.member).collect();
        Vec::from_iter(others).join(", ")
    }
}

/// Repeatedly picks the member with the most remaining links, and makes a group of those links. In
/// a tie, it prefers a member that receives no log entries, then a member that is not the leader,
/// and then the member at which a link ends.
pub(super) fn by_member<'a>(facts: &Facts<'_>, mut pairs: Vec<Pair<'a>>) -> Vec<Group<'a>> {
    let suspicion = |end: &str| {
        let member = facts.members().iter().find(|member| name(member) == end)?;
        Some((member.stalled_ms > 0, !facts.may_lead(member)))
    };
    let mut groups = Vec::new();
    loop {
        let callers = pairs.iter().map(|pair| &pair.from);
        // The targets come last, because `max_by_key` returns the last of equal elements.
        let ends = callers.chain(pairs.iter().map(|pair| &pair.to));
        let links_of = |end: &str| pairs.iter().filter(|pair| pair.has(end)).count();
        let suspect = ends.max_by_key(|end| (links_of(end), suspicion(end)));
        let Some(member) = suspect.cloned() else { return groups };
        let of_member = pairs.extract_if(.., |pair| pair.has(&member)).collect();
        groups.push(Group { member, pairs: of_member });
    }
}
