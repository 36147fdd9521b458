//! The admin service of `metastore-core take-over`.

use metastore_domain::role::{Phase, TakeOver};
use metastore_messages::admin as pb;
use tonic::{Request, Response, Status};

use super::service::AdminService;
use crate::api::standby;
use crate::api::worker::context::Context;

const NO_STANDBY: &str = "this cluster is not a standby, so it has no source to take over from; \
                          a cluster becomes one only if it has METASTORE_FOLLOW at its first start";

impl AdminService {
    /// The context, once this member knows the newest attempt.
    async fn current(&self) -> Result<&Context, Status> {
        let worker = self.worker()?;
        worker.linearize().await.map_err(|why| {
            Status::unavailable(format!("this member does not reach its cluster's leader ({why})"))
        })?;
        Ok(&worker.context)
    }

    /// The cluster id of the source.
    fn source(&self) -> Result<u64, Status> {
        let standby =
            self.status.standby().ok_or_else(|| Status::failed_precondition(NO_STANDBY))?;
        Ok(standby.source_cluster_id)
    }
}

#[tonic::async_trait]
impl pb::take_over_server::TakeOver for AdminService {
    async fn check(
        &self,
        request: Request<pb::CheckTakeOverRequest>,
    ) -> Result<Response<pb::TakeOverPlan>, Status> {
        let context = self.current().await?;
        let is_thorough = request.get_ref().is_thorough;
        self.source()?;
        context.take_over.ask(standby::Request::Check { is_thorough }).await.map(Response::new)
    }

    async fn begin(
        &self,
        request: Request<pb::BeginTakeOverRequest>,
    ) -> Result<Response<pb::TakeOverState>, Status> {
        let context = self.current().await?;
        let source = self.source()?;
        if request.get_ref().source_cluster_id != source {
            return Err(Status::invalid_argument(format!("the source is the cluster {source:x}")));
        }
        if !self.status.state().take_over_is(Phase::Fencing) {
            let attempt = TakeOver::next_attempt(self.status.state().take_over);
            let asked = context.take_over.ask(standby::Request::Begin { attempt }).await;
            // Another command may have begun it.
            if self.status.state().take_over.is_none_or(|it| it.attempt < attempt) {
                asked?;
            }
        }
        Ok(Response::new(context.take_over.state(&self.status)))
    }

    async fn state(
        &self,
        _request: Request<pb::TakeOverStateRequest>,
    ) -> Result<Response<pb::TakeOverState>, Status> {
        Ok(Response::new(self.current().await?.take_over.state(&self.status)))
    }
}
