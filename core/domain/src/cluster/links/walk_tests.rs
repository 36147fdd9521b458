//! Visits every state that three members and their copies can reach through starts and stops.
//!
//! Every start may have other URLs and another list. After each action the processes connect by the
//! rules, and every quorum acknowledges a write. The walk checks that no member follows a leader
//! that lacks such a write, and that members with correct settings have a quorum.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet, VecDeque};
use std::io::{Write, stderr};

use super::{Claim, Entry, FormerUrls, MemberList, Process, Start, View, former_urls};

/// A set of addresses. The bits 0 to 2 are the members' first ones, 3 to 5 their new ones, and 6 to
/// 8 those of the copies.
type Places = u16;
const FIRST: [Places; 3] = [1, 2, 4];
const NEW: [Places; 3] = [8, 16, 32];
const OF_COPIES: [Places; 3] = [64, 128, 256];

fn urls(places: Places) -> Vec<String> {
    (0..9).filter(|bit| places >> bit & 1 == 1).map(|bit: u8| bit.to_string()).collect()
}

fn places(urls: &[String]) -> Places {
    urls.iter().fold(0, |places, url| places | 1 << url.parse::<u8>().unwrap())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rules {
    Current,
    /// As release 5a593b7: a member dials the URLs that a caller claims.
    TrustClaims,
    /// As release 5a593b7: a directory that is back at its URL keeps its former URLs.
    KeepFormerUrls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Settings {
    advertised: Places,
    listens: Places,
    list: Option<[Places; 3]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Directory {
    member: usize,
    /// It is an original, or a copy that the leader has admitted.
    is_of_cluster: bool,
    /// It has every write that the original cluster has acknowledged.
    is_complete: bool,
    list: [Places; 3],
    /// The number of changes in the list stands for the applied index.
    changes: u8,
    advertised: Places,
    former: Places,
    process: Option<Settings>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    directories: Vec<Directory>,
    /// The starts with other settings than the usual ones.
    unusual_starts: u8,
}

/// For each directory, the process that it reaches for each member, and at which address.
type Links = Vec<[Option<(usize, Places)>; 3]>;

impl World {
    fn process(&self, at: usize, links: &Links) -> Process {
        let directory = &self.directories[at];
        let entry = |member: usize| Entry {
            listed: urls(directory.list[member]),
            configured: urls(directory.process.and_then(|it| it.list).map_or(0, |it| it[member])),
            linked_boot: links[at][member].map_or(0, |(other, _)| other as u64 + 1),
            linked_url: links[at][member]
                .filter(|(other, _)| self.calls(links, *other, at))
                .map_or(String::new(), |(_, place)| urls(place).concat()),
        };
        let members = (0..3).map(|member| (member as u64, entry(member))).collect();
        Process {
            id: directory.member as u64,
            boot: at as u64 + 1,
            advertised: urls(directory.process.map_or(0, |it| it.advertised)),
            keeps_urls: directory.process.is_some_and(|it| it.advertised == directory.advertised),
            log_end: (0, 0),
            list: MemberList { index: directory.changes.into(), members },
        }
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.directories.len()).filter(|at| self.directories[*at].process.is_some())
    }

    fn at(&self, place: Places) -> Option<usize> {
        self.directories.iter().position(|it| it.process.is_some_and(|it| it.listens & place != 0))
    }

    fn calls(&self, links: &Links, from: usize, to: usize) -> bool {
        links[from][self.directories[to].member].is_some_and(|(reached, _)| reached == to)
    }

    /// The processes that exchange packets with this one.
    fn partners(&self, links: &Links, at: usize) -> Vec<usize> {
        let reached = links[at].iter().flatten().map(|(other, _)| *other);
        reached.filter(|other| self.calls(links, *other, at)).collect()
    }

    fn view(&self, at: usize, links: &Links) -> View {
        let callers = self.running().filter(|from| self.calls(links, *from, at));
        let processes = callers.map(|from| self.process(from, links));
        let claim = |it: Process| (it.id, Claim { boot: it.boot, urls: it.advertised });
        let partners = self.partners(links, at).into_iter();
        View {
            own: self.process(at, links),
            former: FormerUrls::Only(urls(self.directories[at].former)),
            others: partners.map(|other| self.process(other, links).list).collect(),
            claims: processes.map(claim).collect(),
        }
    }

    /// [`Self::dial`], which most states share with others.
    fn connect(&self, rules: Rules, is_reversed: bool) -> Links {
        type Inputs = (Vec<Option<Directory>>, Rules, bool);
        thread_local!(static KNOWN: RefCell<HashMap<Inputs, Links>> = RefCell::default());
        let relevant = |directory: &Directory| {
            directory.process.map(|_| Directory {
                is_of_cluster: true,
                is_complete: true,
                advertised: 0,
                ..*directory
            })
        };
        let inputs = (self.directories.iter().map(relevant).collect(), rules, is_reversed);
        KNOWN.with_borrow_mut(|known| {
            known.entry(inputs).or_insert_with(|| self.dial(rules, is_reversed)).clone()
        })
    }

    /// Lets every process dial until no link is added. `is_reversed`: the last URL responds first.
    fn dial(&self, rules: Rules, is_reversed: bool) -> Links {
        let mut links: Links = vec![[None; 3]; self.directories.len()];
        loop {
            let before = links.clone();
            for at in self.running() {
                let view = self.view(at, &links);
                for (id, mut urls) in view.urls_to_dial() {
                    if rules == Rules::TrustClaims {
                        urls.extend(
                            view.claims.get(&id).into_iter().flat_map(|it| it.urls.clone()),
                        );
                    }
                    if is_reversed {
                        urls.reverse();
                    }
                    let reach = |url: &String| {
                        let place = places(std::slice::from_ref(url));
                        let other = self.at(place)?;
                        let found = self.process(other, &links);
                        let counts = found.id == id && view.check_reached(url, &found).is_ok();
                        counts.then_some((other, place))
                    };
                    let member = usize::try_from(id).unwrap();
                    links[at][member] = links[at][member].or_else(|| urls.iter().find_map(reach));
                }
            }
            if links == before {
                return links;
            }
        }
    }

    /// Lets the processes work until the member lists no longer change.
    fn settle(&mut self, rules: Rules, is_reversed: bool) -> Result<(), &'static str> {
        while self.running().count() > 1 {
            let before = self.clone();
            let links = self.connect(rules, is_reversed);
            let mut has_led = HashSet::new();
            for leader in before.running() {
                let mut quorum = before.partners(&links, leader);
                let has_former = self.directories[leader].former != 0 && !quorum.is_empty();
                let may_clear = has_former && rules != Rules::KeepFormerUrls;
                if may_clear && before.view(leader, &links).has_link_at_former_url() {
                    self.directories[leader].former = 0;
                }
                quorum.push(leader);
                // Raft elects only a candidate whose log is as new as those of its voters.
                let log = |at: &usize| {
                    (before.directories[*at].is_complete, before.directories[*at].changes)
                };
                let wins = quorum.len() > 1 && quorum.iter().all(|it| log(it) <= log(&leader));
                if wins && quorum.iter().all(|it| !has_led.contains(it)) {
                    has_led.extend(quorum.iter().copied());
                    self.lead(leader, &quorum, &links)?;
                }
            }
            if *self == before {
                break;
            }
        }
        Ok(())
    }

    /// The quorum acknowledges a write, and the changes of URLs that are due.
    fn lead(&mut self, leader: usize, quorum: &[usize], links: &Links) -> Result<(), &'static str> {
        let is_of_cluster = quorum.iter().any(|at| self.directories[*at].is_of_cluster);
        if is_of_cluster && !self.directories[leader].is_complete {
            return Err("an acknowledged write is lost");
        }
        let Directory { mut list, mut changes, .. } = self.directories[leader];
        for at in self.running().collect::<Vec<_>>() {
            let Directory { member, advertised, process, .. } = self.directories[at];
            let Some(settings) = process else { continue };
            // A new URL is listed only if it leads to the process.
            let confirmed = settings.advertised & settings.listens;
            let publishes = quorum.contains(&at) && advertised != settings.advertised;
            let is_admitted = || {
                links[leader][member].is_none()
                    && self.calls(links, at, leader)
                    && self
                        .view(leader, links)
                        .check_move(&self.process(at, links), &urls(7), 0)
                        .is_ok()
            };
            if ![0, list[member]].contains(&confirmed) && (publishes || is_admitted()) {
                list[member] = confirmed;
                changes += 1;
                self.directories[at].is_of_cluster |= is_of_cluster;
            }
        }
        for (at, directory) in self.directories.iter_mut().enumerate() {
            if let Some(settings) = directory.process.filter(|_| quorum.contains(&at)) {
                let is_listed = list[directory.member] == settings.advertised;
                let advertised = if is_listed { settings.advertised } else { directory.advertised };
                *directory = Directory { list, changes, advertised, is_of_cluster, ..*directory };
                directory.is_complete = is_of_cluster;
            } else if is_of_cluster {
                directory.is_complete = false;
            }
        }
        Ok(())
    }

    fn start(&mut self, at: usize, settings: Settings, rules: Rules) {
        self.directories[at].process = Some(settings);
        let process = self.process(at, &vec![[None; 3]; self.directories.len()]);
        let directory = &mut self.directories[at];
        let start = Start {
            id: process.id,
            list: &process.list,
            advertised: &process.advertised,
            aliases: &process.advertised,
            bootstrap_urls: &urls(7),
            is_pod: false,
            last_advertised: &urls(directory.advertised),
            last_former_urls: &urls(directory.former),
        };
        let FormerUrls::Only(former) = former_urls(&start) else { panic!("the list is known") };
        if rules != Rules::KeepFormerUrls || !former.is_empty() {
            directory.former = places(&former);
        }
    }

    /// Whether any two of the original directories have a quorum when they start with `settings`.
    fn heals(&self, rules: Rules, settings: impl Fn(usize) -> Settings) -> bool {
        (0..3).all(|absent| {
            let mut world = self.clone();
            world.directories.iter_mut().for_each(|it| it.process = None);
            (0..3).for_each(|at| world.start(at, settings(at), rules));
            let is_safe = world.settle(rules, false).is_ok();
            world.directories[absent].process = None;
            let links = world.connect(rules, false);
            is_safe && !world.partners(&links, (absent + 1) % 3).is_empty()
        })
    }

    /// Correct settings have a list of the right URLs, or the URLs of the newest member list.
    fn check_heals(&self, rules: Rules) -> Result<(), &'static str> {
        let in_place = |place, list| Settings { advertised: place, listens: place, list };
        let newest = self.directories.iter().max_by_key(|it| (it.is_complete, it.changes)).unwrap();
        // A member that has missed two moves, or one besides its own, may be unable to tell the
        // others from copies.
        let moves =
            |it: &Directory| newest.changes.saturating_sub(it.changes) + u8::from(it.former != 0);
        let needs_list = self.directories.iter().any(|it| moves(it) >= 2);
        let require = |heals: bool, rule| if heals { Ok(()) } else { Err(rule) };
        require(
            needs_list || self.heals(rules, |at| in_place(newest.list[at], None)),
            "correct settings have no quorum without a list",
        )?;
        require(
            [FIRST, NEW].iter().all(|list| self.heals(rules, |at| in_place(list[at], Some(*list)))),
            "correct settings have no quorum with a list",
        )
    }
}

