//! Visits every state that a directory can reach through starts, crashes, the life of its member
//! and an operator's actions.
//!
//! A process may crash after each step, and inside each step that writes several files. Every start
//! may have other settings, and gets every kind of answer. [`World`] has what is true, besides what
//! the directory shows, and [`check`] compares each step with that.

use std::collections::HashSet;
use std::io::{Write, stderr};

use super::facts::{
    Data, Disk, Facts, Listed, Pod, RecoveryRequest, Rejoin, StartOptions, StartProgress, ToPromote,
};
use super::rules::{RULES, Rule, next_by};
use super::step::StartStep;
use crate::cluster::bootstrap::Candidate;
use crate::cluster::siblings::{Replicas, Sibling};

/// No start has this many steps without a wait.
const STEPS_MAX: usize = 30;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct World {
    disk: Disk,
    /// `state/` and `log/` contain data that a member has served, or that a restore has completed.
    is_precious: bool,
    /// The highest METASTORE_FORCE_NEW_CLUSTER with which this data has served.
    served_with: u32,
    /// The member has served since `RECOVER` was written, or got its data later.
    is_request_spent: bool,
    /// The rows differ from the majority's.
    is_wrong: bool,
    /// Another process has acknowledged writes with this member's id.
    is_copy: bool,
}

/// One process.
#[derive(Clone)]
struct Run {
    world: World,
    options: StartOptions,
    progress: StartProgress,
    /// Whether the other member has data, if it has answered that.
    other_has_data: Option<bool>,
    /// The data was there, and the number was new, when the process began.
    owes_recovery: bool,
    is_alone: bool,
    steps: usize,
}

fn is_empty(data: Data) -> bool {
    matches!(data, Data::None | Data::Unfinished)
}

/// The rule that the step breaks.
fn check(run: &Run, step: &StartStep) -> Result<(), &'static str> {
    let Run { world, options, .. } = run;
    let disk = &run.world.disk;
    let require = |holds: bool, rule| if holds { Ok(()) } else { Err(rule) };
    let has_others = options.lists_others || options.pod.is_some();
    let is_partner = run.other_has_data.is_some() && !disk.agreed.is_empty();
    require(run.steps < STEPS_MAX, "the start does not end")?;
    match step {
        StartStep::Create(_) if options.follows && run.other_has_data != Some(true) => {
            Err("a standby begins empty")
        }
        StartStep::Create(_) | StartStep::Agree(_)
            if run.other_has_data != Some(true) && run.progress.may_begin_empty != Some(true) =>
        {
            Err("an empty store replaces an earlier one")
        }
        StartStep::Agree(_) if disk.is_joining && run.other_has_data != Some(true) => {
            Err("a new cluster beside data")
        }
        StartStep::Copy if !options.follows => Err("there is no source"),
        StartStep::BeginPromotion => require(
            !world.is_wrong && !world.is_copy && !disk.has_snapshot,
            "wrong data is promoted",
        ),
        StartStep::Promote => require(!world.is_precious && !disk.is_restoring, "data is deleted"),
        StartStep::Create(_) | StartStep::Restore | StartStep::Copy => {
            let is_beside = world.is_precious
                || disk.is_restoring
                || disk.is_setting_aside
                || has_others && run.other_has_data != Some(false) && !is_partner
                || disk.is_joining;
            let hides =
                (disk.has_etcd_data || options.only_joins) && run.other_has_data != Some(true);
            let is_hiding = *step != StartStep::Restore && (hides || disk.has_snapshot);
            require(!is_beside && !is_hiding, "a new cluster beside data")
        }
        StartStep::NameMembers => {
            require(!disk.omits_peers || options.force > 0, "a new cluster beside etcd")?;
            require(!has_others || run.other_has_data == Some(false), "a new cluster beside data")
        }
        StartStep::DiscardUnfinished | StartStep::Join(_) => {
            require(!world.is_precious, "data is deleted")
        }
        StartStep::SetAside(Some(Rejoin::Damaged)) if !disk.is_setting_aside => {
            require(run.progress.others_have_quorum == Some(true), "the only copy is set aside")
        }
        StartStep::Refuse(_) => {
            require(disk.rejoin.is_none() && !disk.is_setting_aside, "a pod does not rejoin")
        }
        StartStep::ClearMarkers => require(!world.is_wrong && !world.is_copy, "a marker is lost"),
        StartStep::Force => {
            let is_requested = disk.request == RecoveryRequest::Fresh && !world.is_request_spent;
            require(run.owes_recovery || is_requested, "a second force")
        }
        StartStep::Open => {
            require(!world.is_wrong && !world.is_copy, "wrong data is served")?;
            require(!disk.is_restored && !disk.has_snapshot, "unfinished data is served")?;
            require(!disk.is_creating && !disk.is_setting_aside, "unfinished data is served")?;
            require(disk.has_guard, "etcd could start")?;
            let promotes = options.pod.is_some_and(|it| it.promotes);
            require(!promotes || disk.to_promote != ToPromote::InUse, "a standby is not promoted")?;
            let is_due = run.owes_recovery || run.progress.has_forced;
            require(!is_due || run.is_alone, "the recovery has no effect")
        }
        _ => Ok(()),
    }
}

