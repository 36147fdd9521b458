//! An operator makes mistakes, and then follows only the program's messages. The model asserts that
//! no store ever serves without an acknowledged write.

use proptest::prelude::*;

use super::model::Cluster;
use super::*;

const ROUTES: [Route; 3] = [Route::OwnUnits, Route::EtcdUnit, Route::Kubeadm];
const DIRECTIONS: [Direction; 2] = [Direction::In, Direction::Out];
const WHOLE: usize = usize::MAX;

/// The cluster before a move in `direction`.
fn serving(route: Route, size: usize, direction: Direction) -> Cluster {
    let mut cluster = Cluster::of_etcd(route, size);
    if direction == Direction::Out {
        cluster.follow_messages(0, Direction::In);
        cluster.history.clear();
    }
    cluster
}

/// The hosts and the steps of the manual.
fn manual(cluster: &Cluster, route: Route, direction: Direction) -> Vec<(usize, Step)> {
    let everywhere = |step| (0..cluster.size()).map(move |host| (host, step));
    let converter = cluster.converter();
    let mut steps: Vec<_> = everywhere(Step::Prepare(direction)).collect();
    if route == Route::Kubeadm {
        steps.extend(everywhere(Step::StopApiServer));
    }
    steps.extend(everywhere(Step::Stop(direction)));
    steps.extend([(converter, Step::Convert(direction)), (converter, Step::Start(direction))]);
    steps.extend(everywhere(Step::Start(direction)).filter(|(host, _step)| *host != converter));
    if route == Route::Kubeadm {
        steps.extend(everywhere(Step::StartApiServer));
    }
    steps
}

fn follow(cluster: &mut Cluster, (host, step): (usize, Step)) {
    if step == Step::Start(Direction::Out) {
        cluster.copy_export(cluster.converter(), host);
    }
    let outcome = cluster.run(host, step, WHOLE);
    assert!(outcome.is_ok(), "{}", cluster.history.join("\n"));
}

/// Calls `visit` before each step of the manual, and after the last one, on every route.
fn at_each_point(size: usize, mut visit: impl FnMut(&Cluster, Direction, &[(usize, Step)])) {
    for (route, direction) in ROUTES.into_iter().flat_map(|route| DIRECTIONS.map(|to| (route, to)))
    {
        let mut cluster = serving(route, size, direction);
        let steps = manual(&cluster, route, direction);
        for (done, step) in steps.iter().enumerate() {
            visit(&cluster, direction, &steps[done..]);
            follow(&mut cluster, *step);
        }
        assert!(cluster.is_complete(direction));
        visit(&cluster, direction, &[]);
    }
}

/// The steps that belong to a move in `direction`, or that abandon it.
fn steps_of(direction: Direction) -> Vec<Step> {
    let directed = [Step::Prepare, Step::Stop, Step::Convert, Step::Start];
    let others =
        [Step::StopApiServer, Step::StartApiServer, Step::Cancel, Step::UndoStop, Step::UndoStart];
    directed.map(|step| step(direction)).into_iter().chain(others).collect()
}

#[test]
fn the_manual_works_for_any_number_of_members_and_each_step_can_run_twice() {
    for size in 1..=7 {
        at_each_point(size, |cluster, direction, rest| {
            let mut cluster = cluster.clone();
            for step in rest.iter().take(1).chain(rest) {
                follow(&mut cluster, *step);
            }
            assert!(cluster.is_complete(direction));
        });
    }
}

#[test]
fn each_step_continues_after_a_kill_and_also_after_a_reboot() {
    at_each_point(3, |cluster, direction, rest| {
        let Some(&(host, step)) = rest.first() else { return };
        for (actions, reboots) in (0..8).flat_map(|actions| [(actions, false), (actions, true)]) {
            let mut cluster = cluster.clone();
            if step == Step::Start(Direction::Out) {
                cluster.copy_export(cluster.converter(), host);
            }
            cluster.run(host, step, actions).unwrap();
            if reboots {
                cluster.reboot(host);
            }
            rest.iter().for_each(|step| follow(&mut cluster, *step));
            assert!(cluster.is_complete(direction));
        }
    });
}

/// Whether the manual allows `early` only after `pending`, and a host can observe that.
fn must_wait(cluster: &Cluster, early: (usize, Step), pending: (usize, Step)) -> bool {
    match (early.1, pending.1) {
        (Step::Stop(_), Step::Prepare(_)) => early.0 == pending.0,
        // The members that do not convert may start metastore in any order.
        (Step::Start(Direction::In), Step::Start(_)) => pending.0 == cluster.converter(),
        (Step::Stop(_) | Step::Convert(_) | Step::Start(_), _) => true,
        _ => false,
    }
}