/// The settings with which a directory may start at the address `own`. Its list contains any mix of
/// first URLs and `others`.
fn all_settings(member: usize, own: Places, others: [Places; 3]) -> Vec<Settings> {
    let mix = |bits: usize| std::array::from_fn(|it| [FIRST, others][bits >> it & 1][it]);
    let lists = (0..8).filter(|bits| bits >> member & 1 == 0).map(|bits| Some(mix(bits)));
    let lists: Vec<_> = lists.chain([None]).collect();
    let advertised = [FIRST[member], others[member], FIRST[member] | others[member]];
    let with_lists = |advertised| {
        lists.iter().map(move |list| Settings { advertised, listens: own, list: *list })
    };
    advertised.into_iter().flat_map(with_lists).collect()
}

/// The settings of an operator who moves every member to its new address.
fn moves(member: usize) -> Vec<Settings> {
    let lists = [None, Some(FIRST), Some(NEW)];
    lists.map(|list| Settings { advertised: NEW[member], listens: NEW[member], list }).to_vec()
}

fn wrong_starts(member: usize) -> Vec<Settings> {
    [FIRST[member], NEW[member]].map(|own| all_settings(member, own, NEW)).concat()
}

fn none(_member: usize) -> Vec<Settings> {
    Vec::new()
}

