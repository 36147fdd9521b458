//! Carries out a take-over, in which a standby (a live copy of another cluster) replaces its
//! source, if that source is metastore too. `domain/src/standby/asking.rs` decides the steps.
//!
//! The standby's leader asks the source to *hand over*, which makes the source read-only. The
//! leader then copies the last revisions and the leases, and this cluster begins to accept writes.

use std::time::Duration;

use metastore_domain::lease;
use metastore_domain::role::{Change, Claim, Phase, Standing, Successor};
use metastore_domain::standby::{Asking, AskingFacts, AskingStep, Outcome};
use metastore_messages::failpoints::Failpoint;
use metastore_messages::source::{Description, HandOverResponse};
use tokio::time::{Instant, sleep, timeout};

use super::members::{Members, Survey};
use super::notes::Notes;
use super::{checks, fence, settle};
use crate::server::standby::leases::Leases;
use crate::server::standby::session::{Failure, Session, within};
use crate::source::{Described, FailedChange, standing};

/// The deadline of the call that requests the hand-over.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, the attempt is undone if the source still has not handed over. It is well above
/// `ASK_TIMEOUT`, so that no request can still take effect.
const OVERDUE: Duration = Duration::from_secs(5);
/// The deadline of the same call when it only fetches the leases.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The leader's own watch gets this time for the last revisions, before another one is opened.
const WATCH_TIMEOUT: Duration = Duration::from_millis(100);
/// The pause after a step that has failed or waited.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

const WAITING: &str = "waiting for the source, which may have handed over; start its members";

/// The source's latest description of itself, and the session through which it arrived.
struct SourceReply<'w> {
    session: Session<'w>,
    description: Description,
    /// The response to the request for the hand-over. If the source has handed over, it contains
    /// the source's last revision and its leases.
    response: Option<HandOverResponse>,
}

/// Runs until the attempt has ended. `checked_source` is the source's state from the preceding
/// checks, or `None` if this leader continues an interrupted attempt.
pub(super) async fn run<'w>(
    members: &mut Members<'w>,
    notes: Notes<'w>,
    checked_source: Option<Survey<'w>>,
) {
    let context = &notes.worker.context;
    let began = Instant::now();
    let status = &context.replica.status;
    let successor = Successor::of(context.identity.cluster_id, status.state().hand_over);
    let mut reply = checked_source.and_then(|Survey { session, description, .. }| {
        Some(SourceReply { session, description: description?, response: None })
    });
    // If the attempt was interrupted, the previous leader may already have asked.
    let mut asking = if reply.is_some() { Asking::NotYet } else { Asking::Asked };
    let mut is_overdue = false;
    // This is the value from the newest reply; see `finish`.
    let mut renewal_ms = None;
    while notes.is_in(Phase::Fencing) {
        let source = reply.as_ref().map(|reply| standing(&reply.description, successor));
        if let Some(reply) = &reply {
            renewal_ms = Some(reply.description.renewal_ms);
        }
        let is_stopped = status.standby().is_some_and(|standby| standby.stopped.is_some());
        let step = asking.next(&AskingFacts { source, is_stopped, is_overdue });
        // Each step consumes the reply. After a failed step, the source is asked for a new one.
        let step_result = match (step, reply.take()) {
            (AskingStep::Ask, Some(last_reply)) => {
                let (outcome, new_reply) = ask(last_reply, successor, notes).await;
                reply = new_reply;
                asking = Asking::after(outcome);
                continue;
            }
            (AskingStep::Serve, Some(reply)) => catch_up_and_serve(reply, successor, notes).await,
            (AskingStep::Undo(cause), _) => notes.undo(cause).await,
            // The step is to wait, or it needs a reply that is missing.
            _ => Err(Failure::Local(WAITING.to_owned())),
        };
        if let Err(failure) = step_result {
            notes.fail(&failure.to_string());
            sleep(RETRY_PAUSE).await;
            is_overdue = began.elapsed() > OVERDUE;
            reply = fetch_description(members).await;
        }
    }
    finish(members, notes, renewal_ms).await;
}

