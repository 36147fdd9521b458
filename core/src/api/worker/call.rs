//! Defines [`Call`], which gives a handler the context of its request, checks the caller's rights,
//! and proposes commands on the caller's behalf.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use metastore_domain::auth::{Caller, Need, Needs};
use metastore_domain::rejection::AuthError;
use metastore_domain::{Command, Rejection};
use metastore_messages::rpcs::{CLUSTER, HEALTH, MAINTENANCE, Right, Rpc};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::Status;

use super::context::Context;
use super::proposals::{Executed, ProposeOptions};
use super::state::Worker;
use crate::api::auth::audit::{self, Actor};
use crate::api::auth::{Credentials, Remote};
use crate::api::error::RequestError;
use crate::api::limits::{Connection, MemoryKind, Share};
use crate::api::status;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::api::telemetry::rpc_metrics::RpcMetrics;
use crate::replica::{Unreadable, Withheld};

pub(crate) static TIMEOUT_HEADER: HeaderName = HeaderName::from_static("grpc-timeout");
/// Metadata by which etcd's clients ask for an error when the member knows no leader.
static HAS_LEADER_HEADER: HeaderName = HeaderName::from_static("hasleader");

/// One call of an RPC.
pub struct Call {
    /// The worker of the client's connection.
    pub worker: Arc<Worker>,
    /// The RPC, the client's address (`connection`), the deadline, the trace, and the stages that
    /// the call has passed. The record lives until the last byte of the response is sent.
    pub record: Arc<CallRecord>,
    /// The request's head: its headers are the gRPC metadata, and its URI contains `:authority`. It
    /// is boxed, because a handler's future contains several copies of the call.
    pub metadata: Box<Parts>,
    /// Auth was on when the call began, and the call named no valid user.
    pub is_unauthenticated: bool,
    remote: Arc<Remote>,
    credentials: Mutex<Credentials>,
}

/// Omits the metadata, which contains the auth token.
impl std::fmt::Debug for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call").field("record", &self.record).finish_non_exhaustive()
    }
}

impl Call {
    pub fn new(
        worker: Arc<Worker>,
        remote: Arc<Remote>,
        rpc: &'static RpcMetrics,
        metadata: Parts,
    ) -> Result<Self, Status> {
        let context = &worker.context;
        let headers = &metadata.headers;
        let (credentials, connection) = identify(context, &remote, headers)?;
        let tables = context.replica.status.auth();
        // If the caller is a valid user, `recognize_user` returns `true`, and also stops counting
        // the connection against the memory budget for unauthenticated callers.
        let is_unauthenticated =
            tables.is_enabled() && !remote.recognize_user(credentials.caller.as_ref(), &tables);
        let trace = context.telemetry.traces.ids(headers, rpc.definition);
        let record = Arc::new(CallRecord::new(rpc, connection, deadline(headers), trace));
        let metadata = Box::new(metadata);
        let credentials = Mutex::new(credentials);
        Ok(Self { worker, record, metadata, is_unauthenticated, remote, credentials })
    }

    pub fn remote(&self) -> &Remote {
        &self.remote
    }

    /// An empty share of the memory budget for this call's client.
    pub fn memory(&self, kind: MemoryKind) -> Share {
        self.worker.context.admission.memory.share(kind, &self.record.connection.client.memory)
    }

    /// Checks the right that the table of RPCs requires for this RPC. If the right depends on the
    /// request, the handler must check it instead.
    pub async fn authorize_rpc(&self) -> Result<(), Status> {
        let need = match self.record.rpc.definition.right {
            // The last two depend on the keys, the user or the role that the request names.
            Right::Open | Right::Keys | Right::RootOrSelf => return Ok(()),
            Right::User => Need::User,
            Right::Root => Need::Root,
        };
        self.authorize(&need).await.map(drop)
    }

    /// Returns the caller if it may make this request. A refusal is written to the audit log.
    pub async fn authorize(&self, request: &(impl Needs + Sync)) -> Result<Caller, Status> {
        self.check_twice(request).await?.map_err(|error| self.refuse(error))
    }

