//! A watcher gets no event from after its revocation, and is ended only if it has lost its right.

use std::collections::BTreeMap;

use metastore_domain::KeyRange;
use metastore_domain::auth::Caller;
use metastore_domain::watch::{StreamId, WatcherId};
use metastore_messages::mvccpb;

use super::history::History;
use super::users;
use super::watches::Stream;
use crate::finding::{Finding, Verdict, require};
use crate::member::Member;

/// The callers of the watchers of one hub, by the numbers that it gave them.
#[derive(Default)]
pub(crate) struct Callers(BTreeMap<u64, Watcher>);

#[derive(Debug)]
struct Watcher {
    caller: Caller,
    range: KeyRange,
    /// It had its right at this index, and the hub had not ended it.
    checked: u64,
}

impl Callers {
    /// Creates a watcher for `stream` as a serving thread does. `None` if it lacks the right.
    pub(crate) fn watch(
        &mut self,
        member: &mut Member,
        history: &History,
        caller: Caller,
        stream: &Stream,
    ) -> Verdict<Option<u64>> {
        let range = stream.spec.range.clone();
        if !users::check_read(member, history, &caller, &range)? {
            return Ok(None);
        }
        // Several watchers share each of four streams.
        let shared = StreamId(self.0.len() % 4);
        let spec = stream.spec.clone();
        let next = stream.next;
        let WatcherId(id) = member.hub.watch(shared, spec, next, caller.clone());
        self.0.insert(id, Watcher { caller, range, checked: member.position().index });
        Ok(Some(id))
    }

    /// The watcher has ended.
    pub(crate) fn remove(&mut self, id: u64) -> Caller {
        self.0.remove(&id).unwrap().caller
    }

    /// A watcher that has the right now may get any event: it could also read the history.
    pub(crate) fn check_events(
        &self,
        member: &Member,
        history: &History,
        id: u64,
        events: &[mvccpb::Event],
    ) -> Verdict {
        let Watcher { caller, range, .. } = &self.0[&id];
        let has_right = |index| history.auth_at(index).check_read(caller, range).is_ok();
        if has_right(member.position().index) {
            return Ok(());
        }
        events.iter().flat_map(|event| &event.kv).try_for_each(|kv| {
            require(has_right(history.index_of(kv.mod_revision)), || {
                format!(
                    "an event after a revocation: {caller:?} watches {range:?}, and gets {kv:?}"
                )
            })
        })
    }

    /// Returns the watchers that the hub has ended. All others must have their rights.
    pub(crate) fn take_revoked(
        &mut self,
        member: &mut Member,
        history: &History,
    ) -> Verdict<Vec<u64>> {
        let applied = member.position().index;
        let mut ended = Vec::new();
        for (WatcherId(id), error) in member.hub.take_revoked() {
            let watcher = self.0.remove(&id);
            let Watcher { caller, range, checked } = watcher
                .ok_or_else(|| Finding(format!("watcher {id} is revoked, and has no user")))?;
            let is_why = |index| history.auth_at(index).check_read(&caller, &range) == Err(error);
            require((checked..=applied).any(is_why), || {
                format!("{caller:?} watches {range:?}, and is revoked without a reason: {error}")
            })?;
            ended.push(id);
        }
        self.check_rights(member, history)?;
        self.0.values_mut().for_each(|watcher| watcher.checked = applied);
        Ok(ended)
    }

    /// Every watcher has its right.
    pub(crate) fn check_rights(&self, member: &Member, history: &History) -> Verdict {
        let auth = history.auth_at(member.position().index);
        self.0.values().try_for_each(|watcher| {
            require(auth.check_read(&watcher.caller, &watcher.range).is_ok(), || {
                format!("a watcher has lost its right, and goes on: {watcher:?}")
            })
        })
    }
}
