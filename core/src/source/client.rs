//! The calls to one member of the source, each with a timeout. The source is the cluster, etcd or
//! metastore, that a restore copies or that a standby follows. This file also decides which sources
//! a standby supports, and how their versions differ.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::lease::expiry::TimeToLive;
use metastore_domain::role::AuthVersion;
use metastore_domain::standby::Outcome;
use metastore_messages::{etcdserverpb as pb, mvccpb};
use metastore_settings::{
    LOGIN_PASSWORD_BYTES_MAX, Login, Password, escape_unprintable, invisible_in_password,
    password_text,
};
use pb::auth_client::AuthClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::connect::{self, Access, Watchdog, connect};
use super::error::{FailedChange, SourceError};
use super::failure::{CallFailure, Refusal};

/// The timeout for a call that reads little. etcd's own timeout is 7 seconds.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a call that reads the whole store before it responds.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(1800);
/// A response may contain one large value, or the ids of five million leases.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The key for a call that requires a key, but is made only for its response header.
pub const ANY_KEY: Bytes = Bytes::from_static(b"\0");

/// A client of one member. Its clones share the connection and the token.
#[derive(Debug, Clone)]
pub struct SourceClient {
    pub url: String,
    pub cluster_id: u64,
    pub member_id: u64,
    /// The version that the member reports, shortened and escaped.
    pub version: String,
    pub(super) is_grpc_proxy: bool,
    /// A take-over has deprived the source of its quorum. Reads are then serializable, and watches
    /// require no leader.
    pub is_fenced: bool,
    pub(super) channel: Channel,
    pub(super) watchdog: Arc<Watchdog>,
    login: Option<Login>,
    token: Arc<parking_lot::Mutex<Option<AsciiMetadataValue>>>,
    /// This is locked during a login, so that all calls whose token has expired share one new
    /// login.
    logging_in: Arc<Mutex<()>>,
    /// The renewals that wait for the next batch. The callers bound their number.
    pub(super) renewals: Arc<parking_lot::Mutex<Vec<Renewal>>>,
}

/// The id of a lease, and the channel that receives its new time to live.
pub(super) type Renewal = (i64, oneshot::Sender<i64>);

/// The auth token from a login, which is valid at every member of the source. The value is marked
/// as sensitive, so `Debug` does not print it.
#[derive(Debug, Clone)]
pub struct Token(Option<AsciiMetadataValue>);

/// The result of a read at a revision.
#[derive(Debug, PartialEq)]
pub enum PastRead {
    Read(Option<mvccpb::KeyValue>),
    Compacted,
    Future,
}

/// The result of HashKV.
#[derive(Debug, Clone, Copy)]
pub struct SourceHash {
    pub hash: u32,
    pub revision: i64,
    /// This is −1 before the first compaction.
    pub compacted: i64,
}

impl SourceClient {
    /// Connects, logs in, and asks for the id of the cluster.
    pub async fn connect(url: &str, access: &Access) -> Result<Self, SourceError> {
        Self::connect_with(url, access, None).await
    }

    /// Like [`Self::connect`], but if `token` is given, the client logs in only when the source
    /// refuses that token.
    pub async fn connect_with(
        url: &str,
        access: &Access,
        token: Option<Token>,
    ) -> Result<Self, SourceError> {
        let (channel, watchdog) = connect(url, access).await?;
        let token_value = token.clone().and_then(|Token(value)| value);
        let mut client = Self {
            url: url.to_owned(),
            cluster_id: 0,
            member_id: 0,
            version: String::new(),
            is_grpc_proxy: false,
            is_fenced: false,
            channel,
            watchdog: Arc::new(watchdog),
            login: access.login.clone(),
            token: Arc::new(parking_lot::Mutex::new(token_value)),
            logging_in: Arc::default(),
            renewals: Arc::default(),
        };
        if token.is_none() {
            client.log_in(None).await?;
        }
        let health = within(TIMEOUT, connect::probe(client.channel.clone()));
        let (status, health) = tokio::join!(client.status(), health);
        let status = status?;
        let header = status.header.unwrap_or_default();
        client.cluster_id = header.cluster_id;
        client.member_id = header.member_id;
        let shortened_version = format!("{:.40}", status.version);
        client.version = escape_unprintable(&shortened_version);
        // Unlike a member, etcd's gRPC proxy lacks the health service.
        let proxy_refusal = CallFailure::Refused(Refusal::GrpcProxy);
        client.is_grpc_proxy = health.is_err_and(|error| CallFailure::of(&error) == proxy_refusal);
        if client.cluster_id == 0 {
            return Err(SourceError::not_etcd(url, "it has no cluster id"));
        }
        Ok(client)
    }

