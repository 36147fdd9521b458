//! Renews leases and reads their remaining time. Only the leader's clock decides when a lease ends,
//! so other members forward these calls to the leader.
//!
//! While disks hang, no election can complete. The last leader then continues to answer, as long as
//! a majority confirms its term (`api/peer/disks.rs`).
//!
//! Two different tests decide whether this member may use its own lease deadlines:
//!
//! * `may_renew` means that a majority has recently confirmed its heartbeats, so that any successor
//!   will honour the renewal (`replica/lease/right.rs`). This right lapses during a transfer, and
//!   while the consensus thread waits for the disk.
//! * [`may_answer`] is weaker. It also passes if a majority has confirmed that this member still
//!   led at some moment *after the call arrived*. That suffices to renew a lease, because any later
//!   leader restarts the lease's deadline after that moment.
//!
//! A call begins with `may_answer`. If `answer_locally` then waits for a ReadIndex or a proposal,
//! it must check `may_renew` afterwards. The success of such a wait does not prove that this member
//! still leads, because a follower can complete a ReadIndex or a proposal too.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::auth::{Caller, Need};
use metastore_domain::cluster::disks::Report;
use metastore_domain::command::Access;
use metastore_domain::lease::expiry::{Checkpointed, TimeToLive};
use metastore_domain::{Command, Rejection};
use metastore_messages::peer::LeaseRequest;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::client;
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::transport::peer::Peer;
use crate::api::transport::peer_errors;
use crate::api::worker::context::Context;
use crate::api::worker::proposals::AS_MEMBER;
use crate::api::worker::state::Worker;
use crate::clock;
use crate::replica::{Unavailable, Unreadable};

/// The pause before a member asks again, while there is no leader.
const RETRY: Duration = Duration::from_millis(50);
/// If the last confirmation of this member's leadership is older than this, a call does not wait
/// for another one.
const CONFIRMATION_GAP_MS: i64 = 1000;
const CONFIRMATION_POLL: Duration = Duration::from_millis(20);
/// A checkpoint with this remaining time gives the lease its full time again.
const NO_CHECKPOINT: i64 = 0;

/// What a call wants from a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// Gives the lease its full time again.
    Renew,
    /// Only reads the remaining time.
    TimeToLive,
}

/// The result of one attempt to ask the leader.
enum Forwarded {
    /// The value is `None` if the lease does not exist.
    Answered(Option<TimeToLive>),
    /// A retry would get the same error.
    Refused(RequestError),
    /// There was no response, or an error after which a retry may succeed.
    Failed,
}

/// Whether the leader has rejected the caller's credentials or rights, so that a retry with the
/// same identity is useless.
pub fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}

/// Renews or reads a lease at the leader, and retries until the request times out. Returns `None`
/// if the lease does not exist. The rights of `caller` must already have been checked on this
/// member.
pub async fn ask(
    worker: &Worker,
    caller: &Caller,
    id: i64,
    question: Question,
) -> Result<Option<TimeToLive>, RequestError> {
    let context = &worker.context;
    let until = Instant::now() + context.request_timeout();
    loop {
        if may_answer(context, clock::monotonic_ms()).await {
            let result = answer_locally(worker, id, question).await;
            // If this member has lost leadership meanwhile, the new leader is asked below.
            if result.is_ok() || context.replica.leases.may_renew(clock::monotonic_ms()) {
                return result;
            }
        }
        match forward_to_leader(context, caller, id, question, until).await {
            Forwarded::Answered(time) => return Ok(time),
            Forwarded::Refused(error) => return Err(error),
            Forwarded::Failed => {}
        }
        if Instant::now() > until {
            return Err(Unavailable::NoLeader.into());
        }
        sleep(RETRY).await;
    }
}

/// Sends the question to the leader once, and waits for the response until `until` at the latest.
async fn forward_to_leader(
    context: &Context,
    caller: &Caller,
    id: i64,
    question: Question,
    until: Instant,
) -> Forwarded {
    let Some(mut leader) = context.peers.client(member_to_ask(context)) else {
        return Forwarded::Failed;
    };
    // A leader that is gone does not answer, and a new one is elected soon.
    let attempt_until = until.min(Instant::now() + context.settings().raft.election_timeout);
    let renew = question == Question::Renew;
    let request = LeaseRequest { id, renew, client: client::to_wire(caller) };
    let Ok(result) = timeout_at(attempt_until, leader.lease(request)).await else {
        return Forwarded::Failed;
    };
    match result.map_err(peer_errors::decode) {
        Ok(response) => {
            let response = response.into_inner();
            let time = TimeToLive { granted: response.granted, remaining: response.left };
            // The leader reports a missing lease with a granted time of 0.
            let exists = time.granted > 0;
            Forwarded::Answered(exists.then_some(time))
        }
        Err(standby @ RequestError::Rejected(Rejection::Standby)) => Forwarded::Refused(standby),
        Err(RequestError::Other(status)) if is_refusal(&status) => {
            Forwarded::Refused(status.into())
        }
        Err(_) => Forwarded::Failed,
    }
}

