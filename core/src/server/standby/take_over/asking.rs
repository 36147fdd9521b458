//! Performs the steps of `domain/src/standby/asking.rs`: the take-over from a metastore.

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

/// The deadline of the call that asks. An attempt is undone only well after it.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const OVERDUE: Duration = Duration::from_secs(5);
/// The deadline of the same call when it only fetches the leases.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The leader's own watch gets this time for the last revisions, before another one is opened.
const WATCH_TIMEOUT: Duration = Duration::from_millis(100);
/// The pause after a step that has failed or waited.
const PAUSE: Duration = Duration::from_millis(50);

const WAITING: &str = "waiting for the source, which may have handed over; start its members";

/// What the source has last said, and through which member.
struct Heard<'w> {
    session: Session<'w>,
    description: Description,
    /// It has the source's last state, if that has handed over.
    response: Option<HandOverResponse>,
}

/// Runs until the attempt has ended. The leader that has begun it passes the survey of its checks.
pub(super) async fn run<'w>(
    members: &mut Members<'w>,
    notes: Notes<'w>,
    begun: Option<Survey<'w>>,
) {
    let context = &notes.worker.context;
    let began = Instant::now();
    let status = &context.replica.status;
    let own = Successor::of(context.identity.cluster_id, status.state().hand_over);
    let mut heard = begun.and_then(|Survey { session, description, .. }| {
        Some(Heard { session, description: description?, response: None })
    });
    let mut asking = if heard.is_some() { Asking::NotYet } else { Asking::Asked };
    let mut is_overdue = false;
    let mut renewal_ms = None;
    while notes.is_in(Phase::Fencing) {
        let source = heard.as_ref().map(|heard| standing(&heard.description, own));
        if let Some(heard) = &heard {
            renewal_ms = Some(heard.description.renewal_ms);
        }
        let is_stopped = status.standby().is_some_and(|standby| standby.stopped.is_some());
        let step = asking.next(&AskingFacts { source, is_stopped, is_overdue });
        let done = match (step, heard.take()) {
            (AskingStep::Ask, Some(before)) => {
                let (outcome, after) = ask(before, own, notes).await;
                heard = after;
                asking = Asking::after(outcome);
                continue;
            }
            (AskingStep::Serve, Some(heard)) => serve(heard, own, notes).await,
            (AskingStep::Undo(cause), _) => notes.undo(cause).await,
            _ => Err(Failure::Local(WAITING.to_owned())),
        };
        if let Err(failure) = done {
            notes.fail(&failure.to_string());
            sleep(PAUSE).await;
            is_overdue = began.elapsed() > OVERDUE;
            heard = listen(members).await;
        }
    }
    finish(members, notes, renewal_ms).await;
}

async fn ask<'w>(
    Heard { session, description, .. }: Heard<'w>,
    own: Successor,
    notes: Notes<'_>,
) -> (Outcome, Option<Heard<'w>>) {
    match session.source.hand_over(claim(&session, &description, own), ASK_TIMEOUT).await {
        Ok(mut response) => {
            let description = response.description.take().unwrap_or_default();
            let is_done = standing(&description, own) == Standing::HandedOver;
            checks::sentences(&description.obstacles).iter().for_each(|why| notes.fail(why));
            let outcome = if is_done { Outcome::Done } else { Outcome::Refused };
            (outcome, Some(Heard { session, description, response: Some(response) }))
        }
        Err(FailedChange { outcome, error }) => {
            notes.fail(&error.to_string());
            (outcome, None)
        }
    }
}

fn claim(session: &Session<'_>, source: &Description, successor: Successor) -> Claim {
    let users = session.context.replica.status.auth().version();
    Claim { successor, source_hand_overs: source.hand_overs, revision: session.revision(), users }
}

async fn listen<'w>(members: &mut Members<'w>) -> Option<Heard<'w>> {
    let session = members.survey().await?.session;
    match within(ASK_TIMEOUT, &session.source.url, session.source.describe()).await.ok()? {
        Described::Metastore(description) => Some(Heard { session, description, response: None }),
        Described::Etcd | Described::Older => None,
    }
}

async fn serve(heard: Heard<'_>, own: Successor, notes: Notes<'_>) -> Result<(), Failure> {
    let Heard { mut session, description, response } = heard;
    let HandOverResponse { revision, compacted, lease_ids, lease_ttls, .. } = match response {
        Some(response) => response,
        None => {
            let claim = claim(&session, &description, own);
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
    let leases = lease_ids.into_iter().zip(lease_ttls).map(|(id, ttl)| (id, ttl, 0));
    Leases::replace(&session, &lease::Leases::restore(leases)).await?;
    session.compact(compacted).await?;
    Failpoint::TakeOverCopied.reach();
    notes.propose(Change::Serve { revision }).await?;
    Failpoint::TakeOverServing.reach();
    notes.done(&format!("this cluster accepts writes after revision {revision}"));
    Ok(())
}

/// Lets leases expire again, once a deposed leader of the source can renew none.
async fn finish(members: &mut Members<'_>, notes: Notes<'_>, mut renewal_ms: Option<u64>) {
    if !notes.is_in(Phase::Settling) {
        return;
    }
    let waiting = async {
        while renewal_ms.is_none() {
            notes.done("waiting up to 100 seconds for the source to report its election timeout");
            sleep(PAUSE).await;
            renewal_ms = listen(members).await.map(|heard| heard.description.renewal_ms);
        }
        sleep(Duration::from_millis(renewal_ms.unwrap_or_default())).await;
    };
    let _is_silent = timeout(settle::STEP_DOWN_MAX, waiting).await;
    let finish = || Change::Finish { leases: Vec::new(), may_renew: false };
    while notes.is_in(Phase::Settling) && notes.propose(finish()).await.is_err() {
        sleep(PAUSE).await;
    }
}
