//! Verifies that a caller on the peer port is the member that it claims to be.
//!
//! This member keeps its own connection (a *link*) to each other member, and each process has a
//! random *boot id*. A caller is accepted if the link to the claimed member reaches a process with
//! the caller's boot id. `domain/src/cluster/links/` contains the rules. This file also records the
//! URLs that callers name.

use std::net::IpAddr;
use std::time::Duration;

use metastore_domain::cluster::links::Claim;
use metastore_domain::cluster::member::{is_among, shares_place};
use metastore_messages::peer::{Hello, Introduction};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::api::transport::dial::{RESPONSE_TIMEOUT, call_with_timeout};
use crate::api::transport::peer::Peer;
use crate::api::transport::peer_errors;
use crate::api::transport::peers::OpenCall;
use crate::api::worker::context::Context;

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

/// Whether the link has reached the caller. The earliest releases send no boot id.
pub(super) fn is_reached(peer: &Peer, hello: &Hello) -> bool {
    hello.boot == 0 || hello.boot == peer.boot()
}

/// Records the caller's boot id and URLs, or returns `None` if the caller cannot be a member.
///
/// An unknown caller is recorded only while this member has no leader. The caller may then be a
/// leader that was added recently, and this member can learn of that addition only from it.
fn record_claim<'c>(context: &'c Context, hello: &Hello) -> Option<OpenCall<'c>> {
    let is_in_member_list = context.replica.status.members().iter().any(|it| it.id == hello.from);
    let may_be_new = context.peers.get(hello.from).is_some()
        || (!context.reaches_leader() && !hello.peer_urls.is_empty());
    let claim = Claim { boot: hello.boot, urls: hello.peer_urls.clone() };
    let is_plausible = hello.from != hello.to && (is_in_member_list || may_be_new);
    if is_plausible { context.peers.claim(hello.from, claim, is_in_member_list) } else { None }
}

/// Builds the error for a caller that the link has not reached. That member logs it.
fn unreached_error(context: &Context, hello: &Hello) -> Status {
    let peer = context.peers.get(hello.from);
    let urls = peer.as_ref().map(|it| it.urls.clone()).unwrap_or_default();
    if shares_place(&urls, &hello.peer_urls) {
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
    let is_other_process = |boot| boot != 0 && hello.boot != 0 && boot != hello.boot;
    let linked =
        context.peers.get(hello.from).filter(|it| it.is_linked() && is_other_process(it.boot()));
    let Some(peer) = linked else { return Ok(()) };
    let Some(mut client) = context.peers.client(hello.from) else { return Ok(()) };
    match call_with_timeout(RESPONSE_TIMEOUT, client.meet(Introduction::default())).await {
        Ok(response) if response.member_id == hello.from && is_other_process(response.boot) => {
            let first = peer.urls.join(",");
            let second = hello.peer_urls.join(",");
            tracing::error!(
                member = format!("{:x}", hello.from),
                first,
                second,
                "two processes run as the same member, and the second one is refused; stop it, and \
                 never start a copy of a data directory"
            );
            Err(peer_errors::duplicate(&first))
        }
        _ => Ok(()),
    }
}

/// The URLs that the latest call to the peer port has named. A member without a configured peer URL
/// uses them to check that it runs at the address that its cluster expects
/// (`server/cluster/relocation.rs`). Callers repeat their calls, so only the latest call is kept.
#[derive(Debug, Clone, Default)]
pub struct LatestCall(watch::Sender<Call>);

#[derive(Debug, Default)]
pub(super) enum Call {
    #[default]
    None,
    /// A `Meet`, with the `host:port` that the caller has dialled.
    To(String),
    /// A `Hello`, with the peer URLs of the caller.
    From(Vec<String>),
}

impl LatestCall {
    pub(super) fn record(&self, call: Call) {
        self.0.send_replace(call);
    }

    /// Returns when a call has arrived at one of the URLs `own`, or from a member at one of
    /// `others`.
    pub async fn wait_for(&self, own: &[String], others: &[String]) {
        let is_expected = |call: &Call| match call {
            Call::None => false,
            Call::To(dialled) => is_among(dialled, own),
            Call::From(urls) => shares_place(urls, others),
        };
        // This fails only without a sender, and `self` is one.
        drop(self.0.subscribe().wait_for(is_expected).await);
    }
}
