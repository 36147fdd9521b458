//! Checks whether a standby (a live copy of another cluster) could take over from its source. The
//! result is a plan, which lists any *obstacles* as sentences for the operator. The source is
//! *fenced* if an earlier attempt has already made it unwritable. Nothing here changes the source.
//!
//! [`Members`] holds the connections to the source's members, and a [`Survey`] asks all of them for
//! their state. `survey.source` is the best of their reports, and `survey.session.source` is the
//! connection to the member that has sent it.

use std::time::Duration;

use metastore_domain::role::{Standing, Successor};
use metastore_domain::standby::Obstacle;
use metastore_messages::source::Description;
use metastore_messages::{admin as pb, etcdserverpb};
use metastore_settings::escape_unprintable;
use tokio::time::{Instant, sleep_until, timeout};

use super::members::{Members, Survey, member_label};
use crate::api::Worker;
use crate::api::standby::{self, NEW_COPY};
use crate::server::standby::history::HistoryTasks;
use crate::server::standby::session::Failure;
use crate::source::{Described, standing, voter_url};

/// etcd removes no member unless the others have been connected for 5 seconds. This is that time
/// plus a margin.
const HEALTH_INTERVAL: Duration = Duration::from_millis(5200);
/// How long the leader may take to copy a recent change of users.
const USERS_TIMEOUT: Duration = Duration::from_secs(15);
/// The most messages that are taken from one list that another process has sent.
const MESSAGES_MAX: usize = 8;

const SOURCE_HAS_NOT_TAKEN_OVER: &str = "this cluster has handed over to its source, which has \
                                         not finished that take-over; run the command there again";

/// Examines the source, and returns the plan and the source's state. With `is_thorough`, the data
/// of both sides is compared too. An error means that the source could not be examined.
pub(super) async fn plan<'w>(
    members: &mut Members<'w>,
    is_thorough: bool,
) -> Result<(pb::TakeOverPlan, Survey<'w>), String> {
    let own_cluster_id = members.worker.context.identity.cluster_id;
    let survey = survey_source(members).await?;
    let described = survey.session.source.describe_for(own_cluster_id).await;
    match described.map_err(|error| error.to_string())? {
        Described::Etcd => etcd_plan(members, survey, is_thorough).await,
        Described::Metastore(description) => {
            let plan = metastore_plan(&survey, &description, is_thorough).await;
            Ok((plan, Survey { description: Some(description), ..survey }))
        }
    }
}

/// Makes the plan for a source that is etcd, and returns it with the newest survey.
async fn etcd_plan<'w>(
    members: &mut Members<'w>,
    mut survey: Survey<'w>,
    is_thorough: bool,
) -> Result<(pb::TakeOverPlan, Survey<'w>), String> {
    let own_cluster_id = members.worker.context.identity.cluster_id;
    let is_fenced = survey.source.fenced_by() == Some(own_cluster_id);
    let mut obstacles = standby_obstacles(members.worker);
    obstacles.extend(etcd_obstacles(members, &survey));
    if obstacles.is_empty() && is_thorough && !is_fenced {
        // Later surveys need not try the URLs that do not respond: every voter responds at some
        // other URL, or there would be an obstacle.
        members.forget_silent();
        // The members must stay connected for `HEALTH_INTERVAL` before one can be removed. The
        // comparison of the data counts towards that time.
        let healthy_at = Instant::now() + HEALTH_INTERVAL;
        obstacles.extend(data_obstacles(&survey).await);
        if obstacles.is_empty() && survey.members.len() > 1 {
            sleep_until(healthy_at).await;
        }
        // Ask again. A member that has restarted during the wait has lost its connection, and is
        // reported as not responding.
        survey = survey_source(members).await?;
        obstacles.extend(etcd_obstacles(members, &survey));
    }
    // A take-over removes all of etcd's members except the one whose report the survey chose.
    let kept_id = survey.source.reporter;
    let voter_url = voter_url(own_cluster_id);
    let source_version = survey.session.source.version.clone();
    let base = base_plan(&survey);
    let plan =
        pb::TakeOverPlan { kept_id, voter_url, is_fenced, obstacles, source_version, ..base };
    Ok((plan, survey))
}

async fn metastore_plan(
    survey: &Survey<'_>,
    source: &Description,
    is_thorough: bool,
) -> pb::TakeOverPlan {
    let worker = survey.session.worker;
    let context = survey.session.context;
    // A source records the standby to which it hands over as its *successor*. Its *standing* says
    // whether it is still the primary, has handed over to this standby, or is otherwise a standby.
    let successor =
        Successor::of(context.identity.cluster_id, context.replica.status.state().hand_over);
    let standing = standing(source, successor);
    let mut obstacles = standby_obstacles(worker);
    match standing {
        Standing::HandedOver => {}
        Standing::Primary => obstacles.extend(sanitized(&source.obstacles)),
        // The source follows this cluster, so each of the two is a standby of the other.
        Standing::Standby if source.standby_of == successor.cluster_id => {
            obstacles.push(SOURCE_HAS_NOT_TAKEN_OVER.to_owned());
        }
        Standing::Standby => obstacles.push(taken_over_by(source.standby_of)),
    }
    let is_primary = standing == Standing::Primary;
    if obstacles.is_empty() && is_thorough && is_primary {
        obstacles.extend(data_obstacles(survey).await);
    }
    pb::TakeOverPlan {
        is_metastore: true,
        warnings: if is_primary { sanitized(&source.warnings) } else { Vec::new() },
        is_fenced: standing == Standing::HandedOver,
        obstacles,
        ..base_plan(survey)
    }
}

