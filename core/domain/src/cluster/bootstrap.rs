//! Bootstrap of a cluster of several members: when a member without data may create the cluster,
//! and with which other members.
//!
//! The *listed members* are those in the initial cluster setting. Each data directory has an
//! *incarnation*: a random number that is drawn once. Before the cluster is created, the members
//! agree to a *list*, which contains the incarnation of every listed member. A member's
//! *environment* is its initial cluster setting together with the cluster token.
//!
//! | state | condition | next |
//! |---|---|---|
//! | new | a listed member has data | join its cluster |
//! | new | another member has agreed to a list that contains this member's incarnation | agree to the same list |
//! | new | every listed member answers, is new, has an incarnation of its own, and the same environment | agree to the list of their incarnations |
//! | agreed | every incarnation of the list has agreed to it, or one of them has data already | begin with that list |
//!
//! Two clusters cannot begin, for these reasons:
//!
//! 1. An incarnation agrees to only one list in its life.
//! 2. A member creates data only after all incarnations in its list have agreed to that list.
//! 3. Two lists with equal environments cover the same addresses. By 1 and 2, two completed lists
//!    have no incarnation in common, so the directory at every address would have been replaced.
//!
//! Hence no second list can be completed while any incarnation that has agreed still responds at
//! its address. Late, lost and repeated responses do no harm, because each rule relies on facts
//! that are durable before they are reported, and that never change.

use std::collections::BTreeMap;

use super::membership::VOTERS_MAX;

/// The state that a member reports to the other members. It reports only what is durable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Candidate {
    /// A hash of the member's environment.
    pub environment: String,
    pub name: String,
    pub incarnation: u64,
    /// The list to which the member has agreed, in the order of the members' names. It is empty if
    /// the member has not agreed yet.
    pub agreed: Vec<u64>,
    /// The id of the member's cluster, or 0 if the member has no data.
    pub cluster_id: u64,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapStep {
    /// Store this list durably, and report it to the other members.
    Agree(Vec<u64>),
    /// Create this member's data for the cluster of these incarnations.
    Begin(Vec<u64>),
    /// There is a cluster already.
    Join,
    Wait(Reason),
}

/// What a member waits for. The texts are in the log and on the sidecar's page.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("no response yet from {0}; start them, or correct METASTORE_INITIAL_CLUSTER")]
    Silent(String),
    #[error(
        "{0} has another METASTORE_INITIAL_CLUSTER or METASTORE_INITIAL_CLUSTER_TOKEN; write the same at every \
         member"
    )]
    Differs(String),
    #[error(
        "the URLs of {0} and {1} lead to the same member; write in METASTORE_INITIAL_CLUSTER the URL at which all \
         members reach each one (localhost is another host for each)"
    )]
    Same(String, String),
    #[error(
        "METASTORE_INITIAL_CLUSTER lists {0} members, and at most {VOTERS_MAX} may vote; list fewer members"
    )]
    TooMany(usize),
    #[error("the initial member list is not confirmed yet by {0}")]
    Unconfirmed(String),
    #[error(
        "{0} has lost its data directory during bootstrap; nothing was stored yet: delete the data \
         directories of all members, and start them again"
    )]
    Lost(String),
}

/// The name of a listed member, and its newest response or `None` if it has not responded.
type ListedMember = (String, Option<Candidate>);

/// Returns the next step of the member `members[index]`. `members` contains every listed member,
/// sorted by name.
pub fn next(index: usize, members: &[ListedMember]) -> BootstrapStep {
    let Some((_, Some(me))) = members.get(index) else {
        return BootstrapStep::Wait(Reason::Silent("this member".to_owned()));
    };
    if responses(members).any(has_data) {
        return step_into_existing_cluster(me, members);
    }
    if let Err(reason) = check_distinct(members) {
        return BootstrapStep::Wait(reason);
    }
    let step =
        if me.agreed.is_empty() { try_to_agree(me, members) } else { try_to_begin(me, members) };
    step.unwrap_or_else(BootstrapStep::Wait)
}

/// A member that has agreed to the list with which the cluster began is one of its first members,
/// and creates its own data. Any other member joins.
fn step_into_existing_cluster(me: &Candidate, members: &[ListedMember]) -> BootstrapStep {
    let began_with_own_list = |other: &Candidate| {
        has_data(other) && other.agreed == me.agreed && other.environment == me.environment
    };
    if !me.agreed.is_empty() && responses(members).any(began_with_own_list) {
        BootstrapStep::Begin(me.agreed.clone())
    } else {
        BootstrapStep::Join
    }
}