/// Requests the hand-over. Returns the outcome, and the source's response if there was one.
async fn ask<'w>(
    SourceReply { session, description, .. }: SourceReply<'w>,
    successor: Successor,
    notes: Notes<'_>,
) -> (Outcome, Option<SourceReply<'w>>) {
    let claim = build_claim(&session, &description, successor);
    match session.source.hand_over(claim, ASK_TIMEOUT).await {
        Ok(mut response) => {
            let description = response.description.take().unwrap_or_default();
            let is_done = standing(&description, successor) == Standing::HandedOver;
            for obstacle in &checks::sanitized(&description.obstacles) {
                notes.fail(obstacle);
            }
            let outcome = if is_done { Outcome::Done } else { Outcome::Refused };
            (outcome, Some(SourceReply { session, description, response: Some(response) }))
        }
        Err(FailedChange { outcome, error }) => {
            notes.fail(&error.to_string());
            (outcome, None)
        }
    }
}

fn build_claim(session: &Session<'_>, source: &Description, successor: Successor) -> Claim {
    let users = session.context.replica.status.auth().version();
    Claim { successor, source_hand_overs: source.hand_overs, revision: session.revision(), users }
}

/// Asks the source to describe itself. Returns `None` if no member responds as a metastore that can
/// hand over.
async fn fetch_description<'w>(members: &mut Members<'w>) -> Option<SourceReply<'w>> {
    let session = members.survey().await?.session;
    match within(ASK_TIMEOUT, &session.source.url, session.source.describe()).await.ok()? {
        Described::Metastore(description) => {
            Some(SourceReply { session, description, response: None })
        }
        Described::Etcd | Described::Older => None,
    }
}

/// Copies the last state of a source that has handed over, and makes this cluster accept writes.
async fn catch_up_and_serve(
    reply: SourceReply<'_>,
    successor: Successor,
    notes: Notes<'_>,
) -> Result<(), Failure> {
    let SourceReply { mut session, description, response } = reply;
    let HandOverResponse { revision, compacted, lease_ids, lease_ttls, .. } = match response {
        Some(response) => response,
        None => {
            // The source has already handed over, so this call only fetches its last state.
            let claim = build_claim(&session, &description, successor);
            session.source.hand_over(claim, FETCH_TIMEOUT).await.map_err(|failed| failed.error)?
        }
    };
    if revision < session.revision() {
        return Err(Failure::Local("the source has not reported its last revision".to_owned()));
    }
    notes.done(&format!("the source has handed over after revision {revision}"));
    session.source.is_fenced = true;
    if timeout(WATCH_TIMEOUT, session.reach(revision)).await.is_err() {
        fence::copy_revisions(&session, revision).await?;
    }
    // A remaining time of 0 means that the lease has its full TTL.
    let leases = lease_ids.into_iter().zip(lease_ttls).map(|(id, ttl)| (id, ttl, 0));
    Leases::replace(&session, &lease::Leases::restore(leases)).await?;
    session.compact(compacted).await?;
    Failpoint::TakeOverCopied.reach();
    notes.propose(Change::Serve { revision }).await?;
    Failpoint::TakeOverServing.reach();
    notes.done(&format!("this cluster accepts writes after revision {revision}"));
    Ok(())
}

/// Ends the attempt, which lets leases expire again. First waits for `renewal_ms`, the time during
/// which a deposed leader of the source could still renew a lease. If that time is unknown, the
/// source is asked for it.
async fn finish(members: &mut Members<'_>, notes: Notes<'_>, mut renewal_ms: Option<u64>) {
    if !notes.is_in(Phase::Settling) {
        return;
    }
    let waiting = async {
        while renewal_ms.is_none() {
            notes.done("waiting up to 100 seconds for the source to report its election timeout");
            sleep(RETRY_PAUSE).await;
            renewal_ms = fetch_description(members).await.map(|reply| reply.description.renewal_ms);
        }
        sleep(Duration::from_millis(renewal_ms.unwrap_or_default())).await;
    };
    let _is_silent = timeout(settle::STEP_DOWN_MAX, waiting).await;
    let finish_change = || Change::Finish { leases: Vec::new(), may_renew: false };
    while notes.is_in(Phase::Settling) {
        let proposed = notes.propose(finish_change()).await;
        if proposed.is_ok() {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
}