    pub fn token(&self) -> Token {
        Token(self.token.lock().clone())
    }

    pub fn set_token(&self, Token(token): Token) {
        *self.token.lock() = token;
    }

    /// Replaces the token by one that has its whole lifetime left.
    pub async fn log_in_again(&self) -> Result<Token, SourceError> {
        let Token(current) = self.token();
        self.log_in(current).await.map(Token)
    }

    pub async fn status(&self) -> Result<pb::StatusResponse, SourceError> {
        let send = async |channel, request| MaintenanceClient::new(channel).status(request).await;
        self.call(TIMEOUT, pb::StatusRequest {}, send).await
    }

    /// The newest revision. The read is linearizable unless the source is fenced.
    pub async fn revision(&self) -> Result<i64, SourceError> {
        let request = pb::RangeRequest { count_only: true, ..self.range_request(ANY_KEY) };
        let send = async |channel, request| KvClient::new(channel).range(request).await;
        Ok(self.call(TIMEOUT, request, send).await?.header.unwrap_or_default().revision)
    }

    /// Reads a key at a revision. The read is linearizable unless the source is fenced.
    pub async fn get(&self, key: Bytes, revision: i64) -> Result<PastRead, SourceError> {
        let send = async |channel, request| {
            let mut client = KvClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
            match client.range(request).await {
                Ok(found) => Ok(found.map(|mut range| PastRead::Read(range.kvs.pop()))),
                Err(status) => match CallFailure::of(&status) {
                    CallFailure::Refused(Refusal::Compacted) => Ok(PastRead::Compacted.into()),
                    CallFailure::Refused(Refusal::FutureRevision) => Ok(PastRead::Future.into()),
                    _ => Err(status),
                },
            }
        };
        self.call(TIMEOUT, pb::RangeRequest { revision, ..self.range_request(key) }, send).await
    }

    fn range_request(&self, key: Bytes) -> pb::RangeRequest {
        pb::RangeRequest { key, serializable: self.is_fenced, ..Default::default() }
    }

