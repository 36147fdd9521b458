//! Carries out a take-over, in which a standby (a live copy of another cluster) replaces its
//! source, if that source is metastore too. `domain/src/standby/asking.rs` decides the steps.
//!
//! The standby's leader asks the source to *hand over*, which makes the source read-only. The
//! leader then copies the last revisions and the leases, and this cluster begins to accept writes.
//!
//! These steps form the phase `Fencing` of an attempt. In the next phase, `Settling`, this cluster
//! accepts writes, but lets no lease expire until the source can no longer renew one.

use std::time::Duration;

use metastore_domain::lease;
use metastore_domain::role::{Change, Claim, Phase, Standing, Successor};
use metastore_domain::standby::{Asking, AskingFacts, AskingStep, Outcome};
use metastore_messages::failpoints::Failpoint;
use metastore_messages::source::{Description, HandOverResponse};
use tokio::time::{Instant, sleep, timeout};

use super::members::{Members, Survey};
use super::notes::AttemptHandle;
use super::{checks, fence, settle};
use crate::server::standby::leases::Leases;
use crate::server::standby::session::{Failure, Session, within};
use crate::source::{Described, FailedChange, standing};

/// The deadline of the HandOver call that requests the hand-over, and of a Describe call.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// The deadline of a HandOver call that only fetches the source's last revision and its leases.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// If the source still reports that it is a primary this long after `run` began, the attempt is
/// undone.
///
/// This exceeds [`ASK_TIMEOUT`], so the request for the hand-over has normally expired by then, and
/// the source drops an expired request. A request that was delayed, repeated after a login, or
/// committed late may still take effect. Both clusters are then standbys, and neither accepts
/// writes until another attempt succeeds.
const UNDO_AFTER: Duration = Duration::from_secs(5);
/// The leader already follows the source through a watch. If that watch has not delivered the last
/// revisions within this time, the take-over copies them through a watch of its own.
const WATCH_TIMEOUT: Duration = Duration::from_millis(100);
/// The pause after a step that has failed or waited.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

const WAITING_MESSAGE: &str =
    "waiting for the source, which may have handed over; start its members";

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
    /// Whether [`UNDO_AFTER`] had passed before `reply` was requested.
    is_overdue: bool,
    /// The source's election timeout, from the most recent reply. A deposed leader of the source
    /// can renew leases for this long, so the protocol calls it `renewal_ms`.
    source_election_timeout_ms: Option<u64>,
}

impl<'w> AttemptState<'w> {
    fn new(checked_source: Option<Survey<'w>>) -> Self {
        let reply = checked_source.and_then(|Survey { session, description, .. }| {
            Some(SourceReply { session, description: description?, response: None })
        });
        // Only the leader that began the attempt has a reply from the checks. Any other leader must
        // assume that its predecessor has already asked.
        let is_new_attempt = reply.is_some();
        let asking = if is_new_attempt { Asking::NotYet } else { Asking::Asked };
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

/// Runs until the attempt has ended. `checked_source` is the source's state from the checks
/// before the attempt, or `None` if this leader continues an interrupted attempt.
pub(super) async fn run<'w>(
    members: &mut Members<'w>,
    handle: AttemptHandle<'w>,
    checked_source: Option<Survey<'w>>,
) {
    let context = &handle.worker.context;
    let began = Instant::now();
    let status = &context.replica.status;
    let successor = Successor::of(context.identity.cluster_id, status.state().hand_over);
    let mut state = AttemptState::new(checked_source);
    while handle.is_in(Phase::Fencing) {
        state.remember_election_timeout();
        let is_stopped = status.standby().is_some_and(|standby| standby.stopped.is_some());
        let step = state.next_step(successor, is_stopped);
        let step_result = match (step, state.reply.take()) {
            (AskingStep::Ask, Some(last_reply)) => {
                let (outcome, new_reply) = ask(last_reply, successor, handle).await;
                state.reply = new_reply;
                state.asking = Asking::after(outcome);
                // Whatever the outcome, the next step follows at once.
                Ok(())
            }
            (AskingStep::Serve, Some(reply)) => catch_up_and_serve(reply, successor, handle).await,
            (AskingStep::Undo(cause), _) => handle.undo(cause).await,
            // Waiting is handled like a failure: it is reported, and the source is asked again.
            (AskingStep::Wait, _) | (AskingStep::Ask | AskingStep::Serve, None) => {
                Err(Failure::Local(WAITING_MESSAGE.to_owned()))
            }
        };
        if let Err(failure) = step_result {
            handle.report_problem(&failure.to_string());
            sleep(RETRY_PAUSE).await;
            // The time is read first, so that only a reply from after `UNDO_AFTER` is overdue.
            state.is_overdue = began.elapsed() > UNDO_AFTER;
            state.reply = fetch_description(members).await;
        }
    }
    if handle.is_in(Phase::Settling) {
        wait_until_renewals_end(members, handle, state.source_election_timeout_ms).await;
        finish(handle).await;
    }
}

/// Requests the hand-over. Returns the outcome, and the source's response if there was one.
async fn ask<'w>(
    SourceReply { session, description, .. }: SourceReply<'w>,
    successor: Successor,
    handle: AttemptHandle<'_>,
) -> (Outcome, Option<SourceReply<'w>>) {
    let claim = build_claim(&session, &description, successor);
    match session.source.hand_over(claim, ASK_TIMEOUT).await {
        Ok(mut response) => {
            let description = response.description.take().unwrap_or_default();
            let is_done = standing(&description, successor) == Standing::HandedOver;
            for obstacle in &checks::sanitized(&description.obstacles) {
                handle.report_problem(obstacle);
            }
            let outcome = if is_done { Outcome::Done } else { Outcome::Refused };
            (outcome, Some(SourceReply { session, description, response: Some(response) }))
        }
        Err(FailedChange { outcome, error }) => {
            handle.report_problem(&error.to_string());
            (outcome, None)
        }
    }
}

