//! Records the URLs that the latest call to the peer port has named. A member without a configured
//! peer URL uses them to check that it runs at the address that its cluster expects
//! (`server/cluster/relocation.rs`).

use metastore_domain::cluster::member::{is_among, shares_place};
use tokio::sync::watch;

/// Callers repeat their calls, so only the latest call is kept.
#[derive(Debug, Clone, Default)]
pub struct LatestCall(watch::Sender<Call>);

#[derive(Debug, Default)]
pub(super) enum Call {
    #[default]
    None,
    /// The RPC `Meet` names the `host:port` that the caller has dialled.
    To(String),
    /// The handshake message `Hello` names the caller.
    From(CallingMember),
}

#[derive(Debug, Clone)]
pub struct CallingMember {
    pub cluster_id: u64,
    pub peer_urls: Vec<String>,
}

impl LatestCall {
    pub(super) fn record(&self, call: Call) {
        self.0.send_replace(call);
    }

    /// Waits for the next call of a member.
    pub async fn next_caller(&self) -> CallingMember {
        let mut calls = self.0.subscribe();
        loop {
            // This fails only without a sender, and `self` is one.
            let _changed = calls.changed().await;
            if let Call::From(caller) = &*calls.borrow_and_update() {
                return caller.clone();
            }
        }
    }

    /// Returns when a call has arrived at one of the URLs `own`, or from a member at one of
    /// `others`.
    pub async fn wait_for(&self, own: &[String], others: &[String]) {
        let is_expected = |call: &Call| match call {
            Call::None => false,
            Call::To(dialled) => is_among(dialled, own),
            Call::From(caller) => shares_place(&caller.peer_urls, others),
        };
        // This fails only without a sender, and `self` is one.
        drop(self.0.subscribe().wait_for(is_expected).await);
    }
}
