//! A standby is a live copy of another cluster, its source, to which it forwards client requests.
//! This file holds the connection that all of the standby's workers share for that purpose.
//! `server/standby/forwarding.rs` opens and checks it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Mutex, Notify, watch};

use super::client::SourceClient;
use super::error::SourceError;

#[derive(Debug, Default)]
pub struct Link {
    /// The connection for all requests except lease renewals.
    requests: watch::Sender<LinkState>,
    /// The connection for lease renewals. It is usually the same as `requests`. But leases expire
    /// without renewals, so renewals also use a member of the source whose reads fail, or whose
    /// history has not been verified to match this standby's.
    renewals: watch::Sender<LinkState>,
    /// A worker notifies this after a request has failed, to have the connection checked.
    pub suspected: Notify,
    /// The number of reads of the source's revision that have begun.
    reads_begun: AtomicU64,
    /// The last successful read of the source's revision. It is locked during a read.
    last_read: Mutex<RevisionRead>,
}

#[derive(Debug, Default)]
struct RevisionRead {
    /// Reads are numbered from 1, in the order in which they begin.
    number: u64,
    revision: i64,
}

/// The state of one of the two connections of a [`Link`].
#[derive(Debug, Default, Clone)]
pub enum LinkState {
    /// There is no connection yet, but some member of the source remains to be tried.
    #[default]
    Connecting,
    Connected(Arc<SourceClient>),
    /// All members of the source have failed.
    Failed,
}

/// The requests that a connection is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    Renewals,
    OtherRequests,
}

impl LinkState {
    pub fn is_to(&self, source: &Arc<SourceClient>) -> bool {
        matches!(self, Self::Connected(current) if Arc::ptr_eq(current, source))
    }
}

impl Link {
    /// Sets the connection for both renewals and other requests.
    pub fn set(&self, state: LinkState) {
        self.renewals.send_replace(state.clone());
        self.requests.send_replace(state);
    }

    /// Like [`Self::set`], but renewals keep their connection if they have one.
    pub fn set_keeping_renewals(&self, state: LinkState) {
        match self.renewal_connection() {
            Some(_kept) => drop(self.requests.send_replace(state)),
            None => self.set(state),
        }
    }

    /// Sets the connection for renewals alone. With `None`, they use the same connection as all
    /// other requests.
    pub fn set_renewal_connection(&self, source: Option<Arc<SourceClient>>) {
        let renewing = match source {
            Some(source) => LinkState::Connected(source),
            None => self.requests.borrow().clone(),
        };
        self.renewals.send_replace(renewing);
    }

    /// Returns the connection that renewals use, if they have one.
    pub fn renewal_connection(&self) -> Option<Arc<SourceClient>> {
        match &*self.renewals.borrow() {
            LinkState::Connected(source) => Some(Arc::clone(source)),
            LinkState::Connecting | LinkState::Failed => None,
        }
    }

    pub fn is_renewal_connection(&self, source: &Arc<SourceClient>) -> bool {
        self.renewals.borrow().is_to(source)
    }

    /// Returns when `traffic` no longer uses the connection `source`.
    pub async fn until_given_up(&self, source: &Arc<SourceClient>, traffic: Traffic) {
        drop(self.subscribe(traffic).wait_for(|now| !now.is_to(source)).await);
    }

    pub fn is_connected(&self) -> bool {
        matches!(*self.requests.borrow(), LinkState::Connected(_))
    }

    pub fn has_failed(&self) -> bool {
        matches!(*self.requests.borrow(), LinkState::Failed)
    }

    pub fn subscribe(&self, traffic: Traffic) -> watch::Receiver<LinkState> {
        match traffic {
            Traffic::Renewals => self.renewals.subscribe(),
            Traffic::OtherRequests => self.requests.subscribe(),
        }
    }

    /// Renews a lease, and returns its time to live, or `None` if it has ended. The caller sets the
    /// timeout.
    ///
    /// Before it reports a lease as ended, this waits until `source` is also the connection for
    /// other requests, which means that its history is verified. Otherwise a member that has
    /// started without its volume could report a live lease as ended.
    pub async fn renew(
        &self,
        source: Arc<SourceClient>,
        id: i64,
    ) -> Result<Option<i64>, SourceError> {
        let ttl = Arc::clone(&source).renew(id).await?;
        if ttl.is_none() {
            drop(self.requests.subscribe().wait_for(|now| now.is_to(&source)).await);
        }
        Ok(ttl)
    }

    /// Returns the source's revision from a linearizable read that begins after this call. All
    /// calls that arrive during one read share the next read.
    pub async fn revision(&self, source: &SourceClient) -> Result<i64, SourceError> {
        let begun_before_call = self.reads_begun.load(Ordering::SeqCst);
        let mut last = self.last_read.lock().await;
        // A read that began before this call may have missed a write, so it cannot be shared.
        if last.number <= begun_before_call {
            let number = self.reads_begun.fetch_add(1, Ordering::SeqCst) + 1;
            let revision = source.revision().await?;
            *last = RevisionRead { number, revision };
        }
        Ok(last.revision)
    }
}
