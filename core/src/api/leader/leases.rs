//! Renews leases and reads their remaining time. Only the leader's clock counts, so other members
//! ask the leader.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::auth::{Caller, Need};
use metastore_domain::cluster::disks::Report;
use metastore_domain::command::Access;
use metastore_domain::lease::expiry::Checkpointed;
use metastore_domain::{Command, Rejection};
use metastore_messages::peer::LeaseRequest;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::client;
use crate::api::error::RequestError;
use crate::api::status;
use crate::api::transport::peer_errors;
use crate::api::transport::peers::Peer;
use crate::api::worker::context::Context;
use crate::api::worker::state::{AS_MEMBER, Worker};
use crate::clock;
use crate::replica::{Unavailable, Unreadable};

/// The pause before a member asks again, while there is no leader.
const RETRY: Duration = Duration::from_millis(50);
/// If the last confirmation of a leadership is older, no further one is expected.
const CONFIRMATION_GAP_MS: i64 = 1000;
const CONFIRMATION_POLL: Duration = Duration::from_millis(20);

/// Whether the leader has refused the caller.
pub fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}

/// The granted and the remaining seconds of a lease; `None`: there is no such lease. With `renew`,
/// the lease gets its full time again. The rights of `caller` must have been checked here.
pub async fn ask(
    worker: &Worker,
    caller: &Caller,
    id: i64,
    renew: bool,
) -> Result<Option<(i64, i64)>, RequestError> {
    let context = &worker.context;
    let until = Instant::now() + context.request_timeout();
    loop {
        if may_answer(context, clock::monotonic_ms()).await {
            let result = ask_here(worker, id, renew).await;
            // If this member has lost leadership meanwhile, the new leader is asked below.
            if result.is_ok() || context.replica.leases.may_renew(clock::monotonic_ms()) {
                return result;
            }
        }
        if let Some(mut leader) = context.peers.client(renewing_member(context)) {
            // A leader that is gone does not answer, and a new one is elected soon.
            let limit = until.min(Instant::now() + context.settings().raft.election_timeout);
            let request = LeaseRequest { id, renew, client: client::to_wire(caller) };
            match timeout_at(limit, leader.lease(request)).await {
                Ok(Ok(response)) => {
                    let response = response.into_inner();
                    return Ok((response.granted > 0).then_some((response.granted, response.left)));
                }
                Ok(Err(refused)) => match peer_errors::decode(refused) {
                    standby @ RequestError::Rejected(Rejection::Standby) => return Err(standby),
                    RequestError::Other(status) if is_refusal(&status) => {
                        return Err(status.into());
                    }
                    _ => {}
                },
                Err(_late) => {}
            }
        }
        if Instant::now() > until {
            return Err(Unavailable::NoLeader.into());
        }
        sleep(RETRY).await;
    }
}

/// Whether this member may answer a call that has arrived at `arrived_ms`: it leads, or it has led
/// last. While disks hang, that is confirmed ten times a second, and this waits for the next time.
pub async fn may_answer(context: &Context, arrived_ms: i64) -> bool {
    let leases = &context.replica.leases;
    loop {
        let now_ms = clock::monotonic_ms();
        let confirmed_at = leases.confirmed_at();
        if leases.may_renew(now_ms) || confirmed_at > arrived_ms {
            return true;
        }
        let has_successor = ![0, context.identity.member_id].contains(&newest_leader(context));
        if confirmed_at == 0 || now_ms - confirmed_at > CONFIRMATION_GAP_MS || has_successor {
            return false;
        }
        sleep(CONFIRMATION_POLL).await;
    }
}

/// 0: none is known. While the consensus thread waits for the disk or misses heartbeats, only the
/// reports of the other voters show the leader.
fn newest_leader(context: &Context) -> u64 {
    let state = context.replica.status.state();
    let least_term = if state.leader == 0 { state.term } else { state.term + 1 };
    let reported = state.members.iter().filter_map(|member| {
        let report = context.peers.get(member.id)?.disk_report()?;
        let is_newer = report.is_leader && report.synced_term >= least_term;
        is_newer.then_some((report.synced_term, member.id))
    });
    reported.max().map_or(state.leader, |(_term, id)| id)
}

/// Another member that leads, has responded recently, and serves keep-alives itself.
pub(crate) fn renewing_leader(context: &Context) -> Option<Arc<Peer>> {
    let leader = context.peers.get(newest_leader(context))?;
    is_renewing_leader(context, leader.disk_report()?).then_some(leader)
}

/// The leader of a standby renews nothing.
pub fn is_renewing_leader(context: &Context, report: Report) -> bool {
    report.is_leader && !report.refuses_keep_alives && !context.replica.status.is_standby()
}

/// The last leader still renews leases if the disks hang, so that no election completes
/// (`api/peer/disks.rs`).
fn renewing_member(context: &Context) -> u64 {
    match newest_leader(context) {
        0 => context.peers.last_leader(),
        leader => leader,
    }
}

/// Answers another member, which may not have applied a revocation yet. [`may_answer`] must hold.
pub async fn answer(
    worker: &Worker,
    request: LeaseRequest,
) -> Result<Option<(i64, i64)>, RequestError> {
    let LeaseRequest { id, renew, client } = request;
    let context = &worker.context;
    let caller = client::from_wire(client.as_ref());
    let need = if renew { Need::Lease(Access::Write, id) } else { Need::User };
    let check = || context.replica.reader.check_rights(&caller, &need);
    if check().is_err() {
        worker.linearize().await?;
        check().map_err(|error| match error {
            Unreadable::Rejected(Rejection::Auth(error)) => {
                status::auth(context.auth.explain(error)).into()
            }
            error => status::unreadable(&error),
        })?;
    }
    ask_here(worker, id, renew).await
}

/// Answers from the leases of this member. Only a leader reports that a lease has ended.
async fn ask_here(
    worker: &Worker,
    id: i64,
    renew: bool,
) -> Result<Option<(i64, i64)>, RequestError> {
    // This is checked after the renewal, which a cluster that has taken over would not know of.
    let is_primary = || !worker.context.replica.status.is_standby();
    if let Some(found) = renew_or_read(worker, id, renew).await?
        && is_primary()
    {
        return Ok(Some(found));
    }
    // The grant or a take-over may be applied at another member, and not here yet.
    worker.linearize().await?;
    if !worker.context.replica.leases.may_renew(clock::monotonic_ms()) {
        return Err(Unavailable::NoLeader.into());
    }
    let found = renew_or_read(worker, id, renew).await?;
    if is_primary() { Ok(found) } else { Err(Rejection::Standby.into()) }
}

async fn renew_or_read(
    worker: &Worker,
    id: i64,
    renew: bool,
) -> Result<Option<(i64, i64)>, RequestError> {
    let leases = &worker.context.replica.leases;
    if leases.is_being_revoked(id) {
        worker.linearize().await?;
        if !leases.may_renew(clock::monotonic_ms()) {
            return Err(Unavailable::NoLeader.into());
        }
    }
    if !renew {
        return Ok(leases.time_to_live(id, clock::monotonic_ms()));
    }
    loop {
        match leases.renew(id, clock::monotonic_ms()) {
            Ok(renewed) => return Ok(renewed.map(|ttl| (ttl, ttl))),
            Err(Checkpointed) => {
                worker.propose(Command::LeaseCheckpoint(vec![(id, 0)]), AS_MEMBER).await?;
                if !leases.may_renew(clock::monotonic_ms()) {
                    return Err(Unavailable::NoLeader.into());
                }
            }
        }
    }
}