#[test]
fn a_step_that_is_too_early_or_on_the_wrong_host_is_refused() {
    at_each_point(3, |cluster, direction, rest| {
        let Some((pending, later)) = rest.split_first() else { return };
        let early = later.iter().copied().filter(|early| must_wait(cluster, *early, *pending));
        let others = (0..3).filter(|host| *host != cluster.converter());
        for (host, step) in early.chain(others.map(|host| (host, Step::Convert(direction)))) {
            let mut cluster = cluster.clone();
            cluster.copy_export(cluster.converter(), host);
            assert!(cluster.run(host, step, WHOLE).is_err(), "{}", cluster.history.join("\n"));
        }
    });
}

#[test]
fn after_any_one_mistake_the_messages_lead_to_one_store_with_every_write() {
    for size in [1, 2, 3] {
        at_each_point(size, |cluster, direction, _rest| {
            for (host, step) in (0..size)
                .flat_map(|host| steps_of(direction).into_iter().map(move |step| (host, step)))
            {
                let Ok(count) = cluster.clone().run(host, step, WHOLE) else { continue };
                for actions in 1..=count {
                    let mut cluster = cluster.clone();
                    drop(cluster.run(host, step, actions));
                    cluster.follow_messages(host, direction);
                }
            }
        });
    }
}

#[test]
fn stopping_metastore_is_never_refused_and_etcd_never_starts_beside_it() {
    at_each_point(3, |cluster, _direction, _rest| {
        for host in 0..3 {
            let mut cluster = cluster.clone();
            cluster.run(host, Step::UndoStop, WHOLE).unwrap();
            let facts = Facts { discards_writes: true, ..cluster.facts(host, Step::UndoStart) };
            assert!(!facts.metastore.runs);
            if facts.targets.iter().any(|other| other.seen == Seen::Runs(Server::Metastore)) {
                assert!(decide(Step::UndoStart, &facts).is_err());
            }
        }
    });
}

#[test]
fn a_member_that_cannot_be_checked_is_never_taken_for_stopped() {
    at_each_point(3, |cluster, _direction, rest| {
        let Some(&(host, step @ (Step::Stop(_) | Step::Convert(_) | Step::Start(_)))) =
            rest.first()
        else {
            return;
        };
        let mut facts = cluster.clone().facts(host, step);
        facts.sources[0].seen = Seen::Unknown("timeout".to_owned());
        let reason = decide(step, &facts).unwrap_err().reason;
        assert!(reason.contains("timeout") && reason.contains("--assume-stopped"), "{reason}");
    });
}

#[test]
fn a_failed_read_or_changed_members_keep_the_converter_from_stopping() {
    let step = Step::Stop(Direction::In);
    let mut cluster = Cluster::of_etcd(Route::OwnUnits, 3);
    for earlier in manual(&cluster, Route::OwnUnits, Direction::In).into_iter().take(4) {
        follow(&mut cluster, earlier);
    }
    let facts = cluster.facts(1, step);
    let grown = View { members: Vec::new(), not_voting: Vec::new() };
    for (view, reason) in [(Err("wrong password".to_owned()), "password"), (Ok(grown), "changed")] {
        let refusal = decide(step, &Facts { view: Some(view), ..facts.clone() }).unwrap_err();
        assert!(refusal.reason.contains(reason), "{refusal:?}");
    }
}

#[test]
fn after_an_undo_elsewhere_no_step_or_message_starts_the_discarded_store() {
    let mut cluster = serving(Route::OwnUnits, 3, Direction::Out);
    cluster.run(1, Step::UndoStop, WHOLE).unwrap();
    let mut facts = cluster.facts(1, Step::UndoStart);
    facts.etcd.has_data = false;
    let record = facts.record.clone().unwrap();
    for seen in [Seen::Runs(Server::Etcd), Seen::Stopped] {
        for other in facts.sources.iter_mut().chain(&mut facts.targets) {
            other.seen = seen.clone();
        }
        assert_eq!(advice(&record, &facts).unwrap_err().next, []);
        for step in [Step::Start(Direction::In), Step::Cancel] {
            assert_eq!(decide(step, &facts).is_ok(), seen == Seen::Stopped, "{step:?}");
        }
    }
}

