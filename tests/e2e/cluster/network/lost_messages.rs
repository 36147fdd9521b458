//! A proxy between two members loses a message, and keeps the connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metastore_messages::peer as pb;
use metastore_tests::client::requests::put;
use metastore_tests::cluster::{Members, launch, list};
use metastore_tests::member::free_port;
use metastore_tests::operator::make_leader;
use pb::peers_client::PeersClient;
use pb::peers_server::{Peers, PeersServer};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};

/// Passes all calls on. While `swallows` is set, it drops the next frame with a proposal.
struct Proxy {
    member: PeersClient<Channel>,
    swallows: Arc<AtomicBool>,
}

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Peers for Proxy {
    type FilesStream = Streaming<pb::FilePart>;

    async fn packets(&self, request: Request<Streaming<pb::Frame>>) -> RpcResult<pb::PacketsEnd> {
        let swallows = Arc::clone(&self.swallows);
        let passes = move |frame: &pb::Frame| {
            let has_proposal = frame.packet.as_ref().is_some_and(|it| !it.forwarded.is_empty());
            !(has_proposal && swallows.swap(false, Ordering::Relaxed))
        };
        self.member.clone().packets(request.into_inner().map_while(Result::ok).filter(passes)).await
    }

    async fn meet(&self, request: Request<pb::Introduction>) -> RpcResult<pb::Introduction> {
        self.member.clone().meet(request.into_inner()).await
    }

    async fn inspect(&self, request: Request<pb::InspectRequest>) -> RpcResult<pb::Inspection> {
        self.member.clone().inspect(request.into_inner()).await
    }

    async fn lead(&self, request: Request<pb::LeadRequest>) -> RpcResult<pb::LeadResponse> {
        self.member.clone().lead(request.into_inner()).await
    }

    async fn lease(&self, request: Request<pb::LeaseRequest>) -> RpcResult<pb::LeaseResponse> {
        self.member.clone().lease(request.into_inner()).await
    }

    async fn members(
        &self,
        request: Request<pb::MembersRequest>,
    ) -> RpcResult<pb::MembersResponse> {
        self.member.clone().members(request.into_inner()).await
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> RpcResult<pb::HashResponse> {
        self.member.clone().hash(request.into_inner()).await
    }

    async fn files(&self, request: Request<pb::FilesRequest>) -> RpcResult<Self::FilesStream> {
        self.member.clone().files(request.into_inner()).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_is_lost_on_its_way_to_the_leader_is_sent_again() {
    let list = list(3);
    let hidden = format!("http://127.0.0.1:{}", free_port());
    let swallows = Arc::<AtomicBool>::default();
    let member = PeersClient::new(Endpoint::from_shared(hidden.clone()).unwrap().connect_lazy());
    let proxy = PeersServer::new(Proxy { member, swallows: Arc::clone(&swallows) });
    let address = list[0].rsplit_once("http://").unwrap().1.parse().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(Server::builder().add_service(proxy).serve(address));
    let behind_proxy = [("METASTORE_LISTEN_PEER_URLS", hidden.as_str())];
    let cores =
        (0..3).map(|index| launch(&list, index, if index == 0 { &behind_proxy } else { &[] }));
    let mut members = Members { cores: cores.collect(), list };
    members.ready().await;
    make_leader(&members, 0).await;

    let follower = members.client(1);
    let before = follower.set("before", "1").await;
    swallows.store(true, Ordering::Relaxed);
    follower.put(put("swallowed", "1")).await.unwrap();
    assert!(!swallows.load(Ordering::Relaxed), "the proxy has dropped a frame");
    assert_eq!(follower.set("next", "1").await, before + 2, "each write happens once");
}
