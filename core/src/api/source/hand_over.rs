//! The calls to a source that is metastore. `api/hand_over.rs` serves them.

use std::time::Duration;

use futures_util::future::select_ok;
use metastore_domain::take_over::{Claim, Standing, Successor};
use metastore_messages::source as pb;
use metastore_settings::Settings;
use pb::source_client::SourceClient as Client;
use tokio::time::timeout;
use tonic::{Code, Request, Response};

use super::client::{RESPONSE_BYTES_MAX, SourceClient, TIMEOUT};
use super::connect::Access;
use super::error::{SourceError, Unchanged};
use super::failure;

/// What serves at a URL.
#[derive(Debug)]
pub enum Described {
    Etcd,
    /// A release of metastore that cannot hand over.
    Older,
    Metastore(pb::Description),
}

/// What the source is to `successor`.
pub fn standing(description: &pb::Description, successor: Successor) -> Standing {
    let recorded = |pb::Successor { cluster_id, hand_overs }| Successor { cluster_id, hand_overs };
    let standby_of = Some(description.standby_of).filter(|id| *id != 0);
    successor.standing(standby_of, description.successor.map(recorded))
}

/// What `METASTORE_FOLLOW` names, to a cluster that is not a standby.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Named {
    /// The id of a standby of that cluster.
    Standby(u64),
    /// The id of another cluster that accepts writes.
    Primary(u64),
    /// Neither was found, for this reason.
    Nothing(String),
}

/// Asks all URLs of `METASTORE_FOLLOW` at once, on behalf of the cluster `own`.
pub async fn identify(settings: &Settings, own: u64) -> Named {
    const FIND_TIMEOUT: Duration = Duration::from_secs(3);
    let (urls, access) = (&settings.follow.urls, Access::of(settings));
    if urls.is_empty() {
        return Named::Nothing("METASTORE_FOLLOW is not set".to_owned());
    }
    let ask = async |url: &String| {
        let client = SourceClient::connect(url, &access).await.map_err(|it| it.to_string())?;
        match client.describe().await.map_err(|it| it.to_string())? {
            Described::Metastore(it) if it.standby_of == own => {
                Ok(Named::Standby(client.cluster_id))
            }
            _ if client.cluster_id != own && client.check_primary().await.is_ok() => {
                Ok(Named::Primary(client.cluster_id))
            }
            _ => Err(format!("{url} in METASTORE_FOLLOW is not its standby")),
        }
    };
    match timeout(FIND_TIMEOUT, select_ok(urls.iter().map(|url| Box::pin(ask(url))))).await {
        Ok(Ok((named, _others))) => named,
        Ok(Err(why)) => Named::Nothing(why),
        Err(_elapsed) => Named::Nothing("no URL in METASTORE_FOLLOW responds".to_owned()),
    }
}

impl SourceClient {
    pub async fn describe(&self) -> Result<Described, SourceError> {
        self.check_for(0).await
    }

    /// The description, with what stands in the way of a hand-over to the cluster `check_for`.
    pub async fn check_for(&self, check_for: u64) -> Result<Described, SourceError> {
        let send = async |channel, it| match Client::new(channel).describe(it).await {
            Ok(response) => Ok(response.map(Described::Metastore)),
            Err(it) if it.code() == Code::Unimplemented => {
                let is_older = failure::lacks_only_method(&it);
                Ok(Response::new(if is_older { Described::Older } else { Described::Etcd }))
            }
            Err(other) => Err(other),
        };
        self.call(TIMEOUT, pb::DescribeRequest { check_for }, send).await
    }

    /// The source withdraws its proposal after `limit`.
    pub async fn hand_over(
        &self,
        Claim { successor, source_hand_overs, revision, users }: Claim,
        limit: Duration,
    ) -> Result<pb::HandOverResponse, Unchanged> {
        let Successor { cluster_id, hand_overs } = successor;
        let request = pb::HandOverRequest {
            successor: Some(pb::Successor { cluster_id, hand_overs }),
            revision,
            source_hand_overs,
            is_auth_enabled: users.0,
            auth_revision: users.1,
        };
        let send = async |channel, mut request: Request<_>| {
            request.set_timeout(limit);
            Client::new(channel)
                .max_decoding_message_size(RESPONSE_BYTES_MAX)
                .hand_over(request)
                .await
        };
        self.change(limit, request, send).await
    }
}