/// The step of a member that has not agreed to a list, or the reason why it must wait.
fn try_to_agree(me: &Candidate, members: &[ListedMember]) -> Result<BootstrapStep, Reason> {
    // Adopt a list that contains this incarnation, even if the environments differ now: they were
    // equal when the list was made.
    if let Some(other) = responses(members).find(|it| it.agreed.contains(&me.incarnation)) {
        return Ok(BootstrapStep::Agree(other.agreed.clone()));
    }
    check_same_environment(me, members)?;
    // If another member has agreed to a list without this incarnation, this member has lost its
    // directory. That is reported only once all members respond, because a silent member may have
    // data, which this member could join.
    let all_respond = members.iter().all(|(_, response)| response.is_some());
    let has_other_list = responses(members).any(|it| !it.agreed.is_empty());
    if all_respond && has_other_list {
        return Err(Reason::Lost(me.name.clone()));
    }
    check_all_respond(members)?;
    if members.len() > VOTERS_MAX {
        return Err(Reason::TooMany(members.len()));
    }
    Ok(BootstrapStep::Agree(responses(members).map(|it| it.incarnation).collect()))
}

/// The step of a member that has agreed to a list, or the reason why it must wait.
fn try_to_begin(me: &Candidate, members: &[ListedMember]) -> Result<BootstrapStep, Reason> {
    check_same_environment(me, members)?;
    check_all_respond(members)?;
    // The responses and the list are both in the order of the names. A member whose incarnation
    // differs from the list has lost its directory since the list was made.
    for (response, agreed_incarnation) in responses(members).zip(&me.agreed) {
        if response.incarnation != *agreed_incarnation {
            return Err(Reason::Lost(response.name.clone()));
        }
    }
    let unconfirmed =
        names_where(members, |response| response.is_some_and(|it| it.agreed != me.agreed));
    if !unconfirmed.is_empty() {
        return Err(Reason::Unconfirmed(unconfirmed));
    }
    Ok(BootstrapStep::Begin(me.agreed.clone()))
}

/// A member that answers at two listed URLs must not count as two members.
fn check_distinct(members: &[ListedMember]) -> Result<(), Reason> {
    let mut names_by_incarnation: BTreeMap<u64, &String> = BTreeMap::new();
    for (name, response) in members {
        let Some(response) = response else { continue };
        let earlier_name = names_by_incarnation.insert(response.incarnation, name);
        if let Some(earlier_name) = earlier_name {
            return Err(Reason::Same(earlier_name.clone(), name.clone()));
        }
    }
    Ok(())
}

fn check_same_environment(me: &Candidate, members: &[ListedMember]) -> Result<(), Reason> {
    match responses(members).find(|it| it.environment != me.environment) {
        Some(other) => Err(Reason::Differs(other.name.clone())),
        None => Ok(()),
    }
}

fn check_all_respond(members: &[ListedMember]) -> Result<(), Reason> {
    let silent = names_where(members, |response| response.is_none());
    if silent.is_empty() { Ok(()) } else { Err(Reason::Silent(silent)) }
}

fn has_data(response: &Candidate) -> bool {
    response.cluster_id != 0
}

fn responses(members: &[ListedMember]) -> impl Iterator<Item = &Candidate> {
    members.iter().filter_map(|(_, response)| response.as_ref())
}

