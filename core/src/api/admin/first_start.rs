//! The service `FirstStart`, through which the sidecar objects to an empty store.
//! `server/start/evidence.rs` uses the objection.

use metastore_messages::admin as pb;
use pb::first_start_server::FirstStart;
use tonic::{Request, Response, Status};

use super::service::AdminService;

#[tonic::async_trait]
impl FirstStart for AdminService {
    async fn object(
        &self,
        request: Request<pb::ObjectRequest>,
    ) -> Result<Response<pb::ObjectResponse>, Status> {
        let wants_evidence = self.status.sidecar.note_objection(request.into_inner().objection);
        Ok(Response::new(pb::ObjectResponse { wants_evidence }))
    }
}