#[test]
fn a_move_out_neither_continues_nor_is_cancelled_beside_an_undo() {
    let mut cluster = serving(Route::OwnUnits, 3, Direction::Out);
    for step in manual(&cluster, Route::OwnUnits, Direction::Out).into_iter().take(7) {
        follow(&mut cluster, step);
    }
    let mut facts = cluster.facts(1, Step::Cancel);
    facts.sources[1].seen = Seen::Runs(Server::Etcd);
    for step in [Step::Start(Direction::Out), Step::Cancel] {
        assert!(decide(step, &facts).unwrap_err().reason.contains("undone on host-2"));
    }
    facts.is_undone_elsewhere = Some(true);
    assert!(decide(Step::UndoStart, &facts).is_err());
    assert!(decide(Step::UndoStart, &Facts { discards_writes: true, ..facts }).is_ok());
}

#[test]
fn a_host_that_was_still_copying_does_not_undo_the_converters_writes() {
    for (route, size) in ROUTES.into_iter().flat_map(|route| [(route, 3), (route, 5)]) {
        let mut cluster = serving(route, size, Direction::Out);
        (0..size).for_each(|host| follow(&mut cluster, (host, Step::UndoStop)));
        cluster.drop_copies();
        for host in 0..size {
            assert!(cluster.run(host, Step::UndoStart, WHOLE).is_err());
        }
        let facts = Facts { discards_writes: true, ..cluster.facts(0, Step::UndoStart) };
        assert!(decide(Step::UndoStart, &facts).is_ok());
        cluster.follow_messages(0, Direction::In);
    }
}

#[test]
fn the_etcd_of_a_move_out_is_not_taken_for_an_undo() {
    at_each_point(3, |cluster, _direction, rest| {
        let Some(&(host, Step::Start(Direction::Out))) = rest.first() else { return };
        let mut facts = cluster.clone().facts(host, Step::UndoStart);
        facts.discards_writes = true;
        assert!(decide(Step::UndoStart, &facts).unwrap_err().reason.contains("moving out"));
        if host != cluster.converter() {
            facts.is_undone_elsewhere = Some(true);
            assert!(decide(Step::UndoStart, &facts).is_ok());
        }
    });
}

#[test]
fn a_move_out_can_be_cancelled_without_a_lost_converter() {
    let mut cluster = serving(Route::OwnUnits, 3, Direction::Out);
    for step in manual(&cluster, Route::OwnUnits, Direction::Out).into_iter().take(4) {
        follow(&mut cluster, step);
    }
    cluster.stop_by_hand(1);
    let refusal = cluster.run(0, Step::Cancel, WHOLE).unwrap_err();
    assert!(refusal.reason.contains("--assume-stopped host-1"), "{refusal:?}");
    let mut beside_an_undo = cluster.facts(0, Step::Cancel);
    beside_an_undo.assumed_stopped = vec!["host-1".to_owned()];
    beside_an_undo.sources[1].seen = Seen::Runs(Server::Etcd);
    assert!(decide(Step::Cancel, &beside_an_undo).is_err());
    cluster.cancel_without_the_converter(0).unwrap();
    assert!(cluster.facts(0, Step::Cancel).metastore.runs);
}

#[test]
fn the_last_member_starts_etcd_without_a_lost_converter() {
    let mut cluster = serving(Route::OwnUnits, 3, Direction::Out);
    let mut steps = manual(&cluster, Route::OwnUnits, Direction::Out);
    let last = steps.pop().unwrap();
    steps.into_iter().for_each(|step| follow(&mut cluster, step));
    cluster.stop_by_hand(1);
    follow(&mut cluster, last);
}

fn moved_out_without_the_last_host() -> Cluster {
    let mut cluster = serving(Route::OwnUnits, 3, Direction::Out);
    for (host, step) in manual(&cluster, Route::OwnUnits, Direction::Out) {
        match step {
            Step::Stop(_) if host == 2 => follow(&mut cluster, (host, Step::UndoStop)),
            _ if host == 2 => {}
            _ => follow(&mut cluster, (host, step)),
        }
    }
    cluster
}

#[test]
fn a_host_that_a_move_out_has_skipped_does_not_start_its_old_etcd() {
    let mut cluster = moved_out_without_the_last_host();
    let facts = Facts { discards_writes: true, ..cluster.facts(2, Step::UndoStart) };
    assert!(decide(Step::UndoStart, &facts).unwrap_err().reason.contains("must also move out"));
    cluster.follow_messages(2, Direction::Out);
}