/// Whether this member may answer a call that arrived at `arrived_ms`: it is the leader, or a
/// majority has confirmed since then that it was the last leader. While disks hang, such a
/// confirmation comes ten times a second, and this function waits for the next one.
pub async fn may_answer(context: &Context, arrived_ms: i64) -> bool {
    let leases = &context.replica.leases;
    loop {
        let now_ms = clock::monotonic_ms();
        let confirmed_at = leases.confirmed_at();
        if leases.may_renew(now_ms) || confirmed_at > arrived_ms {
            return true;
        }
        let leader = newest_leader(context);
        let has_successor = leader != 0 && leader != context.identity.member_id;
        let is_recently_confirmed =
            confirmed_at != 0 && now_ms - confirmed_at <= CONFIRMATION_GAP_MS;
        if !is_recently_confirmed || has_successor {
            return false;
        }
        sleep(CONFIRMATION_POLL).await;
    }
}

/// The id of the newest known leader, or 0 if none is known. The reports of the other voters are
/// considered too, because this member's own state is outdated while its consensus thread waits for
/// the disk or misses heartbeats.
///
/// A voter's *disk report* states not only whether its disk hangs, but also whether it leads, and
/// the term that it has synced. The voter sends it without waiting for its consensus thread.
fn newest_leader(context: &Context) -> u64 {
    let state = context.replica.status.state();
    // A term has at most one leader. If this member knows the leader of its own term, only a report
    // from a later term adds anything.
    let least_term = if state.leader == 0 { state.term } else { state.term + 1 };
    let reported = state.members.iter().filter_map(|member| {
        let report = context.peers.get(member.id)?.disk_report()?;
        let is_newer = report.is_leader && report.synced_term >= least_term;
        is_newer.then_some((report.synced_term, member.id))
    });
    reported.max().map_or(state.leader, |(_term, id)| id)
}

/// Returns the leader if it is another member, has responded recently, and serves keep-alives
/// itself.
pub(crate) fn renewing_leader(context: &Context) -> Option<Arc<Peer>> {
    let leader = context.peers.get(newest_leader(context))?;
    is_renewing_leader(context, leader.disk_report()?).then_some(leader)
}

/// Whether the member that sent `report` is a leader that renews leases. The leader of a standby (a
/// live copy of another cluster) renews none.
pub fn is_renewing_leader(context: &Context, report: Report) -> bool {
    report.is_leader && !report.refuses_keep_alives && !context.replica.status.is_standby()
}

/// The member to ask: the current leader, or the last leader if none is known.
fn member_to_ask(context: &Context) -> u64 {
    match newest_leader(context) {
        0 => context.peers.last_leader(),
        leader => leader,
    }
}

/// Answers a call that another member has forwarded. [`may_answer`] must have returned `true`. The
/// rights are checked again, because that member may not have applied their revocation yet.
pub async fn answer(
    worker: &Worker,
    request: LeaseRequest,
) -> Result<Option<TimeToLive>, RequestError> {
    let LeaseRequest { id, renew, client } = request;
    let question = if renew { Question::Renew } else { Question::TimeToLive };
    let context = &worker.context;
    let caller = client::from_wire(client.as_ref());
    let need = if renew { Need::Lease(Access::Write, id) } else { Need::User };
    let check = || context.replica.reader.check_rights(&caller, &need);
    if check().is_err() {
        // This member may not have applied the grant of the rights yet.
        worker.linearize().await?;
        check().map_err(|error| match error {
            Unreadable::Rejected(Rejection::Auth(error)) => {
                status::auth(context.auth.explain(error)).into()
            }
            error => status::unreadable(&error),
        })?;
    }
    answer_locally(worker, id, question).await
}

/// Answers from this member's own leases. It reports that a lease does not exist only after a
/// ReadIndex, and only if it still leads.
async fn answer_locally(
    worker: &Worker,
    id: i64,
    question: Question,
) -> Result<Option<TimeToLive>, RequestError> {
    let replica = &worker.context.replica;
    let found = renew_or_read(worker, id, question).await?;
    // Whether this cluster is a standby must be checked after each renewal. If another cluster has
    // taken over meanwhile, it does not know of the renewal, which must then not be acknowledged.
    if found.is_some() && !replica.status.is_standby() {
        return Ok(found);
    }
    // The grant or a take-over may be applied at another member, and not here yet.
    worker.linearize().await?;
    check_still_leader(&worker.context)?;
    let found = renew_or_read(worker, id, question).await?;
    if replica.status.is_standby() { Err(Rejection::Standby.into()) } else { Ok(found) }
}

async fn renew_or_read(
    worker: &Worker,
    id: i64,
    question: Question,
) -> Result<Option<TimeToLive>, RequestError> {
    let leases = &worker.context.replica.leases;
    // Another member may already have applied a revocation that is in the log, so wait until it is
    // applied here.
    if leases.is_being_revoked(id) {
        worker.linearize().await?;
        check_still_leader(&worker.context)?;
    }
    if question == Question::TimeToLive {
        return Ok(leases.time_to_live(id, clock::monotonic_ms()));
    }
    loop {
        match leases.renew(id, clock::monotonic_ms()) {
            Ok(renewed) => return Ok(renewed.map(TimeToLive::full)),
            Err(Checkpointed) => {
                // The log contains a checkpoint of the lease's remaining time. Clear it before the
                // renewal, or the next leader would end the lease too early.
                let clear = Command::LeaseCheckpoint(vec![(id, NO_CHECKPOINT)]);
                worker.propose(clear, AS_MEMBER).await?;
                check_still_leader(&worker.context)?;
            }
        }
    }
}

fn check_still_leader(context: &Context) -> Result<(), Unavailable> {
    let may_renew = context.replica.leases.may_renew(clock::monotonic_ms());
    if may_renew { Ok(()) } else { Err(Unavailable::NoLeader) }
}
