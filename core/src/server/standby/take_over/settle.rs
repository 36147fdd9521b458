//! Finishes a take-over from etcd. At this point etcd is *fenced*: it has one member left and no
//! quorum, and this cluster, its former standby, already accepts writes. Two things remain.
//!
//! First, etcd's last member renews leases until it notices that it has no quorum, which takes up
//! to two of its election timeouts. No call reveals that timeout, so leases do not expire here
//! until that member reports that it has no leader.
//!
//! Second, the alarm that stopped etcd's writes during the take-over did not stop changes of users.
//! So the users are copied once more, from a snapshot.
//!
//! An *attempt* is one run of a take-over, and this is its last phase, [`Phase::Settling`]. Its
//! [`AttemptHandle`] reads and changes the phase, and reports to the operator.
//! A [`Survey`] is the state of the source, as one of its members has just reported it.

use std::time::Duration;

use metastore_domain::lease::Leases;
use metastore_domain::role::{Change, Phase};
use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use tokio::time::{sleep, timeout};

use super::members::{Members, Survey};
use super::notes::AttemptHandle;
use crate::server::standby::session::{Failure, Session};
use crate::server::standby::users;

/// Twice the longest election timeout that etcd accepts.
pub(super) const STEP_DOWN_MAX: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for a call that only serves to append an entry to etcd's log. The entry can
/// never be committed, so the call never succeeds.
const APPEND_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the last copy of the users is tried. Each try downloads a snapshot.
const FINISH_TRIES: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Ends the attempt if it is settling: normally with [`finish`], and otherwise with [`give_up`].
pub(super) async fn run(members: &mut Members<'_>, handle: AttemptHandle<'_>) {
    if !handle.is_in(Phase::Settling) {
        return;
    }
    handle.report_progress("waiting up to 100 seconds for the source's last member to step down");
    let has_stepped_down = timeout(STEP_DOWN_MAX, wait_for_step_down(members)).await.is_ok();
    if has_stepped_down {
        for _ in 0..FINISH_TRIES {
            if !handle.is_in(Phase::Settling) {
                break;
            }
            let Err(why) = survey_and_finish(members, handle).await else { return };
            handle.report_problem(&why);
            sleep(RETRY_PAUSE).await;
        }
    }
    // The source has not stepped down, or every try has failed. End the attempt anyway, unless it
    // has ended meanwhile.
    let may_renew = !has_stepped_down;
    while handle.is_in(Phase::Settling) {
        match give_up(handle, may_renew).await {
            Ok(()) => return,
            Err(_not_recorded) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Makes one try to [`finish`]. The error is the message for the operator.
async fn survey_and_finish(
    members: &mut Members<'_>,
    handle: AttemptHandle<'_>,
) -> Result<(), String> {
    match members.survey().await {
        Some(survey) => finish(&survey, handle).await.map_err(|failure| failure.to_string()),
        None => Err(members.failures.join("; ")),
    }
}

/// Waits until etcd's last member reports that it has no leader.
async fn wait_for_step_down(members: &mut Members<'_>) {
    let own_cluster_id = members.worker.context.identity.cluster_id;
    loop {
        let survey = members.survey().await;
        let is_fenced_by_this_cluster =
            |survey: &Survey<'_>| survey.source.fenced_by() == Some(own_cluster_id);
        match survey.filter(is_fenced_by_this_cluster) {
            Some(survey) if survey.source.leader == 0 => return,
            // Make etcd append an entry, because it persists its commit index only with the next
            // entry. Otherwise the member could become the leader again after a restart, and renew
            // leases.
            Some(Survey { session, .. }) => {
                let appending = session.source.set_alarm(own_cluster_id, AlarmAction::Activate);
                drop(timeout(APPEND_TIMEOUT, appending).await);
            }
            None => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Copies the last users and TTLs from a snapshot of the source, and ends the attempt.
async fn finish(survey: &Survey<'_>, handle: AttemptHandle<'_>) -> Result<(), Failure> {
    let Survey { source, session, .. } = survey;
    let replica = &session.context.replica;
    let take_over = replica.status.state().take_over;
    let last_copied = take_over.map_or(0, |take_over| take_over.revision);
    if source.revision > last_copied {
        handle.report_problem(&format!(
            "warning: the source has revisions after {last_copied}, which this cluster lacks, so \
             it was restarted with a quorum; keep its data, and compare the keys"
        ));
    }
    let source_leases = copy_users_and_read_leases(session).await?;
    // A lease id may have been granted again with a longer TTL, unnoticed, between the last two
    // listings of leases. Adopt the longer TTL in that case.
    let is_longer = |(id, ttl): &(i64, i64)| {
        replica.leases.granted_ttl(*id).is_some_and(|copied_ttl| copied_ttl < *ttl)
    };
    let leases = source_leases.iter().filter(is_longer).collect();
    handle.propose(Change::Finish { leases, may_renew: false }).await?;
    handle.report_progress("the source renews no leases any more, and its last users are copied");
    Ok(())
}

/// Ends the attempt with warnings, without the last snapshot. `may_renew` means that the source was
/// not seen to step down, and may still renew leases.
async fn give_up(handle: AttemptHandle<'_>, may_renew: bool) -> Result<(), Failure> {
    if may_renew {
        handle.report_problem(
            "warning: the source was not seen to step down, so each lease lasts twice its TTL until \
             it is renewed; kill etcd's last member now if it runs",
        );
    }
    handle.report_problem(
        "warning: the source's last snapshot cannot be read, so a change of users that was made \
         during the take-over may be missing; check the users and roles",
    );
    handle.propose(Change::Finish { leases: Vec::new(), may_renew }).await
}

/// Downloads a snapshot of the source, copies its users to this cluster, and returns its leases.
pub(super) async fn copy_users_and_read_leases(session: &Session<'_>) -> Result<Leases, Failure> {
    let (tables, leases) = users::download(session).await?;
    users::replace(session, &tables).await?;
    Ok(leases)
}
