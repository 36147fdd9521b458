//! The connection that all workers of a standby share for the requests that they forward.
//! `server/standby/forwarding.rs` opens and checks it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Mutex, Notify, watch};

use super::client::SourceClient;
use super::error::SourceError;

#[derive(Debug, Default)]
pub struct Link {
    connected: watch::Sender<Connected>,
    /// The same for renewals. They also use a connection whose reads fail, or whose history this
    /// standby cannot continue.
    renewing: watch::Sender<Connected>,
    /// Asks for a check of the connection, because a request has failed.
    pub suspected: Notify,
    /// The number of reads of the source's revision that have begun.
    reads: AtomicU64,
    /// The last successful read. It is locked during a read.
    last_read: Mutex<RevisionRead>,
}

#[derive(Debug, Default)]
struct RevisionRead {
    /// Reads are numbered from 1, in the order in which they begin.
    number: u64,
    revision: i64,
}

#[derive(Debug, Default, Clone)]
pub enum Connected {
    /// A member of the source has not been tried yet.
    #[default]
    Soon,
    To(Arc<SourceClient>),
    /// All members of the source have failed.
    Failed,
}

/// The requests that a connection is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    Renewals,
    OtherRequests,
}

impl Connected {
    pub fn is_to(&self, source: &Arc<SourceClient>) -> bool {
        matches!(self, Self::To(current) if Arc::ptr_eq(current, source))
    }
}

impl Link {
    pub fn set(&self, connected: Connected) {
        self.renewing.send_replace(connected.clone());
        self.connected.send_replace(connected);
    }

    /// Like [`Self::set`], but renewals keep their connection if they have one.
    pub fn suspend(&self, connected: Connected) {
        match self.for_renewals() {
            Some(_kept) => drop(self.connected.send_replace(connected)),
            None => self.set(connected),
        }
    }

    /// With `None`, renewals are treated like all other requests.
    pub fn set_for_renewals(&self, source: Option<Arc<SourceClient>>) {
        let renewing = match source {
            Some(source) => Connected::To(source),
            None => self.connected.borrow().clone(),
        };
        self.renewing.send_replace(renewing);
    }

    pub fn for_renewals(&self) -> Option<Arc<SourceClient>> {
        match &*self.renewing.borrow() {
            Connected::To(source) => Some(Arc::clone(source)),
            Connected::Soon | Connected::Failed => None,
        }
    }

    pub fn renews_at(&self, source: &Arc<SourceClient>) -> bool {
        self.renewing.borrow().is_to(source)
    }

    /// Returns when this traffic no longer uses this connection.
    pub async fn until_given_up(&self, source: &Arc<SourceClient>, traffic: Traffic) {
        drop(self.subscribe(traffic).wait_for(|now| !now.is_to(source)).await);
    }

    /// Returns when renewals no longer use this connection.
    pub async fn until_renewals_leave(&self, source: &Arc<SourceClient>) {
        drop(self.renewing.subscribe().wait_for(|now| !now.is_to(source)).await);
    }

    pub fn is_connected(&self) -> bool {
        matches!(*self.connected.borrow(), Connected::To(_))
    }

    pub fn has_failed(&self) -> bool {
        matches!(*self.connected.borrow(), Connected::Failed)
    }

    pub fn subscribe(&self, traffic: Traffic) -> watch::Receiver<Connected> {
        match traffic {
            Traffic::Renewals => self.renewing.subscribe(),
            Traffic::OtherRequests => self.connected.subscribe(),
        }
    }

    /// Renews a lease. That it has ended counts only once the source's history is verified: the
    /// member may have started without its volume. The caller sets the timeout.
    pub async fn renew(
        &self,
        source: Arc<SourceClient>,
        id: i64,
    ) -> Result<Option<i64>, SourceError> {
        let ttl = Arc::clone(&source).renew(id).await?;
        if ttl.is_none() {
            drop(self.connected.subscribe().wait_for(|now| now.is_to(&source)).await);
        }
        Ok(ttl)
    }

    /// The source's revision, by a linearizable read that begins after this call. Calls that arrive
    /// during one read share the next.
    pub async fn revision(&self, source: &SourceClient) -> Result<i64, SourceError> {
        let begun = self.reads.load(Ordering::SeqCst);
        let mut last = self.last_read.lock().await;
        if last.number <= begun {
            let number = self.reads.fetch_add(1, Ordering::SeqCst) + 1;
            *last = RevisionRead { number, revision: source.revision().await? };
        }
        Ok(last.revision)
    }
}
