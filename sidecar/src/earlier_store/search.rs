//! Looks for an earlier store: first in the chart's record, and then among the backups.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use metastore_backups::{Location, OwnBackups, Repository, shown_time};
use metastore_settings::Settings;
use tokio::sync::oneshot;

use super::policy::Evidence;
use crate::kubernetes::record::Record;

/// An object store that does not respond within this time does not delay a first start further.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10);

/// Searches once.
pub(super) async fn search(settings: &Arc<Settings>, record: Option<&Record>) -> Evidence {
    if let Some(record) = record {
        let name = &record.name;
        match record.read_or_repair().await {
            Ok(None) => {}
            Ok(Some(cluster_id)) => {
                let source = format!("the ConfigMap {name} records the cluster {cluster_id:x}");
                return Evidence::Found { cluster_id, source };
            }
            Err(error) => {
                return Evidence::Unreadable(format!("cannot read the ConfigMap {name}: {error}"));
            }
        }
    }
    let Some(location) = settings.backup.url.clone() else { return Evidence::None };
    let settings = Arc::clone(settings);
    let (sender, evidence) = oneshot::channel();
    // A thread of the runtime's pool would delay the sidecar's exit. If this one fails to start, or
    // panics, the sender is dropped.
    let thread = thread::Builder::new().name("backup-search".into());
    drop(thread.spawn(move || drop(sender.send(search_backups(&settings, &location)))));
    evidence.await.unwrap_or(Evidence::Pending)
}

/// Any member of a cluster may have been its uploader, so the names of all first members count.
fn search_backups(settings: &Settings, location: &Location) -> Evidence {
    let member = &settings.member;
    let is_own = |name: &str| match &settings.pod {
        Some(pod) => pod.ordinal_of(name).is_some(),
        None => member.name == name || member.cluster.iter().any(|listed| listed.name == name),
    };
    match Repository::open(location).and_then(|it| it.own_backups(BUCKET_TIMEOUT, is_own)) {
        Ok(None) => Evidence::None,
        Ok(Some(OwnBackups { cluster_id, last_ms })) => {
            let last = shown_time(last_ms);
            let source = format!(
                "{location} contains backups of its cluster {cluster_id:x}, the last from {last}"
            );
            Evidence::Found { cluster_id, source }
        }
        Err(error) => Evidence::OutOfReach(error.to_string()),
    }
}