#[test]
fn a_skipped_host_follows_although_it_was_the_converter_of_the_move_in() {
    let prepare = Step::Prepare(Direction::Out);
    let mut facts = moved_out_without_the_last_host().facts(2, prepare);
    facts.record.as_mut().unwrap().name = "host-1".to_owned();
    assert!(decide(prepare, &facts).is_ok());
    facts.is_undone_elsewhere = Some(true);
    assert!(decide(prepare, &facts).is_err());
}

#[test]
fn an_unknown_cluster_id_is_not_taken_for_another_cluster() {
    let mut facts = moved_out_without_the_last_host().facts(2, Step::UndoStart);
    facts.discards_writes = true;
    facts.is_undone_elsewhere = None;
    let refusal = decide(Step::UndoStart, &facts).unwrap_err();
    assert!(refusal.reason.contains("repeat the command") && refusal.next.is_empty());
}

#[test]
fn an_undo_leads_to_etcd_at_each_point_of_a_move_in() {
    at_each_point(3, |cluster, direction, _rest| {
        for host in (0..3).filter(|_| direction == Direction::In) {
            let mut cluster = cluster.clone();
            cluster.run(host, Step::UndoStop, WHOLE).unwrap();
            let facts = cluster.facts(host, Step::UndoStart);
            assert!(facts.etcd.runs || pending_step(&facts.record.unwrap()) == Step::UndoStart);
        }
    });
}

/// At each point of the manual, something starts all that is not blocked, and it runs for a while.
fn start_anything_at_each_point(size: usize, only_disables: bool) {
    for (route, direction) in ROUTES.into_iter().flat_map(|route| DIRECTIONS.map(|to| (route, to)))
    {
        let mut cluster = serving(route, size, direction);
        cluster.only_disables = only_disables;
        for step in manual(&cluster, route, direction) {
            follow(&mut cluster, step);
            let mut cluster = cluster.clone();
            let stopped = cluster.stopped_hosts();
            stopped.iter().for_each(|host| cluster.start_what_is_not_blocked(*host));
            stopped.iter().for_each(|host| cluster.stop_by_hand(*host));
            cluster.follow_messages(0, direction);
        }
    }
}

#[test]
fn nothing_that_starts_at_any_moment_loses_a_write() {
    (1..=5).for_each(|size| start_anything_at_each_point(size, false));
}

#[test]
#[should_panic(expected = "lacks an acknowledged write")]
fn the_model_loses_a_write_if_a_stop_only_disables_the_unit() {
    start_anything_at_each_point(1, true);
}

#[test]
fn a_server_that_is_forced_to_run_after_its_stop_loses_no_write() {
    for size in 1..=5 {
        at_each_point(size, |cluster, direction, rest| {
            let stopped = cluster.stopped_hosts();
            // Any of the stopped hosts run the old server together for a while.
            for chosen in 1..1_u32 << stopped.len() {
                let is_chosen =
                    |(bit, host): (u32, &usize)| (chosen >> bit & 1 == 1).then_some(*host);
                let hosts: Vec<_> = (0..).zip(&stopped).filter_map(is_chosen).collect();
                let mut cluster = cluster.clone();
                hosts.iter().for_each(|host| cluster.force_start(*host, direction.source()));
                hosts.iter().for_each(|host| cluster.stop_by_hand(*host));
                for (host, step) in rest {
                    cluster.copy_export(cluster.converter(), *host);
                    drop(cluster.run(*host, *step, WHOLE));
                }
                cluster.follow_messages(0, direction);
            }
        });
    }
}

#[test]
fn a_store_that_no_move_has_made_is_no_result_of_a_move_in() {
    let mut facts = serving(Route::OwnUnits, 1, Direction::Out).facts(0, Step::UndoStop);
    facts.record.as_mut().unwrap().is_adopted = true;
    facts.etcd.may_start = true;
    assert!(!awaits_verification(&facts));
    for step in [Step::Prepare, Step::Stop, Step::Convert, Step::Start] {
        let reason = decide(step(Direction::In), &facts).unwrap_err().reason;
        assert!(reason.contains("two unrelated stores"), "{reason}");
    }
    assert!(decide(Step::Prepare(Direction::Out), &facts).is_ok());
    facts.metastore = Local { has_data: true, ..Local::default() };
    assert!(decide(Step::Start(Direction::In), &facts).is_ok(), "it reverts `undo stop`");
}

