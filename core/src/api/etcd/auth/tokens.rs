//! Issues a simple token, and ends the tokens that it evicts (`domain/src/auth/eviction.rs`).

use std::sync::{Arc, LazyLock};

use futures_util::future::join_all;
use metastore_domain::Command;
use metastore_domain::auth::{Caller, Evictions, LOGINS_IN_FLIGHT_MAX};
use metastore_domain::command::TokenChange;
use metastore_domain::effects::Response;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

use crate::api::auth::simple;
use crate::api::status;
use crate::api::telemetry::log_throttle::LogThrottle;
use crate::api::telemetry::record::CallRecord;
use crate::api::worker::call::Call;
use crate::api::worker::state::{ProposeOptions, Worker};
use crate::clock;

/// Users are spread over 16 queues by their names, so a flood of logins delays few other users. A
/// login waits in its queue at most for the request timeout.
const QUEUES: usize = 16;
static IN_FLIGHT: [Semaphore; QUEUES] =
    [const { Semaphore::const_new(LOGINS_IN_FLIGHT_MAX) }; QUEUES];
static WARNINGS: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);
/// A user that an earlier release has left at its limit can lose a new token to a concurrent login.
const ATTEMPTS: usize = 3;

/// Makes a simple token, and waits until the cluster has its hash.
pub(super) async fn issue(call: &Call, user: String, issued_at: u64) -> Result<String, Status> {
    let queue = IN_FLIGHT.get(crc32c::crc32c(user.as_bytes()) as usize % QUEUES);
    let permit = queue.ok_or_else(status::unexpected)?.acquire();
    let permit = timeout(call.worker.context.request_timeout(), permit).await;
    let permit = permit.map_err(|_elapsed| Status::from(status::TIMED_OUT))?;
    let (worker, record) = (Arc::clone(&call.worker), Arc::clone(&call.record));
    // A task of its own: the evicted tokens must end even if the client cancels the call.
    let issuing = tokio::spawn(async move {
        let _permit = permit;
        for _attempt in 0..ATTEMPTS {
            if let Some(token) = attempt(&worker, &record, &user, issued_at).await? {
                return Ok(token);
            }
        }
        Err(Status::from(status::TIMED_OUT))
    });
    call.outcome_of(issuing).await
}

/// `None`: another login has ended the new token already.
async fn attempt(
    worker: &Worker,
    record: &CallRecord,
    user: &str,
    issued_at: u64,
) -> Result<Option<String>, Status> {
    let token = simple::generate();
    let hash = simple::hash(token.as_bytes()).ok_or_else(status::unexpected)?;
    let command = Command::Tokens(TokenChange::Issue { hash, user: user.to_owned(), issued_at });
    let options = ProposeOptions::for_call(record, Caller::Member);
    let (Response::Evictions(evictions), _) = worker.propose(command, options).await? else {
        return Ok(Some(token));
    };
    evict(worker, user, evictions).await;
    let stored = worker.context.replica.reader.token(&hash).map_err(|it| status::fault(&it))?;
    Ok(stored.filter(|it| !it.is_ended()).map(|_stored| token))
}

/// If a proposal fails, a later login chooses its token again.
async fn evict(worker: &Worker, user: &str, Evictions { due, has_forced_one }: Evictions) {
    let ends = due.into_iter().map(|hash| {
        worker.propose(Command::Tokens(TokenChange::end(hash)), ProposeOptions::default())
    });
    let ended = join_all(ends).await.into_iter().filter(Result::is_ok).count();
    let evicted = &worker.context.telemetry.metrics.auth_tokens_evicted;
    evicted.inc_by(ended as u64 + u64::from(has_forced_one));
    if WARNINGS.allow(clock::monotonic_ms()).is_some() {
        tracing::warn!(
            user,
            total = evicted.get(),
            "a user has too many tokens, so its logins end older ones; make its clients reuse \
             their tokens, or lower METASTORE_AUTH_TOKEN_TTL"
        );
    }
}
