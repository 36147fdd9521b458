//! A fake member that asks to join a cluster, without a core process.

use metastore_messages::peer as pb;
use pb::peers_client::PeersClient;
use pb::peers_server::{Peers, PeersServer};
use tokio::task::JoinHandle;
use tokio_stream::Empty;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};

/// What a process responds before it has read its data directory.
pub(crate) fn of_this_release() -> pb::Introduction {
    pb::Introduction { has_facts: true, ..Default::default() }
}

/// It answers at the URL until this is dropped.
pub(crate) struct Directory {
    url: String,
    incarnation: u64,
    task: JoinHandle<()>,
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Directory {
    pub(crate) fn at(url: &str, incarnation: u64) -> Self {
        Self::responding(url, pb::Introduction { volume: incarnation, ..of_this_release() })
    }

    pub(crate) fn responding(url: &str, response: pb::Introduction) -> Self {
        let incarnation = response.volume;
        let address = url.strip_prefix("http://").unwrap().parse().unwrap();
        let server = Server::builder().add_service(PeersServer::new(Introduced(response)));
        let task = tokio::spawn(async move {
            // The task of a directory that was just dropped may still have the port.
            let incoming = loop {
                match TcpIncoming::bind(address) {
                    Ok(incoming) => break incoming,
                    Err(_) => tokio::time::sleep(std::time::Duration::from_millis(5)).await,
                }
            };
            server.serve_with_incoming(incoming).await.unwrap();
        });
        Self { url: url.to_owned(), incarnation, task }
    }

    /// Asks the member at `to` for the id of the member at this URL.
    pub(crate) async fn join(&self, to: &str) -> Result<u64, Status> {
        join(to, &self.url, self.incarnation).await
    }
}

/// Asks the member at `to` for the id of the member at `url`.
pub(crate) async fn join(to: &str, url: &str, incarnation: u64) -> Result<u64, Status> {
    let channel = Endpoint::from_shared(to.to_owned()).unwrap().connect().await;
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = pb::MembersRequest {
        kind: pb::members_request::Kind::Join.into(),
        peer_urls: vec![url.to_owned()],
        volume: incarnation,
        ..Default::default()
    };
    Ok(PeersClient::new(channel).members(request).await?.into_inner().id)
}

struct Introduced(pb::Introduction);

fn unused<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("a fake member only reports its incarnation"))
}

#[tonic::async_trait]
impl Peers for Introduced {
    type FilesStream = Empty<Result<pb::FilePart, Status>>;

    async fn meet(
        &self,
        _request: Request<pb::Introduction>,
    ) -> Result<Response<pb::Introduction>, Status> {
        Ok(Response::new(self.0.clone()))
    }

    async fn packets(
        &self,
        _request: Request<Streaming<pb::Frame>>,
    ) -> Result<Response<pb::PacketsEnd>, Status> {
        unused()
    }

    async fn inspect(
        &self,
        _request: Request<pb::InspectRequest>,
    ) -> Result<Response<pb::Inspection>, Status> {
        unused()
    }

    async fn lead(
        &self,
        _request: Request<pb::LeadRequest>,
    ) -> Result<Response<pb::LeadResponse>, Status> {
        unused()
    }

    async fn lease(
        &self,
        _request: Request<pb::LeaseRequest>,
    ) -> Result<Response<pb::LeaseResponse>, Status> {
        unused()
    }

    async fn members(
        &self,
        _request: Request<pb::MembersRequest>,
    ) -> Result<Response<pb::MembersResponse>, Status> {
        unused()
    }

    async fn hash(
        &self,
        _request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        unused()
    }

    async fn files(
        &self,
        _request: Request<pb::FilesRequest>,
    ) -> Result<Response<Self::FilesStream>, Status> {
        unused()
    }
}
