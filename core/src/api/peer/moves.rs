//! Updates the member list when a member has moved to new peer URLs.
//!
//! A process that calls this member states a *claim*: its peer URLs and its boot id, a random
//! number that identifies the process. If the link (this member's own connection) cannot reach that
//! process at any known URL, the leader verifies the claimed URLs and proposes them. The process
//! may run on a copy of the member's data directory; `domain/src/cluster/links/` contains the rules
//! for that case.

use std::net::SocketAddr;
use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::cluster::links::{Claim, Process};
use metastore_domain::cluster::membership::MemberChange;
use metastore_messages::peer::Introduction;
use tokio::time::timeout;

use crate::api::transport::dial::{RESPONSE_TIMEOUT, handshake};
use crate::api::transport::known;
use crate::api::transport::peer::Peer;
use crate::api::worker::proposals::AS_MEMBER;
use crate::api::worker::state::Worker;
use crate::replica::Role;

/// At most this many URLs of a claim are tried.
const URLS_MAX: usize = 8;
/// The timeout for both steps of [`reach_at`] together: connecting, and the handshake.
const REACH_TIMEOUT: Duration = RESPONSE_TIMEOUT.saturating_mul(2);

/// Counts the failed attempts of one link to reach a process that has called this member.
#[derive(Debug, Default)]
pub(super) struct MoveDetector {
    /// The claim of a process that the link has not reached.
    claim: Option<Claim>,
    /// The attempts that have ended since `claim` was first seen.
    failed_attempts: usize,
    /// The last reason for a refusal that was logged. It is not logged again.
    logged_refusal: String,
}

impl MoveDetector {
    /// Counts an attempt of the link. Once all known URLs have failed, the leader proposes the
    /// claimed URLs. The link must stay closed until this returns, because the moved member must
    /// not take part in committing its own move.
    pub(super) async fn after_attempt(&mut self, worker: &Worker, peer: &Peer) {
        let context = &worker.context;
        // The view is a copy of what this member knows about the others.
        let mut view = context.view();
        self.count_attempt(peer, view.claims.remove(&peer.id));
        let listed_urls = view.own.list.urls_of(peer.id);
        let Some(claim) = &self.claim else { return };
        let has_tried_all = self.failed_attempts >= peer.urls.len();
        let claims_new_urls = !listed_urls.is_empty() && claim.urls != listed_urls;
        let seems_moved = has_tried_all && claims_new_urls;
        if !seems_moved || context.replica.status.role() != Role::Leader {
            return;
        }
        let name = context.replica.status.name_of(peer.id);
        match admit(worker, peer.id, claim).await {
            Ok(urls) => tracing::warn!(
                name,
                from = listed_urls.join(","),
                to = urls.join(","),
                "a member has moved, and is now listed at its new peer URLs; if that process runs on a \
                 copy of its data directory, do not start the original again"
            ),
            Err(reason) if reason != self.logged_refusal => {
                tracing::warn!(
                    name,
                    urls = claim.urls.join(","),
                    reason,
                    "a process with the id of a member calls from a new peer URL, and is not admitted"
                );
                self.logged_refusal = reason;
            }
            Err(_logged) => {}
        }
    }

    /// Counts the attempt as failed if the link has still not reached the process that made
    /// `claim`.
    fn count_attempt(&mut self, peer: &Peer, claim: Option<Claim>) {
        let claim = claim.filter(|it| it.boot != peer.boot());
        // The attempt after which a claim is first seen does not count for that claim.
        self.failed_attempts = if claim == self.claim { self.failed_attempts + 1 } else { 0 };
        self.claim = claim;
    }
}

/// Verifies that the claimed URLs lead to member `id`, and replicates them as its new peer URLs.
/// Returns the URLs that the member list now contains.
async fn admit(worker: &Worker, id: u64, claim: &Claim) -> Result<Vec<String>, String> {
    let context = &worker.context;
    let mut peer_urls = Vec::new();
    let mut found = None;
    for url in claim.urls.iter().take(URLS_MAX) {
        if let Some(process) = reach_at(url, claim.boot).await.filter(|it| it.id == id) {
            peer_urls.push(url.clone());
            found = Some(process);
        }
    }
    let found = found.ok_or("it does not respond there; check its peer URLs and the firewall")?;
    // Propose only if the other members form a quorum. Otherwise the entry would stay in the log,
    // and the original member could commit it when it returns. A ReadIndex request succeeds only
    // with a quorum, and the link to the moved member is closed.
    worker.read_index().await.map_err(|_late| "the other members have no quorum")?;
    let view = context.view();
    let bootstrap_urls = context.peers.first_urls.get().map_or(&[][..], Vec::as_slice);
    let acknowledged_index =
        context.replica.status.followers().iter().find(|it| it.id == id).map_or(0, |it| it.matched);
    view.check_move(&found, bootstrap_urls, acknowledged_index)
        .map_err(|refusal| refusal.to_string())?;
    // During the waits above, this member may have lost the leadership, or the URLs may have been
    // updated already.
    let is_leader = context.replica.status.role() == Role::Leader;
    if !is_leader || view.own.list.urls_of(id) == peer_urls {
        return Err("the leader or the member list has changed".to_owned());
    }
    let update = Command::ChangeMember(MemberChange::Update { id, peer_urls: peer_urls.clone() });
    worker.propose(update, AS_MEMBER).await.map_err(|refused| refused.to_string())?;
    Ok(peer_urls)
}

/// Connects to `url`, and returns the process that answers if its boot id is `boot`.
pub async fn reach_at(url: &str, boot: u64) -> Option<Process> {
    // An address such as 0.0.0.0 would lead to the process only from its own host.
    if is_wildcard(url) {
        return None;
    }
    let asking = handshake(url, Introduction::default());
    let Ok(Ok(response)) = timeout(REACH_TIMEOUT, asking).await else { return None };
    let process = known::process(&response);
    (process.boot == boot).then_some(process)
}

fn is_wildcard(url: &str) -> bool {
    let address = url.split_once("://").and_then(|(_, it)| it.parse::<SocketAddr>().ok());
    address.is_some_and(|it| it.ip().is_unspecified())
}
