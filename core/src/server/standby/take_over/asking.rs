//! Carries out a take-over, in which a standby (a live copy of another cluster) replaces its
//! source, if that source is metastore too. `domain/src/standby/asking.rs` decides the steps.
//!
//! The standby's leader asks the source to *hand over*, which makes the source read-only. The
//! leader then copies the last revisions and the leases, and this cluster begins to accept writes.
//! The request names this cluster as the source's [`Successor`]. The source records that identity,
//! so its [`Description`] of itself shows later whether it has handed over to this cluster.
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

/// The leader's *view* of the source: the source's latest description of itself, and the session
/// through which it arrived. Each step of the attempt is based on one view, and consumes it.
struct SourceView<'w> {
    session: Session<'w>,
    description: Description,
    /// Set if the description came as part of a response to HandOver. If the source has handed
    /// over, the rest of that response contains its last revision and its leases.
    hand_over_response: Option<HandOverResponse>,
}

impl<'w> SourceView<'w> {
    fn from_survey(Survey { session, description, .. }: Survey<'w>) -> Option<Self> {
        Some(Self { session, description: description?, hand_over_response: None })
    }
}

/// How the attempt continues after a step.
#[expect(clippy::large_enum_variant, reason = "only one value exists at a time")]
enum AfterStep<'w> {
    /// The next step follows at once, with the view that this step has obtained, if any.
    Continue(Option<SourceView<'w>>),
    /// The operator is told the reason, and the next step follows after a pause, with a new view.
    Pause { reason: String },
}

impl AfterStep<'_> {
    fn pause_if_failed(result: Result<(), Failure>) -> Self {
        match result {
            Ok(()) => Self::Continue(None),
            Err(failure) => Self::Pause { reason: failure.to_string() },
        }
    }
}

/// What the leader remembers from one step of an attempt to the next.
struct AttemptState {
    /// This cluster's identity toward the source.
    successor: Successor,
    /// Whether the hand-over has been requested.
    asking: Asking,
    /// Whether [`UNDO_AFTER`] had passed before the latest view was requested.
    is_overdue: bool,
    /// The source's election timeout, from the latest view. A deposed leader of the source can
    /// renew leases for this long, so the protocol calls it `renewal_ms`.
    source_election_timeout_ms: Option<u64>,
}

impl AttemptState {
    fn new(successor: Successor, first_view: Option<&SourceView<'_>>) -> Self {
        // Only the leader that began the attempt has a view from the checks. Any other leader
        // must assume that its predecessor has already asked.
        let asking = if first_view.is_some() { Asking::NotYet } else { Asking::Asked };
        Self { successor, asking, is_overdue: false, source_election_timeout_ms: None }
    }

    /// `view` is `None` if the source has not responded. `has_stopped_following` means that this
    /// standby has permanently stopped copying the source, so it cannot get the last revisions.
    fn next_step(&self, view: Option<&SourceView<'_>>, has_stopped_following: bool) -> AskingStep {
        self.asking.next(&AskingFacts {
            source: view.map(|view| standing(&view.description, self.successor)),
            is_stopped: has_stopped_following,
            is_overdue: self.is_overdue,
        })
    }

    async fn perform<'w>(
        &mut self,
        step: AskingStep,
        view: Option<SourceView<'w>>,
        handle: AttemptHandle<'_>,
    ) -> AfterStep<'w> {
        match (step, view) {
            (AskingStep::Ask, Some(view)) => {
                let (outcome, new_view) = request_hand_over(view, self.successor, handle).await;
                self.asking = Asking::after(outcome);
                AfterStep::Continue(new_view)
            }
            (AskingStep::Serve, Some(view)) => {
                AfterStep::pause_if_failed(catch_up_and_serve(view, self.successor, handle).await)
            }
            (AskingStep::Undo(cause), _) => AfterStep::pause_if_failed(handle.undo(cause).await),
            // Without a view, there is no session through which to ask or to copy.
            (AskingStep::Wait, _) | (AskingStep::Ask | AskingStep::Serve, None) => {
                AfterStep::Pause { reason: WAITING_MESSAGE.to_owned() }
            }
        }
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
    let mut view = checked_source.and_then(SourceView::from_survey);
    let mut state = AttemptState::new(successor, view.as_ref());
    while handle.is_in(Phase::Fencing) {
        if let Some(view) = &view {
            state.source_election_timeout_ms = Some(view.description.renewal_ms);
        }
        let has_stopped_following = status.standby().is_some_and(|it| it.stopped.is_some());
        let step = state.next_step(view.as_ref(), has_stopped_following);
        view = match state.perform(step, view, handle).await {
            AfterStep::Continue(new_view) => new_view,
            AfterStep::Pause { reason } => {
                handle.report_problem(&reason);
                sleep(RETRY_PAUSE).await;
                // The time is read first, so that only a view from after `UNDO_AFTER` is overdue.
                state.is_overdue = began.elapsed() > UNDO_AFTER;
                fetch_view(members).await
            }
        };
    }
    if handle.is_in(Phase::Settling) {
        wait_until_renewals_end(members, handle, state.source_election_timeout_ms).await;
        finish(handle).await;
    }
}

/// Returns the outcome of the request, and a new view if the source has responded.
async fn request_hand_over<'w>(
    SourceView { session, description, .. }: SourceView<'w>,
    successor: Successor,
    handle: AttemptHandle<'_>,
) -> (Outcome, Option<SourceView<'w>>) {
    let claim = build_claim(&session, &description, successor);
    match session.source.hand_over(claim, ASK_TIMEOUT).await {
        Ok(mut response) => {
            let description = response.description.take().unwrap_or_default();
            let is_done = standing(&description, successor) == Standing::HandedOver;
            for obstacle in &checks::sanitized(&description.obstacles) {
                handle.report_problem(obstacle);
            }
            let outcome = if is_done { Outcome::Done } else { Outcome::Refused };
            (outcome, Some(SourceView { session, description, hand_over_response: Some(response) }))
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

/// Asks the source to describe itself. Returns `None` if no member responds as metastore.
async fn fetch_view<'w>(members: &mut Members<'w>) -> Option<SourceView<'w>> {
    let session = members.survey().await?.session;
    match within(ASK_TIMEOUT, &session.source.url, session.source.describe()).await.ok()? {
        Described::Metastore(description) => {
            Some(SourceView { session, description, hand_over_response: None })
        }
        Described::Etcd => None,
    }
}

/// Copies the last state of a source that has handed over, and makes this cluster accept writes.
async fn catch_up_and_serve(
    view: SourceView<'_>,
    successor: Successor,
    handle: AttemptHandle<'_>,
) -> Result<(), Failure> {
    let SourceView { mut session, description, hand_over_response } = view;
    let last_state = match hand_over_response {
        Some(response) => response,
        None => {
            // The source has already handed over, so this call only fetches its last state.
            let claim = build_claim(&session, &description, successor);
            session.source.hand_over(claim, FETCH_TIMEOUT).await.map_err(|failed| failed.error)?
        }
    };
    let HandOverResponse { revision, compacted, lease_ids, lease_ttls, .. } = last_state;
    // The source's last revision cannot be lower than one that this cluster has already copied. A
    // lower value is normally 0, which the source sends if it has not handed over to this cluster.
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
            election_timeout_ms = fetch_view(members).await.map(|view| view.description.renewal_ms);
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
