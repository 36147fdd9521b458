//! Finds out which cluster `METASTORE_FOLLOW` points to, for a cluster that has this setting
//! although it is not a standby. That is the case after a take-over, for example. Also finds out
//! whether that cluster requires a user, before a standby serves.

use std::time::Duration;

use futures_util::future::select_ok;
use metastore_settings::Settings;
use tokio::time::timeout;

use super::client::SourceClient;
use super::connect::Access;
use super::error::SourceError;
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

/// Whether the source requires a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SourceAuth {
    Disabled,
    /// It requires a user, and accepts this member's credentials.
    Enabled,
    /// It requires a user, and refuses this member for this reason.
    Refuses(String),
}

/// Asks all URLs of `METASTORE_FOLLOW` at once. Returns `None` if none gives an answer within
/// `limit`. If `source_id` is given, only the members of that cluster can say that auth is off.
pub async fn ask_for_auth(
    settings: &Settings,
    source_id: Option<u64>,
    limit: Duration,
) -> Option<SourceAuth> {
    let access = Access::of(settings);
    let is_enabled_at = async |url: &String| {
        let client = SourceClient::connect(url, &access).await?;
        if source_id.is_some_and(|id| id != client.cluster_id) {
            return Ok(None);
        }
        client.revision().await?;
        client.is_auth_enabled().await.map(Some)
    };
    let ask = async |url: &String| match is_enabled_at(url).await {
        Ok(Some(true)) => Ok(SourceAuth::Enabled),
        Ok(Some(false)) => Ok(SourceAuth::Disabled),
        Err(SourceError::Unauthorized(why)) => Ok(SourceAuth::Refuses(why)),
        Ok(None) | Err(_) => Err(()),
    };
    let urls = &settings.follow.urls;
    if urls.is_empty() {
        return None;
    }
    let asking = select_ok(urls.iter().map(|url| Box::pin(ask(url))));
    let (answer, _others) = timeout(limit, asking).await.ok()?.ok()?;
    Some(answer)
}
