//! A proxy between two members loses or outdates a message, and keeps the connection.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use metastore_messages::peer as pb;
use metastore_tests::client::requests::{key, put};
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::free_port;
use metastore_tests::operator::{logged, make_leader};
use pb::peers_client::PeersClient;
use pb::peers_server::{Peers, PeersServer};
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};

use crate::harness::fake_member::of_this_release;

#[derive(Default)]
struct Faults {
    /// The next frame with a proposal is dropped.
    swallows: AtomicBool,
    /// The next link gets the responses of a member that is starting, but is not refused.
    is_starting: AtomicBool,
    /// The source of that link.
    outdated_link: OnceLock<SocketAddr>,
    /// The member introduces itself as the releases before 0.4.0 do.
    is_unsupported: AtomicBool,
}

/// Passes all calls on, except for the faults.
struct Proxy {
    member: PeersClient<Channel>,
    faults: Arc<Faults>,
}

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Peers for Proxy {
    type FilesStream = Streaming<pb::FilePart>;

    async fn packets(&self, request: Request<Streaming<pb::Frame>>) -> RpcResult<pb::PacketsEnd> {
        let faults = Arc::clone(&self.faults);
        if request.remote_addr().as_ref() == faults.outdated_link.get() {
            return std::future::pending().await;
        }
        let passes = move |frame: &pb::Frame| {
            let has_proposal = frame.packet.as_ref().is_some_and(|it| !it.forwarded.is_empty());
            !(has_proposal && faults.swallows.swap(false, Ordering::Relaxed))
        };
        self.member.clone().packets(request.into_inner().map_while(Result::ok).filter(passes)).await
    }

    async fn meet(&self, request: Request<pb::Introduction>) -> RpcResult<pb::Introduction> {
        let source = request.remote_addr().unwrap();
        let is_dialling = request.get_ref().member_id == 0;
        if is_dialling && self.faults.is_starting.load(Ordering::Relaxed) {
            self.faults.outdated_link.get_or_init(|| source);
        }
        if self.faults.outdated_link.get() == Some(&source) {
            return Ok(Response::new(of_this_release()));
        }
        let mut response = self.member.clone().meet(request.into_inner()).await?;
        response.get_mut().has_facts = !self.faults.is_unsupported.load(Ordering::Relaxed);
        Ok(response)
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

/// Starts a cluster in which `m0` is behind a proxy, which runs until the tasks are dropped.
async fn start(size: usize, faults: &Arc<Faults>) -> (Members, JoinSet<()>) {
    let list = list(size);
    let hidden = format!("http://127.0.0.1:{}", free_port());
    let member = PeersClient::new(Endpoint::from_shared(hidden.clone()).unwrap().connect_lazy());
    let proxy = PeersServer::new(Proxy { member, faults: Arc::clone(faults) });
    let address = list[0].rsplit_once("http://").unwrap().1.parse().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { Server::builder().add_service(proxy).serve(address).await.unwrap() });
    let behind_proxy = [("METASTORE_LISTEN_PEER_URLS", hidden.as_str())];
    let cores =
        (0..size).map(|index| launch(&list, index, if index == 0 { &behind_proxy } else { &[] }));
    let mut members = Members { cores: cores.collect(), list };
    members.ready().await;
    (members, tasks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_is_lost_on_its_way_to_the_leader_is_sent_again() {
    let faults = Arc::default();
    let (members, _proxy) = start(3, &faults).await;
    make_leader(&members, 0).await;

    let follower = members.client(1);
    let before = follower.set("before", "1").await;
    faults.swallows.store(true, Ordering::Relaxed);
    follower.put(put("swallowed", "1")).await.unwrap();
    assert!(!faults.swallows.load(Ordering::Relaxed), "the proxy has dropped a frame");
    assert_eq!(follower.set("next", "1").await, before + 2, "each write happens once");
}

/// A member can finish its start between the two calls that open a link. The pings of that link
/// never report the start here, so only the member's own call can reveal it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_to_a_starting_member_reconnects_when_that_member_calls() {
    let faults = Arc::default();
    let (mut members, _proxy) = start(2, &faults).await;
    members.cores[0].stop().await;
    faults.is_starting.store(true, Ordering::Relaxed);
    eventually("m1 dials m0", LIMIT, async || faults.outdated_link.get()).await;

    members.cores[0].restart().await;
    members.client(0).set("after", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_an_unsupported_release_is_refused_until_it_is_upgraded() {
    let faults = Arc::default();
    let (mut members, _proxy) = start(3, &faults).await;
    members.client(0).set("before", "1").await;
    members.cores[0].stop().await;
    faults.is_unsupported.store(true, Ordering::Relaxed);
    members.cores[0].launch_again();
    for core in &members.cores {
        logged(core, "upgrade all members to 0.4.0 first").await;
    }
    members.client(1).set("meanwhile", "1").await;
    members.client(0).range(key("meanwhile")).await.unwrap_err();
    let output = members.cores[0].output();
    let (_, since_start) = output.rsplit_once("metastore-core starts").unwrap();
    assert!(!since_start.contains("the cluster has a new leader"), "{since_start}");

    faults.is_unsupported.store(false, Ordering::Relaxed);
    members.ready().await;
    members.assert_same_history().await;
    assert_eq!(members.client(0).value("meanwhile").await, "1");
}