/// The run after a step that succeeds.
fn after(run: &Run, step: &StartStep) -> Run {
    let mut facts = facts_of(run);
    facts.assume(step);
    let mut next = Run { progress: facts.progress, steps: run.steps + 1, ..run.clone() };
    let world = &mut next.world;
    world.disk = facts.disk;
    match step {
        StartStep::SetAside(_) => {
            *world = World { disk: world.disk.clone(), is_request_spent: true, ..World::default() };
            next.owes_recovery = false;
        }
        StartStep::Create(_)
        | StartStep::Join(_)
        | StartStep::Restore
        | StartStep::Copy
        | StartStep::Promote
        | StartStep::NameMembers => {
            world.is_precious = true;
            world.is_request_spent = true;
            world.served_with = if step.restores() { 0 } else { run.options.force };
        }
        StartStep::Install => (world.is_wrong, next.is_alone) = (false, false),
        StartStep::Force => (world.is_wrong, world.is_copy, next.is_alone) = (false, false, true),
        StartStep::Open => {
            world.served_with = world.served_with.max(run.options.force);
            world.is_request_spent = true;
        }
        _ => {}
    }
    world.is_request_spent &= world.disk.request != RecoveryRequest::None;
    next
}

fn facts_of(run: &Run) -> Facts {
    Facts { disk: run.world.disk.clone(), options: run.options, progress: run.progress.clone() }
}

/// What a crash inside the step may leave.
fn interrupted(before: &World, step: &StartStep, done: &World) -> Vec<World> {
    let with = |world: &World, change: &dyn Fn(&mut Disk)| {
        let mut world = world.clone();
        change(&mut world.disk);
        world
    };
    let is_restoring = step.restores();
    match step {
        StartStep::Create(_)
        | StartStep::Join(_)
        | StartStep::Restore
        | StartStep::Copy
        | StartStep::Promote => vec![
            with(before, &|it| it.is_restoring |= is_restoring),
            with(before, &|disk| {
                disk.data = Data::Unfinished;
                disk.is_creating = true;
                disk.is_restoring = is_restoring;
                disk.is_restored = is_restoring;
            }),
            with(done, &|it| (it.is_creating, it.is_restoring) = (true, is_restoring)),
        ],
        StartStep::SetAside(_) => {
            let begun = with(before, &|it| (it.is_joining, it.is_setting_aside) = (true, true));
            let without_identity = with(&begun, &|it| it.data = Data::Unusable);
            vec![begun, without_identity, with(done, &|it| it.is_setting_aside = true)]
        }
        StartStep::Install => vec![with(done, &|it| it.has_snapshot = true)],
        StartStep::ClearMarkers => vec![with(before, &|it| it.is_duplicate = false)],
        _ => Vec::new(),
    }
}

/// The run after each answer that the step may get; `None` if the step asks nothing.
fn answers(run: &Run, step: &StartStep) -> Option<Vec<Run>> {
    let with = |other_has_data, change: &dyn Fn(&mut StartProgress)| {
        let mut next = Run { other_has_data, steps: run.steps + 1, ..run.clone() };
        change(&mut next.progress);
        next
    };
    let agreed = &run.world.disk.agreed;
    let candidate = |incarnation, agreed: &[u64], cluster_id| {
        Some(Candidate { incarnation, agreed: agreed.to_vec(), cluster_id, ..Candidate::default() })
    };
    let member = |agreed| Sibling::Member { cluster_id: 7, is_leader: true, agreed };
    let of_sibling = |(has_data, replicas, other): (_, _, Sibling)| {
        let answer = (Replicas::Known(replicas), [(1, other)].into());
        with(has_data, &|it| it.siblings = Some(answer.clone()))
    };
    let of_listed = |(has_data, other)| {
        let members = vec![("a".to_owned(), candidate(1, agreed, 0)), ("b".to_owned(), other)];
        with(has_data, &|it| it.listed = Some(Listed { own: 0, members: members.clone() }))
    };
    Some(match step {
        StartStep::AskForQuorum => {
            [true, false].map(|has| with(None, &|it| it.others_have_quorum = Some(has))).into()
        }
        StartStep::AskSidecar => [true, false]
            .map(|may| with(run.other_has_data, &|it| it.may_begin_empty = Some(may)))
            .into(),
        StartStep::AskWhoHasData => [
            (None, 2, Sibling::Starting),
            (None, 2, Sibling::Absent),
            (Some(false), 1, Sibling::Absent),
            (Some(false), 2, Sibling::Empty),
            (Some(true), 2, member(Vec::new())),
            (Some(true), 2, member(vec![1, 2])),
        ]
        .map(of_sibling)
        .into(),
        StartStep::AskBootstrapState => [
            (None, None),
            (Some(false), candidate(2, &[], 0)),
            (Some(false), candidate(2, &[1, 2], 0)),
            (Some(true), candidate(2, &[1, 2], 7)),
            (Some(true), candidate(3, &[], 7)),
        ]
        .map(of_listed)
        .into(),
        _ => return None,
    })
}