#[test]
fn only_the_moved_data_in_the_intended_server_passes_the_verification() {
    let facts = serving(Route::OwnUnits, 3, Direction::Out).facts(0, Step::UndoStop);
    assert!(awaits_verification(&facts));
    let mut record = facts.record.unwrap();
    let hash = |hash, compacted| Some(KvHash { hash, compacted });
    for member in &mut record.targets {
        member.peer_urls = vec![format!("http://{}", member.name)];
    }
    // A member may have been replaced under another name.
    let mut members = record.targets.clone();
    members[2].name = "new".to_owned();
    let right = Served { server: Server::Metastore, revision: 9, hash: hash(7, 2), members };
    let old = Served { revision: 8, hash: None, ..right.clone() };
    assert_eq!(require_moved_data(&record, &old, &facts.targets), Ok(()), "nothing is recorded");

    record.evidence = Evidence { revision: 9, hash: hash(7, 2), ..Evidence::default() };
    for (served, difference) in [
        (right.clone(), None),
        (Served { revision: 20, hash: None, ..right.clone() }, None),
        (Served { hash: hash(8, 5), ..right.clone() }, None),
        (Served { hash: hash(8, 2), ..right.clone() }, Some("the hash 8 at revision 9, not 7")),
        (old, Some("the revision 8")),
        (Served { server: Server::Etcd, ..right.clone() }, Some("etcd responds")),
        (Served { members: Vec::new(), ..right }, Some("does not include host-1, host-2")),
    ] {
        let reason = require_moved_data(&record, &served, &facts.targets).err().map(|it| it.reason);
        assert_eq!(reason.is_some(), difference.is_some(), "{served:?}");
        assert!(reason.unwrap_or_default().contains(difference.unwrap_or_default()), "{served:?}");
    }
    assert!(require_cluster_id(&record, "it", Some(1), Some(2)).is_err());
}

#[test]
fn an_etcd_that_has_served_is_discarded_only_on_request_and_without_added_members() {
    let mut cluster = serving(Route::OwnUnits, 1, Direction::Out);
    cluster.follow_messages(0, Direction::Out);
    let mut facts = cluster.facts(0, Step::Cancel);
    assert!(decide(Step::Cancel, &facts).is_err());
    facts.discards_writes = true;
    assert!(decide(Step::Cancel, &facts).is_ok());
    facts.added.push(Other { name: "added".to_owned(), seen: Seen::Runs(Server::Etcd) });
    assert!(decide(Step::Cancel, &facts).unwrap_err().reason.contains("gained members"));
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The next step of the manual, whether or not it is refused.
    Continue,
    Mistake {
        host: usize,
        step: usize,
        actions: usize,
    },
    StopByHand(usize),
    Reboot(usize),
    StartWhatIsNotBlocked(usize),
    CancelWithoutTheConverter(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => Just(Event::Continue),
        3 => (0..5_usize, 0..9_usize, 1..9_usize)
            .prop_map(|(host, step, actions)| Event::Mistake { host, step, actions }),
        1 => (0..5_usize).prop_map(Event::StopByHand),
        1 => (0..5_usize).prop_map(Event::Reboot),
        2 => (0..5_usize).prop_map(Event::StartWhatIsNotBlocked),
        1 => (0..5_usize).prop_map(Event::CancelWithoutTheConverter),
    ]
}

proptest! {
    #[test]
    fn after_many_mistakes_the_messages_lead_to_one_store_with_every_write(
        route in 0..3_usize,
        direction in 0..2_usize,
        size in 1..=5_usize,
        events in prop::collection::vec(event(), 0..40),
    ) {
        let route = ROUTES[route];
        let direction = DIRECTIONS[direction];
        let mut cluster = serving(route, size, direction);
        let mut steps = manual(&cluster, route, direction).into_iter();
        for event in events {
            match event {
                Event::Continue => {
                    let Some((host, step)) = steps.next() else { continue };
                    cluster.copy_export(cluster.converter(), host);
                    drop(cluster.run(host, step, WHOLE));
                }
                Event::Mistake { host, step, actions } => {
                    drop(cluster.run(host % size, steps_of(direction)[step], actions));
                }
                Event::StopByHand(host) => cluster.stop_by_hand(host % size),
                Event::Reboot(host) => cluster.reboot(host % size),
                Event::StartWhatIsNotBlocked(host) => {
                    cluster.start_what_is_not_blocked(host % size);
                }
                Event::CancelWithoutTheConverter(host) => {
                    drop(cluster.cancel_without_the_converter(host % size));
                }
            }
        }
        cluster.follow_messages(0, direction);
    }
}
