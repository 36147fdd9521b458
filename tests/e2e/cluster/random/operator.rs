//! What an operator does while faults go on. Each call is repeated until it has had its effect.

use std::time::Duration;

use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::{Access, CallResult, Client};
use tokio::time::{sleep, timeout};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);

/// Root, with the client URLs of one site.
#[derive(Clone)]
pub(super) struct Operator {
    pub root: Access,
    pub urls: Vec<String>,
}

impl Operator {
    /// Tries one member after the other until `step` returns a value. The recovery has the
    /// deadline.
    async fn until<T, F>(&self, step: impl Fn(Client) -> F) -> T
    where
        F: Future<Output = CallResult<Option<T>>>,
    {
        let mut urls = self.urls.iter().cycle();
        loop {
            let url = urls.next().expect("a site has members");
            let attempt = async { step(self.root.connect(url).await?).await };
            if let Ok(Ok(Some(value))) = timeout(CALL_TIMEOUT, attempt).await {
                return value;
            }
            sleep(RETRY).await;
        }
    }

    /// Removes the member at one of `peer_urls`, and adds one at the first of them.
    pub(super) async fn replace(self, peer_urls: Vec<String>, is_learner: bool) {
        let peer_urls = &peer_urls;
        let id = self.until(|client| async move { member_at(&client, peer_urls).await }).await.id;
        self.until(|client| async move {
            if members(&client).await?.iter().all(|member| member.id != id) {
                return Ok(Some(()));
            }
            client.member_remove(pb::MemberRemoveRequest { id }).await.map(|_| None)
        })
        .await;
        self.until(|client| async move {
            if member_at(&client, peer_urls).await?.is_some() {
                return Ok(Some(()));
            }
            let request = pb::MemberAddRequest { peer_ur_ls: peer_urls[..1].into(), is_learner };
            client.member_add(request).await.map(|_| None)
        })
        .await;
    }

    pub(super) async fn promote(self, peer_url: String) {
        let peer_urls = &[peer_url];
        self.until(|client| async move {
            let Some(member) = member_at(&client, peer_urls).await? else { return Ok(None) };
            if !member.is_learner {
                return Ok(Some(()));
            }
            client.member_promote(pb::MemberPromoteRequest { id: member.id }).await.map(|_| None)
        })
        .await;
    }

    /// Asks each member once, because only the leader accepts it. `choice` selects the successor.
    pub(super) async fn move_leader(self, choice: usize) {
        for url in &self.urls {
            let attempt = async {
                let client = self.root.connect(url).await?;
                let members = members(&client).await?;
                let target_id = members[choice % members.len()].id;
                client.move_leader(pb::MoveLeaderRequest { target_id }).await
            };
            if let Ok(Ok(_)) = timeout(CALL_TIMEOUT, attempt).await {
                return;
            }
        }
    }

    pub(super) async fn compact(self, request: pb::CompactionRequest) {
        self.until(|client| async move {
            match client.compact(request).await {
                // An earlier attempt has succeeded.
                Err(status) if status.code() == tonic::Code::OutOfRange => Ok(Some(())),
                compacted => compacted.map(|_| Some(())),
            }
        })
        .await;
    }
}

async fn members(client: &Client) -> CallResult<Vec<pb::Member>> {
    Ok(client.member_list(pb::MemberListRequest { linearizable: true }).await?.members)
}

async fn member_at(client: &Client, peer_urls: &[String]) -> CallResult<Option<pb::Member>> {
    let is_there = |member: &pb::Member| member.peer_ur_ls.iter().any(|it| peer_urls.contains(it));
    Ok(members(client).await?.into_iter().find(is_there))
}