/// The comma-separated names of the members whose response passes `test`.
fn names_where(members: &[ListedMember], test: impl Fn(Option<&Candidate>) -> bool) -> String {
    let matching = members.iter().filter(|(_, response)| test(response.as_ref()));
    matching.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::Rng;
    use proptest::test_runner::{RngAlgorithm, TestRng};

    use super::*;

    const COUNT: usize = 3;

    /// Members that follow the rules, with disks that may be lost and responses that may be late.
    struct Scenario {
        members: Vec<Candidate>,
        /// What each member has last heard of each other one.
        heard: Vec<Vec<Option<Candidate>>>,
        incarnations: u64,
        clusters: Vec<Vec<u64>>,
    }

    impl Scenario {
        fn new() -> Self {
            let mut scenario = Self {
                members: Vec::new(),
                heard: vec![vec![None; COUNT]; COUNT],
                incarnations: 0,
                clusters: Vec::new(),
            };
            scenario.members = (0..COUNT).map(|index| scenario.blank(index)).collect();
            scenario
        }

        fn blank(&mut self, index: usize) -> Candidate {
            self.incarnations += 1;
            let environment = "same".to_owned();
            let name = index.to_string();
            Candidate { environment, name, incarnation: self.incarnations, ..Candidate::default() }
        }

        fn decide(&mut self, index: usize) -> BootstrapStep {
            let mut heard = self.heard[index].clone();
            heard[index] = Some(self.members[index].clone());
            let named = heard.into_iter().enumerate().map(|(at, it)| (at.to_string(), it));
            next(index, &named.collect::<Vec<_>>())
        }

        fn step(&mut self, index: usize) -> BootstrapStep {
            let step = self.decide(index);
            let member = &mut self.members[index];
            match &step {
                BootstrapStep::Agree(list) => {
                    assert!(member.agreed.is_empty(), "an incarnation agrees once");
                    member.agreed.clone_from(list);
                }
                BootstrapStep::Begin(list) => {
                    member.cluster_id = 1;
                    if !self.clusters.contains(list) {
                        self.clusters.push(list.clone());
                    }
                }
                BootstrapStep::Join | BootstrapStep::Wait(_) => {}
            }
            step
        }
    }

    #[test]
    fn members_that_hear_each_other_begin_one_cluster() {
        let mut scenario = Scenario::new();
        for _ in 0..4 {
            for index in 0..COUNT {
                if scenario.members[index].cluster_id == 0 {
                    scenario.step(index);
                }
                for other in 0..COUNT {
                    scenario.heard[other][index] = Some(scenario.members[index].clone());
                }
            }
        }
        assert!(scenario.members.iter().all(|it| it.cluster_id == 1));
        assert_eq!(scenario.clusters, [[1, 2, 3]]);
    }

    /// Responses are late or lost, and now and then a member loses its directory. No second cluster
    /// begins as long as some member keeps its data or its agreed list.
    #[test]
    fn two_clusters_never_begin() {
        let mut begun = 0;
        let mut rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let mut random = |below| rng.next_u32() as usize % below;
        for round in 1..3000 {
            let mut scenario = Scenario::new();
            let mut is_wiped = false;
            for _ in 0..200 {
                let index = random(COUNT);
                let other = random(COUNT);
                match random(20) {
                    0..10 => scenario.heard[index][other] = Some(scenario.members[other].clone()),
                    10..19 if scenario.members[index].cluster_id == 0 => _ = scenario.step(index),
                    19 if !is_wiped => {
                        is_wiped = true;
                        scenario.members[index] = scenario.blank(index);
                        scenario.heard[index] = vec![None; COUNT];
                    }
                    _ => {}
                }
            }
            assert!(scenario.clusters.len() <= 1, "round {round}: {:?}", scenario.clusters);
            begun += scenario.clusters.len();
        }
        assert!(begun > 1000, "only {begun} have begun");
    }

    #[test]
    fn a_member_says_what_it_waits_for() {
        let candidate = |name: &str, incarnation| Candidate {
            environment: "same".to_owned(),
            name: name.to_owned(),
            incarnation,
            ..Candidate::default()
        };
        let me = || ("a".to_owned(), Some(candidate("a", 1)));
        let wait = |others: [Option<Candidate>; 2]| {
            let [b, c] = others;
            match next(0, &[me(), ("b".to_owned(), b), ("c".to_owned(), c)]) {
                BootstrapStep::Wait(reason) => reason.to_string(),
                other => panic!("{other:?}"),
            }
        };
        assert!(wait([None, None]).starts_with("no response yet from b, c; "));
        let again = wait([Some(candidate("a", 1)), None]);
        assert!(again.starts_with("the URLs of a and b lead to the same member"), "{again}");
        let other = Candidate { environment: "other".to_owned(), ..candidate("b", 2) };
        assert!(wait([Some(other), None]).starts_with("b has another METASTORE_INITIAL_CLUSTER"));
        let corrected =
            Candidate { agreed: vec![1, 2, 3], environment: "old".to_owned(), ..candidate("b", 2) };
        let step = next(0, &[me(), ("b".to_owned(), Some(corrected)), ("c".to_owned(), None)]);
        assert_eq!(
            step,
            BootstrapStep::Agree(vec![1, 2, 3]),
            "the list was corrected after b had agreed"
        );
        let agreed = || Some(Candidate { agreed: vec![9, 2, 3], ..candidate("b", 2) });
        assert!(wait([agreed(), None]).starts_with("no response yet from c; "), "it may have data");
        let lost = wait([agreed(), Some(candidate("c", 3))]);
        assert!(lost.starts_with("a has lost its data directory"));
        let member = Candidate { cluster_id: 7, agreed: vec![9, 2, 3], ..candidate("b", 2) };
        let step = next(0, &[me(), ("b".to_owned(), Some(member)), ("c".to_owned(), None)]);
        assert_eq!(step, BootstrapStep::Join);
    }
}
