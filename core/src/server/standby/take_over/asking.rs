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
/// If the source still reports that it is a primary this long after `run` began, the attempt is
/// undone.
///
/// An attempt requests the hand-over at most once, normally as its first step, and the source drops
/// a proposal whose call has timed out. So the request has usually expired 2 seconds earlier. This
/// is not guaranteed: the request may be delayed or repeated after a login, or its entry may be
/// committed late. If the source hands over after the undo, both clusters are standbys, and neither
/// accepts writes until another attempt succeeds.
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

/// What the leader knows between two steps of an attempt.
struct AttemptState<'w> {
    /// The reply on which the next step is based, or `None` if the source has not responded. Each
    /// step consumes it.
    reply: Option<SourceReply<'w>>,
    /// Whether the hand-over has been requested.
    asking: Asking,
    /// Whether [`OVERDUE`] had passed before `reply` was requested.
    is_overdue: bool,
    /// The source's election timeout, from the newest reply that there was. A deposed leader of the
    /// source can renew leases for this long, so the protocol calls it `renewal_ms`.
    source_election_timeout_ms: Option<u64>,
}

impl<'w> AttemptState<'w> {
    fn new(checked_source: Option<Survey<'w>>) -> Self {
        let reply = checked_source.and_then(|Survey { session, description, .. }| {
            Some(SourceReply { session, description: description?, response: None })
        });
        // If the attempt was interrupted, the previous leader may already have asked.
        let asking = if reply.is_some() { Asking::NotYet } else { Asking::Asked };
        Self { reply, asking, is_overdue: false, source_election_timeout_ms: None }
    }

    fn remember_election_timeout(&mut self) {
        if let Some(reply) = &self.reply {
            self.source_election_timeout_ms = Some(reply.description.renewal_ms);
        }
    }

    fn next_step(&self, successor: Successor, is_stopped: bool) -> AskingStep {
        let source = self.reply.as_ref().map(|reply| standing(&reply.description, successor));
        self.asking.next(&AskingFacts { source, is_stopped, is_overdue: self.is_overdue })
    }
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
    let mut state = AttemptState::new(checked_source);
    while notes.is_in(Phase::Fencing) {
        state.remember_election_timeout();
        let is_stopped = status.standby().is_some_and(|standby| standby.stopped.is_some());
        let step = state.next_step(successor, is_stopped);
        let step_result = match (step, state.reply.take()) {
            (AskingStep::Ask, Some(last_reply)) => {
                let (outcome, new_reply) = ask(last_reply, successor, notes).await;
                state.reply = new_reply;
                state.asking = Asking::after(outcome);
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
            // The time is read first, so that only a reply from after `OVERDUE` counts as overdue.
            state.is_overdue = began.elapsed() > OVERDUE;
            state.reply = fetch_description(members).await;
        }
    }
    finish(members, notes, state.source_election_timeout_ms).await;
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
    notes.progress(&format!("the source has handed over after revision {revision}"));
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
    notes.progress(&format!("this cluster accepts writes after revision {revision}"));
    Ok(())
}

/// Ends the attempt, which lets leases expire again. First waits for one election timeout of the
/// source, during which a deposed leader of the source could still renew a lease. If that timeout
/// is unknown, the source is asked for it.
async fn finish(members: &mut Members<'_>, notes: Notes<'_>, mut election_timeout_ms: Option<u64>) {
    if !notes.is_in(Phase::Settling) {
        return;
    }
    let waiting = async {
        while election_timeout_ms.is_none() {
            notes.progress(
                "waiting up to 100 seconds for the source to report its election timeout",
            );
            sleep(RETRY_PAUSE).await;
            election_timeout_ms =
                fetch_description(members).await.map(|reply| reply.description.renewal_ms);
        }
        sleep(Duration::from_millis(election_timeout_ms.unwrap_or_default())).await;
    };
    let _is_silent = timeout(settle::STEP_DOWN_MAX, waiting).await;
    // Both fields serve a take-over from etcd. `leases` would extend leases from etcd's last
    // snapshot, but here the final leases came with the hand-over. `may_renew` would give leases
    // extra time because the source may still renew them, but here the wait above covers that.
    let finish_change = || Change::Finish { leases: Vec::new(), may_renew: false };
    while notes.is_in(Phase::Settling) {
        let proposed = notes.propose(finish_change()).await;
        if proposed.is_ok() {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
}
