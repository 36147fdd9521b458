//! The RPC Authenticate, which checks a password and issues a token.
//!
//! The token is a JWT or a *simple token*, which is random text whose hash is replicated. The
//! number of simple tokens is limited, so a new one may evict older ones.
//! `domain/src/auth/eviction.rs` chooses them, and this file proposes their removal.

use std::sync::{Arc, LazyLock};

use futures_util::future::join_all;
use metastore_domain::Command;
use metastore_domain::auth::{Caller, Evictions, LOGINS_IN_FLIGHT_MAX};
use metastore_domain::command::TokenChange;
use metastore_domain::effects::Response;
use metastore_domain::rejection::AuthError;
use metastore_messages::etcdserverpb as pb;
use metastore_settings::PASSWORD_BYTES_MAX;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

use crate::api::auth::passwords::{Login, PasswordError};
use crate::api::auth::simple;
use crate::api::status;
use crate::api::telemetry::record::{CallRecord, Stage};
use crate::api::wire::response::EncodedResponse;
use crate::api::worker::call::Call;
use crate::api::worker::header;
use crate::api::worker::proposals::{AS_MEMBER, ProposeOptions};
use crate::api::worker::state::Worker;
use crate::clock;
use crate::log_throttle::LogThrottle;

/// The longest name of a new user.
pub(super) const NAME_BYTES_MAX: usize = 1024;

/// Logins are spread over this many queues by user name, so a flood of logins delays few other
/// users. A login waits in its queue for at most the request timeout.
const QUEUES: usize = 16;
static IN_FLIGHT: [Semaphore; QUEUES] =
    [const { Semaphore::const_new(LOGINS_IN_FLIGHT_MAX) }; QUEUES];
static EVICTION_WARNINGS: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);
/// How often a login tries to issue a token. If an earlier release has left a user with the maximum
/// number of tokens, a concurrent login can evict the new token at once.
const ATTEMPTS: usize = 3;

/// If auth is disabled, this fails with etcd's error for that case, upon which clients continue
/// without a token.
pub async fn authenticate(
    call: Call,
    request: pb::AuthenticateRequest,
) -> Result<EncodedResponse, Status> {
    let (name, password) = truncated_credentials(request);
    let auth_revision = check_password(&call, &name, password).await?;
    let context = &call.worker.context;
    let token = match &context.auth.jwt {
        Some(jwt) => {
            jwt.sign(&name, auth_revision, clock::unix_ms() / 1000).ok_or(status::VERIFY_ONLY)?
        }
        None => issue_token(&call, name, auth_revision).await?,
    };
    Ok(EncodedResponse::of(&pb::AuthenticateResponse { header: Some(header::now(context)), token }))
}

/// Returns the name and the password, each truncated to just over its maximum length, which does
/// not change the outcome. This bounds memory: a login may wait for seconds, and any client can
/// start many.
fn truncated_credentials(request: pb::AuthenticateRequest) -> (String, String) {
    let cut = |text: String, bytes_max: usize| {
        let (start, _rest) = text.split_at(text.ceil_char_boundary(bytes_max + 1));
        start.to_owned()
    };
    (cut(request.name, NAME_BYTES_MAX), cut(request.password, PASSWORD_BYTES_MAX))
}

/// Returns the auth revision at which the password was right.
async fn check_password(call: &Call, name: &str, password: String) -> Result<u64, Status> {
    call.linearize().await?;
    let context = &call.worker.context;
    let refuse = |error| Status::from(status::auth(context.refuse(call.actor_named(name), error)));
    let (stored_password, switch) = {
        let tables = context.replica.status.auth();
        (tables.user(name).map(|user| user.password.clone()), tables.switch())
    };
    if !switch.is_enabled {
        return Err(status::auth(AuthError::NotEnabled).into());
    }
    let hash = match stored_password {
        // There is no such user. The login is still verified, so that it takes the usual time.
        None => None,
        // The user exists, and was created without a password.
        Some(None) => return Err(refuse(AuthError::NoPassword)),
        // An empty password never matches, even if the stored hash is the hash of an empty
        // password.
        Some(Some(_hash)) if password.is_empty() => None,
        Some(Some(hash)) => Some(hash.0),
    };
    let address = call.record.connection.address.ip().to_canonical();
    let login = Login { user: name.to_owned(), address, password, hash };
    let verified = context.auth.passwords.verify(login).await;
    call.record.pass(Stage::Hashed);
    match verified {
        Ok(true) => Ok(switch.revision),
        Ok(false) | Err(PasswordError::TooLong) => Err(refuse(AuthError::LoginFailed)),
        Err(PasswordError::TooMany(refused)) => {
            context.telemetry.refusals.note(call.actor_named(name), "too many logins");
            Err(status::too_many(refused))
        }
    }
}

