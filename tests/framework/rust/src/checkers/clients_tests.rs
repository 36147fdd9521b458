use metastore_domain::KeyRange;
use metastore_domain::command::Range;

use super::*;
use crate::checkers::finding::Finding;
use crate::client::requests::{Operation, branches, delete, missing, put, txn};
use crate::model::convert;

/// A store, and what its clients report.
struct Scene {
    store: Model,
    clients: ClientHistory,
    watch: usize,
}

fn write(value: &str) -> Command {
    Command::Put(convert::put(put("k", value)))
}

/// The same if the key is missing.
fn create(value: &str) -> Command {
    Command::Txn(convert::txn(branches([missing("k")], [put("k", value).op()], [])))
}

impl Scene {
    fn new() -> Self {
        let mut clients = ClientHistory::default();
        let watch = clients.watches();
        Self { store: Model::default(), clients, watch }
    }

    /// A client sends the command, and the store does it and answers.
    fn ask(&mut self, command: &Command) -> Verdict {
        let number = self.clients.sends(command.clone());
        let response = self.store.apply(command).unwrap();
        self.clients.completed(number, response, self.store.revision())
    }

    /// The watch delivers what its client lacks.
    fn watch(&mut self) -> Verdict {
        let next = self.clients.next_of(self.watch);
        let events = self.store.watch(&everything(), next, self.store.revision());
        self.clients.shown(self.watch, &events)
    }

    fn read(&self) -> Seen {
        let query = Range::of(KeyRange::all());
        let found = self.store.range(&query).unwrap();
        Seen { revision: self.store.revision(), query, found }
    }
}

#[track_caller]
fn assert_found(verdict: Verdict, what: &str) {
    let Finding(found) = verdict.unwrap_err();
    assert!(found.contains(what), "found for another reason: {found}");
}

#[test]
fn a_correct_history_passes() -> Verdict {
    let mut scene = Scene::new();
    let slow = scene.clients.sends(write("slow"));
    scene.ask(&create("a"))?;
    scene.ask(&create("refused, because the key is there"))?;
    scene.watch()?;
    scene.clients.lost(slow, 0)?;
    let floor = scene.clients.newest();
    scene.clients.reads(floor, scene.read())?;
    scene.ask(&Command::DeleteRange(convert::delete(delete("k"))))?;
    scene.store.apply(&write("slow")).unwrap();
    scene.ask(&Command::Txn(convert::txn(txn([put("other", "b").op(), delete("k").op()]))))?;
    scene.clients.reads(0, scene.read())?;
    scene.watch()?;
    scene.clients.check_watched(scene.store.revision())
}

#[test]
fn a_lost_write_is_found() {
    let mut scene = Scene::new();
    let [first, second] = ["a", "b"].map(|value| scene.clients.sends(write(value)));
    let response = scene.store.apply(&write("a")).unwrap();
    scene.clients.completed(first, response, 2).unwrap();
    // The store forgets it, and the next write gets its revision.
    scene.store = Model::default();
    let response = scene.store.apply(&write("b")).unwrap();
    assert_found(scene.clients.check_watched(2), "a watch lacks it");
    scene.clients.completed(second, response, 2).unwrap();
    assert_found(scene.watch(), "the events of revision 2, which was acknowledged");
}

#[test]
fn an_old_read_is_found() {
    let mut scene = Scene::new();
    let old = scene.read();
    scene.ask(&write("a")).unwrap();
    scene.clients.reads(0, old.clone()).unwrap();
    let floor = scene.clients.newest();
    assert_found(scene.clients.reads(floor, old), "a stale read");
}

#[test]
fn a_read_that_belongs_to_no_revision_is_found() {
    let mut scene = Scene::new();
    scene.ask(&write("a")).unwrap();
    let mut read = scene.read();
    read.found.kvs[0].value = "b".into();
    // It is checked when a watch has delivered its revision.
    scene.clients.reads(0, read).unwrap();
    assert_found(scene.watch(), "a read of revision 2");
}

#[test]
fn a_command_that_is_done_twice_is_found() {
    let mut scene = Scene::new();
    let number = scene.clients.sends(write("a"));
    scene.clients.lost(number, 0).unwrap();
    scene.store.apply(&write("a")).unwrap();
    scene.watch().unwrap();
    scene.store.apply(&write("a")).unwrap();
    assert_found(scene.watch(), "the work of no client");
}

