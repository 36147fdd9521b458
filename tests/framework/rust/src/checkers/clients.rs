//! Clients of a real store, whose log no checker can read.
//!
//! The events of a watch are the log, and the model follows them. Each revision must be the work of
//! one command that a client has sent, or the end of a lease. A command whose response was lost is
//! done once or never, and not after a write that was sent later than its bound.
//!
//! Clients report a request before they send it, and a response after they have it. So the order of
//! the reports is that of real time.

use std::collections::BTreeMap;

use metastore_domain::command::Put;
use metastore_domain::{Command, Rejection};
use metastore_messages::mvccpb::Event;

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
/// The service Lock writes the keys with this prefix. The holders check them.
pub const LOCK_PREFIX: &str = "lock/";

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
    /// Commands whose responses were lost, each with the time from which it enters no log.
    lost: BTreeMap<u64, (Command, i64)>,
    /// When the acknowledged writes were sent, by their revisions.
    sent_ms: BTreeMap<i64, i64>,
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
    at_ms: i64,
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

    /// The oldest revision at which [`Self::reads`] still checks a read.
    pub fn oldest(&self) -> i64 {
        self.model.oldest()
    }

    /// A client sends a command that changes keys. Returns the number of the command.
    pub fn sends(&mut self, command: Command) -> u64 {
        self.sent += 1;
        self.waiting.insert(self.sent, Sent { command, floor: self.newest, at_ms: self.now_ms });
        self.sent
    }

    /// The client has the response, with its revision.
    pub fn completed(&mut self, number: u64, response: ClientResponse, revision: i64) -> Verdict {
        let Sent { command, floor, at_ms } = self.waiting.remove(&number).unwrap();
        if response.has_written() {
            self.sent_ms.insert(revision, at_ms);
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

    /// No response came, and the command may be done all the same, if it enters the log within
    /// `bound_ms`.
    pub fn lost(&mut self, number: u64, bound_ms: i64) -> Verdict {
        if let Some(Sent { command, .. }) = self.waiting.remove(&number) {
            self.lost.insert(number, (command, self.now_ms + bound_ms));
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
        let revision = revision_of(&events[0]);
        let known = self.model.revision();
        if revision <= known {
            return Ok(());
        }
        require(revision == known + 1, || {
            format!("a watch has no events between the revisions {known} and {revision}")
        })?;
        self.model.follow(events);
        if !events.iter().all(is_of_lock) {
            self.unexplained.insert(revision, (self.sent, self.now_ms));
        }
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
        let overtaken_ms = self.sent_ms.range(..revision).next_back().map_or(0, |(_, at)| *at);
        let authors = self.lost.iter().filter(|(_, (command, _))| is_author(command));
        let authors: Vec<_> = authors.map(|(number, (_, until))| (*number, *until)).collect();
        // Equal commands cannot be told apart, so those with later bounds stay for later revisions.
        let in_time = authors.iter().filter(|(_, until)| *until >= overtaken_ms);
        if let Some((number, _)) = in_time.min_by_key(|(_, until)| *until) {
            self.lost.remove(number);
            return Ok(());
        }
        let before = events.first().and_then(|event| event.prev_kv.as_ref());
        let id = before.map_or(0, |kv| kv.lease);
        let is_end = id != 0 && is_author(&Command::LeaseRevoke { id, limit: 0 });
        require(is_end || authors.is_empty(), || {
            format!("revision {revision} is the work of a call that failed long before: {events:?}")
        })?;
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
        self.sent_ms = self.sent_ms.split_off(&self.model.oldest());
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn is_of_lock(event: &Event) -> bool {
    event.kv.as_ref().is_some_and(|kv| kv.key.starts_with(LOCK_PREFIX.as_bytes()))
}

fn events_of(store: &Model, revision: i64) -> Vec<Event> {
    store.watch(&everything(), revision, revision)
}

#[cfg(test)]
#[path = "clients_tests.rs"]
mod tests;
