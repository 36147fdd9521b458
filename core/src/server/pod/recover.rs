//! `METASTORE_RECOVER_FROM`: after a lost majority, the pod that it names becomes the only member.
//!
//! A rollout cannot bring the variable, because no pod is ready. So it comes with a reload, and the
//! pod restarts itself into `server/cluster/force.rs`.
//!
//! | file | meaning |
//! |---|---|
//! | `RECOVER` | the next start forces a new cluster |
//! | `RECOVERED` | the variable is used up: by a recovery, or because the cluster had a leader. It goes when the variable no longer names this pod |
//!
//! So a forgotten variable never turns a later outage into a recovery, which could lose writes.

use std::future::pending;
use std::path::Path;
use std::time::Duration;

use metastore_proto::config::{PodSettings, Settings};
use tokio::time::{Instant, sleep};

use super::survey::survey;
use crate::api::Context;
use crate::domain::Fault;
use crate::domain::cluster::member::Member;
use crate::domain::cluster::siblings::{self, Sibling, Siblings};
use crate::server::cluster::force;
use crate::store::directory::{make_mark, remove_mark};

const RECOVER: &str = "RECOVER";
const RECOVERED: &str = "RECOVERED";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// Election timeouts without a leader, after which an election is not what the cluster waits for.
const LEADERLESS: u32 = 5;
/// The restart follows `RECOVER` at once. Later the majority may be back.
const REQUEST_LASTS: Duration = Duration::from_secs(30);

/// Returns when the process is to restart, and to become the only member.
pub(crate) async fn due(context: &Context) -> Result<(), Fault> {
    let data_dir = &context.settings().member.data_dir.clone();
    if context.settings().pod.is_none() {
        return pending().await;
    }
    let (mut is_used, mut leaderless_since) = (data_dir.join(RECOVERED).exists(), Instant::now());
    loop {
        sleep(POLL_INTERVAL).await;
        // In this order: the settings must be at least as new as that answer.
        let (has_read_file, settings) = (context.has_read_file(), context.settings().clone());
        let Some(pod) = &settings.pod else { return pending().await };
        let has_leader = context.replica.status.leader() != 0;
        if has_leader {
            leaderless_since = Instant::now();
        }
        let is_named = pod.recover_from == Some(pod.ordinal);
        if is_used && !is_named && has_read_file {
            is_used = remove_mark(data_dir, RECOVERED).is_err();
        }
        if is_used || !is_named {
            continue;
        }
        let siblings = survey(pod, SURVEY_TIMEOUT).await;
        if has_leader || siblings::leader(&siblings).is_some() {
            is_used = true;
            let error = make_mark(data_dir, RECOVERED).err().map(|fault| fault.to_string());
            tracing::warn!(
                error,
                "METASTORE_RECOVER_FROM has no effect, because the cluster has a leader; remove it"
            );
        } else if has_majority(context, pod, &siblings) {
            leaderless_since = Instant::now();
        } else if leaderless_since.elapsed() > LEADERLESS * settings.raft.election_timeout {
            tracing::warn!(
                "METASTORE_RECOVER_FROM names this pod, and there is no leader: it restarts as the only member"
            );
            force::allow_again(data_dir)?;
            return make_mark(data_dir, RECOVER);
        }
    }
}

/// Whether most voters run with their data, so that an election is all that the cluster lacks.
fn has_majority(context: &Context, pod: &PodSettings, siblings: &Siblings) -> bool {
    let runs = |voter: &&Member| {
        let sibling = pod.ordinal_at(&voter.peer_urls).and_then(|at| siblings.get(&at));
        voter.id == context.identity.member_id || matches!(sibling, Some(Sibling::Member { .. }))
    };
    let members = context.replica.status.members();
    let voters = || members.iter().filter(|member| !member.is_learner);
    2 * voters().filter(runs).count() > voters().count()
}

/// The settings for opening the data: they force a new cluster if [`due`] has just asked for it.
pub(crate) fn for_opening(settings: &Settings) -> Result<Settings, Fault> {
    let data_dir = &settings.member.data_dir;
    let mut settings = settings.clone();
    match data_dir.join(RECOVER).metadata().and_then(|file| file.modified()) {
        Ok(at) if at.elapsed().unwrap_or_default() < REQUEST_LASTS => {
            settings.member.force_new_cluster = true;
        }
        // The pod was stopped instead of restarted. If the variable is still set, it counts again.
        Ok(_old) => remove_mark(data_dir, RECOVER)?,
        Err(_none) => {}
    }
    Ok(settings)
}

/// To be called when the data is open, before the member serves.
pub(crate) fn finish(data_dir: &Path) -> Result<(), Fault> {
    if !data_dir.join(RECOVER).exists() {
        return Ok(());
    }
    // In this order, and with one more sync, a crash cannot repeat the recovery.
    make_mark(data_dir, RECOVERED)?;
    remove_mark(data_dir, RECOVER)?;
    make_mark(data_dir, RECOVERED)
}