/// Limits the number of messages that another process has sent, escapes them, and cuts each off
/// after 500 characters.
pub(super) fn sanitized(texts: &[String]) -> Vec<String> {
    let sanitize = |text: &String| format!("{:.500}", escape_unprintable(text));
    texts.iter().take(MESSAGES_MAX).map(sanitize).collect()
}

/// The part of a plan that does not depend on the kind of the source.
fn base_plan(survey: &Survey<'_>) -> pb::TakeOverPlan {
    let member = |member: &etcdserverpb::Member| pb::SourceMember {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_ur_ls.clone(),
        client_urls: member.client_ur_ls.clone(),
        is_learner: member.is_learner,
    };
    pb::TakeOverPlan {
        source_cluster_id: survey.session.source.cluster_id,
        revision: survey.source.revision,
        members: survey.members.iter().map(member).collect(),
        kept_url: survey.session.source.url.clone(),
        forwards: survey.session.context.settings().follow.forward,
        ..pb::TakeOverPlan::default()
    }
}

async fn survey_source<'w>(members: &mut Members<'w>) -> Result<Survey<'w>, String> {
    if let Some(survey) = members.survey().await {
        return Ok(survey);
    }
    let failures = members.failures.join("; ");
    Err(if failures.is_empty() { standby::NO_URLS.to_owned() } else { failures })
}

/// The obstacles in the standby itself.
fn standby_obstacles(worker: &Worker) -> Vec<String> {
    let status = &worker.context.replica.status;
    let stopped = status.standby().and_then(|standby| standby.stopped);
    let mut found = Vec::new();
    if let Some(stop) = stopped {
        found.push(standby::explain_stop(stop, status.visible_revision()));
    }
    if status.has_alarms() {
        found.push(
            "the standby has an alarm, so it does not follow; see `etcdctl alarm list`".into(),
        );
    }
    found
}

fn taken_over_by(id: u64) -> String {
    format!("the standby with the cluster id {id:x} has taken over from the source; use that one")
}

fn etcd_obstacles(members: &Members<'_>, survey: &Survey<'_>) -> Vec<String> {
    let sentence = |obstacle| match obstacle {
        Obstacle::NoLeader => {
            "the source has no leader; start its members, and run the command again".to_owned()
        }
        Obstacle::Silent(id) => format!(
            "the source's member {} does not respond at any URL of METASTORE_FOLLOW{}; if it was \
             only slow, run the command again; otherwise start it, list its client URL there, or \
             run `etcdctl member remove {id:x}` at the source",
            member_label(&survey.members, id),
            members.failures.iter().map(|it| format!(" ({it})")).collect::<String>()
        ),
        Obstacle::OtherAlarm => "the source has the alarm CORRUPT, so it is damaged, or another \
                                 standby is taking over; see `etcdctl alarm list` at the source"
            .to_owned(),
        Obstacle::OtherTakeOver(id) => taken_over_by(id),
    };
    let own_cluster_id = members.worker.context.identity.cluster_id;
    survey.source.obstacles(own_cluster_id).into_iter().map(sentence).collect()
}

async fn data_obstacles(survey: &Survey<'_>) -> Vec<String> {
    match find_difference(survey).await {
        Ok(None) => Vec::new(),
        Ok(Some(difference)) => vec![difference],
        Err(failure) => vec![failure.to_string()],
    }
}

/// Returns how the standby differs from the source, if it does. This also tests the standby's
/// credentials, because HashKV requires the role root, as the calls of a take-over do.
async fn find_difference(Survey { session, .. }: &Survey<'_>) -> Result<Option<String>, Failure> {
    session.verify_history().await?;
    if !HistoryTasks::default().compare_now(session).await? {
        return Ok(Some(format!("the standby's hash differs from the source's; {NEW_COPY}")));
    }
    let at_source = session.source.auth_status().await?.unwrap_or_default();
    let status = &session.context.replica.status;
    let until_users_are_copied = session.context.until(|_state| {
        // Enabling auth is the only change that does not raise the auth revision. At the same
        // revision, a state with auth enabled is therefore the newer one.
        let at_standby = status.auth().version();
        (at_standby.revision, at_standby.is_enabled) >= (at_source.revision, at_source.is_enabled)
    });
    if timeout(USERS_TIMEOUT, until_users_are_copied).await.is_ok() {
        return Ok(None);
    }
    let why = "the standby has not copied the source's newest users; run the command again, or see \
               `metastore-sidecar status` at the leader";
    Ok(Some(why.to_owned()))
}
