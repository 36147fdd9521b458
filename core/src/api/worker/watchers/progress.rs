//! Progress requests and progress notifications, which tell clients how far their watchers are.

use std::sync::Arc;

use metastore_messages::etcdserverpb as pb;

use super::outbox::Outbox;
use super::owner::Owner;
use super::watching::{Inner, ProgressRequest, Watching};
use crate::api::limits::Supply;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::context::Context;
use crate::api::worker::header;

/// Progress requests of one stream that wait for events. Further ones share the last response.
const PROGRESS_REQUESTS_MAX: usize = 64;
/// The watch id of a response that concerns all watchers of its stream.
const ALL_WATCHERS: i64 = -1;

impl Watching {
    /// Answers a progress request as soon as the stream's watchers have every event that a client
    /// can have seen by now. There is no response if one of them lags at that moment.
    pub(crate) fn request_progress(&self, outbox: &Arc<Outbox>) {
        let mut inner = self.inner.lock();
        let target = inner.context.replica.status.writing_revision();
        let requests = &mut inner.progress_requests;
        let mut of_stream =
            requests.iter_mut().filter(|request| request.outbox.id() == outbox.id());
        match of_stream.nth(PROGRESS_REQUESTS_MAX - 1) {
            Some(last) => last.target = target,
            None => requests.push(ProgressRequest { outbox: Arc::clone(outbox), target }),
        }
        self.mailbox.expect(target);
        inner.answer_progress();
    }

    /// Sends a progress notification to each watcher that asked for them and got no events since
    /// the last call.
    pub fn notify_progress(&self) {
        let mut inner = self.inner.lock();
        let mut due = Vec::new();
        for (id, owner) in inner.owners.iter_mut().filter(|(_, owner)| owner.progress_notify) {
            if !owner.got_events {
                due.push(*id);
            }
            owner.got_events = false;
        }
        inner.notifications = due;
        inner.answer_progress();
    }
}

impl Inner {
    /// Sends the progress notifications that are due. One waits while the hub is behind a header
    /// that its stream has sent.
    pub(super) fn answer_progress(&mut self) {
        let Self { context, hub, owners, streams, progress_requests, notifications, .. } = self;
        let revision = hub.revision();
        progress_requests.retain(|ProgressRequest { outbox, target }| {
            let waits = revision < outbox.revision().max(*target);
            let count = streams.get(&outbox.id()).map(|stream| stream.watchers);
            if !waits
                && outbox.has_space(Supply::Ample)
                && count == Some(hub.live_count(outbox.id()))
            {
                send_progress(context, outbox, ALL_WATCHERS, revision);
            }
            waits
        });
        notifications.retain(|id| {
            let Some(Owner { outbox, watch_id, .. }) = owners.get(id) else { return false };
            let waits = revision < outbox.revision();
            if !waits && outbox.has_space(Supply::Ample) && hub.is_live(*id) {
                send_progress(context, outbox, *watch_id, revision);
            }
            waits
        });
    }
}

/// Sends a progress notification. Clients resume after its revision, so that is never raised: the
/// caller has checked that no earlier header has a higher one.
fn send_progress(context: &Context, outbox: &Outbox, watch_id: i64, revision: i64) {
    outbox.push(EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::at(context, outbox.header_revision(revision))),
        watch_id,
        ..pb::WatchResponse::default()
    }));
}
