//! The task that tells a core without data about an earlier store, and that records the cluster id
//! once core has one.

use std::sync::Arc;
use std::time::Duration;

use metastore_settings::Settings;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, warn};

use super::policy::{self, Evidence};
use super::search::search;
use crate::admin::client::SocketCore;
use crate::health::Observation;
use crate::kubernetes::record::Record;
use crate::tunable::Tunable;

/// The pause between two calls to a core without data. A core that knows of no backup URL waits for
/// no sidecar, so a call must arrive while that core listens for other members.
const CALL_INTERVAL: Duration = Duration::from_millis(100);
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// The record is checked again after this time, because a tool may have replaced the ConfigMap.
const RECORD_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct EarlierStoreWatch {
    pub settings: Arc<Settings>,
    pub observed: watch::Receiver<Observation>,
    pub tunable: watch::Receiver<Tunable>,
}

impl EarlierStoreWatch {
    /// Runs until dropped.
    pub async fn run(self) {
        let record = self.settings.pod.as_ref().and_then(Record::of);
        let mut observed = self.observed.clone();
        loop {
            let cluster_id = open_cluster_id(&observed.borrow());
            let work = async {
                match cluster_id {
                    Some(cluster_id) => keep_record(record.as_ref(), cluster_id).await,
                    None => self.guard_first_start(record.as_ref()).await,
                }
            };
            let changed =
                async { observed.wait_for(|it| open_cluster_id(it) != cluster_id).await.is_ok() };
            tokio::select! {
                () = work => {}
                true = changed => {}
            }
        }
    }

    /// Searches while core asks for that, and keeps telling core the result. Never returns.
    async fn guard_first_start(&self, record: Option<&Record>) {
        let has_sources = record.is_some() || self.settings.backup.url.is_some();
        let unsearched = if has_sources { Evidence::Pending } else { Evidence::None };
        let evidence = watch::Sender::new(unsearched.clone());
        let (wanted_sender, mut wanted) = watch::channel(false);
        let searching = async {
            while wanted.wait_for(|is_wanted| *is_wanted).await.is_ok() {
                tokio::select! {
                    () = self.keep_searching(record, &evidence) => {}
                    _ = wanted.wait_for(|is_wanted| !is_wanted) => {}
                }
                // Core may have created a store, and lost it, before it asks again.
                evidence.send_modify(|it| *it = it.clone().followed_by(unsearched.clone()));
            }
        };
        let telling = async {
            let core = SocketCore::new(self.settings.admin.socket.clone());
            loop {
                let objection = self.objection(&evidence.borrow());
                if let Ok(wants_evidence) = core.object(objection.unwrap_or_default()).await {
                    wanted_sender.send_replace(wants_evidence);
                }
                sleep(CALL_INTERVAL).await;
            }
        };
        tokio::join!(searching, telling);
    }

    fn objection(&self, evidence: &Evidence) -> Option<String> {
        policy::objection(evidence, self.tunable.borrow().fresh_start, self.settings.pod.is_some())
    }

    async fn keep_searching(&self, record: Option<&Record>, evidence: &watch::Sender<Evidence>) {
        loop {
            let found = search(&self.settings, record).await;
            let before = evidence.borrow().clone();
            let now = before.clone().followed_by(found);
            match (&before, &now) {
                (Evidence::OutOfReach(_), Evidence::OutOfReach(_)) => {}
                (_, Evidence::OutOfReach(error)) => {
                    warn!(error, "the sidecar cannot look for backups of an earlier store");
                }
                (_, Evidence::Found { .. }) if now != before => {
                    if let Some(objection) = self.objection(&now) {
                        error!("this member has no data, and {objection}");
                    }
                }
                _ => {}
            }
            evidence.send_replace(now);
            sleep(SEARCH_INTERVAL).await;
        }
    }
}

/// The id of core's cluster, if core runs and has opened its data.
fn open_cluster_id(observation: &Observation) -> Option<u64> {
    let cluster_id = observation.response()?.consensus.as_ref()?.cluster_id;
    (cluster_id != 0 && !observation.is_core_absent()).then_some(cluster_id)
}

/// Keeps the id in the record, if there is one. Never returns.
async fn keep_record(record: Option<&Record>, cluster_id: u64) {
    let Some(record) = record else { return std::future::pending().await };
    let mut was_failing = false;
    loop {
        let recorded = record.ensure(cluster_id).await;
        if let Err(error) = &recorded
            && !was_failing
        {
            warn!(config_map = record.name, %error, "the sidecar cannot record the cluster id");
        }
        was_failing = recorded.is_err();
        sleep(RECORD_INTERVAL).await;
    }
}
