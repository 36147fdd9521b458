//! Carries out a take-over, in which a standby (a live copy of an etcd cluster) replaces that
//! source. `domain/src/standby/fence.rs` decides the steps.
//!
//! The standby's leader raises the alarm CORRUPT in etcd, which stops writes, and copies the last
//! revisions and the leases. It then removes all members but one, and adds a voter that never
//! starts. etcd is now *fenced*: it has lost its quorum for good, so this cluster may accept
//! writes. Until then, the attempt can be undone.

use std::time::Duration;

use metastore_domain::command::Follow;
use metastore_domain::role::{Change, Phase};
use metastore_domain::standby::{Facts, FenceProgress, FenceStep, Outcome, Waiting};
use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use tokio::time::{Instant, sleep, timeout};

use super::members::{Members, Survey, member_label};
use super::notes::AttemptHandle;
use super::settle;
use crate::server::standby::leases::{Leases, list_sorted};
use crate::server::standby::revisions;
use crate::server::standby::session::{Failure, Session};
use crate::source::FailedChange;

/// An attempt is undone if the source has had a leader for this long and is still not fenced. This
/// allows for the 5 seconds in which etcd refuses removals after a member has reconnected.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for the leader's watch, and for the leases.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a step that has failed or waited.
const PAUSE: Duration = Duration::from_millis(50);

/// The advice for a fenced source that cannot be reached. Without a quorum, etcd accepts no login,
/// and after a restart it serves no client.
const FORCE_ADVICE: &str = "if it runs and has lost its quorum to this take-over, restart its last member \
                     once with --force-new-cluster";

struct Fence<'a, 'w> {
    members: &'a mut Members<'w>,
    handle: AttemptHandle<'w>,
    leases: &'a mut Leases,
    /// The source's leases when they were copied.
    copied_leases: Vec<i64>,
}

/// A step that has failed or has to wait, with the message for the operator.
struct StepFailure {
    outcome: Outcome,
    why: String,
}

impl From<FailedChange> for StepFailure {
    fn from(FailedChange { outcome, error }: FailedChange) -> Self {
        Self { outcome, why: error.to_string() }
    }
}

impl From<Failure> for StepFailure {
    fn from(failure: Failure) -> Self {
        Self { outcome: Outcome::Unknown, why: failure.to_string() }
    }
}

/// Performs steps until this cluster accepts writes or the attempt is undone. The caller holds the
/// lock on `leases`, so that the periodic copying cannot propose an older list of leases
/// afterwards.
pub(super) async fn run<'w>(
    members: &mut Members<'w>,
    handle: AttemptHandle<'w>,
    leases: &mut Leases,
    mut progress: FenceProgress,
) {
    let status = &members.worker.context.replica.status;
    let mut fence = Fence { members, handle, leases, copied_leases: Vec::new() };
    let mut leader_seen_since = Instant::now();
    while handle.is_in(Phase::Fencing) {
        let survey = fence.members.survey().await;
        let source = survey.as_ref().map(|survey| survey.source.clone());
        // The timeout restarts whenever the source has no leader or does not respond.
        let has_leader = source.as_ref().is_some_and(|source| source.leader != 0);
        if !has_leader {
            leader_seen_since = Instant::now();
        }
        let is_stopped = status.standby().is_some_and(|standby| standby.stopped.is_some());
        let step = progress.next(&Facts {
            source,
            is_stopped,
            is_overdue: leader_seen_since.elapsed() > ATTEMPT_TIMEOUT,
        });
        let performed = match &survey {
            Some(survey) => fence.perform(step, survey, &progress).await,
            None => Err(waiting_failure(Waiting::ForResponse, &progress)),
        };
        match performed {
            Ok(()) => progress.record(step, Outcome::Done),
            Err(StepFailure { outcome, why }) => {
                progress.record(step, outcome);
                handle.report_problem(&why);
                sleep(PAUSE).await;
            }
        }
    }
}

