//! A client of one member at a time. It reports its requests and responses to the checkers.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::checkers::finding::{Verdict, require};
use crate::checkers::reads::Seen;
use crate::client::response::Found;
use crate::client::{CallResult, Client, revision};
use crate::model::convert;
use metastore_messages::etcdserverpb as pb;
use tokio::time::timeout;
use tonic::Status;

use super::errors::{
    COMPACTED, CORRUPT, NOT_FOLLOWING, bound_ms, is_temporary, is_unsent, refusal,
};
use super::mix::Write;
use super::shared::Shared;

/// How long a client waits for a response: longer than the request timeout. A paused member sends
/// none.
pub(super) const TIMEOUT: Duration = Duration::from_secs(8);
/// The bound of a write that can wait in a buffer before it reaches the member that proposes it. No
/// fault lasts this long.
const IN_TRANSIT_MS: i64 = 180_000;

/// The response to a call, or an error if it takes too long.
pub(super) async fn in_time<T>(call: impl Future<Output = CallResult<T>>) -> CallResult<T> {
    within(TIMEOUT, call).await
}

pub(super) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = CallResult<T>>,
) -> CallResult<T> {
    let result = timeout(limit, call).await;
    result.unwrap_or_else(|_late| Err(Status::deadline_exceeded("the member does not answer")))
}

pub(super) struct Session {
    pub(super) shared: Arc<Shared>,
    /// The members that it uses. `None`: all.
    site: Option<Range<usize>>,
    index: usize,
    /// `None` until it has logged in at the member.
    client: Option<Client>,
    /// After this time, it cancels a login, a write or a read.
    pub(super) timeout: Duration,
    /// The header of the last response to a read.
    pub(super) header: pb::ResponseHeader,
}

impl Session {
    /// A client of the member at `index`, modulo the number of members.
    pub(super) fn new(shared: &Arc<Shared>, index: usize) -> Self {
        Self {
            shared: Arc::clone(shared),
            site: None,
            index: index % shared.used.load(Ordering::SeqCst),
            client: None,
            timeout: TIMEOUT,
            header: pb::ResponseHeader::default(),
        }
    }

    /// A client that uses only these members.
    pub(super) fn of_site(shared: &Arc<Shared>, site: Range<usize>) -> Self {
        Self { index: site.start, site: Some(site), ..Self::new(shared, 0) }
    }

    /// Takes the next member.
    pub(super) fn move_on(&mut self) {
        let used = 0..self.shared.used.load(Ordering::SeqCst);
        let members = self.site.clone().unwrap_or(used);
        self.index = members.start + (self.index + 1 - members.start) % members.len();
        self.client = None;
    }

    /// The connection to the current member. `None`: the login has failed.
    pub(super) async fn client(&mut self) -> Option<Client> {
        if self.client.is_none() {
            let login = self.shared.access.connect(&self.shared.urls[self.index]);
            match within(self.timeout, login).await {
                Ok(client) => self.client = Some(client),
                Err(status) => self.failed(&status).await,
            }
        }
        self.client.clone()
    }

    /// A call has failed. The next one goes to another member.
    pub(super) async fn failed(&mut self, status: &Status) {
        let is_expected = is_temporary(status) || self.is_refused_by_site(status);
        self.assert_ok(require(is_expected, || format!("an undocumented error: {status:?}")));
        self.move_on();
        self.shared.back_off().await;
    }

    /// Whether etcd has refused a call during a take-over, which a standby must hide, or a standby
    /// has refused it because it cannot forward.
    fn is_refused_by_site(&self, status: &Status) -> bool {
        (self.index >= self.shared.members && status.message() == CORRUPT)
            || (self.shared.is_chaotic && status.message() == NOT_FOLLOWING)
    }

    pub(super) fn assert_ok(&self, verdict: Verdict) {
        self.shared.assert_ok(self.index, verdict);
    }

    /// Sends a command once. Returns whether it was acknowledged.
    pub(super) async fn write(&mut self, write: Write) -> bool {
        let Some(client) = self.client().await else { return false };
        let command = write.command();
        let sent_ms = self.shared.now_ms();
        let number = self.shared.history().sends(command.clone());
        let status = match within(self.timeout, write.send(&client)).await {
            Ok((revision, response)) => {
                let verdict = self.shared.history().completed(number, response, revision);
                self.assert_ok(verdict);
                self.shared.written.fetch_add(1, Ordering::SeqCst);
                return true;
            }
            Err(status) => status,
        };
        let may_be_in_transit = self.shared.delays_writes[self.index].until_ms() >= sent_ms;
        if let Some(why) = refusal(&status, &command) {
            let verdict = self.shared.history().refused(number, why);
            self.assert_ok(verdict);
            self.move_on();
            self.shared.back_off().await;
            return false;
        }
        let verdict = if is_unsent(&status) || self.is_refused_by_site(&status) {
            self.shared.history().unsent(number)
        } else {
            let bound_ms = if may_be_in_transit { IN_TRANSIT_MS } else { bound_ms(&status) };
            self.shared.history().lost(number, bound_ms)
        };
        self.assert_ok(verdict);
        self.failed(&status).await;
        false
    }

    /// What was found. `None`: the call has failed.
    pub(super) async fn read(&mut self, request: pb::RangeRequest) -> Option<Found> {
        let client = self.client().await?;
        let asked = Some(request.revision).filter(|revision| *revision > 0);
        let is_linearizable = !request.serializable && asked.is_none();
        let floor = if is_linearizable { self.shared.history().newest() } else { 0 };
        let query = convert::range(request.clone());
        match within(self.timeout, client.range(request)).await {
            Ok(response) => {
                let revision = asked.unwrap_or(revision(&response.header));
                self.header = response.header.unwrap_or_default();
                let found = Found::from(response);
                let seen = Seen { revision, query, found: found.clone() };
                let verdict = self.shared.history().reads(floor, seen);
                self.assert_ok(verdict);
                self.shared.read.fetch_add(1, Ordering::Relaxed);
                Some(found)
            }
            Err(status) if asked.is_some() && status.message() == COMPACTED => None,
            Err(status) => {
                self.failed(&status).await;
                None
            }
        }
    }
}