/// Generates a simple token, and waits until its hash is replicated.
async fn issue_token(call: &Call, user: String, auth_revision: u64) -> Result<String, Status> {
    let queue = IN_FLIGHT.get(crc32c::crc32c(user.as_bytes()) as usize % QUEUES);
    let queue = queue.ok_or_else(status::unexpected)?;
    let permit = timeout(call.worker.context.request_timeout(), queue.acquire()).await;
    let permit = permit.map_err(|_elapsed| Status::from(status::TIMED_OUT))?;
    let worker = Arc::clone(&call.worker);
    let record = Arc::clone(&call.record);
    // This runs in its own task, because the evicted tokens must be removed even if the client
    // cancels the call.
    let issuing = tokio::spawn(async move {
        // The task owns the permit until it ends.
        let _permit = permit;
        for _attempt in 0..ATTEMPTS {
            if let Some(token) = try_issue_token(&worker, &record, &user, auth_revision).await? {
                return Ok(token);
            }
        }
        Err(Status::from(status::TIMED_OUT))
    });
    call.outcome_of(issuing).await
}

/// Issues one token, and removes the tokens that it evicts. Returns `None` if a concurrent login
/// has already evicted the new token.
async fn try_issue_token(
    worker: &Worker,
    record: &CallRecord,
    user: &str,
    auth_revision: u64,
) -> Result<Option<String>, Status> {
    let token = simple::generate();
    let hash = simple::hash(token.as_bytes()).ok_or_else(status::unexpected)?;
    let command = Command::Tokens(TokenChange::Issue {
        hash,
        user: user.to_owned(),
        issued_at: auth_revision,
    });
    let options = ProposeOptions::for_call(record, Caller::Member);
    let Response::Evictions(evictions) = worker.propose(command, options).await?.response else {
        // No token needs to be evicted.
        return Ok(Some(token));
    };
    evict(worker, user, evictions).await;
    let stored = worker.context.replica.reader.token(&hash).map_err(|it| status::fault(&it))?;
    let is_valid = stored.is_some_and(|stored| !stored.is_ended());
    Ok(is_valid.then_some(token))
}

/// Proposes the removal of each token in `due`. A failed proposal is not retried, because a later
/// login selects that token again.
async fn evict(worker: &Worker, user: &str, Evictions { due, has_forced_one }: Evictions) {
    let ends = due
        .into_iter()
        .map(|hash| worker.propose(Command::Tokens(TokenChange::end(hash)), AS_MEMBER));
    let ended = join_all(ends).await.into_iter().filter(Result::is_ok).count();
    let evicted = &worker.context.telemetry.metrics.auth_tokens_evicted;
    // `has_forced_one` means that issuing the token has itself ended another one.
    evicted.inc_by(ended as u64 + u64::from(has_forced_one));
    if EVICTION_WARNINGS.allow(clock::monotonic_ms()).is_some() {
        tracing::warn!(
            user,
            total = evicted.get(),
            "a user has too many tokens, so its logins end older ones; make its clients reuse \
             their tokens, or lower METASTORE_AUTH_TOKEN_TTL"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_login_keeps_little_and_a_long_text_stays_too_long() {
        let long = "é".repeat(1 << 20);
        let (name, password) =
            truncated_credentials(pb::AuthenticateRequest { name: long.clone(), password: long });
        assert_eq!((name.capacity(), password.capacity()), (1026, 74));
        let short = pb::AuthenticateRequest { name: "a".to_owned(), password: "b".repeat(72) };
        assert_eq!(truncated_credentials(short.clone()), (short.name, short.password));
    }
}
