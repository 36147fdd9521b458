//! The admin service behind the command `metastore-core take-over`.
//!
//! A *standby* is a live copy of another cluster, its *source*. A take-over makes the standby
//! writable in place of the source. Attempts are numbered, and their state is replicated.

use metastore_domain::role::{Phase, TakeOver};
use metastore_messages::admin as pb;
use tonic::{Request, Response, Status};

use super::service::AdminService;
use crate::api::take_over_calls;
use crate::api::worker::context::Context;

const NO_STANDBY: &str = "this cluster is not a standby, so it has no source to take over from; \
                          a cluster becomes one only if it has METASTORE_FOLLOW at its first start";

impl AdminService {
    /// Waits for a linearizable read, so that this member knows the newest attempt, and returns the
    /// context.
    async fn linearized_context(&self) -> Result<&Context, Status> {
        let worker = self.worker()?;
        worker.linearize().await.map_err(|why| {
            Status::unavailable(format!("this member does not reach its cluster's leader ({why})"))
        })?;
        Ok(&worker.context)
    }

    /// Returns the cluster id of the source. Fails if this cluster is not a standby.
    fn source_cluster_id_of_standby(&self) -> Result<u64, Status> {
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
        let context = self.linearized_context().await?;
        let is_thorough = request.get_ref().is_thorough;
        // Only a standby can be checked.
        self.source_cluster_id_of_standby()?;
        context
            .take_over
            .ask(take_over_calls::Request::Check { is_thorough })
            .await
            .map(Response::new)
    }

    /// Begins a new attempt, unless an attempt is already fencing the source. The request must name
    /// the source's cluster id.
    async fn begin(
        &self,
        request: Request<pb::BeginTakeOverRequest>,
    ) -> Result<Response<pb::TakeOverState>, Status> {
        let context = self.linearized_context().await?;
        let source = self.source_cluster_id_of_standby()?;
        if request.get_ref().source_cluster_id != source {
            return Err(Status::invalid_argument(format!("the source is the cluster {source:x}")));
        }
        if !self.status.state().take_over_is(Phase::Fencing) {
            let attempt = TakeOver::next_attempt(self.status.state().take_over);
            let begun = context.take_over.ask(take_over_calls::Request::Begin { attempt }).await;
            // An error is ignored if the attempt has begun anyway, for example through a concurrent
            // command.
            if self.status.state().take_over.is_none_or(|it| it.attempt < attempt) {
                begun?;
            }
        }
        Ok(Response::new(context.take_over.state(&self.status)))
    }

    async fn state(
        &self,
        _request: Request<pb::TakeOverStateRequest>,
    ) -> Result<Response<pb::TakeOverState>, Status> {
        Ok(Response::new(self.linearized_context().await?.take_over.state(&self.status)))
    }
}
