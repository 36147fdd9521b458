//! Clients of a real store, whose log no checker can read.
//!
//! The events of a watch are the log, and the model follows them. Each revision must be the work of
//! one command that a client has sent, or the end of a lease. A command whose response was lost is
//! done once or never, now or later.
//!
//! Clients report a request before they send it, and a response after they have it. So the order of
//! the reports is that of real time.

use std::collections::BTreeMap;

use metastore_core::domain::command::Put;
use metastore_core::domain::{Command, Rejection};
use metastore_proto::mvccpb::Event;

use super::finding::{Verdict, require, same};
use super::leases::Leases;
use super::reads::{Seen, check_fresh, check_seen};
use super::watches::{Stream, everything};
use crate::client::response::ClientResponse;
use crate::model::Model;

/// Serializable reads more than 10,000 revisions behind are not checked, which bounds memory.
const KEPT: i64 = 10_000;
/// A command whose response was lost takes effect within 2 minutes or never: by then its log entry
/// is committed or discarded.
const LOST_MS: i64 = 120_000;

/// What the clients of one store have seen since its first revision.
#[derive(Default)]
pub struct ClientHistory {
    model: Model,
    now_ms: i64,
    /// The newest revision that any client has seen.
    newest: i64,
    /// Commands that were sent so far.
    sent: u64,
    /// Commands that wait for their responses, by their numbers.
    waiting: BTreeMap<u64, Sent>,
    /// Commands whose responses were lost, with the time of the loss.
    lost: BTreeMap<u64, (Command, i64)>,
    /// Revisions that are not yet matched to a command. For each: how many commands had been sent
    /// when a watch showed the revision, and the time of that event.
    unexplained: BTreeMap<i64, (u64, i64)>,
    /// What clients have seen of revisions that no watch has delivered.
    early: BTreeMap<i64, Vec<Observation>>,
    watches: Vec<Stream>,
    pub leases: Leases,
}

struct Sent {
    command: Command,
    /// The newest revision that a client had seen before.
    floor: i64,
}

enum Observation {
    Response(Command, ClientResponse),
    Read(Seen),
}

impl ClientHistory {
    /// Sets the time, in milliseconds since any moment.
    pub fn set_now(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
    }

    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// The newest revision that any client has seen. What begins now must not be older.
    pub fn newest(&self) -> i64 {
        self.newest
    }

    /// A client sends a command that changes keys. Returns the number of the command.
    pub fn sends(&mut self, command: Command) -> u64 {
        self.sent += 1;
        self.waiting.insert(self.sent, Sent { command, floor: self.newest });
        self.sent
    }

    /// The client has the response, with its revision.
    pub fn completed(&mut self, number: u64, response: ClientResponse, revision: i64) -> Verdict {
        let Sent { command, floor } = self.waiting.remove(&number).unwrap();
        if response.has_written() {
            require(revision > floor, || {
                format!("{command:?} made revision {revision}, and {floor} was there before it")
            })?;
        } else {
            check_fresh(revision, floor)?;
        }
        self.observe(revision, Observation::Response(command, response))?;
        self.explain()
    }

    /// The store has refused the command, and never does it.
    pub fn refused(&mut self, number: u64, why: Rejection) -> Verdict {
        if let Rejection::LeaseNotFound(id) = why {
            self.expired(id)?;
        }
        self.unsent(number)
    }

    /// The command has not reached the store, which never does it.
    pub fn unsent(&mut self, number: u64) -> Verdict {
        self.waiting.remove(&number);
        self.explain()
    }

    /// No response came, and the command may be done all the same.
    pub fn lost(&mut self, number: u64) -> Verdict {
        if let Some(Sent { command, .. }) = self.waiting.remove(&number) {
            self.lost.insert(number, (command, self.now_ms));
        }
        while let Some(oldest) = self.lost.first_entry()
            && oldest.get().1 + LOST_MS < self.now_ms
        {
            oldest.remove();
        }
        self.explain()
    }

    /// A client has read. Before a linearizable read began, [`Self::newest`] was `floor`; for
    /// another read it is 0.
    pub fn reads(&mut self, floor: i64, seen: Seen) -> Verdict {
        check_fresh(seen.revision, floor)?;
        self.observe(seen.revision, Observation::Read(seen))
    }

    /// A lease has ended by itself, or so a client was told.
    pub fn expired(&mut self, id: i64) -> Verdict {
        self.leases.expired(id, self.now_ms)
    }

    /// A client begins to watch all keys. Returns the number of its watch.
    pub fn watches(&mut self) -> usize {
        self.watches.push(Stream::new(everything(), self.model.revision() + 1));
        self.watches.len() - 1
    }

    /// The first revision that the client of a watch lacks.
    pub fn next_of(&self, watch: usize) -> i64 {
        self.watches[watch].next
    }

    /// Events have arrived. Those of one revision come together.
    pub fn shown(&mut self, watch: usize, events: &[Event]) -> Verdict {
        for events in events.chunk_by(|a, b| revision_of(a) == revision_of(b)) {
            self.follow(events)?;
        }
        let last = events.last().map_or(0, revision_of);
        self.watches[watch].deliver(events, last, &self.model)?;
        self.newest = self.newest.max(last);
        self.explain()?;
        self.forget();
        Ok(())
    }

