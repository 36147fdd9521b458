//! `METASTORE_RECOVER_FROM`: after a lost majority, the pod that it names becomes the only member.
//!
//! A rolling update cannot deliver the variable, because no pod is ready. So the variable arrives
//! when the settings are reloaded. The pod then restarts itself, and `server/cluster/force.rs`
//! forces a new cluster. Two files in the data directory record the state:
//!
//! | file | meaning |
//! |---|---|
//! | `RECOVER` | the next start forces a new cluster, and renames this file to `RECOVERED` |
//! | `RECOVERED` | the highest number that is used up: by a recovery, or because the cluster had a leader |
//!
//! The value has the form `POD:NUMBER`, and both files contain such a number. Each number works
//! only once. So a value that was left in place, or that a rollback has brought back, cannot turn a
//! later outage into a recovery, which could lose writes.

use std::future::pending;
use std::path::Path;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::cluster::member::Member;
use metastore_domain::cluster::siblings::{self, Sibling, Siblings};
use metastore_domain::cluster::start::RecoveryRequest;
use metastore_settings::{PodSettings, RecoverFrom};
use tokio::time::{Instant, sleep};

use super::discovery::survey;
use crate::api::Context;
use crate::store::directory::{Name, Record};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// The majority counts as lost after this many election timeouts without a leader.
const LEADERLESS_TIMEOUTS: u32 = 5;
/// How long the file `RECOVER` is valid. The restart normally follows at once, and by the time of a
/// much later start the majority may be back.
const REQUEST_LIFETIME: Duration = Duration::from_secs(30);

/// Waits until a recovery is requested for this pod and the majority is lost. Then writes the file
/// `RECOVER` and returns, and the caller restarts the process.
pub(crate) async fn request_when_due(context: &Context) -> Result<(), Fault> {
    let data_dir = context.settings().member.data_dir.clone();
    let status = &context.replica.status;
    let recovered_file = Record::of(&data_dir, Name::Recovered);
    // This is 0 if the file does not exist, and `None` if it cannot be read.
    let mut recorded_number = recovered_file.number();
    let mut leaderless_since = Instant::now();
    let mut has_warned = false;
    loop {
        sleep(POLL_INTERVAL).await;
        let settings = context.settings().clone();
        let has_leader = status.leader() != 0;
        // Only a pod can be recovered in this way.
        let Some(pod) = &settings.pod else { return pending().await };
        if has_leader {
            leaderless_since = Instant::now();
            has_warned = false;
        }
        let Some(RecoverFrom { ordinal, number }) = pod.recover_from else { continue };
        if ordinal != pod.ordinal {
            continue;
        }

        let is_leaderless_too_long =
            leaderless_since.elapsed() > LEADERLESS_TIMEOUTS * settings.raft.election_timeout;
        // If `RECOVERED` cannot be read, the current number counts as used.
        let highest_used = *recorded_number.get_or_insert(number);
        if number <= highest_used {
            if is_leaderless_too_long && !has_warned {
                has_warned = true;
                warn_of_used_number(&settings.member.name, highest_used);
            }
            continue;
        }

        // Ask the other pods of the StatefulSet for their state.
        let siblings = survey(pod, SURVEY_TIMEOUT).await;
        if has_leader || siblings::leader(&siblings).is_some() {
            // The number is used up, so that it cannot start a recovery in a later outage.
            recorded_number = Some(number);
            let error = recovered_file.write_number(number).err().map(|fault| fault.to_string());
            tracing::warn!(
                error,
                "METASTORE_RECOVER_FROM has no effect, because the cluster has a leader; remove it"
            );
        } else if has_majority(context, pod, &siblings) {
            // The majority is not lost, so the wait for an election begins again.
            leaderless_since = Instant::now();
        } else if is_leaderless_too_long {
            tracing::warn!(
                "METASTORE_RECOVER_FROM names this pod, and there is no leader: it restarts as the only member"
            );
            return Record::of(&data_dir, Name::Recover).write_number(number);
        }
    }
}

fn warn_of_used_number(pod_name: &str, highest_used: u32) {
    tracing::warn!(
        "there is no leader, and this value of METASTORE_RECOVER_FROM was used before; if a majority \
         is lost again, set it to {}:{}",
        pod_name,
        highest_used.saturating_add(1)
    );
}

/// Whether a majority of the voters run with their data, so that the cluster only needs an
/// election.
fn has_majority(context: &Context, pod: &PodSettings, siblings: &Siblings) -> bool {
    let runs_with_data = |voter: &&Member| {
        let sibling = pod.ordinal_at(&voter.peer_urls).and_then(|at| siblings.get(&at));
        voter.id == context.identity.member_id || matches!(sibling, Some(Sibling::Member { .. }))
    };
    let members = context.replica.status.members();
    let voters = || members.iter().filter(|member| !member.is_learner);
    2 * voters().filter(runs_with_data).count() > voters().count()
}

/// Returns the state of the file `RECOVER`. If the request has expired and the variable is still
/// set, [`request_when_due`] decides again.
pub(crate) fn read_request(data_dir: &Path) -> RecoveryRequest {
    match Record::of(data_dir, Name::Recover).written_at() {
        Some(at) if at.elapsed().unwrap_or_default() < REQUEST_LIFETIME => RecoveryRequest::Fresh,
        Some(_old) => RecoveryRequest::Expired,
        None => RecoveryRequest::None,
    }
}
