//! Visits every state of sites that take over from each other. Operators begin attempts anywhere
//! and without any check, leaders crash, responses are lost, and a call may arrive at any later
//! time, and more than once.

use std::collections::{BTreeSet, HashSet};

use super::*;
use crate::role::*;

const SITES: usize = 3;
const ATTEMPTS_MAX: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Site {
    standby_of: Option<u64>,
    hand_over: Option<HandOver>,
    attempt: Option<(Asking, Option<Heard>)>,
}

/// The source's standing and its number of hand-overs. Both may be outdated.
type Heard = (Standing, u64);
/// The source, the caller, and the hand-overs of the caller and of the source.
type Call = (usize, u64, u64, u64);

/// A site's id is its index. Sites 1 and 2 begin as standbys of site 0.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    sites: [Site; SITES],
    /// Each call that was ever sent.
    calls: BTreeSet<Call>,
    attempts: u64,
}

type StandingOf = fn(Successor, &Site) -> Standing;

fn standing(successor: Successor, source: &Site) -> Standing {
    successor.standing(source.standby_of, source.hand_over.map(|it| it.successor))
}

impl World {
    fn with(&self, at: usize, change: impl FnOnce(&mut Site)) -> Self {
        let mut next = self.clone();
        change(&mut next.sites[at]);
        next
    }

    fn deliver(&self, (at, cluster_id, hand_overs, source_hand_overs): Call) -> Self {
        let successor = Successor { cluster_id, hand_overs };
        let claim = Claim {
            successor,
            source_hand_overs,
            revision: 1,
            auth_version: AuthVersion { is_enabled: false, revision: 1 },
        };
        self.with(at, |site| {
            let after = HandOver::after_claim(site.hand_over, &claim);
            if site.standby_of.is_none() && after.is_some() {
                site.standby_of = Some(cluster_id);
                site.hand_over = after;
            }
        })
    }

    /// The worlds after the next step of a site's leader. The first is that without an accident.
    fn step(&self, at: usize, is_overdue: bool, rule: StandingOf) -> Vec<Self> {
        let Site { standby_of: Some(source), hand_over, attempt } = self.sites[at] else {
            return Vec::new();
        };
        let own = Successor::of(at as u64, hand_over);
        let source = source as usize;
        let now = Some((
            rule(own, &self.sites[source]),
            HandOver::count_of(self.sites[source].hand_over),
        ));
        let going_on = |asking, heard| self.with(at, |it| it.attempt = Some((asking, heard)));
        let Some((asking, heard)) = attempt else {
            return vec![Self { attempts: self.attempts + 1, ..going_on(Asking::NotYet, now) }];
        };
        let facts = AskingFacts { source: heard.map(|it| it.0), is_stopped: false, is_overdue };
        let mut worlds = match asking.next(&facts) {
            AskingStep::Ask => {
                let call = (source, own.cluster_id, own.hand_overs, heard.unwrap().1);
                let mut sent = going_on(Asking::after(Outcome::Unknown), None);
                sent.calls.insert(call);
                vec![sent.deliver(call), sent, going_on(Asking::after(Outcome::Refused), None)]
            }
            AskingStep::Serve => {
                vec![self.with(at, |it| (it.standby_of, it.attempt) = (None, None))]
            }
            AskingStep::Undo(_) => vec![self.with(at, |it| it.attempt = None)],
            AskingStep::Wait => vec![going_on(asking, now)],
        };
        // Another member leads.
        worlds.push(going_on(Asking::Asked, None));
        worlds
    }

    fn primaries(&self) -> usize {
        self.sites.iter().filter(|it| it.standby_of.is_none()).count()
    }

    /// Whether there is a primary after the command was run at one of the sites.
    fn can_recover(&self, rule: StandingOf) -> bool {
        let run = |at| {
            let steps = std::iter::successors(Some(self.clone()), |world| {
                world.step(at, true, rule).into_iter().next()
            });
            steps.take(8).any(|world| world.primaries() == 1)
        };
        (0..SITES).any(run)
    }
}

fn walk(rule: StandingOf) -> Result<usize, String> {
    let site = |standby_of| Site { standby_of, hand_over: None, attempt: None };
    let sites = [site(None), site(Some(0)), site(Some(0))];
    let first = World { sites, calls: BTreeSet::new(), attempts: 0 };
    let mut seen = HashSet::from([first.clone()]);
    let mut open = vec![first];
    while let Some(world) = open.pop() {
        if world.primaries() > 1 || !world.can_recover(rule) {
            return Err(format!("{} primaries: {world:?}", world.primaries()));
        }
        let steps = (0..SITES).flat_map(|at| [false, true].map(|it| world.step(at, it, rule)));
        let late = world.calls.iter().map(|call| world.deliver(*call));
        let next = steps.flatten().chain(late).filter(|it| it.attempts <= ATTEMPTS_MAX);
        open.extend(next.filter(|it| seen.insert(it.clone())));
    }
    Ok(seen.len())
}

#[test]
fn sites_never_have_two_primaries_and_one_command_restores_a_missing_one() {
    assert!(walk(standing).unwrap() > 500);
}

#[test]
fn the_walk_fails_if_a_hand_over_can_be_used_twice() {
    let failure = walk(|successor, source| {
        let recorded = source
            .hand_over
            .map(|it| Successor { cluster_id: it.successor.cluster_id, ..successor });
        successor.standing(source.standby_of, recorded)
    });
    assert!(failure.unwrap_err().starts_with("2 primaries"));
}