    /// The client is told that its watch has everything up to `revision`. Before it asked for that,
    /// [`Self::newest`] was `floor`.
    pub fn progressed(&mut self, watch: usize, revision: i64, floor: i64) -> Verdict {
        require(floor <= revision, || {
            format!("the progress of a watch is {revision}, and a client had seen {floor} before")
        })?;
        let known = self.model.revision();
        require(revision <= known, || {
            format!("the progress of a watch is {revision}, and no watch has events after {known}")
        })?;
        self.watches[watch].check_complete(revision, &self.model)
    }

    /// Every watch has everything up to `revision`.
    pub fn check_watched(&self, revision: i64) -> Verdict {
        let behind = self.watches.iter().find(|watch| watch.next <= revision);
        require(behind.is_none(), || {
            format!("a client has seen revision {revision}, and a watch lacks it: {behind:?}")
        })
    }

    /// The first watch that delivers a revision passes it to the model.
    fn follow(&mut self, events: &[Event]) -> Verdict {
        let (revision, known) = (revision_of(&events[0]), self.model.revision());
        if revision <= known {
            return Ok(());
        }
        require(revision == known + 1, || {
            format!("a watch has no events between the revisions {known} and {revision}")
        })?;
        self.model.follow(events);
        self.unexplained.insert(revision, (self.sent, self.now_ms));
        let seen = self.early.remove(&revision).unwrap_or_default();
        seen.into_iter().try_for_each(|observation| self.check(revision, observation))
    }

    fn observe(&mut self, revision: i64, observation: Observation) -> Verdict {
        self.newest = self.newest.max(revision);
        if revision <= self.model.revision() {
            return self.check(revision, observation);
        }
        self.early.entry(revision).or_default().push(observation);
        Ok(())
    }

    fn check(&mut self, revision: i64, observation: Observation) -> Verdict {
        match observation {
            Observation::Response(command, response) => {
                self.check_command(&command, response, revision)
            }
            Observation::Read(_) if revision < self.model.oldest() => Ok(()),
            Observation::Read(seen) => check_seen(&seen, &self.model),
        }
    }

    fn check_command(
        &mut self,
        command: &Command,
        response: ClientResponse,
        revision: i64,
    ) -> Verdict {
        let has_written = response.has_written();
        let mut store = self.store_at(revision - i64::from(has_written), command);
        let wanted = store.apply(command);
        same(
            format_args!("the answer to {command:?}, and the revision after it"),
            &(Ok(response), revision),
            &(wanted, store.revision()),
        )?;
        if !has_written {
            return Ok(());
        }
        same(
            format_args!("the events of revision {revision}, which was acknowledged"),
            &events_of(&self.model, revision),
            &events_of(&store, revision),
        )?;
        let is_first = self.unexplained.remove(&revision).is_some();
        require(is_first, || format!("revision {revision} has another author than {command:?}"))
    }

    /// Finds the command behind each revision that no response has named. Postpones a revision
    /// while a command that was sent before the watch event still waits for its response.
    fn explain(&mut self) -> Verdict {
        while let Some((&revision, &(sent, shown_ms))) = self.unexplained.first_key_value()
            && self.waiting.keys().next().is_none_or(|oldest| *oldest > sent)
        {
            self.unexplained.remove(&revision);
            self.find_author(revision, shown_ms)?;
        }
        Ok(())
    }

    /// The author is a command whose response was lost, or the end of a lease. `shown_ms`: when a
    /// watch showed the revision.
    fn find_author(&mut self, revision: i64, shown_ms: i64) -> Verdict {
        let events = events_of(&self.model, revision);
        let is_author = |command: &Command| {
            let mut store = self.store_at(revision - 1, command);
            store.apply(command).is_ok() && events_of(&store, revision) == events
        };
        let author = self.lost.iter().find(|(_, (command, _))| is_author(command));
        if let Some(number) = author.map(|(number, _)| *number) {
            self.lost.remove(&number);
            return Ok(());
        }
        let before = events.first().and_then(|event| event.prev_kv.as_ref());
        let id = before.map_or(0, |kv| kv.lease);
        let is_end = id != 0 && is_author(&Command::LeaseRevoke { id, limit: 0 });
        require(is_end, || format!("revision {revision} is the work of no client: {events:?}"))?;
        self.leases.expired(id, shown_ms)
    }

    /// The store at `revision`, with the lease that the command names.
    fn store_at(&self, revision: i64, command: &Command) -> Model {
        let mut store = self.model.as_of(revision);
        if let Command::Put(Put { lease: id, .. }) | Command::LeaseRevoke { id, .. } = command {
            store.leases.insert(*id, 1);
        }
        store
    }

    /// Forgets the states that nothing needs any more.
    fn forget(&mut self) {
        let newest = self.model.revision();
        if newest - self.model.oldest() < 2 * KEPT {
            return;
        }
        let waiting = self.waiting.values().map(|sent| sent.floor);
        let watches = self.watches.iter().map(|watch| watch.next - 1);
        let unexplained = self.unexplained.keys().map(|revision| revision - 1);
        let needed = waiting.chain(watches).chain(unexplained).min().unwrap_or(newest);
        self.model.forget(needed.min(newest - KEPT));
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn events_of(store: &Model, revision: i64) -> Vec<Event> {
    store.watch(&everything(), revision, revision)
}

#[cfg(test)]
mod tests {
    use metastore_core::api::etcd::convert;
    use metastore_core::domain::KeyRange;
    use metastore_core::domain::command::Range;

    use super::*;
    use crate::checkers::finding::Finding;
    use crate::client::requests::{Operation, branches, delete, missing, put, txn};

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
        scene.clients.lost(slow)?;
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
        scene.clients.lost(number).unwrap();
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
            assert_eq!(scene.clients.lost(slow).is_err(), is_early);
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
}
