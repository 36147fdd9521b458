//! Finishes a take-over after the cluster has begun to accept writes.
//!
//! etcd's last member renews leases until it notices that it has no quorum, which takes up to two
//! of its election timeouts. No call reveals that timeout, so the leases wait until the member
//! reports no leader. The alarm does not stop changes of users, and only a snapshot shows them.

use std::time::Duration;

use metastore_domain::lease::Leases;
use metastore_domain::role::{Change, Phase};
use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use tokio::time::{sleep, timeout};

use super::members::{Members, Survey};
use super::notes::Notes;
use crate::server::standby::session::{Failure, Session};
use crate::server::standby::users;

/// Twice the longest election timeout that etcd accepts.
pub(super) const STEP_DOWN_MAX: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a call that reaches etcd's log, and can never be committed.
const APPEND_TIMEOUT: Duration = Duration::from_millis(500);
/// Each try downloads a snapshot.
const TRIES: usize = 3;
const PAUSE: Duration = Duration::from_secs(2);

pub(super) async fn run(members: &mut Members<'_>, notes: Notes<'_>) {
    if !notes.is_in(Phase::Settling) {
        return;
    }
    notes.done("waiting up to 100 seconds for the source's last member to step down");
    let has_stepped_down = timeout(STEP_DOWN_MAX, step_down(members)).await.is_ok();
    for _ in 0..TRIES {
        if !has_stepped_down || !notes.is_in(Phase::Settling) {
            break;
        }
        let failure = match members.survey().await {
            Some(survey) => match finish(&survey, notes).await {
                Ok(()) => return,
                Err(failure) => failure.to_string(),
            },
            None => members.failures.join("; "),
        };
        notes.fail(&failure);
        sleep(PAUSE).await;
    }
    let may_renew = !has_stepped_down;
    while notes.is_in(Phase::Settling) && give_up(notes, may_renew).await.is_err() {
        sleep(PAUSE).await;
    }
}

async fn step_down(members: &mut Members<'_>) {
    let own = members.worker.context.identity.cluster_id;
    loop {
        match members.survey().await.filter(|survey| survey.source.fenced_by() == Some(own)) {
            Some(survey) if survey.source.leader == 0 => return,
            // etcd syncs the commit index only with its next entry. Without one, it could lead once
            // more after a restart, and renew leases.
            Some(Survey { session, .. }) => {
                let appending = session.source.set_alarm(own, AlarmAction::Activate);
                drop(timeout(APPEND_TIMEOUT, appending).await);
            }
            None => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn finish(survey: &Survey<'_>, notes: Notes<'_>) -> Result<(), Failure> {
    let Survey { source, session, .. } = survey;
    let replica = &session.context.replica;
    let last = replica.status.state().take_over.map_or(0, |newest| newest.revision);
    if source.revision > last {
        notes.fail(&format!(
            "warning: the source has revisions after {last}, which this cluster lacks, so it was \
             restarted with a quorum; keep its data, and compare the keys"
        ));
    }
    let granted = copy_users(session).await?;
    // An id may have been granted again between the last two lists of leases.
    let is_longer =
        |(id, ttl): &(i64, i64)| replica.leases.granted_ttl(*id).is_some_and(|own| own < *ttl);
    let leases = granted.iter().filter(is_longer).collect();
    notes.propose(Change::Finish { leases, may_renew: false }).await?;
    notes.done("the source renews no leases any more, and its last users are copied");
    Ok(())
}

async fn give_up(notes: Notes<'_>, may_renew: bool) -> Result<(), Failure> {
    if may_renew {
        notes.fail(
            "warning: the source was not seen to step down, so each lease lasts twice its TTL until \
             it is renewed; kill etcd's last member now if it runs",
        );
    }
    notes.fail(
        "warning: the source's last snapshot cannot be read, so a change of users that was made \
         during the take-over may be missing; check the users and roles",
    );
    notes.propose(Change::Finish { leases: Vec::new(), may_renew }).await
}

/// Copies the users of a snapshot, and returns its leases.
pub(super) async fn copy_users(session: &Session<'_>) -> Result<Leases, Failure> {
    let (tables, leases) = users::download(session).await?;
    users::replace(session, &tables).await?;
    Ok(leases)
}