/// What may happen while the member serves.
fn while_serving(world: &World, is_pod: bool) -> Vec<World> {
    let changes: [fn(&mut World); 9] = [
        |it| (it.disk.differs, it.is_wrong) = (true, true),
        |it| it.disk.is_damaged = true,
        |it| (it.disk.is_damaged, it.disk.has_snapshot) = (true, true),
        |it| it.disk.has_snapshot = true,
        |it| (it.disk.is_duplicate, it.is_copy) = (true, true),
        |it| it.disk.rejoin = Some(Rejoin::Removed),
        |it| it.disk.rejoin = Some(Rejoin::Damaged),
        |it| (it.disk.request, it.is_request_spent) = (RecoveryRequest::Fresh, false),
        // The operator chooses the id of this cluster.
        |it| it.disk.to_promote = ToPromote::InUse,
    ];
    changed(world, &changes[..if is_pod { 9 } else { 5 }])
}

/// What may happen between two processes.
fn while_stopped(world: &World, is_pod: bool) -> Vec<World> {
    let mut changes: Vec<fn(&mut World)> = Vec::new();
    let disk = &world.disk;
    if disk.request == RecoveryRequest::Fresh {
        changes.push(|it| it.disk.request = RecoveryRequest::Expired);
    }
    if disk.data == Data::Member && !disk.is_creating {
        changes.push(|it| it.disk.data = Data::Unusable);
        // The operator deletes `IDENTITY`, `state/` and `log/`.
        changes.push(|world| {
            world.disk.data = Data::None;
            world.disk.is_restored = false;
            world.disk.omits_peers = false;
            if world.disk.to_promote == ToPromote::InUse {
                world.disk.to_promote = ToPromote::Nowhere;
            }
            *world = World { disk: world.disk.clone(), ..World::default() };
        });
    }
    if is_pod && disk.data == Data::Unusable && !disk.is_setting_aside {
        changes.push(|it| it.disk.rejoin = Some(Rejoin::Damaged));
    }
    let mut worlds = changed(world, &changes);
    if !is_pod && is_empty(disk.data) {
        // `metastore-core restore`.
        let done = after(&begin(world, StartOptions::default()), &StartStep::Restore).world;
        worlds.extend(changed(&done, &[|it| it.disk.omits_peers = true]));
        worlds.extend(interrupted(world, &StartStep::Restore, &done).into_iter().chain([done]));
    }
    worlds
}

fn changed(world: &World, changes: &[fn(&mut World)]) -> Vec<World> {
    let apply = |change: &fn(&mut World)| {
        let mut world = world.clone();
        change(&mut world);
        world
    };
    changes.iter().map(apply).collect()
}

fn begin(world: &World, options: StartOptions) -> Run {
    let is_old = world.disk.has_served() || world.disk.data == Data::Old;
    let owes_recovery = is_old && options.force > world.served_with.max(world.disk.forced);
    let world = world.clone();
    let progress = StartProgress::default();
    Run { world, options, progress, other_has_data: None, owes_recovery, is_alone: false, steps: 0 }
}

fn all_options(is_pod: bool) -> Vec<StartOptions> {
    let mut all = Vec::new();
    for (only_joins, flag) in [(false, false), (false, true), (true, false), (true, true)] {
        let pod = is_pod.then_some(Pod { ordinal: 0, restores: flag, promotes: false });
        for force in 0..3 {
            let force_needs_data = is_pod && force > 0;
            let lists_others = flag && !is_pod;
            let follows = false;
            all.push(StartOptions {
                force,
                force_needs_data,
                only_joins,
                follows,
                lists_others,
                pod,
            });
        }
    }
    let others = all.iter().filter(|it| it.force < 2).flat_map(|&options| {
        let promoting = options.pod.filter(|pod| options.only_joins && !pod.restores);
        let pod = promoting.map(|pod| Pod { promotes: true, ..pod });
        [
            Some(StartOptions { follows: true, ..options }),
            pod.map(|_| StartOptions { pod, ..options }),
        ]
    });
    all.extend(Vec::from_iter(others.flatten()));
    all
}

