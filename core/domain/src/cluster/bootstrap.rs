//! Bootstrap of a cluster of several members: when a member without data may create it, and with
//! which others.
//!
//! Each data directory has an *incarnation*: a random number, drawn once. A *list* names the
//! incarnation of every listed member.
//!
//! | state | condition | next |
//! |---|---|---|
//! | new | a listed member has data | join its cluster |
//! | new | another one has agreed to a list with this incarnation | agree to the same list |
//! | new | every listed member answers, is new, has an incarnation of its own, and the same environment | agree to the list of their incarnations |
//! | agreed | every incarnation of the list has agreed to it, or one of them has data already | begin with that list |
//!
//! **Two clusters cannot begin.** (a) An incarnation agrees to one list in its life. (b) A member
//! has data only after all incarnations of its list have agreed. (c) Two lists of equal
//! environments name the same addresses, and by (a) and (b) they have no incarnation in common: so
//! every address would have had two incarnations. While one incarnation that has agreed answers at
//! its address, no other list can be completed. Late, lost and repeated responses do no harm: each
//! rule rests on facts that are durable before they are reported, and never change.

use std::collections::BTreeMap;

use super::membership::VOTERS_MAX;

/// The state that a member reports to the other members. It reports only what is durable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Candidate {
    pub environment: String,
    pub name: String,
    pub incarnation: u64,
    /// The list that it has agreed to: incarnations in the order of the members' names. Empty: none
    /// yet.
    pub agreed: Vec<u64>,
    /// 0: it has no data.
    pub cluster_id: u64,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapStep {
    /// Remember this list for ever, and tell the others.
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

/// The next step of the member at index `index`. `members` has every listed member, including this
/// member, sorted by name and with its newest response.
pub fn next(index: usize, members: &[(String, Option<Candidate>)]) -> BootstrapStep {
    let Some((_, Some(me))) = members.get(index) else {
        return BootstrapStep::Wait(Reason::Silent("this member".to_owned()));
    };
    let responses = || members.iter().filter_map(|(_, candidate)| candidate.as_ref());
    let has_same_environment = |other: &Candidate| other.environment == me.environment;

    let mut begun = responses().filter(|it| it.cluster_id != 0).peekable();
    if begun.peek().is_some() {
        let is_mine = !me.agreed.is_empty()
            && begun.any(|it| it.agreed == me.agreed && has_same_environment(it));
        return if is_mine { BootstrapStep::Begin(me.agreed.clone()) } else { BootstrapStep::Join };
    }

    // A member that answers at two listed URLs must not count as two members.
    let mut seen: BTreeMap<u64, &String> = BTreeMap::new();
    for (name, candidate) in members {
        let Some(candidate) = candidate else { continue };
        if let Some(first) = seen.insert(candidate.incarnation, name) {
            return BootstrapStep::Wait(Reason::Same(first.clone(), name.clone()));
        }
    }

    let lists = || responses().map(|it| &it.agreed).filter(|list| !list.is_empty());
    // Agree even if the settings differ now: they were equal when the list was made.
    if me.agreed.is_empty()
        && let Some(list) = lists().find(|list| list.contains(&me.incarnation))
    {
        return BootstrapStep::Agree(list.clone());
    }
    if let Some(other) = responses().find(|it| !has_same_environment(it)) {
        return BootstrapStep::Wait(Reason::Differs(other.name.clone()));
    }

    // A member that is silent may have data.
    let all_respond = members.iter().all(|(_, candidate)| candidate.is_some());
    if me.agreed.is_empty() && all_respond && lists().next().is_some() {
        return BootstrapStep::Wait(Reason::Lost(me.name.clone()));
    }
    let names_where = |test: &dyn Fn(&Option<Candidate>) -> bool| {
        let matching = members.iter().filter(|(_, candidate)| test(candidate));
        matching.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let silent = names_where(&Option::is_none);
    if !silent.is_empty() {
        return BootstrapStep::Wait(Reason::Silent(silent));
    }

    if me.agreed.is_empty() && members.len() > VOTERS_MAX {
        return BootstrapStep::Wait(Reason::TooMany(members.len()));
    }
    if me.agreed.is_empty() {
        return BootstrapStep::Agree(responses().map(|it| it.incarnation).collect());
    }

    let lost =
        responses().zip(&me.agreed).find(|(it, incarnation)| it.incarnation != **incarnation);
    if let Some((lost, _)) = lost {
        return BootstrapStep::Wait(Reason::Lost(lost.name.clone()));
    }
    let unconfirmed =
        names_where(&|response| response.as_ref().is_some_and(|it| it.agreed != me.agreed));
    if unconfirmed.is_empty() {
        return BootstrapStep::Begin(me.agreed.clone());
    }
    BootstrapStep::Wait(Reason::Unconfirmed(unconfirmed))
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
