//! Finds out which cluster `METASTORE_FOLLOW` points to, for a cluster that has this setting
//! although it is not a standby. That is the case after a take-over, for example.

use std::time::Duration;

use futures_util::future::select_ok;
use metastore_settings::Settings;
use tokio::time::timeout;

use super::client::SourceClient;
use super::connect::Access;
use super::take_over::Described;

/// What a cluster that is not a standby finds at the URLs in its `METASTORE_FOLLOW`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FollowTarget {
    /// A standby of the asking cluster, with the standby's cluster id.
    Standby(u64),
    /// Another cluster that accepts writes, with its id.
    Primary(u64),
    /// Neither was found, for this reason.
    Neither(String),
}

/// Asks all URLs of `METASTORE_FOLLOW` at once, and returns the first standby or primary that is
/// found.
pub async fn identify(settings: &Settings, own_cluster_id: u64) -> FollowTarget {
    const FIND_TIMEOUT: Duration = Duration::from_secs(3);
    let urls = &settings.follow.urls;
    let access = Access::of(settings);
    if urls.is_empty() {
        return FollowTarget::Neither("METASTORE_FOLLOW is not set".to_owned());
    }
    let ask = async |url: &String| {
        let client = SourceClient::connect(url, &access).await.map_err(|why| why.to_string())?;
        match client.describe().await.map_err(|why| why.to_string())? {
            Described::Metastore(description) if description.standby_of == own_cluster_id => {
                Ok(FollowTarget::Standby(client.cluster_id))
            }
            _ if client.cluster_id != own_cluster_id && client.check_primary().await.is_ok() => {
                Ok(FollowTarget::Primary(client.cluster_id))
            }
            _ => Err(format!("{url} in METASTORE_FOLLOW is not its standby")),
        }
    };
    match timeout(FIND_TIMEOUT, select_ok(urls.iter().map(|url| Box::pin(ask(url))))).await {
        Ok(Ok((target, _others))) => target,
        Ok(Err(why)) => FollowTarget::Neither(why),
        Err(_elapsed) => FollowTarget::Neither("no URL in METASTORE_FOLLOW responds".to_owned()),
    }
}