impl Fence<'_, '_> {
    /// Performs one step, and reports to the operator what it has changed.
    async fn perform(
        &mut self,
        step: FenceStep,
        survey: &Survey<'_>,
        progress: &FenceProgress,
    ) -> Result<(), StepFailure> {
        let session = &survey.session;
        let source = &survey.session.source;
        // The alarm and the added voter carry the standby's cluster id, to show who made them.
        let own_cluster_id = session.context.identity.cluster_id;
        let progress_note = match step {
            FenceStep::RaiseAlarm => {
                source.set_alarm(own_cluster_id, AlarmAction::Activate).await?;
                "raised the alarm CORRUPT at the source, which refuses writes now".to_owned()
            }
            FenceStep::Copy { revision } => {
                self.copy_until(session, revision).await?;
                format!("copied revision {revision}; leases: {}", self.copied_leases.len())
            }
            FenceStep::Remove { member } => {
                source.remove_member(member).await?;
                self.members.forget(member);
                format!("removed the source's member {}", member_label(&survey.members, member))
            }
            FenceStep::AddVoter => {
                source.add_voter(own_cluster_id).await?;
                "added a voter that never starts, so the source has no quorum".to_owned()
            }
            FenceStep::Verify { .. } => return Ok(self.verify_leases(session).await?),
            FenceStep::CopyRest { revision } => {
                copy_rest(session, revision).await.map_err(with_force_advice)?;
                format!("copied revision {revision}, and the leases of the source's last snapshot")
            }
            FenceStep::Serve { revision } => {
                self.handle.propose(Change::Serve { revision }).await?;
                format!("this cluster accepts writes after revision {revision}")
            }
            FenceStep::ClearAlarm => {
                source.set_alarm(own_cluster_id, AlarmAction::Deactivate).await?;
                "cleared this standby's alarm at the source".to_owned()
            }
            FenceStep::GiveUp(cause) => return Ok(self.handle.undo(cause).await?),
            FenceStep::Wait(reason) => return Err(waiting_failure(reason, progress)),
        };
        self.handle.report_progress(&progress_note);
        Ok(())
    }

    /// Waits until the leader's watch has copied `revision`, and then copies the leases.
    async fn copy_until(&mut self, session: &Session<'_>, revision: i64) -> Result<(), Failure> {
        let copying = async {
            session.reach(revision).await;
            self.leases.copy_all(session).await
        };
        let late =
            |_| Failure::Local(format!("the standby has not copied revision {revision} yet"));
        self.copied_leases = timeout(COPY_TIMEOUT, copying).await.map_err(late)??;
        Ok(())
    }

    /// Verifies that the source still has exactly the leases that were copied.
    async fn verify_leases(&self, session: &Session<'_>) -> Result<(), Failure> {
        let are_same = list_sorted(session).await? == self.copied_leases;
        let changed = "the source's leases have changed, so its alarm was cleared meanwhile";
        if are_same { Ok(()) } else { Err(Failure::Local(changed.to_owned())) }
    }
}

/// Adds the advice [`FORCE_ADVICE`] if a call to the fenced source has failed.
fn with_force_advice(failure: Failure) -> StepFailure {
    match failure {
        Failure::Source(error) => {
            StepFailure { outcome: Outcome::Unknown, why: format!("{error}; {FORCE_ADVICE}") }
        }
        other => other.into(),
    }
}

/// Builds the message for a wait. The messages contain no error details, so that each is reported
/// only once. The task that measures the lag reports the errors.
fn waiting_failure(waiting: Waiting, progress: &FenceProgress) -> StepFailure {
    let why = match waiting {
        Waiting::ForResponse if progress.may_have_fenced() => {
            &format!("waiting for the source to respond; start it, and {FORCE_ADVICE}")
        }
        Waiting::ForResponse => "waiting for the source to respond; start it",
        Waiting::ForLeader => "waiting for the source to have a leader; start all of its members",
        Waiting::ForFencedMember => "waiting for the source's last member to step down",
    };
    StepFailure { outcome: Outcome::Unknown, why: why.to_owned() }
}

/// Copies the remaining revisions from a fenced source, and the users and leases from its snapshot.
async fn copy_rest(session: &Session<'_>, revision: i64) -> Result<(), Failure> {
    copy_revisions(session, revision).await?;
    let leases = settle::copy_users_and_read_leases(session).await?;
    Leases::replace(session, &leases).await
}

/// Copies the revisions up to `revision` with a new watch, because the leader's usual session does
/// not work with a fenced source.
pub(super) async fn copy_revisions(session: &Session<'_>, revision: i64) -> Result<(), Failure> {
    let copied = verify_and_watch_until(session, revision).await;
    if let Err(Failure::Stop { revision, reason }) = copied {
        session.propose(Follow::Stop { revision, reason }).await?;
    }
    copied
}

/// Verifies that the source's history matches the standby's, and copies it up to `revision`.
async fn verify_and_watch_until(session: &Session<'_>, revision: i64) -> Result<(), Failure> {
    // If nothing is missing, skip the verification, which could fail: a change of users invalidates
    // a JWT, and the source cannot issue another without a quorum.
    if session.revision() == revision {
        return Ok(());
    }
    session.verify_history().await?;
    tokio::select! {
        biased;
        () = session.reach(revision) => Ok(()),
        // The copying returns only if it fails.
        failed = revisions::copy(session) => failed.map(drop),
    }
}
