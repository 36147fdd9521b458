//! The leader lists a member at the URLs that its process claims, if no process of that member
//! responds at the known ones. `domain/src/cluster/links/` has the rule.

use std::net::SocketAddr;

use metastore_domain::Command;
use metastore_domain::cluster::links::{Claim, Process};
use metastore_domain::cluster::membership::MemberChange;
use metastore_messages::peer::Introduction;
use tokio::time::timeout;

use crate::api::transport::dial::{RESPONSE_TIMEOUT, handshake};
use crate::api::transport::known;
use crate::api::transport::peers::Peer;
use crate::api::worker::state::{AS_MEMBER, Worker};
use crate::replica::Role;

/// The most URLs of a claim that are tried.
const URLS_MAX: usize = 8;

/// The attempts of one link to reach a caller.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// The claim that was there when the attempts began.
    claim: Option<Claim>,
    failures: usize,
    /// The last reason that the log has reported.
    logged: String,
}

impl Attempts {
    /// To be called after each attempt of the link, which must stay closed until this returns: the
    /// member must not take part in the commit.
    pub(super) async fn after_attempt(&mut self, worker: &Worker, peer: &Peer) {
        let context = &worker.context;
        let mut view = context.view();
        let is_unreached = |claim: &Claim| claim.boot != 0 && claim.boot != peer.boot();
        let claim = view.claims.remove(&peer.id).filter(is_unreached);
        self.failures = if claim == self.claim { self.failures + 1 } else { 0 };
        self.claim = claim;
        let listed = view.own.list.urls_of(peer.id);
        let Some(claim) = &self.claim else { return };
        let has_tried_all = self.failures >= peer.urls.len();
        let is_new = !listed.is_empty() && claim.urls != listed;
        if !has_tried_all || !is_new || context.replica.status.role() != Role::Leader {
            return;
        }
        let name = context.replica.status.name_of(peer.id);
        match admit(worker, peer.id, claim).await {
            Ok(urls) => tracing::warn!(
                name,
                from = listed.join(","),
                to = urls.join(","),
                "a member has moved, and is now listed at its new peer URLs; if that process runs on a \
                 copy of its data directory, do not start the original again"
            ),
            Err(reason) if reason != self.logged => {
                tracing::warn!(
                    name,
                    urls = claim.urls.join(","),
                    reason,
                    "a process with the id of a member calls from a new peer URL, and is not admitted"
                );
                self.logged = reason;
            }
            Err(_logged) => {}
        }
    }
}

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
    // An entry that waits for a quorum could be committed by the original, when that returns.
    worker.read_index().await.map_err(|_late| "the other members have no quorum")?;
    let view = context.view();
    let first_urls = context.peers.first_urls.get().map_or(&[][..], Vec::as_slice);
    let acknowledged =
        context.replica.status.followers().iter().find(|it| it.id == id).map_or(0, |it| it.matched);
    view.check_move(&found, first_urls, acknowledged).map_err(|refusal| refusal.to_string())?;
    if context.replica.status.role() != Role::Leader || view.own.list.urls_of(id) == peer_urls {
        return Err("the leader or the member list has changed".to_owned());
    }
    let update = Command::ChangeMember(MemberChange::Update { id, peer_urls: peer_urls.clone() });
    worker.propose(update, AS_MEMBER).await.map_err(|refused| refused.to_string())?;
    Ok(peer_urls)
}

/// The process with this boot id, if `url` leads to it.
pub async fn reach_at(url: &str, boot: u64) -> Option<Process> {
    // It would lead to the process only from its own host.
    if is_wildcard(url) {
        return None;
    }
    let asking = handshake(url, Introduction::default());
    let Ok(Ok(response)) = timeout(2 * RESPONSE_TIMEOUT, asking).await else { return None };
    let process = known::process(&response);
    (process.boot == boot).then_some(process)
}

fn is_wildcard(url: &str) -> bool {
    let address = url.split_once("://").and_then(|(_, it)| it.parse::<SocketAddr>().ok());
    address.is_some_and(|it| it.ip().is_unspecified())
}