/// What may happen in one walk.
#[derive(Clone, Copy)]
struct Scenario {
    /// The members 0 to `copies` - 1 are copied once.
    copies: usize,
    /// The list in the usual settings of the originals.
    list: Option<[Places; 3]>,
    /// Their other settings.
    unusual: fn(usize) -> Vec<Settings>,
    /// The limit for those, and for the starts of copies.
    unusual_starts: u8,
}

const COPIES: Scenario = Scenario { copies: 2, list: None, unusual: none, unusual_starts: 2 };
const WRONG_STARTS: Scenario = Scenario { copies: 0, unusual: wrong_starts, ..COPIES };
const MOVES: Scenario = Scenario { copies: 0, list: None, unusual: moves, unusual_starts: 4 };

fn successors(world: &World, scenario: Scenario, rules: Rules) -> Vec<(String, World)> {
    let mut next = Vec::new();
    let mut add = |action: String, change: &dyn Fn(&mut World)| {
        let mut world = world.clone();
        change(&mut world);
        next.push((action, world));
    };
    for (at, directory) in world.directories.iter().enumerate() {
        let Directory { member, process, .. } = *directory;
        if process.is_some() {
            add(format!("stop {at}"), &|world| world.directories[at].process = None);
            continue;
        }
        if at < 3 {
            let usual = Settings { advertised: FIRST[at], listens: FIRST[at], list: scenario.list };
            add(format!("start {at}"), &|world| world.start(at, usual, rules));
        }
        let unusual = match at {
            _ if world.unusual_starts == scenario.unusual_starts => Vec::new(),
            // A copy that was admitted is a member, whose settings must not lead to other copies.
            3.. if directory.is_of_cluster => {
                let mut urls = FIRST;
                urls[member] = OF_COPIES[member];
                all_settings(member, OF_COPIES[member], urls)
            }
            3.. => all_settings(member, OF_COPIES[member], OF_COPIES),
            _ => (scenario.unusual)(at),
        };
        for settings in unusual {
            add(format!("start {at} with {settings:?}"), &|world| {
                world.unusual_starts += 1;
                world.start(at, settings, rules);
            });
        }
    }
    let copied = world.directories.len() - 3;
    if copied < scenario.copies {
        let copy = Directory { is_of_cluster: false, process: None, ..world.directories[copied] };
        add(format!("copy {copied}"), &|world| world.directories.push(copy));
    }
    next
}

