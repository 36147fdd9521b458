//! Tells clients up to which revision their watchers have received all events.
//!
//! A client can ask with a *progress request*, whose response covers all watchers of its stream. A
//! single watcher can also ask for periodic *progress notifications*. Both report the revision of
//! the hub, which is the newest revision whose events the worker has passed to its watchers. A
//! watcher is *live* if it has received all those events, and *lags* otherwise.

use std::sync::Arc;

use metastore_messages::etcdserverpb as pb;

use super::outbox::Outbox;
use super::owner::Owner;
use super::watching::{Inner, ProgressRequest, Watching};
use crate::api::limits::Supply;
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::context::Context;
use crate::api::worker::header;

/// The most progress requests of one stream that may wait. A further request is merged with the
/// last waiting request, and they share one response.
const PROGRESS_REQUESTS_MAX: usize = 64;
/// The watch id of a response that concerns all watchers of its stream.
const ALL_WATCHERS: i64 = -1;

impl Watching {
    /// Answers a progress request as soon as the stream's watchers have every event that a client
    /// can have seen by now. There is no response if one of them lags at that moment.
    pub(crate) fn request_progress(&self, outbox: &Arc<Outbox>) {
        let mut inner = self.inner.lock();
        // A read can return a revision while it is still being written, before it is published as
        // the visible revision. The response must cover that revision too.
        let target = inner.context.replica.status.writing_revision();
        let requests = &mut inner.progress_requests;
        let mut of_stream =
            requests.iter_mut().filter(|request| request.outbox.id() == outbox.id());
        // The stream has a request at this position only if it has reached the limit.
        let last_at_limit = of_stream.nth(PROGRESS_REQUESTS_MAX - 1);
        match last_at_limit {
            Some(last) => last.target = target,
            None => requests.push(ProgressRequest { outbox: Arc::clone(outbox), target }),
        }
        self.mailbox.expedite_until(target);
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
    /// Answers the progress requests, and sends the progress notifications, that are due.
    ///
    /// Both are deferred until the hub reaches the highest revision that was already sent on their
    /// stream, and a request also until the hub reaches its target. They are then removed from
    /// their list. Nothing is sent for them if the outbox is full, or if a watcher that they cover
    /// lags.
    pub(super) fn answer_progress(&mut self) {
        let Self { context, hub, owners, streams, progress_requests, notifications, .. } = self;
        let revision = hub.revision();
        progress_requests.retain(|ProgressRequest { outbox, target }| {
            let is_deferred = revision < outbox.revision().max(*target);
            if is_deferred {
                return true;
            }
            let watchers = streams.get(&outbox.id()).map(|stream| stream.watchers);
            let all_are_live = || watchers == Some(hub.live_count(outbox.id()));
            if outbox.has_space(Supply::Ample) && all_are_live() {
                send_progress(context, outbox, ALL_WATCHERS, revision);
            }
            // The request is removed, even if it got no response.
            false
        });
        notifications.retain(|id| {
            let Some(Owner { outbox, watch_id, .. }) = owners.get(id) else { return false };
            let is_deferred = revision < outbox.revision();
            if is_deferred {
                return true;
            }
            if outbox.has_space(Supply::Ample) && hub.is_live(*id) {
                send_progress(context, outbox, *watch_id, revision);
            }
            // The notification is removed, even if it was not sent.
            false
        });
    }
}

/// Sends a progress response. Clients resume after the revision in its header, so that must be
/// exactly `revision`. The caller must have checked that no earlier header of the stream was
/// higher, because [`Outbox::advance_revision`] returns the higher of the two.
fn send_progress(context: &Context, outbox: &Outbox, watch_id: i64, revision: i64) {
    outbox.push(EncodedResponse::of(&pb::WatchResponse {
        header: Some(header::at(context, outbox.advance_revision(revision))),
        watch_id,
        ..pb::WatchResponse::default()
    }));
}