    /// Checks the caller's rights. After a refusal, waits until this member has caught up and
    /// checks again, because the token or the permission may have been created through another
    /// member and not be applied here yet. The inner error is the refusal.
    pub async fn check_twice(
        &self,
        request: &(impl Needs + Sync),
    ) -> Result<Result<Caller, AuthError>, Status> {
        let error = match self.check(request)? {
            Err(error) => error,
            allowed => return Ok(allowed),
        };
        // This future is boxed, so that it does not make the future of every call larger.
        Box::pin(self.worker.catch_up()).await?;
        // `Denied` means that the identity was valid. The call keeps that identity, even if its JWT
        // has expired during the wait.
        if error != AuthError::Denied {
            self.identify_again()?;
        }
        self.check(request)
    }

    /// Checks the rights against what this member has applied. The inner error is the refusal.
    pub fn check(&self, request: &impl Needs) -> Result<Result<Caller, AuthError>, Status> {
        // The standby may have begun to refuse this caller since the call began.
        if let Some(refused) = self.refusal_for_source() {
            return Err(refused);
        }
        let replica = &self.worker.context.replica;
        let caller = match self.caller() {
            Some(caller) => caller,
            None if replica.status.auth().is_enabled() => return Ok(Err(AuthError::InvalidToken)),
            None => Caller::Anonymous,
        };
        match replica.reader.check_rights(&caller, request) {
            Ok(()) => Ok(Ok(caller)),
            Err(Unreadable::Rejected(Rejection::Auth(error))) => Ok(Err(error)),
            Err(error) => Err(status::unreadable(&error)),
        }
    }

    /// The error of a standby for a call that its source might refuse.
    pub fn refusal_for_source(&self) -> Option<Status> {
        refusal_for_source(&self.worker.context, &self.remote, self.record.rpc.definition)
    }

    /// Waits until [`Self::refusal_for_source`] applies to this call, which is a stream.
    pub fn until_refused_for_source(&self) -> impl Future<Output = Status> + use<> {
        let context = Arc::clone(&self.worker.context);
        let remote = Arc::clone(&self.remote);
        let rpc = self.record.rpc;
        async move {
            loop {
                let began = context.following.began_refusing.notified();
                if let Some(refused) = refusal_for_source(&context, &remote, rpc.definition) {
                    return refused;
                }
                began.await;
            }
        }
    }

    /// Returns `None` if the token is invalid.
    pub fn caller(&self) -> Option<Caller> {
        self.credentials.lock().caller.clone()
    }

    /// Identifies the caller again, because this member may have applied the token's creation since
    /// the call began.
    pub fn identify_again(&self) -> Result<(), Status> {
        let context = &self.worker.context;
        let (credentials, _connection) = identify(context, &self.remote, &self.metadata.headers)?;
        let tables = context.replica.status.auth();
        self.remote.recognize_user(credentials.caller.as_ref(), &tables);
        *self.credentials.lock() = credentials;
        Ok(())
    }

    /// Makes later checks fail if the call's JWT has expired. A stream calls this for each request.
    pub fn forget_caller_if_jwt_expired(&self) {
        let mut credentials = self.credentials.lock();
        if credentials.expires_s.is_some_and(|at| crate::clock::unix_ms() / 1000 >= at) {
            credentials.caller = None;
        }
    }

    /// Keeps the call's simple token (a random token, as opposed to a JWT) from expiring while the
    /// result is alive.
    pub fn hold_token(&self) -> Option<Arc<()>> {
        let hash = self.credentials.lock().token_hash?;
        Some(self.worker.context.auth.in_use.note(hash))
    }

    /// The caller and the RPC, for an audit line.
    pub fn actor(&self) -> Actor {
        self.actor_named(audit::user(self.caller().as_ref()))
    }

    pub fn actor_named(&self, user: &str) -> Actor {
        Actor::client(user, self.record.connection.address, self.record.rpc.definition.method)
    }

    /// Logs and counts a refusal.
    pub fn refuse(&self, error: AuthError) -> Status {
        status::auth(self.worker.context.refuse(self.actor(), error)).into()
    }

    /// Like [`Self::authorize`], for a write. If the call has a token although auth is off on this
    /// member, this first catches up. Auth may already be enabled on the other members, which would
    /// refuse a write that names no user.
    pub async fn authorize_write(&self, request: &(impl Needs + Sync)) -> Result<Caller, Status> {
        if self.credentials.lock().has_unverified_token {
            Box::pin(self.worker.catch_up()).await?;
            self.identify_again()?;
        }
        self.authorize(request).await
    }

