//! Every wait for another member has a bound that fits real networks, and the log names its cause.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use metastore_messages::peer as pb;
use metastore_tests::cluster::{LIMIT, Members, launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, free_port};
use metastore_tests::operator::{logged, replace};
use pb::peers_server::{Peers, PeersServer};
use tokio::task::JoinSet;
use tokio_stream::Pending;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use crate::harness::preload::Preload;

/// Starts a member that listens on the port of its listed URL, whatever name that has.
fn launch_named(preload: &Preload, list: &[String], index: usize) -> Core {
    let listen = format!("http://127.0.0.1:{}", list[index].rsplit(':').next().unwrap());
    launch(list, index, &preload.with(&[("METASTORE_LISTEN_PEER_URLS", &listen)]))
}

fn named(hosts: &[&str]) -> Vec<String> {
    let pair = |(index, host)| format!("m{index}=http://{host}:{}", free_port());
    hosts.iter().enumerate().map(pair).collect()
}

/// A dead first name server costs 5 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_begins_and_replaces_a_member_although_names_resolve_slowly() {
    let preload = Preload::new();
    let list = named(&["slow-600.test", "slow-5000.test", "slow-5001.test"]);
    let cores = (0..3).map(|index| launch_named(&preload, &list, index)).collect();
    let mut members = Members { list, cores };
    members.ready().await;
    members.client(0).set("kept", "1").await;
    replace(&mut members, 2).await;
    assert_eq!(members.client(2).value("kept").await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_start_says_why_each_member_does_not_answer() {
    let preload = Preload::new();
    let list = named(&["127.0.0.1", "missing.test", "127.0.0.1", "127.0.0.1"]);
    let url = |index: usize| list[index].split_once('=').unwrap().1;
    let _hangs = std::net::TcpListener::bind(url(3).strip_prefix("http://").unwrap()).unwrap();
    let core = launch_named(&preload, &list, 0);
    for (index, cause) in [
        (1, "the name does not resolve"),
        (2, "connection refused"),
        (3, "the member accepts connections, but does not answer: timeout"),
    ] {
        logged(&core, &format!("{}: {cause}", url(index))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_lost_volumes_of_three_name_the_page_of_the_manual() {
    let mut members = Members::start(3, &[]).await;
    for core in &mut members.cores[1..] {
        core.kill();
        std::fs::remove_dir_all(core.data()).unwrap();
    }
    members.cores[1..].iter_mut().for_each(Core::launch_again);
    for core in &members.cores[1..] {
        eventually("the log has the cause and the page", LIMIT, async || {
            let output = core.output();
            let line = output.lines().rfind(|line| line.contains("the first start waits"))?;
            (line.contains("no leader") && line.contains("When a majority is lost")).then_some(())
        })
        .await;
    }
}

/// Claims to be a member with data, answers pings, and never ends any other call.
#[derive(Clone, Default)]
struct Silent {
    /// If set, it lets members join, and names this URL for their files.
    leader_url: Option<String>,
    packets_calls: Arc<AtomicUsize>,
}

impl Silent {
    fn serve(self, url: &str, tasks: &mut JoinSet<()>) {
        let address = url.rsplit_once("http://").unwrap().1.parse().unwrap();
        let server = Server::builder().add_service(PeersServer::new(self));
        tasks.spawn(async move { server.serve(address).await.expect("a free port") });
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Peers for Silent {
    type FilesStream = Pending<Result<pb::FilePart, Status>>;

    async fn meet(&self, _request: Request<pb::Introduction>) -> RpcResult<pb::Introduction> {
        let frames_taken = Some(0);
        Ok(Response::new(pb::Introduction {
            volume: 7,
            cluster_id: 7,
            frames_taken,
            has_facts: true,
            ..Default::default()
        }))
    }

    async fn packets(&self, request: Request<Streaming<pb::Frame>>) -> RpcResult<pb::PacketsEnd> {
        self.packets_calls.fetch_add(1, Ordering::Relaxed);
        let _unread = request;
        pending().await
    }

    async fn inspect(&self, _request: Request<pb::InspectRequest>) -> RpcResult<pb::Inspection> {
        pending().await
    }

    async fn lead(&self, _request: Request<pb::LeadRequest>) -> RpcResult<pb::LeadResponse> {
        pending().await
    }

    async fn lease(&self, _request: Request<pb::LeaseRequest>) -> RpcResult<pb::LeaseResponse> {
        pending().await
    }

    async fn members(
        &self,
        _request: Request<pb::MembersRequest>,
    ) -> RpcResult<pb::MembersResponse> {
        let Some(url) = self.leader_url.clone() else { return pending().await };
        let joined = pb::MembersResponse {
            id: 9,
            cluster_id: 7,
            leader_urls: vec![url],
            ..Default::default()
        };
        Ok(Response::new(joined))
    }

    async fn hash(&self, _request: Request<pb::HashRequest>) -> RpcResult<pb::HashResponse> {
        pending().await
    }

    async fn files(&self, _request: Request<pb::FilesRequest>) -> RpcResult<Self::FilesStream> {
        Ok(Response::new(tokio_stream::pending()))
    }
}

/// One test for three calls, so that their timeouts pass together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_answers_pings_and_no_call_is_not_waited_for() {
    let mut tasks = JoinSet::new();
    let [joins, fetches] = [false, true].map(|lets_join| {
        let list = list(2);
        let leader_url = lets_join.then(|| list[1].split_once('=').unwrap().1.to_owned());
        Silent { leader_url, ..Silent::default() }.serve(&list[1], &mut tasks);
        launch(&list, 0, &[])
    });
    let mut members = Members::start(2, &[]).await;
    members.cores[1].kill();
    let silent = Silent::default();
    silent.clone().serve(&members.list[1], &mut tasks);

    logged(&members.cores[0], "takes no packets").await;
    eventually("it connects again", LIMIT, async || {
        (silent.packets_calls.load(Ordering::Relaxed) > 1).then_some(())
    })
    .await;
    logged(&joins, "cannot join the cluster: the member accepts connections, but does not answer")
        .await;
    logged(&fetches, "the member sends no data: timeout").await;
}
