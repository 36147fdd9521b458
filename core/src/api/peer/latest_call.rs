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
    /// The handshake message `Hello` names the peer URLs of the caller.
    From(Vec<String>),
}

impl LatestCall {
    pub(super) fn record(&self, call: Call) {
        self.0.send_replace(call);
    }

    /// Returns the peer URLs of a member once one has called.
    pub async fn caller(&self) -> Vec<String> {
        let mut calls = self.0.subscribe();
        match calls.wait_for(|it| matches!(it, Call::From(_))).await.as_deref() {
            Ok(Call::From(urls)) => urls.clone(),
            // Waiting fails only without a sender, and `self` is one.
            _ => Vec::new(),
        }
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