    /// Checks the caller's rights, replicates a command and waits until it is applied.
    pub async fn propose(&self, command: Command) -> Result<Executed, RequestError> {
        let caller = self.authorize_write(&command).await?;
        // Rights are checked again when the command is applied, and such a refusal is audited too.
        // A change of users or roles can also fail with auth errors that are not refusals, such as
        // an unknown user.
        let is_about_users = matches!(command, Command::Auth(_));
        let is_refusal = move |error: AuthError| {
            !is_about_users || matches!(error, AuthError::Denied | AuthError::OldRevision)
        };
        match self.worker.propose(command, ProposeOptions::for_call(&self.record, caller)).await {
            Err(RequestError::Rejected(Rejection::Auth(error))) if is_refusal(error) => {
                Err(self.refuse(error).into())
            }
            outcome => outcome,
        }
    }

    /// Waits for a task that proposes on behalf of this call. The task keeps running if the call is
    /// cancelled, so that it can handle the outcome, but the proposal is then withdrawn.
    pub async fn outcome_of<T>(&self, task: JoinHandle<Result<T, Status>>) -> Result<T, Status> {
        let mut withdrawal = Withdrawal(Some(self));
        let outcome = task.await;
        withdrawal.disarm();
        outcome.map_err(|_stopping| Status::from(status::STOPPED))?
    }

    /// Waits until the store has every write that was acknowledged before this call.
    pub async fn linearize(&self) -> Result<(), Status> {
        let outcome = self.worker.linearize().await;
        self.record.pass(Stage::Linearized);
        Ok(outcome?)
    }

    /// Whether the client wants an error when this member knows no leader.
    pub fn needs_leader(&self) -> bool {
        self.metadata
            .headers
            .get(&HAS_LEADER_HEADER)
            .is_some_and(|value| value.as_bytes() == b"true")
    }
}

/// When dropped, withdraws the proposal of the call.
struct Withdrawal<'c>(Option<&'c Call>);

impl Withdrawal<'_> {
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.0
            && let Some(counter) = call.record.withdraw()
        {
            call.worker.context.replica.inbox.withdraw(counter);
        }
    }
}

/// A standby is a live copy of another cluster, its source, and must not be more open than that
/// source. `server/standby/access.rs` describes the two cases.
fn refusal_for_source(context: &Context, remote: &Remote, rpc: &Rpc) -> Option<Status> {
    let member_status = &context.replica.status;
    if !member_status.is_standby() || rpc.service == HEALTH {
        return None;
    }
    if remote.lacks_certificate && !member_status.auth().is_enabled() {
        return Some(status::needs_certificate());
    }
    if !member_status.state().lacks_source_users {
        return None;
    }
    match (rpc.service, rpc.method) {
        // An operator inspects the member with these, and they return no data.
        (CLUSTER, "MemberList") | (MAINTENANCE, "Status") => None,
        _ => Some(status::withheld(Withheld::SourceUsers)),
    }
}

fn identify(
    context: &Context,
    remote: &Remote,
    metadata: &HeaderMap,
) -> Result<(Credentials, Arc<Connection>), Status> {
    remote
        .identify(metadata, &context.auth, &context.replica.reader, &context.admission.rates)
        .map_err(|fault| status::fault(&fault))
}

/// When the client stops waiting for the response.
pub(crate) fn deadline(metadata: &HeaderMap) -> Option<Instant> {
    let timeout = metadata.get(&TIMEOUT_HEADER).and_then(parse_timeout)?;
    Instant::now().checked_add(timeout)
}

/// Parses a `grpc-timeout` value, which consists of at most eight digits and a unit.
fn parse_timeout(value: &HeaderValue) -> Option<Duration> {
    let (digits, unit) = value.to_str().ok()?.split_at_checked(value.len().checked_sub(1)?)?;
    let is_number = digits.len() <= 8 && digits.bytes().all(|digit| digit.is_ascii_digit());
    if !is_number {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_has_up_to_eight_digits_and_a_unit() {
        for (text, expected) in [
            ("5S", Some(Duration::from_secs(5))),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("4999871u", Some(Duration::from_micros(4_999_871))),
            ("0m", Some(Duration::ZERO)),
            ("7n", Some(Duration::from_nanos(7))),
            ("123456789n", None),
            ("+5S", None),
            ("S", None),
            ("5", None),
            ("", None),
            ("5s", None),
        ] {
            assert_eq!(parse_timeout(&HeaderValue::from_static(text)), expected, "{text}");
        }
    }
}