/// Builds the content of a HandOver call, which tells the source who asks and what it has copied.
fn build_claim(session: &Session<'_>, source: &Description, successor: Successor) -> Claim {
    let auth_version = session.context.replica.status.auth().version();
    Claim {
        successor,
        source_hand_overs: source.hand_overs,
        revision: session.revision(),
        auth_version,
    }
}

/// Asks the source to describe itself. Returns `None` if no member responds as a metastore that can
/// hand over.
async fn fetch_description<'w>(members: &mut Members<'w>) -> Option<SourceReply<'w>> {
    let session = members.survey().await?.session;
    match within(ASK_TIMEOUT, &session.source.url, session.source.describe()).await.ok()? {
        Described::Metastore(description) => {
            Some(SourceReply { session, description, response: None })
        }
        Described::Etcd | Described::OlderMetastore => None,
    }
}

/// Copies the last state of a source that has handed over, and makes this cluster accept writes.
async fn catch_up_and_serve(
    reply: SourceReply<'_>,
    successor: Successor,
    handle: AttemptHandle<'_>,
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
    // The source leaves `revision` at 0 unless it has handed over to this cluster.
    if revision < session.revision() {
        return Err(Failure::Local("the source has not reported its last revision".to_owned()));
    }
    handle.report_progress(&format!("the source has handed over after revision {revision}"));
    // From here on, reads and watches do not require the source to have a leader.
    session.source.is_fenced = true;
    if timeout(WATCH_TIMEOUT, session.reach(revision)).await.is_err() {
        fence::copy_revisions(&session, revision).await?;
    }
    // A remaining TTL of 0 means that the lease has its full TTL.
    let remaining_ttl = 0;
    let leases = lease_ids.into_iter().zip(lease_ttls).map(|(id, ttl)| (id, ttl, remaining_ttl));
    Leases::replace(&session, &lease::Leases::restore(leases)).await?;
    session.compact(compacted).await?;
    Failpoint::TakeOverCopied.reach();
    handle.propose(Change::Serve { revision }).await?;
    Failpoint::TakeOverServing.reach();
    handle.report_progress(&format!("this cluster accepts writes after revision {revision}"));
    Ok(())
}

/// Waits for one election timeout of the source, during which a deposed leader of the source could
/// still renew a lease. If that timeout is unknown, the source is asked for it. The whole wait
/// takes at most [`settle::STEP_DOWN_MAX`], which is 100 seconds.
async fn wait_until_renewals_end(
    members: &mut Members<'_>,
    handle: AttemptHandle<'_>,
    mut election_timeout_ms: Option<u64>,
) {
    let waiting = async {
        while election_timeout_ms.is_none() {
            handle.report_progress(
                "waiting up to 100 seconds for the source to report its election timeout",
            );
            sleep(RETRY_PAUSE).await;
            election_timeout_ms =
                fetch_description(members).await.map(|reply| reply.description.renewal_ms);
        }
        sleep(Duration::from_millis(election_timeout_ms.unwrap_or_default())).await;
    };
    // The attempt continues in the same way if the source has never responded.
    let _timed_out = timeout(settle::STEP_DOWN_MAX, waiting).await.is_err();
}

/// Ends the attempt, which lets leases expire again. A failed proposal is repeated.
async fn finish(handle: AttemptHandle<'_>) {
    while handle.is_in(Phase::Settling) {
        // No lease needs extra time, unlike in a take-over from etcd: the final leases came with
        // the hand-over, and the source can no longer renew them.
        let change = Change::Finish { leases: Vec::new(), may_renew: false };
        if handle.propose(change).await.is_ok() {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
}
