//! Watches the pod's StatefulSet through the Kubernetes API.
//!
//! A watch tells the sidecar of a new number of replicas at the same time as the StatefulSet
//! controller, and so before any pod is told to stop. Each watch begins by sending the current
//! state, so the sidecar never has to resume an earlier watch.

use std::time::Duration;

use axum::http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::api::{APPS_GROUP, Api, ApiError, OBJECT_BYTES_MAX, failed, timed_out};

/// The server is asked to end each watch after this time.
const WATCH_SECONDS: u64 = 20;
/// If a watch lasts longer than this, its connection is taken to be dead.
const WATCH_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS + 5);
/// The pause between two watches.
const RETRY: Duration = Duration::from_secs(1);

/// What is known of the StatefulSet.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObservedStatefulSet {
    /// The newest state, however old it is.
    pub last: Option<Reading>,
    /// The revision of that state's template; `None` until the StatefulSet controller has seen it.
    pub revision: Option<String>,
    /// Why that state may be outdated.
    pub error: Option<ApiError>,
}

/// The size of the StatefulSet, as one watch event has reported it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    /// The desired number of pods. A deleted StatefulSet counts as scaled to 0, because in
    /// both cases all pods stop and remain members.
    pub replicas: u32,
    /// When the watch began. The state is at least as new as this time.
    pub read_began_at: Instant,
}

impl ObservedStatefulSet {
    /// The newest state, or `None` if an error means that it may be outdated.
    pub(crate) fn current(&self) -> Option<Reading> {
        if self.error.is_none() { self.last } else { None }
    }
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    object: Object,
}

/// A StatefulSet, or the `Status` of an error.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    spec: Spec,
    status: Status,
    code: u16,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    deletion_timestamp: Option<String>,
    generation: u64,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Status {
    Observed(SetStatus),
    /// In an error event, `status` is a string.
    Other(IgnoredAny),
}

impl Default for Status {
    fn default() -> Self {
        Self::Other(IgnoredAny)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SetStatus {
    observed_generation: u64,
    update_revision: String,
}

impl SetStatus {
    /// The revision of the template; `None` until the StatefulSet controller has seen the template.
    pub(super) fn revision(&self, generation: u64) -> Option<&str> {
        let is_current = self.observed_generation >= generation;
        (is_current && !self.update_revision.is_empty()).then_some(self.update_revision.as_str())
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Spec {
    replicas: Option<u32>,
}

/// The value of this pod's label `controller-revision-hash`. The variable lacks the prefix
/// `METASTORE_`, because it is not a setting.
pub(crate) fn own_revision() -> Option<String> {
    std::env::var("POD_REVISION").ok().filter(|it| !it.is_empty())
}

/// Watches the StatefulSet forever, and publishes each state or error. A notification on `refresh`
/// starts a new watch, whose first event is therefore newer than the notification.
pub(crate) async fn follow(
    api: &Api,
    name: &str,
    refresh: &Notify,
    publish: &watch::Sender<ObservedStatefulSet>,
) {
    loop {
        let ended = tokio::select! {
            ended = timeout(WATCH_TIMEOUT, watch_once(api, name, publish)) => ended,
            () = refresh.notified() => continue,
        };
        let result = ended.unwrap_or_else(|_late| Err(timed_out()));
        if let Err(error) = result {
            publish.send_modify(|known| known.error = Some(error));
        }
        // Pause even if the watch ended without an error, because a proxy may end every watch
        // immediately.
        drop(timeout(RETRY, refresh.notified()).await);
    }
}

async fn watch_once(
    api: &Api,
    name: &str,
    publish: &watch::Sender<ObservedStatefulSet>,
) -> Result<(), ApiError> {
    let read_began_at = Instant::now();
    // A Role for one object allows a watch only with this selector.
    let resource = format!(
        "statefulsets?fieldSelector=metadata.name%3D{name}&watch=true&timeoutSeconds={WATCH_SECONDS}"
    );
    let mut response = api.send(Method::GET, APPS_GROUP, &resource, String::new()).await?;
    // Each event is one line, which may span several chunks.
    let mut unparsed = Vec::new();
    let mut is_found = false;
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        unparsed.extend_from_slice(&chunk);
        while let Some(end) = unparsed.iter().position(|byte| *byte == b'\n') {
            let line: Vec<_> = unparsed.drain(..=end).collect();
            if let Some(known) = parse(&line, read_began_at)? {
                is_found = true;
                publish.send_replace(known);
            }
        }
        if unparsed.len() > OBJECT_BYTES_MAX {
            return Err(ApiError::Failed("an event is too long".to_owned()));
        }
    }
    // A watch of a StatefulSet that does not exist succeeds, but sends no state.
    if is_found { Ok(()) } else { Err(ApiError::Failed(format!("it has no StatefulSet {name}"))) }
}

/// Parses one watch event. Returns `None` for an event without a number of replicas, such as a
/// bookmark.
fn parse(line: &[u8], read_began_at: Instant) -> Result<Option<ObservedStatefulSet>, ApiError> {
    let Event { kind, object } = serde_json::from_slice(line).map_err(failed)?;
    let is_deleted = kind == "DELETED" || object.metadata.deletion_timestamp.is_some();
    let replicas = match (kind.as_str(), object.spec.replicas) {
        ("ERROR", _) => {
            return Err(ApiError::Failed(format!("the watch ended with code {}", object.code)));
        }
        ("ADDED" | "MODIFIED" | "DELETED", _) if is_deleted => 0,
        ("ADDED" | "MODIFIED", Some(replicas)) => replicas,
        _ => return Ok(None),
    };
    let revision = match object.status {
        Status::Observed(status) => status.revision(object.metadata.generation).map(str::to_owned),
        Status::Other(_) => None,
    };
    Ok(Some(ObservedStatefulSet {
        last: Some(Reading { replicas, read_began_at }),
        revision,
        error: None,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_counts_when_the_controller_has_seen_the_template() {
        let revision = |observed: u64| {
            let status = format!(r#"{{"observedGeneration":{observed},"updateRevision":"b"}}"#);
            let object = r#""metadata":{"generation":2},"spec":{"replicas":3}"#;
            let line = format!(r#"{{"type":"ADDED","object":{{{object},"status":{status}}}}}"#);
            parse(line.as_bytes(), Instant::now()).unwrap().unwrap().revision
        };
        assert_eq!((revision(1), revision(2)), (None, Some("b".to_owned())));
    }

    #[test]
    fn only_a_statefulset_gives_a_number_of_replicas() {
        let replicas = |kind: &str, object: &str| {
            let line = format!(r#"{{"type":"{kind}","object":{object}}}"#);
            parse(line.as_bytes(), Instant::now())
                .map(|it| it.and_then(|it| Some(it.last?.replicas)))
        };
        let three = r#"{"spec":{"replicas":3},"status":{"replicas":5}}"#;
        let ending =
            r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"},"spec":{"replicas":3}}"#;
        assert_eq!(replicas("MODIFIED", three), Ok(Some(3)));
        assert_eq!(replicas("DELETED", three), Ok(Some(0)));
        assert_eq!(replicas("MODIFIED", ending), Ok(Some(0)));
        assert_eq!(replicas("BOOKMARK", three), Ok(None));
        assert_eq!(replicas("ADDED", "{}"), Ok(None));
        assert!(replicas("ERROR", r#"{"status":"Failure","code":410}"#).is_err());
        assert!(replicas("ADDED", r#"{"spec":{"replicas":-1}}"#).is_err());
    }
}
