//! The ConfigMap that records the cluster id outside the volumes.
//!
//! The chart creates it without data. Helm and GitOps tools therefore own none of its keys, and
//! keep the id through upgrades, rollbacks and syncs.

use std::collections::BTreeMap;

use metastore_settings::PodSettings;
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use super::api::{Api, ApiError, CORE_GROUP};

const KEY: &str = "clusterId";

pub(crate) struct Record {
    api: Api,
    pub name: String,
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
        Some(Self { api, name })
    }

    /// Returns the recorded id, or `None` if the ConfigMap or its key does not exist.
    pub(crate) async fn read(&self) -> Result<Option<u64>, ApiError> {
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
        if self.read().await == Ok(Some(cluster_id)) {
            return Ok(());
        }
        let patch = json!({"data": {KEY: format!("{cluster_id:x}")}}).to_string();
        self.api.send(Method::PATCH, CORE_GROUP, &self.resource(), patch).await.map(drop)
    }

    fn resource(&self) -> String {
        format!("configmaps/{}", self.name)
    }
}
