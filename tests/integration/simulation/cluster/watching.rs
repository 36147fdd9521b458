//! A client of each member that watches all keys. After a restart it goes on where it was. In a run
//! with users, some of them watch too, until they lose their rights or the member stops.

use std::collections::BTreeMap;

use metastore_core::replica::{EventBatch, Outputs};
use metastore_domain::auth::Caller;
use metastore_domain::watch::{StreamId, WatcherId};
use metastore_tests::model::Model;

use crate::checkers::history::History;
use crate::checkers::revocations::Callers;
use crate::checkers::watches::{Stream, everything};
use crate::finding::{Verdict, require};
use crate::member::Member;
use crate::streams::{Parcel, catch_up, parcels};

const USERS_MAX: usize = 4;

#[derive(Default)]
pub(crate) struct Watching {
    /// With the number that the hub gave it.
    stream: Option<(WatcherId, Stream)>,
    of_users: BTreeMap<u64, Stream>,
    callers: Callers,
}

impl Watching {
    /// The member has started.
    pub(crate) fn resume(&mut self, member: &mut Member) {
        (self.of_users, self.callers) = Default::default();
        self.watch_everything(member);
    }

    fn watch_everything(&mut self, member: &mut Member) {
        let next =
            self.stream.as_ref().map_or(member.hub.revision() + 1, |(_, stream)| stream.next);
        let stream = Stream::new(everything(), next);
        let id = member.hub.watch(StreamId(0), everything(), next, Caller::Member);
        self.stream = Some((id, stream));
    }

    /// A user watches, if it has the right.
    pub(crate) fn add_user(
        &mut self,
        member: &mut Member,
        history: &History,
        caller: Caller,
        stream: Stream,
    ) -> Verdict {
        if self.of_users.len() < USERS_MAX
            && let Some(id) = self.callers.watch(member, history, caller, &stream)?
        {
            self.of_users.insert(id, stream);
        }
        Ok(())
    }

    /// Returns the number of watchers that have ended. As in `core/src/server`, the hub is asked
    /// only if the outputs announce a change of rights.
    pub(crate) fn end_revoked(
        &mut self,
        member: &mut Member,
        outputs: &Outputs,
        history: &History,
    ) -> Verdict<usize> {
        if outputs.changed_rights {
            let ended = self.callers.take_revoked(member, history)?;
            self.of_users.retain(|id, _| !ended.contains(id));
            return Ok(ended.len());
        }
        if outputs.wrote {
            self.callers.check_rights(member, history)?;
        }
        Ok(0)
    }

    /// The member has published events.
    pub(crate) fn publish(
        &mut self,
        member: &mut Member,
        batch: &EventBatch,
        history: &History,
    ) -> Verdict {
        let parcels = parcels(&member.reader, member.hub.live_deliveries(batch).into_iter());
        self.deliver(member, parcels, history)
    }

    /// The member reads older events from its store.
    pub(crate) fn catch_up(&mut self, member: &mut Member, history: &History) -> Verdict {
        let caught = catch_up(member, &|_| true)?;
        let model = &history.model;
        for (WatcherId(id), compacted) in caught.compacted {
            // This member may not have applied the newest compaction.
            require(compacted <= model.compacted, || format!("{compacted} is not compacted"))?;
            if self.of_users.remove(&id).is_some() {
                self.callers.remove(id);
                continue;
            }
            if let Some((_, stream)) = &mut self.stream {
                let next = stream.next;
                require(next < compacted, || format!("{next} is there, {compacted} is compacted"))?;
                stream.next = compacted;
            }
            self.watch_everything(member);
        }
        self.deliver(member, caught.parcels, history)
    }

    fn deliver(&mut self, member: &Member, parcels: Vec<Parcel>, history: &History) -> Verdict {
        for Parcel { watcher, events, revision } in parcels {
            if let Some(stream) = self.of_users.get_mut(&watcher) {
                self.callers.check_events(member, history, watcher, &events)?;
                stream.deliver(&events, revision, &history.model)?;
            } else if let Some((_, stream)) = &mut self.stream {
                stream.deliver(&events, revision, &history.model)?;
            }
        }
        Ok(())
    }

    /// Whether the client has everything up to the newest revision of the member.
    pub(crate) fn is_live(&self, member: &Member) -> bool {
        self.stream.as_ref().is_some_and(|(id, _)| member.hub.is_live(*id))
    }

    /// No client lacks anything up to `revision`.
    pub(crate) fn check_complete(&mut self, revision: i64, model: &Model) -> Verdict {
        let of_all = self.stream.iter_mut().map(|(_, stream)| stream);
        of_all
            .chain(self.of_users.values_mut())
            .try_for_each(|it| it.check_complete(revision, model))
    }
}