#[test]
fn a_command_that_was_not_sent_explains_no_revision() {
    let mut scene = Scene::new();
    scene.ask(&write("a")).unwrap();
    let command = Command::DeleteRange(convert::delete(delete("k")));
    let number = scene.clients.sends(command.clone());
    scene.clients.unsent(number).unwrap();
    scene.store.apply(&command).unwrap();
    assert_found(scene.watch(), "the work of no client");
}

#[test]
fn a_wrong_comparison_is_found() {
    let mut scene = Scene::new();
    scene.ask(&write("a")).unwrap();
    let number = scene.clients.sends(create("b"));
    // As on a member that does not have the key yet.
    let response = Model::default().apply(&create("b")).unwrap();
    scene.watch().unwrap();
    scene.store.apply(&write("b")).unwrap();
    scene.clients.completed(number, response, 3).unwrap();
    assert_found(scene.watch(), "the answer to Txn");
}

#[test]
fn a_lease_that_ends_early_is_found() {
    for (now_ms, is_early) in [(1999, true), (2000, false)] {
        let mut scene = Scene::new();
        scene.clients.leases.granted(7, 2, 0);
        scene.store.apply(&Command::LeaseGrant { id: 7, ttl: 2 }).unwrap();
        let leased = Put { lease: 7, ..convert::put(put("k", "a")) };
        scene.ask(&Command::Put(leased)).unwrap();
        scene.store.apply(&Command::LeaseRevoke { id: 7, limit: 0 }).unwrap();
        // Any command that waits may be the author, so the end is checked later.
        let slow = scene.clients.sends(write("slow"));
        scene.clients.set_now(now_ms);
        scene.watch().unwrap();
        scene.clients.set_now(5000);
        assert_eq!(scene.clients.lost(slow, 0).is_err(), is_early);
    }
}

#[test]
fn an_event_that_is_missing_and_progress_before_an_event_are_found() {
    let mut scene = Scene::new();
    let behind = scene.clients.watches();
    for value in ["a", "b"] {
        scene.ask(&write(value)).unwrap();
    }
    let newest = scene.store.watch(&everything(), 3, 3);
    assert_found(scene.clients.shown(behind, &newest), "no events between");
    assert_found(scene.clients.progressed(behind, 3, 0), "no watch has events after 1");
    scene.watch().unwrap();
    assert_found(scene.clients.shown(behind, &newest), "events of revisions 2 to 3");
    assert_found(scene.clients.progressed(behind, 3, 0), "events that never came");
}

#[test]
fn old_states_are_forgotten() {
    let mut scene = Scene::new();
    for number in 0..=2 * KEPT {
        scene.ask(&write(&number.to_string())).unwrap();
        scene.watch().unwrap();
    }
    assert!(scene.clients.model.oldest() >= KEPT);
}

#[test]
fn a_failed_write_that_overtakes_one_from_after_its_bound_is_found() {
    for (sent_ms, is_late) in [(100, false), (101, true)] {
        let mut scene = Scene::new();
        let failed = scene.clients.sends(write("old"));
        scene.clients.lost(failed, 100).unwrap();
        scene.clients.set_now(sent_ms);
        scene.ask(&write("new")).unwrap();
        scene.store.apply(&write("old")).unwrap();
        match is_late {
            true => assert_found(scene.watch(), "a call that failed long before"),
            false => scene.watch().unwrap(),
        }
    }
}

#[test]
fn equal_failed_writes_may_take_effect_in_the_order_of_their_bounds() -> Verdict {
    let mut scene = Scene::new();
    let remove = Command::DeleteRange(convert::delete(delete("k")));
    for bound_ms in [1000, 100] {
        let failed = scene.clients.sends(remove.clone());
        scene.clients.lost(failed, bound_ms)?;
    }
    for (now_ms, value) in [(0, "a"), (500, "b")] {
        scene.clients.set_now(now_ms);
        scene.ask(&write(value))?;
        scene.store.apply(&remove).unwrap();
        scene.watch()?;
    }
    Ok(())
}