/// Returns the number of states, or the broken rule and the shortest way to it.
fn walk(scenario: Scenario, rules: Rules) -> Result<usize, String> {
    let directory = |member| Directory {
        member,
        is_of_cluster: true,
        is_complete: true,
        list: FIRST,
        changes: 0,
        advertised: FIRST[member],
        former: 0,
        process: None,
    };
    let first = World { directories: (0..3).map(directory).collect(), unusual_starts: 0 };
    let mut seen = HashSet::from([first.clone()]);
    let mut healed = HashSet::new();
    let mut queue = VecDeque::from([(first, String::new())]);
    while let Some((world, path)) = queue.pop_front() {
        for (action, unsettled) in successors(&world, scenario, rules) {
            for is_reversed in [false, true] {
                let mut next = unsettled.clone();
                let failure = |rule| format!("{rule}:{path}\n{action}");
                next.settle(rules, is_reversed).map_err(failure)?;
                if !seen.insert(next.clone()) {
                    continue;
                }
                let is_stopped = scenario.copies == 0 && next.running().next().is_none();
                if is_stopped && healed.insert(next.directories.clone()) {
                    next.check_heals(rules)
                        .map_err(|rule| format!("{}\n{next:?}", failure(rule)))?;
                }
                queue.push_back((next, format!("{path}\n{action}")));
            }
        }
    }
    Ok(seen.len())
}

/// The usual settings have a list, or none.
fn assert_holds(scenario: Scenario) {
    for list in [Some(FIRST), None] {
        let walked = walk(Scenario { list, ..scenario }, Rules::Current);
        let states = walked.unwrap_or_else(|failure| panic!("list {list:?}: {failure}"));
        assert!(states > 1000, "only {states} states");
        writeln!(stderr(), "{states} states").unwrap();
    }
}

#[test]
fn copies_with_any_settings_lose_no_write() {
    assert_holds(COPIES);
}

/// The third start lets a copy from a cluster of copies return to the settings of its original.
#[test]
#[ignore = "takes minutes; make test-cluster runs it"]
fn copies_lose_no_write_in_three_starts() {
    assert_holds(Scenario { unusual_starts: 3, ..COPIES });
}

#[test]
fn corrected_settings_have_a_quorum_after_wrong_starts() {
    assert_holds(WRONG_STARTS);
}

#[test]
fn members_move_one_by_one_or_all_at_once() {
    assert_holds(MOVES);
}

#[test]
fn the_walk_finds_the_lost_write_if_claims_are_trusted() {
    let scenario = Scenario { copies: 1, list: Some(FIRST), ..COPIES };
    let failure = walk(scenario, Rules::TrustClaims).unwrap_err();
    assert!(failure.starts_with("an acknowledged write is lost"), "{failure}");
}

#[test]
fn the_walk_finds_the_lost_quorum_if_former_urls_are_kept() {
    let failure = walk(MOVES, Rules::KeepFormerUrls).unwrap_err();
    assert!(failure.starts_with("correct settings have no quorum"), "{failure}");
}