    /// The ids of all leases, including those granted just before this call.
    pub async fn leases(&self) -> Result<Vec<i64>, SourceError> {
        // The member lists its leases without asking its leader. A linearizable read first makes it
        // catch up.
        if !self.is_fenced {
            self.revision().await?;
        }
        let send = async |channel, request| {
            let client = LeaseClient::new(channel);
            client.max_decoding_message_size(RESPONSE_BYTES_MAX).lease_leases(request).await
        };
        let listed = self.call(TIMEOUT, pb::LeaseLeasesRequest {}, send).await?;
        Ok(listed.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// The granted time to live in seconds; `None` if the lease does not exist.
    pub async fn granted_ttl(&self, id: i64) -> Result<Option<i64>, SourceError> {
        Ok(self.time_to_live(id).await?.map(|time| time.granted))
    }

    /// Returns `None` if the lease does not exist.
    pub async fn time_to_live(&self, id: i64) -> Result<Option<TimeToLive>, SourceError> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let send =
            async |channel, request| LeaseClient::new(channel).lease_time_to_live(request).await;
        let lease = self.call(TIMEOUT, request, send).await?;
        let time = TimeToLive { granted: lease.granted_ttl, remaining: lease.ttl };
        // For an unknown lease, etcd responds with a granted TTL of 0 instead of an error.
        Ok((time.granted > 0).then_some(time))
    }

    /// The hash at the member's newest revision.
    pub async fn hash(&self) -> Result<SourceHash, SourceError> {
        let send = async |channel, request| MaintenanceClient::new(channel).hash_kv(request).await;
        let response = self.call(LONG_TIMEOUT, pb::HashKvRequest { revision: 0 }, send).await?;
        let revision = response.header.unwrap_or_default().revision;
        Ok(SourceHash { hash: response.hash, revision, compacted: response.compact_revision })
    }

    /// The hash at `revision`, or `None` if that is compacted.
    pub async fn hash_at(&self, revision: i64) -> Result<Option<SourceHash>, SourceError> {
        let send = async |channel, request| MaintenanceClient::new(channel).hash_kv(request).await;
        let response = self.read_unless_compacted(pb::HashKvRequest { revision }, send).await?;
        Ok(response.map(|found| SourceHash {
            hash: found.hash,
            revision,
            compacted: found.compact_revision,
        }))
    }

    /// Whether any key was live at `revision`. A compacted revision has none.
    pub async fn has_keys_at(&self, revision: i64) -> Result<bool, SourceError> {
        let all = pb::RangeRequest { range_end: ANY_KEY, ..self.range_request(ANY_KEY) };
        let request = pb::RangeRequest { revision, count_only: true, ..all };
        let send = async |channel, request| KvClient::new(channel).range(request).await;
        Ok(self.read_unless_compacted(request, send).await?.is_some_and(|range| range.count > 0))
    }

    /// Makes a call that reads the whole store at a revision. Returns `None` if that is compacted.
    async fn read_unless_compacted<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        message: M,
        send: impl Fn(Channel, Request<M>) -> F,
    ) -> Result<Option<T>, SourceError> {
        match self.try_call(LONG_TIMEOUT, message, send).await? {
            Ok(response) => Ok(Some(response)),
            Err(status) if CallFailure::of(&status) == CallFailure::Refused(Refusal::Compacted) => {
                Ok(None)
            }
            Err(status) => Err(self.explain(&status)),
        }
    }