/// An empty directory, one beside etcd's data, and those of earlier releases.
fn first_worlds(is_pod: bool) -> Vec<World> {
    let old = |data, forced: u32| World {
        disk: Disk { data, forced, ..Disk::default() },
        is_precious: true,
        served_with: forced,
        ..World::default()
    };
    let mut worlds = vec![World::default(), old(Data::Old, 0), old(Data::Member, 0)];
    if !is_pod {
        worlds.push(old(Data::Member, 1));
        worlds.extend(changed(&World::default(), &[|it| it.disk.has_etcd_data = true]));
    }
    worlds
}

/// Follows one process through all answers. Reports each world in which it may end.
fn follow(
    rules: &[(&str, Rule)],
    first: Run,
    found: &mut impl FnMut(World),
) -> Result<usize, String> {
    let mut runs = vec![first];
    let mut count = 0;
    while let Some(run) = runs.pop() {
        count += 1;
        let step = next_by(rules, &facts_of(&run));
        let Run { world, options, progress, .. } = &run;
        check(&run, &step)
            .map_err(|rule| format!("{rule}: {step:?} {world:?} {options:?} {progress:?}"))?;
        if let Some(answered) = answers(&run, &step) {
            runs.extend(answered);
            continue;
        }
        let next = after(&run, &step);
        interrupted(world, &step, &next.world).into_iter().for_each(&mut *found);
        if next.world != *world {
            found(next.world.clone());
        }
        match step {
            StartStep::Open | StartStep::Create(_) => {
                while_serving(&next.world, options.pod.is_some()).into_iter().for_each(&mut *found);
            }
            // The answers after a wait are those that a new process gets.
            StartStep::Wait(_) | StartStep::Refuse(_) => {}
            StartStep::AwaitCalls => {
                let mut called = next.clone();
                called.world.disk.is_joining = true;
                found(called.world.clone());
                runs.extend([called, next]);
            }
            StartStep::Repair => {
                // No member may send a snapshot.
                runs.push(Run { world: world.clone(), ..next.clone() });
                runs.push(next);
            }
            _ => runs.push(next),
        }
    }
    Ok(count)
}

/// Returns the numbers of states and of decisions, or the first step that breaks a rule.
fn walk(rules: &[(&str, Rule)]) -> Result<(usize, usize), String> {
    let mut states = 0;
    let mut decisions = 0;
    for is_pod in [false, true] {
        let mut open = first_worlds(is_pod);
        let options = all_options(is_pod);
        let mut seen: HashSet<_> = open.iter().cloned().collect();
        while let Some(world) = open.pop() {
            let mut found = |world: World| {
                if seen.insert(world.clone()) {
                    open.push(world);
                }
            };
            while_stopped(&world, is_pod).into_iter().for_each(&mut found);
            for options in &options {
                decisions += follow(rules, begin(&world, *options), &mut found)?;
            }
        }
        states += seen.len();
    }
    Ok((states, decisions))
}

#[test]
fn no_reachable_state_loses_data_or_forces_twice() {
    let (states, decisions) = walk(&RULES).unwrap();
    // Unlike `eprintln`, this is shown although the test passes.
    writeln!(stderr(), "the walk of a start: {states} states, {decisions} decisions").unwrap();
    assert!(states > 1000, "{states}");
}

#[test]
fn the_walk_fails_if_a_step_is_moved() {
    for (moved, before) in [
        ("make_readable", "set_aside"),
        ("find_cluster", "make_readable"),
        ("find_cluster", "settle_unfinished_restore"),
        ("find_cluster", "reject_force_without_data"),
        ("complete_restore", "reject_force_without_data"),
        ("clear_markers", "refuse_duplicate"),
        ("clear_markers", "fetch_snapshot"),
        ("clear_markers", "force_recovery"),
        ("force_recovery", "install_snapshot"),
        ("settle_force_request", "force_recovery"),
        ("begin_promotion", "fetch_snapshot"),
        ("begin_promotion", "install_snapshot"),
    ] {
        let mut rules = RULES.to_vec();
        let at = |name| RULES.iter().position(|(it, _)| *it == name).unwrap();
        let rule = rules.remove(at(moved));
        rules.insert(at(before), rule);
        assert!(walk(&rules).is_err(), "{moved} may come before {before}");
    }
}
