//! Verifies that a caller on the peer port is the member that it claims to be.
//!
//! This member keeps its own connection (a *link*) to each other member, and each process has a
//! random *boot id*. A caller is accepted if the link to the claimed member reaches a process with
//! the caller's boot id. `domain/src/cluster/links/` contains the rules. A caller states its
//! member id, boot id and peer URLs in a [`Hello`].

use std::net::IpAddr;
use std::time::Duration;

use metastore_domain::cluster::links::Claim;
use metastore_domain::cluster::member::shares_place;
use metastore_messages::peer::{Hello, Introduction};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::api::transport::dial::{RESPONSE_TIMEOUT, call_with_timeout};
use crate::api::transport::peer::Peer;
use crate::api::transport::peer_errors;
use crate::api::transport::peers::OpenCall;
use crate::api::worker::context::Context;

/// The boot id of a process that has not been identified.
pub(super) const UNKNOWN_BOOT: u64 = 0;
/// How often a handshake checks whether the link has reached its caller.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Verifies a caller that has connected from `source`, and waits up to 3 seconds for the link to
/// reach it. Keep the result until the call ends.
pub(super) async fn verify<'c>(
    context: &'c Context,
    hello: &Hello,
    source: IpAddr,
) -> Result<OpenCall<'c>, Status> {
    check_not_duplicate(context, hello).await?;
    let Some(call) = record_claim(context, hello) else {
        return Err(Status::permission_denied(format!(
            "{:x} is no other member of this cluster, as far as this one knows",
            hello.from
        )));
    };
    // A caller that listens on a wildcard address sends no `listen_address`.
    let address = hello.listen_address.parse().unwrap_or(source);
    let reached = timeout(RESPONSE_TIMEOUT, until_reached(context, hello, address)).await;
    reached.map_err(|_late| unreached_error(context, hello))?;
    Ok(call)
}

/// Tells the link once that its member has called from `address`, and waits until the link reaches
/// the caller. The link may not exist yet, so it is looked up at each check.
async fn until_reached(context: &Context, hello: &Hello, address: IpAddr) {
    let mut is_announced = false;
    loop {
        if let Some(peer) = context.peers.get(hello.from) {
            if !is_announced {
                is_announced = true;
                // The link may dial that address, and ends its backoff to do so at once.
                peer.called_from(address, &hello.peer_urls);
                peer.arrived.notify_one();
            }
            if is_reached(&peer, hello) {
                return;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether the link has reached the caller.
pub(super) fn is_reached(peer: &Peer, hello: &Hello) -> bool {
    hello.boot == peer.boot()
}

/// Records the caller's boot id and URLs, or returns `None` if the caller cannot be a member.
///
/// A caller that is not in the member list is recorded only if this member already has a link for
/// it, or has no leader. In the second case the caller may be a leader that was added recently, and
/// this member can learn of that addition only from it.
fn record_claim<'c>(context: &'c Context, hello: &Hello) -> Option<OpenCall<'c>> {
    let is_in_member_list = context.replica.status.members().iter().any(|it| it.id == hello.from);
    let has_link = context.peers.get(hello.from).is_some();
    let may_be_new_leader = || !context.reaches_leader() && !hello.peer_urls.is_empty();
    let may_be_member = is_in_member_list || has_link || may_be_new_leader();
    let claims_id_of_callee = hello.from == hello.to;
    if claims_id_of_callee || !may_be_member {
        return None;
    }
    let claim = Claim { boot: hello.boot, urls: hello.peer_urls.clone() };
    context.peers.claim(hello.from, claim, is_in_member_list)
}

/// Builds the error for a caller that the link has not reached. The caller logs it.
fn unreached_error(context: &Context, hello: &Hello) -> Status {
    let peer = context.peers.get(hello.from);
    let urls = peer.as_ref().map(|it| it.urls.clone()).unwrap_or_default();
    let dials_url_of_caller = shares_place(&urls, &hello.peer_urls);
    if dials_url_of_caller {
        let why =
            peer.and_then(|it| it.link_failure()).unwrap_or("another process responds".to_owned());
        let urls = urls.join(",");
        return Status::unavailable(format!("this member cannot connect back to {urls}: {why}"));
    }
    Status::failed_precondition(format!(
        "this member does not know the caller's peer URL {}, so the caller may be a copy; if it has \
         moved, the leader lists the URL once the other members have a quorum (see the leader's \
         log); without a quorum, add the URL to METASTORE_INITIAL_CLUSTER of the other members",
        hello.peer_urls.join(",")
    ))
}

/// Refuses a second process with the id of a member, such as one that runs on a copy of the
/// member's data directory.
///
/// The real member is the process that this member's link reaches, because only that process gets
/// entries and vote requests. If it still answers after the caller's handshake, the caller cannot
/// be a restart of it.
async fn check_not_duplicate(context: &Context, hello: &Hello) -> Result<(), Status> {
    // An unknown boot id proves nothing.
    let is_other_process = |boot| boot != UNKNOWN_BOOT && boot != hello.boot;
    let Some(peer) = context.peers.get(hello.from) else { return Ok(()) };
    if !peer.is_linked() || !is_other_process(peer.boot()) {
        return Ok(());
    }
    let Some(mut client) = context.peers.client(hello.from) else { return Ok(()) };
    match call_with_timeout(RESPONSE_TIMEOUT, client.meet(Introduction::default())).await {
        Ok(response) if response.member_id == hello.from && is_other_process(response.boot) => {
            let linked_urls = peer.urls.join(",");
            let caller_urls = hello.peer_urls.join(",");
            tracing::error!(
                member = format!("{:x}", hello.from),
                first = linked_urls,
                second = caller_urls,
                "two processes run as the same member, and the second one is refused; stop it, and \
                 never start a copy of a data directory"
            );
            Err(peer_errors::duplicate(&linked_urls))
        }
        _ => Ok(()),
    }
}