    /// Makes a call, and converts a failure into a sentence for the operator.
    pub(super) async fn call<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        limit: Duration,
        message: M,
        send: impl Fn(Channel, Request<M>) -> F,
    ) -> Result<T, SourceError> {
        let outcome = self.try_call(limit, message, send).await?;
        outcome.map_err(|status| self.explain(&status))
    }

    /// Makes a call that changes the source. The error also tells whether the change may have been
    /// executed.
    pub(super) async fn call_to_change<
        M: Clone,
        T,
        F: Future<Output = Result<Response<T>, Status>>,
    >(
        &self,
        limit: Duration,
        message: M,
        send: impl Fn(Channel, Request<M>) -> F,
    ) -> Result<T, FailedChange> {
        match self.try_call(limit, message, send).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(status)) => {
                let is_refused = matches!(CallFailure::of(&status), CallFailure::Refused(_));
                let outcome = if is_refused { Outcome::Refused } else { Outcome::Unknown };
                Err(FailedChange { outcome, error: SourceError::of(&self.url, &status) })
            }
            // The source has refused the token and the new login has failed, so nothing changed.
            Err(error) => Err(FailedChange { outcome: Outcome::Refused, error }),
        }
    }

    fn explain(&self, status: &Status) -> SourceError {
        // The cluster id is 0 until the first call has succeeded.
        match self.cluster_id {
            0 => SourceError::of_first_call(&self.url, status),
            _ => SourceError::of(&self.url, status),
        }
    }

    /// Makes a call. If the source refuses the token, this logs in and repeats the call once. That
    /// is safe, because the source checks the token before it executes a call.
    ///
    /// The outer error comes from the login, and the inner error from the call.
    pub(super) async fn try_call<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        limit: Duration,
        message: M,
        send: impl Fn(Channel, Request<M>) -> F,
    ) -> Result<Result<T, Status>, SourceError> {
        let attempt = |token: Option<AsciiMetadataValue>| {
            let mut request = Request::new(message.clone());
            if let Some(token) = token {
                request.metadata_mut().insert("token", token);
            }
            within(limit, send(self.channel.clone(), request))
        };
        let Token(token) = self.token();
        let outcome = match attempt(token.clone()).await {
            Err(status) if self.login.is_some() && needs_login(&status) => {
                attempt(self.log_in(token).await?).await
            }
            outcome => outcome,
        };
        Ok(outcome.map(Response::into_inner))
    }

    /// Logs in to replace the token `refused`, and returns the new token. If another call has
    /// already replaced it, this returns the current token. While auth is off, the token is `None`.
    async fn log_in(
        &self,
        refused: Option<AsciiMetadataValue>,
    ) -> Result<Option<AsciiMetadataValue>, SourceError> {
        let _exclusive = self.logging_in.lock().await;
        let Token(current) = self.token();
        let Some(login) = &self.login else { return Ok(current) };
        if current != refused {
            return Ok(current);
        }
        let mut new_token = self.authenticate(login).await?;
        if let Some(value) = &mut new_token {
            value.set_sensitive(true);
        }
        self.token.lock().clone_from(&new_token);
        Ok(new_token)
    }

    /// Sends the user and the password, and returns the token, or `None` if auth is off.
    async fn authenticate(
        &self,
        Login { user, password }: &Login,
    ) -> Result<Option<AsciiMetadataValue>, SourceError> {
        let password = password_text(password, LOGIN_PASSWORD_BYTES_MAX).map_err(|why| {
            let file = match password {
                Password::File(path) => path.display().to_string(),
                Password::Text(_) => String::new(),
            };
            SourceError::Refused(format!("cannot read the source's password file {file}: {why}"))
        })?;
        let request =
            pb::AuthenticateRequest { name: user.clone(), password: password.expose().to_owned() };
        let mut client = AuthClient::new(self.channel.clone());
        match within(TIMEOUT, client.authenticate(request)).await {
            Ok(response) => Ok(response.into_inner().token.parse().ok()),
            Err(status) => match CallFailure::of(&status) {
                CallFailure::Refused(Refusal::AuthIsOff) => Ok(None),
                _ => Err(with_cause(self.explain(&status), invisible_in_password(&password))),
            },
        }
    }

    /// Whether a watch that starts exactly at the compacted revision receives the deletes of that
    /// revision.
    pub fn keeps_compacted_deletes(&self) -> bool {
        is_at_least(&self.version, [3, 5, 16])
    }

    pub fn reports_auth_revision(&self) -> bool {
        is_at_least(&self.version, [3, 5, 0])
    }

    /// Fails if a standby cannot follow this server. [`Self::auth_status`] checks its users.
    pub fn check_supported(&self) -> Result<(), SourceError> {
        let Self { url, version, .. } = self;
        if self.is_grpc_proxy {
            return Err(SourceError::Refused(format!(
                "{url} is etcd's gRPC proxy, which a standby does not support; list the client \
                 URLs of etcd's members in METASTORE_FOLLOW"
            )));
        }
        if !is_at_least(version, [3, 4, 0]) {
            return Err(SourceError::Refused(format!(
                "the source {url} has the version {version:?}, and a standby requires etcd 3.4 or \
                 later; upgrade etcd first"
            )));
        }
        Ok(())
    }

    /// Reads the source's auth status. etcd 3.4 lacks that call, so the result is `None` if it has
    /// neither users nor roles. If etcd 3.4 has any, this fails, because a standby could not detect
    /// a changed password.
    pub async fn auth_status(&self) -> Result<Option<AuthVersion>, SourceError> {
        if self.reports_auth_revision() {
            let send = async |channel, request| AuthClient::new(channel).auth_status(request).await;
            let status = self.call(TIMEOUT, pb::AuthStatusRequest {}, send).await?;
            // This store counts auth revisions from 1, so a reported 0 must compare equal to 1.
            let revision = status.auth_revision.max(1);
            return Ok(Some(AuthVersion { is_enabled: status.enabled, revision }));
        }
        if self.has_users_or_roles().await? {
            let Self { url, version, .. } = self;
            return Err(SourceError::Refused(format!(
                "the source {url} is etcd {version} with users or roles, which a standby does not \
                 support; upgrade etcd to 3.5 first, or delete its users and roles"
            )));
        }
        Ok(None)
    }

    /// Whether the source has enabled auth.
    pub async fn is_auth_enabled(&self) -> Result<bool, SourceError> {
        if self.reports_auth_revision() {
            return Ok(self.auth_status().await?.is_some_and(|status| status.is_enabled));
        }
        // etcd 3.4 reveals it by the way in which it refuses a login without a name.
        let mut client = AuthClient::new(self.channel.clone());
        let login = client.authenticate(pb::AuthenticateRequest::default());
        let Err(status) = within(TIMEOUT, login).await else { return Ok(true) };
        match CallFailure::of(&status) {
            CallFailure::Refused(Refusal::AuthIsOff) => Ok(false),
            CallFailure::Refused(Refusal::Password) => Ok(true),
            _ => Err(self.explain(&status)),
        }
    }

    /// Whether the calls carry a token, which the source issues only while auth is on.
    pub fn has_token(&self) -> bool {
        self.token.lock().is_some()
    }

    async fn has_users_or_roles(&self) -> Result<bool, SourceError> {
        let list_users = async |channel, request| AuthClient::new(channel).user_list(request).await;
        let list_roles = async |channel, request| AuthClient::new(channel).role_list(request).await;
        let (users, roles) = tokio::try_join!(
            self.try_call(TIMEOUT, pb::AuthUserListRequest {}, list_users),
            self.try_call(TIMEOUT, pb::AuthRoleListRequest {}, list_roles)
        )?;
        match (users, roles) {
            (Ok(users), Ok(roles)) => Ok(!users.users.is_empty() || !roles.roles.is_empty()),
            (Err(status), _) | (_, Err(status)) => match CallFailure::of(&status) {
                // These refusals occur only while auth is on, which requires a user.
                CallFailure::Refused(Refusal::NoUser | Refusal::Permission) => Ok(true),
                _ => Err(SourceError::of(&self.url, &status)),
            },
        }
    }
}

