//! The ConfigMap that records the cluster id outside the volumes.
//!
//! The chart creates it without data. Helm and GitOps tools therefore own none of its keys, and
//! keep the id through upgrades, rollbacks and syncs. If a tool replaces the whole object, the
//! sidecar writes the id again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use metastore_settings::PodSettings;
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use super::api::{Api, ApiError, CORE_GROUP};

const KEY: &str = "clusterId";

pub(crate) struct Record {
    api: Api,
    pub name: String,
    /// The id that this process has last read or written, or 0.
    last_id: AtomicU64,
}

#[derive(Deserialize)]
struct ConfigMap {
    #[serde(default)]
    data: BTreeMap<String, String>,
}

impl Record {
    /// Returns `None` if the settings name no ConfigMap, or if there is no Kubernetes API.
    pub(crate) fn of(pod: &PodSettings) -> Option<Self> {
        let name = pod.cluster_config_map.clone()?;
        let api = Api::find(pod.kubernetes_url.clone(), pod.service_account_dir.clone())?;
        Some(Self { api, name, last_id: AtomicU64::new(0) })
    }

    /// Returns the recorded id. If the record has been erased, writes the last known id back.
    pub(crate) async fn read_or_repair(&self) -> Result<Option<u64>, ApiError> {
        if let Some(cluster_id) = self.read().await? {
            self.last_id.store(cluster_id, Ordering::Relaxed);
            return Ok(Some(cluster_id));
        }
        let cluster_id = self.last_id.load(Ordering::Relaxed);
        if cluster_id == 0 {
            return Ok(None);
        }
        // The id counts even if it cannot be written, and the next call tries again.
        drop(self.write(cluster_id).await);
        Ok(Some(cluster_id))
    }

    /// Returns the recorded id, or `None` if the ConfigMap or its key does not exist.
    async fn read(&self) -> Result<Option<u64>, ApiError> {
        let map = match self.api.get::<ConfigMap>(CORE_GROUP, &self.resource()).await {
            Err(ApiError::NotFound) => return Ok(None),
            map => map?,
        };
        let parse = |text: &String| u64::from_str_radix(text.trim(), 16);
        let invalid = |_| ApiError::Failed(format!("the key {KEY} contains no cluster id"));
        map.data.get(KEY).map(parse).transpose().map_err(invalid)
    }

    /// Records the id, unless the ConfigMap contains it already.
    pub(crate) async fn ensure(&self, cluster_id: u64) -> Result<(), ApiError> {
        self.last_id.store(cluster_id, Ordering::Relaxed);
        if self.read().await == Ok(Some(cluster_id)) {
            return Ok(());
        }
        self.write(cluster_id).await
    }

    async fn write(&self, cluster_id: u64) -> Result<(), ApiError> {
        let patch = json!({"data": {KEY: format!("{cluster_id:x}")}}).to_string();
        self.api.send(Method::PATCH, CORE_GROUP, &self.resource(), patch).await.map(drop)
    }

    fn resource(&self) -> String {
        format!("configmaps/{}", self.name)
    }
}
