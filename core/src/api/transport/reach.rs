//! Finds another member by its name, or else at the address at which it was last seen.
//!
//! A pod has a new address after each restart, and DNS caches keep the old one for up to 30 s. So
//! a link does not depend on DNS once the two members know each other. Addresses are reused, so
//! such an address counts only if the member answers there with its id.
//!
//! Addresses are never stored: a copy of the data directory would dial the original cluster.

use std::net::SocketAddr;
use std::time::Duration;

use metastore_messages::peer::Introduction;
use tokio::time::sleep;
use tonic::Status;

use super::dial::{Dialled, RESPONSE_TIMEOUT, call_with_timeout, dial_at};
use super::peers::Peer;
use crate::rpc::connect::authority;
use crate::rpc::names::{self, DialError};

/// The name is tried alone for this time, as in RFC 8305. Also the pause between attempts.
const HEAD_START: Duration = Duration::from_millis(250);

type Reached = (Dialled, Introduction);

/// Connects to `peer`, whose URL is `url`. The process that answers may be another member: the
/// handshake then tells the caller why. Starts again when the peer is seen at a new address.
pub(crate) async fn reach(peer: &Peer, url: &str) -> Result<Reached, Status> {
    if !has_name(url) {
        return meet(dial_at(url, None).await).await;
    }
    let mut seen_at = peer.seen_at.subscribe();
    let (dialled, introduction) = loop {
        tokio::select! {
            reached = race(peer, url) => break reached?,
            Ok(()) = seen_at.changed() => {}
        }
    };
    if introduction.member_id == peer.id
        && let Some(address) = dialled.address
    {
        names::learn(authority(url), address);
        peer.reached(address.ip());
    }
    Ok((dialled, introduction))
}

async fn race(peer: &Peer, url: &str) -> Result<Reached, Status> {
    let is_peer = |(_, introduction): &Reached| introduction.member_id == peer.id;
    let by_address = || async move {
        let address = (*peer.seen_at.borrow())?;
        meet(dial_at(url, Some(address)).await).await.ok().filter(is_peer)
    };
    // A look-up takes many seconds if the name servers drop packets.
    let meanwhile = async {
        loop {
            sleep(HEAD_START).await;
            if let Some(reached) = by_address().await {
                return reached;
            }
        }
    };
    let named = tokio::select! {
        named = async { meet(dial_at(url, None).await).await } => named,
        reached = meanwhile => return Ok(reached),
    };
    if named.as_ref().is_ok_and(is_peer) {
        return named;
    }
    match by_address().await {
        Some(reached) => Ok(reached),
        None => named,
    }
}

/// A host that hangs still accepts connections.
async fn meet(dialled: Result<Dialled, DialError>) -> Result<Reached, Status> {
    let mut dialled = dialled?;
    let call = dialled.client.meet(Introduction::default());
    let introduction = call_with_timeout(RESPONSE_TIMEOUT, call).await?;
    Ok((dialled, introduction))
}

fn has_name(url: &str) -> bool {
    !url.starts_with("unix://") && authority(url).parse::<SocketAddr>().is_err()
}