/// Adds a likely cause to a refused login.
fn with_cause(error: SourceError, cause: Option<impl Display>) -> SourceError {
    match (error, cause) {
        (SourceError::Unauthorized(why), Some(cause)) => {
            SourceError::Unauthorized(format!("{why}; {cause}"))
        }
        (error, _) => error,
    }
}

fn needs_login(status: &Status) -> bool {
    matches!(CallFailure::of(status), CallFailure::Refused(Refusal::Token | Refusal::NoUser))
}

/// Runs `call`, and fails with `DeadlineExceeded` after `limit`.
pub(super) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_elapsed| Status::deadline_exceeded(format!("timeout after {limit:?}"));
    timeout(limit, call).await.map_err(late)?
}

/// Compares the leading numbers of a version, such as `3.6.0-rc.1`, with `least`, in order.
fn is_at_least(version: &str, least: [u32; 3]) -> bool {
    version.split(['.', '-']).map_while(|part| part.parse::<u32>().ok()).ge(least)
}

#[cfg(test)]
mod tests {
    use super::is_at_least;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for (version, expected) in [
            ("3.5.16", true),
            ("3.10.0", true),
            ("3.6.0-rc.1", true),
            ("3.5.9", false),
            ("3.4.37", false),
            ("", false),
        ] {
            assert_eq!(is_at_least(version, [3, 5, 16]), expected, "{version}");
        }
    }
}
