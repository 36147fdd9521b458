//! Connects to another member by its host name, or else at the IP address where it was last seen.
//!
//! A pod has a new address after each restart, and DNS caches keep the old address for up to 30 s.
//! The fallback makes two members that know each other independent of DNS. Addresses are reused, so
//! a connection by address is accepted only if the process there has the member's id.
//!
//! Addresses are never stored on disk, because a copy of the data directory would then dial the
//! original cluster.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use metastore_messages::peer::Introduction;
use tokio::time::sleep;
use tonic::Status;

use super::dial::{Dialled, RESPONSE_TIMEOUT, call_with_timeout, dial_at};
use super::peer::Peer;
use crate::rpc::connect::authority;
use crate::rpc::names;

/// How long the host name is tried before the address is tried too, as in RFC 8305. This is also
/// the pause between attempts at the address.
const HEAD_START: Duration = Duration::from_millis(250);

/// A connection, and the introduction with which the process at its other end names itself.
type Reached = (Dialled, Introduction);

/// Connects to `peer` at `url`, and returns the connection with the introduction of the process
/// that answers. If that process is another member, it will refuse the later handshake and give the
/// reason. The attempt restarts whenever the peer is seen at a new address.
pub(crate) async fn reach(peer: &Peer, url: &str) -> Result<Reached, Status> {
    if !has_host_name(url) {
        return dial_and_meet(url, None).await;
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
        // Other callers use this address too, until the next successful DNS lookup.
        names::learn(authority(url), address);
        peer.record_reached(address.ip());
    }
    Ok((dialled, introduction))
}

/// Tries the host name and the last seen address concurrently. If neither leads to the peer,
/// returns the result for the host name.
async fn race(peer: &Peer, url: &str) -> Result<Reached, Status> {
    let is_peer = |(_, introduction): &Reached| introduction.member_id == peer.id;
    let by_address = || async move {
        let address = (*peer.seen_at.borrow())?;
        dial_and_meet(url, Some(address)).await.ok().filter(is_peer)
    };
    // The address is tried during the DNS lookup, which takes many seconds if the name servers drop
    // packets.
    let retry_address = async {
        loop {
            sleep(HEAD_START).await;
            if let Some(reached) = by_address().await {
                return reached;
            }
        }
    };
    let named = tokio::select! {
        named = dial_and_meet(url, None) => named,
        reached = retry_address => return Ok(reached),
    };
    if named.as_ref().is_ok_and(is_peer) {
        return named;
    }
    match by_address().await {
        Some(reached) => Ok(reached),
        None => named,
    }
}

/// Connects to `url`, at `address` if one is given, and asks for the introduction. This proves that
/// the process responds, because a hung host still accepts connections.
async fn dial_and_meet(url: &str, address: Option<IpAddr>) -> Result<Reached, Status> {
    let mut dialled = dial_at(url, address).await?;
    let call = dialled.client.meet(Introduction::default());
    let introduction = call_with_timeout(RESPONSE_TIMEOUT, call).await?;
    Ok((dialled, introduction))
}

fn has_host_name(url: &str) -> bool {
    !url.starts_with("unix://") && authority(url).parse::<SocketAddr>().is_err()
}
