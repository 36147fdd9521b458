//! The admin service that returns the usage with all names.

use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_messages::admin as pb;
use tonic::{Request, Response, Status};

use super::service::AdminService;

const WAIT_MAX: Duration = Duration::from_secs(3600);

#[tonic::async_trait]
impl pb::usage_server::Usage for AdminService {
    async fn measure(
        &self,
        request: Request<pb::MeasureRequest>,
    ) -> Result<Response<pb::MeasureResponse>, Status> {
        let usage = &self.worker()?.context.usage;
        let wait = Duration::from_millis(request.get_ref().wait_ms).min(WAIT_MAX);
        let mut scanned_percent = None;
        if !wait.is_zero() {
            match tokio::time::timeout(wait, usage.measure()).await {
                Ok(None) => {}
                Ok(Some(failure)) => return Err(Status::data_loss(failure)),
                Err(_elapsed) => {
                    scanned_percent = Some(usage.scanned_percent.load(Ordering::Relaxed));
                }
            }
        }
        Ok(Response::new(pb::MeasureResponse { report: usage.private_report(), scanned_percent }))
    }
}
