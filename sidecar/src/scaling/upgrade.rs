//! Ends the deadlock of an upgrade from a chart without a peer port straight to several pods.
//!
//! The new pods wait for pod 0, which does not listen for them. The controller replaces pod 0 only
//! when they are ready. For this one upgrade the chart lets the sidecar delete that pod.

use axum::http::Method;
use serde_json::{Value, json};

use super::kubernetes::{Api, ApiError, failed};

/// Deletes the pod if it has no peer port. Returns whether it did.
pub(super) async fn replace_if_old(api: &Api, name: &str) -> Result<bool, ApiError> {
    let resource = format!("pods/{name}");
    let pod = api.send(Method::GET, ("api/v1", &resource), String::new()).await?.whole().await?;
    let Some(uid) = uid_if_old(&serde_json::from_slice(&pod).map_err(failed)?) else {
        return Ok(false);
    };
    // The controller may have replaced the pod meanwhile.
    let options = json!({"preconditions": {"uid": uid}}).to_string();
    api.send(Method::DELETE, ("api/v1", &resource), options).await.map(|_| true)
}

fn uid_if_old(pod: &Value) -> Option<Value> {
    let containers = pod.pointer("/spec/containers")?.as_array()?;
    let mut ports = containers.iter().filter_map(|it| it.get("ports")?.as_array()).flatten();
    let has_peer_port = ports.any(|port| port.get("name").is_some_and(|name| name == "peer"));
    let is_stopping = pod.pointer("/metadata/deletionTimestamp").is_some();
    pod.pointer("/metadata/uid").filter(|_| !has_peer_port && !is_stopping).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_pod_without_a_peer_port_is_old() {
        let pod = |metadata, port| {
            let ports = json!([{"name": "client"}, {"name": port}]);
            json!({"metadata": metadata, "spec": {"containers": [{}, {"ports": ports}]}})
        };
        assert_eq!(uid_if_old(&pod(json!({"uid": "u"}), "other")), Some(json!("u")));
        assert_eq!(uid_if_old(&pod(json!({"uid": "u"}), "peer")), None);
        assert_eq!(uid_if_old(&pod(json!({"uid": "u", "deletionTimestamp": "t"}), "other")), None);
        assert_eq!(uid_if_old(&json!({"metadata": {"uid": "u"}})), None);
    }
}
