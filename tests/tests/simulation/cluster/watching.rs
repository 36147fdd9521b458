//! A client of each member that watches all keys. After a restart it goes on where it was.

use metastore_core::domain::watch::WatcherId;
use metastore_core::replica::EventBatch;
use metastore_tests::model::Model;

use crate::checkers::watches::{Stream, everything};
use crate::finding::{Verdict, require};
use crate::member::Member;
use crate::streams::{Parcel, catch_up, parcels};

#[derive(Default)]
pub(crate) struct Watching {
    /// With the number that the hub gave it.
    stream: Option<(WatcherId, Stream)>,
}

impl Watching {
    /// The member has started.
    pub(crate) fn resume(&mut self, member: &mut Member) {
        let next =
            self.stream.as_ref().map_or(member.hub.revision() + 1, |(_, stream)| stream.next);
        let stream = Stream::new(everything(), next);
        self.stream = Some((
            member.hub.watch(everything(), next, metastore_core::domain::auth::Caller::Member),
            stream,
        ));
    }

    /// The member has published events.
    pub(crate) fn publish(
        &mut self,
        member: &mut Member,
        batch: &EventBatch,
        model: &Model,
    ) -> Verdict {
        let parcels = parcels(&member.reader, member.hub.live_deliveries(batch).into_iter());
        self.deliver(parcels, model)
    }

    /// The member reads older events from its store.
    pub(crate) fn catch_up(&mut self, member: &mut Member, model: &Model) -> Verdict {
        let caught = catch_up(member, &|_| true)?;
        for (_, compacted) in caught.compacted {
            // This member may not have applied the newest compaction.
            require(compacted <= model.compacted, || format!("{compacted} is not compacted"))?;
            if let Some((_, stream)) = &mut self.stream {
                let next = stream.next;
                require(next < compacted, || format!("{next} is there, {compacted} is compacted"))?;
                stream.next = compacted;
            }
            self.resume(member);
        }
        self.deliver(caught.parcels, model)
    }

    fn deliver(&mut self, parcels: Vec<Parcel>, model: &Model) -> Verdict {
        let Some((_, stream)) = &mut self.stream else { return Ok(()) };
        for Parcel { events, revision, .. } in parcels {
            stream.deliver(&events, revision, model)?;
        }
        Ok(())
    }

    /// Whether the client has everything up to the newest revision of the member.
    pub(crate) fn is_live(&self, member: &Member) -> bool {
        self.stream.as_ref().is_some_and(|(id, _)| member.hub.is_live(*id))
    }

    /// The client lacks nothing up to `revision`.
    pub(crate) fn check_complete(&mut self, revision: i64, model: &Model) -> Verdict {
        match &mut self.stream {
            Some((_, stream)) => stream.check_complete(revision, model),
            None => Ok(()),
        }
    }
}
