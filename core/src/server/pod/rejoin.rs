//! Lets a pod whose data is unusable join its cluster again as a new member. The old data is *set
//! aside*: it is moved to a subdirectory (`store/directory/aside.rs`), and `set_aside.rs`
//! decides how long it stays there.
//!
//! This applies to a damaged raft log or identity file, and to the data of a member that was
//! removed. If only the RocksDB files are damaged, they are repaired with a snapshot instead, and
//! the member keeps its id (`server/cluster/repair.rs`).

use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::cluster::siblings::{self, Sibling};
use metastore_domain::cluster::start::Rejoin;
use tokio::time::{Instant, sleep};

use super::discovery::survey;
use crate::server::open::Opening;
use crate::store::directory::{self, Aside};
use crate::store::snapshot::Checkpoint;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time without a quorum of the others, the start tries the damaged data again.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(20);

/// Handles a fault that stops a pod. If rejoining would help, this records the request on disk and
/// returns `Ok`, and the caller restarts the process. Otherwise it returns the fault.
///
/// `found_no_quorum` means that this start already wanted to replace damaged data, but found that
/// the other members have no quorum.
pub(crate) fn request_after_fault(
    fault: Fault,
    Opening { settings, status, .. }: &Opening,
    found_no_quorum: bool,
) -> Result<(), Fault> {
    let reason = match &settings.pod {
        Some(_) if status.state().is_removed => Rejoin::Removed,
        Some(pod) if pod.auto_rejoin && fault.needs_restore() && !found_no_quorum => {
            Rejoin::Damaged
        }
        _ => return Err(fault),
    };
    let requested = Aside::of(&settings.member.data_dir).request(reason);
    if requested.is_err() {
        return Err(fault);
    }
    match reason {
        Rejoin::Damaged => tracing::error!(
            damage = fault.cause(),
            "the data of this member is damaged; it restarts, and joins again if the others have a quorum; check the disk"
        ),
        _ => {
            tracing::warn!(
                "this member was removed from the cluster; it restarts without its data"
            );
        }
    }
    Ok(())
}

/// Removes the checkpoints, and sets the data aside. This function blocks.
pub(crate) fn set_aside(opening: &Opening, reason: Option<Rejoin>) -> Result<(), Fault> {
    let aside = Aside::of(opening.directory.path());
    Checkpoint::remove_all(opening.directory.path())?;
    aside.set_aside()?;
    // The data of a promoted standby is restored as a new cluster, so the warning does not apply.
    if reason == Some(Rejoin::Promoted) {
        return Ok(());
    }
    let path = aside.path().display();
    let reason = reason.map_or("unknown", Rejoin::name);
    tracing::warn!(reason, %path, "this pod has set its data aside, and joins as a new member");
    Ok(())
}

/// Whether the other members have a quorum without this member, whose raft is not running. A leader
/// without a quorum steps down. So the quorum is proven once the other pods have reported a leader
/// continuously for three election timeouts.
pub(crate) async fn others_have_quorum(Opening { settings, status, .. }: &Opening) -> bool {
    let Some(pod) = &settings.pod else { return false };
    status.set_waiting("the data of this pod is damaged, and it waits for a quorum of the others");
    let own_cluster = directory::cluster_id(&settings.member.data_dir);
    let proof_time = 3 * settings.raft.election_timeout;
    let deadline = Instant::now() + QUORUM_TIMEOUT + proof_time;
    let mut leader_seen_since = None;
    let has_quorum = loop {
        let asked_at = Instant::now();
        let siblings = survey(pod, SURVEY_TIMEOUT).await;
        let has_leader = siblings::leader(&siblings)
            .is_some_and(|(_ordinal, cluster)| own_cluster.is_none_or(|own| own == cluster));
        if !has_leader {
            leader_seen_since = None;
        } else if leader_seen_since.is_none() {
            leader_seen_since = Some(Instant::now());
        }
        // The time runs from the end of the first survey to the start of this one, so that slow
        // surveys do not count as time with a leader.
        if leader_seen_since.is_some_and(|since| asked_at >= since + proof_time) {
            break true;
        }
        // The wait also ends if no other pod exists.
        if Instant::now() > deadline || siblings.values().all(|it| *it == Sibling::Absent) {
            break false;
        }
        sleep(POLL_INTERVAL).await;
    };
    status.clear_waiting();
    has_quorum
}
